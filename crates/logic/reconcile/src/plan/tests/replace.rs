//! Start-first replacement: the previous container stays until the new one is ready, even across
//! failures.

use smr_model::ReasonCode;

use super::*;

/// Returns a desired state with start-first replacement.
pub(super) fn start_first(image: &str) -> DesiredReplica {
    DesiredReplica { order: UpdateOrder::StartFirst, ..wanted(rendered(image)) }
}

impl Story {
    /// Returns a running replica whose definition has changed.
    fn changed() -> Self {
        let mut story = Self::new(rendered("a"));
        story.run();
        story.replica.wanted = Some(start_first("b"));
        story.passed.clear();
        story
    }

    /// Simulates an smr crash during the next action. `effect` is whether the action took effect,
    /// and `stored` whether the status was persisted.
    pub(super) fn crash(&mut self, effect: bool, stored: bool) {
        let before = self.replica.status.clone();
        if let Some(action) = self.plan().action
            && effect
        {
            let outcome = self.good_outcome(&action);
            self.record_outcome(&action, outcome);
        }
        self.replica.busy = None;
        self.replica.memory = PlannerState::default();
        if !stored {
            self.replica.status = before;
        }
    }

    /// Executes the next action and returns whether there was one.
    pub(super) fn step(&mut self) -> bool {
        let Some(action) = self.plan().action else { return false };
        let outcome = self.good_outcome(&action);
        self.record_outcome(&action, outcome);
        true
    }

    fn runs(&self) -> bool {
        self.replica.is_running()
    }

    #[track_caller]
    fn check_replaced(&self, hash: &str) {
        self.check(ReplicaState::Running);
        assert!(self.replica.status.ready && self.replica.status.reason.is_none());
        assert_eq!(self.replica.main.as_ref().unwrap().spec_hash, hash);
        assert!(self.replica.previous.is_none());
    }
}

#[test]
fn the_new_container_is_ready_before_the_previous_one_is_removed() {
    let mut story = Story::changed();
    let mut kinds = Vec::new();
    while let Some(action) = story.plan().action {
        if kinds.len() > 1 {
            assert!(!story.replica.status.ready || action.kind() == ActionKind::RemoveOld);
        }
        if !story.replica.status.ready {
            assert_eq!(
                story.replica.status.reason.as_ref().unwrap().code,
                ReasonCode::PreviousServes
            );
        }
        kinds.push(action.kind());
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
        assert!(story.runs());
    }
    let (create, start) = (ActionKind::Create(Role::Main), ActionKind::Start(Role::Main));
    assert_eq!(kinds, [ActionKind::RenameOld, create, start, ActionKind::RemoveOld]);
    assert_eq!(
        story.passed,
        [
            "created",
            "prepare",
            "depends_checking",
            "depends_solved",
            "start",
            "readiness_check",
            "readiness_ready",
            "running"
        ]
    );
    story.check_replaced("hash of b");
}

