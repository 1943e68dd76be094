//! The [`Control`] handle: this node's identity, its store and read barriers.
//!
//! [`Control::with_stale_reads`] returns a handle that answers from the local copy without a barrier.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak},
};

use jiff::Timestamp;
use smr_keyspace::OBJECTS;
use smr_model::{EngineSpec, ObjectKey, canonical_json};
use smr_pki::{DataKey, DigestKey, Role};
use smr_planning::{DecryptedObject, Disclosure, ObjectSnapshot};
use smr_state::{KeyValue, Revision};
use smr_store::Store;

use crate::{Error, Manager, Registries, events::log::EventRing};

/// Identity of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Id of the node, which selects its event ring.
    pub node_id: u64,
    /// Name of the node, as recorded in events.
    pub node_name: String,
}

/// The object API. Clones share the same state.
#[derive(Clone)]
pub struct Control {
    pub(crate) inner: Arc<Inner>,
    /// Whether reads use the local copy without waiting for a read barrier.
    stale: bool,
    /// How much of a definition responses reveal.
    disclosure: Disclosure,
    /// The revision that rows are read at, if it is not the newest.
    pub(crate) pinned: Option<Revision>,
}

pub(crate) struct Inner {
    pub(crate) store: Store,
    cipher: crate::DataCipher,
    /// The time that plans use, if it is not that of the clock.
    time: Option<Timestamp>,
    pub(crate) options: Options,
    pub(crate) event_ring: EventRing,
    pub(crate) registries: OnceLock<Arc<dyn Registries>>,
    /// The relay has a handle of its own, which must not keep the store open.
    pub(crate) engines: OnceLock<Weak<dyn crate::EngineRelay>>,
    /// The node's own key for the digests of containers, if it has one.
    digest_key: OnceLock<DigestKey>,
    /// The manager, if this node is a restricted worker.
    pub(crate) manager: OnceLock<Arc<dyn Manager>>,
    pub(crate) nodes: Mutex<Option<crate::nodes::cache::NodeCache>>,
    pub(crate) withheld: tokio::sync::watch::Sender<crate::Withheld>,
    /// Cache of decoded objects by key. Most are unchanged between reads.
    object_cache: Mutex<BTreeMap<String, Arc<DecryptedObject>>>,
}

impl Control {
    /// Creates the object API over `store`, encrypting confidential values with `data_key`.
    /// Responses are masked for the viewer role; see [`Control::for_role`].
    pub fn new(store: Store, data_key: impl Into<Arc<DataKey>>, options: Options) -> Self {
        Self::with_clock(store, data_key, options, None)
    }

    /// Like [`new`](Self::new). With a `time`, plans record that in place of the clock's, as a simulation needs.
    pub fn with_clock(
        store: Store,
        data_key: impl Into<Arc<DataKey>>,
        options: Options,
        time: Option<Timestamp>,
    ) -> Self {
        let ring = EventRing::new(options.node_id);
        let inner = Inner {
            nodes: Mutex::default(),
            store,
            cipher: crate::DataCipher(data_key.into()),
            time,
            options,
            event_ring: ring,
            registries: OnceLock::new(),
            engines: OnceLock::new(),
            digest_key: OnceLock::new(),
            manager: OnceLock::new(),
            withheld: tokio::sync::watch::Sender::default(),
            object_cache: Mutex::default(),
        };
        Self { inner: Arc::new(inner), stale: false, disclosure: Disclosure::Viewer, pinned: None }
    }

    /// Returns a handle that reads rows as they were at `revision`, until that is compacted.
    #[must_use]
    pub fn at_revision(&self, revision: Revision) -> Self {
        Self { pinned: Some(revision), ..self.clone() }
    }

    /// Returns a handle that acts as another node.
    #[must_use]
    pub fn acting_as(&self, node: Options) -> Self {
        Self::new(self.store().clone(), Arc::clone(&self.inner.cipher.0), node)
    }

    /// Returns the time to record in a plan.
    pub(crate) fn now(&self) -> Timestamp {
        self.inner.time.unwrap_or_else(now)
    }

    /// Sets the key of [`fingerprint`](Self::fingerprint), in place of that of the data key. Only the
    /// first call has an effect.
    pub fn set_digest_key(&self, key: DigestKey) {
        let _ = self.inner.digest_key.set(key);
    }

    /// Returns a handle that, if `stale`, reads the local copy immediately. Such reads may lag but
    /// work without a quorum. Writes are not affected.
    #[must_use]
    pub fn with_stale_reads(&self, stale: bool) -> Self {
        Self { stale, ..self.clone() }
    }

    /// Returns a handle whose responses are masked for `role`. Node-internal reads such as
    /// [`snapshot`](crate::ObjectsHandle::snapshot) are never masked.
    #[must_use]
    pub fn for_role(&self, role: Role) -> Self {
        Self { disclosure: Disclosure::for_role(role), ..self.clone() }
    }

