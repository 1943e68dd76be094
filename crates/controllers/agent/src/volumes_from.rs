//! Mounts the volumes of the objects in `volumesFrom`.
//!
//! Only a container tells which volumes its image declares and what they are called, so they are
//! taken from the other object's container when this one is created.

use smr_engine::{Container, ContainerEngine, Role};
use smr_model::{EngineSpec, Mount, MountKind, ReasonCode, ReplicaKey, is_same_path};
use smr_reconcile::{ActionError, ActionErrorKind, image_volume, is_previous};

use crate::convert::action_error;

/// Adds the mounts. Fails while one of the objects has no container on this node, because the
/// replica would find empty directories.
pub(crate) async fn mount_shared(
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    spec: &mut EngineSpec,
) -> Result<(), ActionError> {
    if spec.volumes_from.is_empty() {
        return Ok(());
    }
    let containers = engine.list().await.map_err(|error| action_error(&error))?;

    // As in Docker, the last entry wins a path.
    for source in spec.volumes_from.clone().iter().rev() {
        let Some(container) = first_container(&containers, &key.group, &source.name) else {
            return Err(ActionError {
                kind: ActionErrorKind::NotFound,
                code: ReasonCode::NotFound,
                message: format!(
                    "waiting for a container of `{}/{}` on this node, to share its volumes; both must run on one node",
                    key.group, source.name
                ),
            });
        };
        for mount in container.mounts.iter().filter(|mount| mount.kind == MountKind::Volume) {
            add_mount(key, spec, mount, source.read_only);
        }
    }
    Ok(())
}

/// Returns the container of an object's first replica on this node.
fn first_container<'a>(all: &'a [Container], group: &str, name: &str) -> Option<&'a Container> {
    let rank = |container: &'a Container| {
        let own = container.ownership.as_ref()?;
        let is_wanted =
            own.role == Role::Main && own.replica.group == group && own.replica.name == name;
        is_wanted.then(|| ((own.replica.index, is_previous(&container.name)), container))
    };
    all.iter().filter_map(rank).min_by_key(|it| it.0).map(|it| it.1)
}

/// Adds a volume unless the definition mounts something at its path. A volume that the replica
/// only has from its own image gives way.
fn add_mount(key: &ReplicaKey, spec: &mut EngineSpec, shared: &Mount, is_read_only: bool) {
    let of_image = image_volume(&key.generated_name(), &shared.target);
    spec.mounts.retain(|mount| mount.source != of_image);

    let mounts = spec.mounts.iter().map(|mount| &mount.target);
    let directories = spec.directories.iter().map(|directory| &directory.target);
    let mut taken = mounts.chain(directories).chain(spec.tmpfs.keys());
    if !taken.any(|path| is_same_path(path, &shared.target)) {
        let read_only = is_read_only || shared.read_only;
        spec.mounts.push(Mount { read_only, must_exist: true, no_copy: true, ..shared.clone() });
    }
}
