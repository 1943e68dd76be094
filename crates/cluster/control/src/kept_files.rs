//! The archives that a client copied into a container before its first start.
//!
//! Compose delivers configs and secrets this way, so the container needs them to run. The archives
//! are stored encrypted until the object is deleted, and copied into each replacement container.

use smr_model::ObjectKey;
use smr_pki::ExposeSecret as _;
use smr_state::{KeyValue, Op, Txn};

use crate::{
    Control, DecryptedObject, Error,
    cluster::{prefix_unchanged, unchanged},
    keyspace,
};

/// The maximum total size of the archives of one container.
pub const MAX_KEPT_FILES_BYTES: usize = 1 << 20;
/// The maximum number of archives of one container.
const MAX_ARCHIVES: usize = 100;
/// The maximum number of attempts when another client changes the same container concurrently.
const MAX_ATTEMPTS: usize = 8;

/// One request to unpack an archive.
pub struct KeptArchive {
    /// The encoded query string of the engine's `archive` endpoint.
    pub query: String,
    /// The tar archive.
    pub bytes: Vec<u8>,
}

/// Returns the key prefix of an object's archives. Each key ends with a sequence number.
pub(crate) fn prefix(key: &ObjectKey) -> String {
    format!("/smr/put/{}/{}/", key.group, key.name)
}

impl Control {
    /// Stores an archive for an object. Returns `false` if that would exceed the limits.
    pub async fn keep_files(
        &self,
        object: &DecryptedObject,
        archive: &KeptArchive,
    ) -> Result<bool, Error> {
        let (key, store) = (object.key(), self.store());
        let (prefix, object_path) = (prefix(&key), keyspace::object(&key));
        let plain = [archive.query.as_bytes(), b"\n", &archive.bytes].concat();
        for _ in 0..MAX_ATTEMPTS {
            self.strict_barrier().await?;
            let current = self.object(&key).await?.filter(|it| it.uid == object.uid);
            let current = current.ok_or_else(|| Error::NoObject { key: key.clone() })?;
            let stored = store.list(&prefix)?;
            let mut size = plain.len();
            for kv in &stored.kvs {
                let KeptArchive { query, bytes } = self.decrypt_archive(kv)?;
                size += query.len() + bytes.len();
            }
            if size > MAX_KEPT_FILES_BYTES || stored.kvs.len() >= MAX_ARCHIVES {
                return Ok(false);
            }
            let path = format!("{prefix}{:03}", stored.kvs.len());
            let encrypted = self.data_key().encrypt(&path, &plain);
            let encrypted =
                encrypted.map_err(|source| Error::Encryption { key: path.clone(), source })?;
            let txn = Txn::new()
                .when(prefix_unchanged(&prefix, stored.revision))
                // Fail if the object was deleted in the meantime. Otherwise, the orphaned files
                // would be copied into a later container with the same name.
                .when(unchanged(object_path.clone(), current.revision))
                .then(Op::put(path, encrypted));
            if store.txn(txn).await?.succeeded {
                return Ok(true);
            }
        }
        Err(Error::Contended { key: key.to_string() })
    }

    /// Returns the archives of an object, oldest first, from the local copy.
    pub fn kept_files(&self, key: &ObjectKey) -> Result<Vec<KeptArchive>, Error> {
        self.store().list(&prefix(key))?.kvs.iter().map(|kv| self.decrypt_archive(kv)).collect()
    }

    fn decrypt_archive(&self, kv: &KeyValue) -> Result<KeptArchive, Error> {
        let plain = self.data_key().decrypt(&kv.key, &String::from_utf8_lossy(&kv.value));
        let plain = plain.map_err(|source| Error::Encryption { key: kv.key.clone(), source })?;
        let mut parts = plain.expose_secret().splitn(2, |byte| *byte == b'\n');
        let query = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
        Ok(KeptArchive { query, bytes: parts.next().unwrap_or_default().to_vec() })
    }
}
