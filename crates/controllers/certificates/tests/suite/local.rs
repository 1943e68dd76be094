//! Certificates that involve no ACME server: from the web CA and from `certkey` objects.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use smr_certificates::{Pem, list_routes, request_renewal, web_root};
use smr_keyspace::{OBJECTS, SITES, STATUSES};
use smr_model::{Kind, ObjectKey, ReplicaKey, ReplicaStatus};
use smr_pki::{ExposeSecret as _, HostCertificate, PrivateKey, WebAuthority};
use smr_wire::{CertificateSource, Code};

use crate::support::Cluster;

const DAY: Duration = Duration::from_hours(24);

#[tokio::test]
async fn private_names_get_certificates_that_survive_the_removal_of_their_route() {
    let cluster = Cluster::new().await;
    let _leader = cluster.lead(None);
    cluster.route("{host: plain.test, tls: \"off\"}").await;
    assert_eq!(web_root(&cluster.control).await.unwrap_err().code, Code::NotFound);

    cluster.route("a.test, 192.0.2.1, {host: plain.test, tls: \"off\"}").await;
    let pem = cluster.certificate("a.test", None).await;
    cluster.certificate("192.0.2.1", None).await;
    assert!(HostCertificate::inspect(&pem.chain, pem.key.expose(), "x").unwrap().covers("a.test"));
    assert!(web_root(&cluster.control).await.unwrap().certificate.contains("BEGIN CERTIFICATE"));
    let routes = list_routes(&cluster.control, Timestamp::now()).await.unwrap().items;
    let sources: Vec<_> =
        routes.iter().map(|it| it.certificate.as_ref().map(|it| it.source)).collect();
    let internal = Some(CertificateSource::Internal);
    assert_eq!(sources, [internal, internal, None]);
    assert!(cluster.control.raw_row(&SITES.key("plain.test")).unwrap().is_none());
    cluster.assert_no_plain_key();

    let is_unused = |expected: bool| {
        move |control: &smr_control::Control| {
            let value = control.raw_row(&SITES.key("a.test")).unwrap()?.value;
            let site: serde_json::Value = serde_json::from_slice(&value).unwrap();
            (site["unusedSince"].is_string() == expected).then_some(())
        }
    };
    cluster.route("").await;
    cluster.stored(is_unused(true)).await;
    cluster.served(|it| it.hosts.is_empty().then_some(())).await;
    assert_eq!(request_renewal(&cluster.control, "a.test").await.unwrap_err().code, Code::NotFound);
    cluster.route("a.test").await;
    cluster.stored(is_unused(false)).await;
    assert_eq!(cluster.certificate("a.test", None).await, pem);

    request_renewal(&cluster.control, "A.test").await.unwrap();
    cluster.certificate("a.test", Some(&pem)).await;
    assert_eq!(cluster.events().await, ["certificate_issued"; 3]);
}

#[tokio::test]
async fn without_a_directory_a_public_name_is_not_ordered() {
    let cluster = Cluster::new().await;
    let _leader = cluster.lead(None);
    cluster.route("shop.example.com").await;
    assert!(cluster.problem("shop.example.com").await.message.starts_with("no ACME directory"));
    cluster.route("").await;
    cluster.stored(|it| it.keys(&SITES).unwrap().is_empty().then_some(())).await;
}

