//! The requested state of kept containers.

use jiff::Timestamp;
use smr_model::{
    ReplicaKey, ReplicaState, ReplicaStatus, SourceName, StartIntent, StartRequest, StartState,
    StartStatus, StopOptions, is_in_place_change, parse,
};

fn handled(starts: u64, is_up: bool) -> StartStatus {
    StartStatus { starts: Some(starts), is_up, exits: u64::from(!is_up), ..StartStatus::default() }
}

#[test]
fn a_start_is_requested_only_if_none_is_running_or_pending() {
    let start = |state: &StartState, status| state.after(&StartRequest::Start, true, status);
    let first = start(&StartState::default(), None);
    assert_eq!(first.starts, 1);
    let (up, exited) = (handled(1, true), handled(1, false));
    assert_eq!(start(&first, None), first);
    assert_eq!(start(&first, Some(&up)), first);
    assert_eq!(start(&first, Some(&exited)).starts, 2);
    let stopping = first.after(&StartRequest::Stop(StopOptions::default()), true, Some(&up));
    assert_eq!(stopping.after(&StartRequest::NoRestart, true, Some(&up)), stopping);
    assert_eq!(start(&stopping, Some(&up)), StartState { starts: 2, ..StartState::default() });
}

#[test]
fn a_container_is_not_done_before_its_first_start_or_during_a_restart() {
    let key = ReplicaKey::new("g", "n", 1);
    let mut status = ReplicaStatus::new(key, "n", 1, Timestamp::UNIX_EPOCH);
    (status.state, status.run) = (ReplicaState::Stopped, Some(StartStatus::default()));
    let state = |starts, intent| StartState { starts, intent, ..StartState::default() };
    assert!(!state(0, StartIntent::Run).is_done(true, &status));
    status.run = Some(handled(1, false));
    assert!(state(1, StartIntent::Stop).is_done(true, &status));
    status.state = ReplicaState::Completed;
    assert!(state(1, StartIntent::Run).is_done(true, &status));
    assert!(!state(2, StartIntent::Run).is_done(true, &status));
}

#[test]
fn only_kept_containers_change_in_place() {
    let with = |fields: &str| {
        let text =
            format!("kind: containers\nmeta: {{group: g, name: n}}\nspec: {{image: i, {fields}}}");
        parse(&text, &SourceName::new("test")).documents.remove(0).definition
    };
    let kept = with("keepContainer: true");
    assert!(is_in_place_change(&kept, &with("keepContainer: true, engineName: db, pidsLimit: 9")));
    assert!(!is_in_place_change(&kept, &with("keepContainer: true, user: app")));
    assert!(!is_in_place_change(&with("cpus: 1"), &with("cpus: 2")));
}
