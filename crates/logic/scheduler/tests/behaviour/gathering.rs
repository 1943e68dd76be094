//! The new volumes of a Compose project.

use smr_model::spec::{ContainersSpec, Strategy, Volume, VolumeType};
use smr_scheduler::{Replica, Workload};

use crate::support::{cluster, node, object, on, placed, shown, sized};

/// Returns a converted service that writes to one volume.
fn spec(volume: &str, path: &str, constraints: &[&str]) -> ContainersSpec {
    let mut spec = placed(1, |placement| {
        placement.strategy = Some(Strategy::Spread);
        placement.constraints = constraints.iter().map(|it| (*it).to_owned()).collect();
    });
    spec.volumes.push(Volume {
        kind: VolumeType::Volume,
        name: volume.to_owned(),
        mount_point: path.to_owned(),
        ..Volume::default()
    });
    spec
}

/// Returns a service whose volume exists nowhere.
fn creating(name: &str, spec: &ContainersSpec) -> Workload {
    let creates_volumes = vec![spec.volumes[0].name.clone()];
    object(name, spec).with_replicas(vec![Replica {
        index: 1,
        creates_volumes,
        ..Replica::default()
    }])
}

fn added(name: &str, spec: &ContainersSpec) -> Workload {
    creating(name, spec).in_project(spec)
}

fn running(name: &str, spec: &ContainersSpec, node: u64) -> Workload {
    let replica = Replica { data_on: Some(node), ..on(1, node) };
    object(name, spec).in_project(spec).with_replicas(vec![replica])
}

fn on_three_nodes(workloads: Vec<Workload>) -> String {
    shown(&cluster((1..=3).map(node).collect(), workloads))
}

#[test]
fn new_volumes_start_on_one_node_only_in_a_project() {
    let (db, web) = (spec("rows", "/rows", &[]), spec("files", "/files", &[]));

    assert_eq!(on_three_nodes(vec![added("db", &db), added("web", &web)]), "db-1 1, web-1 1");
    assert_eq!(on_three_nodes(vec![creating("db", &db), creating("web", &web)]), "db-1 1, web-1 2");
}

#[test]
fn a_new_volume_joins_most_of_the_data_and_nothing_moves() {
    let workloads = vec![
        running("a", &spec("a", "/a", &[]), 2),
        running("b", &spec("b", "/b", &[]), 3),
        running("c", &spec("c", "/c", &[]), 3),
        added("d", &spec("d", "/d", &[])),
    ];
    assert_eq!(on_three_nodes(workloads), "a-1 2, b-1 3, c-1 3, d-1 3");
}

#[test]
fn services_follow_one_with_rules_whatever_their_names() {
    let web = spec("files", "/files", &["node.hostname == n3"]);
    let workloads = vec![added("db", &spec("rows", "/rows", &[])), added("web", &web)];

    assert_eq!(on_three_nodes(workloads), "db-1 3, web-1 3");
}

#[test]
fn capacity_and_preferences_win() {
    let db = running("db", &sized(spec("rows", "/rows", &[]), 3000, 0), 1);

    let large = sized(spec("files", "/files", &[]), 3000, 0);
    assert_eq!(on_three_nodes(vec![db.clone(), added("web", &large)]), "db-1 1, web-1 2");

    let picky = spec("files", "/files", &["node.hostname==~n3"]);
    assert_eq!(on_three_nodes(vec![db, added("web", &picky)]), "db-1 1, web-1 3");
}

#[test]
fn members_get_different_nodes_although_one_is_emptier() {
    let busy = object("busy", &placed(6, |_| {}))
        .with_replicas((1..=6).map(|index| on(index, u64::from(index % 2) + 1)).collect());
    let members = ["m1", "m2", "m3", "m4"].map(|name| added(name, &spec(name, "/data", &[])));

    let placement = on_three_nodes([busy].into_iter().chain(members).collect());
    assert!(placement.ends_with("m1-1 3, m2-1 1, m3-1 2, m4-1 3"), "{placement}");
}
