//! Adds what a node must know about the files behind a mount: owners, modes, and which changes last.
//!
//! The receiving node does this, and not the conversion, because stored mounts keep their owners and
//! modes. Nodes of the previous release ignore these fields, and then treat the files as they always did.

use smr_model::{
    DirectoryMount,
    spec::{FileInfo, Volume, VolumeType},
};

use super::{DeployedProject, Services};

/// Sends the edits of another machine to a node's own directory or file. `converted` has them.
pub(super) fn seed_host_path(mount: &DirectoryMount, converted: &Volume, host: &mut Volume) {
    let seed = if converted.kind == VolumeType::Files { &converted.name } else { &converted.seed };
    let is_from_elsewhere = converted.host_path.is_empty();

    if host.kind == VolumeType::Bind && is_from_elsewhere && mount.has_files && !seed.is_empty() {
        host.seed.clone_from(seed);
        host.seed_key.clone_from(&converted.seed_key);
        host.file_info.clone_from(&converted.file_info);
        host.sync_seed = true;
    }
}

impl DeployedProject<'_> {
    pub(super) fn describe_files(&self, services: &mut Services<'_>, mounts: &[&DirectoryMount]) {
        for mount in mounts {
            let Some(spec) = services.get_mut(&*mount.service) else { continue };
            let at = &mount.mount_point;

            // Only a single file without `:ro` is among the mounts.
            for copy in spec.resources.iter_mut().filter(|it| it.mount_point == *at) {
                copy.keep_changes = true;
            }

            let Some(volume) = spec.volumes.iter_mut().find(|it| it.mount_point == *at) else {
                continue;
            };
            let stored = self.stored_mount(&mount.service, volume);
            choose_owner(mount, stored, volume);
            choose_executables(mount, stored, volume);
            if volume.seed.is_empty() {
                continue;
            }

            let root = format!("{}/", at.trim_end_matches('/'));
            for file in &mut spec.resources {
                let inner = file.mount_point.strip_prefix(&root);
                if inner.is_some_and(|inner| mount.private.iter().any(|it| it == inner)) {
                    file.in_seed = true;
                    file.host_path.clear();
                }
            }
        }
    }
}

/// An owner is chosen once, because the files that exist keep theirs.
fn choose_owner(mount: &DirectoryMount, stored: Option<&Volume>, volume: &mut Volume) {
    if volume.kind != VolumeType::Volume {
        return;
    }
    let (user, group) = mount.owner.unwrap_or_default();
    volume.default_owner =
        stored.map_or_else(|| format!("{user}:{group}"), |it| it.default_owner.clone());

    if let Some(stored) = stored.filter(|it| !it.seed.is_empty() && !volume.seed.is_empty()) {
        let permissions = volume.file_info.as_ref().and_then(|it| it.permissions);
        let info = FileInfo { permissions, ..stored.file_info.clone().unwrap_or_default() };
        volume.file_info = Some(info).filter(|it| *it != FileInfo::default());
    }
}

/// Earlier releases made all files executable if one was. Changing that could replace a container.
fn choose_executables(mount: &DirectoryMount, stored: Option<&Volume>, volume: &mut Volume) {
    let has_mode = |it: &Volume| it.file_info.as_ref().is_some_and(|it| it.permissions.is_some());
    let has_one_mode = stored.is_some_and(|it| has_mode(it) && it.executable.is_empty());

    if has_mode(volume) && !has_one_mode {
        volume.executable.clone_from(&mount.executable);
    }
}
