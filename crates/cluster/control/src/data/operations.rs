//! Stores requests to move, restore and list data, and lists all operations. Backups and checks are jobs (`jobs.rs`).

use std::collections::BTreeSet;

use smr_keyspace::{JOB_RUNS, OBJECTS};
use smr_model::{
    DataJob, GoDuration, JobKey, JobRun, LocatedVolume, MoveTask, Reason, ReasonCode, ReplicaKey,
    ReplicaStatus, VolumeOrigin,
};
use smr_operations::{Plan, PlanError, SnapshotRequest, data_job_key, job_state_key};
use smr_planning::Actor;
use smr_wire::{BackupState, DataAction, DataRequest, OperationList, OperationView, VolumeList};

use crate::{DataHandle, Error};

fn refused(name: &'static str, value: impl ToString, allowed: String) -> Error {
    Error::Parameter { name, value: value.to_string(), allowed }
}

impl DataHandle<'_> {
    /// Lists the operations that are kept, the oldest first, without the snapshots of listings.
    pub async fn operations(self) -> Result<OperationList, Error> {
        self.control.barrier().await?;
        let rows = self.control.scan(JOB_RUNS.query())?.kvs;
        let mut items = Vec::new();
        for ((replica, (_, job)), run, _) in JOB_RUNS.readable(&rows) {
            let view = |job| OperationView::new(data_job_key(&replica, job), run.summary());
            items.extend(DataJob::named(&job).map(view));
        }
        items.sort_by_key(|view| (view.run.due, view.run.index));
        Ok(OperationList { items })
    }

    /// Lists the volumes, each with the state of its backups, and their copies.
    pub async fn volumes_with_backups(self) -> Result<VolumeList, Error> {
        let mut list = self.volumes().await?;
        list.copies = self.copy_views()?;
        list.copies.extend(self.removal_views()?);
        let settings = self.control.rows(&smr_keyspace::NODE_SETTINGS)?.into_iter();
        list.emptying = settings.filter(|it| it.1.moves_volumes).map(|it| it.0).collect();
        let known = self.replica_volumes()?.into_keys();
        let replicas: std::collections::BTreeMap<_, _> = known
            .map(|replica| ((replica.group.clone(), replica.generated_name()), replica))
            .collect();
        let plan = self.data_plan();
        let problems = plan.data_problems()?;
        for volume in &mut list.items {
            let problem = problems
                .iter()
                .find(|it| it.node_id == volume.node_id && it.source == volume.source);
            volume.problem = problem.map(|it| it.reason.clone());
            let Some(replica) = replicas.get(&(volume.group.clone(), volume.replica.clone()))
            else {
                continue;
            };
            let state =
                |job| self.control.row(&job_state_key(&data_job_key(replica, job))).ok().flatten();
            let success = |job| {
                state(job)?
                    .successes
                    .iter()
                    .find(|(index, _)| *index == replica.index)
                    .map(|(_, time)| *time)
            };
            if state(DataJob::Backup).is_none() {
                continue;
            }
            let data = plan.volume_data(volume.node_id, &volume.source)?.unwrap_or_default();
            let id = &data.id;
            let last = match plan.series_of(replica).ok().flatten() {
                // Older versions have not recorded what a backup covers.
                None if data.series.is_empty() => {
                    success(DataJob::Backup).filter(|time| *time > volume.since)
                }
                // A volume that the replica no longer mounts has only its own record.
                current => {
                    let is_covered = |(path, covered): (&String, &String)| {
                        covered == id && (!id.is_empty() || *path == volume.mount_point)
                    };
                    let all = current.iter().chain(data.series.values());
                    all.filter(|it| it.ids.iter().any(is_covered)).map(|it| it.last).max()
                }
            };
            let stored = self.control.stored_object(&replica.object()).ok().flatten();
            let of_image = self.filled_image_volumes(replica);
            let may_be_lacking = matches!(stored.map(|it| it.definition.spec),
                Some(smr_model::Spec::Containers(spec, _)) if spec.dump_may_lack(&volume.mount_point, &of_image));
            let last = last.filter(|_| !may_be_lacking);
            volume.backup = Some(BackupState { last, checked: last.and(success(DataJob::Check)) });
        }
        share_backups(&mut list.items);
        Ok(list)
    }

    /// Returns the mount points of a replica's volumes that only its image declares, and that have files.
    pub(crate) fn filled_image_volumes(self, replica: &ReplicaKey) -> Vec<String> {
        let plan = self.data_plan();
        let has_files = |volume: &LocatedVolume| {
            let data = plan.volume_data(volume.node, &volume.source).ok().flatten();
            data.is_some_and(|it| it.filled_at.is_some())
        };

        let written = plan.written_volumes(replica).unwrap_or_default().into_iter();
        let of_image = written.filter(|it| it.kind == VolumeOrigin::Image && has_files(it));
        let paths: BTreeSet<_> = of_image.map(|it| it.mount_point).collect();
        paths.into_iter().collect()
    }

    /// Adds to each replica's reason what has happened to its data, and what is left of that.
    pub(crate) fn explain_data(self, statuses: &mut [ReplicaStatus]) {
        let problems = self.data_plan().data_problems().unwrap_or_default();
        for status in statuses {
            let problem =
                problems.iter().find(|it| it.replicas.contains(&status.key)).map(|it| &it.reason);
            // Neither the node nor the scheduler knows of a dispute.
            let is_disputed = problem.is_some_and(|it| it.code == ReasonCode::DataDisputed);
            status.reason = match &status.reason {
                Some(reason) if !is_disputed => Some(self.with_ways_to_data(&status.key, reason)),
                _ => problem.cloned(),
            };
        }
    }

    /// Adds the copies and backups to the reason of a replica whose data is out of reach.
    pub(crate) fn with_ways_to_data(self, replica: &ReplicaKey, reason: &Reason) -> Reason {
        match self.data_plan().ways_to_data(replica) {
            Ok(Some(ways)) => {
                Reason::new(reason.code.clone(), format!("{}. {ways}", reason.message))
            }
            _ => reason.clone(),
        }
    }

    /// Names the objects that keep data on a node and have no backup, from the local copy.
    pub fn backup_note(self) -> Option<String> {
        /// The most names in the note.
        const SHOWN: usize = 3;
        let known = self.replica_volumes().ok().filter(|_| !self.control.is_restricted_worker())?;
        let mut saved: BTreeSet<(u64, &String)> = BTreeSet::new();
        for (replica, record) in &known {
            let job = job_state_key(&data_job_key(replica, DataJob::Backup));
            if self.control.has_row(&job).unwrap_or(true) {
                saved.extend(record.volumes.iter().map(|it| (it.node, &it.source)));
            }
        }

        let unsaved = known.iter().filter(|(replica, record)| {
            record.volumes.iter().any(|it| !saved.contains(&(it.node, &it.source)))
                && self.control.has_row(&OBJECTS.key(replica.object())).unwrap_or(false)
        });
        let mut objects: Vec<JobKey> =
            unsaved.map(|(replica, _)| data_job_key(replica, DataJob::Backup)).collect();
        objects.dedup();
        let names: Vec<String> =
            objects.iter().take(SHOWN).map(|job| format!("{}/{}", job.group, job.name)).collect();
        let more =
            objects.len().checked_sub(SHOWN + 1).map(|count| format!(" and {} more", count + 1));
        let names = names.join(", ");
        let more = more.unwrap_or_default();
        (!objects.is_empty()).then(|| {
            format!("the volumes of {names}{more} have no `backup`; see `smrctl volume ls`")
        })
    }

    /// Starts a listing, a check, a restore or a move. With `dry_run`, only checks it and finds its node.
    pub async fn start_operation(
        self,
        replica: &ReplicaKey,
        request: &DataRequest,
        actor: &Actor,
    ) -> Result<OperationView, Error> {
        self.control
            .update(&format!("the data of {replica}"), async |tx| {
                let start = |plan: &mut Plan<'_>| match request.action {
                    DataAction::Move | DataAction::Estimate => {
                        self.request_move(plan, replica, request)
                    }
                    DataAction::Check => self.request_check(plan, replica, request),
                    _ => self.request_restore_or_listing(plan, replica, request),
                };
                let ((job, run), changes) = self.decide(tx, actor, start).await?;
                if !request.dry_run {
                    tx.add(changes);
                }
                Ok(OperationView::new(job, run))
            })
            .await
    }

    fn request_move(
        self,
        plan: &mut Plan<'_>,
        replica: &ReplicaKey,
        request: &DataRequest,
    ) -> Result<(JobKey, JobRun), PlanError> {
        let max_stop = match request.max_stop {
            0 => MoveTask::MAX_STOP,
            seconds => GoDuration::from_secs(seconds.into()),
        };
        let checked =
            plan.check_move(replica, Some(self.control.nodes().find_member(&request.node)?.id))?;
        let is_estimate = request.action == DataAction::Estimate;
        if !request.force && !is_estimate {
            plan.require_turns(&checked)?;
        }

        if request.dry_run || (is_estimate && !checked.has_volumes()) {
            Ok((data_job_key(checked.first(), DataJob::Move), JobRun::default()))
        } else if is_estimate {
            plan.start_estimate(&checked, max_stop)
        } else {
            plan.start_move(&checked, max_stop, 0)
        }
    }

    fn request_check(
        self,
        plan: &mut Plan<'_>,
        replica: &ReplicaKey,
        request: &DataRequest,
    ) -> Result<(JobKey, JobRun), PlanError> {
        check_names(request)?;
        // An older node would check the latest snapshot instead.
        self.control.nodes().require_feature(smr_model::Feature::SafeDefaults)?;
        self.job_state(&data_job_key(replica, DataJob::Check))?;
        plan.request_check(replica, &request.snapshot)
    }

    fn request_restore_or_listing(
        self,
        plan: &mut Plan<'_>,
        replica: &ReplicaKey,
        request: &DataRequest,
    ) -> Result<(JobKey, JobRun), PlanError> {
        check_names(request)?;
        let DataRequest { action, node, from, snapshot, into, no_save, mode, .. } = request.clone();
        let (job, snapshot) = match action {
            DataAction::Restore => (DataJob::Restore, snapshot),
            _ => (DataJob::Snapshots, String::new()),
        };
        // Only an object with `backup` has these jobs.
        self.job_state(&data_job_key(replica, job))?;
        let node =
            if node.is_empty() { None } else { Some(self.control.nodes().find_member(&node)?.id) };
        plan.request_restore_or_listing(
            replica,
            SnapshotRequest { node, from, snapshot, into, skips_save: no_save, mode },
        )
    }
}

