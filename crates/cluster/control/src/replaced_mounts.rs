//! Warns when a change mounts something else where a replica has its data. The container would
//! start without it, and look healthy.

use std::collections::BTreeSet;

use smr_model::{
    Definition, LocatedVolume, Spec, VolumeOrigin, is_same_path,
    spec::{ContainersSpec, Volume, VolumeType},
};
use smr_wire::Warning;

use crate::{Control, Error};

impl Control {
    /// Returns a warning for each mount with data to which the definitions give another source.
    pub async fn replaced_mount_warnings(
        &self,
        definitions: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let (mut messages, mut locations) = (BTreeSet::new(), None);
        for definition in definitions {
            let (Spec::Containers(wanted, _), key) = (&definition.spec, definition.key()) else {
                continue;
            };
            if wanted.volumes.is_empty() {
                continue;
            }
            let stored = self.object(&key).await.ok().flatten().map(|it| it.definition.spec);
            let Some(Spec::Containers(stored, _)) = stored else { continue };
            if stored.volumes == wanted.volumes {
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
                    "`{}` now mounts `{}` at `{}`; the data that it had there stays in `{}` on {}, and is not copied; \
                     to use it again, restore the previous mount",
                    key.short(),
                    source(new),
                    data.mount_point,
                    data.source,
                    nodes.get(&data.node).map_or("its node", String::as_str),
                ));
            }
        }
        Ok(messages.into_iter().map(|message| Warning { message }).collect())
    }
}

/// Returns the mount of `wanted` that takes the place of `data`, if `stored` still used that.
fn replacement<'a>(
    data: &LocatedVolume,
    stored: &ContainersSpec,
    wanted: &'a ContainersSpec,
) -> Option<&'a Volume> {
    let is_there = |it: &&Volume| is_same_path(&it.mount_point, &data.mount_point);
    let has_data = |it: &Volume| {
        let is_original = !it.host_path.is_empty() && is_same_path(&it.host_path, &data.source);
        is_original || source(it) == data.source || source(it) == data.name
    };
    let before = stored.volumes.iter().find(is_there);
    let was_used = before.map_or(data.kind == VolumeOrigin::Image, has_data);
    wanted.volumes.iter().find(is_there).filter(|it| was_used && !has_data(it))
}

fn source(mount: &Volume) -> &str {
    match mount.kind {
        VolumeType::Bind => &mount.host_path,
        VolumeType::Tmpfs => "tmpfs",
        VolumeType::Volume | VolumeType::Files => &mount.name,
    }
}
