//! Key rotation and network range changes, on a real store.

use crate::support::{Fixture, cluster::found, control, kim, status};
use smr_control::{Control, PendingPeers, Report};
use smr_mesh::{Lease, NetworkConfig, PublicKey, SubnetKey, rotation::AnnouncedKeys};
use smr_state::{Op, Txn};
use smr_wire::{EventQuery, KeyRotationRequest};

fn key(number: u8) -> PublicKey {
    PublicKey([number; 32])
}

fn lease(node: u8) -> Lease {
    Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, key(node))
}

fn config() -> NetworkConfig {
    NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard")
}

async fn put(it: &Fixture, key: &str, value: String) {
    it.store().txn(Txn::new().then(Op::put(key, value.into_bytes()))).await.unwrap();
}

/// Sets up leases for the first node, another node and an external peer.
async fn network() -> Fixture {
    let it = control().await;
    found(&it).await;
    it.network().init_network(&config()).await.unwrap();
    it.network().lease_subnet(&config(), None, &lease(1)).await.unwrap();
    put(&it, &SubnetKey::parse("10.10.2.0-24").unwrap().key(), lease(2).to_json()).await;
    it
}

async fn kinds(it: &Control) -> Vec<String> {
    let events = it.events().list(&EventQuery::default()).await.unwrap().items;
    events.into_iter().map(|event| format!("{}: {}", event.kind, event.message)).collect()
}

#[tokio::test]
async fn an_announcement_waits_for_nodes_that_have_not_applied_it() {
    let it = network().await;
    let own = it.network().own_announcement().unwrap().unwrap();
    assert_eq!((own.keys, own.is_consistent), (AnnouncedKeys::only(key(1)), true));
    let next = AnnouncedKeys { next: Some(key(11)), ..own.keys };
    assert!(it.network().announce_keys(&own, &next).await.unwrap());
    assert!(!it.network().announce_keys(&own, &next).await.unwrap(), "the lease has changed since");
    let own = it.network().own_announcement().unwrap().unwrap();
    assert_eq!(own.keys, next);
    let hearers = it.network().pending_peers(own.revision).unwrap();
    assert_eq!(hearers, PendingPeers { behind: vec![2], has_foreign: false });
    for (revision, behind) in [(own.revision - 1, vec![2]), (own.revision, vec![])] {
        put(&it, "/smr/mesh-keys/2", format!("{{\"revision\":{revision}}}")).await;
        assert_eq!(it.network().pending_peers(own.revision).unwrap().behind, behind);
    }
    let mut stranger = lease(50);
    stranger.backend_data.node = None;
    put(&it, &SubnetKey::parse("10.10.50.0-24").unwrap().key(), stranger.to_json()).await;
    assert!(it.network().pending_peers(own.revision).unwrap().has_foreign);
}

#[tokio::test]
async fn applied_keys_are_published_only_during_a_rotation() {
    let it = network().await;
    let output = || it.store().get("/smr/mesh-keys/1").unwrap().map(|kv| kv.value);
    it.network().put_keys_applied(it.revision()).await.unwrap();
    assert_eq!(output(), None, "nobody changes a key");
    let changing = AnnouncedKeys { in_use: key(2), next: Some(key(12)), previous: None };
    let path = SubnetKey::parse("10.10.2.0-24").unwrap().key();
    let before = it.revision();
    put(&it, &path, lease(2).with_keys(&changing).to_json()).await;
    it.network().put_keys_applied(before).await.unwrap();
    assert_eq!(output(), None, "that is not applied yet");
    let revision = it.revision();
    it.network().put_keys_applied(revision).await.unwrap();
    let text = format!("{{\"revision\":{revision}}}");
    assert_eq!(output(), Some(text.clone().into_bytes()));
    it.network().put_keys_applied(it.revision()).await.unwrap();
    assert_eq!(output(), Some(text.into_bytes()), "once");
}

#[tokio::test]
async fn the_event_names_who_requested_a_key_rotation() {
    let it = network().await;
    assert!(!it.network().is_key_rotation_requested());
    let asked =
        it.network().request_key_rotation(&KeyRotationRequest::default(), &kim()).await.unwrap();
    assert_eq!(asked.nodes.len(), 1);
    assert!(it.network().is_key_rotation_requested());
    let own = it.network().own_announcement().unwrap().unwrap();
    let next = AnnouncedKeys { next: Some(key(11)), ..own.keys };
    it.network().announce_keys(&own, &next).await.unwrap();
    assert!(it.network().is_key_rotation_requested(), "until there is another one");
    let own = it.network().own_announcement().unwrap().unwrap();
    let changed = AnnouncedKeys { in_use: key(11), next: None, previous: Some(key(1)) };
    it.network().announce_keys(&own, &changed).await.unwrap();
    assert!(!it.network().is_key_rotation_requested());
    let text = "key_rotated: WireGuard key changed by kim".to_owned();
    assert!(kinds(&it).await.contains(&text), "{:?}", kinds(&it).await);
}

