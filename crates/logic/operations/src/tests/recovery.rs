//! The reports of workers to a manager whose state has the data on node 1.

use std::collections::BTreeMap;

use smr_keyspace::{REJOINING, VOLUME_DATA};

use super::*;
use crate::DataReport;

/// What a worker reports: its id, the node with the data and since when, and whether it has an old copy.
type Knowledge = (u64, u64, i64, bool);

fn restored() -> Keyspace {
    let mut keyspace = Keyspace::new(1, "");
    for id in [3, 4] {
        let member = json!({"id": id, "name": format!("n{id}"), "peer": "a:1", "epoch": 1, "joined": keyspace.now()});
        keyspace.put(&MEMBERS.key(id), &member);
    }
    keyspace.lead();
    keyspace.is_second_node = true;
    keyspace.second = 100;
    keyspace
}

fn report(keyspace: &mut Keyspace, (worker, node, second, has_copy): Knowledge) {
    let since = Timestamp::from_second(second).unwrap();
    let set = keyspace.plan(|plan| plan.placed_set(&db(1)).unwrap().unwrap().set);
    let volume = json!({"type": "image", "source": "data-1", "mountPoint": "/data", "node": node, "since": since});
    let copy =
        has_copy.then(|| json!({"state": "standby", "since": since, "asOf": since, "set": set}));
    let report =
        serde_json::from_value(json!({"locations": {"volumes": [volume]}, "copy": copy})).unwrap();
    adopt(keyspace, worker, &report, false);
}

fn adopt(keyspace: &mut Keyspace, worker: u64, report: &DataReport, has_resumed: bool) {
    for step in DataReport::steps(has_resumed) {
        keyspace.plan(|plan| step(report, plan, worker, &db(1)).unwrap());
    }
}

/// Returns the node on which the replica may start.
fn usable_node(keyspace: &mut Keyspace) -> Option<u64> {
    let node = keyspace.data_node(1);
    let copies = keyspace.plan(|plan| plan.copies().unwrap());
    assert!(copies.iter().all(|it| !it.copy.state.receives()), "no worker chooses to get data");
    let is_blocked = copies.iter().any(|it| it.node == node);
    assert_eq!(keyspace.plan(|plan| plan.data_problems().unwrap().len()), usize::from(is_blocked));
    (!is_blocked).then_some(node)
}

#[test]
fn in_any_order_of_reports_nothing_starts_on_a_copy() {
    // The data went to node 3, and then to node 4. Node 1 has seen both moves, or only the first.
    for first in [(1, 4, 20, true), (1, 3, 10, true)] {
        let all = [first, (3, 4, 20, true), (4, 4, 20, false)];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut keyspace = restored();
            for index in order {
                report(&mut keyspace, all[index]);
            }
            assert!(matches!(usable_node(&mut keyspace), None | Some(4)), "{first:?} {order:?}");
            for index in order {
                report(&mut keyspace, all[index]);
            }
            assert_eq!(usable_node(&mut keyspace), Some(4), "{first:?} {order:?}");
        }
    }
}

#[test]
fn a_claim_takes_nothing_and_a_user_decides_either_way() {
    for (chosen, other) in [(1, 3), (3, 1)] {
        let mut keyspace = restored();
        report(&mut keyspace, (3, 3, 10, false));
        keyspace.lead();
        assert_eq!((keyspace.data_node(1), usable_node(&mut keyspace)), (1, None));
        keyspace.plan(|plan| plan.revive_copy("data-1", chosen).unwrap());
        assert_eq!(usable_node(&mut keyspace), Some(chosen));
        let copies = keyspace.plan(|plan| plan.copies().unwrap());
        assert_eq!((copies[0].node, copies[0].copy.state), (other, CopyState::Diverged));
    }
}

#[test]
fn a_mirror_that_is_older_than_the_backup_disputes_nothing() {
    let mut keyspace = restored();
    report(&mut keyspace, (3, 3, -10, false));
    assert_eq!(usable_node(&mut keyspace), Some(1));
}

