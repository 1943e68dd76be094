//! The only writer of shared storage runs only while a quorum counts on its node.

use smr_reconcile::{Access, Cause, ContainerKind};
use smr_replicas::{OneOffContainer, Quorum};

use super::*;

/// Returns a node whose replica has used shared storage before.
fn node(fields: &str, quorum: Quorum) -> Node {
    let text = format!(
        "kind: containers\nmeta: {{group: g, name: web}}\n\
         spec: {{image: i, tag: '1', volumes: [{{type: volume, name: data, mountPoint: /data}}], {fields}}}\n"
    );
    let mut node = Node::ready(&text);
    let record = serde_json::json!({"volumes": [{"type": "volume", "source": "data", "mountPoint": "/data",
        "node": 1, "since": "2026-01-01T00:00:00Z", "facts": {"rule": 1, "scope": "shared"}}]});
    let event = Event { kind: EventKind::Put, kv: kv(LOCATIONS.path(web()), &record), prev: None };
    node.controller.apply_events(11, &[event], &Plain);
    node.controller.set_quorum(quorum);
    node
}

fn next_action(node: &mut Node) -> Option<Action> {
    node.controller.reconcile(node.now, &Plain);
    node.controller.take_commands().into_iter().find_map(|command| match command {
        Command::Run { action, .. } => Some(action),
        _ => None,
    })
}

#[test]
fn after_a_restart_a_sole_writer_waits_for_a_quorum() {
    assert!(next_action(&mut node("replicas: 2", Quorum::Unconfirmed)).is_some());
    let mut node = node("", Quorum::Unconfirmed);
    assert!(next_action(&mut node).is_none());
    node.controller.set_quorum(Quorum::Confirmed);
    assert!(matches!(next_action(&mut node), Some(Action::Create { .. })));
}

#[test]
fn a_kept_container_is_stopped_without_a_quorum_and_resumed_with_one() {
    let mut node = node("keepContainer: true, restart: never", Quorum::Confirmed);
    let Some(Action::Create { hash, .. }) = next_action(&mut node) else { panic!("no creation") };
    node.ended(CREATE, Outcome::Created(container(&hash, EngineState::Created)));
    assert!(matches!(next_action(&mut node), Some(Action::Resume { .. })));
    let running =
        ObservedContainer { started_at: Some(node.now), ..container(&hash, EngineState::Running) };
    node.ended(ActionKind::Resume, Outcome::Resumed(running.clone()));
    assert!(next_action(&mut node).is_none());
    assert_eq!(node.controller.running_sole_writers().len(), 1);

    node.controller.set_quorum(Quorum::Lost);
    let stop = next_action(&mut node).unwrap();
    assert!(matches!(stop, Action::Stop { .. }) && node.controller.is_failing_over(&web()));
    let exited = ObservedContainer { state: EngineState::Exited, exit_code: Some(143), ..running };
    node.ended(stop.kind(), Outcome::Stopped(Some(exited)));
    assert!(next_action(&mut node).is_none());

    node.controller.set_quorum(Quorum::Confirmed);
    assert!(matches!(next_action(&mut node), Some(Action::Resume { .. })));
}

/// Returns a node on which the replica and a job of it run.
fn node_with_job() -> Node {
    let mut node = node("", Quorum::Confirmed);
    let Some(Action::Create { hash, .. }) = next_action(&mut node) else { panic!("no creation") };
    node.ended(CREATE, Outcome::Created(container(&hash, EngineState::Running)));
    let job = OneOffContainer { replica: web(), mounts: Vec::new(), is_starting: false };
    node.controller.track_one_off("job", job);
    assert!(next_action(&mut node).is_none());
    assert_eq!(job_access(&node), Access::Allowed);
    node
}

fn job_access(node: &Node) -> Access {
    node.controller.access(&web(), &[], ContainerKind::OneOff)
}

#[test]
fn a_job_stops_with_its_replica_when_the_quorum_is_lost() {
    let mut node = node_with_job();
    node.controller.set_quorum(Quorum::Lost);
    assert!(matches!(next_action(&mut node), Some(Action::Stop { .. })));
    assert_eq!(job_access(&node), Access::MustStop(Cause::QuorumLost));
}

#[test]
fn a_replica_that_leaves_outlasts_its_job() {
    let mut node = node_with_job();
    let kv = kv(OBJECTS.path(web().object()), &"");
    node.controller.apply_events(12, &[Event { kind: EventKind::Delete, kv, prev: None }], &Plain);
    assert!(next_action(&mut node).is_none());
    assert_eq!(job_access(&node), Access::MustStop(Cause::ReplicaLeft));
    node.controller.one_off_ended("job");
    assert!(matches!(next_action(&mut node), Some(Action::Remove { .. })));
}

#[test]
fn the_writers_under_a_crashed_engine_count_as_running() {
    let mut node = node_with_job();
    assert_eq!(node.controller.unstoppable_writers(), []);
    node.controller.engine_down("it has crashed");
    assert!(next_action(&mut node).is_none());
    assert_eq!(node.controller.unstoppable_writers()[0].containers.len(), 2);
}
