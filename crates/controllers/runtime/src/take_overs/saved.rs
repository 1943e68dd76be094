//! What a node must know about take-overs without a quorum, by their names, in a file of its data directory.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Serialize, de::DeserializeOwned};

pub(super) struct Saved<T> {
    file: PathBuf,
    entries: BTreeMap<String, T>,
}

impl<T: Clone + PartialEq + Serialize + DeserializeOwned> Saved<T> {
    pub(super) fn load(file: PathBuf) -> Result<Self, String> {
        let entries = match smr_pki::read_private(&file).map_err(|error| error.to_string())? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                format!(
                    "`{}` is damaged: {error}; delete it once the cluster has a quorum",
                    file.display()
                )
            })?,
            None => BTreeMap::new(),
        };
        Ok(Self { file, entries })
    }

    pub(super) fn entries(&self) -> &BTreeMap<String, T> {
        &self.entries
    }

    /// Replaces or removes an entry. Nothing changes if the file cannot be written.
    pub(super) fn set(&mut self, name: &str, entry: Option<T>) -> Result<(), String> {
        if self.entries.get(name) == entry.as_ref() {
            return Ok(());
        }

        let mut changed = self.entries.clone();
        changed.remove(name);
        changed.extend(entry.map(|entry| (name.to_owned(), entry)));

        let text = serde_json::to_vec(&changed).map_err(|error| error.to_string())?;
        smr_pki::write_private(&self.file, &text).map_err(|error| error.to_string())?;
        self.entries = changed;
        Ok(())
    }
}
