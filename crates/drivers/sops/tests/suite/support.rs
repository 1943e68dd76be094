//! Shared test support: keys, files written by `sops` 3.11, and a small encryptor for other cases.

use aes_gcm::{AeadInOut, AesGcm, KeyInit, aead::consts::U32, aes::Aes256};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use sha2::{Digest, Sha512};
use smr_sops::Keys;

/// The data key of `some.yaml`.
const DATA_KEY: [u8; 32] = [
    40, 46, 187, 148, 179, 96, 27, 242, 129, 34, 9, 15, 27, 38, 162, 191, 9, 1, 118, 250, 96, 112,
    113, 10, 36, 220, 53, 88, 245, 22, 188, 127,
];
const WRITTEN_AT: &str = "2026-01-02T03:04:05Z";

pub(crate) fn ours() -> Keys {
    Keys::parse(include_str!("../files/ours.txt")).expect("keys")
}

pub(crate) fn other() -> Keys {
    Keys::parse(include_str!("../files/other.txt")).expect("keys")
}

pub(crate) fn file(name: &str) -> String {
    // Tests run in the directory of their crate, wherever they were compiled.
    std::fs::read_to_string(format!("tests/files/{name}")).expect("a file of the tests")
}

/// Parses all documents of a text.
pub(crate) fn data(text: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Encrypts a value for a path such as `spec:password:`.
pub(crate) fn seal(value: &[u8], kind: &str, place: &str) -> String {
    let nonce = [7; 32];
    let mut bytes = value.to_vec();
    let cipher = AesGcm::<Aes256, U32>::new(&DATA_KEY.into());
    let tag =
        cipher.encrypt_inout_detached(&nonce.into(), place.as_bytes(), bytes.as_mut_slice().into());
    let [data, nonce, tag] =
        [&bytes[..], &nonce, &tag.expect("short")].map(|bytes| STANDARD.encode(bytes));
    format!("ENC[AES256_GCM,data:{data},iv:{nonce},tag:{tag},type:{kind}]")
}

/// Builds a file from its body and the bytes that its MAC covers.
pub(crate) fn sealed(body: &str, counted: &[u8]) -> String {
    format!("{body}{}", header(counted))
}

/// Builds only the `sops` mapping.
pub(crate) fn header(counted: &[u8]) -> String {
    let age = file("some.yaml");
    let age =
        &age[age.find("    age:").expect("keys")..age.find("    lastmodified").expect("time")];
    let digest = hex::encode_upper(Sha512::digest(counted));
    let digest = seal(digest.as_bytes(), "str", WRITTEN_AT);
    format!("sops:\n{age}    lastmodified: \"{WRITTEN_AT}\"\n    mac: {digest}\n")
}

/// Builds the header of a flat file, with `prefix` before each name.
pub(crate) fn flat_header(prefix: &str, counted: &[u8]) -> String {
    let header = &data(&header(counted))[0]["sops"];
    let text = |value: &Value| value.as_str().expect("a text").replace('\n', "\\n");
    let mut lines = String::new();
    for (index, key) in header["age"].as_array().expect("keys").iter().enumerate() {
        for field in ["enc", "recipient"] {
            let value = text(&key[field]);
            lines.push_str(&format!("{prefix}age__list_{index}__map_{field}={value}\n"));
        }
    }
    for field in ["lastmodified", "mac"] {
        lines.push_str(&format!("{prefix}{field}={}\n", text(&header[field])));
    }
    lines
}

/// Builds a JSON file with one value.
pub(crate) fn sealed_json(key: &str, value: &[u8]) -> String {
    let header = &data(&header(value))[0]["sops"];
    let value = seal(value, "str", &format!("{key}:"));
    let header = serde_json::to_string_pretty(header).expect("JSON");
    format!("{{\n\t\"{key}\": \"{value}\",\n\t\"sops\": {header}\n}}\n")
}
