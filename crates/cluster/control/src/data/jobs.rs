//! Reads scheduled jobs, and stores what users ask of them. The leader acts on that.

use smr_keyspace::{JOB_RUNS, OBJECTS, SCHEDULES, STOPS};
use smr_model::{JobKey, JobRun, JobState, Kind, OWN_JOB, ObjectKey, ReplicaKey, Spec, Task};
use smr_operations::{job_run_key, job_state_key};
use smr_planning::Actor;
use smr_wire::{JobAction, JobHistory, JobList, JobResponse, JobView, LogQuery};

use crate::{DataHandle, Error};

/// The most manual runs that wait for the leader.
const MAX_REQUESTS: usize = 8;

/// A lost run continues if its node was only partitioned.
fn may_still_run(run: &JobRun) -> bool {
    let is_unreported = run.progress.node_id.is_some_and(|node| run.is_owed_by(node));
    run.progress.state.is_active() || (is_unreported && !run.cancelled)
}

impl DataHandle<'_> {
    /// Lists all jobs.
    pub async fn jobs(self) -> Result<JobList, Error> {
        self.control.barrier().await?;
        let rows = self.control.scan(SCHEDULES.query())?.kvs;
        let view = |((smr_model::ServiceKey { group, name }, job), state, _)| JobView {
            key: JobKey { group, name, job },
            state,
        };
        Ok(JobList { items: SCHEDULES.readable(&rows).map(view).collect() })
    }

    /// Returns a job with its runs.
    pub async fn job_history(self, key: &JobKey) -> Result<JobHistory, Error> {
        self.control.barrier().await?;
        let state = self.job_state(key)?;
        let mut runs: Vec<JobRun> =
            self.data_plan().job_runs(key)?.into_iter().map(|(run, _)| run).collect();
        runs.sort_by_key(|run| (run.number, run.index));
        Ok(JobHistory { job: JobView { key: key.clone(), state }, runs })
    }

    /// Returns the run whose log a query asks for, if it is kept.
    pub fn logged_run(
        self,
        replica: &ReplicaKey,
        query: &LogQuery,
    ) -> Result<Option<JobRun>, Error> {
        let job = query.job.as_deref().unwrap_or(OWN_JOB);
        query
            .run
            .map_or(Ok(None), |number| self.control.row(&JOB_RUNS.key((replica, (number, job)))))
    }

    /// Runs, pauses, resumes or cancels a job.
    pub async fn change_job(
        self,
        key: &JobKey,
        action: JobAction,
        actor: &Actor,
    ) -> Result<JobResponse, Error> {
        let object = ObjectKey::new(Kind::Containers, &key.group, &key.name);
        self.control
            .update(&format!("job {key}"), async |tx| {
                // A record that outlived its object would apply to the next object of that name.
                tx.get_raw(&OBJECTS.key(&object))?;
                tx.get_raw(&job_state_key(key))?;
                let mut state = self.job_state(key)?;

                let mut numbers = Vec::new();
                let verb = match action {
                    JobAction::Run if JobRun::default().decode_task(&key.job) == Task::Invalid => {
                        let allowed = format!("`smrctl {}`", key.job.replace('.', " "));
                        return Err(Error::Parameter {
                            name: "job",
                            value: key.to_string(),
                            allowed,
                        });
                    }
                    JobAction::Run if state.requested.len() >= MAX_REQUESTS => {
                        return Err(Error::Contended { key: format!("job {key}") });
                    }
                    JobAction::Run => {
                        self.check_can_run(key)?;
                        numbers.push(state.request_start());
                        "requested"
                    }
                    JobAction::Pause => {
                        (state.paused, state.next) = (true, None);
                        "paused"
                    }
                    JobAction::Resume => {
                        state.paused = false;
                        "resumed"
                    }
                    JobAction::Cancel => {
                        numbers.append(&mut state.requested);
                        for (run, seen) in self
                            .data_plan()
                            .job_runs(key)?
                            .into_iter()
                            .filter(|(run, _)| may_still_run(run))
                        {
                            let row = job_run_key(key, &run);
                            numbers.push(run.number);
                            tx.require(row.unchanged(seen));
                            tx.put(&row, &JobRun { cancelled: true, ..run });
                        }
                        numbers.sort_unstable();
                        numbers.dedup();
                        "cancelled"
                    }
                };

                tx.put(&job_state_key(key), &state);
                tx.event(self.control.event(
                    &format!("job_{verb}"),
                    object.clone(),
                    &format!("job `{key}` {verb}"),
                    actor,
                ));
                Ok(JobResponse { numbers })
            })
            .await
    }

    /// A run that no replica can begin would be skipped, or surprise its user when it begins much later.
    fn check_can_run(self, key: &JobKey) -> Result<(), Error> {
        let object = ObjectKey::new(Kind::Containers, &key.group, &key.name);
        let stored = self.control.stored_object(&object)?.map(|it| it.definition.spec);
        let Some(Spec::Containers(spec, _)) = stored else { return Ok(()) };
        let service = object.service();
        let refuse = |why: &str, hint: String| {
            Err(Error::Refused { message: format!("job `{key}` cannot run: {why}"), hint })
        };
        if !spec.is_global() && spec.replica_count() == 0 {
            let hint = format!("`smrctl scale {service} 1` gives it one");
            return refuse("its service has no replicas", hint);
        }

        // Backups need no running container, and just after an apply the replicas have yet to appear.
        let (_, views) =
            self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
        if views.is_empty() || JobRun::default().decode_task(&key.job) != Task::Command {
            return Ok(());
        }
        let stops = self.control.row(&STOPS.key((&key.group, &key.name)))?.unwrap_or_default();
        let started: Vec<_> =
            views.iter().filter(|it| !stops.contains(it.status.key.index)).collect();
        if started.is_empty() {
            return refuse("its service is stopped", format!("`smrctl start {service}` starts it"));
        }
        if started.iter().all(|it| it.status.node_down) {
            let hint = format!("`smrctl status {service}` shows what to do");
            return refuse("its node is down", hint);
        }
        Ok(())
    }

    /// Returns a job's state. Just after an apply, the leader has not stored one yet.
    pub(crate) fn job_state(self, key: &JobKey) -> Result<JobState, Error> {
        let service = ObjectKey::new(Kind::Containers, &key.group, &key.name);
        let object = self.control.raw_row(&OBJECTS.key(&service))?;
        let object = object.map(|kv| self.control.decode(&kv)).transpose()?;
        match object.map(|it| it.definition.spec) {
            Some(Spec::Containers(spec, _))
                if smr_jobs::schedule_of(&service, &spec, &key.job).is_some() =>
            {
                Ok(self.control.row(&job_state_key(key))?.unwrap_or_default())
            }
            _ => Err(Error::NoJob { key: key.clone() }),
        }
    }
}
