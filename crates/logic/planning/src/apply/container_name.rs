//! Keeps the `engineName` of `containers` objects unique in the cluster.
//!
//! A name is reserved by a key that is written together with the object, so that only one of two
//! concurrent requests succeeds. A reservation is valid only while its holder still has the name.

use std::collections::BTreeMap;

use smr_keyspace::{NAMES, OBJECTS, Raw, RowKey};
use smr_model::{Definition, Kind, ObjectKey, Spec};
use smr_state::KeyValue;

use crate::{Error, Planner, TxnPart};

fn container_name(definition: &Definition) -> Option<&str> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    Some(spec.engine_name.as_str()).filter(|name| !name.is_empty())
}

/// Returns the key that reserves a name. The `=` prefix avoids collisions with the keys that
/// reserve `<group>-<name>`.
fn reservation(name: &str) -> RowKey<Raw> {
    NAMES.key((Kind::Containers, format!("={name}")))
}

/// Returns the object that a row of [`NAMES`] names.
pub(crate) fn holder(kv: &KeyValue) -> Option<ObjectKey> {
    OBJECTS.parse(std::str::from_utf8(&kv.value).ok()?)
}

fn taken(key: ObjectKey, other: ObjectKey) -> Error {
    Error::NameTaken { key: Box::new(key), other: Box::new(other) }
}

/// Rejects a request in which two objects have the same name. Their reservations would not
/// conflict, because they are written in the same transaction.
pub(crate) fn check_distinct(definitions: &[Definition]) -> Result<(), Error> {
    let mut seen = BTreeMap::new();
    for definition in definitions {
        let Some(name) = container_name(definition) else { continue };
        if let Some(other) = seen.insert(name, definition) {
            return Err(taken(definition.key(), other.key()));
        }
    }
    Ok(())
}

impl Planner<'_> {
    /// Returns the object whose container has this `engineName`, from the local copy.
    pub fn object_with_container_name(&self, name: &str) -> Result<Option<ObjectKey>, Error> {
        let reserved = self.raw_row(&reservation(name))?;
        let Some(key) = reserved.as_ref().and_then(holder) else { return Ok(None) };
        let Some(kv) = self.raw_row(&OBJECTS.key(&key))? else { return Ok(None) };
        // An unreadable object may still have the name.
        let has_name =
            self.decode(&kv).ok().is_none_or(|it| container_name(&it.definition) == Some(name));
        Ok(has_name.then_some(key))
    }

    /// Adds operations to `part` that reserve the definition's name and release the name of
    /// `before`.
    pub(crate) fn reserve_container_name(
        &self,
        definition: &Definition,
        before: Option<&KeyValue>,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        let (key, name) = (definition.key(), container_name(definition));
        if let Some(before) = before {
            self.release_container_name(before, name, part)?;
        }
        let Some(name) = name else { return Ok(()) };
        // Read the revision before the holder, so that a concurrent reservation fails the compare.
        let seen = self.revision_of(&reservation(name))?;
        let other = match self.object_with_container_name(name)? {
            Some(holder) if holder == key => return Ok(()),
            Some(holder) => Some(holder),
            None => self.object_with_replica_name(name)?.filter(|other| *other != key),
        };
        if let Some(other) = other {
            return Err(taken(key, other));
        }
        part.compares.push(reservation(name).unchanged(seen));
        part.add([reservation(name).put_raw(OBJECTS.path(&key))]);
        Ok(())
    }

    /// Adds an operation to `part` that releases a stored object's name, unless it equals `kept`.
    pub(crate) fn release_container_name(
        &self,
        stored: &KeyValue,
        kept: Option<&str>,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        let Ok(object) = self.decode(stored) else { return Ok(()) };
        let name = container_name(&object.definition).filter(|name| Some(*name) != kept);
        if let Some(path) = name.map(reservation)
            && self.raw_row(&path)?.is_some_and(|kv| kv.value == stored.key.as_bytes())
        {
            part.add([path.delete()]);
        }
        Ok(())
    }

    /// Returns the object whose replica names (`<group>-<name>-<index>`) could collide with `name`.
    fn object_with_replica_name(&self, name: &str) -> Result<Option<ObjectKey>, Error> {
        let parts = name.rsplit_once('-').filter(|(_, index)| index.parse::<u32>().is_ok());
        let Some((prefix, _)) = parts else { return Ok(None) };
        let reserved = self.raw_row(&NAMES.key((Kind::Containers, prefix)))?;
        let Some(key) = reserved.as_ref().and_then(holder) else { return Ok(None) };
        Ok(self.raw_row(&OBJECTS.key(&key))?.map(|_| key))
    }
}
