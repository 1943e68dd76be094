//! Stop-first replacement: nothing stops before its successor can start.

use smr_model::{Mount, MountKind, ReasonCode};

use super::{volumes::kinds, *};

const PULL: ActionKind = ActionKind::Pull(Role::Main);
const CREATE: ActionKind = ActionKind::Create(Role::Main);
const RENAME: ActionKind = ActionKind::RenameOld;
const START: ActionKind = ActionKind::Start(Role::Main);

/// Returns a replica whose container `id1` serves, and whose definition has changed to `next`.
fn changed_to(next: DesiredReplica) -> Story {
    let mut story = Story::new(probed("a"));
    story.run();
    story.replica.wanted = Some(DesiredReplica { generation: 2, ..next });
    story
}

fn probed(image: &str) -> Rendered {
    Rendered { readiness: vec![probe()], ..rendered(image) }
}

fn after_failed_migration() -> DesiredReplica {
    let dependencies = DependencyState::Failed { message: "`migrate` has failed".to_owned() };
    DesiredReplica { dependencies, ..wanted(rendered("b")) }
}

fn fail_next(story: &mut Story, kind: ActionErrorKind) -> ActionKind {
    let action = story.plan().action.unwrap();
    let problem =
        ActionError { kind, code: smr_model::ReasonCode::EngineFailed, message: "no".to_owned() };
    story.record_outcome(&action, Outcome::Failed(problem));
    action.kind()
}

#[test]
fn the_image_is_pulled_once_and_before_the_stop() {
    let mut story = changed_to(wanted(Rendered { pull: PullPolicy::Always, ..rendered("b") }));
    assert_eq!(kinds(&mut story), [PULL, RENAME, CREATE, ActionKind::Remove, START]);
}

#[test]
fn a_container_whose_successor_the_engine_refuses_keeps_its_name_and_survives_a_reboot() {
    let mut story = changed_to(wanted(rendered("b")));

    for is_rebooted in [false, true] {
        if is_rebooted {
            story.replica.status.serving.insert("cluster".to_owned(), "10.0.0.2".to_owned());
            story.replica.memory = PlannerState::default();
            story.die(0);
        }
        assert!(story.step() && story.step());
        assert_eq!(fail_next(&mut story, ActionErrorKind::Refused), CREATE);

        let restart = is_rebooted.then_some(ActionKind::RestartOld);
        let expected: Vec<_> = [ActionKind::RestoreName].into_iter().chain(restart).collect();
        assert_eq!(kinds(&mut story), expected);
        story.check(ReplicaState::DaemonFailure);
        assert_eq!(story.replica.serving(), Some("id1"));
    }

    story.advance(Duration::from_secs(60));
    assert_eq!(kinds(&mut story), [PULL, RENAME, CREATE, ActionKind::Remove, START]);
}

#[test]
fn after_a_crash_of_smr_at_any_point_the_successor_is_created_before_the_stop_and_starts_after_it()
{
    for point in 0..6 {
        for (effect, stored) in [(true, true), (true, false), (false, true), (false, false)] {
            let mut story = changed_to(wanted(rendered("b")));
            for _ in 0..point {
                story.step();
            }
            story.crash(effect, stored);

            while story.step() {
                let Replica { main, previous, .. } = &story.replica;
                let has_predecessor = main.iter().chain(previous).any(|it| it.id == "id1");
                assert!(has_predecessor || story.made > 1, "point {point}");
                assert!(
                    [main, previous].into_iter().flatten().filter(|it| it.is_running()).count() < 2
                );
            }
            story.check(ReplicaState::Running);
            assert_eq!(story.replica.main.unwrap().spec_hash, "hash of b");
        }
    }
}

#[test]
fn after_a_failed_pull_the_container_serves_on_and_stays_when_its_definition_returns() {
    let mut story = changed_to(wanted(rendered("b")));
    assert_eq!(fail_next(&mut story, ActionErrorKind::PullFailed), PULL);
    assert_eq!(kinds(&mut story), []);
    story.check(ReplicaState::DaemonFailure);
    let status = &story.replica.status;
    assert_eq!(
        (status.generation, status.ready, status.image_state),
        (2, false, ImageState::Failed)
    );
    assert_eq!(story.replica.serving(), Some("id1"));

    story.replica.wanted = Some(DesiredReplica { generation: 3, ..wanted(probed("a")) });
    assert!(story.plan().action.is_none());
    story.check(ReplicaState::Running);
    assert_eq!((story.replica.serving(), story.replica.status.generation), (Some("id1"), 3));
}

