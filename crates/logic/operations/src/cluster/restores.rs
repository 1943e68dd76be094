//! Starts a restore or a listing of snapshots.

use smr_keyspace::{ASSIGNMENTS, COPIES, LOCATIONS};
use smr_model::{
    CopyState, DataTask, JobKey, JobProgress, JobRun, LocatedVolume, ReplicaKey, RestoreMode, Spec,
    Task, VolumeCopy, VolumeOrigin, VolumeScope,
};

use super::switch::Relocation;
use crate::{
    plan::{Plan, PlanError, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy, data_job_key},
};

/// The most listings of one object at a time.
const MAX_LISTINGS: usize = 8;

/// A request to read a replica's backups. Its string fields mean the same as in [`DataTask`].
#[derive(Debug, Clone, Default)]
pub struct SnapshotRequest {
    /// The node that does it; that of the replica by default.
    pub node: Option<u64>,
    /// The object whose repository is read.
    pub from: String,
    /// The snapshot to restore. Without one, the snapshots are listed.
    pub snapshot: String,
    /// A new volume to fill.
    pub into: String,
    /// Whether the present data is replaced without a snapshot of it.
    pub skips_save: bool,
    /// What the restore starts from.
    pub mode: RestoreMode,
}

fn invalid<T>(name: &'static str, value: String, allowed: impl Into<String>) -> Result<T> {
    Err(PlanError::Parameter { name, value, allowed: allowed.into() })
}

