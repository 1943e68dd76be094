//! Missing or diverging networks and volumes are reported, and externally deleted ones are
//! recreated.

use std::sync::{Arc, Mutex};

use ipnet::IpNet;
use smr_agent::{ClusterNetwork, Host};
use smr_engine::{ContainerEngine as _, ErrorClass, NetworkRequest, Operation, Owner};
use smr_keyspace::INVENTORIES;
use smr_model::{Inventory, Kind, MadeState, ObjectKey, ReasonCode};

use crate::support::{DEADLINE, Node, containers, kim};

const NETWORK: &str =
    "kind: network\nmeta: {group: shop, name: front}\nspec: {ipv4AddressPool: 10.20.0.0/16}\n---\n";
const VOLUME: &str = "kind: volume\nmeta: {group: shop, name: data}\nspec: {driver: local}\n---\n";
const USES: &str = "networks: [{group: shop, name: front}]";

fn front() -> ObjectKey {
    ObjectKey::new(Kind::Network, "shop", "front")
}

/// Waits until the node's inventory matches.
async fn until(node: &Node, what: &str, wanted: impl Fn(&Inventory) -> bool) -> Inventory {
    let mut changes = node.control.store().watch(INVENTORIES.range(), None).unwrap();
    let met = async {
        loop {
            let inventory = node.control.objects().inventory().unwrap();
            if wanted(&inventory) {
                return inventory;
            }
            changes.next().await.unwrap().unwrap();
        }
    };
    let met = tokio::time::timeout(DEADLINE, met).await;
    met.unwrap_or_else(|_| panic!("{what}: {:?}", node.control.objects().inventory()))
}

#[tokio::test]
async fn a_creation_failure_and_its_resolution_are_reported() {
    let node = Node::start().await;
    node.engine.fail(Operation::EnsureNetwork, 2, ErrorClass::Refused);
    node.apply(&(NETWORK.to_owned() + VOLUME)).await;
    until(&node, "failed", |reported| reported.state_of(&front(), 0).0 == MadeState::Failed).await;
    until(&node, "ready", |reported| reported.state_of(&front(), 0).0 == MadeState::Ready).await;
    let query = smr_wire::EventQuery { resource: Some(front().to_string()), ..Default::default() };
    let events = node.control.events().list(&query).await.unwrap().items.into_iter();
    let kinds: Vec<String> = events.map(|event| event.kind).collect();
    assert_eq!(kinds, ["applied", "failed", "ready"]);
}

#[tokio::test]
async fn a_changed_volume_differs_and_a_removed_one_is_reported_until_it_is_gone() {
    let node = Node::start().await;
    let data = ObjectKey::new(Kind::Volume, "shop", "data");
    node.apply(VOLUME).await;
    until(&node, "unused", |reported| reported.state_of(&data, 0).0 == MadeState::Unused).await;
    assert_eq!(node.engine.list_volumes().await.unwrap(), [], "nobody here uses it");
    let uses = "volumes: [{name: data, type: volume, mountPoint: /data}]";
    node.apply(&containers("web", "1", 1, uses)).await;
    node.until_running(&["shop-web-1"]).await;
    node.remove(Kind::Containers, "shop", "web").await;
    node.until("no replica is left", |all| all.is_empty()).await;
    // An apply is refused once the cluster knows of the volume.
    node.control.data().release_deleted_volume("shop-data").await.unwrap();
    node.apply(&VOLUME.replace("local", "local, driver_opts: {size: 1g}")).await;
    let reported =
        until(&node, "differs", |reported| reported.state_of(&data, 0).0 == MadeState::Differs)
            .await;
    assert!(
        reported
            .state_of(&data, 0)
            .1
            .contains("option `size` differs; an existing volume cannot be changed"),
        "{reported:?}"
    );
    node.engine.fail(Operation::RemoveVolume, 2, ErrorClass::Conflict);
    // More objects follow the volume than one transaction deletes.
    let others = (0..1000).map(|it| ObjectKey::new(Kind::Configuration, "shop", format!("c{it}")));
    let definition = |key: ObjectKey| {
        format!(
            "kind: configuration\nmeta: {{group: shop, name: {}}}\nspec: {{data: {{a: b}}}}\n---\n",
            key.name
        )
    };
    node.apply(&others.clone().map(definition).collect::<String>()).await;
    let keys: Vec<_> = [data.clone()].into_iter().chain(others).collect();
    let response = node.control.objects().delete_all(keys.clone(), None, &kim()).await.unwrap();
    assert_eq!(response.deleted, keys);
    let revision = response.revision;
    until(&node, "gone", |reported| reported.leftover_reason(&data, revision).is_none()).await;
    assert_eq!(node.engine.list_volumes().await.unwrap(), []);
}