#[test]
fn a_standby_keeps_its_right_to_the_volumes_of_a_later_release() {
    let mut keyspace = restored();
    let set = keyspace.plan(|plan| plan.placed_set(&db(1)).unwrap().unwrap().set);
    let standby = |owned: &[&str]| json!({"state": "standby", "since": Timestamp::UNIX_EPOCH, "set": set, "owned": owned});
    keyspace.put(&COPIES.key((db(1), 3)), &standby(&["data-1"]));
    let report = serde_json::from_value(json!({"copy": standby(&["data-1", "uploads"])})).unwrap();
    adopt(&mut keyspace, 3, &report, false);
    let copy = keyspace.plan(|plan| plan.copies().unwrap()).remove(0).copy;
    assert_eq!((copy.state, copy.owned.join(" ").as_str()), (CopyState::Standby, "data-1 uploads"));
}

/// Brings the data to these nodes in turn. Returns what each has in its mirror if it was cut off before it lost the data.
fn mirrors_after(switches: &[u64]) -> BTreeMap<u64, DataReport> {
    let mut keyspace = restored();
    let mut mirrors = BTreeMap::new();
    for &node in switches {
        keyspace.second += 1;
        keyspace
            .plan(|plan| plan.switch(&plan.placed_set(&db(1)).unwrap().unwrap(), node).unwrap());
        let rows =
            [LOCATIONS.query(), VOLUME_DATA.query()].map(|query| keyspace.range(query).unwrap());
        mirrors.insert(node, DataReport::from_mirror(&rows.concat(), node).remove(0).1);
    }
    mirrors
}

#[test]
fn the_last_signed_arrival_wins_in_any_order_and_needs_no_command() {
    for switches in [&[3][..], &[3, 4], &[3, 1], &[4, 3, 4], &[3, 4, 1, 3], &[3, 1, 4]] {
        let mirrors = mirrors_after(switches);
        for order in [[1, 3, 4], [1, 4, 3], [3, 1, 4], [3, 4, 1], [4, 1, 3], [4, 3, 1]] {
            let mut keyspace = restored();
            keyspace.second += 100;
            for (worker, report) in order.iter().filter_map(|id| mirrors.get_key_value(id)) {
                adopt(&mut keyspace, *worker, report, false);
            }
            assert_eq!(
                usable_node(&mut keyspace).as_ref(),
                switches.last(),
                "{switches:?} {order:?}"
            );
        }
    }
}

#[test]
fn a_signature_counts_only_for_its_own_arrival_and_before_the_recorded_node_may_have_written() {
    let honest = json!(mirrors_after(&[3])[&3]);
    for (worker, field, value) in [(4, "node", json!(4)), (3, "since", json!(Timestamp::MAX))] {
        let mut forged = honest.clone();
        forged["locations"]["volumes"][0][field] = value;
        let mut keyspace = restored();
        adopt(&mut keyspace, worker, &serde_json::from_value(forged).unwrap(), false);
        assert_eq!(keyspace.data_node(1), 1, "{field}");
    }
    for (is_silent, expected) in [(true, Some(3)), (false, None)] {
        let mut keyspace = restored();
        if is_silent {
            keyspace.put(&REJOINING.key(1), &json!(keyspace.now()));
        }
        adopt(&mut keyspace, 3, &serde_json::from_value(honest.clone()).unwrap(), true);
        assert_eq!(usable_node(&mut keyspace), expected);
    }
}

#[test]
fn a_managers_container_shows_an_arrival_unless_a_worker_proves_a_later_one() {
    let later = mirrors_after(&[3]).remove(&3).unwrap();
    for (started, expected) in [(-1, [1, 3]), (50, [2, 3]), (150, [2, 2])] {
        let mut keyspace = restored();
        let started = Timestamp::from_second(started).unwrap();
        keyspace.plan(|plan| {
            plan.adopt_local_writer(&db(1), &["data-1".to_owned()].into(), started).unwrap()
        });
        let before = usable_node(&mut keyspace);
        adopt(&mut keyspace, 3, &later, false);
        assert_eq!([before, usable_node(&mut keyspace)], expected.map(Some));
    }
}
