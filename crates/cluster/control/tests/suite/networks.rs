//! Subnet leases of the cluster network and of isolated networks, on a real store.

use crate::support::{Fixture, control, kim};
use smr_control::LeaseError;
use smr_keyspace::OBJECTS;
use smr_mesh::{CONFIG_KEY, Lease, NetworkConfig, PublicKey, SubnetKey};
use smr_model::{Kind, ObjectKey};
use smr_state::{Op, Txn};

fn own(port: u16) -> Lease {
    Lease::wireguard(1, [10, 77, 0, 1].into(), port, PublicKey([1; 32]))
}

fn config() -> NetworkConfig {
    NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard")
}

fn network(name: &str, spec: &str) -> String {
    format!(
        "kind: network\nmeta: {{group: shop, name: {name}}}\nspec: {{driver: overlay{spec}}}\n---\n"
    )
}

async fn apply(it: &Fixture, text: &str) -> Result<(), String> {
    let applied = it.objects().apply(text, "1.yaml", false, &kim()).await;
    applied.map(drop).map_err(|error| error.to_string())
}

async fn put(it: &Fixture, subnet: &str, lease: &Lease) {
    let key = SubnetKey::parse(subnet).unwrap().key();
    it.store().txn(Txn::new().then(Op::put(key, lease.to_json().into_bytes()))).await.unwrap();
}

/// Sets up a node with a subnet of the cluster network.
async fn node() -> Fixture {
    let it = control().await;
    it.network().init_network(&config()).await.unwrap();
    let subnet = it.network().lease_subnet(&config(), None, &own(51820)).await.unwrap();
    assert_eq!(subnet.to_string(), "10.10.1.0-24");
    it
}

fn leases(it: &Fixture, name: &str) -> Vec<(String, Lease)> {
    let leases = it.network().state().unwrap().leases;
    let of_network = leases.into_iter().filter(|(_, lease)| lease.network() == Some(name));
    of_network.map(|(subnet, lease)| (subnet.to_string(), lease)).collect()
}

#[tokio::test]
async fn a_network_subnet_is_leased_once_follows_the_node_and_is_released() {
    let it = node().await;
    assert!(matches!(
        it.network().lease_network("back", None).await,
        Err(LeaseError::NoNetwork { .. })
    ));
    apply(&it, &network("back", "")).await.unwrap();
    let subnet = it.network().lease_network("back", None).await.unwrap();
    let revision = it.revision();
    assert_eq!(it.network().lease_network("back", Some(subnet)).await.unwrap(), subnet);
    assert_eq!(it.network().lease_network("back", None).await.unwrap(), subnet);
    assert_eq!(it.revision(), revision, "nothing to write");
    assert_eq!(leases(&it, "back"), [(subnet.to_string(), own(51820).for_network("back"))]);

    // A port change updates both leases in one transaction and keeps their subnets.
    let main = it.network().lease_subnet(&config(), None, &own(7)).await.unwrap();
    assert_eq!(main.to_string(), "10.10.1.0-24");
    assert_eq!(it.revision(), revision + 1);
    assert_eq!(leases(&it, "back"), [(subnet.to_string(), own(7).for_network("back"))]);

    it.network().release_network(&main).await.unwrap();
    it.network().release_network(&subnet).await.unwrap();
    assert_eq!(it.network().state().unwrap().leases.keys().collect::<Vec<_>>(), [&main]);
    let other =
        it.network().lease_network("back", Some(SubnetKey::parse("10.10.99.0-24").unwrap())).await;
    assert_eq!(other.unwrap().to_string(), "10.10.99.0-24", "what it had before");
    assert_eq!(it.network().overlay_networks().unwrap()["back"].mtu(1420), 1420);
}