#[test]
fn the_container_is_restarted_while_a_dependency_of_its_successor_has_failed() {
    let mut story = changed_to(after_failed_migration());
    assert_eq!(kinds(&mut story), []);
    story.check(ReplicaState::DependsFailed);
    story.replica.status.route_ports.insert("a.test".to_owned(), 80);
    story.die(1);
    assert_eq!(kinds(&mut story), [ActionKind::RestartOld]);
    assert_eq!(story.replica.status.route_ports.len(), 1, "it keeps its own routes");
    assert_eq!(story.replica.serving(), Some("id1"));

    // After a reboot, only the stored status says that it served.
    story.replica.status.serving.insert("cluster".to_owned(), "10.0.0.2".to_owned());
    story.replica.memory = PlannerState::default();
    story.die(137);
    assert_eq!(kinds(&mut story), [ActionKind::RestartOld]);

    story.advance(Duration::from_secs(60));
    story.die(1);
    assert_eq!(fail_next(&mut story, ActionErrorKind::Unavailable), ActionKind::RestartOld);
    story.advance(Duration::from_secs(60));
    assert_eq!(fail_next(&mut story, ActionErrorKind::Refused), ActionKind::RestartOld);
    assert_eq!(kinds(&mut story), [ActionKind::Remove]);
}

#[test]
fn a_container_that_restarts_on_failure_does_so_while_its_successor_cannot_start() {
    for (code, expected) in [(255, ActionKind::RestartOld), (0, ActionKind::Remove)] {
        let next = Rendered { restart: smr_model::spec::RestartPolicy::OnFailure, ..rendered("b") };
        let mut story =
            changed_to(DesiredReplica { target: wanted(next).target, ..after_failed_migration() });

        assert_eq!(kinds(&mut story), []);
        story.die(code);
        assert_eq!(kinds(&mut story), [expected]);
    }
}

#[test]
fn a_container_that_has_ended_keeps_its_volumes_from_a_prune_until_its_successor_exists() {
    let next = Rendered { restart: smr_model::spec::RestartPolicy::Never, ..rendered("b") };
    let mut story =
        changed_to(DesiredReplica { target: wanted(next).target, ..after_failed_migration() });

    story.die(0);
    let volume = smr_model::Mount { kind: smr_model::MountKind::Volume, ..Default::default() };
    story.replica.main.as_mut().unwrap().mounts.push(volume);
    assert_eq!(kinds(&mut story), []);
}

#[test]
fn an_init_container_runs_before_the_stop_unless_it_writes_to_a_volume() {
    let order = |mounts| {
        let init = Some(EngineSpec { image: "i".to_owned(), mounts, ..EngineSpec::default() });
        let mut story = changed_to(wanted(Rendered { init, ..rendered("b") }));
        story.advance(Duration::from_secs(1));
        let mut all = kinds(&mut story);
        let init = story.replica.init.as_mut().unwrap();
        (init.state, init.exit_code) = (EngineState::Exited, Some(0));
        all.extend(kinds(&mut story));
        all.retain(|kind| matches!(kind, ActionKind::Remove | ActionKind::Start(_)));
        all
    };
    let init = ActionKind::Start(Role::Init);
    assert_eq!(order(Vec::new()), [init, ActionKind::Remove, START]);
    let data = Mount { kind: MountKind::Volume, source: "data".to_owned(), ..Mount::default() };
    assert_eq!(order(vec![data]), [ActionKind::Remove, init, START]);
}

#[test]
fn a_moving_replica_asks_for_the_stop_only_when_it_has_its_image() {
    let mut story = Story::new(rendered("a"));
    let transfer = Some(Reason::new(ReasonCode::Transfering, "waiting"));
    story.replica.wanted = Some(DesiredReplica { transfer, ..wanted(rendered("a")) });
    assert_eq!(fail_next(&mut story, ActionErrorKind::PullFailed), PULL);
    story.now = story.plan().wake_at.unwrap();
    assert_eq!(kinds(&mut story), [PULL]);
    assert_eq!(story.passed, ["daemon_failure", "prepare", "transfering"]);
}

#[test]
fn a_created_container_does_not_start_beside_another_writer() {
    let mut story = Story::new(rendered("a"));
    let create = story.plan().action.unwrap();
    let created = story.good_outcome(&create);
    story.record_outcome(&create, created);
    story.replica.data.of_replica =
        vec![crate::Cause::OtherWriter(Reason::new(ReasonCode::VolumeReleasing, "waiting"))];
    assert_eq!(kinds(&mut story), []);
    story.check(ReplicaState::Pending);
    story.replica.data.of_replica.clear();
    assert_eq!(kinds(&mut story), [START]);
}
