//! Restart limits and delays, and the record of past containers.

use smr_model::{ContainerEnd, PastContainer};

use super::*;

#[test]
fn a_fixed_delay_replaces_the_backoff() {
    let delay = Duration::from_secs(5);
    let mut story = Story::new(Rendered { restart_delay: Some(delay), ..rendered("a") });
    for _ in 0..12 {
        story.run();
        story.check(ReplicaState::Running);
        story.die(1);
        assert_eq!(story.run().wake_at, Some(story.now + to_signed(delay)));
        story.advance(delay);
    }
}

#[test]
fn a_run_as_long_as_the_window_resets_the_attempts() {
    let window = Duration::from_secs(60);
    let limited =
        Rendered { restart_attempts: Some(1), restart_window: Some(window), ..rendered("a") };
    let mut story = Story::new(limited);
    for _ in 0..3 {
        story.run();
        story.advance(window);
        story.die(1);
        story.run();
        story.advance(Duration::from_secs(1));
        story.run();
        story.check(ReplicaState::Running);
    }
    story.die(1);
    story.run();
    story.check(ReplicaState::Failed);
}

#[test]
fn a_reboot_is_no_restart_attempt() {
    let mut story = Story::new(Rendered { restart_attempts: Some(1), ..rendered("a") });
    story.run();
    for _ in 0..3 {
        story.die(255);
        story.replica.memory = PlannerState::default();
        let main = story.replica.main.clone();
        story.replica.apply_listed(ContainerSlot::Main, main, false);
        story.run();
        story.advance(Duration::from_secs(5));
        story.run();
        story.check(ReplicaState::Running);
    }
    assert_eq!(story.replica.status.quick_deaths, 1);
    assert_eq!(story.replica.status.restart_attempts, None);
}

/// Ends the container with code 0, as a server does when its host shuts down, and restarts smr.
fn reboot(story: &mut Story) {
    story.die(0);
    story.replica.memory = PlannerState::default();
    let main = story.replica.main.clone();
    story.replica.apply_listed(ContainerSlot::Main, main, false);

    story.run();
    story.advance(Duration::from_secs(1));
    story.run();
}

#[test]
fn a_shutdown_completes_only_jobs_and_what_is_never_restarted() {
    for (restart, runs_once, expected) in [
        (RestartPolicy::OnFailure, false, ReplicaState::Running),
        (RestartPolicy::OnFailure, true, ReplicaState::Completed),
        (RestartPolicy::Never, false, ReplicaState::Completed),
    ] {
        let mut story = Story::new(Rendered { restart, ..rendered("a") });
        story.replica.wanted.as_mut().unwrap().runs_once = runs_once;
        story.run();

        reboot(&mut story);
        story.check(expected);
    }
}

#[test]
fn only_after_an_outage_a_replica_waits_for_a_starting_dependency_and_only_for_a_while() {
    let timeout = Duration::from_secs(30);
    let mut story = Story::new(rendered("a"));
    story.replica.wanted.as_mut().unwrap().dependencies =
        DependencyState::Starting { message: "waiting for `db`".to_owned(), timeout };
    story.run();
    story.die(1);
    story.run();
    story.check(ReplicaState::Running);

    reboot(&mut story);
    story.check(ReplicaState::DependsChecking);
    story.advance(timeout);
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn an_outage_of_the_engine_does_not_continue_a_crash_loop() {
    let mut story = Story::new(rendered("a"));
    for _ in 0..3 {
        story.run();
        story.die(7);
        story.run();
        story.advance(Duration::from_secs(60));
    }
    story.run();
    story.die(137);
    let main = story.replica.main.clone();
    story.replica.apply_listed(ContainerSlot::Main, main, true);
    story.run();
    let status = &story.replica.status;
    assert_eq!(status.quick_deaths, 1);
    assert!(status.past.last().unwrap().message.ends_with("while the node was down)"));
}

#[test]
fn the_last_containers_are_recorded_with_their_causes() {
    let mut story = Story::new(rendered("a"));
    for code in [9, 9, 0, 3] {
        story.run();
        story.die(code);
        story.run();
        story.advance(Duration::from_secs(5));
    }
    story.run();
    story.replica.wanted = Some(DesiredReplica { generation: 2, ..wanted(rendered("b")) });
    story.run();
    let past = &story.replica.status.past;
    let summary = |it: &PastContainer| (it.number, it.generation, it.end, it.exit_code);
    let expected = [
        (2, 1, ContainerEnd::Failed, Some(9)),
        (3, 1, ContainerEnd::Completed, Some(0)),
        (4, 1, ContainerEnd::Failed, Some(3)),
        (5, 1, ContainerEnd::Stopped, None),
    ];
    assert_eq!(past.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(past[2].message, "the main process terminated with exit code 3");
}
