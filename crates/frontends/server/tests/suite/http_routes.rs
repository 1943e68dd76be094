//! HTTP routes and the ACME settings, through the typed client. No controller runs here.

use smr_pki::Role;
use smr_wire::{AcmeSettingsPatch, ApplyQuery, CertificateSource, Code, Secret};

use crate::support::lab;

#[tokio::test]
async fn routes_are_listed_and_their_hosts_can_be_renewed() {
    let lab = lab().await;
    let (operator, viewer) = (lab.api(Role::Operator), lab.api(Role::Viewer));
    let document = "kind: containers\nmeta: {group: g, name: web}\n\
                    spec: {image: web, tag: \"1\", routes: [\"*.shop.test\"]}\n";
    operator.apply(&ApplyQuery::default(), document.to_owned()).await.unwrap();
    let route = viewer.routes().await.unwrap().items.remove(0);
    assert_eq!((route.host.as_str(), route.object.name.as_str()), ("*.shop.test", "web"));
    assert_eq!(route.certificate.unwrap().source, CertificateSource::Internal);
    assert_eq!(operator.renew_route("*.shop.test").await.unwrap().host, "*.shop.test");
    assert_eq!(operator.renew_route("other.test").await.unwrap_err().code(), Some(Code::NotFound));
    assert_eq!(viewer.web_root().await.unwrap_err().code(), Some(Code::NotFound));
}

#[tokio::test]
async fn the_key_of_an_account_binding_is_not_stored_in_plain_text() {
    const KEY: &str = "c2VjcmV0LWJpbmRpbmcta2V5";
    let lab = lab().await;
    let admin = lab.api(Role::Admin);
    let patch = AcmeSettingsPatch {
        directory: Some("https://127.0.0.1/dir".to_owned()),
        eab_key_id: Some("kid".to_owned()),
        eab_key: Some(Secret::new(KEY)),
        ..AcmeSettingsPatch::default()
    };
    let changed = admin.change_acme_settings(&patch).await.unwrap();
    assert_eq!(changed.eab_key_id, "kid");
    assert_eq!(admin.acme_settings().await.unwrap(), changed);
    let stored = lab.control.store().list("/").unwrap().kvs;
    assert!(stored.iter().all(|kv| !String::from_utf8_lossy(&kv.value).contains(KEY)));
}
