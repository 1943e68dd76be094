//! Rolling updates: changes replicas in batches, monitors them, and pauses or rolls back on
//! failure.
//!
//! Updating all replicas at once would let a bad definition take the whole service down, and the
//! leader can change in the middle of a rollout. So only a limited number of ready replicas is
//! changed at a time, and all rollout state is kept in the [`Rollout`] record. A disruption can
//! delay a rollout but cannot make it exceed that limit.
//!
//! When a rollback begins, the leader stores a copy of [`Rollout::from`] as the object's next
//! generation, and names it in [`Rollout::restored`]. The record then belongs to that generation.
//!
//! Call [`rollout`] after every state change and at [`RolloutStep::wake_at`].

mod judge;
mod record;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    Definition, ReleaseState, ReleaseStatus, ReplicaState, Rollout, RolloutState,
    is_in_place_change, is_scale_only, spec::FailureAction, spec::UpdatePolicy,
};

use crate::start_failures::FIRST_TIMEOUT;
use judge::{Verdict, judge};

/// The rollout-related state of one `containers` object.
#[derive(Debug, Clone)]
pub(crate) struct RolloutInput<'a> {
    /// Uid of the object.
    pub(crate) uid: &'a str,
    /// Generation of its current definition.
    pub(crate) generation: u64,
    /// Its update policy.
    pub(crate) policy: &'a UpdatePolicy,
    /// The policy of an automatic rollback.
    pub(crate) rollback_policy: &'a UpdatePolicy,
    /// Whether a user asked for the current generation as a rollback, which ends a pause.
    pub(crate) is_rollback: bool,
    /// Whether this is a new release whose replicas are ready as soon as their process starts.
    pub(crate) is_unchecked: bool,
    /// Whether a replica of the current generation has been ready, by the leader's record.
    pub(crate) has_started: bool,
    /// How long after its change a replica may take to become ready.
    pub(crate) ready_within: Duration,
    /// Earlier generations that differ from the current one at most in the replica count.
    pub(crate) equivalent_generations: &'a BTreeSet<u64>,
    /// Generations whose definition is still retained.
    pub(crate) retained_generations: &'a BTreeSet<u64>,
    /// The stored rollout record, if any.
    pub(crate) record: Option<&'a Rollout>,
    /// Desired replicas that have an assignment, by index.
    pub(crate) replicas: &'a BTreeMap<u32, RolloutReplica>,
    pub(crate) jobs: &'a AwaitedJobs,
    /// The verdict on the current generation, if an orphan has stopped for it. Any failure then rolls
    /// it back: a paused rollout would keep the volume or port that the orphan needs to return.
    pub(crate) succession: Option<&'a ReleaseStatus>,
}

/// The state of the jobs that must complete before the current release starts, with a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AwaitedJobs {
    Done,
    /// With the timeout of the dependency.
    Waiting(Option<Duration>, String),
    Failed(String),
}

impl RolloutInput<'_> {
    /// Returns whether a generation has the same containers as the current one.
    fn is_current(&self, generation: u64) -> bool {
        generation == self.generation || self.equivalent_generations.contains(&generation)
    }

    /// Returns a replica's status if it refers to this generation or an equivalent one. Returns
    /// `None` while the node has not yet processed the assignment.
    fn status<'r>(
        &self,
        replica: &'r RolloutReplica,
        generation: u64,
    ) -> Option<&'r RolloutReplicaStatus> {
        replica.status.as_ref().filter(|status| {
            status.generation == generation
                || (generation == self.generation
                    && self.equivalent_generations.contains(&status.generation))
        })
    }
}

/// The rollout-related state of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RolloutReplica {
    /// The assigned generation.
    pub(crate) generation: u64,
    /// When its generation or node was last assigned.
    pub(crate) assigned: Timestamp,
    /// Whether it has a node, and the node is not down.
    pub(crate) reachable: bool,
    /// Since when its node and the leader have been up. An outage does not count towards the time to become ready.
    pub(crate) available_since: Timestamp,
    /// Whether that node fails to pull, create or start it.
    pub(crate) cannot_start: bool,
    /// Whether it has no data, which a release might have migrated.
    pub(crate) is_stateless: bool,
    /// Its status on that node.
    pub(crate) status: Option<RolloutReplicaStatus>,
    /// When it may be replaced, if it is a member or looks like one.
    pub(crate) turn: Option<Turn>,
}