#[tokio::test]
async fn a_network_without_a_node_in_the_overlay_has_no_subnet() {
    let it = control().await;
    apply(&it, &network("back", ", ipv4AddressPool: 10.99.0.0/16")).await.unwrap();
    assert!(matches!(
        it.network().lease_network("back", None).await,
        Err(LeaseError::NoClusterSubnet)
    ));
    it.network().init_network(&config()).await.unwrap();
    it.network().lease_subnet(&config(), None, &own(51820)).await.unwrap();
    let error = it.network().lease_network("back", None).await.unwrap_err().to_string();
    assert!(error.contains("`10.99.0.0/16` is not within the overlay's range"), "{error}");
}

#[tokio::test]
async fn pools_are_checked_when_they_are_applied_and_kept_free() {
    let it = node().await;
    apply(&it, &network("back", ", ipv4AddressPool: 10.10.2.0/24")).await.unwrap();
    let refused = [
        (", ipv4AddressPool: 10.11.0.0/16", "is not within the overlay's range `10.10.0.0/16`"),
        (", ipv4AddressPool: 10.10.0.0/22", "the address pool of network `back`"),
        (", ipv4AddressPool: 10.10.1.0/24", "leased by node 1 for the `cluster` network"),
        (", ipv4AddressPool: 10.10.4.0/26", "too small for a /24 subnet"),
        (", options: {x: y}", "driver `overlay` has no option `x`"),
        (", options: {com.docker.network.driver.mtu: '100'}", "`100` is not a valid MTU"),
    ];
    for (spec, why) in refused {
        let error = apply(&it, &network("front", spec)).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    let error = apply(&it, &network("cluster", "")).await.unwrap_err();
    assert!(error.contains("all containers can join"), "{error}");

    // Node 2's default subnet is reserved, so it gets another.
    let lease = Lease::wireguard(2, [10, 77, 0, 2].into(), 51820, PublicKey([2; 32]));
    let pools = [("back".to_owned(), "10.10.2.0/24".parse().unwrap())].into();
    let taken = smr_mesh::reserved(&it.network().state().unwrap().leases, &pools, None);
    let second = smr_mesh::choose_subnet(&config(), &taken, None, 2).unwrap();
    assert_eq!(second.to_string(), "10.10.3.0-24");
    put(&it, "10.10.3.0-24", &lease).await;
    assert_eq!(it.network().lease_network("back", None).await.unwrap().to_string(), "10.10.2.0-24");
    let change = network("back", ", ipv4AddressPool: 10.10.8.0/22");
    let error = apply(&it, &change).await.unwrap_err();
    assert!(error.contains("the network has subnet `10.10.2.0/24`"), "{error}");
    apply(&it, &network("back", ", ipv4AddressPool: 10.10.2.0/24, internal: true")).await.unwrap();

    // The pool is exhausted.
    it.network().release_network(&SubnetKey::parse("10.10.2.0-24").unwrap()).await.unwrap();
    put(&it, "10.10.2.0-24", &lease.for_network("back")).await;
    let error = it.network().lease_network("back", None).await.unwrap_err().to_string();
    assert!(error.starts_with("all 1 /24 subnets in `10.10.2.0/24`, the address pool"), "{error}");
}

#[tokio::test]
async fn a_remembered_subnet_leased_to_a_network_is_not_reused_for_the_node() {
    let it = node().await;
    apply(&it, &network("back", "")).await.unwrap();
    let subnet = it.network().lease_network("back", None).await.unwrap();
    let main = SubnetKey::parse("10.10.1.0-24").unwrap();
    it.store().txn(Txn::new().then(Op::delete(main.key()))).await.unwrap();
    let again = it.network().lease_subnet(&config(), Some(subnet), &own(51820)).await.unwrap();
    assert_eq!(again, main);
    assert_eq!(leases(&it, "back").len(), 1);
    assert!(
        it.network().state().unwrap().config.is_some() && CONFIG_KEY.starts_with("/coreos.com/")
    );
    let key = ObjectKey::new(Kind::Network, "shop", "back");
    assert!(OBJECTS.of_kind(Kind::Network).range().contains(&OBJECTS.key(&key)));
}
