//! Context export and import. The format is JSON, deflated, encrypted with AES-256-GCM under a
//! random key, prefixed with the nonce and encoded as lowercase hex.

use std::{
    fmt,
    io::{Read as _, Write as _},
};

use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom as _, SystemRandom},
};
use secrecy::{ExposeSecret as _, SecretString};
use smr_model::is_wrapping;
use zeroize::Zeroizing;

use crate::{Context, ContextError};

const KEY_LEN: usize = 32;
/// Length of the key in hex digits.
const KEY_DIGITS: usize = 2 * KEY_LEN;
/// Limit on the inflated size, far above any real context. Guards against decompression bombs.
const MAX_JSON_BYTES: u64 = 1 << 20;

/// A context encrypted for transport. Text and key together reveal the credentials, so use
/// `Display` only for the output of `context export`. `Debug` is redacted.
#[derive(Clone)]
pub struct ExportedContext {
    text: String,
    key: SecretString,
}

impl ExportedContext {
    /// Assembles the text and key from user input: two arguments, one argument with whitespace
    /// between them, or a key read separately. Line breaks and quotes added by mail or chat
    /// programs are ignored.
    ///
    /// # Errors
    /// [`ContextError::Parts`] if the input cannot be split into a text and a key.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = &'a str>) -> Result<Self, ContextError> {
        let words = parts.into_iter().flat_map(|part| part.split(is_wrapping));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let parts = ContextError::Parts { found: words.len() };
        match words[..] {
            [] | [_] => Err(parts),
            [text, key] => Ok(Self { text: text.to_owned(), key: key.into() }),
            // A wrapped line: join the pieces and take the key from the end.
            _ => {
                let joined = Zeroizing::new(words.concat());
                let at = joined.len().checked_sub(KEY_DIGITS).filter(|_| joined.is_ascii());
                let (text, key) = joined.split_at(at.ok_or(parts)?);
                Ok(Self { text: text.to_owned(), key: key.into() })
            }
        }
    }

    /// Returns the encrypted text in hex.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the key in hex.
    pub fn key(&self) -> &SecretString {
        &self.key
    }

    /// Decrypts the context, which keeps the name it was exported under. The input is untrusted, so
    /// the name, address and bundle are validated.
    ///
    /// # Errors
    /// Any decoding or decryption error, and those of [`Context::new`] and
    /// [`Context::credentials`].
    pub fn decrypt(&self) -> Result<Context, ContextError> {
        let mut text = Zeroizing::new(decode_text(&self.text)?);
        let key = decode_key(self.key.expose_secret())?;
        let (nonce, ciphertext) = text.split_at_mut(NONCE_LEN);
        let nonce = Nonce::try_assume_unique_for_key(nonce)
            .expect("the slice has exactly `NONCE_LEN` bytes");
        let deflated = cipher(&key)
            .open_in_place(nonce, Aad::empty(), ciphertext)
            .map_err(|_| ContextError::DecryptionFailed)?;
        let mut json = Zeroizing::new(Vec::new());
        DeflateDecoder::new(&*deflated)
            .take(MAX_JSON_BYTES)
            .read_to_end(&mut json)
            .map_err(|_| ContextError::Contents)?;
        let context =
            Context::from_json(&json, "the exported text").map_err(|_| ContextError::Contents)?;
        let context = Context::new(&context.name, &context.api_url, context.bundle)?
            .with_nodes(&context.nodes);
        context.credentials()?;
        Ok(context)
    }
}

impl fmt::Display for ExportedContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.text, self.key.expose_secret())
    }
}

impl fmt::Debug for ExportedContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExportedContext([REDACTED])")
    }
}

impl Context {
    /// Encrypts the context under a new random key.
    ///
    /// # Errors
    /// [`ContextError::Random`].
    pub fn export(&self) -> Result<ExportedContext, ContextError> {
        let mut random = Zeroizing::new([0; KEY_LEN + NONCE_LEN]);
        SystemRandom::new().fill(&mut *random).map_err(|_| ContextError::Random)?;
        let (key, nonce) = random.split_at(KEY_LEN);
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&self.to_json()).map_err(|_| ContextError::Contents)?;
        let mut body = Zeroizing::new(encoder.finish().map_err(|_| ContextError::Contents)?);
        let unique = Nonce::try_assume_unique_for_key(nonce)
            .expect("the slice has exactly `NONCE_LEN` bytes");
        let tag = cipher(key)
            .seal_in_place_separate_tag(unique, Aad::empty(), &mut body)
            .map_err(|_| ContextError::Contents)?;
        let text = [nonce, &body, tag.as_ref()].concat();
        Ok(ExportedContext { text: hex::encode(text), key: hex::encode(key).into() })
    }
}

fn cipher(key: &[u8]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes"))
}

fn decode_text(text: &str) -> Result<Vec<u8>, ContextError> {
    let other = text.chars().enumerate().find(|(_, c)| !c.is_ascii_hexdigit());
    if let Some((index, character)) = other {
        return Err(ContextError::TextNotHex { character, position: index + 1 });
    }
    let cut_off = ContextError::TextCutOff { digits: text.len() };
    match hex::decode(text) {
        Ok(bytes) if bytes.len() > NONCE_LEN + MAX_TAG_LEN => Ok(bytes),
        _ => Err(cut_off),
    }
}

fn decode_key(key: &str) -> Result<Zeroizing<Vec<u8>>, ContextError> {
    if !key.chars().all(|c| c.is_ascii_hexdigit()) {
        return Err(ContextError::KeyNotHex);
    }
    match hex::decode(key) {
        Ok(bytes) if bytes.len() == KEY_LEN => Ok(Zeroizing::new(bytes)),
        _ => Err(ContextError::KeyLength { digits: key.len() }),
    }
}
