//! The failure of a definition is never reported as the failure of its correction.

use smr_model::ReasonCode;

use super::*;

/// Plans until the container is about to start, and returns that action.
fn until_start(story: &mut Story) -> Action {
    loop {
        let action = story.plan().action.unwrap();
        if matches!(action, Action::Start { .. }) {
            return action;
        }
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
}

fn refuse(story: &mut Story, action: &Action) {
    let (code, message) = (ReasonCode::EngineRefused, "no such command".into());
    let problem = ActionError { kind: ActionErrorKind::Refused, code, message };
    story.record_outcome(action, Outcome::Failed(problem));
}

fn correct(story: &mut Story) {
    let generation = story.replica.status.generation + 1;
    story.replica.wanted = Some(DesiredReplica { generation, ..wanted(rendered("b")) });
}

/// Plans once, and checks that no failure is shown for the wanted generation.
#[track_caller]
fn plan_without_failure(story: &mut Story) -> Option<Action> {
    let action = story.plan().action;
    let (status, desired) = (&story.replica.status, story.replica.wanted.as_ref().unwrap());
    assert!(status.state != ReplicaState::DaemonFailure || status.generation < desired.generation);
    action
}

#[track_caller]
fn runs_without_failure(story: &mut Story) {
    while let Some(action) = plan_without_failure(story) {
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.generation, story.replica.wanted.as_ref().unwrap().generation);
}

#[test]
fn a_correction_that_arrives_during_the_failing_start() {
    let mut story = Story::new(rendered("a"));
    let start = until_start(&mut story);
    correct(&mut story);
    assert!(plan_without_failure(&mut story).is_none());
    refuse(&mut story, &start);
    runs_without_failure(&mut story);
}

#[test]
fn a_correction_that_arrives_while_the_failed_container_is_removed() {
    let mut story = Story::new(rendered("a"));
    let start = until_start(&mut story);
    refuse(&mut story, &start);
    story.plan();
    story.replica.reset_backoff();
    let remove = story.plan().action.unwrap();
    story.check(ReplicaState::DaemonFailure);
    correct(&mut story);
    assert!(plan_without_failure(&mut story).is_none());
    let outcome = story.good_outcome(&remove);
    story.record_outcome(&remove, outcome);
    runs_without_failure(&mut story);
}
