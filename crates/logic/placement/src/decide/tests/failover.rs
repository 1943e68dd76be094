//! The pace of drains, and the first start of a release.

use jiff::SignedDuration;
use smr_model::ReasonCode;

use super::*;

/// Returns four nodes, with replicas that are ready on the first two.
fn two_ready(spec: &str) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.define("web", 1, &format!("{SPREAD}{spec}"));
    cluster.settle();
    cluster.report(1, 1, 1, ReplicaState::Running);
    cluster.report(2, 2, 1, ReplicaState::Running);
    cluster.settle();
    cluster
}

impl Cluster {
    fn nodes_of_web(&mut self) -> [u64; 2] {
        self.settle();
        [1, 2].map(|index| self.place(index).0.unwrap())
    }

    fn has_started(&mut self) -> [bool; 2] {
        self.settle();
        [1, 2].map(|index| self.assignment(&web(index)).has_started)
    }
}

#[test]
fn replicas_leave_drained_nodes_one_at_a_time() {
    for is_simultaneous in [true, false] {
        let mut cluster = two_ready("");
        cluster.set(1, Availability::Drain);
        if !is_simultaneous {
            cluster.settle();
        }
        cluster.set(2, Availability::Drain);
        assert_eq!(cluster.nodes_of_web(), [3, 2]);
        assert_eq!(
            cluster.assignment(&web(2)).reason.as_ref().unwrap().code,
            ReasonCode::MoveQueued
        );
        cluster.report(1, 3, 1, ReplicaState::ReadinessCheck);
        assert_eq!(cluster.nodes_of_web(), [3, 2]);
        cluster.report(1, 3, 1, ReplicaState::Running);
        assert_eq!(cluster.nodes_of_web(), [3, 4]);
    }
}

#[test]
fn a_parallelism_of_zero_moves_all_replicas_at_once() {
    let mut cluster = two_ready("  update: {parallelism: 0}\n");
    cluster.set(1, Availability::Drain);
    cluster.set(2, Availability::Drain);
    assert_eq!(cluster.nodes_of_web(), [3, 4]);
}

#[test]
fn a_replica_that_never_becomes_ready_delays_a_drain_until_its_deadline() {
    let mut cluster = two_ready("");
    cluster.set(1, Availability::Drain);
    cluster.set(2, Availability::Drain);
    assert_eq!(cluster.nodes_of_web(), [3, 2]);
    cluster.now += SignedDuration::from_secs(60);
    assert_eq!(cluster.controller.wake_at(), Some(cluster.now));
    assert_eq!(cluster.nodes_of_web(), [3, 4]);
}

#[test]
fn only_a_new_release_waits_for_its_dependencies() {
    let spec = |version| {
        format!(
            "{SPREAD}  update: {{parallelism: 0}}\n  dependencies: [{{group: shop, name: db}}]\n  envs: [V={version}]\n"
        )
    };
    let mut cluster = Cluster::new(3);
    cluster.define("web", 20, &spec(1));
    cluster.settle();
    cluster.report(1, 1, 20, ReplicaState::DependsChecking);
    assert_eq!(cluster.has_started(), [false; 2]);
    cluster.report(1, 1, 20, ReplicaState::Running);
    assert_eq!(cluster.has_started(), [true; 2]);

    cluster.set(1, Availability::Drain);
    assert_eq!((cluster.nodes_of_web(), cluster.has_started()), ([3, 2], [true; 2]));
    for (generation, version, expected) in [(21, 1, true), (22, 0, true), (23, 2, false)] {
        cluster.define("web", generation, &spec(version));
        assert_eq!(cluster.has_started(), [expected; 2], "generation {generation}");
        assert_eq!(cluster.place(1).1, generation);
    }
    assert_eq!(two_ready("").has_started(), [false; 2], "nothing is written without dependencies");
}

#[test]
fn a_replica_with_an_outgrown_file_leaves_a_drained_node_only_once_that_is_unmounted() {
    let mut cluster = two_ready("");
    let row = smr_keyspace::REPLICA_FILES.path(web(1));
    cluster.put(row.clone(), &serde_json::json!({"outgrownOn": 1}));
    cluster.set(1, Availability::Drain);
    assert_eq!(cluster.nodes_of_web(), [1, 2]);
    assert_eq!(cluster.assignment(&web(1)).reason.as_ref().unwrap().code, ReasonCode::NodeDrained);

    cluster.put(row, &serde_json::json!({"hasWrites": true}));
    assert_eq!(cluster.nodes_of_web(), [3, 2]);
}
