//! What leaves a node that shuts down, and what returns to it.

use smr_model::ShutdownStep;

use super::*;

impl Cluster {
    /// Shuts a node down, as far as the end of its moves to standbys.
    fn shut_down(&mut self, node: u64) {
        let drained =
            NodeSettings::default().after(ShutdownStep::Announce).after(ShutdownStep::Drain);
        self.put(NODE_SETTINGS.path(node), &NodeSettings { moves_to_standbys: false, ..drained });
        self.settle();
    }

    fn set_health(&mut self, node: u64, state: Health) {
        let health = NodeHealth { state, since: self.now, cause: None, message: String::new() };
        self.put(HEALTH.path(node), &health);
        self.settle();
    }

    /// Lets the replicas become ready where they are assigned, and returns their nodes after that.
    fn run_replicas(&mut self, count: u32) -> Vec<u64> {
        self.settle();
        for index in 1..=count {
            self.report(index, self.place(index).0.unwrap(), 1, ReplicaState::Running);
        }
        self.settle();
        (1..=count).map(|index| self.place(index).0.unwrap()).collect()
    }

    fn code(&self, index: u32) -> Option<ReasonCode> {
        self.assignment(&web(index)).reason.as_ref().map(|it| it.code.clone())
    }
}

fn running(nodes: u64, replicas: u32, spec: &str) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    let spec = format!("  replicas: {replicas}\n  placement: {{strategy: spread}}\n{spec}");
    cluster.define("web", 1, &spec);
    cluster.run_replicas(replicas);
    cluster
}

#[test]
fn a_replica_returns_after_a_shutdown_or_a_failover_but_not_after_a_plain_drain() {
    let shutdown: fn(&mut Cluster) = |it| it.shut_down(2);
    let failover: fn(&mut Cluster) = |it| it.set_health(2, Health::Down);
    let drain: fn(&mut Cluster) = |it| it.set(2, Availability::Drain);
    for (leave, expected) in [(shutdown, [1, 2]), (failover, [1, 2]), (drain, [1, 1])] {
        let mut cluster = running(2, 2, "");
        leave(&mut cluster);
        assert_eq!(cluster.run_replicas(2), [1, 1]);

        cluster.set_health(2, Health::Ready);
        cluster.set(2, Availability::Active);
        assert_eq!(cluster.run_replicas(2), expected);
        assert_eq!(cluster.assignment(&web(2)).displaced_from, None);
    }
}

#[test]
fn a_replica_stays_where_it_is_alone_or_cannot_start_first() {
    for (nodes, spec, expected) in [(3, "", [1, 3]), (2, "  update: {order: stop-first}\n", [1, 1])]
    {
        let mut cluster = running(nodes, 2, spec);
        cluster.shut_down(2);
        cluster.run_replicas(2);
        cluster.set(2, Availability::Active);
        assert_eq!(cluster.run_replicas(2), expected, "{spec}");
    }
}

#[test]
fn replicas_return_one_at_a_time() {
    let mut cluster = running(2, 4, "");
    cluster.set_health(2, Health::Down);
    assert_eq!(cluster.run_replicas(4), [1; 4]);
    for index in [2, 4] {
        cluster.report(index, 2, 1, ReplicaState::Dead);
    }

    cluster.set_health(2, Health::Ready);
    assert_eq!([cluster.place(2).0, cluster.place(4).0], [Some(2), Some(1)]);
    assert_eq!(cluster.run_replicas(4), [1, 2, 1, 2]);
}

#[test]
fn a_node_that_still_creates_a_network_neither_fails_a_release_nor_hurries_a_drain() {
    let mut cluster = running(2, 4, "");
    cluster.define("web", 2, "  replicas: 4\n  placement: {strategy: spread}\n  envs: [V=2]\n");
    cluster.settle();
    cluster.report(1, 1, 2, ReplicaState::Running);
    cluster.now += Duration::from_secs(1);
    cluster.set(1, Availability::Drain);
    cluster.settle();

    let mut status = ReplicaStatus::new(web(1), "n2", 2, cluster.now);
    (status.generation, status.state) = (2, ReplicaState::Pending);
    status.reason = Some(smr_model::Reason::new(ReasonCode::MissingObject, "no network yet"));
    cluster.put(STATUSES.path((&web(1), 2)), &status);

    for seconds in [0, 14] {
        cluster.now += Duration::from_secs(seconds);
        cluster.settle();
        assert_eq!([cluster.place(1), cluster.place(3)], [(Some(2), 2), (Some(1), 1)]);
    }

    cluster.now += Duration::from_secs(1);
    cluster.settle();
    assert_eq!(cluster.place(1), (Some(2), 1), "a network that stays missing fails the release");
}

#[test]
fn data_stays_assigned_through_a_shutdown_and_runs_until_the_moves_to_standbys_have_ended() {
    let mut cluster = Cluster::new(2);
    cluster.define("web", 1, SHARED);
    cluster.put(LOCATIONS.path(web(1)), &record("common", 1));
    cluster.settle();
    cluster.list(2, &[]);
    cluster.run_replicas(1);

    let mut stopped = NodeSettings { availability: Availability::Drain, ..NodeSettings::default() };
    stopped.set_stops_all(true);
    cluster.put(NODE_SETTINGS.path(1), &stopped);
    cluster.settle();
    assert_eq!((cluster.place(1).0, cluster.code(1)), (Some(1), Some(ReasonCode::NodeDrained)));

    cluster.shut_down(1);
    assert_eq!((cluster.place(1).0, cluster.code(1)), (Some(1), Some(ReasonCode::NodeStopped)));

    cluster.put(NODE_SETTINGS.path(1), &NodeSettings { moves_to_standbys: false, ..stopped });
    cluster.settle();
    assert_eq!(cluster.place(1).0, None);
}

#[test]
fn a_global_replica_stays_through_a_shutdown() {
    let mut cluster = Cluster::new(2);
    cluster.define("web", 1, "  placement: {strategy: global}\n");
    cluster.run_replicas(2);
    cluster.shut_down(2);
    assert_eq!((cluster.place(2).0, cluster.code(2)), (Some(2), Some(ReasonCode::NodeStopped)));
}
