//! Apply rejects objects that conflict with a node's routes, ports or data directory.

use crate::support::{Fixture, cluster::found, control, kim};
use smr_control::{HostReservations, Listening};
use smr_mesh::{Lease, NetworkConfig, PublicKey};
use smr_model::Protocol;

async fn node() -> Fixture {
    let it = control().await;
    found(&it).await;
    let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
    it.network().init_network(&config).await.unwrap();
    let lease = Lease::wireguard(1, [10, 77, 0, 1].into(), 51820, PublicKey([1; 32]));
    it.network().lease_subnet(&config, None, &lease).await.unwrap();
    let listening = |key: &str, port, address: Option<&str>| Listening {
        port,
        protocol: Protocol::Tcp,
        address: address.map(|it| it.parse().unwrap()),
        key: key.to_owned(),
    };
    let ground = HostReservations {
        routers: vec!["198.51.100.1".parse().unwrap()],
        ports: vec![
            listening("api.listen", 1443, None),
            listening("etcd.listen", 2379, Some("127.0.0.1")),
        ],
        data: "/var/lib/smr".to_owned(),
        ..HostReservations::default()
    };
    it.network().put_host_reservations(&ground).await.unwrap();
    let revision = it.revision();
    it.network().put_host_reservations(&ground).await.unwrap();
    assert_eq!(it.revision(), revision, "said already");
    it
}

async fn apply(it: &Fixture, text: &str) -> Result<(), String> {
    let applied = it.objects().apply(text, "1.yaml", false, &kim()).await;
    applied.map(drop).map_err(|error| error.to_string())
}

fn network(name: &str, spec: &str) -> String {
    format!("kind: network\nmeta: {{group: shop, name: {name}}}\nspec: {{{spec}}}\n---\n")
}

fn web(spec: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec: {{image: web, tag: \"1\", {spec}}}\n---\n"
    )
}

#[tokio::test]
async fn a_range_with_addresses_in_use_is_rejected_with_the_reason() {
    let it = node().await;
    apply(&it, &network("back", "ipv4AddressPool: 10.60.0.0/16")).await.unwrap();
    let refused = [
        (
            "10.77.0.0/24",
            "`10.77.0.0/24` contains addresses that nodes need: `10.77.0.1` of node `node-1`",
        ),
        ("198.51.100.0/24", "`198.51.100.1` of a router"),
        ("10.10.9.0/24", "overlaps the overlay network's range `10.10.0.0/16`"),
        ("10.60.4.0/24", "`10.60.0.0/16` of `network/shop/back`"),
    ];
    for (range, why) in refused {
        let wanted = network("front", &format!("ipv4AddressPool: {range}"));
        let error = apply(&it, &wanted).await.unwrap_err();
        assert!(error.contains(why), "{range}: {error}");
        // macvlan adds no route on the host, and its containers are meant to share the hosts'
        // network.
        let wanted = network("lan", &format!("driver: macvlan, ipv4AddressPool: {range}"));
        apply(&it, &wanted).await.unwrap();
    }
    let both = network("a", "ipv4AddressPool: 10.61.0.0/16")
        + &network("b", "ipv4AddressPool: 10.61.1.0/24");
    assert!(apply(&it, &both).await.unwrap_err().contains("` overlaps `10.61."));
    apply(&it, &network("front", "ipv4AddressPool: 10.62.0.0/16")).await.unwrap();

    // A conflict that a node reports later does not block updates to an existing network.
    it.network()
        .put_host_reservations(&HostReservations {
            routers: vec!["10.62.0.1".parse().unwrap()],
            ..HostReservations::default()
        })
        .await
        .unwrap();
    apply(&it, &network("front", "ipv4AddressPool: 10.62.0.0/16, internal: true")).await.unwrap();
}

#[tokio::test]
async fn ports_and_data_directories_of_nodes_are_reserved() {
    let it = node().await;
    let refused = [
        (
            "ports: [{container: \"80\", host: \"1443\"}]",
            "host port `1443/tcp` is in use by the node itself (`api.listen`)",
        ),
        ("ports: [{container: \"80\", host: \"2379\"}]", "(`etcd.listen`)"),
        ("ports: [{container: 80, host: 1443, mode: ingress}]", "(`api.listen`)"),
        ("network_mode: host, ports: [{container: \"1443\"}]", "port `1443/tcp`"),
        (
            "volumes: [{type: bind, hostPath: /var/lib/smr/pki, mountPoint: /x}]",
            "`/var/lib/smr/pki` is where node `node-1` stores the cluster's data and keys",
        ),
    ];
    for (spec, why) in refused {
        let error = apply(&it, &web(spec)).await.unwrap_err();
        assert!(error.contains(why), "{spec}: {error}");
    }
    let everywhere = web("ports: [{container: \"80\", host: \"2379\"}]");
    let error = it.objects().apply(&everywhere, "1.yaml", false, &kim()).await.unwrap_err();
    assert!(format!("{error:?}").contains("such as `192.0.2.7:2379`"), "{error:?}");
    let fine = [
        "ports: [{container: \"1443\", host: \"8443\"}]",
        "ports: [{container: \"2379\", host: \"192.0.2.7:2379\"}]",
        "network_mode: host, ports: [{container: \"2379\"}]",
        "volumes: [{type: bind, hostPath: /var/lib, mountPoint: /x}]",
    ];
    for spec in fine {
        apply(&it, &web(spec)).await.unwrap();
    }
    it.network().put_host_reservations(&HostReservations::default()).await.unwrap();
    apply(&it, &web("ports: [{container: \"80\", host: \"2379\"}]")).await.unwrap();
}
