//! Examines volumes before a container starts on them. `smr-operations` judges what is found.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use jiff::Timestamp;
use smr_control::{Control, Report};
use smr_engine::{ContainerEngine, Error, VolumeRequest};
use smr_host::Host;
use smr_keyspace::{LOCATIONS, OBJECTS, VOLUME_DATA};
use smr_model::{
    Definition, EngineSpec, Event, Kind, LocatedVolume, Mount, MountKind, ObjectKey, Reason,
    ReasonCode, ReplicaKey, Spec, VolumeClaim, VolumeContents, VolumeData, VolumeFacts,
    VolumeOrigin,
};
use smr_operations::{Plan, StartVerdict};
use smr_reconcile::{ActionError, ActionErrorKind, PREVIOUS_SUFFIX, Start};
use tokio::time::timeout;

use crate::convert::{action_error, error_chain};

/// After this, a start continues without knowing what is in a volume.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a start waits for a write to the keyspace. It fails or continues without a quorum.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if a container of `key` would start without its data. Creates the declared volumes that
/// are missing and held none. Returns the deleted host directories, which the engine may create again.
pub(crate) async fn check_start(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    mounts: &[Mount],
) -> Result<Vec<String>, ActionError> {
    let mut deleted = Vec::new();

    for mount in
        mounts.iter().filter(|it| !it.is_share && smr_reconcile::Sources::AllData.covers(it))
    {
        let source = mount.source.trim_end_matches('/');
        if source.is_empty() {
            continue;
        }
        let time = Timestamp::now();
        let data =
            control.row(&VOLUME_DATA.key((control.node_id(), source))).map_err(unreadable)?;
        let contents = find_contents(control, engine, mount, &data.unwrap_or_default()).await?;
        if let Some(Reason { code, message }) = judge(control, key, source, &contents, time).await?
        {
            let _ = timeout(COMMIT_TIMEOUT, claim_lost(control, key, mount)).await;
            return Err(ActionError { kind: ActionErrorKind::Refused, code, message });
        }

        match contents {
            VolumeContents::Missing => {
                create_declared(control, engine, |request| request.name == source).await?;
            }
            VolumeContents::Deleted => deleted.push(mount.source.clone()),
            _ => {}
        }
    }
    Ok(deleted)
}

async fn find_contents(
    control: &Control,
    engine: &dyn ContainerEngine,
    mount: &Mount,
    data: &VolumeData,
) -> Result<VolumeContents, ActionError> {
    let failed = |error| action_error(&error);
    if mount.kind == MountKind::Volume
        && !engine.volume_exists(&mount.source).await.map_err(failed)?
    {
        // Such a volume only points to its files.
        let is_pointer =
            |request: &VolumeRequest| request.name == mount.source && !is_plain(request);
        if !create_declared(control, engine, is_pointer).await? {
            return Ok(VolumeContents::Missing);
        }
    }
    if !data.needs_reading() {
        return Ok(VolumeContents::Unread);
    }
    read_contents(engine, &mount.source, data).await.map_err(failed)
}

pub(crate) async fn read_contents(
    engine: &dyn ContainerEngine,
    source: &str,
    data: &VolumeData,
) -> Result<VolumeContents, Error> {
    match timeout(READ_TIMEOUT, engine.volume_contents(source)).await {
        // An engine may be unable to read what its containers can, as on a share that squashes root.
        Ok(Err(_)) if data.filled_at.is_none() && data.absence.is_none() => {
            Ok(VolumeContents::Unread)
        }
        Ok(Ok(VolumeContents::Missing)) if source.starts_with('/') => {
            let parent = on_host(source, Host::parent_of_missing).await;
            Ok(data.explain_missing(parent.as_deref()))
        }
        Ok(result) => result,
        Err(_) => Ok(VolumeContents::NoAnswer),
    }
}

/// Looks at a path of the host. A share whose server is gone never answers.
pub(crate) async fn on_host<T: Send + 'static>(
    path: &str,
    look: fn(&Host, &Path) -> Option<T>,
) -> Option<T> {
    let path = PathBuf::from(path);
    let looking = tokio::task::spawn_blocking(move || look(Host::get(), &path));
    timeout(READ_TIMEOUT, looking).await.ok()?.ok()?
}

