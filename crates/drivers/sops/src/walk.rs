//! Walks all values of a file in order, decrypting and verifying them and collecting the text
//! edits.

use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha256, Sha512};
use zeroize::Zeroizing;

use crate::{
    change::Change,
    cipher::{DataKey, Decrypted, ValueError, is_encrypted_value},
    error::Error,
    header::Header,
    tree::{Content, Node},
    value::Value,
};

/// The top-level key of the SOPS metadata.
pub(crate) const HEADER_KEY: &str = "sops";

/// The state of a decryption pass.
pub(crate) struct Walk<'a> {
    key: &'a DataKey,
    header: &'a Header<'a>,
    digest: Sha512,
    path: Vec<Step<'a>>,
    changes: Vec<Change>,
    /// The decrypted values.
    values: Vec<Zeroizing<String>>,
    /// Formats a value. Returns `None` if the file type cannot represent it.
    write: fn(&Value) -> Option<Zeroizing<String>>,
}

/// A segment of the path to a value.
enum Step<'a> {
    Key(&'a str),
    Item(usize),
}

/// The kind of a visited node.
#[derive(PartialEq)]
enum NodeKind {
    Value,
    Comment,
}

impl<'a> Walk<'a> {
    /// Starts a walk over a file.
    pub(crate) fn new(
        key: &'a DataKey,
        header: &'a Header<'a>,
        format_value: fn(&Value) -> Option<Zeroizing<String>>,
    ) -> Self {
        let mut digest = Sha512::new();
        if header.mac_only_encrypted {
            digest.update(Sha256::digest("sops"));
        }
        let (path, changes, values) = (Vec::new(), Vec::new(), Vec::new());
        Self { key, header, digest, path, changes, values, write: format_value }
    }

    /// Walks a document and removes its `sops` mapping.
    pub(crate) fn document(&mut self, root: &'a Node<'_>) -> Result<(), Error> {
        let (entries, flow) = match &root.content {
            Content::Map(entries, flow) => (entries, *flow),
            Content::Plain(text) if text.is_empty() => return Ok(()),
            // SOPS encrypts mappings only.
            _ => return Err(Error::Altered),
        };
        for (index, entry) in entries.iter().enumerate() {
            if entry.key == HEADER_KEY {
                let next = entries.get(index + 1).map(|next| next.start);
                // For the last entry, also remove the preceding comma, because JSON forbids a
                // trailing one.
                let before = index.checked_sub(1).filter(|_| flow && next.is_none());
                let start = before.map_or(entry.start, |before| entries[before].value.span.end);
                let span = start..entry.value.span.end;
                self.changes.push(Change::remove(span, next, flow));
            } else {
                self.entry(&entry.key, &entry.value)?;
            }
        }
        Ok(())
    }

    /// Verifies the MAC, and returns the text edits and the decrypted values.
    pub(crate) fn finish(self) -> Result<(Vec<Change>, Vec<Zeroizing<String>>), Error> {
        let found = hex::encode_upper(self.digest.finalize());
        match self.key.decrypt(self.header.mac, self.header.last_modified) {
            Ok(Decrypted::Value(Value::Text(expected))) if *expected == found.as_bytes() => {
                Ok((self.changes, self.values))
            }
            _ => Err(Error::Altered),
        }
    }

    fn entry(&mut self, key: &'a str, value: &'a Node<'_>) -> Result<(), Error> {
        self.path.push(Step::Key(key));
        if self.value(value)? == NodeKind::Comment {
            return Err(self.value_error(value, ValueError::Type("comment".to_owned())));
        }
        self.path.pop();
        Ok(())
    }

    fn value(&mut self, node: &'a Node<'_>) -> Result<NodeKind, Error> {
        match &node.content {
            Content::Map(entries, _) => {
                for entry in entries {
                    self.entry(&entry.key, &entry.value)?;
                }
                Ok(NodeKind::Value)
            }
            Content::List(items, flow) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Item(index));
                    if self.value(item)? == NodeKind::Comment {
                        let next = items.get(index + 1).map(|next| next.span.start);
                        self.changes.push(Change::remove_item(item.span.clone(), next, *flow));
                    }
                    self.path.pop();
                }
                Ok(NodeKind::Value)
            }
            Content::Text(text) | Content::Plain(text) | Content::Binary(text) => {
                self.scalar(node, text)
            }
        }
    }

    fn scalar(&mut self, node: &'a Node<'_>, text: &str) -> Result<NodeKind, Error> {
        let looks_encrypted = is_encrypted_value(text);
        if !self.header.rule.covers(self.keys(), looks_encrypted) {
            if !self.header.mac_only_encrypted {
                let value = plain(node).map_err(|fault| self.value_error(node, fault))?;
                value.inspect(|value| value.hash_into(&mut self.digest));
            }
            return Ok(NodeKind::Value);
        }
        if !looks_encrypted {
            // SOPS does not encrypt null or empty strings.
            let is_empty = match &node.content {
                Content::Plain(text) => Value::from_plain(text).is_none(),
                _ => text.is_empty(),
            };
            let (path, line) = (self.display_path(), node.line);
            return if is_empty {
                Ok(NodeKind::Value)
            } else {
                Err(Error::UnencryptedValue { path, line })
            };
        }
        let aad: String = self.keys().flat_map(|key| [key, ":"]).collect();
        match self.key.decrypt(text, &aad).map_err(|fault| self.value_error(node, fault))? {
            Decrypted::Comment => Ok(NodeKind::Comment),
            Decrypted::Value(value) => {
                value.hash_into(&mut self.digest);
                self.values.push(value.plain());
                let (path, line) = (self.display_path(), node.line);
                let written = (self.write)(&value).ok_or(Error::Binary { path, line })?;
                self.changes.push(Change::replace(node.span.clone(), written));
                Ok(NodeKind::Value)
            }
        }
    }

    /// Returns the keys on the path to the current value. SOPS ignores list indexes.
    fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.path.iter().filter_map(|step| match step {
            Step::Key(key) => Some(*key),
            Step::Item(_) => None,
        })
    }

    fn value_error(&self, node: &Node<'_>, fault: ValueError) -> Error {
        let (path, line) = (self.display_path(), node.line);
        match fault {
            ValueError::Damaged => Error::Value { path, line },
            ValueError::Type(kind) => Error::Type { path, line, kind },
        }
    }

    /// Formats the path to the current value for messages: `spec.envs[0]`.
    fn display_path(&self) -> String {
        let mut shown = String::new();
        for step in &self.path {
            match step {
                Step::Key(key) if shown.is_empty() => shown.push_str(key),
                Step::Key(key) => shown.push_str(&format!(".{key}")),
                Step::Item(index) => shown.push_str(&format!("[{index}]")),
            }
        }
        // Messages must stay on one line, whatever the keys contain.
        shown.replace(char::is_control, " ")
    }
}

/// Parses an unencrypted value. Returns `None` for null.
fn plain(node: &Node<'_>) -> Result<Option<Value>, ValueError> {
    Ok(match &node.content {
        Content::Plain(text) => Value::from_plain(text),
        Content::Binary(text) => {
            let text: String = text.split_whitespace().collect();
            let bytes = STANDARD.decode(text).map_err(|_| ValueError::Damaged)?;
            Some(Value::Text(bytes.into()))
        }
        _ => node.text().map(Value::from_text),
    })
}
