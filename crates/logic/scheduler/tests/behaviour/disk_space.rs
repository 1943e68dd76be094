//! Tests of nodes that lack disk space.

use smr_model::{
    DiskState::{self, Full, Low, Ok as Enough},
    spec::{ContainersSpec, Reschedule, SpreadKind},
};
use smr_scheduler::{Node, Replica};

use crate::support::*;

fn with_disks(disks: &[DiskState], spec: &ContainersSpec, replicas: Vec<Replica>) -> String {
    let nodes = (1..).zip(disks).map(|(id, disk)| Node { disk: *disk, ..node(id) }).collect();
    shown(&cluster(nodes, vec![object("web", spec).with_replicas(replicas)]))
}

#[test]
fn a_full_node_gets_no_new_replicas_and_keeps_those_that_run() {
    let uniform = spread(3, SpreadKind::Uniform, &[]);
    assert_eq!(with_disks(&[Full, Low], &uniform, vec![]), "web-1 2, web-2 2, web-3 2");
    assert_eq!(with_disks(&[Full, Enough], &plain(), vec![]), "web-1 2", "not even as its home");
    assert!(with_disks(&[Full], &plain(), vec![]).contains("has a full disk"));
    let changed = Replica { changed: true, ..on(1, 1) };
    assert_eq!(with_disks(&[Full, Enough], &plain(), vec![changed]), "web-1 1");
}

#[test]
fn a_replica_that_cannot_start_moves_to_a_node_with_space_unless_it_is_pinned() {
    let failing = || Replica { cannot_start: true, ..on(1, 1) };
    for (disks, expected) in [
        ([Full, Low, Enough], "web-1 3"),
        ([Low, Low, Enough], "web-1 3"),
        ([Low, Low, Full], "web-1 1"),
        ([Enough, Enough, Enough], "web-1 1"),
    ] {
        assert_eq!(with_disks(&disks, &plain(), vec![failing()]), expected, "{disks:?}");
    }
    let with_data = Replica { data_on: Some(1), ..failing() };
    assert_eq!(with_disks(&[Full, Enough], &plain(), vec![with_data]), "web-1 1");
    let never = ContainersSpec { reschedule: Reschedule::Never, ..plain() };
    assert_eq!(with_disks(&[Full, Enough], &never, vec![failing()]), "web-1 1");
}

#[test]
fn a_replica_leaves_the_nodes_that_have_failed_to_start_it() {
    let placed = |failed_on: &[u64], data_on| {
        let replica =
            Replica { cannot_start: true, failed_on: failed_on.to_vec(), data_on, ..on(1, 1) };
        with_disks(&[Enough; 3], &plain(), vec![replica])
    };
    assert_eq!(placed(&[2, 1], None), "web-1 3");
    assert_eq!(placed(&[2, 3, 1], None), "web-1 1");
    assert_eq!(placed(&[1], Some(1)), "web-1 1");
}
