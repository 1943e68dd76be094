//! Lets the parts of a project's backup or restore pass each stage together.
//!
//! A restricted worker sees only its own runs. So each node reports the stage that it has reached, and
//! the leader writes into every run the stage that all have reached.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::{JOB_RUNS, LOCATIONS, PROJECT_RESTORES, STATUSES};
use smr_model::{
    DataJob, EngineState, JobRun, JobRunState, LocatedVolume, PartStage, ProjectPart,
    ProjectRestore, ReplicaKey, ReplicaState,
};

use super::project_backups::is_same_volume;
use crate::{
    plan::{Plan, Result},
    rows::StoredRun,
};

/// How long the others wait for a part that has no run, or whose restore no node begins.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// How long a restore waits for the project's other containers to stop.
const STOP_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// The leader's duties do not follow statuses, which change all the time. Meanwhile it reads them this often.
const STOP_INTERVAL: SignedDuration = SignedDuration::from_millis(200);

/// The runs of one backup or restore, each with its part.
type Parts<'a> = [(&'a StoredRun, &'a ProjectPart)];

/// What the leader tells all parts.
enum Verdict {
    /// They may pass this stage. Unless a run changes, it decides again at this time.
    Pass(PartStage, Option<Timestamp>),
    /// They no longer wait for each other, for this reason.
    Broken(String),
}

fn is_restore(parts: &Parts<'_>) -> bool {
    parts[0].0.key.job == DataJob::Restore.name()
}

/// Returns the stage that all parts have reached, unless one will never reach the last.
fn judge(group: &str, parts: &Parts<'_>, now: Timestamp) -> Verdict {
    let (first, ProjectPart { with, .. }) = parts[0];
    for (stored, part) in parts {
        let has_ended = !stored.is_active() || stored.run.cancelled;
        if !part.broken.is_empty() {
            return Verdict::Broken(part.broken.clone());
        } else if part.with != *with {
            return Verdict::Broken("the project's services have changed meanwhile".to_owned());
        } else if has_ended && stored.run.progress.reached != PartStage::Done {
            return Verdict::Broken(format!("{} has not done its part", stored.operation_id()));
        }
    }

    let deadline = first.run.due + START_TIMEOUT;
    let mut reached = PartStage::Done;
    for replica in ProjectPart::replicas(group, with) {
        let run = parts.iter().find(|it| it.0.key.replica == replica).map(|it| &it.0.run);
        // The backups of members wait for their turns.
        let is_late =
            |run: &JobRun| is_restore(parts) && run.progress.state == JobRunState::Waiting;
        match run.filter(|run| !is_late(run)) {
            Some(run) => reached = reached.min(run.progress.reached),
            None if now < deadline => return Verdict::Pass(PartStage::Begun, Some(deadline)),
            None => {
                let name = replica.generated_name();
                return Verdict::Broken(format!("the part of {name} has not started"));
            }
        }
    }
    Verdict::Pass(reached, None)
}

