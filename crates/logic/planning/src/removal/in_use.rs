//! Protects networks, volumes and the credentials of routes from deletion while containers use them.

use std::collections::BTreeMap;

use smr_keyspace::OBJECTS;
use smr_model::{
    Definition, Kind, ObjectKey, Spec, docker_names,
    spec::{ContainersSpec, VolumeType},
};
use smr_state::{Compare, KeyValue};

use crate::{Error, Planner, credentials::route_credentials};

/// The name in the engine of each `volume` object.
type VolumeNames = BTreeMap<ObjectKey, String>;

impl Planner<'_> {
    /// Rejects deleting objects that remaining containers need. Returns a compare that fails if any
    /// object is written after this check, or `None` if no object of such a kind is being deleted.
    pub(crate) fn check_unused(&self, deleting: &[ObjectKey]) -> Result<Option<Compare>, Error> {
        let is_needed = |key: &&ObjectKey| {
            matches!(
                key.kind,
                Kind::Network | Kind::Volume | Kind::Certkey | Kind::Httpauth | Kind::Backuptarget
            )
        };
        let mut users: BTreeMap<&ObjectKey, Vec<ObjectKey>> =
            deleting.iter().filter(is_needed).map(|key| (key, Vec::new())).collect();
        if users.is_empty() {
            return Ok(None);
        }
        let found = self.scan(OBJECTS.query())?;
        let volumes: VolumeNames = found.kvs.iter().filter_map(|kv| self.volume_name(kv)).collect();

        for kv in &found.kvs {
            let Some(key) = OBJECTS.key_of(kv) else { continue };
            if key.kind != Kind::Containers || deleting.contains(&key) {
                continue;
            }
            // The agent ignores unreadable objects too.
            let Ok(object) = self.decode(kv) else { continue };
            let live = self.live_generations(&object)?;
            for (wanted, users) in &mut users {
                // A rollback recreates a network, but neither data nor a password. Those must stay
                // until no replica of an earlier generation can need them.
                let needed = if matches!(wanted.kind, Kind::Network | Kind::Backuptarget) {
                    &live[..1]
                } else {
                    &live[..]
                };
                if needed.iter().any(|it| uses(&it.definition, wanted, &volumes)) {
                    users.push(key.clone());
                }
            }
        }
        let used: Vec<(ObjectKey, Vec<ObjectKey>)> = users
            .into_iter()
            .filter(|(_, users)| !users.is_empty())
            .map(|(key, users)| (key.clone(), users))
            .collect();
        if !used.is_empty() {
            return Err(Error::InUse { used });
        }
        Ok(Some(OBJECTS.unchanged_since(found.revision)))
    }

    /// Returns the key of a `volume` object with its name in the engine.
    fn volume_name(&self, row: &KeyValue) -> Option<(ObjectKey, String)> {
        let key = OBJECTS.key_of(row).filter(|key| key.kind == Kind::Volume)?;
        let name = match self.decode(row).map(|it| it.definition.spec) {
            Ok(Spec::Volume(spec)) => spec.name_on_engine(&key.group, &key.name),
            _ => format!("{}-{}", key.group, key.name),
        };
        Some((key, name))
    }

    /// Leaves out the orphans that services of the same owner still use, as in a rollout that has not
    /// ended. A later apply removes them.
    pub fn without_needed(
        &self,
        orphans: &[ObjectKey],
        owner: Option<&smr_model::Owner>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let has_same_owner = |user: &ObjectKey| {
            let stored = self.stored_object(user).ok().flatten();
            stored.is_some_and(|stored| stored.definition.meta.owner.as_ref() == owner)
        };
        let used = self.objects_in_use(orphans)?;
        let needed: Vec<_> = used
            .iter()
            .filter(|(_, users)| users.iter().all(has_same_owner))
            .map(|it| &it.0)
            .collect();

        Ok(orphans.iter().filter(|key| !needed.contains(key)).cloned().collect())
    }

    /// Returns those of `keys` that cannot be deleted now, each with the objects that use it.
    pub fn objects_in_use(
        &self,
        keys: &[ObjectKey],
    ) -> Result<Vec<(ObjectKey, Vec<ObjectKey>)>, Error> {
        match self.check_unused(keys) {
            Err(Error::InUse { used }) => Ok(used),
            checked => checked.map(|_| Vec::new()),
        }
    }
}

/// Returns whether the definition's containers use the object, resolving names as
/// rendering does.
fn uses(definition: &Definition, wanted: &ObjectKey, volumes: &VolumeNames) -> bool {
    let Spec::Containers(spec, init) = &definition.spec else { return false };
    let group = &definition.meta.group;
    [Some(spec), init.as_ref()].into_iter().flatten().any(|spec| match wanted.kind {
        Kind::Volume => mounts(spec, group, wanted, volumes),
        Kind::Certkey | Kind::Httpauth => route_credentials(definition).contains(wanted),
        Kind::Backuptarget => spec.backup_target().as_ref() == Some(wanted),
        _ => joins(spec, wanted),
    })
}

fn mounts(spec: &ContainersSpec, group: &str, wanted: &ObjectKey, volumes: &VolumeNames) -> bool {
    spec.volumes.iter().filter(|volume| volume.kind == VolumeType::Volume).any(|volume| {
        let bare = volume.name.strip_prefix(&format!("{group}-")).unwrap_or(&volume.name);
        let object = [volume.name.as_str(), bare]
            .into_iter()
            .map(|name| ObjectKey::new(Kind::Volume, group, name))
            .find(|key| !volume.exact_name && volumes.contains_key(key));
        match object {
            Some(object) => object == *wanted,
            // Otherwise match by engine name, which works across groups.
            None => {
                volumes.get(wanted) == Some(&volume.name)
                    || volume.name == format!("{}-{}", wanted.group, wanted.name)
                    || docker_names::volume_key(&volume.name) == *wanted
            }
        }
    })
}

fn joins(spec: &ContainersSpec, wanted: &ObjectKey) -> bool {
    !matches!(spec.network_mode.as_str(), "host" | "none")
        && spec.networks.iter().filter(|network| network.name != "bridge").any(|network| {
            network.name == wanted.name
                && (network.group.is_empty() || network.group == wanted.group)
        })
}