/// When a member may be replaced, as far as the rest of its set is concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Turn {
    /// At any time, because it does not work.
    Any,
    /// Now, if no other one is.
    Next,
    /// The same, but after all others of its object: it is the primary, and would otherwise hand over twice.
    Last,
    /// Not now, for this reason.
    Later(String),
}

impl RolloutReplica {
    /// Returns whether it has left its previous container behind since its update at `changed`, and
    /// could run the previous release where it is now.
    fn is_displaced(&self, changed: Timestamp) -> bool {
        self.is_stateless && self.assigned > changed
    }
}

/// The status fields that a rollout needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RolloutReplicaStatus {
    /// The generation that the status refers to.
    pub(crate) generation: u64,
    /// Lifecycle state.
    pub(crate) state: ReplicaState,
    /// When the state was entered, on the same clock as `now`.
    pub(crate) since: Timestamp,
    /// Whether it is ready.
    pub(crate) ready: bool,
    /// The failure reason, if any.
    pub(crate) reason: Option<String>,
}

impl RolloutReplicaStatus {
    /// Returns from when it counts against a release that its node cannot start the replica. Every replica is
    /// pending for a moment on a node that has yet to create the project's networks.
    pub(crate) fn stuck_at(&self) -> Timestamp {
        if self.state == ReplicaState::Pending { self.since + FIRST_TIMEOUT } else { self.since }
    }

    /// Returns whether the replica has finished or was stopped, and so will not become ready.
    fn has_ended(&self) -> bool {
        matches!(
            self.state,
            ReplicaState::Completed | ReplicaState::Stopped | ReplicaState::Scheduled
        )
    }
}

/// The result of evaluating a rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RolloutStep {
    /// The record to store, if it changed.
    pub(crate) record: Option<Rollout>,
    /// New generations to assign, by replica index.
    pub(crate) assign: BTreeMap<u32, u64>,
    /// When to evaluate again even if nothing else changes.
    pub(crate) wake_at: Option<Timestamp>,
    /// The members that it replaces now.
    pub(crate) stopped_members: Vec<u32>,
    /// Why no member can be replaced now, if one could otherwise.
    pub(crate) member_wait: Option<String>,
}

/// Returns the next step of a rollout. The step is empty if no replica is outdated and no rollout
/// is in progress.
///
/// Replicas that are not ready are updated first. A ready replica is updated only while fewer than
/// `parallelism` updated replicas are pending. A replica is pending until it is ready or, if the
/// definition sets a monitor time, until it has been ready for that long. The rollout ends once the
/// last replica has been monitored for the configured or default time.
#[must_use]
pub(crate) fn rollout(now: Timestamp, input: &RolloutInput<'_>) -> RolloutStep {
    let mut step = RolloutStep::default();
    let Some(record) = record::current(now, input) else {
        for (index, replica) in input.replicas {
            if replica.generation != input.generation
                && input.equivalent_generations.contains(&replica.generation)
            {
                step.assign.insert(*index, input.generation);
            }
        }
        return step;
    };
    let backwards = RolloutInput { policy: input.rollback_policy, ..*input };
    let mut pass = RolloutPass { now, input, record, step };
    pass.adopt_equivalent();
    pass.undo_failed_succession();
    pass.resume_recovered_rollback();
    let is_held = pass.await_jobs();
    if !is_held
        && !matches!(
            pass.record.state,
            RolloutState::Paused | RolloutState::Completed | RolloutState::RolledBack
        )
    {
        pass.record_failures();
    }
    if pass.record.state == RolloutState::RollingBack {
        pass.input = &backwards;
    }
    if !is_held
        && !matches!(
            pass.record.state,
            RolloutState::Paused | RolloutState::Completed | RolloutState::RolledBack
        )
    {
        pass.advance();
        let has_members = input.replicas.values().any(|it| it.turn.is_some());
        if has_members && pass.record.state == RolloutState::Updating {
            pass.record.message = pass.step.member_wait.clone().unwrap_or_default();
        }
    }
    pass.return_displaced();
    pass.adopt_restored();
    if input.record != Some(&pass.record) {
        pass.step.record = Some(pass.record);
    }
    pass.step
}

