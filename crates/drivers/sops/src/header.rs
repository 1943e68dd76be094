//! The `sops` mapping: the file's recipients, which values are encrypted, and its MAC.

use smr_values::pattern::{Pattern, PatternBudget};

use crate::{error::Error, tree::Node};

/// Key services other than `age` that SOPS supports.
const OTHER_KEY_SERVICES: [(&str, &str); 6] = [
    ("kms", "AWS KMS"),
    ("gcp_kms", "Google Cloud KMS"),
    ("azure_kv", "Azure Key Vault"),
    ("hc_vault", "HashiCorp Vault"),
    ("hckms", "Huawei Cloud KMS"),
    ("pgp", "PGP"),
];

/// The `sops` mapping.
pub(crate) struct Header<'a> {
    /// The one-based line on which it begins.
    pub(crate) line: usize,
    /// Each recipient, with the file's data key encrypted for it.
    pub(crate) encrypted_keys: Vec<(&'a str, &'a str)>,
    /// The rule that selects the encrypted values.
    pub(crate) rule: Rule,
    /// Whether unencrypted values are excluded from the MAC.
    pub(crate) mac_only_encrypted: bool,
    /// The encrypted digest of all values (the MAC).
    pub(crate) mac: &'a str,
    /// The modification time, which the MAC is bound to.
    pub(crate) last_modified: &'a str,
}

impl<'a> Header<'a> {
    /// Parses the mapping.
    pub(crate) fn read(node: &'a Node<'_>) -> Result<Self, Error> {
        let line = node.line;
        let text = |field: &'static str| {
            let text = node.get(field).and_then(Node::text).filter(|text| !text.is_empty());
            text.ok_or(Error::Header { field, line })
        };
        Ok(Self {
            line,
            encrypted_keys: sealed_keys(node)?,
            rule: Rule::read(node)?,
            mac_only_encrypted: text("mac_only_encrypted").is_ok_and(|it| it == "true"),
            mac: text("mac")?,
            last_modified: text("lastmodified")?,
        })
    }
}

fn sealed_keys<'a>(node: &'a Node<'_>) -> Result<Vec<(&'a str, &'a str)>, Error> {
    let has_entries = |field: &str| node.get(field).is_some_and(|list| !list.items().is_empty());
    let text = |item: &'a Node<'_>, field| item.get(field).and_then(Node::text).map(str::trim);
    // Recipients appear in messages, which must stay on one line.
    let name = |item| text(item, "recipient").filter(|name| !name.contains(char::is_control));
    let pair = |item| Some((name(item)?, text(item, "enc")?));
    if has_entries("age") {
        let items = node.get("age").map(Node::items).unwrap_or_default();
        let pairs: Option<Vec<_>> = items.iter().map(pair).collect();
        return pairs.ok_or(Error::Header { field: "age", line: node.line });
    }
    let services: Vec<_> = OTHER_KEY_SERVICES
        .iter()
        .filter(|(field, _)| has_entries(field))
        .map(|(_, name)| *name)
        .collect();
    Err(if !services.is_empty() {
        Error::OtherServices { services }
    } else if has_entries("key_groups") {
        Error::KeyGroups
    } else {
        Error::Header { field: "age", line: node.line }
    })
}

/// The rule that selects encrypted values by the keys on their path.
pub(crate) enum Rule {
    /// All values except those below a key with this suffix.
    AllButSuffix(String),
    /// Values below a key with this suffix.
    Suffix(String),
    /// All values except those below a matching key.
    AllButMatching(Pattern),
    /// Values below a matching key.
    Matching(Pattern),
    /// Values selected by comments. The MAC does not cover comments, so an attacker could alter
    /// them too. It is therefore no weaker to go by whether a value looks encrypted.
    Comments,
}

impl Rule {
    fn read(node: &Node<'_>) -> Result<Self, Error> {
        let pattern = |field, text: &str| {
            PatternBudget::default()
                .regex(text)
                .map_err(|_| Error::Header { field, line: node.line })
        };
        let mut found = None;
        for field in [
            "unencrypted_suffix",
            "encrypted_suffix",
            "unencrypted_regex",
            "encrypted_regex",
            "unencrypted_comment_regex",
            "encrypted_comment_regex",
        ] {
            let text = node.get(field).and_then(Node::text).unwrap_or_default();
            if text.is_empty() {
                continue;
            }
            let rule = match field {
                "unencrypted_suffix" => Self::AllButSuffix(text.to_owned()),
                "encrypted_suffix" => Self::Suffix(text.to_owned()),
                "unencrypted_regex" => Self::AllButMatching(pattern(field, text)?),
                "encrypted_regex" => Self::Matching(pattern(field, text)?),
                _ => Self::Comments,
            };
            // SOPS writes at most one rule.
            if found.replace(rule).is_some() {
                return Err(Error::Header { field, line: node.line });
            }
        }
        Ok(found.unwrap_or_else(|| Self::AllButSuffix("_unencrypted".to_owned())))
    }

    /// Returns whether a value must be encrypted. `looks_encrypted` is whether it appears to be.
    pub(crate) fn covers<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k str>,
        looks_encrypted: bool,
    ) -> bool {
        match self {
            Self::AllButSuffix(suffix) => !keys.any(|key| key.ends_with(suffix)),
            Self::Suffix(suffix) => keys.any(|key| key.ends_with(suffix)),
            Self::AllButMatching(pattern) => !keys.any(|key| pattern.is_match(key.as_bytes())),
            Self::Matching(pattern) => keys.any(|key| pattern.is_match(key.as_bytes())),
            Self::Comments => looks_encrypted,
        }
    }
}
