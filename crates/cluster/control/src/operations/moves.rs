//! Starts moves, for a user or a drain, and switches once their senders have copied everything.

use std::{collections::BTreeSet, time::Duration};

use smr_copies::{CopyState, Verdict};
use smr_keyspace::{COPIES, HEALTH, JOB_RUNS, NODE_SETTINGS};
use smr_model::{
    Copied, DataJob, DataTask, Feature, GoDuration, JobProgress, JobRun, JobRunState, MoveTask,
    NodeSettings, ReplicaKey,
    spec::{ContainersSpec, Reschedule},
};
use smr_wire::{DataAction, DataRequest, OperationView};

use super::{
    copies::{PlacedSet, refused},
    data::job_of,
    job_run_key, job_state_key,
};
use crate::{Actor, Control, Error, Transaction, now};

/// The sets that leave a drained node at a time.
const PARALLEL_MOVES: usize = 2;
/// How often a drain starts the move of one set.
const MAX_ATTEMPTS: usize = 3;

impl Control {
    /// Returns the runs of one of a replica's jobs, with their revisions.
    pub(super) fn runs_of(
        &self,
        replica: &ReplicaKey,
        job: DataJob,
    ) -> Result<Vec<(JobRun, u64)>, Error> {
        let mut runs = self.job_runs(&job_of(replica, job))?;
        runs.retain(|it| it.0.index == replica.index);
        Ok(runs)
    }

    fn refuse_during(&self, placed: &PlacedSet, job: DataJob) -> Result<(), Error> {
        for replica in placed.set.members.iter().map(|it| &it.key) {
            if let Some((run, _)) =
                self.runs_of(replica, job)?.iter().find(|it| it.0.progress.state.is_active())
            {
                let id = job_of(replica, job).operation_id(run.number);
                return Err(refused(
                    format!("{id} is in progress"),
                    &format!("`smrctl operation wait {id}` waits for it"),
                ));
            }
        }
        Ok(())
    }

    pub(super) fn refuse_during_move(&self, placed: &PlacedSet) -> Result<(), Error> {
        self.refuse_during(placed, DataJob::Move)
    }

    pub(super) async fn request_move(
        &self,
        replica: &ReplicaKey,
        request: &DataRequest,
        actor: &Actor,
    ) -> Result<OperationView, Error> {
        let max_stop = match request.max_stop {
            0 => MoveTask::MAX_STOP,
            seconds => GoDuration(Duration::from_secs(seconds.into())),
        };
        self.update(&format!("the data of {replica}"), async |tx| {
            let to = self.find_member(&request.node)?.id;
            let (placed, mut task) = self.plan_move(replica, Some(to)).await?;
            task.max_stop = max_stop;
            if request.action == DataAction::Estimate {
                task.estimates.clone_from(&placed.set.volumes);
            }
            if request.dry_run
                || (request.action == DataAction::Estimate && task.estimates.is_empty())
            {
                return Ok(OperationView::new(
                    job_of(placed.first(), DataJob::Move),
                    JobRun::default(),
                ));
            }
            self.start_move(tx, &placed, task, actor)
        })
        .await
    }

