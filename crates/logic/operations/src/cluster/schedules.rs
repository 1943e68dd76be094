//! Stores the runs of jobs: those that `smr-jobs` decides on, and the operations that are requested.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::{ASSIGNMENTS, JOB_RUNS, OBJECTS, RUNS, STOPS};
use smr_model::{
    DataJob, DataTask, GoDuration, JobKey, JobProgress, JobRun, JobState, Kind, OWN_JOB, ObjectKey,
    ReplicaKey, Spec, StartIntent, Task, spec::ContainersSpec,
};
use smr_state::Revision;

use crate::{
    plan::{Plan, Result},
    rows::{data_job_key, job_run_key, job_state_key},
};

/// The most runs that one transaction forgets. The others follow in the next.
const MAX_DELETIONS: usize = 200;

impl Plan<'_> {
    /// Returns the runs of a job, with their revisions.
    pub fn job_runs(&self, key: &JobKey) -> Result<Vec<(JobRun, Revision)>> {
        let rows = self.records.range(JOB_RUNS.of_service(&key.group, &key.name).query())?;
        let own = JOB_RUNS.readable(&rows).filter(|((_, (_, job)), ..)| *job == key.job);
        Ok(own.map(|(_, run, revision)| (run, revision)).collect())
    }

    /// Adds a run with arguments. `progress` is the default, unless it was refused at once.
    pub(super) fn add_run(
        &mut self,
        replica: &ReplicaKey,
        task: DataTask,
        progress: JobProgress,
    ) -> Result<(JobKey, JobRun)> {
        self.add_run_like(replica, task, JobRun { progress, ..JobRun::default() })
    }

    /// Adds a run with arguments, and the other fields of `template`.
    pub(super) fn add_run_like(
        &mut self,
        replica: &ReplicaKey,
        task: DataTask,
        template: JobRun,
    ) -> Result<(JobKey, JobRun)> {
        let job = data_job_key(replica, task.job());
        self.guard_raw(&OBJECTS.key(replica.object()))?;
        // The request was checked against the other operations.
        self.require(JOB_RUNS.of_service(&job.group, &job.name).unchanged_since(self.start));
        let mut state = self.guard(&job_state_key(&job))?.unwrap_or_default();
        state.last_number += 1;
        let run = JobRun {
            number: state.last_number,
            index: replica.index,
            due: self.now,
            manual: true,
            task: Some(task),
            ..template
        };
        self.put(&job_run_key(&job, &run), &run);
        self.put(&job_state_key(&job), &state);
        Ok((job, run))
    }

    /// Writes a job's state together with its runs, and only if it is unchanged: whichever leader gets
    /// there first creates the run of a due time.
    pub(super) fn schedule(&mut self, job: &JobKey) -> Result<Option<Timestamp>> {
        let object = ObjectKey::new(Kind::Containers, &job.group, &job.name);
        self.guard_raw(&OBJECTS.key(&object))?;
        let state = self.guard(&job_state_key(job))?.unwrap_or_default();
        let runs = self.job_runs(job)?;
        let Some(mut decision) = self.decide_runs(job, &object, state.clone(), &runs)? else {
            self.forget_runs(job, runs.iter().map(|(run, _)| run));
            // If runs remain, these deletions trigger another call.
            if runs.len() <= MAX_DELETIONS {
                self.delete(&job_state_key(job));
            }
            return Ok(None);
        };
        if job.job == DataJob::Backup.name() {
            let is_newly_due = |run: &JobRun| !run.manual && run.number > state.last_number;
            for run in decision.runs.iter_mut().filter(|run| is_newly_due(run)) {
                self.join_due_backups(job, run)?;
            }
        }
        let mut stored: BTreeMap<_, _> =
            runs.iter().map(|(run, seen)| ((run.index, run.number), (run, *seen))).collect();
        for run in &decision.runs {
            let row = job_run_key(job, run);
            match stored.remove(&(run.index, run.number)) {
                Some((before, _)) if before == run => continue,
                // A node may have claimed it in the meantime.
                Some((_, seen)) => self.require(row.unchanged(seen)),
                None => {}
            }
            self.put(&row, run);
        }
        self.forget_runs(job, stored.into_values().map(|(run, _)| run));
        if self.has_writes() || decision.state != state {
            self.put(&job_state_key(job), &decision.state);
        }
        for run in &decision.ended {
            self.announce_end(job, object.clone(), run);
        }
        Ok(Some(decision.wake_at.unwrap_or(Timestamp::MAX)))
    }

    /// Returns `None` if the object has no such job any more.
    fn decide_runs(
        &self,
        job: &JobKey,
        object: &ObjectKey,
        mut state: JobState,
        runs: &[(JobRun, Revision)],
    ) -> Result<Option<smr_jobs::Decision>> {
        let Some(Spec::Containers(spec, _)) = self.object(object)?.map(|it| it.definition.spec)
        else {
            return Ok(None);
        };
        let Some(schedule) = smr_jobs::schedule_of(object, &spec, &job.job) else {
            return Ok(None);
        };

        let assigned = self.records.range(ASSIGNMENTS.of_service(&job.group, &job.name).query())?;
        let nodes: BTreeMap<u32, Option<u64>> = ASSIGNMENTS
            .readable(&assigned)
            .map(|(replica, assignment, _)| (replica.index, assignment.node))
            .collect();
        let mut replicas: BTreeSet<u32> = nodes.keys().copied().collect();
        // The data of a replica that is scaled away can be moved and restored too.
        replicas.extend(
            runs.iter()
                .filter(|(run, _)| run.task.is_some() && run.progress.state.is_active())
                .map(|(run, _)| run.index),
        );

        let data_job = DataJob::named(&job.job);
        match data_job {
            Some(DataJob::Snapshots) => self.probe_changed_target(&spec, &mut state)?,
            Some(DataJob::Standby) => {
                let standby = spec.standby.filter(|_| !replicas.is_empty());
                state.max_age = standby.map(|standby| GoDuration(standby.loss_limit()));
            }
            // The data of a stopped replica is still worth a backup.
            Some(_) => {}
            None => {
                self.remove_stopped_replicas(job, &spec, &mut replicas)?;
                if job.job != OWN_JOB {
                    replicas = replicas.pop_first().into_iter().collect();
                }
            }
        }

        let is_down = |node| self.is_up(node).is_ok_and(|is_up| !is_up);
        let is_stranded = |run: &JobRun| {
            let node = run.task.as_ref().map(|it| it.node).or_else(|| *nodes.get(&run.index)?);
            // A new replica has yet to get its node when its target is tried.
            node.map_or(data_job != Some(DataJob::Snapshots), is_down)
        };
        let facts = smr_jobs::Job {
            schedule: &schedule,
            replicas: &replicas,
            is_down: &is_down,
            is_stranded: data_job.map(|_| &is_stranded as &dyn Fn(&JobRun) -> bool),
        };
        Ok(Some(smr_jobs::decide(
            self.now,
            facts,
            state,
            runs.iter().map(|(run, _)| run.clone()).collect(),
        )))
    }

    fn remove_stopped_replicas(
        &self,
        job: &JobKey,
        spec: &ContainersSpec,
        replicas: &mut BTreeSet<u32>,
    ) -> Result<()> {
        let stops = self.read(&STOPS.key((&job.group, &job.name)))?.unwrap_or_default();
        replicas.retain(|index| !stops.contains(*index));

        // `docker stop` has a record of its own.
        let kept = self.records.range(RUNS.of_service(&job.group, &job.name).query())?;
        for (replica, state, _) in RUNS.readable(&kept) {
            if spec.keep_container && state.intent == StartIntent::Stop {
                replicas.remove(&replica.index);
            }
        }
        Ok(())
    }

    fn forget_runs<'r>(&mut self, job: &JobKey, runs: impl Iterator<Item = &'r JobRun>) {
        for run in runs.take(MAX_DELETIONS) {
            self.delete(&job_run_key(job, run));
        }
    }

    fn announce_end(&mut self, job: &JobKey, object: ObjectKey, run: &JobRun) {
        let JobProgress { state, message, step, .. } = &run.progress;
        let state = state.as_str();
        match run.decode_task(&job.job) {
            Task::Command => self.event(
                &format!("job_{state}"),
                object,
                format!("job `{job}`: {}", run.outcome()),
            ),
            Task::List { .. } | Task::ProbeTarget | Task::Standby if !run.is_problem() => {}
            _ => {
                let details = if message.is_empty() { step } else { message };
                self.event(
                    &format!("operation_{state}"),
                    object,
                    format!("{}: {details}", job.operation_id(run.number)),
                );
            }
        }
    }

    /// Asks for a run whenever the target has changed, so that an error shows before the next backup.
    fn probe_changed_target(&self, spec: &ContainersSpec, state: &mut JobState) -> Result {
        let Some(key) = spec.backup_target() else { return Ok(()) };
        let (_, used) =
            smr_reconcile::backup_target(&key, &|key| Some(self.object(key).ok()??.definition));
        let mut revision = 0;
        for object in used {
            revision =
                revision.max(self.read_raw(&OBJECTS.key(object))?.map_or(0, |it| it.mod_revision));
        }
        let version = format!("{}/{}@{revision}", key.group, key.name);
        if state.tried_target != version {
            state.tried_target = version;
            state.request_start();
        }
        Ok(())
    }

    /// Asks for an update of a replica's standby, unless a request is pending.
    pub(super) fn request_update(&mut self, replica: &ReplicaKey) -> Result {
        let row = job_state_key(&data_job_key(replica, DataJob::Standby));
        self.guard_raw(&OBJECTS.key(replica.object()))?;
        let mut state = self.guard(&row)?.unwrap_or_default();
        if state.requested.is_empty() {
            state.request_start();
            self.put(&row, &state);
        }
        Ok(())
    }

    /// Returns when the last update of a replica's standby was due, if it has failed.
    pub(super) fn failed_update(&self, replica: &ReplicaKey) -> Result<Option<Timestamp>> {
        let state = self.read(&job_state_key(&data_job_key(replica, DataJob::Standby)))?;
        Ok(state.and_then(|it| it.problem).map(|it| it.due))
    }
}
