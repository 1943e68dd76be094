//! Scenario tests for single replicas.

use std::time::Duration;

use smr_model::{EngineSpec, ImageState, ReasonCode, ReplicaKey, ReplicaStatus, spec::UpdateOrder};

mod corrections;
mod delays;
mod histories;
mod kept;
mod readiness;
mod replace;
mod restarts;
mod routes;
mod stop;
mod successor;
mod volumes;

use super::*;
use crate::{
    DependencyState, VolumeLocations,
    render::{Probe, ProbeCheck, Rendered},
};

use smr_model::spec::{PullPolicy, RestartPolicy};

/// A replica and a fake engine on which every action succeeds.
struct Story {
    replica: Replica,
    now: Timestamp,
    made: u32,
    passed: Vec<&'static str>,
}

fn rendered(image: &str) -> Rendered {
    Rendered {
        main: EngineSpec { image: image.to_owned(), ..EngineSpec::default() },
        docker_name: String::new(),
        init: None,
        auth: None,
        init_auth: None,
        pull: PullPolicy::IfNotPresent,
        init_pull: PullPolicy::IfNotPresent,
        readiness: Vec::new(),
        liveness: Vec::new(),
        restart: RestartPolicy::Always,
        restart_attempts: None,
        restart_window: None,
        restart_delay: None,
        complete_on_success: false,
        is_scheduled: false,
        is_skipped: false,
        min_uptime: Duration::ZERO,
        member_set: String::new(),
        primary: None,
        stop_timeout: Duration::from_secs(10),
        ports: Vec::new(),
        route_ports: std::collections::BTreeMap::new(),
        exposure: None,
        needs: std::collections::BTreeSet::new(),
        volumes: Vec::new(),
        mask: smr_model::Mask::default(),
    }
}

fn wanted(rendered: Rendered) -> DesiredReplica {
    let main_hash = format!("hash of {}", rendered.main.image);
    let init_hash = rendered.init.as_ref().map_or_else(String::new, |i| i.image.clone());
    DesiredReplica {
        generation: 1,
        target: Ok(Arc::new(RenderedTarget { rendered, main_hash, init_hash })),
        transfer: None,
        missing: None,
        disconnected: None,
        lost_namespace: None,
        order: UpdateOrder::StopFirst,
        restart_token: String::new(),
        kept: None,
        runs_once: false,
        dependencies: DependencyState::Solved,
        dependency_names: Vec::new(),
    }
}

fn probe() -> Probe {
    Probe {
        name: "tcp".to_owned(),
        check: ProbeCheck::Tcp(80),
        timeout: Duration::from_secs(5),
        interval: Duration::from_secs(10),
        failures: 2,
    }
}

impl Story {
    fn new(rendered: Rendered) -> Self {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let key = ReplicaKey::new("shop", "web", 1);
        let replica = Replica {
            wanted: Some(wanted(rendered)),
            locations: VolumeLocations { node: 1, ..VolumeLocations::default() },
            ..Replica::new(ReplicaStatus::new(key.clone(), "node", 1, now))
        };
        Self { replica, now, made: 0, passed: Vec::new() }
    }

    fn plan(&mut self) -> Plan {
        let plan = plan(self.now, &mut self.replica);
        self.passed.extend(plan.transitions.iter().map(|(state, _)| state.as_str()));
        plan
    }

    fn seen(&mut self, hash: &str) -> ObservedContainer {
        self.made += 1;
        ObservedContainer {
            id: format!("id{}", self.made),
            state: EngineState::Created,
            exit_code: None,
            oom_killed: false,
            started_at: None,
            finished_at: None,
            spec_hash: hash.to_owned(),
            mounts: Vec::new(),
            details: Box::default(),
        }
    }

    fn good_outcome(&mut self, action: &Action) -> Outcome {
        match action {
            Action::Create { hash, spec, .. } => {
                let mounts = spec.mounts.clone();
                Outcome::Created(ObservedContainer { mounts, ..self.seen(&hash.clone()) })
            }
            Action::Start { .. } | Action::RestartOld { .. } => Outcome::Started,
            Action::Resume { .. } => {
                self.advance(Duration::from_millis(1));
                let (state, started_at) = (EngineState::Running, Some(self.now));
                let main = self.replica.main.clone().unwrap();
                let main = ObservedContainer { exit_code: None, finished_at: None, ..main };
                Outcome::Resumed(ObservedContainer { state, started_at, ..main })
            }
            Action::Stop { .. } => {
                let mut seen = self.replica.main.clone().unwrap();
                seen.state = EngineState::Exited;
                seen.exit_code = Some(137);
                seen.finished_at = Some(self.now);
                Outcome::Stopped(Some(seen))
            }
            Action::Remove { ids, .. } => Outcome::Removed(ids.clone()),
            Action::RemoveOld { id, .. } => Outcome::Removed(vec![id.clone()]),
            Action::RenameOld { .. }
            | Action::RestoreName { .. }
            | Action::Update { .. }
            | Action::Pull { .. }
            | Action::Readiness { .. }
            | Action::RemoveVolumes { .. }
            | Action::Liveness { .. } => Outcome::Done,
            Action::Connect { ports, published, .. } => Outcome::Connected(
                ports.union(published).map(|port| (*port, true)).collect(),
                [].into(),
            ),
            Action::Claim { claims } => {
                let mut known = self.replica.locations.volumes.clone();
                known.claim(claims).unwrap();
                Outcome::Claimed(known)
            }
        }
    }