#[test]
fn the_status_has_the_ports_of_the_container_that_serves() {
    let listening = |image: &str, port: u16| {
        let mapping = smr_model::PortMapping { container: port.to_string(), ..Default::default() };
        let route_ports = [("a.test".to_owned(), port)].into();
        let route = smr_model::spec::Route { port: port.to_string(), ..Default::default() };
        let exposure = Some(smr_model::Exposure { routes: vec![route], ports: Vec::new() });
        let rendered = Rendered { ports: vec![mapping], route_ports, exposure, ..rendered(image) };
        Some(DesiredReplica { order: UpdateOrder::StartFirst, ..wanted(rendered) })
    };
    let reported = |story: &Story| {
        let status = &story.replica.status;
        assert_eq!(status.ports[0].container, status.route_ports["a.test"].to_string());
        assert_eq!(status.ports[0].container, status.exposure.as_ref().unwrap().routes[0].port);
        status.route_ports["a.test"]
    };
    let mut story = Story::new(rendered("a"));
    story.run();
    story.replica.wanted = listening("a", 80);
    story.run();
    assert_eq!(story.made, 1, "the container is adopted");
    assert_eq!(reported(&story), 80);
    let old = story.replica.main.as_ref().unwrap().id.clone();
    story.replica.wanted = listening("b", 90);
    while let Some(action) = story.plan().action {
        let expected = if story.replica.serving() == Some(&old) { 80 } else { 90 };
        assert_eq!(reported(&story), expected, "before {:?}", action.kind());
        if action.kind() == ActionKind::RemoveOld {
            // After a power loss at this point, the previous container must not serve port 90.
            let mut rebooted = Replica::new(story.replica.status.clone());
            rebooted.wanted = listening("b", 90);
            let exited = |it| ObservedContainer { state: EngineState::Exited, ..it };
            rebooted.main = story.replica.main.clone().map(exited);
            rebooted.previous = story.replica.previous.clone().map(exited);
            let next = plan(story.now, &mut rebooted).action;
            assert_eq!(next.map(|it| it.kind()), Some(ActionKind::RemoveOld));
            rebooted.previous.clone_from(&story.replica.previous);
            assert_eq!(rebooted.serving(), None);
        }
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    assert_eq!(reported(&story), 90);
    assert_eq!(story.replica.status.superseded_container_id, "");
}

#[test]
fn a_container_that_is_not_ready_is_not_kept() {
    let mut with_probe = rendered("a");
    with_probe.readiness.push(probe());
    let mut story = Story::new(with_probe);
    assert!(story.step() && story.step());
    story.replica.wanted = Some(start_first("b"));
    assert_eq!(story.plan().action.unwrap().kind(), ActionKind::Remove);
}

#[test]
fn a_crash_of_smr_at_any_point_leaves_no_gap_and_converges() {
    for point in 0..8 {
        for (effect, stored) in [(true, true), (true, false), (false, true), (false, false)] {
            let mut story = Story::changed();
            for _ in 0..point {
                story.step();
            }
            story.crash(effect, stored);
            while story.step() {
                assert!(story.runs(), "point {point}, {effect}, {stored}");
            }
            story.check_replaced("hash of b");
            assert!(story.made <= 3);
        }
    }
}

#[test]
fn a_stop_first_update_does_not_promise_that_the_previous_container_stays() {
    let mut story = Story::changed();
    story.replica.wanted =
        Some(DesiredReplica { order: UpdateOrder::StopFirst, ..wanted(rendered("b")) });

    story.plan();
    let reason = story.replica.status.reason.as_ref().unwrap();
    assert!(reason.message.contains("stops before the new one starts"), "{reason:?}");
}

#[test]
fn when_the_new_container_fails_the_previous_one_serves_and_is_reported() {
    let mut story = Story::changed();
    assert!(story.step() && story.step());
    for _ in 0..3 {
        assert!(story.step());
        let old = story.replica.previous.clone().expect("the one from before is there");
        story.die(1);
        story.plan();
        story.replica.busy = None;
        let status = &story.replica.status;
        assert!(!status.ready);
        let reason = status.reason.as_ref().unwrap();
        assert!(reason.message.ends_with("keeps running until the new one is ready"), "{reason:?}");
        story.advance(Duration::from_secs(5));
        // The new container is recreated; the previous one is untouched.
        assert!(story.step() && story.step());
        assert_eq!(story.replica.previous, Some(old));
    }
    // It has crashed three times, which the status shows until it has run for a while.
    story.now = story.run().wake_at.unwrap();
    story.run();
    story.check_replaced("hash of b");
}

/// A previous container that exits, for example in an engine restart, is restarted until its
/// replacement is ready.
#[test]
fn the_previous_container_is_restarted_while_the_new_one_is_not_ready() {
    let mut story = Story::changed();
    assert!(story.step());
    let old = story.replica.previous.as_ref().unwrap().id.clone();
    let mut last = jiff::SignedDuration::ZERO;
    for death in 1..5 {
        story.replica.previous.as_mut().unwrap().state = EngineState::Exited;
        let revive = story.plan().action.unwrap();
        assert_eq!(revive.kind(), ActionKind::RestartOld, "death {death}");
        story.record_outcome(&revive, Outcome::Started);
        assert_eq!(story.replica.previous.as_ref().unwrap().id, old);
        // The second restart is delayed, and does not block the replacement.
        story.replica.previous.as_mut().unwrap().state = EngineState::Exited;
        let plan = story.plan();
        assert_eq!(plan.action.unwrap().kind(), ActionKind::Create(Role::Main));
        story.replica.busy = None;
        let at = plan.wake_at.expect("time will tell");
        assert!(at.duration_since(story.now) > last);
        last = at.duration_since(story.now);
        story.now = at;
    }
    story.run();
    story.check_replaced("hash of b");
}

#[test]
fn a_previous_container_that_fails_to_restart_is_removed() {
    let mut story = Story::changed();
    assert!(story.step());
    story.replica.previous.as_mut().unwrap().state = EngineState::Exited;
    let revive = story.plan().action.unwrap();
    let kind = ActionErrorKind::Refused;
    let problem = ActionError { kind, code: ReasonCode::EngineFailed, message: "no".into() };
    story.record_outcome(&revive, Outcome::Failed(problem));
    assert_eq!(story.plan().action.unwrap().kind(), ActionKind::RemoveOld);
    story.replica.busy = None;
    story.run();
    story.check_replaced("hash of b");
}

#[test]
fn a_refused_creation_leaves_the_previous_container_alone() {
    let mut story = Story::changed();
    assert!(story.step());
    for _ in 0..3 {
        let create = story.plan().action.unwrap();
        assert_eq!(create.kind(), ActionKind::Create(Role::Main));
        let kind = ActionErrorKind::Refused;
        let problem = ActionError { kind, code: ReasonCode::EngineRefused, message: "no".into() };
        story.record_outcome(&create, Outcome::Failed(problem));
        let plan = story.plan();
        story.check(ReplicaState::DaemonFailure);
        let again = story.plan();
        assert!(again.transitions.is_empty() && again.action.is_none());
        let reason = story.replica.status.reason.clone().unwrap();
        assert!(reason.message.starts_with("no; the previous container"), "{reason:?}");
        story.now = plan.wake_at.unwrap();
    }
    story.run();
    story.check_replaced("hash of b");
}

#[test]
fn a_newer_target_replaces_the_new_one_and_never_the_old() {
    for steps in 1..4 {
        let mut story = Story::changed();
        for _ in 0..steps {
            assert!(story.step());
        }
        let old = story.replica.previous.as_ref().unwrap().id.clone();
        story.replica.wanted = Some(start_first("c"));
        let mut made = 0;
        while let Some(action) = story.plan().action {
            if let Action::Remove { ids, .. } = &action {
                assert!(!ids.contains(&old));
            }
            made += u32::from(action.kind() == ActionKind::Create(Role::Main));
            let outcome = story.good_outcome(&action);
            story.record_outcome(&action, outcome);
            assert!(story.runs());
        }
        assert_eq!(made, 1);
        story.check_replaced("hash of c");
    }
}

#[test]
fn the_previous_container_is_restored_when_it_is_desired_again() {
    for steps in 1..4 {
        let mut story = Story::changed();
        for _ in 0..steps {
            assert!(story.step());
        }
        let old = story.replica.previous.as_ref().unwrap().id.clone();
        // This works regardless of the previous definition's update order.
        story.replica.wanted = Some(wanted(rendered("a")));
        while story.step() {
            assert!(story.runs());
        }
        story.check_replaced("hash of a");
        assert_eq!(story.replica.main.as_ref().unwrap().id, old);
    }
    // Reverting before the first action needs no rollback.
    let mut story = Story::changed();
    story.plan();
    story.replica.busy = None;
    story.replica.wanted = Some(wanted(rendered("a")));
    assert!(!story.step());
    story.check_replaced("hash of a");
}

/// A rollout judges a generation by its status, so the crash of an older container must not be
/// attributed to it.
#[test]
fn a_crash_is_not_attributed_to_the_generation_that_fixes_it() {
    let again = |wanted: DesiredReplica| DesiredReplica { generation: 3, ..wanted };
    for next in [wanted(rendered("a")), start_first("a"), start_first("c")] {
        // The new definition arrives before the crash is observed, during the cleanup, or after it.
        for steps in 0..3 {
            let mut story = Story::changed();
            story.replica.wanted = Some(DesiredReplica { generation: 2, ..start_first("b") });
            assert!(story.step() && story.step() && story.step());
            story.die(7);
            let removal = (steps > 0).then(|| story.plan().action.unwrap());
            if steps > 0 {
                story.check(ReplicaState::Dead);
                assert_eq!(story.replica.status.generation, 2);
            }
            if steps == 2 {
                let outcome = story.good_outcome(removal.as_ref().unwrap());
                story.record_outcome(removal.as_ref().unwrap(), outcome);
            }
            story.replica.wanted = Some(again(next.clone()));
            story.plan();
            if let Some(removal) = removal.filter(|_| steps == 1) {
                let outcome = story.good_outcome(&removal);
                story.record_outcome(&removal, outcome);
            }
            story.replica.busy = None;
            loop {
                let status = &story.replica.status;
                assert!(status.generation != 3 || !status.state.is_attempt_outcome(), "{status:?}");
                if !story.step() {
                    break;
                }
            }
            assert_eq!(story.replica.status.generation, 3);
            story.check(ReplicaState::Running);
        }
    }
}

#[test]
fn an_image_that_is_missing_is_pulled_before_anything_is_moved() {
    let mut story = Story::changed();
    let aside = story.plan().action.unwrap();
    let kind = ActionErrorKind::ImageMissing;
    let problem = ActionError { kind, code: ReasonCode::ImageMissing, message: "no".into() };
    story.record_outcome(&aside, Outcome::Failed(problem));
    let pull = story.plan().action.unwrap();
    assert_eq!(pull.kind(), ActionKind::Pull(Role::Main));
    assert!(story.replica.main.as_ref().unwrap().is_running());
    story.record_outcome(&pull, Outcome::Done);
    story.run();
    story.check_replaced("hash of b");
}

#[test]
fn a_previous_container_that_cannot_be_removed_does_not_disturb_the_new_one() {
    let mut story = Story::changed();
    assert!(story.step() && story.step() && story.step());
    for _ in 0..3 {
        let retire = story.plan().action.unwrap();
        assert_eq!(retire.kind(), ActionKind::RemoveOld);
        let kind = ActionErrorKind::Refused;
        let problem = ActionError { kind, code: ReasonCode::EngineFailed, message: "no".into() };
        story.record_outcome(&retire, Outcome::Failed(problem));
        let plan = story.plan();
        assert!(plan.action.is_none() && plan.transitions.is_empty());
        story.check(ReplicaState::Running);
        story.now = plan.wake_at.expect("tried again later");
    }
    story.run();
    story.check_replaced("hash of b");
}

/// A change during the slow removal of the previous container shows in the status immediately.
#[test]
fn a_change_while_the_previous_container_is_removed_shows_in_the_status() {
    let mut story = Story::changed();
    assert!(story.step() && story.step() && story.step());
    let retire = story.plan().action.unwrap();
    story.check(ReplicaState::Running);
    story.replica.wanted = Some(start_first("c"));
    assert!(story.plan().action.is_none());
    story.check(ReplicaState::Created);
    assert!(story.plan().transitions.is_empty());
    let outcome = story.good_outcome(&retire);
    story.record_outcome(&retire, outcome);
    story.run();
    story.check_replaced("hash of c");
}

#[test]
fn an_unwanted_replica_leaves_no_previous_container() {
    let mut story = Story::changed();
    assert!(story.step() && story.step() && story.step());
    story.replica.wanted = None;
    assert!(story.run().is_removed);
    assert!(story.replica.previous.is_none() && story.replica.main.is_none());
}

/// Stop-first also applies to a previous container left by an intermediate definition.
#[test]
fn a_target_that_stops_first_does_not_start_beside_another() {
    let mut story = Story::changed();
    assert!(story.step());
    story.replica.wanted = Some(wanted(rendered("c")));
    while let Some(action) = story.plan().action {
        if action.kind() == ActionKind::Start(Role::Main) {
            assert!(!story.runs());
        }
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    story.check_replaced("hash of c");
}

#[test]
fn a_replica_that_moves_here_waits_for_the_other_node_by_name() {
    let mut story = Story::new(rendered("a"));
    let reason = Reason::new(ReasonCode::Transfering, "waiting for node `two` to stop it");
    story.replica.wanted.as_mut().unwrap().transfer = Some(reason.clone());
    story.run();
    assert!(story.replica.main.is_none());
    story.check(ReplicaState::Transfering);
    assert_eq!(story.replica.status.reason, Some(reason));
    let again = story.plan();
    assert!(again.action.is_none() && again.transitions.is_empty());
    story.replica.wanted.as_mut().unwrap().transfer = None;
    story.run();
    story.check(ReplicaState::Running);
}

#[test]
fn after_a_restart_of_smr_only_a_container_that_served_before_serves() {
    for did_serve in [true, false] {
        let mut story = Story::changed();
        let status = &mut story.replica.status;
        status.ready = false;
        status.addresses = [("cluster".to_owned(), "10.10.1.2".to_owned())].into();
        if did_serve {
            status.serving = status.addresses.clone();
        }
        story.replica.memory = PlannerState::default();
        story.plan();
        assert_eq!(story.replica.serving().is_some(), did_serve);
    }
}

#[test]
fn a_successor_that_crashes_at_its_start_never_takes_over() {
    let mut story = Story::changed();
    let old = story.replica.main.clone().unwrap().id;
    let release = Rendered { min_uptime: Duration::from_secs(2), ..rendered("b") };
    story.replica.wanted =
        Some(DesiredReplica { order: UpdateOrder::StartFirst, ..wanted(release) });
    for uptime in [1, 3, 1] {
        story.run();
        story.advance(Duration::from_secs(uptime));
        story.run();
        assert_eq!(story.replica.serving(), Some(&*old));
        story.die(1);
        story.run();
        story.advance(Duration::from_secs(5));
    }
    story.now = story.run().wake_at.unwrap();
    story.run();
    assert!(story.replica.status.ready && story.replica.previous.is_none());
}

#[test]
fn a_successor_passes_the_check_of_its_image_unless_its_predecessor_fails_it() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (order, health, is_awaited) in [
        (StartFirst, "healthy", true),
        (StopFirst, "healthy", true),
        (StartFirst, "unhealthy", false),
        (StartFirst, "", true),
        (StopFirst, "", false),
    ] {
        let mut story = Story::changed();
        story.replica.main.as_mut().unwrap().details.health = health;
        story.replica.wanted = Some(DesiredReplica { order, ..wanted(rendered("b")) });
        while let Some(action) = story.plan().action {
            let outcome = story.good_outcome(&action);
            story.record_outcome(&action, outcome);
            if matches!(action, Action::Start { .. }) {
                break;
            }
        }
        story.replica.main.as_mut().unwrap().details.health = "starting";

        story.plan();
        assert_eq!(story.replica.status.ready, !is_awaited);
    }
}
