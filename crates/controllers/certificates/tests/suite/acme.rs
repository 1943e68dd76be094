//! Certificates from an ACME server.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, time::Duration};

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_certificates::{certificate_statuses, change_acme_settings, request_renewal};
use smr_integration::Pebble;
use smr_keyspace::{ACME_ACCOUNTS, SITES};
use smr_pki::HostCertificate;
use smr_wire::{AcmeSettingsPatch, CertificateProblemCode as Code};

use crate::support::{Cluster, admin};

const HOST: &str = "shop.example.com";
const LONG: Duration = Duration::from_hours(90 * 24);

/// Writes a hook that runs the shell command `first`, and then adds the record to pebble's zone.
fn dns_hook(cluster: &Cluster, pebble: &Pebble<'_>, first: &str) -> PathBuf {
    let hook = cluster.dir.path().join("hook");
    let script = format!(
        "#!/bin/sh\n{first}\n[ \"$1\" = present ] || exit 0\n\
         curl -fsS --noproxy '*' --data \"{{\\\"host\\\":\\\"$2\\\",\\\"value\\\":\\\"$3\\\"}}\" {}/set-txt\n",
        pebble.dns_management()
    );
    fs::write(&hook, script).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).unwrap();
    hook
}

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
    assert!(
        cluster.served(|it| Some(it.http_challenges.is_empty() && it.interim.is_empty())).await
    );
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
    assert_eq!(cluster.control.store().list(ACME_ACCOUNTS.prefix()).unwrap().kvs.len(), 1);
}

#[tokio::test]
async fn a_wildcard_is_validated_through_the_dns_hook() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    let calls = cluster.dir.path().join("calls");
    let hook = dns_hook(&cluster, &pebble, &format!("echo \"$1 $2\" >> {}", calls.display()));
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
    // The renewal may need no challenge: pebble sometimes reuses the authorization.
    let expected = "present _acme-challenge.example.com.\ncleanup _acme-challenge.example.com.\n";
    let calls = fs::read_to_string(calls).unwrap();
    assert!(calls.starts_with(expected), "{calls}");

    let orders = pebble.orders().unwrap();
    cluster.route("pr-7.example.com, \"*.example.com\"").await;
    assert_eq!(
        cluster.certificate("pr-7.example.com", None).await,
        cluster.certificate("*.example.com", None).await
    );
    assert_eq!(pebble.orders().unwrap(), orders);
}

#[tokio::test]
async fn a_name_that_the_ca_cannot_reach_is_validated_through_the_dns_hook() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    let token = cluster.dir.path().join("token");
    let hook = dns_hook(&cluster, &pebble, &format!("[ -e {} ] || exit 3", token.display()));
    let _leader = cluster.lead(Some(hook));
    cluster.route(HOST).await;
    let message = cluster.problem(HOST).await.message;
    assert!(message.contains("/.well-known/") && message.contains("DNS hook"), "{message}");
    assert_eq!(pebble.orders().unwrap(), 3);

    fs::write(token, "").unwrap();
    request_renewal(&cluster.control, HOST).await.unwrap();
    cluster.certificate(HOST, None).await;
    assert_eq!(pebble.orders().unwrap(), 6, "a hook that failed is not preferred");
}

#[tokio::test]
async fn a_name_and_its_wildcard_use_their_txt_record_one_after_the_other() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    // The hook is as slow as a zone transfer, and fails if the record is in use.
    let record = cluster.dir.path().join("record");
    let first = format!(
        "if [ $1 = present ]; then mkdir {0} && sleep 4 || exit 3; else rmdir {0}; fi",
        record.display()
    );
    let _leader = cluster.lead(Some(dns_hook(&cluster, &pebble, &first)));
    cluster.route("example.com, \"*.example.com\"").await;
    cluster.certificate("example.com", None).await;
    cluster.certificate("*.example.com", None).await;
    assert_eq!(cluster.events().await, ["certificate_issued"; 2]);
}

#[tokio::test]
async fn an_order_whose_hook_fails_counts_neither_as_issued_nor_as_a_failed_validation() {
    let cluster = Cluster::new().await;
    let Some(pebble) = cluster.pebble([false, false], LONG).await else { return };
    // Attempts begin only at Let's Encrypt, so this one is stored as if it had.
    let attempt = json!({"mayHaveFailed": true, "mayHaveIssued": false, "isReplacement": false});
    let record =
        json!({"issuer": {"acme": pebble.directory()}, "progress": {"attempts": [attempt]}});
    let (store, key) = (cluster.control.store(), SITES.path("*.example.com"));
    store.put(key.clone(), record.to_string()).await.unwrap();
    cluster.route("\"*.example.com\"").await;
    let _leader = cluster.lead(Some(dns_hook(&cluster, &pebble, "exit 3")));
    assert!(cluster.problem("*.example.com").await.message.contains("exit status: 3"));
    let record: Value = serde_json::from_slice(&store.get(&key).unwrap().unwrap().value).unwrap();
    let attempt = &record["progress"]["attempts"][0];
    assert!(attempt["ended"].is_string(), "{attempt}");
    assert_eq!([&attempt["mayHaveIssued"], &attempt["mayHaveFailed"]], [false, false]);
}