    fn record_outcome(&mut self, action: &Action, outcome: Outcome) {
        record_outcome(self.now, &mut self.replica, action.kind(), outcome);
    }

    /// Executes plans until one has no action. Init containers exit successfully.
    fn run(&mut self) -> Plan {
        for _ in 0..50 {
            if let Some(init) = self.replica.init.as_mut().filter(|i| i.is_running()) {
                init.state = EngineState::Exited;
                init.exit_code = Some(0);
            }
            let plan = self.plan();
            let Some(action) = &plan.action else { return plan };
            let outcome = self.good_outcome(action);
            self.record_outcome(action, outcome);
        }
        panic!("does not settle, state {}", self.replica.status.state);
    }

    fn die(&mut self, code: i64) {
        let main = self.replica.main.as_mut().expect("only a container that is there dies");
        main.state = EngineState::Exited;
        main.exit_code = Some(code);
        main.finished_at = Some(self.now);
    }

    fn advance(&mut self, by: Duration) {
        self.now += to_signed(by);
    }

    #[track_caller]
    fn check(&self, state: ReplicaState) {
        assert_eq!(self.replica.status.state, state, "passed {:?}", self.passed);
    }
}

#[test]
fn a_container_whose_creation_was_interrupted_is_replaced() {
    for kept in [None, Some(KeptReplica::default())] {
        let mut story = Story::new(rendered("a"));
        story.replica.wanted.as_mut().unwrap().kept = kept;
        let unfinished = story.seen("hash of a");
        story.replica.apply_listed(ContainerSlot::Main, Some(unfinished.clone()), true);
        story.run();
        story.check(ReplicaState::Running);
        assert_ne!(story.replica.main.unwrap().id, unfinished.id);
    }
}

#[test]
fn a_new_replica_goes_through_the_known_states() {
    let mut story = Story::new(rendered("a"));
    story.run();
    assert_eq!(
        story.passed,
        [
            "prepare",
            "depends_checking",
            "depends_solved",
            "start",
            "readiness_check",
            "readiness_ready",
            "running"
        ]
    );
    assert!(story.replica.status.ready);
}

#[test]
fn planning_again_changes_nothing() {
    let mut story = Story::new(rendered("a"));
    story.run();
    let before = story.replica.status.clone();
    let again = story.plan();
    assert!(again.action.is_none() && again.transitions.is_empty());
    assert_eq!(story.replica.status, before);
}

#[test]
fn a_matching_running_container_is_adopted_untouched() {
    let mut story = Story::new(rendered("a"));
    story.run();
    // Simulate an smr restart: the status is reloaded, the memory is lost, the container is listed
    // again.
    story.replica.memory = PlannerState::default();
    let plan = story.plan();
    assert!(plan.action.is_none() && plan.transitions.is_empty());
}

#[test]
fn another_specification_replaces_the_container() {
    let mut story = Story::new(rendered("a"));
    story.run();
    story.replica.wanted = Some(wanted(rendered("b")));
    story.passed.clear();
    story.run();
    assert_eq!(story.passed[..3], ["created", "clean", "prepare"]);
    assert_eq!(story.replica.main.as_ref().unwrap().id, "id2");
    story.check(ReplicaState::Running);
}

#[test]
fn scale_and_probe_changes_touch_no_container() {
    let mut story = Story::new(rendered("a"));
    story.run();
    let mut changed = rendered("a");
    changed.readiness.push(probe());
    story.replica.wanted = Some(DesiredReplica { generation: 2, ..wanted(changed) });
    assert!(story.plan().action.is_none());
    assert_eq!(story.replica.status.generation, 2);
}