    async fn plan_move(
        &self,
        replica: &ReplicaKey,
        to: Option<u64>,
    ) -> Result<(PlacedSet, MoveTask), Error> {
        self.require_feature(Feature::VolumeCopies)?;
        let name = replica.generated_name();
        let hint = "`smrctl volume ls` lists the replicas with data; the others move with a drain";
        let placed = self
            .placed_set(replica)?
            .ok_or_else(|| refused(format!("no data pins {name}"), hint))?;
        let from = self.name_of(placed.node);
        if to == Some(placed.node) {
            return Err(refused(
                format!("the data of {name} is on {from} already"),
                "choose another node",
            ));
        }
        if !self.is_up(placed.node) {
            let hint = "`smrctl volume failover` uses a standby, and `smrctl volume restore --node` a backup";
            return Err(refused(format!("{from} is down, and has the data of {name}"), hint));
        }
        if self.has_row(&COPIES.key((placed.first(), placed.node)))? {
            return Err(refused(
                format!("the failover of {name} is not complete"),
                "`smrctl ps` shows why",
            ));
        }
        for member in placed.set.members.iter().filter_map(|it| self.candidate(&it.key)) {
            let may_move = |it: &ContainersSpec| {
                it.reschedule == Reschedule::Always
                    || it.placement.as_ref().is_some_and(|it| it.move_on_drain)
            };
            if member.spec().is_some_and(|it| it.keep_container && !may_move(it)) {
                let name = member.member.key.generated_name();
                let hint = "`placement: {moveOnDrain: true}` or `reschedule: always` accepts that";
                return Err(refused(
                    format!("{name} would lose the files in its container, outside its volumes"),
                    hint,
                ));
            }
        }
        self.refuse_during(&placed, DataJob::Move)?;
        self.refuse_during(&placed, DataJob::Restore)?;
        let to = self.choose_target(&placed, to).await?;
        Ok((placed, MoveTask { to, max_stop: MoveTask::MAX_STOP, drain: 0, estimates: Vec::new() }))
    }

    fn start_move(
        &self,
        tx: &mut Transaction,
        placed: &PlacedSet,
        task: MoveTask,
        actor: &Actor,
    ) -> Result<OperationView, Error> {
        if task.estimates.is_empty() {
            Self::begin_copy(tx, placed, task.to, CopyState::Incoming)?;
            let verb = format!(
                "move of {} to {} requested",
                placed.first().generated_name(),
                self.name_of(task.to)
            );
            tx.event(self.event("operation_started", placed.first().object(), &verb, actor));
        }
        Self::add_move(tx, placed.first(), (placed.node, task), JobProgress::default())
    }

    fn add_move(
        tx: &mut Transaction,
        replica: &ReplicaKey,
        (node, task): (u64, MoveTask),
        progress: JobProgress,
    ) -> Result<OperationView, Error> {
        let key = job_of(replica, DataJob::Move);
        tx.get_raw(&smr_keyspace::OBJECTS.key(replica.object()))?;
        let mut state = tx.get(&job_state_key(&key))?.unwrap_or_default();
        // The checks were made before the state was read.
        tx.require(JOB_RUNS.of_service(&key.group, &key.name).unchanged_since(tx.start_revision()));
        state.last_number += 1;
        let run = JobRun {
            number: state.last_number,
            index: replica.index,
            due: now(),
            manual: true,
            task: Some(DataTask { node, transfer: Some(task), ..DataTask::default() }),
            progress,
            ..JobRun::default()
        };
        tx.put(&job_run_key(&key, &run), &run);
        tx.put(&job_state_key(&key), &state);
        Ok(OperationView::new(key, run))
    }

    /// Ends a replica's move or the update of its standby, if the time has come.
    pub(super) fn settle_run(
        &self,
        tx: &mut Transaction,
        replica: &ReplicaKey,
        job: DataJob,
    ) -> Result<(), Error> {
        let is_copying = |it: &JobRun| {
            smr_copies::may_still_switch(it)
                && it.move_task().is_none_or(|it| it.estimates.is_empty())
        };
        let Some((mut run, seen)) =
            self.runs_of(replica, job)?.into_iter().find(|it| is_copying(&it.0))
        else {
            return Ok(());
        };
        let Some(to) = run.move_task().map(|it| it.to).or(run.progress.copied.map(|it| it.node))
        else {
            return Ok(());
        };
        let placed = match self.placed_set(replica) {
            Err(Error::VolumeRefused { .. }) => None,
            placed => placed?.filter(|it| Some(it.node) == run.progress.node_id),
        };
        let copy = tx.get(&COPIES.key((replica, to)))?.filter(|it| it.state.receives());
        tx.get_raw(&HEALTH.key(to))?;
        let obstacle = match (&placed, &copy) {
            _ if !self.is_up(to) => Some(format!("{} went down", self.name_of(to))),
            (_, None) => Some("its copy was discarded".to_owned()),
            (Some(placed), Some(copy)) if placed.set == copy.set => None,
            (Some(placed), Some(copy))
                if job == DataJob::Standby && placed.set.volumes == copy.set.volumes =>
            {
                None
            }
            _ => Some("its definition or its volumes have changed".to_owned()),
        };
        match (smr_copies::verdict(&run, obstacle), placed.zip(copy)) {
            (Verdict::Fail(why), _) => {
                (run.progress.state, run.progress.message) = (JobRunState::Failed, why)
            }
            (Verdict::Complete(Copied { as_of, .. }), Some((placed, copy))) => {
                let as_of = as_of.min(now());
                if job == DataJob::Move {
                    tx.push(COPIES.key((replica, to)).delete());
                    self.switch(tx, &placed, to, (CopyState::Old, as_of))?;
                } else {
                    self.record_update(tx, (replica, to), copy, as_of)?;
                }
                (run.progress.state, run.progress.exit_code) = (JobRunState::Completed, Some(0));
            }
            _ => return Ok(()),
        }
        run.progress.finished = Some(now());
        let row = job_run_key(&job_of(replica, job), &run);
        tx.require(row.unchanged(seen));
        tx.put(&row, &run);
        Ok(())
    }

