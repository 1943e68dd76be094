//! Creation of SOPS-encrypted files with test values.

use aes_gcm::{AeadInOut as _, AesGcm, KeyInit as _, aead::consts::U32, aes::Aes256};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256, Sha512};

/// The age key that decrypts these files.
pub const SOPS_KEY: &str = include_str!("../../crates/drivers/sops/tests/files/ours.txt");

/// A file that the real `sops` encrypted for that key. `DATA_KEY` is its data key.
const MADE: &str = include_str!("../../crates/drivers/sops/tests/files/some.yaml");
const DATA_KEY: [u8; 32] = [
    40, 46, 187, 148, 179, 96, 27, 242, 129, 34, 9, 15, 27, 38, 162, 191, 9, 1, 118, 250, 96, 112,
    113, 10, 36, 220, 53, 88, 245, 22, 188, 127,
];
const WRITTEN_AT: &str = "2026-01-02T03:04:05Z";

/// Encrypts values in place in a YAML text. Each value comes with its key path, such as
/// `spec:data:password:`.
///
/// # Panics
/// If a value is not in the text.
pub fn sops_encrypt(text: &str, values: &[(&str, &str)]) -> String {
    let mut digest = Sha512::new();
    digest.update(Sha256::digest("sops"));
    let mut text = text.to_owned();
    for (value, place) in values {
        assert!(text.contains(value), "the text must contain the value for `{place}`");
        digest.update(value);
        text = text.replace(value, &seal(value, place));
    }
    let begin = MADE.find("    age:").expect("the fixture has an `age` field");
    let end = MADE.find("    lastmodified").expect("the fixture has a `lastmodified` field");
    let digest = seal(&hex::encode_upper(digest.finalize()), WRITTEN_AT);
    format!(
        "{text}sops:\n{}    lastmodified: \"{WRITTEN_AT}\"\n    mac: {digest}\n    mac_only_encrypted: true\n    \
         encrypted_comment_regex: secret\n",
        &MADE[begin..end]
    )
}

fn seal(value: &str, place: &str) -> String {
    let nonce = [7; 32];
    let mut bytes = value.as_bytes().to_vec();
    let cipher = AesGcm::<Aes256, U32>::new(&DATA_KEY.into());
    let tag =
        cipher.encrypt_inout_detached(&nonce.into(), place.as_bytes(), bytes.as_mut_slice().into());
    let [data, nonce, tag] =
        [&bytes[..], &nonce, &tag.expect("the value is within the size limit of AES-GCM")]
            .map(|bytes| STANDARD.encode(bytes));
    format!("ENC[AES256_GCM,data:{data},iv:{nonce},tag:{tag},type:str]")
}