impl Plan<'_> {
    /// Stores the run.
    pub fn request_restore_or_listing(
        &mut self,
        replica: &ReplicaKey,
        request: SnapshotRequest,
    ) -> Result<(JobKey, JobRun)> {
        let SnapshotRequest { node, from, snapshot, into, skips_save, mode } = request;
        let is_restore = !snapshot.is_empty();
        let replaces_data = is_restore && into.is_empty();
        let volumes = self.guard(&LOCATIONS.key(replica))?.unwrap_or_default().volumes;
        let node = self.node_for_snapshots(replica, &volumes, node, replaces_data)?;
        let mut task =
            DataTask { node, from, snapshot, into, skips_save, mode, ..DataTask::default() };
        let runs = self.job_runs(&data_job_key(replica, task.job()))?;
        let mut active =
            runs.iter().map(|(run, _)| run).filter(|run| run.progress.state.is_active());
        let is_busy = if is_restore {
            active.any(|run| run.index == replica.index)
        } else {
            active.count() >= MAX_LISTINGS
        };
        if is_busy {
            let allowed =
                "`smrctl operation ls` to find the one in progress; wait for it, or cancel it";
            return invalid("replica", replica.generated_name(), allowed);
        }
        if replaces_data {
            task.fills_copy = self.prepare_restore(replica, &volumes, node)?;
        }
        if is_restore {
            self.actor_event(
                "operation_started",
                replica,
                &format!("restore of snapshot {} requested", task.snapshot),
            );
        }
        let (job, mut run) = self.add_run(replica, task, JobProgress::default())?;
        run.progress.node = self.node_name(node);
        Ok((job, run))
    }

    /// Stores a run that tries a restore of this snapshot, on the replica's node.
    pub fn request_check(
        &mut self,
        replica: &ReplicaKey,
        snapshot: &str,
    ) -> Result<(JobKey, JobRun)> {
        let node = self.read(&ASSIGNMENTS.key(replica))?.and_then(|it| it.node);
        let Some(node) = node.filter(|node| self.is_up(*node).unwrap_or(false)) else {
            let message = format!("{} has no node that is up", replica.generated_name());
            return refused(message, "`smrctl ps` shows why");
        };
        let runs = self.runs_of(replica)?;
        if runs.iter().any(|it| it.is_active() && matches!(it.task, Task::Check { .. })) {
            let message = format!("{} is being checked", replica.generated_name());
            return refused(message, "`smrctl operation ls` shows its progress");
        }
        let snapshot = snapshot.to_owned();
        let task = DataTask { node, snapshot, is_check: true, ..DataTask::default() };
        self.add_run(replica, task, JobProgress::default())
    }

    fn node_for_snapshots(
        &self,
        replica: &ReplicaKey,
        volumes: &[LocatedVolume],
        wanted: Option<u64>,
        replaces_data: bool,
    ) -> Result<u64> {
        let assignment = self.read(&ASSIGNMENTS.key(replica))?;
        if assignment.is_none() && !self.can_restore_unassigned(replica)? {
            let ReplicaKey { group, name, .. } = replica;
            let hint =
                format!("scale it up; after `smrctl stop {group}/{name}`, that starts nothing");
            return refused(format!("{} is scaled away", replica.generated_name()), hint);
        }
        let current_node = volumes
            .iter()
            .max_by_key(|it| it.since)
            .map(|it| it.node)
            .or(assignment.and_then(|it| it.node));
        let node = match (wanted, current_node) {
            (Some(node), _) if self.is_up(node)? => node,
            (Some(node), _) => return invalid("node", self.node_name(node), "a node that is up"),
            (None, Some(current_node)) if self.is_up(current_node)? => current_node,
            (None, _) if !replaces_data => self.records.node_id(),
            (None, _) => {
                let message = format!("{} has no node that is up", replica.generated_name());
                return refused(message, "name one with `--node`");
            }
        };
        // No data would bring the replica there, so the restore would wait for ever.
        if replaces_data && Some(node) != current_node && self.has_no_volume(replica)? {
            let message = format!("{} has no volume to restore there", replica.generated_name());
            return refused(message, "leave out `--node`, once `smrctl ps` shows it on a node");
        }
        if !replaces_data && Some(node) != current_node && self.is_restricted(node)? {
            let allowed =
                "a manager, or the replica's own node; another worker may not read its backups";
            return invalid("node", self.node_name(node), allowed);
        }
        Ok(node)
    }

    /// Returns the records that bring the replica, and all that share its volumes, to `node`. Its own
    /// are incomplete until the restore has filled them.
    fn relocations_for_restore(
        &self,
        replica: &ReplicaKey,
        restored: &[LocatedVolume],
        node: u64,
    ) -> Result<Vec<Relocation>> {
        let mut relocations = Vec::new();
        for (user, before) in self.locations()?.iter() {
            let mut after = before.clone();
            for volume in &mut after.volumes {
                let Some(namesake) = restored.iter().find(|own| own.source == volume.source) else {
                    continue;
                };
                let is_shared = volume.facts.scope == Some(VolumeScope::Shared);
                if volume.node != namesake.node && (volume.node == node || is_shared) {
                    let allowed = format!(
                        "`--into`, because `{}` has its own data in `{}`",
                        user.generated_name(),
                        volume.source
                    );
                    return invalid("replica", replica.generated_name(), allowed);
                }
                if volume.node == namesake.node && volume.node != node {
                    self.relocate(volume, node);
                    volume.facts.is_incoming = user == replica;
                }
            }
            if after == *before {
                continue;
            }
            if let Some(left) = after
                .volumes
                .iter()
                .find(|volume| volume.node != node && volume.kind != VolumeOrigin::Image)
            {
                let allowed = format!(
                    "`{}`, whose backup also has `{}`, or first run `smrctl volume forget` for it",
                    user.generated_name(),
                    left.source
                );
                return invalid("replica", replica.generated_name(), allowed);
            }
            relocations.push(Relocation { replica: user.clone(), before: before.clone(), after });
        }
        Ok(relocations)
    }

    /// Returns whether the restore fills a copy, and switches last. Otherwise the data counts as being
    /// on `node` from now on, and as incomplete if it was elsewhere.
    fn prepare_restore(
        &mut self,
        replica: &ReplicaKey,
        volumes: &[LocatedVolume],
        node: u64,
    ) -> Result<bool> {
        volumes.iter().try_for_each(|it| self.refuse_if_being_removed(node, &it.source))?;
        let relocations = self.relocations_for_restore(replica, volumes, node)?;
        self.protect_project_set(replica, node)?;
        // A set that cannot be copied can still be restored.
        if let Some(placed) = unless_refused(self.placed_set(replica))?.flatten() {
            self.refuse_during(&placed, Task::relocates)?;
            if placed.node != node {
                self.check_placement(
                    &placed.set,
                    node,
                    self.cluster.ok_or(PlanError::NeedsCluster)?,
                )?;
                if placed.first() == replica && self.can_fill_copy(&placed, node)? {
                    return self.begin_copy(&placed, node, CopyState::Incoming).map(|()| true);
                }
                // Only the replica's own node can load a dump, so a failure would leave it there without data.
                if self.is_dumped(replica)? && self.is_intact(&placed)? {
                    let name = format!("{}/{}", replica.group, replica.generated_name());
                    return refused(
                        format!(
                            "{} is up and has the data, so the dump is loaded there",
                            self.node_name(placed.node)
                        ),
                        format!(
                            "restore without `--node`, and then run `smrctl volume move {name} {}`",
                            self.node_name(node)
                        ),
                    );
                }
            }
            self.leave_restored(&placed, node)?;
        }
        self.store_relocations(relocations)?;
        for stored in self.copies()? {
            if stored.node == node && stored.copy.set.has(replica) {
                self.forget_copy(&stored)?;
            }
        }
        Ok(false)
    }

    pub(super) fn is_dumped(&self, replica: &ReplicaKey) -> Result<bool> {
        let defined = self.defined_replica(replica)?;
        let backup = defined.as_ref().and_then(|it| it.spec()?.backup.as_ref());
        Ok(backup.is_some_and(|it| !it.dump.is_empty()))
    }

    /// Returns to a copy after a restore that has failed. Returns `false` if that is not the situation.
    pub(super) fn abandon_restore(&mut self, stored: &StoredCopy) -> Result<bool> {
        let VolumeCopy { set, state, as_of, .. } = &stored.copy;
        let volumes = self.written_volumes(&stored.first)?;
        let is_usable = matches!(state, CopyState::Old | CopyState::Diverged)
            && as_of.is_some()
            && volumes
                .iter()
                .all(|it| it.node != stored.node && stored.copy.has_volume(&it.source));
        let Some(incomplete) = volumes.iter().find(|it| it.facts.is_incoming && is_usable) else {
            return Ok(false);
        };
        let placed = PlacedSet { node: incomplete.node, set: set.clone() };
        self.refuse_during(&placed, |task| matches!(task, Task::Restore { .. }))?;
        self.forget_copy(stored)?;
        self.switch(&placed, stored.node)?;
        let remains = VolumeCopy::begun(
            CopyState::Diverged,
            set.clone(),
            Some(stored.copy.clone()),
            self.now,
        );
        self.put(&COPIES.key((&stored.first, placed.node)), &remains);
        self.actor_event(
            "volume_placed",
            &stored.first,
            "a copy was placed instead of a failed restore",
        );
        Ok(true)
    }

    /// Returns whether a replica can be restored while it is scaled away. A restricted worker gets a backup
    /// target only together with a replica.
    pub fn can_restore_unassigned(&self, replica: &ReplicaKey) -> Result<bool> {
        let Some(placed) = unless_refused(self.placed_set(replica))?.flatten() else {
            return Ok(false);
        };
        Ok(placed.first() == replica
            && self.has_plain_mounts(&placed)?
            && !self.is_restricted(placed.node)?)
    }

    fn can_fill_copy(&self, placed: &PlacedSet, node: u64) -> Result<bool> {
        let is_free =
            self.read(&COPIES.key((placed.first(), node)))?.is_none_or(|it| !it.state.is_updated())
                && unless_refused(self.check_overwrites(placed, node, &self.copies()?))?.is_some();
        Ok(is_free && self.has_plain_mounts(placed)?)
    }

    /// Returns whether the records of a set are all that a restore needs. Only the node that has rendered
    /// the replica can load a dump, and knows how special mounts are made.
    fn has_plain_mounts(&self, placed: &PlacedSet) -> Result<bool> {
        let object = self.object(&placed.first().object())?;
        let Some(Spec::Containers(spec, init)) = object.map(|it| it.definition.spec) else {
            return Ok(false);
        };
        let has_plain_files = spec.backup.is_some_and(|it| it.dump.is_empty())
            && placed.set.userns_mode.is_empty()
            && init.is_none_or(|it| it.volumes.is_empty())
            && spec.volumes.iter().all(|it| it.subdirectory.is_empty());
        let recorded = self.read(&LOCATIONS.key(placed.first()))?.unwrap_or_default();
        let is_all_local = recorded.volumes.iter().all(|it| {
            placed.set.has_source(&it.source) || placed.set.read_paths.contains(&it.source)
        });
        // A volume that a release has dropped keeps its last mount point.
        let has_current_paths = recorded.volumes.iter().all(|known| {
            known.kind == VolumeOrigin::Image
                || spec.volumes.iter().any(|it| it.mount_point == known.mount_point)
        });
        Ok(has_plain_files && is_all_local && has_current_paths)
    }

    /// Keeps what may be newer than the snapshot that `node` gets: the former data, or else its standby.
    pub(super) fn leave_restored(&mut self, placed: &PlacedSet, node: u64) -> Result {
        if !self.is_intact(placed)? {
            self.preserve_standby(placed, node)?;
        }
        if placed.node != node {
            self.leave_diverged_copy(placed)?;
        }
        Ok(())
    }
}
