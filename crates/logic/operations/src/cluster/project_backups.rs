//! Finds the backups of a project that are requested or due together, and makes them parts of one.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::{ASSIGNMENTS, JOB_RUNS, LOCATIONS, MEMBERS, NODES, OBJECTS, REPLICA_FILES};
use smr_model::{
    DataJob, Feature, JobKey, JobRun, LocatedVolume, NodeFeatures, ProjectPart, ReplicaKey, Spec,
    Task, VolumeScope, docker_names::is_container_key, spec::Backup,
};
use smr_reconcile::{is_mounted_by, pinning_volumes};

use crate::{
    plan::{Plan, Result, refused},
    rows::{data_job_key, job_run_key, job_state_key},
};

/// A service of a project, with its assigned replicas.
struct Service {
    replicas: Vec<ReplicaKey>,
    backup: Option<Box<Backup>>,
    has_writable_files: bool,
}

/// Returns whether two records are of the same files.
pub(super) fn is_same_volume(one: &LocatedVolume, other: &LocatedVolume) -> bool {
    one.source == other.source
        && (one.node == other.node || one.facts.scope == Some(VolumeScope::Shared))
}

/// Returns the share of a replica in a backup of these replicas.
fn part_of(replica: &ReplicaKey, all: &[ReplicaKey], time: Timestamp) -> ProjectPart {
    ProjectPart {
        name: ProjectPart::name_at(time),
        with: ProjectPart::list(all),
        takes_turn: all.iter().any(|other| other.name == replica.name && other != replica),
        ..ProjectPart::default()
    }
}

