//! Replicas that keep their container.

use proptest::prelude::*;
use smr_model::{Bytes, ReasonCode, StartRequest, StartStatus, StopOptions};

use super::*;

const RESTART: StartRequest = StartRequest::Restart(StopOptions { signal: None, timeout: None });
const STOP: StartRequest = StartRequest::Stop(StopOptions { signal: None, timeout: None });

/// Returns a replica whose container is created and waits for its first start.
fn created(restart: RestartPolicy) -> Story {
    let mut story = Story::new(rendered("a"));
    story.want(Rendered { restart, ..rendered("a") });
    story.run();
    story
}

fn started(restart: RestartPolicy) -> Story {
    let mut story = created(restart);
    story.request(&StartRequest::Start);
    story.run();
    story
}

fn refusal(kind: ActionErrorKind) -> Outcome {
    Outcome::Failed(ActionError {
        kind,
        code: ReasonCode::EngineRefused,
        message: "no such file".into(),
    })
}

impl Story {
    fn want(&mut self, rendered: Rendered) {
        let before = self.replica.wanted.take().unwrap();
        let kept = before.kept.or(Some(KeptReplica { is_manual: true, ..KeptReplica::default() }));
        let generation = before.generation + 1;
        self.replica.wanted = Some(DesiredReplica { generation, kept, ..wanted(rendered) });
    }

    fn kept_mut(&mut self) -> &mut KeptReplica {
        self.replica.wanted.as_mut().unwrap().kept.as_mut().unwrap()
    }

    fn request(&mut self, request: &StartRequest) {
        let run = self.replica.status.run.clone();
        let kept = self.kept_mut();
        kept.state = kept.state.after(request, kept.is_manual, run.as_ref());
    }

    fn runs_status(&self) -> &StartStatus {
        self.replica.status.run.as_ref().unwrap()
    }

    /// Runs until nothing is due any more, and returns the kinds of all actions.
    fn actions(&mut self) -> Vec<ActionKind> {
        let mut kinds = Vec::new();
        for _ in 0..50 {
            let plan = self.plan();
            match (plan.action, self.replica.status.retry_at) {
                (Some(action), _) => {
                    kinds.push(action.kind());
                    let outcome = self.good_outcome(&action);
                    self.record_outcome(&action, outcome);
                }
                (None, Some(at)) if at > self.now => self.now = at,
                (None, _) => return kinds,
            }
        }
        panic!("does not settle: {kinds:?}");
    }
}

#[test]
fn one_container_serves_all_starts() {
    let mut story = created(RestartPolicy::Always);
    story.check(ReplicaState::Stopped);
    assert_eq!(story.replica.status.engine_state, Some(EngineState::Created));
    for (request, expected) in [
        (StartRequest::Start, &[ActionKind::Resume][..]),
        (StartRequest::Start, &[]),
        (RESTART, &[ActionKind::Stop, ActionKind::Resume]),
        (STOP, &[ActionKind::Stop]),
        (RESTART, &[ActionKind::Resume]),
    ] {
        story.request(&request);
        assert_eq!(story.actions(), expected, "{request:?}");
    }
    story.die(1);
    assert_eq!(story.actions(), [ActionKind::Resume]);
    story.kept_mut().restart = 5;
    assert_eq!(story.actions(), [ActionKind::Stop, ActionKind::Resume]);
    assert_eq!((story.made, story.runs_status().exits), (1, 4));
}

#[test]
fn without_manual_start_the_first_start_needs_no_request_and_is_retried() {
    let mut story = created(RestartPolicy::Never);
    story.kept_mut().is_manual = false;
    let start = story.plan().action.unwrap();
    story.record_outcome(&start, refusal(ActionErrorKind::Refused));
    assert_eq!(story.actions(), [ActionKind::Resume]);
    story.die(0);
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Completed);
}

#[test]
fn a_command_that_ran_while_smr_was_down_is_not_run_again() {
    let mut story = created(RestartPolicy::Never);
    story.request(&StartRequest::Start);
    story.crash(true, false);
    story.die(3);
    story.replica.memory.excuse_next_exit();
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Failed);
    let run = story.runs_status();
    assert_eq!((run.starts, run.exits, run.exit_code), (Some(1), 1, 3));
}

