//! `overlay` networks are requested when needed and created once they have a subnet.

use std::collections::BTreeSet;

use smr_agent::ClusterNetwork;
use smr_engine::ContainerEngine as _;
use smr_model::{Kind, ReplicaState};

use crate::support::{DEADLINE, Node, Statuses, containers};

const NETWORK: &str =
    "kind: network\nmeta: {group: shop, name: back}\nspec: {driver: overlay}\n---\n";
const USES: &str = "networks: [{group: shop, name: back}]";

fn here(subnet: &str) -> ClusterNetwork {
    let bridge = "smr0-back".to_owned();
    ClusterNetwork::Configured { subnet: subnet.to_owned(), bridge, mtu: 1420 }
}

/// Gives the node a `cluster` subnet and sets the state of the `back` network.
fn set(node: &Node, back: ClusterNetwork) {
    node.network.send_modify(|network| {
        network.cluster = here("10.10.1.0/24");
        network.overlays.insert("back".to_owned(), back);
    });
}

async fn until_told(node: &Node, why: &str) {
    let reported = |all: &Statuses| {
        let reason = all.get("shop-web-1").and_then(|status| status.reason.as_ref());
        reason.is_some_and(|reason| reason.message.contains(why))
    };
    node.until(why, reported).await;
}

#[tokio::test]
async fn a_subnet_is_requested_on_demand_and_the_network_created_once_it_is_leased() {
    let node = Node::start().await;
    let mut asked = node.asked();
    node.apply(NETWORK).await;
    node.apply(&containers("other", "1", 1, "")).await;
    node.until_running(&["shop-other-1"]).await;
    assert_eq!(*asked.borrow(), BTreeSet::new(), "nobody needs it");
    node.apply(&containers("web", "1", 1, USES)).await;
    until_told(&node, "`overlay.enabled` is false").await;
    let wanted = asked.wait_for(|asked| asked.contains("back"));
    tokio::time::timeout(DEADLINE, wanted).await.expect("it is asked for").unwrap();
    set(&node, ClusterNetwork::Missing("all subnets are leased".to_owned()));
    until_told(&node, "`network/shop/back` is not ready: all subnets are leased").await;
    assert_eq!(node.engine.list_networks().await.unwrap().len(), 0);
    set(&node, here("10.10.130.0/24"));
    node.until_running(&["shop-other-1", "shop-web-1"]).await;
    let networks = node.engine.list_networks().await.unwrap();
    assert_eq!(networks[0].subnets, ["10.10.130.0/24"]);
    assert_eq!(networks[0].options["com.docker.network.bridge.name"], "smr0-back");
    assert_eq!(networks[0].driver, "bridge");
    let spec = node.engine.spec("shop-web-1").unwrap();
    assert_eq!(spec.network_mode, "back", "it is not on the engine's own network");
    assert_eq!(node.engine.spec("shop-other-1").unwrap().network_mode, "");

    node.remove(Kind::Containers, "shop", "web").await;
    node.remove(Kind::Network, "shop", "back").await;
    let gone = asked.wait_for(BTreeSet::is_empty);
    tokio::time::timeout(DEADLINE, gone).await.expect("it is no longer needed").unwrap();
    let gone = async {
        while !node.engine.list_networks().await.unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, gone).await.expect("the network is removed");
}

#[tokio::test]
async fn existing_networks_stay_until_the_node_knows_its_subnet_again() {
    let mut node = Node::start().await;
    set(&node, here("10.10.130.0/24"));
    node.apply(&(containers("web", "1", 1, USES) + NETWORK)).await;
    node.until_running(&["shop-web-1"]).await;
    node.apply(&containers("web", "1", 0, USES)).await;
    node.until("scaled to nothing", Statuses::is_empty).await;
    node.stop_agent().await;
    let id = node.engine.list_networks().await.unwrap()[0].id.clone();
    node.network.send_modify(|network| network.overlays.clear());
    node.start_agent().await;
    node.apply(&containers("web", "1", 1, USES)).await;
    node.until_all(&["shop-web-1"], ReplicaState::Pending).await;
    until_told(&node, "is waiting for a subnet").await;
    set(&node, here("10.10.130.0/24"));
    node.until_running(&["shop-web-1"]).await;
    assert_eq!(node.engine.list_networks().await.unwrap()[0].id, id);
}