/// A volume has a backup, whichever of the replicas that mount it has made that.
fn share_backups(volumes: &mut [smr_wire::VolumeView]) {
    let mut saved: Vec<_> =
        volumes.iter().filter_map(|it| Some((it, it.backup.as_ref()?))).collect();
    saved.sort_by_key(|(_, backup)| backup.last);
    let latest: std::collections::BTreeMap<_, _> = saved
        .into_iter()
        .map(|(it, backup)| ((it.node_id, it.source.clone()), (backup.last, backup.checked)))
        .collect();

    for volume in volumes {
        let found = latest.get(&(volume.node_id, volume.source.clone()));
        volume.backup = found.map(|&(last, checked)| BackupState { last, checked });
    }
}

pub(super) fn is_name(text: &str) -> bool {
    text.len() <= 128
        && text.starts_with(|text: char| text.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "._-".contains(character))
}

/// These become arguments and paths.
pub(super) fn check_names(request: &DataRequest) -> Result<(), Error> {
    let DataRequest { from, snapshot, into, .. } = request;
    let is_id =
        (4..=64).contains(&snapshot.len()) && snapshot.bytes().all(|it| it.is_ascii_hexdigit());
    let is_object =
        from.split_once('/').is_some_and(|(group, name)| is_name(group) && is_name(name));
    let checks = [
        (
            is_id || (snapshot.is_empty() && request.action != DataAction::Restore),
            "snapshot",
            snapshot,
            "an id that `smrctl volume snapshots` shows",
        ),
        (from.is_empty() || is_object, "from", from, "`GROUP/NAME` of an object"),
        (into.is_empty() || is_name(into), "into", into, "the name of a Docker volume"),
    ];
    let wrong = checks.into_iter().find(|it| !it.0);
    wrong.map_or(Ok(()), |(_, name, value, allowed)| Err(refused(name, value, allowed.to_owned())))
}