/// A fake host that occupies one range and records the bridges it restores.
struct Lives(IpNet, Mutex<Vec<String>>);

#[async_trait::async_trait]
impl Host for Lives {
    async fn range_conflict(&self, range: IpNet, _: Option<&str>) -> Option<String> {
        (range == self.0).then(|| format!("`{range}` is where the nodes are"))
    }

    async fn restore_bridge(&self, name: &str, gateway: IpNet) -> Result<(), String> {
        self.1.lock().unwrap().push(format!("{name} {gateway}"));
        Ok(())
    }
}

#[tokio::test]
async fn a_network_that_would_disconnect_the_host_is_never_created() {
    for (range, chosen_by_engine) in [("10.20.0.0/16", false), ("172.18.0.0/16", true)] {
        let mut node = Node::without_agent().await;
        node.host = Some(Arc::new(Lives(range.parse().unwrap(), Mutex::default())));
        node.start_agent().await;
        let text = if chosen_by_engine {
            NETWORK.replace("ipv4AddressPool: 10.20.0.0/16", "")
        } else {
            NETWORK.to_owned()
        };
        node.apply(&text).await;
        let reported = until(&node, "refused", |reported| {
            reported.state_of(&front(), 0).0 == MadeState::Failed
        })
        .await;
        assert!(
            reported.state_of(&front(), 0).1.contains("is where the nodes are"),
            "{reported:?}"
        );
        assert_eq!(node.engine.list_networks().await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_container_disconnected_from_its_network_is_reconnected() {
    let node = Node::start().await;
    node.apply(&(containers("web", "1", 1, USES) + NETWORK)).await;
    node.until_running(&["shop-web-1"]).await;
    let id = node.id("shop-web-1");
    node.engine.fail(Operation::Join, 1, ErrorClass::Other);
    node.engine.disconnect("shop-web-1", "front");
    let lost = |all: &crate::support::Statuses| {
        let status = &all["shop-web-1"];
        !status.ready && status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::NetworkLost)
    };
    node.until("it is not ready, with the reason", lost).await;
    node.until("it is ready again", |all| all["shop-web-1"].ready).await;
    let container = node.engine.container("shop-web-1").unwrap();
    assert!(container.id == id && container.addresses.contains_key("front"));
}

#[tokio::test]
async fn a_bridge_that_the_host_lost_is_restored() {
    let mut node = Node::without_agent().await;
    let host = Arc::new(Lives("192.0.2.0/24".parse().unwrap(), Mutex::default()));
    node.host = Some(host.clone());
    node.start_agent().await;
    let subnet = "10.10.1.0/24".to_owned();
    let here = ClusterNetwork::Configured { subnet, bridge: "br-smr0".to_owned(), mtu: 1420 };
    node.network.send_modify(|network| network.cluster = here);
    let uses = "networks: [{group: internal, name: cluster}]";
    let network =
        "kind: network\nmeta: {group: internal, name: cluster}\nspec: {driver: bridge}\n---\n";
    node.apply(&(containers("web", "1", 1, uses) + network)).await;
    node.until_running(&["shop-web-1"]).await;
    node.network.send_modify(|network| {
        network.lost_bridges.insert("br-smr0".to_owned());
    });
    node.until("it is not ready", |all| !all["shop-web-1"].ready).await;
    node.network.send_modify(|network| network.lost_bridges.clear());
    node.until("it is ready again", |all| all["shop-web-1"].ready).await;
    assert_eq!(*host.1.lock().unwrap(), ["br-smr0 10.10.1.1/24"]);
}

#[tokio::test]
async fn a_network_left_by_another_program_is_removed_unless_it_is_in_use() {
    let node = Node::start().await;
    let other = node.engine.as_owner(Owner { cluster: "other".to_owned(), node: "1".to_owned() });
    let request = NetworkRequest { name: "cluster".to_owned(), ..NetworkRequest::default() };
    other.ensure_network(&request).await.unwrap();
    let why = ClusterNetwork::Missing("an interface has an address in `10.10.23.0/24`".to_owned());
    node.network.send_modify(|network| network.cluster = why);
    node.apply("kind: network\nmeta: {group: internal, name: cluster}\nspec: {driver: bridge}\n")
        .await;
    node.until_engine("it is removed", |engine| {
        futures_util::FutureExt::now_or_never(engine.network_exists("cluster"))
            .is_some_and(|found| !found.unwrap())
    })
    .await;
}