    /// Returns the disclosure level for responses; `reveal` discloses everything.
    pub(crate) fn disclosure(&self, reveal: bool) -> Disclosure {
        if reveal { Disclosure::Everything } else { self.disclosure }
    }

    /// Returns whether this handle serves stale reads.
    pub fn is_stale(&self) -> bool {
        self.stale
    }

    /// Returns the underlying store, for watching the tables of [`smr_keyspace`].
    pub fn store(&self) -> &Store {
        &self.inner.store
    }

    /// Returns the key that encrypts confidential values, for records other than objects.
    pub fn data_key(&self) -> &DataKey {
        &self.inner.cipher.0
    }

    /// Returns the same key, for the records of `smr-planning`.
    pub(crate) fn cipher(&self) -> &crate::DataCipher {
        &self.inner.cipher
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> u64 {
        self.inner.options.node_id
    }

    /// Returns the name of this node.
    pub fn node_name(&self) -> &str {
        &self.inner.options.node_name
    }

    /// Returns the revision of the local copy of the keyspace.
    pub fn revision(&self) -> Revision {
        self.inner.store.revision()
    }

    pub(crate) fn stored_objects(&self) -> Result<ObjectSnapshot, Error> {
        let found = self.scan(OBJECTS.query())?;
        let mut loaded = ObjectSnapshot {
            revision: found.revision,
            objects: Vec::new(),
            unreadable: Vec::new(),
        };
        let mut read = self.inner.object_cache.lock().unwrap_or_else(PoisonError::into_inner);
        let mut previous = std::mem::take(&mut *read);
        for kv in found.kvs {
            let cached = previous.remove(&kv.key).filter(|it| self.is_decoded_from(it, &kv));
            match cached.map_or_else(|| self.decode(&kv).map(Arc::new), Ok) {
                Ok(object) => {
                    loaded.objects.push(Arc::clone(&object));
                    read.insert(kv.key, object);
                }
                Err(error) => {
                    tracing::error!(
                        object.key = %kv.key,
                        error = &error as &dyn std::error::Error,
                        "failed to read object, skipping it"
                    );
                    loaded.unreadable.extend(OBJECTS.key_of(&kv));
                }
            }
        }
        Ok(loaded)
    }

    /// Returns one decrypted object from the local copy.
    pub async fn object(&self, key: &ObjectKey) -> Result<Option<DecryptedObject>, Error> {
        self.stored_object(key)
    }

    pub(crate) fn stored_object(&self, key: &ObjectKey) -> Result<Option<DecryptedObject>, Error> {
        let Some(kv) = self.raw_row(&OBJECTS.key(key))? else { return Ok(None) };
        Ok(Some(Arc::unwrap_or_clone(self.decode_cached(&kv)?)))
    }

    pub(crate) fn decode_cached(&self, kv: &KeyValue) -> Result<Arc<DecryptedObject>, Error> {
        // Decoding is faster than waiting for a scan of all objects.
        let cache = self.inner.object_cache.try_lock().ok();
        let cached = cache.and_then(|it| it.get(&kv.key).cloned());
        let cached = cached.filter(|it| self.is_decoded_from(it, kv));
        cached.map_or_else(|| self.decode(kv).map(Arc::new), Ok)
    }

    /// In a mirror, an outline becomes a full record without a new revision.
    fn is_decoded_from(&self, object: &DecryptedObject, kv: &KeyValue) -> bool {
        object.revision == kv.mod_revision && !self.is_restricted_worker()
    }

    /// Decodes and decrypts an object from a watched key.
    pub fn decode(&self, kv: &KeyValue) -> Result<DecryptedObject, Error> {
        Ok(DecryptedObject::decode(kv, self.cipher())?)
    }

    /// Returns a keyed digest of a container specification as 32 hex digits. Equal specifications
    /// have equal digests on this node, and the digest reveals nothing about their values.
    pub fn fingerprint(&self, spec: &EngineSpec) -> String {
        let text = canonical_json(spec);
        let key = self.inner.digest_key.get_or_init(|| self.data_key().digest_key());
        let mut digest = key.digest("container-spec", text.as_bytes());
        digest.truncate(32);
        digest
    }

    /// Read barrier for queries: waits until the local copy has everything committed before the
    /// call. Does nothing on a stale handle.
    pub async fn barrier(&self) -> Result<(), Error> {
        if !self.stale {
            self.inner.store.barrier().await.map_err(Error::fresh_read)?;
        }
        Ok(())
    }

    /// Read barrier before a write: always waits until the local copy has everything committed
    /// before the call.
    pub async fn strict_barrier(&self) -> Result<(), Error> {
        match self.inner.store.barrier().await {
            Ok(_) => Ok(()),
            // Nothing was proposed yet, so the outcome is not in doubt.
            Err(source @ smr_store::Error::Unknown { .. }) => Err(Error::NoQuorum { source }),
            Err(error) => Err(error.into()),
        }
    }
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Control").field("options", &self.inner.options).finish_non_exhaustive()
    }
}

/// Returns the current time.
pub fn now() -> Timestamp {
    Timestamp::now()
}