#[test]
fn a_missing_image_is_pulled_and_the_creation_retried() {
    let mut story = Story::new(rendered("a"));
    let create = story.plan().action.unwrap();
    let problem = ActionError {
        kind: ActionErrorKind::ImageMissing,
        code: ReasonCode::ImageMissing,
        message: "no image".into(),
    };
    story.record_outcome(&create, Outcome::Failed(problem));
    assert!(matches!(story.plan().action, Some(Action::Pull { .. })));
    assert_eq!(story.replica.status.image_state, ImageState::Pulling);
    story.replica.busy = None;
    record_outcome(story.now, &mut story.replica, ActionKind::Pull(Role::Main), Outcome::Done);
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn an_image_that_is_never_pulled_comes_from_other_nodes() {
    let never = Rendered { pull: PullPolicy::Never, ..rendered("a") };
    let mut story = Story::new(never);
    assert!(matches!(story.plan().action, Some(Action::Create { .. })));
    story.replica.busy = None;
    story.replica.memory.image_missing = true;
    assert!(matches!(story.plan().action, Some(Action::Pull { from_registry: false, .. })));
}

#[test]
fn a_failed_pull_backs_off_and_a_corrected_definition_does_not_wait() {
    let mut story = Story::new(rendered("a"));
    story.replica.memory.image_missing = true;
    let pull = story.plan().action.unwrap();
    let problem = ActionError {
        kind: ActionErrorKind::PullFailed,
        code: ReasonCode::ImagePullFailed,
        message: "registry says no".into(),
    };
    story.record_outcome(&pull, Outcome::Failed(problem));
    let plan = story.plan();
    assert!(plan.action.is_none() && plan.wake_at.is_some());
    story.check(ReplicaState::DaemonFailure);
    assert_eq!(story.replica.status.image_state, ImageState::Failed);
    story.replica.wanted = Some(wanted(rendered("b")));
    assert!(story.plan().action.is_some());
}

#[test]
fn the_sixth_quick_death_is_a_crash_loop_and_a_restart_revives_it() {
    let mut story = Story::new(rendered("a"));
    for death in 1..=6 {
        story.run();
        story.check(ReplicaState::Running);
        story.die(1);
        let plan = story.plan();
        if death == 1 {
            let action = plan.action.expect("the first death costs no time");
            let outcome = story.good_outcome(&action);
            story.record_outcome(&action, outcome);
        } else if death < 6 {
            story.check(ReplicaState::Dead);
            story.advance(Duration::from_secs(5));
        }
    }
    story.check(ReplicaState::Backoff);
    assert!(story.plan().action.is_none());
    if let Some(wanted) = &mut story.replica.wanted {
        wanted.restart_token = "again".into();
    }
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.quick_deaths, 0);
}

#[test]
fn a_run_once_replica_completes_on_success_and_fails_otherwise() {
    for (code, state) in [(0, ReplicaState::Completed), (3, ReplicaState::Failed)] {
        let mut once = rendered("a");
        once.restart = RestartPolicy::Never;
        let mut story = Story::new(once);
        story.run();
        story.die(code);
        assert!(story.run().wake_at.is_none());
        story.check(state);
        // The result survives pruning the container.
        story.replica.main = None;
        story.run();
        story.check(state);
    }
}

#[test]
fn failed_readiness_kills_and_counts_as_a_death() {
    let mut unready = rendered("a");
    unready.readiness.push(probe());
    let mut story = Story::new(unready);
    for _ in 0..3 {
        let plan = story.plan();
        let action = plan.action.unwrap();
        let outcome = match &action {
            Action::Readiness { .. } => Outcome::Failed(ActionError {
                kind: ActionErrorKind::CheckFailed,
                code: ReasonCode::ReadinessFailed,
                message: "refused".into(),
            }),
            other => story.good_outcome(other),
        };
        story.record_outcome(&action, outcome);
    }
    let stop = story.plan().action.unwrap();
    assert!(matches!(stop, Action::Stop { .. }));
    let outcome = story.good_outcome(&stop);
    story.record_outcome(&stop, outcome);
    story.plan();
    assert_eq!(story.passed[5..], ["readiness_failed", "kill", "dead"]);
    assert_eq!(story.replica.status.quick_deaths, 1);
}

