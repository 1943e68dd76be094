//! Examines volumes before a container starts on them, and in the background. `smr-operations` judges
//! what is found.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use smr_control::Control;
use smr_engine::{ContainerEngine, Error, VolumeRequest};
use smr_keyspace::{OBJECTS, VOLUME_DATA};
use smr_model::{
    Definition, Kind, LocatedVolume, Mount, MountKind, Reason, ReplicaKey, Spec, VolumeClaim,
    VolumeContents, VolumeData, VolumeOrigin,
};
use smr_operations::{Failure, StartVerdict};
use smr_reconcile::{ActionError, ActionErrorKind, written_sources};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    convert::{action_error, error_chain},
    data::engine_failed,
    jobs::Jobs,
};

/// After this, a start continues without knowing what is in a volume.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a start waits for a write to the keyspace. It fails or continues without a quorum.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first interval between two examinations of a volume without files. It doubles each time.
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

/// Fails if a container of `key` would start without its data. Creates the declared volumes that
/// are missing and held none.
pub(crate) async fn check_start(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    mounts: &[Mount],
) -> Result<(), ActionError> {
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
        if let Some(Reason { code, message }) = judge(control, key, source, contents, time).await? {
            let _ = timeout(COMMIT_TIMEOUT, claim_lost(control, key, mount)).await;
            return Err(ActionError { kind: ActionErrorKind::Refused, code, message });
        }
        if contents == VolumeContents::Missing {
            create_declared(control, engine, |request| request.name == source).await?;
        }
    }
    Ok(())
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
    read(engine, &mount.source, data).await.map_err(failed)
}

async fn read(
    engine: &dyn ContainerEngine,
    source: &str,
    data: &VolumeData,
) -> Result<VolumeContents, Error> {
    match timeout(READ_TIMEOUT, engine.volume_contents(source)).await {
        // An engine may be unable to read what its containers can, as on a share that squashes root.
        Ok(Err(_)) if data.filled_at.is_none() && data.absence.is_none() => {
            Ok(VolumeContents::Unread)
        }
        Ok(result) => result,
        Err(_) => Ok(VolumeContents::NoAnswer),
    }
}

/// Stores what was found, and returns why the container must wait.
async fn judge(
    control: &Control,
    key: &ReplicaKey,
    source: &str,
    contents: VolumeContents,
    time: Timestamp,
) -> Result<Option<Reason>, ActionError> {
    let (verdict, txn) = {
        let mut plan = control.data_plan();
        (
            plan.judge_start(key, source, contents, time).map_err(unreadable)?,
            plan.into_changes().txn,
        )
    };
    let is_stored = txn.then.is_empty()
        || timeout(COMMIT_TIMEOUT, control.store().txn(txn))
            .await
            .is_ok_and(|result| result.is_ok_and(|it| it.succeeded));
    Ok(match verdict {
        StartVerdict::Allowed => None,
        StartVerdict::AfterCommit(reason) => (!is_stored).then_some(reason),
        StartVerdict::Refused(reason) => Some(reason),
    })
}

/// A renamed replica claims its volumes only once it has a container. It gets none on lost data, but
/// a failover or a restore needs the claim.
async fn claim_lost(control: &Control, key: &ReplicaKey, mount: &Mount) -> Option<()> {
    let holders =
        control.data_plan().holders(control.node_id(), mount.source.trim_end_matches('/')).ok()?;
    let (holder, _) = holders.first().filter(|_| !mount.must_exist && !mount.read_only)?;
    let object = control.decode(&control.raw_row(&OBJECTS.key(key.object())).ok()??).ok()?;
    let is_wanted = |it: &LocatedVolume| {
        it.node == control.node_id()
            && it.kind != VolumeOrigin::Image
            && smr_reconcile::is_mounted_by(it, &object.definition)
    };
    let volumes = control.row(&smr_keyspace::LOCATIONS.key(holder)).ok()??.volumes.into_iter();
    let claims: Vec<_> =
        volumes.filter(is_wanted).map(|volume| VolumeClaim { volume, movable: false }).collect();
    control.claim_volumes(key, &claims).await.ok().map(drop)
}

fn unreadable(error: impl std::error::Error + 'static) -> ActionError {
    ActionError {
        kind: ActionErrorKind::Refused,
        code: "UnreadableObject".to_owned(),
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
    if let Err(error) = control.volume_deleted(name, was_requested).await {
        tracing::warn!(volume = name, %error, "failed to record the removal of a volume");
    }
}

impl Jobs {
    /// Examines a volume, and returns the record of its data once that has what was found.
    pub(crate) async fn examine(&self, source: &str) -> Result<Option<VolumeData>, Failure> {
        let row = VOLUME_DATA.key((self.control.node_id(), source));
        let Some(data) = self.control.row(&row)? else { return Ok(None) };
        let time = Timestamp::now();
        let contents = read(self.engine.as_ref(), source, &data).await.map_err(engine_failed)?;
        let is_written = matches!(contents, VolumeContents::Empty { .. })
            && self.engine.list().await.map_err(engine_failed)?.iter().any(|container| {
                container.is_running()
                    && !crate::helpers::is_helper(container)
                    && written_sources(&container.mounts).contains(source)
            });
        self.store(|plan| plan.record_contents(source, contents, time, is_written)).await?;
        Ok(self.control.row(&row)?)
    }

    /// Notices when a volume gets its first files, and when lost files return.
    pub(crate) async fn watch_volumes(&self) {
        let own = VOLUME_DATA.under(self.control.node_id());
        let mut changes = self.control.reflector([own.range()]);
        // By source, the time of the last examination and the interval until the next.
        let mut timers = BTreeMap::<String, (Instant, Duration)>::new();
        loop {
            let rows = self.control.scan(own.query()).map(|found| found.kvs).unwrap_or_default();
            let mut earlier = std::mem::take(&mut timers);
            for ((_, source), data, _) in VOLUME_DATA.readable(&rows) {
                let (last, interval) =
                    earlier.remove(&source).unwrap_or((Instant::now(), FIRST_INTERVAL));
                timers.extend(
                    next_interval(&data, interval).map(|interval| (source, (last, interval))),
                );
            }
            let Some((source, (last, interval))) =
                timers.iter_mut().min_by_key(|(_, (last, interval))| *last + *interval)
            else {
                changes.changed().await;
                continue;
            };
            tokio::select! {
                () = changes.changed() => continue,
                () = sleep_until(*last + *interval) => {}
            }
            if let Err(failure) = self.examine(source).await {
                tracing::debug!(volume = source, ?failure, "cannot examine a volume");
            }
            *last = Instant::now();
            *interval *= 2;
        }
    }
}

/// Each examination creates a container, so a volume with files gets one a day.
fn next_interval(data: &VolumeData, interval: Duration) -> Option<Duration> {
    const DAY: Duration = Duration::from_hours(24);
    let interval = if interval >= DAY { FIRST_INTERVAL } else { interval };
    match data.filled_at {
        _ if data.absence.is_some() => Some(interval.min(Duration::from_mins(5))),
        _ if !data.needs_reading() => None,
        None => Some(interval.min(Duration::from_mins(15))),
        Some(_) => Some(DAY),
    }
}