impl Plan<'_> {
    /// Stores a run for each part of a new backup of a project. They all have its name.
    pub fn request_project_backup(&mut self, group: &str) -> Result<Vec<(JobKey, JobRun)>> {
        self.refuse_during_project_runs(group, |task| {
            matches!(task, Task::Backup | Task::Restore { .. } | Task::RestoreElsewhere { .. })
        })?;
        let replicas = self.backup_parts(&self.services(group)?)?;
        if replicas.is_empty() {
            return refused(
                format!("no service of `{group}` has `backup` and data"),
                "add `x-backup` to the Compose file, and apply that; `smrctl volume ls` lists the data",
            );
        }
        check_count(group, replicas.len())?;

        let mut started = Vec::new();
        for replica in &replicas {
            let job = data_job_key(replica, DataJob::Backup);
            self.guard_raw(&OBJECTS.key(replica.object()))?;
            let mut state = self.guard(&job_state_key(&job))?.unwrap_or_default();
            state.last_number += 1;
            let run = JobRun {
                number: state.last_number,
                index: replica.index,
                due: self.now,
                manual: true,
                // The leader lets the replicas of a service take turns.
                held: true,
                part: Some(Box::new(part_of(replica, &replicas, self.now))),
                ..JobRun::default()
            };
            self.put(&job_run_key(&job, &run), &run);
            self.put(&job_state_key(&job), &state);
            started.push((job, run));
        }
        let name = ProjectPart::name_at(self.now);
        self.actor_event("operation_started", &replicas[0], &format!("backup {name} requested"));
        Ok(started)
    }

    /// Refuses while a service of the project has such a run, or one that the others still wait for.
    pub(super) fn refuse_during_project_runs(
        &mut self,
        group: &str,
        conflicts: fn(&Task) -> bool,
    ) -> Result {
        let rows = JOB_RUNS.matching(Some(group), None);
        self.require(rows.unchanged_since(self.start));
        let runs = self.runs(rows.query())?;
        let mut unfinished = runs.iter().filter(|it| it.is_active() || it.is_open_part());
        let Some(other) = unfinished.find(|it| conflicts(&it.task)) else { return Ok(()) };
        let id = other.operation_id();
        refused(
            format!("{id} is in progress"),
            format!("`smrctl operation wait {id}` waits for it"),
        )
    }

    /// Makes a run that has just become due a part, if other backups of its project are due with it. The
    /// leader decides for each service apart, so this depends on the schedules, and not on their runs.
    pub(super) fn join_due_backups(&self, job: &JobKey, run: &mut JobRun) -> Result {
        let replica = ReplicaKey::new(&job.group, &job.name, run.index);
        if is_container_key(&replica.object()) || !self.all_nodes_have(Feature::SafeDefaults)? {
            return Ok(());
        }
        let mut services = self.services(&job.group)?;
        let is_project = services.len() > 1;
        services.retain(|service| service.backup.is_some());
        let is_only_backup = services.len() == 1;

        let mut due = Vec::new();
        for service in services {
            if self.is_due(&service, run.due)? {
                due.push(service);
            }
        }
        let replicas = self.backup_parts(&due)?;
        let names: BTreeSet<&str> = replicas.iter().map(|it| it.name.as_str()).collect();
        let is_joint = names.len() > 1 || (is_project && is_only_backup);
        if is_joint && replicas.contains(&replica) && replicas.len() <= ProjectPart::MAX {
            run.part = Some(Box::new(part_of(&replica, &replicas, run.due)));
        }
        Ok(())
    }

    fn is_due(&self, Service { replicas, backup, .. }: &Service, time: Timestamp) -> Result<bool> {
        let (Some(first), Some(backup)) = (replicas.first(), backup) else { return Ok(false) };
        let state = self.read(&job_state_key(&data_job_key(first, DataJob::Backup)))?;
        let calendar = backup.schedule_of(DataJob::Backup, &first.group).calendar().ok();
        let next = calendar.and_then(|it| it.next_after(time - SignedDuration::from_secs(1)));
        Ok(next == Some(time) && state.is_some_and(|it| !it.paused))
    }

    /// An older node would take a part for an ordinary backup, and drop its marks.
    pub(super) fn all_nodes_have(&self, feature: Feature) -> Result<bool> {
        for node in MEMBERS.keys(&self.records.range(MEMBERS.query().keys_only())?) {
            let features = self.read(&NODES.view::<NodeFeatures>().key(node))?;
            if features.is_some_and(|it| !it.has(feature)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The containers of `docker run` have a group in common, but are no project.
    fn services(&self, group: &str) -> Result<Vec<Service>> {
        let rows =
            self.records.range(ASSIGNMENTS.matching(Some(group), None).query().keys_only())?;
        let mut by_object: BTreeMap<_, Vec<ReplicaKey>> = BTreeMap::new();
        for replica in ASSIGNMENTS.keys(&rows) {
            by_object.entry(replica.object()).or_default().push(replica);
        }
        by_object.retain(|object, _| !is_container_key(object));

        let mut services = Vec::new();
        for (object, mut replicas) in by_object {
            if let Some(Spec::Containers(spec, _)) =
                self.object(&object)?.map(|it| it.definition.spec)
            {
                replicas.sort();
                let has_writable_files = spec.has_writable_files();
                services.push(Service { replicas, backup: spec.backup, has_writable_files });
            }
        }
        Ok(services)
    }

    /// Returns the replicas that have something to save. Of those that share all their volumes, the first
    /// stands for the rest, because its pause includes them.
    fn backup_parts(&self, services: &[Service]) -> Result<Vec<ReplicaKey>> {
        let mut parts = Vec::new();
        for Service { replicas, backup, has_writable_files } in services {
            let Some(backup) = backup else { continue };
            let mut covered: Vec<LocatedVolume> = Vec::new();
            for replica in replicas {
                let volumes = self.saved_volumes(replica)?;
                let is_new =
                    |own: &LocatedVolume| !covered.iter().any(|it| is_same_volume(own, it));
                // Most such files are only read, and a service may have many replicas.
                let has_files = *has_writable_files
                    && (*replica == replicas[0]
                        || self.read(&REPLICA_FILES.key(replica))?.is_some_and(|it| it.has_writes));
                let has_other_data = has_files || !backup.dump.is_empty();
                if volumes.iter().any(is_new) || (volumes.is_empty() && has_other_data) {
                    parts.push(replica.clone());
                    covered.extend(volumes);
                }
            }
        }
        Ok(parts)
    }

    /// Returns the recorded volumes that a replica writes to, also those that do not pin it.
    pub(super) fn saved_volumes(&self, replica: &ReplicaKey) -> Result<Vec<LocatedVolume>> {
        let Some(object) = self.object(&replica.object())? else { return Ok(Vec::new()) };
        let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        let pins = pinning_volumes(&known, &object.definition);
        let mut volumes = known.volumes.clone();
        volumes.retain(|volume| {
            let is_only_read = pins.iter().any(|(pin, is_written)| *pin == volume && !is_written);
            is_mounted_by(volume, &object.definition) && !is_only_read
        });
        Ok(volumes)
    }
}

pub(super) fn check_count(group: &str, parts: usize) -> Result {
    if parts <= ProjectPart::MAX {
        return Ok(());
    }
    refused(
        format!("`{group}` has {parts} replicas with data, and the limit is {}", ProjectPart::MAX),
        format!("name one service at a time, as `{group}/SERVICE`"),
    )
}
