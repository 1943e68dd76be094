//! The archives that a client copied into a container before its first start.
//!
//! Compose delivers configs and secrets this way, so the container needs them to run. The archives
//! are stored encrypted until the object is deleted, and copied into each replacement container.

use smr_keyspace::{KEPT_FILES, OBJECTS, RowKey, service_of};
use smr_model::ObjectKey;
use smr_pki::ExposeSecret as _;
use smr_planning::DecryptedObject;
use smr_state::KeyValue;

use crate::{Error, ReplicasHandle};

/// The maximum total size of the archives of one container.
pub const MAX_KEPT_FILES_BYTES: usize = 1 << 20;

/// The maximum number of archives of one container.
const MAX_ARCHIVES: usize = 100;

/// One request to unpack an archive.
pub struct KeptArchive {
    /// The encoded query string of the engine's `archive` endpoint.
    pub query: String,
    /// The tar archive.
    pub bytes: Vec<u8>,
}

impl ReplicasHandle<'_> {
    /// Stores an archive for an object. Returns `false` if that would exceed the limits.
    pub async fn keep_files(
        self,
        object: &DecryptedObject,
        archive: &KeptArchive,
    ) -> Result<bool, Error> {
        let key = object.key();
        let service = service_of(&key).ok_or_else(|| Error::NoObject { key: key.clone() })?;
        let archives = KEPT_FILES.under(service);
        let plain = [archive.query.as_bytes(), b"\n", &archive.bytes].concat();
        self.control
            .update(&key.to_string(), async |tx| {
                let current = self.control.object(&key).await?.filter(|it| it.uid == object.uid);
                let current = current.ok_or_else(|| Error::NoObject { key: key.clone() })?;
                let stored = self.control.scan(archives.query())?;
                let mut size = plain.len();
                for kv in &stored.kvs {
                    let KeptArchive { query, bytes } = self.decrypt_archive(kv)?;
                    size += query.len() + bytes.len();
                }
                if size > MAX_KEPT_FILES_BYTES || stored.kvs.len() >= MAX_ARCHIVES {
                    return Ok(false);
                }
                let path = KEPT_FILES.key((service, stored.kvs.len() as u64));
                let encrypted = self.control.data_key().encrypt(&path, &plain);
                let encrypted = encrypted
                    .map_err(|source| Error::Encryption { key: path.to_string(), source })?;
                tx.require(archives.unchanged_since(stored.revision));
                // Fail if the object was deleted in the meantime. Otherwise, the orphaned files would be
                // copied into a later container with the same name.
                tx.require(OBJECTS.key(&key).unchanged(current.revision));
                tx.push(path.put_raw(encrypted));
                Ok(true)
            })
            .await
    }

    /// Returns the archives of an object, oldest first, from the local copy.
    pub fn kept_files(self, key: &ObjectKey) -> Result<Vec<KeptArchive>, Error> {
        let Some(service) = service_of(key) else { return Ok(Vec::new()) };
        self.control
            .scan(KEPT_FILES.under(service).query())?
            .kvs
            .iter()
            .map(|kv| self.decrypt_archive(kv))
            .collect()
    }

    fn decrypt_archive(self, kv: &KeyValue) -> Result<KeptArchive, Error> {
        let path = RowKey::listed(kv);
        let plain = self.control.data_key().decrypt(&path, &String::from_utf8_lossy(&kv.value));
        let plain = plain.map_err(|source| Error::Encryption { key: path.into(), source })?;
        let mut parts = plain.expose_secret().splitn(2, |byte| *byte == b'\n');
        let query = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
        Ok(KeptArchive { query, bytes: parts.next().unwrap_or_default().to_vec() })
    }
}
