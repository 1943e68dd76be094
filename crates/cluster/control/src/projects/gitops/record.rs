//! Storage format of a repository's status.
//!
//! The diffs between repository and cluster contain variable values. The plain-text part of the
//! record has them masked, as shown to viewers; the unmasked changes are stored encrypted in the
//! same record.

use std::collections::BTreeMap;

use crate::DataCipher;
use serde::{Deserialize, Serialize};
use smr_keyspace::RowKey;
use smr_model::{Kind, content_fields, mask_changed_variable};
use smr_planning::Cipher as _;
use smr_planning::{Disclosure, decrypt_json};
use smr_state::KeyValue;
use smr_wire::{FieldChange, GitopsStatus};

use crate::{Error, ProjectsHandle};

/// Unmasked changes, by the index of their object in [`GitopsStatus::objects`].
type Changes = BTreeMap<usize, Vec<FieldChange>>;

#[derive(Serialize, Deserialize)]
struct StoredStatus {
    #[serde(flatten)]
    status: GitopsStatus,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<String>,
}

/// Masks variables, files and volume options in the changes, and returns the originals of the affected
/// changes.
fn mask(status: &mut GitopsStatus) -> Changes {
    let mut masked = Changes::new();
    for (index, object) in status.objects.iter_mut().enumerate() {
        let content = content_fields(object.key.kind);
        if object.key.kind != Kind::Containers && content.is_empty() {
            continue;
        }
        let unmasked = object.changes.clone();
        for change in &mut object.changes {
            let pointer = format!("/{}", change.path.replace('.', "/"));
            for value in change.old.iter_mut().chain(&mut change.new) {
                if content.iter().any(|field| pointer.starts_with(field)) {
                    *value = smr_model::MASK.into();
                }
                mask_changed_variable(&change.path, value);
            }
        }
        if unmasked != object.changes {
            masked.insert(index, unmasked);
        }
    }
    masked
}

/// Encodes a status for storage at `path`.
pub(crate) fn encode(
    path: &str,
    status: &GitopsStatus,
    cipher: &DataCipher,
) -> Result<Vec<u8>, Error> {
    let mut record = StoredStatus { status: status.clone(), sealed: None };
    let masked = mask(&mut record.status);
    if !masked.is_empty() {
        let text = serde_json::to_vec(&masked).expect("masked changes always serialize to JSON");
        record.sealed = Some(cipher.encrypt(path, &text)?);
    }
    Ok(smr_keyspace::encode(&record))
}

/// Decodes a stored status, masked according to `disclosure`.
pub(crate) fn decode(
    kv: &KeyValue,
    cipher: &DataCipher,
    disclosure: Disclosure,
) -> Result<GitopsStatus, Error> {
    let StoredStatus { mut status, sealed } = smr_keyspace::decode(kv)?;
    if disclosure == Disclosure::Viewer {
        // Older versions stored the values unmasked.
        mask(&mut status);
        return Ok(status);
    }
    let Some(sealed) = sealed else { return Ok(status) };
    let changes: Changes = decrypt_json(&RowKey::listed(kv), &sealed, cipher)?;
    for (index, changes) in changes {
        if let Some(object) = status.objects.get_mut(index) {
            object.changes = changes;
        }
    }
    Ok(status)
}

impl ProjectsHandle<'_> {
    /// Returns the record with its variables encrypted, if an older version stored them in plain
    /// text.
    pub(crate) fn encrypted_gitops_status(self, kv: &KeyValue) -> Result<Option<Vec<u8>>, Error> {
        let StoredStatus { mut status, .. } = smr_keyspace::decode(kv)?;
        if mask(&mut status).is_empty() {
            return Ok(None);
        }

        let status = decode(kv, self.control.cipher(), Disclosure::Everything)?;
        encode(&RowKey::listed(kv), &status, self.control.cipher()).map(Some)
    }
}