/// Fails if a volume that the image brings would take the place of the replica's data. `spec` has all
/// mounts of the new container, and `added` are the paths of those that only the image declares.
pub(crate) async fn refuse_empty_start(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    (spec, generation): (&EngineSpec, u64),
    added: &[String],
) -> Result<(), ActionError> {
    if added.is_empty() {
        return Ok(());
    }
    let Some(known) = control.row(&LOCATIONS.key(key)).map_err(unreadable)? else { return Ok(()) };
    let Some(object) =
        control.objects().object_at(&key.object(), generation).await.map_err(unreadable)?
    else {
        return Ok(());
    };

    let failed = |error| action_error(&error);
    let previous = format!("{}{PREVIOUS_SUFFIX}", spec.name);
    let previous = engine.inspect(&previous).await.map_err(failed)?;
    let previous_image_volumes = match &previous {
        Some(container) => engine.image_volumes(&container.image_id).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let start = Start {
        previous_image_volumes: &previous_image_volumes,
        definition: &object.definition,
        known: &known,
        image_volumes: &engine.image_volumes(&spec.image).await.map_err(failed)?,
        previous_mounts: previous.as_ref().map(|container| &container.mounts[..]),
    };

    for mount in spec.mounts.iter().filter(|mount| added.contains(&mount.target)) {
        let new = LocatedVolume {
            kind: VolumeOrigin::Image,
            source: mount.source.clone(),
            mount_point: mount.target.clone(),
            name: String::new(),
            node: control.node_id(),
            since: Timestamp::now(),
            is_discarded: false,
            facts: VolumeFacts::NEW,
        };
        for old in start.data_left_behind(&new) {
            if old.node != new.node || !is_empty(engine, &old.source).await {
                return Err(empty_start(key, &new, old));
            }
        }
    }
    Ok(())
}

fn empty_start(key: &ReplicaKey, new: &LocatedVolume, old: &LocatedVolume) -> ActionError {
    let message = format!(
        "its image declares a volume at `{}`, which would start empty, while its data is in `{}` at `{}`; use the \
         previous image and mounts, or load a dump into a new named volume at `{0}`. To start empty, which deletes \
         nothing: `smrctl volume forget {}/{} --volume {}`",
        new.mount_point,
        old.source,
        old.mount_point,
        key.group,
        key.generated_name(),
        smr_model::shell_word(&old.source),
    );
    ActionError { kind: ActionErrorKind::Refused, code: ReasonCode::EmptyStart, message }
}

async fn is_empty(engine: &dyn ContainerEngine, source: &str) -> bool {
    let found = read_contents(engine, source, &VolumeData::default()).await;
    matches!(found, Ok(VolumeContents::Empty { .. } | VolumeContents::Missing))
}

/// Marks the claim of an empty volume that the definition puts in the place of one with the replica's data.
pub(crate) async fn note_empty_start(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    claim: &mut VolumeClaim,
) -> Option<()> {
    let known = control.row(&LOCATIONS.key(key)).ok()??;
    if claim.movable || known.find(&claim.volume).is_some() {
        return None;
    }
    let object = control.decode(&control.raw_row(&OBJECTS.key(key.object())).ok()??).ok()?;

    for old in smr_reconcile::displaced_volumes(&known, &claim.volume, &object.definition) {
        if old.node != control.node_id() || !is_empty(engine, &old.source).await {
            claim.volume.facts.is_empty_start = is_empty(engine, &claim.volume.source).await;
            break;
        }
    }
    Some(())
}

/// Stores what was found, and returns why the container must wait.
async fn judge(
    control: &Control,
    key: &ReplicaKey,
    source: &str,
    contents: &VolumeContents,
    time: Timestamp,
) -> Result<Option<Reason>, ActionError> {
    let decide = |plan: &mut Plan<'_>| plan.judge_start(key, source, contents.clone(), time);
    let unstored = decide(&mut control.data().data_plan()).map_err(unreadable)?;
    let stored = timeout(COMMIT_TIMEOUT, control.data().store_decision(source, decide)).await;
    Ok(match (stored, unstored) {
        (Ok(Ok(StartVerdict::Refused(reason))), _) => Some(reason),
        (Ok(Ok(_)), _) | (_, StartVerdict::Allowed) => None,
        (_, StartVerdict::AfterCommit(reason) | StartVerdict::Refused(reason)) => Some(reason),
    })
}

/// A renamed replica claims its volumes only once it has a container. It gets none on lost data, but
/// a failover or a restore needs the claim.
async fn claim_lost(control: &Control, key: &ReplicaKey, mount: &Mount) -> Option<()> {
    let holders = control
        .data()
        .data_plan()
        .holders(control.node_id(), mount.source.trim_end_matches('/'))
        .ok()?;
    let (holder, _) = holders.first().filter(|_| !mount.must_exist && !mount.read_only)?;
    let object = control.decode(&control.raw_row(&OBJECTS.key(key.object())).ok()??).ok()?;
    let is_wanted = |it: &LocatedVolume| {
        it.node == control.node_id()
            && it.kind != VolumeOrigin::Image
            && smr_reconcile::is_mounted_by(it, &object.definition)
    };
    let volumes = control.row(&LOCATIONS.key(holder)).ok()??.volumes.into_iter();
    let claims: Vec<_> =
        volumes.filter(is_wanted).map(|volume| VolumeClaim { volume, movable: false }).collect();
    control.data().claim_volumes(key, &claims).await.ok().map(drop)
}

fn unreadable(error: impl std::error::Error + 'static) -> ActionError {
    ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::UnreadableObject,
        message: error_chain(&error),
    }
}

