//! The names that objects have in the engine, which must be unique across groups.

use std::collections::BTreeMap;

use smr_keyspace::{NAMES, OBJECTS};
use smr_model::{Definition, Kind, ObjectKey, annotations::DOCKER_ID};
use smr_state::{Compare, Op};

use crate::{Error, Planner, apply::container_name::holder};

impl Planner<'_> {
    /// Reserves the object's engine name in the same transaction, so that no other object can take
    /// it.
    pub(crate) fn reserve_engine_name(
        &self,
        key: &ObjectKey,
        path: &str,
        ops: &mut Vec<Op>,
    ) -> Result<Option<Compare>, Error> {
        let Some((kind, name)) = engine_name(key) else { return Ok(None) };
        let reserved = NAMES.key((kind, &name));
        let kv = self.raw_row(&reserved)?;
        if let Some(kv) = &kv {
            match holder(kv) {
                Some(other) if other == *key => return Ok(None),
                // A reservation counts only while its object exists. Stale ones can remain, for
                // example after a manual restore.
                Some(other) if self.has_row(&OBJECTS.key(&other))? => {
                    let key = Box::new(key.clone());
                    return Err(Error::NameTaken { key, other: Box::new(other) });
                }
                _ => {}
            }
        }
        let seen = kv.map_or(0, |kv| kv.mod_revision);
        ops.push(reserved.put_raw(path));
        Ok(Some(reserved.unchanged(seen)))
    }

    /// Maps engine names to objects, covering stored objects and those in the request.
    pub(crate) fn engine_names(
        &self,
        definitions: &[Definition],
    ) -> Result<BTreeMap<(Kind, String), ObjectKey>, Error> {
        let mut names = BTreeMap::new();
        // Older versions stored objects without reserving their names, so those need a scan. A name
        // derived from a random id cannot collide with them, so `docker run` skips it.
        let is_named_by_id = |it: &Definition| {
            it.kind() == Kind::Containers && it.meta.annotations.contains_key(DOCKER_ID)
        };
        let wanted = definitions.iter().filter(|it| !is_named_by_id(it));
        let wanted: Vec<ObjectKey> = wanted.map(Definition::key).collect();
        let fresh = wanted
            .iter()
            .filter(|key| engine_name(key).is_some())
            .any(|key| !self.has_row(&OBJECTS.key(key)).unwrap_or(false));
        if !fresh {
            return Ok(names);
        }
        for key in self.keys(&OBJECTS)?.into_iter().chain(wanted) {
            if let Some(name) = engine_name(&key) {
                names.entry(name).or_insert(key);
            }
        }
        Ok(names)
    }
}

/// Returns the object's name in the engine, for kinds where it must be unique.
pub(crate) fn engine_name(key: &ObjectKey) -> Option<(Kind, String)> {
    let name = match key.kind {
        Kind::Containers | Kind::Volume => format!("{}-{}", key.group, key.name),
        Kind::Network => key.name.clone(),
        _ => return None,
    };
    Some((key.kind, name))
}
