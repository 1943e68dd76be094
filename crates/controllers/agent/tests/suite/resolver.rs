//! No container is created without the node's resolver.

use smr_agent::{ClusterNetwork, Resolver};

use crate::support::{Node, Statuses, containers};

const NETWORK: &str =
    "kind: network\nmeta: {group: shop, name: back}\nspec: {driver: overlay}\n---\n";

/// Starts a node that has a subnet of `back`, and a resolver that does not listen there yet.
async fn node() -> Node {
    let node = Node::start().await;
    let configured = |subnet: &str, bridge: &str| ClusterNetwork::Configured {
        subnet: subnet.to_owned(),
        bridge: bridge.to_owned(),
        mtu: 1420,
    };
    node.network.send_modify(|network| {
        network.cluster = configured("10.10.1.0/24", "br-smr0");
        network.overlays.insert("back".to_owned(), configured("10.10.130.0/24", "smr0-back"));
        network.resolver = Some(Resolver::default());
    });
    node
}

#[tokio::test]
async fn a_replica_waits_for_the_resolver_and_says_so() {
    let node = node().await;
    let web = containers("web", "1", 1, "networks: [{group: shop, name: back}]");
    node.apply(&(web + NETWORK)).await;
    let says_so = |all: &Statuses| {
        let reason = all.get("shop-web-1").and_then(|status| status.reason.as_ref());
        reason.is_some_and(|it| it.message.contains("DNS resolver on network `back`"))
    };
    node.until("the reason", says_so).await;
    assert!(node.engine.names().is_empty());

    let listen_addresses = [("back".to_owned(), [10, 10, 130, 1].into())].into();
    let resolver = Resolver { listen_addresses, ..Resolver::default() };
    node.network.send_modify(|network| network.resolver = Some(resolver));
    node.until_running(&["shop-web-1"]).await;
    assert_eq!(node.engine.spec("shop-web-1").unwrap().dns[0], "10.10.130.1");
}