#[tokio::test]
async fn nodes_that_have_no_key_are_not_asked() {
    let it = network().await;
    let ask = |nodes: &[&str]| KeyRotationRequest {
        nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
        all: false,
    };
    let text =
        it.network().request_key_rotation(&ask(&["nobody"]), &kim()).await.unwrap_err().to_string();
    assert_eq!(text, "node `nobody` does not exist");
    let plain = Lease::host_gw(1, [10, 77, 0, 1].into());
    it.network().lease_subnet(&config(), None, &plain).await.unwrap();
    let text = it.network().request_key_rotation(&ask(&[]), &kim()).await.unwrap_err().to_string();
    assert_eq!(text, "node `node-1` has no WireGuard key: its overlay is disabled or unencrypted");
    assert_eq!(it.network().own_announcement().unwrap().map(|own| own.keys), None);
}

#[tokio::test]
async fn a_range_is_validated_and_changed_once() {
    let it = control().await;
    found(&it).await;
    let range = "10.20.0.0/16".parse().unwrap();
    let text = it.network().plan_range_change(range, None).await.unwrap_err().to_string();
    assert_eq!(
        text,
        "the cluster has no overlay network yet: no node with `overlay.enabled` has started"
    );
    it.network().init_network(&config()).await.unwrap();
    it.network().lease_subnet(&config(), None, &lease(1)).await.unwrap();
    let objects = "kind: containers\nmeta: {group: g, name: web}\nspec: {image: web, tag: \"1\", replicas: 2, \
                   networks: [{group: internal, name: cluster}]}\n---\n\
                   kind: network\nmeta: {group: g, name: lan}\nspec: {ipv4AddressPool: 10.20.9.0/24}\n";
    it.objects().apply(objects, "1.yaml", false, &kim()).await.unwrap();
    let judged =
        it.network().plan_range_change("10.30.0.0/16".parse().unwrap(), Some(25)).await.unwrap();
    assert_eq!(
        (judged.moved_nodes.as_slice(), judged.reasons.len()),
        (&["node-1".to_owned()][..], 0)
    );
    let mut there = status("web", 1);
    there.container_id = "abc".to_owned();
    it.replicas().report(Report { put: vec![there], ..Report::default() }).await.unwrap();
    let judged = it.network().plan_range_change(range, None).await.unwrap();
    let text = it.network().change_network(&judged, &kim()).await.unwrap_err().to_string();
    assert!(
        text.starts_with("cannot change the network from `10.10.0.0/16`: network `lan` uses"),
        "{text}"
    );
    assert!(text.contains("`g/web` (1 container)"), "{text}");

    it.objects().remove(objects, "1.yaml", &kim()).await.unwrap();
    let early = it.network().plan_range_change(range, Some(25)).await.unwrap();
    let other =
        "kind: network\nmeta: {group: g, name: lan}\nspec: {ipv4AddressPool: 10.40.9.0/24}\n";
    it.objects().apply(other, "2.yaml", false, &kim()).await.unwrap();
    let late = it.network().change_network(&early, &kim()).await.unwrap_err();
    assert!(matches!(late, smr_control::Error::Contended { .. }), "made meanwhile: {late}");
    let judged = it.network().plan_range_change(range, Some(25)).await.unwrap();
    assert!(judged.reasons.is_empty(), "{:?}", judged.reasons);
    it.network().change_network(&judged, &kim()).await.unwrap();
    let now = it.network().state().unwrap().config.unwrap();
    assert_eq!((now.network, now.subnet_len()), (range, 25));
    let text = it.network().change_network(&judged, &kim()).await.unwrap_err().to_string();
    assert_eq!(text, "`/coreos.com/network/config` is being modified by another client");
    let text = "network_changed: range changed from 10.10.0.0/16 (/24 subnets) to 10.20.0.0/16 (/25 subnets) by kim";
    assert!(kinds(&it).await.contains(&text.to_owned()), "{:?}", kinds(&it).await);
}