/// Returns the generation for a replica without an assignment. This is the current generation,
/// unless that is in a canary phase, paused or rolled back.
#[must_use]
pub(crate) fn generation_of_new(
    uid: &str,
    generation: u64,
    policy: &UpdatePolicy,
    retained: &BTreeSet<u64>,
    record: Option<&Rollout>,
) -> u64 {
    let is_own = |it: &&Rollout| it.uid == uid && it.restored.unwrap_or(it.to) == generation;
    let Some(record) = record.filter(is_own) else { return generation };
    let is_unconfirmed = match record.state {
        RolloutState::RolledBack if record.restored.is_some() => false,
        RolloutState::Completed => false,
        RolloutState::Updating => canary(policy).is_some() && !record.promoted,
        RolloutState::Canary
        | RolloutState::Paused
        | RolloutState::RollingBack
        | RolloutState::RolledBack => true,
    };
    if is_unconfirmed && retained.contains(&record.from) { record.from } else { generation }
}

/// Returns whether two generations differ only in the replica count, in what the object's name
/// resolves to, or in settings that `keepContainer` applies in place, so that the remaining replicas need
/// no update.
///
/// Each definition is paired with the last generation at which an input other than the definition
/// changed: a restart of all replicas, or a secret, configuration or resource that it uses.
#[must_use]
pub(crate) fn is_equivalent_generation(one: (&Definition, u64), other: (&Definition, u64)) -> bool {
    one.1 == other.1 && (is_scale_only(one.0, other.0) || is_in_place_change(one.0, other.0))
}

fn canary(policy: &UpdatePolicy) -> Option<usize> {
    policy.canary.filter(|count| *count > 0).map(|count| count as usize)
}

/// Returns `moment + wait`, saturating at the maximum timestamp.
pub(crate) fn after(moment: Timestamp, wait: Duration) -> Timestamp {
    SignedDuration::try_from(wait)
        .ok()
        .and_then(|wait| moment.checked_add(wait).ok())
        .unwrap_or(Timestamp::MAX)
}

/// The state of one rollout evaluation.
struct RolloutPass<'a> {
    now: Timestamp,
    input: &'a RolloutInput<'a>,
    record: Rollout,
    step: RolloutStep,
}