    /// Takes one step to empty a node that is drained with `--move-volumes`, and withdraws that request
    /// once nothing is left to try.
    pub async fn empty_node(&self, node: u64) -> Result<(), Error> {
        self.update_optimistically("drain", async |tx| {
            let key = NODE_SETTINGS.key(node);
            let Some((settings, drain)) =
                self.row_with_revision(&key)?.filter(|it| it.0.moves_volumes)
            else {
                return Ok(());
            };
            tx.require(key.unchanged(drain));
            let (mut seen, mut active, mut due) = (BTreeSet::new(), 0, None);
            for (replica, known) in self.replica_volumes()? {
                if seen.contains(&replica) || known.volumes.iter().all(|it| it.node != node) {
                    continue;
                }
                let first = match self.placed_set(&replica) {
                    Ok(Some(placed)) if placed.node == node => {
                        seen.extend(placed.set.members.iter().map(|it| it.key.clone()));
                        placed.first().clone()
                    }
                    Ok(_) => continue,
                    Err(_) => replica,
                };
                let runs: Vec<JobRun> =
                    self.runs_of(&first, DataJob::Move)?.into_iter().map(|it| it.0).collect();
                let tried =
                    || runs.iter().filter(|it| it.move_task().is_some_and(|it| it.drain == drain));
                // A refused move never had a node.
                let is_over = tried().any(|it| it.cancelled || it.progress.node_id.is_none());
                if runs.iter().any(|it| it.progress.state.is_active()) {
                    active += 1;
                } else if !is_over && tried().count() < MAX_ATTEMPTS {
                    due.get_or_insert(first);
                }
            }
            match due.filter(|_| active < PARALLEL_MOVES) {
                Some(replica) => return self.move_for_drain(tx, &replica, node, drain).await,
                None if active > 0 || self.relocates_standby(node)? => {}
                None => tx.put(&key, &NodeSettings { moves_volumes: false, ..settings }),
            }
            Ok(())
        })
        .await
    }

    /// Starts a move. If that is refused, a failed run says why.
    async fn move_for_drain(
        &self,
        tx: &mut Transaction,
        replica: &ReplicaKey,
        node: u64,
        drain: u64,
    ) -> Result<(), Error> {
        let message = match self.plan_move(replica, None).await {
            Ok((placed, task)) => {
                return self
                    .start_move(
                        tx,
                        &placed,
                        MoveTask { drain, ..task },
                        &Actor::node(self.node_name()),
                    )
                    .map(drop);
            }
            Err(Error::VolumeRefused { message, hint }) => format!("{message}; {hint}"),
            Err(error @ Error::OlderMember { .. }) => error.to_string(),
            Err(error) => return Err(error),
        };
        let task = MoveTask { to: 0, max_stop: MoveTask::MAX_STOP, drain, estimates: Vec::new() };
        let progress = JobProgress {
            state: JobRunState::Failed,
            finished: Some(now()),
            message,
            ..JobProgress::default()
        };
        Self::add_move(tx, replica, (node, task), progress).map(drop)
    }
}
