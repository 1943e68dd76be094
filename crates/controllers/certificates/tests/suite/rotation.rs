//! Replacing the web CA and the keys of ACME accounts and routes.

use std::time::Duration;

use serde_json::Value;
use smr_acme::{Account, Server};
use smr_certificates::{replace_route_keys, web_root};
use smr_keyspace::{ACME_ACCOUNTS, SITES};
use smr_pki::ExposeSecret as _;

use crate::support::{Cluster, admin};

const HOST: &str = "shop.example.com";

#[tokio::test]
async fn the_web_ca_and_the_keys_of_present_and_former_routes_are_replaced() {
    let cluster = Cluster::new().await;
    let _leader = cluster.lead(None);
    cluster.route("a.test, former.test").await;
    let present = cluster.certificate("a.test", None).await;
    let former = cluster.certificate("former.test", None).await;
    let root = web_root(&cluster.control).await.unwrap().certificate;
    cluster.route("a.test").await;
    let is_unused = |control: &smr_control::Control| {
        let value = control.raw_row(&SITES.key("former.test")).unwrap()?.value;
        serde_json::from_slice::<Value>(&value).unwrap()["unusedSince"].is_string().then_some(())
    };
    cluster.stored(is_unused).await;

    replace_route_keys(&cluster.control, &admin()).await.unwrap();
    assert_ne!(cluster.certificate("a.test", Some(&present)).await.key, present.key);
    assert_ne!(web_root(&cluster.control).await.unwrap().certificate, root);
    cluster.route("a.test, former.test").await;
    assert_ne!(cluster.certificate("former.test", Some(&former)).await.key, former.key);
}

fn account_credentials(cluster: &Cluster) -> String {
    let kv = cluster.control.scan(ACME_ACCOUNTS.query()).unwrap().kvs.remove(0);
    let stored: Value = serde_json::from_slice(&kv.value).unwrap();
    let plain =
        cluster.control.data_key().decrypt(&kv.key, stored["credentials"].as_str().unwrap());
    String::from_utf8_lossy(plain.unwrap().expose_secret()).into_owned()
}

#[tokio::test]
async fn the_ca_rejects_the_old_account_key_and_a_stolen_account_is_replaced() {
    let cluster = Cluster::new().await;
    let lifetime = Duration::from_hours(90 * 24);
    let Some(pebble) = cluster.pebble([true, false], lifetime).await else { return };
    let ca = std::fs::read_to_string(pebble.ca_file()).unwrap();
    let server = Server::new(pebble.directory(), Some(&ca)).unwrap();
    let id = |credentials: &str| serde_json::from_str::<Value>(credentials).unwrap()["id"].clone();
    let _leader = cluster.lead(None);
    cluster.route(HOST).await;
    let first = cluster.certificate(HOST, None).await;
    let old = account_credentials(&cluster);
    let copy = Account::open(&server, &old).await.unwrap();
    copy.set_email("a@example.com").await.unwrap();

    replace_route_keys(&cluster.control, &admin()).await.unwrap();
    let second = cluster.certificate(HOST, Some(&first)).await;
    assert_ne!(second.key, first.key);
    copy.set_email("b@example.com").await.unwrap_err();
    let new = account_credentials(&cluster);
    assert_eq!(id(&new), id(&old), "CAA records may name the account");

    Account::open(&server, &new).await.unwrap().replace_key().await.unwrap();
    replace_route_keys(&cluster.control, &admin()).await.unwrap();
    cluster.certificate(HOST, Some(&second)).await;
    assert_ne!(id(&account_credentials(&cluster)), id(&old));
}
