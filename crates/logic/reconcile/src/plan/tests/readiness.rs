//! Statuses of running but unhealthy containers, and of externally caused exits.

use smr_model::ReasonCode;

use super::*;

fn exit(story: &mut Story) -> ObservedContainer {
    let main = story.replica.main.as_mut().unwrap();
    (main.state, main.exit_code) = (EngineState::Exited, Some(255));
    main.clone()
}

#[test]
fn an_unhealthy_container_is_reported_and_may_recover() {
    let mut story = Story::new(Rendered { readiness: vec![probe()], ..rendered("a") });
    let check = loop {
        let action = story.plan().action.unwrap();
        if action.kind() == ActionKind::Readiness {
            break action;
        }
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    };
    let (code, message) = (ReasonCode::Unhealthy, "no table".to_owned());
    let problem = ActionError { kind: ActionErrorKind::Unhealthy, code, message };
    story.record_outcome(&check, Outcome::Failed(problem));
    let plan = story.plan();
    assert!(plan.action.is_none(), "it is not killed");
    assert_eq!(story.replica.status.state, ReplicaState::ReadinessFailed);
    assert_eq!(story.replica.status.reason.as_ref().unwrap().message, "no table");
    story.now = plan.wake_at.unwrap();
    story.run();
    assert_eq!((story.replica.status.ready, story.made), (true, 1));
}

#[test]
fn a_crash_loop_lasts_until_a_run_is_long_enough() {
    let mut story = Story::new(rendered("a"));
    story.run();
    exit(&mut story);
    story.run();
    assert!(!story.replica.status.is_crash_looping(), "one death is no loop");
    exit(&mut story);
    story.now = story.run().wake_at.unwrap();
    let recovered = story.run().wake_at.unwrap();
    assert!(story.replica.status.ready && story.replica.status.is_crash_looping());
    story.now = recovered;
    story.run();
    assert_eq!(story.replica.status.reason, None);
}

#[test]
fn only_an_exit_from_outside_is_an_interruption() {
    let interrupted = |cause: fn(&mut Replica, ObservedContainer)| {
        let mut story = Story::new(rendered("a"));
        story.run();
        let main = exit(&mut story);
        cause(&mut story.replica, main);
        story.plan();
        assert_eq!(story.replica.status.state, ReplicaState::Dead);
        story.replica.status.interrupted
    };
    assert!(!interrupted(|_, _| {}));
    assert!(interrupted(|replica, main| replica.memory.signalled(&main.id)));
    assert!(interrupted(|replica, main| {
        replica.memory = PlannerState::default();
        replica.apply_listed(ContainerSlot::Main, Some(main), false);
    }));
}

#[test]
fn a_possible_job_completes_only_when_it_succeeds_by_itself() {
    let state = |code, is_signalled| {
        let mut story = Story::new(Rendered { complete_on_success: true, ..rendered("a") });
        story.run();
        let main = exit(&mut story);
        story.replica.main.as_mut().unwrap().exit_code = Some(code);
        if is_signalled {
            story.replica.memory.signalled(&main.id);
        }
        story.plan();
        story.replica.status.state
    };
    assert_eq!(state(0, false), ReplicaState::Completed);
    assert_eq!(state(1, false), ReplicaState::Dead);
    assert_eq!(state(0, true), ReplicaState::Dead, "its host shut down");
}

/// During its shutdown, an engine reports exits but refuses requests.
#[test]
fn an_interruption_stays_one_when_the_removal_of_its_container_fails() {
    for code in [0, 137] {
        let mut story = Story::new(Rendered { complete_on_success: true, ..rendered("a") });
        story.run();
        story.replica.memory.signalled("id1");
        story.die(code);
        for _ in 0..3 {
            story.advance(Duration::from_mins(1));
            let removal = story.plan().action.unwrap();
            assert!(story.replica.status.interrupted);
            let error = ActionError {
                kind: ActionErrorKind::Unavailable,
                code: ReasonCode::EngineUnavailable,
                message: String::new(),
            };
            story.record_outcome(&removal, Outcome::Failed(error));
        }
        story.advance(Duration::from_mins(1));
        story.run();
        story.check(ReplicaState::Running);
        assert_eq!(story.replica.status.restarts, 1);
    }
}

#[test]
fn a_ready_container_that_turns_unhealthy_says_so_and_keeps_running() {
    let mut story = Story::new(rendered("a"));
    story.run();
    for (health, code) in [("unhealthy", Some(ReasonCode::Unhealthy)), ("healthy", None)] {
        story.replica.main.as_mut().unwrap().details.health = health;
        story.run();
        let status = &story.replica.status;
        assert_eq!(status.reason.as_ref().map(|it| it.code.clone()), code);
        assert_eq!((status.is_unhealthy(), status.ready, story.made), (code.is_some(), true, 1));
    }
}

#[test]
fn a_container_that_stays_unready_is_offered_to_its_peers() {
    let mut story = Story::new(Rendered { readiness: vec![probe()], ..rendered("a") });
    let check = loop {
        let action = story.plan().action.unwrap();
        if action.kind() == ActionKind::Readiness {
            break action;
        }
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    };
    assert!(story.replica.status.is_starting() && !story.replica.status.awaits_peers);
    story.now = story.plan().wake_at.unwrap();
    story.plan();
    assert!(story.replica.status.awaits_peers);
    story.record_outcome(&check, Outcome::Done);
    story.run();
    assert!(story.replica.status.ready && !story.replica.status.awaits_peers);
}

#[test]
fn a_first_container_serves_at_once_and_works_only_after_the_check_of_its_image() {
    let mut story = Story::new(rendered("a"));
    story.run();
    story.replica.main.as_mut().unwrap().details.health = "starting";

    let check = story.plan().action.unwrap();
    assert_eq!(check.kind(), ActionKind::Readiness);
    assert!(story.replica.status.ready);
    assert_eq!(story.replica.status.serving_state(story.now), smr_model::Serving::Starting);

    story.record_outcome(&check, Outcome::Done);
    story.run();
    assert_eq!(story.replica.status.serving_state(story.now), smr_model::Serving::Yes);
    assert_eq!(story.made, 1);
}