/// Returns whether the engine itself keeps a volume's files.
pub(crate) fn is_plain(request: &VolumeRequest) -> bool {
    matches!(request.driver.as_str(), "" | "local") && request.options.is_empty()
}

/// Creates the selected volumes that have a `volume` object, with its driver, options and labels.
/// Returns whether there is one.
pub(crate) async fn create_declared(
    control: &Control,
    engine: &dyn ContainerEngine,
    is_selected: impl Fn(&VolumeRequest) -> bool,
) -> Result<bool, ActionError> {
    let mut is_declared = false;
    for row in control.scan(OBJECTS.of_kind(Kind::Volume).query()).map_err(unreadable)?.kvs {
        let definition = control.decode(&row).map(|it| it.definition);
        let Ok(Definition { meta, spec: Spec::Volume(spec), .. }) = definition else { continue };
        let name = spec.name_on_engine(&meta.group, &meta.name);
        let request = VolumeRequest {
            name,
            driver: spec.driver,
            options: spec.driver_opts,
            labels: meta.labels,
        };
        if is_selected(&request) {
            engine.ensure_volume(&request).await.map_err(|error| action_error(&error))?;
            is_declared = true;
        }
    }
    Ok(is_declared)
}

/// Records that a volume of this node was deleted. If that fails, its replicas wait for it and say so.
pub(crate) async fn report_deletion(control: &Control, name: &str, was_requested: bool) {
    let holders = control.data().data_plan().holders(control.node_id(), name).unwrap_or_default();
    let events: Vec<_> = holders
        .iter()
        .filter(|(replica, _)| {
            !was_requested && control.has_row(&OBJECTS.key(replica.object())).unwrap_or(false)
        })
        .map(|(replica, _)| Event {
            revision: 0,
            kind: "volume_deleted".to_owned(),
            object: ObjectKey::new(Kind::Containers, &replica.group, replica.generated_name()),
            time: Timestamp::now(),
            node: String::new(),
            message: format!("`{name}` and its data are gone from {}", control.node_name()),
        })
        .collect();
    let stored = async {
        control
            .data()
            .store_decision(name, |plan| plan.volume_deleted(name, was_requested))
            .await?;
        if !events.is_empty() {
            control.replicas().report(Report { events, ..Report::default() }).await?;
        }
        Ok::<_, smr_control::Error>(())
    };
    if let Err(error) = stored.await {
        tracing::warn!(volume = name, %error, "failed to record the removal of a volume");
    }
}
