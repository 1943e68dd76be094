//! Virtual addresses are allocated on request and released when the object is deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use futures_util::future::join_all;
use smr_control::{Actor, Control};
use smr_keyspace::SERVICE_ADDRESSES;
use smr_mesh::NetworkConfig;
use smr_model::ServiceAddresses;
use smr_pki::Role;

use crate::support::{apply, cluster, containers, key};

const VIP: &str = "  endpoint: vip\n";

/// Returns an object's virtual addresses, or `None` if it has no record.
fn addresses(control: &Control, name: &str) -> Option<BTreeMap<String, Ipv4Addr>> {
    let kv = control.store().get(&SERVICE_ADDRESSES.path(("g", name))).unwrap()?;
    Some(serde_json::from_slice::<ServiceAddresses>(&kv.value).unwrap().addresses)
}

fn on_bridge(control: &Control, name: &str) -> Option<Ipv4Addr> {
    addresses(control, name)?.get("bridge").copied()
}

async fn create_network(control: &Control) {
    let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
    control.network().init_network(&config).await.unwrap();
}

#[tokio::test]
async fn an_object_that_asks_has_one_address_until_it_is_removed() {
    let it = cluster(1).await;
    create_network(&it.control).await;
    it.apply(&containers("web", "1", 1, VIP)).await;
    it.until("it has an address", || on_bridge(&it.control, "web").is_some()).await;
    let first = on_bridge(&it.control, "web");
    // Removing the `endpoint` line keeps the address; an object that never had it gets none.
    it.apply(&containers("web", "2", 1, "")).await;
    assert_eq!(on_bridge(&it.control, "web"), first);
    it.apply(&containers("plain", "1", 1, "")).await;
    assert_eq!(addresses(&it.control, "plain"), None);

    let kim = Actor { name: "kim".to_owned(), role: Role::Admin };
    it.control.objects().delete(&key("web"), None, &kim).await.unwrap();
    assert_eq!(addresses(&it.control, "web"), None, "it goes with the object");
    it.apply(&containers("other", "1", 1, VIP)).await;
    it.until("the other has one", || on_bridge(&it.control, "other").is_some()).await;
    assert_ne!(on_bridge(&it.control, "other"), first);
    it.apply(&containers("web", "1", 1, VIP)).await;
    it.until("it is back", || on_bridge(&it.control, "web").is_some()).await;
    assert_eq!(on_bridge(&it.control, "web"), first);
    it.apply(&containers("web", "1", 1, "  endpoint: dns\n")).await;
    assert_eq!(addresses(&it.control, "web"), None);
}

#[tokio::test]
async fn objects_that_are_applied_at_once_have_different_addresses() {
    const COUNT: usize = 60;
    let it = cluster(1).await;
    create_network(&it.control).await;
    let names: Vec<String> = (0..COUNT).map(|number| format!("s{number}")).collect();
    let applied = names.iter().map(|name| {
        let control = it.control.clone();
        async move { apply(&control, &containers(name, "1", 0, VIP)).await }
    });
    join_all(applied).await;
    let given = || -> BTreeSet<Ipv4Addr> {
        names.iter().filter_map(|name| on_bridge(&it.control, name)).collect()
    };
    let have = || names.iter().filter(|name| on_bridge(&it.control, name).is_some()).count();
    it.until("all have one", || have() == COUNT).await;
    assert_eq!(given().len(), COUNT);
}

#[tokio::test]
async fn new_services_of_compose_files_get_an_address_and_existing_ones_a_hint() {
    let it = cluster(1).await;
    let kim = Actor { name: "kim".to_owned(), role: Role::Admin };
    it.apply(&containers("old", "1", 1, "")).await;
    let data = "  volumes: [{type: volume, name: data, mountPoint: /data}]\n";
    let options = smr_wire::ApplyQuery {
        compose_services: "g/app,g/db,g/galera,g/host,g/dns,g/old".to_owned(),
        ..smr_wire::ApplyQuery::default()
    };
    for (name, replicas, more, has_address) in [
        ("app", 2, "", true),
        ("db", 1, data, true),
        ("galera", 3, data, false),
        ("host", 1, "  network_mode: host\n", false),
        ("dns", 1, "  endpoint: dns\n", false),
        ("written", 1, "", false),
        ("old", 1, "", false),
    ] {
        let text = containers(name, "2", replicas, more);
        let answer = it
            .control
            .objects()
            .apply_request(smr_control::decode_apply(&text, "t.yaml", &options).unwrap(), &kim)
            .await
            .unwrap();
        assert_eq!(addresses(&it.control, name).is_some(), has_address, "{name}");
        let has_hint = answer.warnings.iter().any(|it| it.message.contains("endpoint_mode: vip"));
        assert_eq!(has_hint, name == "old", "{name}");
    }
}