#[test]
fn an_exit_that_overtakes_the_outcome_of_its_start_is_not_lost() {
    let mut story = created(RestartPolicy::Never);
    story.request(&StartRequest::Start);
    let start = story.plan().action.unwrap();
    let outcome = story.good_outcome(&start);
    story.advance(Duration::from_millis(1));
    story.die(0);
    story.record_outcome(&start, outcome);
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Completed);
}

#[test]
fn a_refused_start_is_reported_and_not_retried() {
    let mut story = created(RestartPolicy::Always);
    story.request(&StartRequest::Start);
    let start = story.plan().action.unwrap();
    story.record_outcome(&start, refusal(ActionErrorKind::Refused));
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Failed);
    assert_eq!(story.runs_status().start_error, "no such file");
    story.request(&StartRequest::Start);
    assert_eq!(story.actions(), [ActionKind::Resume]);
    assert_eq!(story.runs_status().start_error, "");
}

#[test]
fn without_manual_start_a_refused_start_request_is_retried() {
    let mut story = started(RestartPolicy::Always);
    story.kept_mut().is_manual = false;
    story.request(&STOP);
    story.actions();
    story.request(&StartRequest::Start);
    let start = story.plan().action.unwrap();
    story.record_outcome(&start, refusal(ActionErrorKind::Refused));
    assert_eq!(story.actions(), [ActionKind::Resume]);
}

#[test]
fn restart_attempts_are_counted_from_the_last_request() {
    let limited =
        Rendered { restart: RestartPolicy::OnFailure, restart_attempts: Some(3), ..rendered("a") };
    let mut kept = started(RestartPolicy::OnFailure);
    kept.want(limited.clone());
    for mut story in [kept, Story::new(limited)] {
        for token in ["again", "once more"] {
            story.actions();
            let mut runs = 0;
            while story.replica.is_running() {
                runs += 1;
                story.die(1);
                story.actions();
            }
            assert_eq!(runs, 4);
            story.check(ReplicaState::Failed);
            token.clone_into(&mut story.replica.wanted.as_mut().unwrap().restart_token);
            if story.replica.kept().is_some() {
                story.request(&StartRequest::Start);
            }
        }
    }
}

#[test]
fn a_killed_container_is_not_restarted() {
    let mut story = started(RestartPolicy::Always);
    story.request(&StartRequest::NoRestart);
    assert_eq!(story.actions(), []);
    assert!(story.runs_status().is_last);
    story.die(137);
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Stopped);
}

#[test]
fn a_command_whose_container_vanished_is_not_run_again() {
    let mut story = started(RestartPolicy::Never);
    story.replica.main = None;
    assert_eq!(story.actions(), []);
    assert_eq!(story.runs_status().exit_code, 137);
    story.request(&StartRequest::Start);
    assert_eq!(story.actions(), [ActionKind::Create(Role::Main), ActionKind::Resume]);
}

#[test]
fn limits_change_in_place_and_another_image_does_not() {
    let mut story = started(RestartPolicy::Always);
    let mut limited = rendered("a");
    limited.main.memory = Some(Bytes(1 << 30));
    story.want(limited);
    let update = story.plan().action.unwrap();
    story.record_outcome(&update, refusal(ActionErrorKind::Refused));
    assert_eq!(story.actions(), []);
    assert!(story.replica.status.ready && !story.runs_status().update_error.is_empty());
    assert_eq!(story.runs_status().generation, 3);
    story.advance(Duration::from_secs(1));
    assert_eq!(story.actions(), [ActionKind::Update]);
    assert_eq!(story.runs_status().update_error, "");
    story.want(rendered("b"));
    assert_eq!(
        story.actions(),
        [ActionKind::Remove, ActionKind::Create(Role::Main), ActionKind::Resume]
    );
}

#[test]
fn a_stopped_container_survives_while_its_definition_is_unknown() {
    let mut story = started(RestartPolicy::Always);
    story.request(&STOP);
    story.actions();
    story.replica.wanted =
        Some(story.replica.unchanged(Reason::new(ReasonCode::UnreadableObject, "")));
    assert_eq!(story.actions(), []);
    story.check(ReplicaState::Stopped);
}

#[derive(Debug, Clone)]
enum Shock {
    Request(StartRequest),
    Exit(i64),
    Vanish,
    Rename(u8),
    /// Executes the next action. Its answer may be lost.
    Step(bool),
    Refuse,
    Crash(bool, bool),
    Pass,
}