#[test]
fn late_dependencies_fail_first_and_then_resolve() {
    let mut story = Story::new(rendered("a"));
    let waiting = DependencyState::Waiting {
        message: "waits for db".into(),
        timeout: Duration::from_secs(30),
    };
    story.replica.wanted.as_mut().unwrap().dependencies = waiting;
    let plan = story.run();
    story.check(ReplicaState::DependsChecking);
    assert_eq!(plan.wake_at, Some(story.now + to_signed(Duration::from_secs(30))));
    story.advance(Duration::from_secs(31));
    story.run();
    story.check(ReplicaState::DependsFailed);
    story.replica.wanted.as_mut().unwrap().dependencies = DependencyState::Solved;
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn a_render_failure_waits_and_a_running_container_is_kept() {
    let missing = || Err(Reason::new(ReasonCode::MissingObject, "no secret"));
    let mut story = Story::new(rendered("a"));
    let target = story.replica.wanted.as_ref().unwrap().target.clone();
    story.replica.wanted.as_mut().unwrap().target = missing();
    story.run();
    story.check(ReplicaState::Pending);
    story.replica.wanted.as_mut().unwrap().target = target;
    story.run();
    story.check(ReplicaState::Running);
    story.replica.wanted.as_mut().unwrap().target = missing();
    assert!(story.plan().action.is_none());
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.reason.as_ref().unwrap().code, ReasonCode::MissingObject);
}

#[test]
fn an_init_container_runs_first_and_its_failure_backs_off() {
    let mut with_init = rendered("a");
    with_init.init = Some(EngineSpec { image: "i".into(), ..EngineSpec::default() });
    let mut story = Story::new(with_init);
    for _ in 0..2 {
        let action = story.plan().action.unwrap();
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    let init = story.replica.init.as_mut().unwrap();
    init.state = EngineState::Exited;
    init.exit_code = Some(1);
    assert!(story.plan().wake_at.is_some());
    story.check(ReplicaState::InitFailed);
    story.advance(Duration::from_secs(1));
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn an_unwanted_replica_is_stopped_removed_and_forgotten() {
    let mut story = Story::new(rendered("a"));
    story.run();
    story.replica.wanted = None;
    let plan = story.run();
    assert!(plan.is_removed);
    story.check(ReplicaState::Delete);
}

#[test]
fn without_an_engine_nothing_is_done_and_deaths_by_its_restart_are_forgiven() {
    let mut story = Story::new(rendered("a"));
    story.run();
    story.replica.engine_down = Some("docker does not answer".into());
    assert!(story.plan().action.is_none());
    assert_eq!(story.replica.status.reason.as_ref().unwrap().code, ReasonCode::EngineUnavailable);
    story.replica.engine_down = None;
    story.replica.memory.excuse_next_exit();
    story.die(137);
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.quick_deaths, 0);
}

#[test]
fn liveness_failures_in_a_row_restart_the_replica() {
    let mut alive = rendered("a");
    alive.liveness.push(probe());
    let mut story = Story::new(alive);
    let mut plan = story.run();
    for _ in 0..2 {
        story.now = plan.wake_at.expect("the next check is planned");
        let action = story.plan().action.unwrap();
        let problem = ActionError {
            kind: ActionErrorKind::CheckFailed,
            code: ReasonCode::LivenessFailed,
            message: "refused".into(),
        };
        story.record_outcome(&action, Outcome::Failed(problem));
        plan = story.plan();
    }
    assert!(matches!(plan.action, Some(Action::Stop { .. })));
}

#[test]
fn a_paused_container_is_not_checked_and_not_failed() {
    let mut alive = rendered("a");
    alive.liveness.push(probe());
    let mut story = Story::new(alive);
    story.now = story.run().wake_at.expect("a check is planned");
    let check = story.plan().action.unwrap();
    assert_eq!(check.kind(), ActionKind::Liveness);
    story.replica.main.as_mut().unwrap().state = EngineState::Paused;
    assert!(story.plan().cancel);
    let kind = ActionErrorKind::Cancelled;
    let problem = ActionError { kind, code: ReasonCode::Cancelled, message: String::new() };
    story.record_outcome(&check, Outcome::Failed(problem));
    for _ in 0..5 {
        story.advance(Duration::from_secs(60));
        assert!(story.plan().action.is_none());
    }
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.reason.as_ref().unwrap().code, ReasonCode::Paused);
    story.replica.main.as_mut().unwrap().state = EngineState::Running;
    story.now = story.plan().wake_at.expect("checks go on");
    assert_eq!(story.plan().action.unwrap().kind(), ActionKind::Liveness);
    assert_eq!(story.replica.status.reason, None);
}

#[test]
fn only_a_killed_main_process_counts_as_oom_killed() {
    for (code, text) in [
        (137, "the main process was killed (out of memory)"),
        (
            1,
            "the main process terminated with exit code 1 after a process was killed (out of memory)",
        ),
    ] {
        let mut once = rendered("a");
        once.restart = RestartPolicy::Never;
        let mut story = Story::new(once);
        story.run();
        story.replica.main.as_mut().unwrap().oom_killed = true;
        story.die(code);
        story.run();
        assert_eq!(story.replica.status.reason.as_ref().unwrap().message, text);
    }
}