#[tokio::test]
async fn a_supplied_certificate_is_served_only_while_it_is_usable() {
    let cluster = Cluster::new().await;
    let authority = WebAuthority::create(DAY, Timestamp::now()).unwrap();
    let (key, store) = (PrivateKey::generate().unwrap(), cluster.control.store());
    let path = OBJECTS.path(ObjectKey::new(Kind::Certkey, "shop", "tls"));
    let supply = async |name: &str, lifetime: Duration, signed: &PrivateKey| {
        let chain = authority.issue(name, signed, lifetime, Timestamp::now()).unwrap();
        let spec =
            serde_json::json!({"certificate": chain, "privateKey": key.to_pem().expose_secret()});
        cluster
            .apply(&format!("kind: certkey\nmeta: {{group: shop, name: tls}}\nspec: {spec}\n"))
            .await;
        (chain, store.get(&path).unwrap().unwrap().value)
    };
    // `apply` rejects these while a route uses them, so their records are written back directly.
    let unusable = [
        (supply("*.shop.test", Duration::from_secs(3), &key).await.1, "expired at"),
        (supply("*.shop.test", DAY, &PrivateKey::generate().unwrap()).await.1, "does not match"),
        (supply("shop.test", DAY, &key).await.1, "is not valid for www.shop.test"),
    ];
    let (chain, _) = supply("*.shop.test", DAY, &key).await;
    cluster.route("{host: www.shop.test, certificate: {group: shop, name: tls}}").await;
    assert_eq!(cluster.certificate("www.shop.test", None).await.chain, chain);
    let error = request_renewal(&cluster.control, "www.shop.test").await.unwrap_err();
    assert_eq!(error.code, Code::Conflict);

    let refused = async |reason: &str| {
        cluster
            .served(|it| {
                it.hosts.get("www.shop.test")?.clone().err().filter(|it| it.contains(reason))
            })
            .await
    };
    for (record, reason) in unusable {
        store.put(path.clone(), record).await.unwrap();
        refused(reason).await;
    }
    store.delete(&path).await.unwrap();
    refused("`certkey/shop/tls` does not exist").await;
}

#[tokio::test]
async fn a_host_keeps_its_certificate_while_a_replica_of_an_earlier_release_serves_it() {
    let cluster = Cluster::new().await;
    let _leader = cluster.lead(None);
    cluster.route("old.test").await;
    let pem = cluster.certificate("old.test", None).await;
    let replica = ReplicaKey::new("shop", "web", 1);
    let key = STATUSES.path((&replica, 1));
    let mut status = json!(ReplicaStatus::new(replica, "node-1", 1, Timestamp::now()));
    status["serving"] = json!({"bridge": "172.17.0.2"});
    status["exposure"] = json!({"routes": [{"host": "old.test"}]});
    cluster.control.store().put(key.clone(), status.to_string()).await.unwrap();
    cluster.route("new.test").await;
    cluster.certificate("new.test", None).await;
    assert_eq!(cluster.certificate("old.test", None).await, pem);
    status["serving"] = json!({});
    cluster.control.store().put(key, status.to_string()).await.unwrap();
    cluster.served(|it| (!it.hosts.contains_key("old.test")).then_some(())).await;
}

#[tokio::test]
async fn a_pending_host_and_clients_without_a_name_get_certificates_from_the_web_ca() {
    let cluster = Cluster::new().await;
    let inspect = |pem: &Pem| HostCertificate::inspect(&pem.chain, pem.key.expose(), "x").unwrap();
    let issuer = |pem: &Pem| inspect(pem).renewal_id.unwrap().split_once('.').unwrap().0.to_owned();
    cluster.route("{host: plain.test, tls: \"off\"}").await;
    let temporary = cluster.served(|it| it.fallback.clone()).await;

    let _leader = cluster.lead(None);
    cluster.route("shop.example.com").await;
    let fallback = cluster.served(|it| it.fallback.clone().filter(|it| *it != temporary)).await;
    let interim = cluster.served(|it| it.interim.get("shop.example.com").cloned()).await;
    assert!(inspect(&interim).covers("shop.example.com"));
    assert!(cluster.served(|it| Some(it.hosts["shop.example.com"].is_err())).await);

    cluster.route("shop.example.com, a.test").await;
    let internal = cluster.certificate("a.test", None).await;
    assert_eq!([issuer(&interim), issuer(&fallback)], [issuer(&internal), issuer(&internal)]);
    let served = cluster.served(|it| Some(it.clone())).await;
    assert_eq!(served.interim, [("shop.example.com".to_owned(), interim)].into());
    assert_eq!(served.fallback, Some(fallback));
}
