//! Gives each member of a service a volume with a name of its own, so that two can run on one node.
//!
//! A name never changes once it has data. Members whose volume has one name on every node keep it,
//! and then cannot double up.

use std::collections::BTreeMap;

use smr_model::{
    Definition, MEMBER_VOLUME_SUFFIX, Spec,
    spec::{ContainersSpec, Volume, VolumeSpec, VolumeType},
};

use super::{DeployedProject, ReusedDirectories};

impl DeployedProject<'_> {
    pub(super) fn separate_member_volumes(
        &self,
        definitions: &mut [Definition],
        result: &mut ReusedDirectories,
    ) {
        let mut plain = BTreeMap::new();
        let mut users = BTreeMap::<String, Vec<String>>::new();
        for Definition { meta, spec, .. } in
            definitions.iter().filter(|it| it.meta.group == self.group)
        {
            match spec {
                Spec::Volume(volume) if is_plain(volume) => {
                    plain.insert(meta.name.clone(), volume.name_on_engine(self.group, &meta.name));
                }
                Spec::Containers(spec, _) => {
                    for mount in spec.volumes.iter().filter(|it| names_object(it)) {
                        users.entry(mount.name.clone()).or_default().push(meta.name.clone());
                    }
                }
                _ => {}
            }
        }

        for (service, spec) in self.services_in(definitions) {
            for index in (0..spec.volumes.len())
                .filter(|it| names_object(&spec.volumes[*it]))
                .collect::<Vec<_>>()
            {
                let mount = &spec.volumes[index];
                let Some(source) = plain.get(&mount.name) else { continue };
                let separate = format!("{source}{MEMBER_VOLUME_SUFFIX}");
                let other_user = users[&mount.name].iter().find(|it| *it != service);

                if !self.has_volume_named(service, &separate) {
                    // The volume `db-1` would also be that of the first member with `db`.
                    let is_numbered = |name: &String| {
                        let number = name.strip_prefix(source).and_then(|it| it.strip_prefix('-'));
                        number.is_some_and(|it| it.parse::<u32>().is_ok())
                    };
                    if other_user.is_some()
                        || plain.values().any(is_numbered)
                        || !self.is_new_member_volume(service, spec, mount, source)
                    {
                        continue;
                    }
                } else if let Some(other) = other_user {
                    result.refusals.push((
                        format!("`{other}` mounts the volume `{}`, of which each member of `{service}` has its own", mount.name),
                        format!("mount that of one member, such as `{source}-1`, as an `external` volume"),
                    ));
                }
                (spec.volumes[index].name, spec.volumes[index].shared) = (separate, false);
            }
        }
    }

    /// Returns whether a service mounts a volume by this name, or has left data in one.
    fn has_volume_named(&self, service: &str, name: &str) -> bool {
        let stored = self.services.get(service).into_iter().flat_map(|(spec, _)| &spec.volumes);
        let recorded = self.locations.iter().filter(|(owner, _)| *owner == service);
        stored.map(|it| &it.name).chain(recorded.map(|(_, it)| &it.name)).any(|it| it == name)
    }

    fn is_new_member_volume(
        &self,
        service: &str,
        spec: &ContainersSpec,
        mount: &Volume,
        source: &str,
    ) -> bool {
        let has_data = self.locations.iter().any(|(_, it)| it.source == source);
        spec.members.is_some()
            && spec.replica_count() > 1
            && spec.is_pinned_by(mount)
            && mount.seed.is_empty()
            && !has_data
            && !self.has_volume_named(service, &mount.name)
    }
}

/// Returns whether the engine would create the same volume without this object.
fn is_plain(volume: &VolumeSpec) -> bool {
    matches!(volume.driver.as_str(), "" | "local") && volume.driver_opts.is_empty()
}

fn names_object(mount: &Volume) -> bool {
    mount.kind == VolumeType::Volume && !mount.exact_name && !mount.external
}