fn shocks() -> impl Strategy<Value = Vec<Shock>> {
    let requests = vec![StartRequest::Start, RESTART, STOP, StartRequest::NoRestart];
    let shock = prop_oneof![
        4 => proptest::sample::select(requests).prop_map(Shock::Request),
        3 => (0..2i64).prop_map(Shock::Exit),
        1 => Just(Shock::Vanish),
        1 => (0..3u8).prop_map(Shock::Rename),
        6 => any::<bool>().prop_map(Shock::Step),
        1 => Just(Shock::Refuse),
        2 => any::<(bool, bool)>().prop_map(|(effect, stored)| Shock::Crash(effect, stored)),
        2 => Just(Shock::Pass),
    ];
    proptest::collection::vec(shock, 0..60)
}

proptest! {
    /// Whatever happens, a command runs at most once per requested start, the container is replaced
    /// only if it vanished, and the last request is carried out.
    #[test]
    fn every_history_of_a_kept_container_settles(shocks in shocks(), restarts in any::<bool>()) {
        let restart = if restarts { RestartPolicy::Always } else { RestartPolicy::Never };
        let mut story = created(restart);
        let (mut runs, mut vanished) = (std::collections::BTreeSet::new(), 0);
        for shock in &shocks {
            match shock {
                Shock::Request(request) => story.request(request),
                Shock::Exit(code) if story.replica.is_running() => story.die(*code),
                Shock::Exit(_) => {}
                Shock::Vanish => {
                    // The evidence of a run must have been stored before its container goes.
                    story.crash(false, true);
                    vanished += u32::from(story.replica.main.take().is_some());
                }
                Shock::Rename(name) => {
                    let mut renamed = Rendered { restart, ..rendered("a") };
                    renamed.main.name = name.to_string();
                    story.want(renamed);
                }
                Shock::Step(_) | Shock::Refuse => if let Some(action) = story.plan().action {
                    let outcome = match shock {
                        Shock::Refuse => refusal(ActionErrorKind::Refused),
                        _ => story.good_outcome(&action),
                    };
                    match (shock, outcome) {
                        (Shock::Step(true), Outcome::Resumed(listed)) => {
                            story.record_outcome(&action, refusal(ActionErrorKind::Unavailable));
                            story.replica.main = Some(listed);
                        }
                        (_, outcome) => story.record_outcome(&action, outcome),
                    }
                },
                Shock::Crash(effect, stored) => story.crash(*effect, *stored),
                Shock::Pass => story.advance(Duration::from_secs(400)),
            }
            runs.extend(story.replica.main.as_ref().and_then(|main| main.started_at));
        }
        story.advance(Duration::from_secs(400));
        story.actions();
        runs.extend(story.replica.main.as_ref().and_then(|main| main.started_at));
        let state = story.kept_mut().state.clone();
        prop_assert!(restarts || runs.len() as u64 <= state.starts, "{} runs for {state:?}", runs.len());
        prop_assert!(story.made <= 1 + vanished);
        prop_assert!(!story.replica.has_pending_start());
        prop_assert!(story.replica.main.is_none() || !story.replica.has_pending_update());
        let (is_running, run) = (story.replica.is_running(), story.runs_status());
        prop_assert_eq!(run.is_active(), is_running);
        prop_assert_eq!(story.replica.status.state.is_inactive(), !is_running);
        match state.intent {
            smr_model::StartIntent::Stop => prop_assert!(!is_running),
            smr_model::StartIntent::Run if restarts && state.starts > 0 => {
                prop_assert!(is_running || !run.start_error.is_empty());
            }
            _ => {}
        }
        let again = story.plan();
        prop_assert!(again.action.is_none() && again.transitions.is_empty());
    }
}

#[test]
fn a_container_that_a_drain_stopped_stays_visible_and_starts_again() {
    for code in [ReasonCode::StoppedByDrain, ReasonCode::Moved] {
        let mut story = started(RestartPolicy::Never);
        let wanted = story.replica.wanted.clone();
        let kept = Some(KeptReplica { moved_as: Some(String::new()), ..KeptReplica::default() });
        story.replica.wanted =
            Some(DesiredReplica { kept, ..story.replica.unchanged(Reason::new(code.clone(), "")) });
        story.run();
        assert!(story.replica.status.is_left_behind());
        assert_eq!(story.replica.status.container_id.is_empty(), code == ReasonCode::Moved);
        story.replica.wanted = wanted;
        story.run();
        assert_eq!((story.replica.status.ready, story.made), (true, 1));
    }
}
