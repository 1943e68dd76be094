//! Volume handling for actions.
//!
//! Image-declared volumes get a stable name, so that the replica's next container reuses them. A
//! volume that held data is never silently recreated empty.

use smr_control::{ClaimError, Control};
use smr_engine::{ContainerEngine, Error, ErrorClass};
use smr_model::{
    EngineSpec, LocatedVolume, Mount, MountKind, ReasonCode, ReplicaKey, ReplicaVolumes,
    VolumeClaim,
};
use smr_reconcile::{ActionError, ActionErrorKind, Outcome, service_image_volume, service_of};

use crate::{
    convert::{action_error, error_chain},
    shared_storage::{admit, share_missing},
    volume_checks::note_empty_start,
    volume_lister::has_data,
};

/// Adds named mounts for image-declared and anonymous volume paths that have no mount yet.
/// Returns those paths that only the image declares.
pub(crate) async fn mount_declared(
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    service: &str,
    spec: &mut EngineSpec,
) -> Result<Vec<String>, ActionError> {
    let mut declared = engine.image_volumes(&spec.image).await.map_err(|it| action_error(&it))?;
    declared.extend(spec.options.anonymous_volumes.iter().cloned());
    declared.sort_unstable();

    let mut of_image = Vec::new();
    for target in declared {
        let is_mounted = spec.mounts.iter().any(|mount| is_same_path(&mount.target, &target))
            || spec.tmpfs.keys().any(|path| is_same_path(path, &target));
        if !is_mounted {
            if !spec.options.anonymous_volumes.iter().any(|path| is_same_path(path, &target)) {
                of_image.push(target.clone());
            }
            let source = service_image_volume(&key.generated_name(), &target, service);
            spec.mounts.push(Mount { kind: MountKind::Volume, source, target, ..Mount::default() });
        }
    }
    Ok(of_image)
}

/// Refuses a step that would fill a volume of its own, where its service has one from the same image.
pub(crate) fn refuse_unprepared(
    control: &Control,
    key: &ReplicaKey,
    of_image: &[String],
) -> Result<(), ActionError> {
    let Some(path) = of_image.first() else { return Ok(()) };
    let Some(service) = control.projects().service_to_prepare(&key.object()) else { return Ok(()) };

    let message = format!(
        "the image of `{}/{}` declares the volume `{path}`, and what a step writes there would not reach the \
         service; mount a named volume at that path, which starts without what the service has there now, or keep \
         that and accept this with `x-smr: {{ignore: [unprepared_volumes]}}`",
        service.group, service.name
    );
    Err(ActionError { kind: ActionErrorKind::Refused, code: ReasonCode::EmptyStart, message })
}

fn is_same_path(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Verifies that shared storage, and what a helper reads, exists, because the engine would create it empty.
pub(crate) async fn check_volumes_exist(
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    mounts: &[Mount],
) -> Result<(), ActionError> {
    for mount in mounts.iter().filter(|it| it.must_exist && it.kind == MountKind::Volume) {
        if !engine.volume_exists(&mount.source).await.map_err(|it| action_error(&it))? {
            if mount.is_share {
                return Err(share_missing(
                    key,
                    &format!("volume `{}` does not exist on this node", mount.source),
                ));
            }
            let message = format!("volume `{}` no longer exists", mount.source);
            return Err(volume_missing(key, &message));
        }
    }
    Ok(())
}

/// Converts a creation error. If a bind directory that held data is missing, the replica waits for
/// it.
pub(crate) fn creation_error(key: &ReplicaKey, spec: &EngineSpec, error: Error) -> ActionError {
    let held_data = spec.mounts.iter().any(|it| it.must_exist && it.kind == MountKind::Bind);
    let is_share = |path: &str| {
        spec.mounts.iter().any(|it| it.is_share && smr_model::is_same_path(&it.source, path))
    };
    match &error {
        Error::NoDirectory { path, .. } if is_share(path) => {
            share_missing(key, &format!("`{path}` does not exist on this node"))
        }
        Error::NoDirectory { path, .. } if held_data => {
            volume_missing(key, &format!("`{path}` does not exist on this node"))
        }
        _ => action_error(&error),
    }
}

fn volume_missing(key: &ReplicaKey, what: &str) -> ActionError {
    let replica = format!("containers/{}/{}", key.group, key.generated_name());
    ActionError {
        kind: ActionErrorKind::NotFound,
        code: ReasonCode::VolumeMissing,
        message: format!(
            "{what}, but it held this replica's data: restore it (check for an unmounted disk), or run `smrctl volume \
             forget {replica}` to start without the data"
        ),
    }
}

/// Returns the mounts that may hold data.
pub(crate) fn data_mounts(mounts: Vec<Mount>) -> Vec<Mount> {
    let holds_data = |mount: &Mount| mount.kind != MountKind::Tmpfs;
    mounts
        .into_iter()
        .filter(holds_data)
        .map(|mount| Mount { must_exist: false, is_share: false, ..mount })
        .collect()
}

/// Persists this node's claims on a replica's volumes.
pub(crate) async fn claim(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    mut claims: Vec<VolumeClaim>,
) -> Result<Outcome, ActionError> {
    for claim in &mut claims {
        admit(control, engine, key, &mut claim.volume).await?;
        note_empty_start(control, engine, key, claim).await;
    }
    let refused =
        |code: ReasonCode, message| ActionError { kind: ActionErrorKind::Refused, code, message };
    control.data().claim_volumes(key, &claims).await.map(Outcome::Claimed).map_err(|error| {
        match error {
            ClaimError::Elsewhere { .. } => refused(ReasonCode::DataElsewhere, error.to_string()),
            ClaimError::Reassigned => refused(ReasonCode::VolumeNotClaimed, error.to_string()),
            ClaimError::Other(error) => refused(
                ReasonCode::VolumeNotClaimed,
                format!(
                    "failed to record that the replica's data is on this node: {}",
                    error_chain(&error)
                ),
            ),
        }
    })
}

/// Removes the image-declared volumes of a deleted object that are empty or that a user discarded.
pub(crate) async fn discard(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    volumes: &[LocatedVolume],
) -> Result<Outcome, ActionError> {
    let refused = |message| ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::VolumeNotClaimed,
        message,
    };
    let mut unwanted = Vec::new();
    for volume in volumes {
        if volume.is_discarded || !has_data(engine, &volume.source).await {
            unwanted.push(&volume.source);
        }
    }
    // Release the claims first, so that a recreated replica does not wait for volumes that are
    // being removed.
    let release = |known: &mut ReplicaVolumes| {
        known.volumes.retain(|it| it.node != control.node_id() || !unwanted.contains(&&it.source));
        // No later Swarm service uses these, so they must not pin one to this node.
        let of_service =
            |it: &&mut LocatedVolume| volumes.contains(it) && !service_of(&it.source).is_empty();
        known.volumes.iter_mut().filter(of_service).for_each(|it| *it = it.clone().detached());
    };
    let only_if_object_is_gone = true;
    let released = control.data().update_volumes(key, release, only_if_object_is_gone).await;
    if !released.map_err(|error| refused(error_chain(&error)))? {
        return Ok(Outcome::Done);
    }
    for name in unwanted {
        if let Err(error) = engine.remove_image_volume(name).await
            && error.class() != ErrorClass::NotFound
        {
            tracing::warn!(replica = %key, volume = %name, error = %error_chain(&error),
                "failed to remove an unused volume");
        }
    }
    Ok(Outcome::Done)
}
