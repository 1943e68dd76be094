//! Every action that fails immediately is retried with a delay.

use super::*;

fn problem(kind: ActionErrorKind) -> Outcome {
    Outcome::Failed(ActionError {
        kind,
        code: smr_model::ReasonCode::EngineFailed,
        message: "no".into(),
    })
}

/// Fails `action`, asserts that the retry is delayed, and returns the waiting plan.
#[track_caller]
fn waits_after(story: &mut Story, action: &Action, kind: ActionErrorKind) -> Plan {
    story.record_outcome(action, problem(kind));
    let plan = story.plan();
    assert!(plan.action.is_none(), "tried again at once: {}", plan.action.unwrap());
    let at = plan.wake_at.expect("time will tell");
    assert!(at > story.now);
    plan
}

#[test]
fn a_refused_stop_is_retried_later() {
    let mut with_probe = rendered("a");
    with_probe.readiness.push(probe());
    let mut story = Story::new(with_probe);
    for _ in 0..2 {
        let action = story.plan().action.unwrap();
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    let check = story.plan().action.unwrap();
    story.record_outcome(&check, problem(ActionErrorKind::CheckFailed));
    let stop = story.plan().action.unwrap();
    assert_eq!(stop.kind(), ActionKind::Stop);
    let plan = waits_after(&mut story, &stop, ActionErrorKind::Refused);
    story.now = plan.wake_at.unwrap();
    let again = story.plan().action.unwrap();
    assert_eq!(again.kind(), ActionKind::Stop);
    let outcome = story.good_outcome(&again);
    story.record_outcome(&again, outcome);
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn a_check_that_cannot_run_is_retried_later() {
    let mut with_probe = rendered("a");
    with_probe.readiness.push(probe());
    for kind in [ActionErrorKind::NotFound, ActionErrorKind::Unavailable] {
        let mut story = Story::new(with_probe.clone());
        for _ in 0..2 {
            let action = story.plan().action.unwrap();
            let outcome = story.good_outcome(&action);
            story.record_outcome(&action, outcome);
        }
        let check = story.plan().action.unwrap();
        let plan = waits_after(&mut story, &check, kind);
        story.check(ReplicaState::ReadinessCheck);
        story.now = plan.wake_at.unwrap();
        story.run();
        story.check(ReplicaState::Running);
    }
}

#[test]
fn a_container_that_is_gone_before_its_start_is_recreated_later() {
    let mut story = Story::new(rendered("a"));
    let create = story.plan().action.unwrap();
    let outcome = story.good_outcome(&create);
    story.record_outcome(&create, outcome);
    let start = story.plan().action.unwrap();
    let plan = waits_after(&mut story, &start, ActionErrorKind::NotFound);
    assert!(story.replica.main.is_none());
    story.now = plan.wake_at.unwrap();
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn every_create_or_remove_failure_backs_off() {
    let mut story = Story::new(rendered("a"));
    for kind in [ActionErrorKind::Refused, ActionErrorKind::Unavailable, ActionErrorKind::NotFound]
    {
        let create = story.plan().action.unwrap();
        assert_eq!(create.kind(), ActionKind::Create(Role::Main));
        let plan = waits_after(&mut story, &create, kind);
        story.now = plan.wake_at.unwrap();
    }
    story.run();
    story.check(ReplicaState::Running);
    story.replica.wanted = None;
    for kind in [ActionErrorKind::Refused, ActionErrorKind::Unavailable] {
        let remove = story.plan().action.unwrap();
        assert_eq!(remove.kind(), ActionKind::Remove);
        let plan = waits_after(&mut story, &remove, kind);
        story.now = plan.wake_at.unwrap();
    }
    assert!(story.run().is_removed);
}

/// A probe that fails after its container vanished must not affect the next container.
#[test]
fn a_failed_check_stops_no_other_container() {
    let mut with_probe = rendered("a");
    with_probe.readiness.push(probe());
    let mut story = Story::new(with_probe);
    for _ in 0..2 {
        let action = story.plan().action.unwrap();
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    let check = story.plan().action.unwrap();
    story.replica.main = None;
    story.record_outcome(&check, problem(ActionErrorKind::CheckFailed));
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.made, 2);
}

/// State about a wrong image name does not affect the corrected one.
#[test]
fn the_state_of_one_image_is_not_reported_for_another() {
    let mut story = Story::new(rendered("wrong"));
    let create = story.plan().action.unwrap();
    story.record_outcome(&create, problem(ActionErrorKind::ImageMissing));
    let pull = story.plan().action.unwrap();
    assert_eq!(pull.kind(), ActionKind::Pull(Role::Main));
    story.replica.wanted = Some(wanted(rendered("right")));
    assert!(story.plan().cancel);
    story.record_outcome(&pull, problem(ActionErrorKind::Cancelled));
    let create = story.plan().action.unwrap();
    assert_eq!(create.kind(), ActionKind::Create(Role::Main));
    // An image that failed to pull may have arrived by other means.
    story.record_outcome(&create, problem(ActionErrorKind::ImageMissing));
    let pull = story.plan().action.unwrap();
    let plan = waits_after(&mut story, &pull, ActionErrorKind::PullFailed);
    story.now = plan.wake_at.unwrap();
    assert_eq!(story.plan().action.unwrap().kind(), ActionKind::Create(Role::Main));
}

/// The engine may keep state from an interrupted start, so the same container would fail forever.
#[test]
fn a_container_whose_start_failed_is_recreated_after_a_delay() {
    for kind in [ActionErrorKind::Refused, ActionErrorKind::Unavailable] {
        let mut story = Story::new(rendered("a"));
        let mut last = jiff::SignedDuration::ZERO;
        for attempt in 1..=4 {
            let create = story.plan().action.unwrap();
            assert_eq!(create.kind(), ActionKind::Create(Role::Main), "attempt {attempt}");
            let outcome = story.good_outcome(&create);
            story.record_outcome(&create, outcome);
            let start = story.plan().action.unwrap();
            assert_eq!(start.kind(), ActionKind::Start(Role::Main));
            let plan = waits_after(&mut story, &start, kind);
            story.check(ReplicaState::DaemonFailure);
            let at = plan.wake_at.unwrap();
            assert!(at.duration_since(story.now) > last, "each delay is longer");
            last = at.duration_since(story.now);
            story.now = at;
            let remove = story.plan().action.unwrap();
            assert_eq!(remove.kind(), ActionKind::Remove);
            let outcome = story.good_outcome(&remove);
            story.record_outcome(&remove, outcome);
        }
        story.run();
        story.check(ReplicaState::Running);
    }
}

#[test]
fn an_init_container_whose_start_failed_is_recreated_after_a_delay() {
    let mut with_init = rendered("a");
    with_init.init = Some(EngineSpec { image: "i".into(), ..EngineSpec::default() });
    let mut story = Story::new(with_init);
    let create = story.plan().action.unwrap();
    let outcome = story.good_outcome(&create);
    story.record_outcome(&create, outcome);
    let start = story.plan().action.unwrap();
    let plan = waits_after(&mut story, &start, ActionErrorKind::Refused);
    story.now = plan.wake_at.unwrap();
    assert_eq!(story.plan().action.unwrap().kind(), ActionKind::Remove);
    assert_eq!(story.replica.init.as_ref().unwrap().id, "id1");
}

#[test]
fn a_container_that_runs_despite_a_start_error_is_kept() {
    let mut story = Story::new(rendered("a"));
    let create = story.plan().action.unwrap();
    let outcome = story.good_outcome(&create);
    story.record_outcome(&create, outcome);
    let start = story.plan().action.unwrap();
    assert_eq!(start.kind(), ActionKind::Start(Role::Main));
    story.record_outcome(&start, problem(ActionErrorKind::Unavailable));
    story.replica.main.as_mut().unwrap().state = EngineState::Running;
    story.advance(Duration::from_secs(1));
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.made, 1);
}
