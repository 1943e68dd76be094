//! Gets and lists objects, and takes the requests to delete them.

use smr_keyspace::OBJECTS;
use smr_model::{Kind, Meta, ObjectKey, Owner};
use smr_planning::{Actor, ObjectSnapshot, StoredRecord};
use smr_wire::{DeleteResponse, Object, ObjectList, ObjectQuery};

use crate::{Error, ObjectsHandle, Selector, error::kind_parameter, objects::documents::Documents};

impl ObjectsHandle<'_> {
    /// Returns the object whose container has this `engineName`, from the local copy.
    pub fn object_with_container_name(self, name: &str) -> Result<Option<ObjectKey>, Error> {
        Ok(self.control.planner().object_with_container_name(name)?)
    }

    /// Returns all objects, decrypted and in key order, with the revision of the read.
    ///
    /// For agents. Reads the local copy, which may lag behind the cluster but never behind what
    /// this node has already observed. An unreadable object is logged and listed by key, so that
    /// one damaged record does not block the others.
    pub async fn snapshot(self) -> Result<ObjectSnapshot, Error> {
        self.control.stored_objects()
    }

    /// Returns one object. Confidential values are masked unless `reveal` is set, which the
    /// frontend must authorize.
    pub async fn get(self, key: &ObjectKey, reveal: bool) -> Result<Object, Error> {
        self.control.barrier().await?;
        let path = OBJECTS.key(key);
        let kv =
            self.control.raw_row(&path)?.ok_or_else(|| Error::NoObject { key: key.clone() })?;
        let disclosure = self.control.disclosure(reveal);
        let record = StoredRecord::decode(&kv)?;
        let mut object = record.into_object(key.clone(), &kv, self.control.cipher(), disclosure)?;
        object.service_addresses = self.control.planner().service_addresses_of(key)?;
        Ok(object)
    }

    /// Lists objects in key order. Confidential values are masked unless `reveal` is set, which the
    /// frontend must authorize.
    pub async fn list(self, query: &ObjectQuery) -> Result<ObjectList, Error> {
        let kind = kind_parameter(query.kind.as_deref())?;
        let selector = Selector::parse(query.selector.as_deref().unwrap_or_default())?;
        self.control.barrier().await?;
        let group = query.group.as_deref();
        let found =
            self.control.scan(OBJECTS.selecting(query.prefix.as_deref(), kind, group).query())?;
        let disclosure = self.control.disclosure(query.reveal);
        let mut items = Vec::with_capacity(found.kvs.len());
        for kv in &found.kvs {
            let Some(key) = OBJECTS.key_of(kv) else { continue };
            if kind.is_some_and(|kind| kind != key.kind)
                || group.is_some_and(|group| group != key.group)
                || query.prefix.as_ref().is_some_and(|prefix| *prefix != key.prefix)
            {
                continue;
            }
            let mut record = StoredRecord::decode(kv)?;
            if !selector.is_empty() && !selector.matches(&labels(&record)) {
                continue;
            }
            if query.names {
                record.drop_definition();
            }
            items.push(record.into_object(key, kv, self.control.cipher(), disclosure)?);
        }
        Ok(ObjectList { revision: found.revision, stale: self.control.is_stale(), items })
    }

    /// Deletes one object.
    pub async fn delete(
        self,
        key: &ObjectKey,
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<DeleteResponse, Error> {
        let done = self.propose_delete(vec![key.clone()], owner, actor).await?;
        if done.deleted.is_empty() {
            return Err(Error::NoObject { key: key.clone() });
        }
        Ok(DeleteResponse { missing: Vec::new(), ..done.response() })
    }

    /// Deletes the objects named in YAML or JSON documents. The documents are parsed as by `apply`,
    /// but only their keys are used. Volumes stay, because removing them would delete their data.
    pub async fn remove(
        self,
        body: &str,
        source: &str,
        actor: &Actor,
    ) -> Result<DeleteResponse, Error> {
        let Documents { definitions, .. } = Documents::read_encrypted(body, source)?;
        let keys = definitions.iter().map(|definition| definition.key());
        let (volumes, keys): (Vec<_>, _) = keys.partition(|key| key.kind == Kind::Volume);
        let mut done = self
            .delete_all(self.control.planner().with_pending_orphans(keys)?, None, actor)
            .await?;

        for key in volumes {
            let exists = self.control.has_row(&OBJECTS.key(&key))?;
            if exists { &mut done.kept } else { &mut done.missing }.push(key);
        }
        Ok(done)
    }

    /// Deletes objects; those that do not exist are listed as missing.
    pub async fn delete_all(
        self,
        keys: Vec<ObjectKey>,
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<DeleteResponse, Error> {
        let done = self.propose_delete(keys, owner, actor).await?;
        Ok(done.response())
    }
}

fn labels(record: &StoredRecord) -> std::collections::BTreeMap<String, String> {
    let meta = record.definition.get("meta").cloned();
    meta.and_then(|meta| serde_json::from_value::<Meta>(meta).ok()).unwrap_or_default().labels
}
