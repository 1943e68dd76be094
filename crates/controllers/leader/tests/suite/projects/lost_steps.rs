//! Steps whose node is lost while they run.

use smr_keyspace::{MEMBERS, REMOVED};
use smr_model::{Availability, Health, NodeSettings};

use super::*;

const STEP: &str = "web-pre-1";

/// Lets the steps of a file run on any node.
fn movable(file: &str) -> String {
    file.replace("restart: never", "restart: never, placement: {strategy: spread}")
}

/// Returns a project whose `step` runs on node 2, which has gone down since. Node 1 could run it.
async fn with_lost(step: &str, file: &str) -> Project {
    let project = with_running(step, file).await;
    lose_node(&project.it).await;
    project
}

async fn with_running(step: &str, file: &str) -> Project {
    let project = Project::on_nodes(2).await;
    let it = &project.it;
    let paused = NodeSettings { availability: Availability::Pause, ..NodeSettings::default() };
    it.set(1, &paused).await;
    apply(&it.control, &movable(file)).await;
    it.until("the step", || it.nodes(step) == [2] && it.is_ready(step)).await;

    it.set(1, &NodeSettings::default()).await;
    project
}

async fn lose_node(it: &Fixture) {
    it.net.kill(2);
    it.until("the loss", || it.health(2).is_some_and(|it| it.state == Health::Down)).await;
}

/// Waits until the release with this number names the lost step and the command that cancels it.
async fn wait_for_hold(project: &Project, number: u64, command: &str) {
    let is_held = || {
        let release = project.release();
        release.number == number
            && release.status.state == ReleaseState::Progressing
            && release.status.message.contains(command)
            && release.status.message.contains("`smrctl node rm node-2`")
    };
    project.it.until("the hold", is_held).await;
}

/// Returns a project whose second release waits for the lost step of its first.
async fn with_held_release() -> Project {
    let project = with_lost(STEP, &shop("slow")).await;
    apply(&project.it.control, &movable(&shop("2"))).await;
    wait_for_hold(&project, 2, "`smrctl restart g/web-pre-1`").await;

    assert_eq!((project.it.nodes(STEP), project.it.generations(STEP)), (vec![2], vec![1]));
    project
}

async fn remove_node(project: &Project) {
    let store = project.it.control.store();
    store.put(REMOVED.path(2), "{}").await.unwrap();
    store.delete(&MEMBERS.path(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_step_starts_once_the_node_has_returned_and_reported_the_end() {
    let project = with_held_release().await;

    project.it.net.revive(2);
    let awaits_end = || {
        project.release().status.message.contains("waiting for `g/web-pre-1` to")
            || project.release().status.message.contains("the previous run")
    };
    project.it.until("the return", awaits_end).await;
    assert_eq!(started_steps(&project), ["+web-pre-1:slow"]);

    report(&project.it.control, &ReplicaKey::new("g", STEP, 1), 2, 1, ReplicaState::Completed)
        .await;
    project.wait_for(ReleaseState::Ready).await;
    assert_eq!(started_steps(&project), ["+web-pre-1:slow", "+web-pre-1:2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_or_the_removal_of_the_node_ends_the_wait_and_repeats_no_old_step() {
    for is_cancelled in [true, false] {
        let project = with_held_release().await;
        if is_cancelled {
            project.it.control.replicas().restart("g", STEP, &kim()).await.unwrap();
        } else {
            remove_node(&project).await;
        }

        project.wait_for(ReleaseState::Ready).await;
        assert_eq!(started_steps(&project), ["+web-pre-1:slow", "+web-pre-1:2"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_step_does_not_start_again_beside_itself_until_its_node_is_removed() {
    let project = with_lost(STEP, &with_step("web", "slow", "")).await;
    wait_for_hold(&project, 1, "`smrctl restart g/web-pre-1`").await;
    assert_eq!(project.it.nodes(STEP), [2]);

    remove_node(&project).await;
    project.wait_for_entry("+web-pre-1:slow", 2).await;
    assert_eq!(project.it.nodes(STEP), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_step_waits_for_a_lost_one_that_has_left_the_file_until_that_is_stopped() {
    let project = with_lost(STEP, &with_step("web", "slow", "")).await;
    apply(&project.it.control, &movable(&with_step("site", "1", ""))).await;
    wait_for_hold(&project, 2, "`smrctl stop g/web-pre-1`").await;
    assert_eq!(started_steps(&project), ["+web-pre-1:slow"]);

    project.it.control.replicas().stop("g", STEP, None, &kim()).await.unwrap();
    project.wait_for_entry("+site-pre-1:1", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_step_of_the_next_release_waits_also_while_the_lost_one_is_repeated() {
    let file = |tag| with_step("web", tag, "") + &with_step("worker", "slow", "");
    let project = with_lost("worker-pre-1", &file("1")).await;
    apply(&project.it.control, &movable(&file("2"))).await;
    wait_for_hold(&project, 2, "`smrctl restart g/worker-pre-1`").await;

    remove_node(&project).await;
    project.wait_for_entry("+worker-pre-1:slow", 2).await;
    assert!(project.release().gates.contains_key(STEP));

    let repeated = ReplicaKey::new("g", "worker-pre-1", 1);
    project.it.until("its report", || project.it.is_ready("worker-pre-1")).await;
    report(&project.it.control, &repeated, 1, 1, ReplicaState::Completed).await;
    project.wait_for_entry("+web-pre-1:2", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_has_ended_before_its_node_was_lost_holds_nothing() {
    let project = with_lost(STEP, &shop("slow")).await;
    report(&project.it.control, &ReplicaKey::new("g", STEP, 1), 2, 1, ReplicaState::Completed)
        .await;

    project.ship(&movable(&shop("2")), ReleaseState::Ready).await;
    assert_eq!(project.it.nodes(STEP), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_leaves_a_running_step_on_its_node_so_that_its_loss_is_known() {
    let project = with_running(STEP, &shop("slow")).await;
    let it = &project.it;

    it.set(2, &NodeSettings { availability: Availability::Drain, ..NodeSettings::default() }).await;
    let reason =
        || it.control.row(&ASSIGNMENTS.key(ReplicaKey::new("g", STEP, 1))).unwrap()?.reason;
    it.until("the reason", || {
        reason().is_some_and(|it| it.code == smr_model::ReasonCode::StepRunning)
    })
    .await;

    lose_node(it).await;
    apply(&it.control, &movable(&shop("2"))).await;
    wait_for_hold(&project, 2, "`smrctl restart g/web-pre-1`").await;
    assert_eq!(started_steps(&project), ["+web-pre-1:slow"]);
}
