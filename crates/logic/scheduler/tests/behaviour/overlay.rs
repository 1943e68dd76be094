//! Tests of nodes that have no working overlay.

use smr_model::spec::{ContainersSpec, NetworkRef, Strategy};
use smr_scheduler::{Node, Replica};

use crate::support::*;

fn without_overlay(id: u64) -> Node {
    Node { usable_networks: Some(["inner".to_owned()].into()), ..node(id) }
}

fn place(network: &str, nodes: Vec<Node>, replicas: Vec<Replica>) -> String {
    let network =
        NetworkRef { group: "shop".into(), name: network.into(), ..NetworkRef::default() };
    let spread = placed(2, |it| it.strategy = Some(Strategy::Spread));
    let spec = ContainersSpec { networks: vec![network], ..spread };
    shown(&cluster(nodes, vec![object("a", &spec).with_replicas(replicas)]))
}

#[test]
fn a_node_without_an_overlay_gets_only_replicas_that_do_not_need_it() {
    let nodes = || vec![without_overlay(1), node(2)];
    assert_eq!(place("back", nodes(), vec![]), "a-1 2, a-2 2");
    assert_eq!(place("inner", nodes(), vec![]), "a-1 1, a-2 2");
    assert_eq!(
        place("back", nodes(), vec![on(1, 1), on(2, 2)]),
        "a-1 1, a-2 2",
        "it keeps its own"
    );
}

#[test]
fn a_cluster_without_any_overlay_uses_all_its_nodes() {
    assert_eq!(place("back", vec![without_overlay(1), without_overlay(2)], vec![]), "a-1 1, a-2 2");
}
