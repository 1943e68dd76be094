//! Replicas that a user stops and starts.

use super::*;

fn stopped(rendered: Rendered) -> Story {
    let mut story = Story::new(rendered);
    story.run();
    story.replica.is_stopped = true;
    story.passed.clear();
    story.run();
    story
}

#[test]
fn a_stopped_replica_keeps_its_container_and_starts_without_a_death() {
    for restart in [RestartPolicy::Always, RestartPolicy::Never] {
        let mut story = stopped(Rendered { restart, ..rendered("a") });
        assert_eq!(story.passed, ["kill", "stopped"]);
        assert!(story.replica.main.as_ref().is_some_and(ObservedContainer::has_exited));
        // Simulate an smr restart.
        story.replica.memory = PlannerState::default();
        assert!(story.plan().action.is_none());
        story.replica.is_stopped = false;
        story.run();
        let status = &story.replica.status;
        assert_eq!((status.state, status.restarts), (ReplicaState::Running, 0));
        assert!(!story.passed.contains(&"dead"), "{:?}", story.passed);
    }
}

#[test]
fn another_definition_does_not_start_a_stopped_replica() {
    let mut story = stopped(rendered("a"));
    story.replica.wanted = Some(DesiredReplica { generation: 2, ..wanted(rendered("b")) });
    assert!(story.plan().action.is_none());
    let status = &story.replica.status;
    assert_eq!((status.state, status.generation), (ReplicaState::Stopped, 2));
    story.replica.is_stopped = false;
    story.run();
    assert_eq!(story.replica.status.spec_hash, "hash of b");
}

#[test]
fn a_start_during_the_stop_is_no_death() {
    let mut story = Story::new(Rendered { restart: RestartPolicy::Never, ..rendered("a") });
    story.run();
    story.replica.is_stopped = true;
    let stop = story.plan().action.unwrap();
    story.replica.is_stopped = false;
    let outcome = story.good_outcome(&stop);
    story.record_outcome(&stop, outcome);
    story.run();
    assert_eq!(story.replica.status.state, ReplicaState::Running);
}

#[test]
fn a_completed_job_is_not_run_again_by_stop_and_start() {
    let mut story = Story::new(Rendered { restart: RestartPolicy::Never, ..rendered("a") });
    story.run();
    let main = story.replica.main.as_mut().unwrap();
    (main.state, main.exit_code) = (EngineState::Exited, Some(0));
    story.run();
    for is_stopped in [true, false] {
        story.replica.is_stopped = is_stopped;
        assert!(story.plan().action.is_none());
        assert_eq!(story.replica.status.state, ReplicaState::Completed);
    }
}
