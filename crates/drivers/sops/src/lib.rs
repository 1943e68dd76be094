//! Decrypts SOPS files with age keys.
//!
//! Start reading at [`decrypt`]. It edits the text itself: values are decrypted in place, and the
//! `sops` mapping is replaced by empty lines. Keys, their order, comments and line numbers are
//! preserved, so later errors in the definitions point to the right place in the file.
//!
//! Encryption (use the `sops` program) and other key services are out of scope.
//!
//! Invariants: no text is returned unless its MAC is valid; no message shows a value; there is no
//! I/O.
//!
//! The format is lossy: unquoted numbers are encrypted by value, so `0644` decrypts to `420` and
//! `1.0` to `1`, as with `sops` itself. Encrypted comments are dropped, because nothing here uses
//! them.

mod change;
mod cipher;
mod error;
mod flat;
mod header;
mod keys;
mod tree;
mod value;
mod walk;

pub use error::{Error, KeyError};
pub use keys::Keys;
pub use zeroize::Zeroizing;

use std::{borrow::Cow, sync::LazyLock};

use cipher::{DataKey, Decrypted};
use flat::Flat;
use header::Header;
use regex::Regex;
use tree::{Content, Node};
use walk::{HEADER_KEY, Walk};

/// Returns whether the text is a SOPS file, with a header and at least one encrypted value.
///
/// A file without a MAC also counts, so that [`decrypt`] rejects it. Otherwise its encrypted values
/// would be used as plain text.
pub fn is_encrypted(text: &str) -> bool {
    // These substring checks rule out nearly all files without parsing.
    text.contains(HEADER_KEY)
        && text.contains(cipher::ENC_PREFIX)
        && (flat::is_flat(text)
            || tree::read(text).is_ok_and(|documents| {
                let mut headers = documents.iter().filter_map(|root| root.get(HEADER_KEY));
                headers.any(|header| matches!(header.content, Content::Map(..)))
            }))
}

/// Returns whether the text contains a complete encrypted value, which is useless until it is
/// decrypted.
pub fn has_encrypted_value(text: &str) -> bool {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| {
        let value = r"ENC\[AES256_GCM,data:[^,\]\s]*,iv:[^,\]\s]+,tag:[^,\]\s]+,type:[a-z]+\]";
        smr_values::pattern::trusted_regex(value)
    });
    text.contains(cipher::ENC_PREFIX) && VALUE.is_match(text)
}

/// Decrypts a SOPS file. Every value stays on its original line.
///
/// # Errors
///
/// The first problem; see [`Error`].
pub fn decrypt(text: &str, keys: &Keys) -> Result<Zeroizing<String>, Error> {
    decrypt_file("file.yaml", text, keys).map(|(text, _)| text)
}

/// Works like [`decrypt`], and also returns every decrypted value so that the caller can redact
/// them from messages.
///
/// As in `sops`, the name matters in one case: a JSON file that contains only `data` is an envelope
/// for a file of another type, unless its name ends in `.json`, `.yaml` or `.yml`.
///
/// # Errors
///
/// As [`decrypt`].
pub fn decrypt_file(
    name: &str,
    text: &str,
    keys: &Keys,
) -> Result<(Zeroizing<String>, Vec<Zeroizing<String>>), Error> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if flat::is_flat(text) {
        let Flat { body, header, header_start: end, format_value: write } = flat::read(text)?;
        let header = Header::read(&header)?;
        let key = data_key(&header, keys)?;
        let mut walk = Walk::new(&key, &header, write);
        walk.document(&body)?;
        let (changes, values) = walk.finish()?;
        return Ok((without_comments(change::apply(&text[..end], &changes)), values));
    }
    let documents = tree::read(text)?;
    let header = documents.first().and_then(|root| root.get(HEADER_KEY));
    let header = Header::read(header.ok_or(Error::NotEncrypted)?)?;
    let key = data_key(&header, keys)?;
    let mut walk = Walk::new(&key, &header, |value| Some(value.to_yaml()));
    for document in &documents {
        walk.document(document)?;
    }
    let (changes, values) = walk.finish()?;
    if let Some(data) = envelope(name, &documents) {
        let path = "data".to_owned();
        return match key.decrypt(data.text().unwrap_or_default(), "data:") {
            Ok(Decrypted::Value(value)) => {
                let text = value.text().ok_or(Error::Binary { path, line: data.line })?;
                Ok((Zeroizing::new(text.to_owned()), values))
            }
            _ => Err(Error::Value { path, line: data.line }),
        };
    }
    Ok((without_comments(change::apply(text, &changes)), values))
}

/// Returns the `data` value if the JSON file is an envelope for a file of another type.
fn envelope<'a, 'b>(name: &str, documents: &'a [Node<'b>]) -> Option<&'a Node<'b>> {
    let name = name.to_ascii_lowercase();
    let [root] = documents else { return None };
    let Content::Map(entries, true) = &root.content else { return None };
    let is_other = ![".json", ".yaml", ".yml"].iter().any(|extension| name.ends_with(extension));
    let data = root.get("data").filter(|_| is_other && entries.len() == 2)?;
    data.text().is_some_and(cipher::is_encrypted_value).then_some(data)
}

/// Strips encrypted comments. They are not needed, and no ciphertext may remain.
fn without_comments(text: Zeroizing<String>) -> Zeroizing<String> {
    static COMMENT: LazyLock<Regex> = LazyLock::new(|| {
        let comment = r"([#;][ \t]*)ENC\[AES256_GCM,[^\]\n]*,type:comment\]";
        smr_values::pattern::trusted_regex(comment)
    });
    match COMMENT.replace_all(&text, "$1") {
        Cow::Borrowed(_) => text,
        Cow::Owned(text) => Zeroizing::new(text),
    }
}

/// Decrypts the file's data key, using the first recipient for which there is a key.
fn data_key(header: &Header<'_>, keys: &Keys) -> Result<DataKey, Error> {
    let mut opened = header.encrypted_keys.iter().filter_map(|(to, text)| keys.decrypt(to, text));
    let Some(bytes) = opened.next() else {
        return Err(Error::NoMatchingKey {
            recipients: header.encrypted_keys.iter().map(|(to, _)| (*to).to_owned()).collect(),
            ours: keys.recipients().map(str::to_owned).collect(),
        });
    };
    let key = bytes.and_then(|bytes| DataKey::new(&bytes));
    key.ok_or(Error::Header { field: "age", line: header.line })
}
