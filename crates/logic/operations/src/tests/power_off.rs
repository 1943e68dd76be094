//! The moves of a drain before a power-off.

use super::*;

/// Returns a keyspace whose first node has begun such a drain, beside a complete standby.
fn draining(standby: &str) -> Keyspace {
    let mut keyspace = Keyspace::new(1, standby);
    keyspace.lead();
    keyspace.complete_run();
    let settings = json!({"availability": "drain", "stopsAll": true, "movesToStandbys": true});
    keyspace.put(&NODE_SETTINGS.key(1), &settings);
    keyspace
}

impl Keyspace {
    fn is_moving_to_standbys(&mut self) -> bool {
        self.plan(|plan| plan.read(&NODE_SETTINGS.key(1)).unwrap().unwrap().moves_to_standbys)
    }

    fn moves(&mut self) -> Vec<StoredRun> {
        self.runs().into_iter().filter(|it| matches!(it.task, Task::Move { .. })).collect()
    }
}

#[test]
fn a_set_with_failover_after_moves_to_its_standby() {
    let mut keyspace = draining("standby: {failoverAfter: 1m}");
    keyspace.lead();
    assert!(keyspace.is_moving_to_standbys());

    keyspace.complete_run();
    assert_eq!((keyspace.data_node(1), keyspace.is_moving_to_standbys()), (2, false));
}

#[test]
fn a_set_stays_without_failover_after_or_if_the_node_of_its_standby_takes_no_replicas() {
    for (standby, availability) in
        [("standby: {}", "active"), ("standby: {failoverAfter: 1m}", "pause")]
    {
        let mut keyspace = draining(standby);
        keyspace.put(&NODE_SETTINGS.key(2), &json!({"availability": availability}));
        keyspace.lead();
        assert!(keyspace.moves().is_empty() && !keyspace.is_moving_to_standbys(), "{standby}");
    }
}

#[test]
fn after_failed_moves_the_drain_goes_on_and_the_standby_still_takes_over() {
    let mut keyspace = draining("standby: {failoverAfter: 1m}");
    for _ in 0..3 {
        keyspace.lead();
        let key = keyspace.moves().into_iter().find(StoredRun::is_active).unwrap().key;
        keyspace.plan(|plan| plan.claim_run(&key).unwrap());
        keyspace.plan(|plan| plan.finish_run(&key, &RunResult::default()).unwrap());
    }
    keyspace.lead();
    assert_eq!((keyspace.data_node(1), keyspace.is_moving_to_standbys()), (1, false));

    keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
    keyspace.second += 60;
    keyspace.lead();
    keyspace.check_standby(None);
    assert_eq!(keyspace.data_node(1), 2);
}
