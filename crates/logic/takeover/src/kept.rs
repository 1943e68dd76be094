//! What a Compose file does not say about a project that was taken over, and each apply of it adds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_model::{
    ProjectDirectories, is_same_path,
    spec::{ContainersSpec, Permissions, Volume, VolumeType},
};

use crate::Refusal;

/// What the old containers of a project had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kept {
    /// Where they had its relative directories. The first apply adds these to the project's own record.
    pub directories: ProjectDirectories,
    /// By the name of its object, each service that had a container.
    pub services: BTreeMap<String, KeptService>,
}

/// What the old container of a service had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KeptService {
    /// The ids of its anonymous volumes, by their paths in the container.
    pub anonymous_volumes: BTreeMap<String, String>,
    /// By network, the names for which the engine must go on answering, in lower case.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    /// The id of its image, if the unchanged reference may mean another one by now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_id: Option<String>,
    /// The owners and modes of its mounted files that not everybody could read, by their paths in the container.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub private_files: BTreeMap<String, Permissions>,
    /// Whether a port of it answers on every node only if its file has said so. Earlier releases did not ask.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_chosen_ports: bool,
}

/// Returns whether the conversion has made this mount of an anonymous volume of the file. Every other volume
/// is external, or has a `volume` object.
pub(crate) fn is_converted_anonymous(mount: &Volume, has_object: impl Fn(&str) -> bool) -> bool {
    mount.kind == VolumeType::Volume && !mount.exact_name && !has_object(&mount.name)
}

impl KeptService {
    /// Mounts the anonymous volumes by their ids, wherever the file mounts nothing else.
    ///
    /// # Errors
    /// Refuses several replicas, which would all write to the same volume.
    pub fn mount_volumes(
        &self,
        service: &str,
        spec: &mut ContainersSpec,
        has_object: impl Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        for (target, id) in &self.anonymous_volumes {
            let position = spec.volumes.iter().position(|it| is_same_path(&it.mount_point, target));
            let declared = position.map(|position| spec.volumes[position].clone());

            let is_free = declared.as_ref().is_none_or(|mount| {
                mount.name == *id || is_converted_anonymous(mount, &has_object)
            });
            if !is_free || spec.tmpfs.keys().any(|path| is_same_path(path, target)) {
                continue;
            }

            if spec.replica_count() > 1 || spec.is_global() {
                return Err(Refusal::new(
                    format!(
                        "`{service}` keeps an anonymous volume of Compose at `{target}`, which only one replica may use"
                    ),
                    format!(
                        "mount a named volume or a tmpfs there; the data is in the volume `{id}`"
                    ),
                ));
            }

            let mount = Volume {
                kind: VolumeType::Volume,
                name: id.clone(),
                mount_point: target.clone(),
                exact_name: true,
                external: true,
                ..declared.unwrap_or_default()
            };
            match position {
                Some(position) => spec.volumes[position] = mount,
                None => spec.volumes.push(mount),
            }
        }
        Ok(())
    }

    /// Records the owner and mode that the old container saw for a mounted file, if that was private.
    pub fn record_file(&mut self, path: &str, (owner, group): (u32, u32), mode: u32) {
        const OTHERS_READ: u32 = 0o004;
        const GROUP_BITS: u32 = 0o070;
        if mode & OTHERS_READ != 0 {
            return;
        }

        // A copy with all three fields counts as a volume, and would leave the memory that secrets are kept in.
        let permissions = Permissions {
            owner: Some(owner).filter(|id| *id != 0),
            group: Some(group).filter(|id| *id != 0 && mode & GROUP_BITS != 0),
            permissions: Some(mode & 0o777),
        };
        self.private_files.insert(path.to_owned(), permissions);
    }

    /// Gives the copies of private files the owner and mode of their originals. A copy is otherwise readable
    /// for all. What the definition says wins.
    pub fn keep_files_private(&self, spec: &mut ContainersSpec) {
        for file in spec.resources.iter_mut().filter(|file| file.host_path.is_empty()) {
            let Some(before) = self.private_files.get(&file.mount_point) else { continue };
            let written = file.permissions.take().unwrap_or_default();

            file.permissions = Some(Permissions {
                owner: written.owner.or(before.owner),
                group: written.group.or(before.group),
                permissions: written.permissions.or(before.permissions),
            });
        }
    }

    /// Keeps those of the names that the file still gives a service. A proxy that Compose runs asks only the engine.
    pub fn keep_aliases(&self, service: &str, spec: &mut ContainersSpec) {
        for network in &mut spec.networks {
            let is_in_file = |alias: &&String| {
                *alias == service || spec.aliases.contains(alias) || network.aliases.contains(alias)
            };
            let before = self.aliases.get(&network.name).into_iter().flatten();
            network.engine_aliases = before.filter(is_in_file).cloned().collect();
        }
    }

    /// Sends a service to the node that its old container ran on.
    ///
    /// Any node can create a missing volume or directory, so during the take-over a service with such mounts must
    /// run there. Afterwards its data holds it, and a requirement would only block moves and failovers.
    pub fn keep_on_node(spec: &mut ContainersSpec, node: u64, is_home: bool, is_taking_over: bool) {
        if spec.is_global() || (spec.placement.is_none() && is_home) {
            return;
        }
        let (required, preferred) = (format!("node.id=={node}"), format!("node.id==~{node}"));
        let has_data = spec.volumes.iter().any(|mount| spec.is_pinned_by(mount));
        let is_single = spec.replica_count() == 1;

        let mut constraints =
            spec.placement.as_ref().map(|it| it.constraints.clone()).unwrap_or_default();
        if is_taking_over {
            constraints.retain(|rule| !rule.starts_with("node.id==~") && *rule != required);
        }

        if is_taking_over && has_data {
            constraints.push(required);
        } else if is_single && !constraints.iter().any(|rule| rule.starts_with("node.id==")) {
            constraints.push(preferred);
        } else {
            return;
        }
        spec.placement.get_or_insert_default().constraints = constraints;
    }
}