impl RolloutPass<'_> {
    /// Returns the generation that replicas are being moved to.
    fn target(&self) -> u64 {
        if self.is_backwards() { self.record.from } else { self.record.to }
    }

    fn is_backwards(&self) -> bool {
        self.record.restored.is_some()
            || matches!(self.record.state, RolloutState::RollingBack | RolloutState::RolledBack)
    }

    /// Assigns the copy that an automatic rollback has stored, which changes no container. This
    /// waits until the rollback has ended: clients that wait for the failed generation take ready
    /// replicas of a later one for a success.
    fn adopt_restored(&mut self) {
        let Some(restored) = self.record.restored else { return };
        if self.record.state == RolloutState::RolledBack {
            let outdated = self.input.replicas.iter().filter(|(_, it)| it.generation != restored);
            self.step.assign.extend(outdated.map(|(index, _)| (*index, restored)));
        }
    }

    /// The verdict also knows failures that the rollout passes over, such as a replica without a node.
    fn undo_failed_succession(&mut self) {
        let failure = self.input.succession.filter(|verdict| verdict.state == ReleaseState::Failed);

        if let Some(failure) = failure.filter(|_| !self.is_backwards() && self.can_roll_back()) {
            self.fail(FailureAction::Rollback, failure.message.clone());
        }
    }

    /// Returns whether the rollout cannot begin because of a job. If that fails, so do all replicas,
    /// until it runs again.
    fn await_jobs(&mut self) -> bool {
        let is_open = self.record.changed.is_empty() && !self.is_backwards();
        if !is_open || self.input.replicas.keys().all(|it| self.generation(*it) == self.record.to) {
            return false;
        }
        let mut jobs = self.input.jobs.clone();
        if let AwaitedJobs::Waiting(Some(timeout), message) = self.input.jobs {
            match after(self.record.started, *timeout) {
                deadline if self.now < deadline => self.wake(Some(deadline)),
                _ => jobs = AwaitedJobs::Failed(format!("timed out {message}")),
            }
        }
        if self.record.has_failed() && !matches!(jobs, AwaitedJobs::Failed(_)) {
            self.record.failed.clear();
            self.enter(RolloutState::Updating, String::new());
        }
        match &jobs {
            _ if self.record.state != RolloutState::Updating => {}
            AwaitedJobs::Done => self.record.message.clear(),
            AwaitedJobs::Waiting(_, message) => self.record.message.clone_from(message),
            AwaitedJobs::Failed(message) => {
                self.record.failed = self.input.replicas.keys().copied().collect();
                let action =
                    self.input.policy.on_failure.filter(|it| *it == FailureAction::Rollback);
                self.fail(action.unwrap_or(FailureAction::Pause), message.clone());
            }
        }
        *self.input.jobs != AwaitedJobs::Done && !self.is_backwards()
    }

    /// Gives the previous release to the replicas that moved first and failed then.
    fn return_displaced(&mut self) {
        let Rollout { state, from, to, ref failed, ref changed, .. } = self.record;
        if state != RolloutState::Paused
            || self.is_backwards()
            || !self.input.retained_generations.contains(&from)
        {
            return;
        }
        for index in failed {
            let replica = &self.input.replicas[index];
            if replica.generation == to
                && changed.get(index).is_some_and(|it| replica.is_displaced(*it))
                && replica.status.as_ref().is_none_or(|it| !it.ready)
            {
                self.step.assign.insert(*index, from);
            }
        }
    }

    /// Returns a replica's generation, including the assignments of this pass.
    fn generation(&self, index: u32) -> u64 {
        self.step.assign.get(&index).copied().unwrap_or(self.input.replicas[&index].generation)
    }

    /// Assigns the current generation to replicas whose definition differs only in the replica
    /// count.
    fn adopt_equivalent(&mut self) {
        if self.is_backwards() {
            return;
        }
        for (index, replica) in self.input.replicas {
            if replica.generation != self.record.to
                && self.input.equivalent_generations.contains(&replica.generation)
            {
                self.step.assign.insert(*index, self.record.to);
            }
        }
    }

    /// Returns the updated replicas that are at the target generation, with their verdicts.
    fn changed(&self) -> Vec<(u32, Timestamp, Verdict)> {
        let target = self.target();
        let changed = self.record.changed.iter();
        let at_target = changed.filter(|(index, _)| {
            self.input.replicas.contains_key(index) && self.generation(**index) == target
        });
        let verdicts = at_target.map(|(index, at)| {
            let replica = &self.input.replicas[index];
            (*index, *at, judge(self.now, self.input, replica, *at, self.record.since))
        });
        verdicts.collect()
    }

    /// Records failures of updated replicas. Too many failures pause the rollout or roll it back.
    fn record_failures(&mut self) {
        if self.record.state == RolloutState::RollingBack {
            return;
        }
        let mut message = None;
        for (index, _, verdict) in self.changed() {
            if let Verdict::Failed(why) = verdict
                && !self.record.failed.contains(&index)
            {
                self.record.failed.push(index);
                message = Some(format!("replica {index} {why}"));
            }
        }
        self.record.failed.sort_unstable();
        if !self.is_over_limit() {
            return;
        }
        let action = self.input.policy.on_failure.unwrap_or(FailureAction::Pause);
        let message = message.unwrap_or_else(|| {
            format!("{} of {} replicas failed", self.record.failed.len(), self.input.replicas.len())
        });
        self.fail(action, message);
    }

    /// Resumes a paused rollback once its failed replicas are ready. Old code often crashes until its data is restored.
    fn resume_recovered_rollback(&mut self) {
        if !self.input.is_rollback || !self.record.has_failed() {
            return;
        }
        let ready_since = |index: &u32| {
            let status =
                self.input.status(self.input.replicas.get(index)?, self.input.generation)?;
            status.ready.then_some(status.since)
        };
        let times: Option<Vec<Timestamp>> = self.record.failed.iter().map(ready_since).collect();
        let Some(latest) = times.into_iter().flatten().max() else { return };

        let proven = after(latest, self.input.policy.monitor_time());
        if self.now < proven {
            return self.wake(Some(proven));
        }
        self.record.failed.clear();
        self.enter(RolloutState::Updating, String::new());
    }

    fn can_roll_back(&self) -> bool {
        self.input.retained_generations.contains(&self.record.from)
            && !self.input.equivalent_generations.contains(&self.record.from)
    }

    fn fail(&mut self, action: FailureAction, message: String) {
        let from = self.record.from;
        let action = if self.input.succession.is_some() { FailureAction::Rollback } else { action };

        match action {
            FailureAction::Continue => {}
            FailureAction::Rollback if self.can_roll_back() => {
                self.record.changed.clear();
                self.enter(RolloutState::RollingBack, message);
            }
            FailureAction::Rollback => {
                let why = format!(
                    "{message}; cannot roll back: generation {from} is no longer in the history"
                );
                self.enter(RolloutState::Paused, why);
            }
            FailureAction::Pause => self.enter(RolloutState::Paused, message),
        }
    }

    fn is_over_limit(&self) -> bool {
        record::is_over_limit(&self.record, self.input)
    }

    /// Updates the next batch of replicas, or finishes the rollout.
    fn advance(&mut self) {
        let target = self.target();
        let changed = self.changed();

        let (mut waiting, mut monitored) = (0, 0);
        let (mut settled_at, mut stuck) = (None, Vec::new());
        for (index, at, verdict) in &changed {
            match verdict {
                // A replica that fails during a rollback gets time to recover. Until it does, no
                // further ready replicas are rolled back.
                Verdict::Failed(why) if self.record.state == RolloutState::RollingBack => {
                    let start = (*at).max(self.input.replicas[index].assigned);
                    let deadline = after(start, self.input.ready_within);
                    if self.now < deadline {
                        waiting += 1;
                        self.wake(Some(deadline));
                    } else {
                        stuck.push(format!("replica {index} {why}"));
                    }
                }
                Verdict::Healthy(since) => settled_at = settled_at.max(Some(*since)),
                Verdict::Monitoring(since, until) => {
                    monitored += 1;
                    settled_at = settled_at.max(Some(*since));
                    self.wake(Some(*until));
                }
                Verdict::Waiting(until)
                    if !self.record.failed.contains(index)
                        || self.record.state == RolloutState::RollingBack =>
                {
                    waiting += 1;
                    self.wake(*until);
                }
                Verdict::Waiting(_) | Verdict::Failed(_) => settled_at = settled_at.max(Some(*at)),
                Verdict::Skipped => {}
            }
        }

        let outdated = self.input.replicas.keys().copied();
        let outdated: Vec<u32> =
            outdated.filter(|index| self.generation(*index) != target).collect();
        // Every replica has the target generation. Finish once none is pending or being monitored.
        if outdated.is_empty() {
            if self.may_finish() && waiting + monitored == 0 {
                self.finish();
            }
            return;
        }

        let mut budget = usize::MAX;
        if let Some(canary) = canary(self.input.policy)
            && !self.record.promoted
            && self.record.state != RolloutState::RollingBack
        {
            budget = canary.saturating_sub(changed.len());
            // All canaries are updated. Once they have settled, wait for `promote`.
            if budget == 0 {
                if waiting + monitored == 0 && self.record.state == RolloutState::Updating {
                    let message =
                        format!("{} replicas updated, waiting for `promote`", changed.len());
                    self.enter(RolloutState::Canary, message);
                }
                return;
            }
        }

        let is_serving = |index: &u32| {
            let replica = &self.input.replicas[index];
            let status = self.input.status(replica, replica.generation);
            match self.turn(*index) {
                Some(turn) => *turn != Turn::Any,
                None => replica.reachable && status.is_some_and(|status| status.ready),
            }
        };
        let (ready, unready): (Vec<u32>, Vec<u32>) = outdated.into_iter().partition(is_serving);

        // These replicas serve no traffic, so `parallelism` does not limit their update.
        // They keep their release, however, until the new one has a container: its image may not exist.
        // Readiness would be too much to ask, because it can depend on these peers.
        let has_container = |(index, ..): &(u32, _, _)| {
            let status = self.input.status(&self.input.replicas[index], target);
            status.is_some_and(|it| it.state == ReplicaState::ReadinessCheck)
        };
        let is_unproven = !self.is_backwards()
            && settled_at.is_none()
            && waiting > 0
            && !changed.iter().any(has_container);
        for index in unready.into_iter().take(if is_unproven { 0 } else { budget }) {
            budget -= 1;
            waiting += usize::from(self.input.replicas[&index].reachable);
            self.change(index, target);
        }

        let slots = match self.input.policy.parallelism.unwrap_or(1) {
            0 => usize::MAX,
            count => (count as usize).saturating_sub(waiting + stuck.len()),
        };
        // Only replicas that failed to roll back occupy the slots, so waiting longer cannot help.
        if slots == 0 && waiting == 0 && !ready.is_empty() {
            let (before, why) = (&self.record.message, stuck.join(", "));
            let message =
                format!("{before}; the rollback to generation {target} also failed: {why}");
            self.enter(RolloutState::Paused, message);
            return;
        }

        // Without a check, a release that crashes at its start is ready for a moment, and would reach
        // further replicas before its first exit is reported.
        let has_survivor = changed.iter().any(|it| matches!(it.2, Verdict::Healthy(_)));
        if self.input.is_unchecked && !self.is_backwards() && monitored > 0 && !has_survivor {
            return;
        }

        // Wait for the configured delay between batches.
        let pause = self.input.policy.delay.map_or(Duration::ZERO, |delay| delay.0);
        if let Some(settled_at) = settled_at
            && slots.min(budget) > 0
            && !ready.is_empty()
            && self.now < after(settled_at, pause)
        {
            self.wake(Some(after(settled_at, pause)));
            return;
        }

        let ready = if slots.min(budget) > 0 { self.in_turn(ready) } else { Vec::new() };
        for index in ready.into_iter().take(slots.min(budget)) {
            self.change(index, target);
        }
    }

    /// Returns a member's turn, unless the user wants the members replaced regardless.
    fn turn(&self, index: u32) -> Option<&Turn> {
        let is_together = self.input.policy.parallelism == Some(0);
        self.input.replicas[&index].turn.as_ref().filter(|_| !is_together && !self.record.forced)
    }

    /// Of the `outdated` replicas that work, returns those that may be replaced now: at most one member.
    fn in_turn(&mut self, outdated: Vec<u32>) -> Vec<u32> {
        let turns: Vec<_> = outdated.iter().filter_map(|it| Some((*it, self.turn(*it)?))).collect();
        if turns.is_empty() {
            return outdated;
        }

        let next = turns.iter().find(|(_, turn)| **turn == Turn::Next);
        let wait = turns.iter().find_map(|(_, turn)| match turn {
            Turn::Later(why) => Some(why.clone()),
            Turn::Any | Turn::Next | Turn::Last => None,
        });
        let next = next.or(turns.first().filter(|_| wait.is_none())).map(|(index, _)| *index);

        self.step.member_wait = wait.filter(|_| next.is_none());
        next.into_iter().collect()
    }

    fn may_finish(&self) -> bool {
        // Completing a release that never started would leave lost replicas none to fail over
        // with, and an orphan no way back.
        let is_proven = match self.input.succession {
            Some(verdict) => verdict.state.is_up(),
            None => self.input.has_started || !self.has_lost_all_nodes(),
        };
        self.is_backwards() || is_proven
    }

    /// Returns whether the nodes of all replicas are down.
    fn has_lost_all_nodes(&self) -> bool {
        let is_lost = |replica: &RolloutReplica| !replica.reachable && replica.status.is_some();
        !self.input.replicas.is_empty() && self.input.replicas.values().all(is_lost)
    }

    fn change(&mut self, index: u32, target: u64) {
        self.step.assign.insert(index, target);
        self.step.stopped_members.extend(self.input.replicas[&index].turn.as_ref().map(|_| index));
        self.record.changed.insert(index, self.now);
        self.wake(Some(after(self.now, self.input.ready_within)));
    }

    fn finish(&mut self) {
        let failed = self.record.failed.len();
        if self.record.state == RolloutState::RollingBack {
            let message = std::mem::take(&mut self.record.message);
            self.enter(RolloutState::RolledBack, message);
        } else if failed > 0 {
            let all = self.input.replicas.len();
            self.enter(RolloutState::Completed, format!("{failed} of {all} replicas failed"));
        } else {
            self.enter(RolloutState::Completed, String::new());
        }
    }

    fn enter(&mut self, state: RolloutState, message: String) {
        self.record.state = state;
        self.record.message = message;
        self.record.since = self.now;
    }

    fn wake(&mut self, at: Option<Timestamp>) {
        let known = self.step.wake_at;
        self.step.wake_at = known.into_iter().chain(at).min();
    }
}
