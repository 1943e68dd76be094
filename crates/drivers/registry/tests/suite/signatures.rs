//! Pack signatures in a real registry that lacks the referrers API.

use std::fs;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use smr_registry::{Digest, PrivateKey, TrustedKey, Verdict, versions_of};

use crate::support::{Kind, Registry, pack};

fn key(name: &str) -> (PrivateKey, TrustedKey) {
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let der = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new()).unwrap();
    let text = BASE64_STANDARD.encode(der.as_ref());
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n");
    let key = PrivateKey::from_pem(&pem).unwrap();
    let trusted = TrustedKey { name: name.to_owned(), key: key.public() };
    (key, trusted)
}

#[tokio::test]
async fn a_pack_verifies_only_as_it_was_signed() {
    let Some(registry) = Registry::start(Kind::Open).await else { return };
    let client = registry.client(None);
    let ((own, ours), (their, theirs)) = (key("we"), key("they"));
    let pushed = client.push(&registry.reference("a/b"), pack("1").path()).await.unwrap();
    let verdict = async |trusted: &TrustedKey| {
        let trusted = std::slice::from_ref(trusted);
        let found = client.verify(&pushed.reference, trusted).await.unwrap();
        assert_eq!(found.digest, pushed.digest);
        found.verdict
    };
    let sign =
        async |key| client.sign(&pushed.reference, key, None, Timestamp::UNIX_EPOCH).await.unwrap();
    let signed = |it: &TrustedKey| Verdict::Signed {
        by: it.name.clone(),
        fingerprint: it.key.fingerprint(),
    };
    assert_eq!(verdict(&ours).await, Verdict::Unsigned);
    assert!(sign(&their).await);
    let fingerprints = vec![theirs.key.fingerprint()];
    assert_eq!(verdict(&ours).await, Verdict::OtherKey { fingerprints });
    assert!(sign(&own).await);
    assert!(!sign(&own).await, "once is enough");
    assert_eq!(verdict(&ours).await, signed(&ours));
    assert_eq!(verdict(&theirs).await, signed(&theirs), "the first signature stays");
    assert_eq!(versions_of(client.tags("a/b").await.unwrap()), ["1"]);

    let manifest = client.inspect(&pushed.reference).await.unwrap().manifest;
    for part in [&manifest["layers"][0], &manifest["config"]] {
        let digest: Digest = part["digest"].as_str().unwrap().parse().unwrap();
        let file = registry.blob(&digest);
        let whole = fs::read(&file).unwrap();
        let mut altered = whole.clone();
        altered[20] ^= 1;
        fs::write(&file, altered).unwrap();
        assert_eq!(verdict(&ours).await, Verdict::Altered);
        fs::write(&file, whole).unwrap();
        assert_eq!(verdict(&ours).await, signed(&ours));
    }
    let file = registry.blob(&pushed.digest);
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("dashboard", "dashbaord")).unwrap();
    assert_eq!(verdict(&ours).await, Verdict::Altered);
}
