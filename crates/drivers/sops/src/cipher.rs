//! One encrypted value: `ENC[AES256_GCM,data:...,iv:...,tag:...,type:...]`.

use aes_gcm::{AeadInOut, AesGcm, KeyInit, aead::consts::U32, aes::Aes256};
use base64::{Engine, engine::general_purpose::STANDARD};
use zeroize::Zeroizing;

use crate::value::Value;

/// The prefix of encrypted values.
pub(crate) const ENC_PREFIX: &str = "ENC[AES256_GCM,";

/// Returns whether the text looks like an encrypted value.
pub(crate) fn is_encrypted_value(text: &str) -> bool {
    text.starts_with(ENC_PREFIX)
}

/// The key with which all values of a file are encrypted.
pub(crate) struct DataKey(AesGcm<Aes256, U32>);

/// The result of decrypting a value.
pub(crate) enum Decrypted {
    /// A value.
    Value(Value),
    /// A comment in a list, which SOPS stores as a list item.
    Comment,
}

/// The reason a value cannot be decrypted.
#[derive(Debug)]
pub(crate) enum ValueError {
    /// The value is malformed or fails authentication at this path.
    Damaged,
    /// The value has an unknown type.
    Type(String),
}

impl DataKey {
    /// Creates a key. Returns `None` if the length is wrong.
    pub(crate) fn new(bytes: &[u8]) -> Option<Self> {
        AesGcm::new_from_slice(bytes).ok().map(Self)
    }

    /// Decrypts a value. `aad` is its additional authenticated data.
    pub(crate) fn decrypt(&self, encrypted: &str, aad: &str) -> Result<Decrypted, ValueError> {
        let (bytes, kind) = self.decrypt_bytes(encrypted, aad).ok_or(ValueError::Damaged)?;
        let text = std::str::from_utf8(&bytes).unwrap_or_default();
        Ok(Decrypted::Value(match kind {
            "str" | "bytes" | "time" => Value::Text(bytes),
            "int" => Value::Integer(text.parse().map_err(|_| ValueError::Damaged)?),
            "float" => Value::Float(text.parse().map_err(|_| ValueError::Damaged)?),
            "bool" => match text {
                "True" | "true" => Value::Bool(true),
                "False" | "false" => Value::Bool(false),
                _ => return Err(ValueError::Damaged),
            },
            "comment" => return Ok(Decrypted::Comment),
            _ if kind.len() <= 16 && kind.bytes().all(|b| b.is_ascii_alphanumeric()) => {
                return Err(ValueError::Type(kind.to_owned()));
            }
            _ => return Err(ValueError::Damaged),
        }))
    }

    fn decrypt_bytes<'a>(
        &self,
        encrypted: &'a str,
        aad: &str,
    ) -> Option<(Zeroizing<Vec<u8>>, &'a str)> {
        // A block scalar has a trailing newline.
        let mut parts =
            encrypted.strip_prefix(ENC_PREFIX)?.trim_end().strip_suffix(']')?.split(',');
        let mut next_field = |name: &str| parts.next()?.strip_prefix(name);
        let mut bytes = Zeroizing::new(STANDARD.decode(next_field("data:")?).ok()?);
        let nonce: [u8; 32] = STANDARD.decode(next_field("iv:")?).ok()?.try_into().ok()?;
        let tag: [u8; 16] = STANDARD.decode(next_field("tag:")?).ok()?.try_into().ok()?;
        let kind = next_field("type:")?;
        let aad = aad.as_bytes();
        self.0
            .decrypt_inout_detached(&nonce.into(), aad, bytes.as_mut_slice().into(), &tag.into())
            .ok()?;
        Some((bytes, kind))
    }
}