impl Plan<'_> {
    /// Returns whether a change of this service may call for [`Duty::Coordinate`](super::Duty::Coordinate).
    pub(super) fn needs_coordination(&self, group: &str, name: &str) -> Result<bool> {
        let runs = self.runs(JOB_RUNS.of_service(group, name).query())?;
        Ok(runs.iter().any(StoredRun::is_open_part)
            || self.row_exists(&PROJECT_RESTORES.key(group))?)
    }

    pub(super) fn coordinate(&mut self, group: &str) -> Result<Option<Timestamp>> {
        let runs = self.runs(JOB_RUNS.matching(Some(group), None).query())?;
        let mut open: BTreeMap<_, Vec<(&StoredRun, &ProjectPart)>> = BTreeMap::new();
        for stored in &runs {
            if let Some(part) = stored.run.part.as_deref() {
                let id = (&stored.key.job, &part.name, stored.run.manual);
                open.entry(id).or_default().push((stored, part));
            }
        }
        open.retain(|_, parts| parts.iter().any(|(_, part)| part.is_open()));
        let has_restore = open.values().any(|parts| is_restore(parts));

        let mut times = Vec::new();
        for parts in open.values() {
            let verdict = match judge(group, parts, self.now) {
                Verdict::Pass(reached, None) if is_restore(parts) => {
                    self.advance_restore(group, parts, reached)?
                }
                // The operations of a replica take turns, so the two could wait for each other.
                Verdict::Pass(..) if has_restore && !is_restore(parts) => {
                    Verdict::Broken("the project is being restored".to_owned())
                }
                verdict => verdict,
            };
            self.tell_parts(parts, &verdict)?;
            if let Verdict::Pass(_, Some(time)) = verdict {
                times.push(time);
            }
        }
        if !has_restore {
            self.resume_project(group)?;
        }
        Ok(times.into_iter().min())
    }

    fn tell_parts(&mut self, parts: &Parts<'_>, verdict: &Verdict) -> Result {
        for &(stored, before) in parts {
            let mut part = before.clone();
            match verdict {
                Verdict::Pass(PartStage::Saved, _) if self.awaits_turn(stored, parts)? => {}
                Verdict::Pass(stage, _) => part.passed = part.passed.max(*stage),
                Verdict::Broken(why) => part.broken = why.clone(),
            }
            if part != *before {
                let row = stored.key.row_key();
                self.guard_value(&row, &stored.run)?;
                self.put(&row, &JobRun { part: Some(Box::new(part)), ..stored.run.clone() });
            }
        }
        Ok(())
    }

    /// Restores that share a volume switch one after another. A dump also writes back the present files
    /// beside its database, so it goes first.
    fn awaits_turn(&self, own: &StoredRun, parts: &Parts<'_>) -> Result<bool> {
        if !is_restore(parts) {
            return Ok(false);
        }
        let replica = &own.key.replica;
        let volumes = self.saved_volumes(replica)?;
        let rank = (!self.is_dumped(replica)?, replica);
        for (stored, _) in parts.iter().filter(|it| it.0.run.progress.reached != PartStage::Done) {
            let other = &stored.key.replica;
            let is_shared =
                |it: &LocatedVolume| volumes.iter().any(|volume| is_same_volume(volume, it));
            if (!self.is_dumped(other)?, other) < rank
                && self.saved_volumes(other)?.iter().any(is_shared)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Does what must be done before the parts of a restore pass the stage that they have all reached.
    fn advance_restore(
        &mut self,
        group: &str,
        parts: &Parts<'_>,
        reached: PartStage,
    ) -> Result<Verdict> {
        if parts.iter().any(|(_, part)| part.passed >= reached) {
            return Ok(Verdict::Pass(reached, None));
        }
        let row = PROJECT_RESTORES.key(group);
        let mut restore = self.guard(&row)?.unwrap_or_default();
        match reached {
            PartStage::Begun => {}
            PartStage::Prepared => self.put(&row, &ProjectRestore { since: self.now, ..restore }),
            PartStage::Ready => match self.running_replica(group)? {
                Some(name) if self.now >= restore.since + STOP_TIMEOUT => {
                    return Ok(Verdict::Broken(format!("{name} does not stop")));
                }
                Some(_) => {
                    return Ok(Verdict::Pass(PartStage::Prepared, Some(self.now + STOP_INTERVAL)));
                }
                None => {}
            },
            PartStage::Saved => {
                let (first, part) = parts[0];
                let has_saved = first.run.task.as_ref().is_some_and(|it| !it.skips_save);
                // A repeated restore saves only what the failed one has left.
                if restore.switched.is_empty() && has_saved {
                    restore.saved = part.name.clone();
                }
                restore.switched.extend(parts.iter().map(|it| it.0.key.replica.clone()));
                restore.switched.sort();
                restore.switched.dedup();
                self.put(&row, &restore);
                self.mark_parts(parts, true)?;
            }
            PartStage::Done => self.mark_parts(parts, false)?,
        }
        Ok(Verdict::Pass(reached, None))
    }

    fn mark_parts(&mut self, parts: &Parts<'_>, is_incomplete: bool) -> Result {
        for (stored, _) in parts {
            if let Some(task) = &stored.run.task {
                self.set_incoming_on(task.node, &stored.key.replica, is_incomplete)?;
            }
        }
        Ok(())
    }

    /// Returns the name of a replica of the project that runs on a node that is up.
    fn running_replica(&self, group: &str) -> Result<Option<String>> {
        let rows = self.records.range(STATUSES.matching(Some(group), None).query())?;
        for ((replica, node), status, _) in STATUSES.readable(&rows) {
            let is_at_rest = status.state == ReplicaState::Pending || status.state.is_inactive();
            if status.engine_state == Some(EngineState::Running)
                && !is_at_rest
                && self.is_up(node)?
            {
                return Ok(Some(replica.generated_name()));
            }
        }
        Ok(None)
    }

    /// Lets the project start again, unless a restore has left a mixture of restored and present data.
    fn resume_project(&mut self, group: &str) -> Result {
        let row = PROJECT_RESTORES.key(group);
        let Some(restore) = self.guard(&row)? else { return Ok(()) };
        for replica in &restore.switched {
            if self.is_incomplete(replica)? {
                return Ok(());
            }
        }
        self.require(JOB_RUNS.matching(Some(group), None).unchanged_since(self.start));
        self.delete(&row);
        Ok(())
    }

    fn is_incomplete(&mut self, replica: &ReplicaKey) -> Result<bool> {
        let known = self.guard(&LOCATIONS.key(replica))?.unwrap_or_default();
        Ok(known.volumes.iter().any(|volume| volume.facts.is_incoming))
    }
}
