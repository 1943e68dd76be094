//! Certificates from an ACME server.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use jiff::Timestamp;
use smr_certificates::{certificate_statuses, change_acme_settings, request_renewal};
use smr_pki::HostCertificate;
use smr_wire::{AcmeSettingsPatch, CertificateProblemCode as Code};

use crate::support::{Cluster, admin};

const HOST: &str = "shop.example.com";
const LONG: Duration = Duration::from_hours(90 * 24);

#[tokio::test]
async fn the_next_leader_continues_the_order_of_a_name_that_got_its_address() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([true, false], LONG).await else { return };
    cluster.network.unresolved.lock().unwrap().push(HOST);
    cluster.network.is_held.send_replace(true);
    let first = cluster.lead(None);
    cluster.route(HOST).await;
    let problem = cluster.problem(HOST).await;
    assert_eq!(problem.message, "shop.example.com has no address");
    assert_eq!((problem.code, pebble.orders().unwrap()), (Code::NoAddress, 0));

    cluster.network.unresolved.lock().unwrap().clear();
    request_renewal(&cluster.control, HOST).await.unwrap();
    cluster.served(|it| (!it.http_challenges.is_empty()).then_some(())).await;
    cluster.assert_no_plain_key();
    first.abort();
    first.await.unwrap_err();

    cluster.network.is_held.send_replace(false);
    let _second = cluster.lead(None);
    let pem = cluster.certificate(HOST, None).await;
    assert!(HostCertificate::inspect(&pem.chain, pem.key.expose(), "x").unwrap().covers(HOST));
    assert!(cluster.served(|it| Some(it.http_challenges.is_empty())).await);
    assert_eq!(pebble.orders().unwrap(), 1);
    assert_eq!(cluster.events().await, ["certificate_failed", "certificate_issued"]);
    cluster.assert_no_plain_key();
}

#[tokio::test]
async fn port_443_is_used_if_port_80_is_closed_and_again_for_the_renewal() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, true], Duration::from_secs(12)).await else { return };
    let _leader = cluster.lead(None);
    cluster.route(HOST).await;
    let first = cluster.certificate(HOST, None).await;
    let second = cluster.certificate(HOST, Some(&first)).await;
    assert_ne!(first.key, second.key);
    assert_eq!(cluster.events().await, ["certificate_issued"; 2]);
    assert_eq!(pebble.orders().unwrap(), 3);
}

#[tokio::test]
async fn a_refusal_has_its_reason_and_waits_until_the_settings_change() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    let _leader = cluster.lead(None);
    cluster.route(HOST).await;
    let problem = cluster.problem(HOST).await;
    assert_eq!((problem.code, pebble.orders().unwrap()), (Code::Refused, 2));
    assert!(problem.message.starts_with("refused by the CA: "), "{problem:?}");
    assert!(problem.message.contains("/.well-known/acme-challenge/"), "{problem:?}");
    assert!(problem.next_try.is_some());
    cluster.served(|it| (it.hosts[HOST] == Err(problem.message.clone())).then_some(())).await;

    let patch = AcmeSettingsPatch { email: Some("a@example.com".to_owned()), ..Default::default() };
    change_acme_settings(&cluster.control, &patch, &admin()).await.unwrap();
    let has_failed_again = |control: &_| {
        let next = certificate_statuses(control, Timestamp::now()).unwrap().remove(HOST)?.problem?;
        (next != problem).then_some(next.code)
    };
    assert_eq!(cluster.stored(has_failed_again).await, Code::Refused);
    assert_eq!(pebble.orders().unwrap(), 4);
    assert_eq!(cluster.control.store().list("/smr/acme/account/").unwrap().kvs.len(), 1);
}

#[tokio::test]
async fn a_wildcard_is_validated_through_the_dns_hook() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    let (hook, calls) = (cluster.dir.path().join("hook"), cluster.dir.path().join("calls"));
    let script = format!(
        "#!/bin/sh\necho \"$1 $2\" >> {}\n[ \"$1\" = present ] || exit 0\n\
         curl -fsS --noproxy '*' --data \"{{\\\"host\\\":\\\"$2\\\",\\\"value\\\":\\\"$3\\\"}}\" {}/set-txt\n",
        calls.display(),
        pebble.dns_management()
    );
    fs::write(&hook, script).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).unwrap();
    let without_hook = cluster.lead(None);
    cluster.route("\"*.example.com\"").await;
    assert!(cluster.problem("*.example.com").await.message.contains("acme.dns_hook"));
    without_hook.abort();
    without_hook.await.unwrap_err();

    let _leader = cluster.lead(Some(hook));
    let first = cluster.certificate("*.example.com", None).await;
    // Jobs for one host run one after the other, so the first cleanup ends before the renewal.
    request_renewal(&cluster.control, "*.example.com").await.unwrap();
    cluster.certificate("*.example.com", Some(&first)).await;
    let expected =
        "present _acme-challenge.example.com.\ncleanup _acme-challenge.example.com.\npresent";
    assert!(fs::read_to_string(calls).unwrap().starts_with(expected));
}
