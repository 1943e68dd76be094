//! Warns when a change mounts something else where a replica has its data, or renames a service whose
//! volumes are named after it. The container would start without that data, and look healthy.

use std::collections::BTreeSet;

use smr_model::{
    Definition, LocatedVolume, ObjectKey, Spec, VolumeOrigin, is_same_path,
    spec::{ContainersSpec, Volume, VolumeType},
};
use smr_wire::{ApplyAction, ApplyResult, Warning};

use crate::{Error, Planner};

impl Planner<'_> {
    /// Returns a warning for each mount with data to which the definitions give another source.
    pub(crate) fn replaced_mount_warnings(
        &self,
        definitions: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let (mut messages, mut locations) = (BTreeSet::new(), None);
        for definition in definitions {
            let (Spec::Containers(wanted, _), key) = (&definition.spec, definition.key()) else {
                continue;
            };
            if wanted.volumes.is_empty() && wanted.tmpfs.is_empty() {
                continue;
            }
            let stored = self.stored_object(&key).ok().flatten().map(|it| it.definition.spec);
            let Some(Spec::Containers(stored, _)) = stored else { continue };
            if stored.volumes == wanted.volumes && stored.tmpfs == wanted.tmpfs {
                continue;
            }
            if locations.is_none() {
                locations = Some(self.replica_volumes()?);
            }
            let nodes = self.node_names()?;
            let own = locations.iter().flatten().filter(|(replica, _)| replica.object() == key);
            for data in own.flat_map(|(_, it)| &it.volumes) {
                let Some(new) = replacement(data, &stored, wanted) else { continue };
                messages.insert(format!(
                    "`{}` now mounts `{}` at `{}`; smr copies nothing there from `{}` on {}, which it used before; \
                     to use that again, restore the previous mount",
                    key.short(),
                    new.replace("(( .index ))", "N"),
                    data.mount_point,
                    data.source,
                    nodes.get(&data.node).map_or("its node", String::as_str),
                ));
            }
        }
        Ok(messages.into_iter().map(|message| Warning { message }).collect())
    }

    /// Returns a warning for each volume of the `left` services that those which an apply has created
    /// cannot find, in case one of them is its successor. `unstored` are the definitions that it has yet to write.
    pub fn left_data_warnings<'a>(
        &self,
        left: &[ObjectKey],
        results: impl Iterator<Item = &'a ApplyResult>,
        unstored: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let created = results.filter(|result| {
            result.action == ApplyAction::Created && result.key.kind == smr_model::Kind::Containers
        });
        let groups: BTreeSet<_> = created.map(|result| &result.key.group).collect();
        let mut warnings = Vec::new();
        if left.is_empty() || groups.is_empty() {
            return Ok(warnings);
        }
        let (nodes, stored) = (self.node_names()?, self.stored_objects()?.objects);
        let replaced: BTreeSet<_> =
            unstored.iter().map(Definition::key).chain(left.to_vec()).collect();
        let kept =
            stored.iter().map(|it| &it.definition).filter(|it| !replaced.contains(&it.key()));
        let mounted_by_name: BTreeSet<&str> = kept
            .chain(unstored)
            .flat_map(|it| match &it.spec {
                Spec::Containers(spec, _) => spec.volumes.as_slice(),
                _ => &[],
            })
            .map(|mount| mount.name.as_str())
            .collect();

        for (replica, known) in self.replica_volumes()? {
            let is_out_of_reach = |data: &&LocatedVolume| match data.kind {
                _ if mounted_by_name.contains(data.source.as_str()) => false,
                VolumeOrigin::Image => true,
                VolumeOrigin::Volume => {
                    data.name.contains("((") || !groups.contains(&replica.group)
                }
                VolumeOrigin::Bind => false,
            };
            let volumes = known.volumes.iter().filter(|_| left.contains(&replica.object()));
            for data in volumes.filter(is_out_of_reach) {
                let message = format!(
                    "what `{}` had at `{}` stays in `{}` on {}; under another name it starts without that data, \
                     so if this is a rename, restore the previous name",
                    replica.object().short(),
                    data.mount_point,
                    data.source,
                    nodes.get(&data.node).map_or("its node", String::as_str),
                );
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
    }
}

/// Returns the source of `wanted` that takes the place of `data`, if `stored` still used that.
fn replacement(
    data: &LocatedVolume,
    stored: &ContainersSpec,
    wanted: &ContainersSpec,
) -> Option<String> {
    let is_there = |it: &&Volume| is_same_path(&it.mount_point, &data.mount_point);
    let has_data = |it: &Volume| {
        let is_original = !it.host_path.is_empty() && is_same_path(&it.host_path, &data.source);
        is_original || source(it) == data.source || source(it) == data.name
    };
    let before = stored.volumes.iter().find(is_there);
    let was_used = before.map_or(data.kind == VolumeOrigin::Image, has_data);
    if !was_used {
        return None;
    }

    let Some(new) = wanted.volumes.iter().find(is_there) else {
        let is_tmpfs = wanted.tmpfs.keys().any(|path| is_same_path(path, &data.mount_point));
        return is_tmpfs.then(|| "tmpfs".to_owned());
    };
    let is_same = has_data(new) && before.is_none_or(|it| it.subdirectory == new.subdirectory);
    (!is_same).then(|| match &*new.subdirectory {
        "" => source(new).to_owned(),
        subdirectory => format!("{}/{subdirectory}", source(new)),
    })
}

fn source(mount: &Volume) -> &str {
    match mount.kind {
        VolumeType::Bind => &mount.host_path,
        VolumeType::Tmpfs => "tmpfs",
        VolumeType::Volume | VolumeType::Files => &mount.name,
    }
}
