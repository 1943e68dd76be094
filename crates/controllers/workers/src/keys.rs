//! The keys with which a manager encrypts the confidential values for one worker.

use serde_json::Value;
use smr_keyspace::{HISTORY, OBJECTS};
use smr_model::{Kind, confidential};
use smr_pki::{DataKey, PkiError};
use smr_state::KeyValue;

/// A worker's own keys. They open nothing but its mirror.
#[derive(Debug)]
pub struct MirrorKeys {
    /// For variables, which the engine stores on disk anyway.
    pub variables: DataKey,
    /// For secrets, credentials and the keys of routes. It need not survive a reboot.
    pub secrets: DataKey,
}

impl MirrorKeys {
    /// Returns one key that decrypts the whole mirror.
    ///
    /// # Errors
    /// None in practice: the result is in no file.
    pub fn combined(&self) -> Result<DataKey, PkiError> {
        let both = DataKey::from_join(&self.variables.expose_for_join())?;
        both.merge(&self.secrets)?;
        Ok(both)
    }

    pub(crate) fn expose(&self) -> (String, String) {
        (self.variables.expose_for_join().to_string(), self.secrets.expose_for_join().to_string())
    }

    pub(crate) fn parse((variables, secrets): &(String, String)) -> Result<Self, PkiError> {
        Ok(Self {
            variables: DataKey::from_join(variables)?,
            secrets: DataKey::from_join(secrets)?,
        })
    }

    /// Returns the key for a row.
    pub(crate) fn for_row(&self, kv: &KeyValue) -> &DataKey {
        let object = OBJECTS.key_of(kv).or_else(|| Some(HISTORY.key_of(kv)?.0));
        let has_credentials = || {
            let record: Value = serde_json::from_slice(&kv.value).unwrap_or_default();
            confidential(Kind::Containers)
                .iter()
                .any(|it| record["definition"].pointer(it).is_some())
        };
        match object.map(|it| it.kind) {
            Some(Kind::Containers) if has_credentials() => &self.secrets,
            Some(Kind::Containers | Kind::Configuration | Kind::Resource | Kind::Volume) => {
                &self.variables
            }
            None if crate::reencryption::is_file_record(&kv.key) => &self.variables,
            _ => &self.secrets,
        }
    }
}
