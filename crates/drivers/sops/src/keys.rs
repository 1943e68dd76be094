//! `age` identities, which are read from an identity file and decrypt the data keys of files.

use std::fmt;

use age::x25519::Identity;
use zeroize::Zeroizing;

use crate::error::KeyError;

/// A set of secret keys. They are zeroised on drop and never printed.
pub struct Keys(Vec<Key>);

struct Key {
    identity: Identity,
    recipient: String,
}

impl Keys {
    /// Parses an identity file as written by `age-keygen`, with one key or comment per line.
    ///
    /// # Errors
    ///
    /// When a line is not a key, or the file has no keys.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let mut keys = Vec::new();
        for (index, text) in text.lines().enumerate() {
            let (text, line) = (text.trim(), index + 1);
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let identity: Identity = text.parse().map_err(|_| {
                let others = ["AGE-PLUGIN-", "AGE-SECRET-KEY-PQ-"];
                let is_other = others.iter().any(|prefix| text.starts_with(prefix));
                if is_other { KeyError::Kind { line } } else { KeyError::Line { line } }
            })?;
            let recipient = identity.to_public().to_string();
            keys.push(Key { identity, recipient });
        }
        if keys.is_empty() { Err(KeyError::Empty) } else { Ok(Self(keys)) }
    }

    /// Returns the public keys (`age1...`) that files are encrypted for.
    pub fn recipients(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.recipient.as_str())
    }

    /// Decrypts a text addressed to `recipient`. Returns `None` if there is no matching key, and
    /// `Some(None)` if the text is damaged.
    pub(crate) fn decrypt(
        &self,
        recipient: &str,
        text: &str,
    ) -> Option<Option<Zeroizing<Vec<u8>>>> {
        let key = self.0.iter().find(|key| key.recipient == recipient)?;
        Some(age::decrypt(&key.identity, text.as_bytes()).ok().map(Zeroizing::new))
    }
}

/// Prints only the public keys.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.recipients()).finish()
    }
}