#[test]
fn a_failed_job_is_the_reason_at_once_and_its_success_unblocks_dependents() {
    let mut story = Story::new(rendered("a"));
    let message = "`shop/migrate` has failed".to_owned();
    story.replica.wanted.as_mut().unwrap().dependencies = DependencyState::Failed { message };
    story.run();
    story.check(ReplicaState::DependsFailed);
    assert_eq!(story.replica.status.reason.as_ref().unwrap().code, ReasonCode::DependencyFailed);
    assert!(story.plan().transitions.is_empty());
    story.replica.wanted.as_mut().unwrap().dependencies = DependencyState::Solved;
    story.run();
    story.check(ReplicaState::Running);
}

/// Waiting causes one transition, no matter how often the replica is planned.
#[test]
fn waiting_replicas_do_not_repeat_their_reason() {
    let still = |story: &mut Story, state| {
        story.plan();
        story.check(state);
        let since = story.replica.status.since;
        story.advance(Duration::from_secs(1));
        let again = story.plan();
        assert!(again.transitions.is_empty() && again.action.is_none(), "{:?}", again.transitions);
        assert_eq!(story.replica.status.since, since);
    };
    let mut story = Story::new(rendered("a"));
    let wanted = story.replica.wanted.as_mut().unwrap();
    let target =
        std::mem::replace(&mut wanted.target, Err(Reason::new(ReasonCode::MissingObject, "no")));
    still(&mut story, ReplicaState::Pending);
    let wanted = story.replica.wanted.as_mut().unwrap();
    wanted.target = target;
    wanted.missing = Some(Reason::new(ReasonCode::MissingObject, "network `a` is being made"));
    still(&mut story, ReplicaState::Pending);
    let wanted = story.replica.wanted.as_mut().unwrap();
    wanted.missing = None;
    let timeout = Duration::from_secs(30);
    wanted.dependencies = DependencyState::Waiting { message: "waits".into(), timeout };
    still(&mut story, ReplicaState::DependsChecking);
    story.advance(timeout);
    still(&mut story, ReplicaState::DependsFailed);
}

#[test]
fn without_an_engine_the_last_observed_state_is_kept() {
    let mut story = Story::new(rendered("a"));
    story.run();
    let (id, main) = (story.replica.status.container_id.clone(), story.replica.main.take());
    // As after a restart of the node: the status is known, the engine has not answered yet.
    story.replica.engine_down = Some("not yet".into());
    story.plan();
    assert!(story.replica.status.ready);
    assert_eq!(story.replica.status.container_id, id);
    let wanted = story.replica.wanted.take();
    let plan = story.plan();
    assert!(!plan.is_removed);
    story.check(ReplicaState::Delete);
    (story.replica.engine_down, story.replica.wanted) = (None, wanted);
    story.replica.main = main;
    let before = story.made;
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.made, before, "the container was adopted");
}

#[test]
fn a_death_during_a_check_ends_the_check() {
    let mut with_probe = rendered("a");
    with_probe.readiness.push(probe());
    let mut story = Story::new(with_probe);
    for _ in 0..2 {
        let action = story.plan().action.unwrap();
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    let check = story.plan().action.unwrap();
    assert_eq!(check.kind(), ActionKind::Readiness);
    assert!(!story.plan().cancel);
    story.die(1);
    assert!(story.plan().cancel);
    let kind = ActionErrorKind::Cancelled;
    let problem = ActionError { kind, code: ReasonCode::Cancelled, message: String::new() };
    story.record_outcome(&check, Outcome::Failed(problem));
    story.run();
    story.check(ReplicaState::Running);
    assert_eq!(story.replica.status.quick_deaths, 1);
}

#[test]
fn something_missing_at_creation_is_waited_for_until_it_appears() {
    let mut story = Story::new(rendered("a"));
    let create = story.plan().action.unwrap();
    let missing = ActionError {
        kind: ActionErrorKind::NotFound,
        code: ReasonCode::NotFound,
        message: "network `x` does not exist".into(),
    };
    story.record_outcome(&create, Outcome::Failed(missing));
    let plan = story.plan();
    assert!(plan.action.is_none() && plan.wake_at.is_some());
    story.check(ReplicaState::Pending);
    assert_eq!(story.replica.status.reason.as_ref().unwrap().code, ReasonCode::MissingObject);
    story.replica.reset_backoff();
    story.run();
    story.check(ReplicaState::Running);
}
