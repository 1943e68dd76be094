//! Records which generations of a service have worked.
//!
//! Statuses vanish with their containers, and a first generation has no rollout. So neither says
//! whether a service that is down now has served for months. Its stored verdict does.

use smr_model::{Definition, GenerationStatus, ReleaseState, ReleaseStatus, Rollout, RolloutState};

use crate::object::Object;

impl Object {
    /// Returns its last rollout, including one that is yet to be stored.
    fn last_rollout(&self) -> Option<&Rollout> {
        let stored = self.rollout.as_ref().map(|(rollout, _)| rollout);
        let rollout = self.written_rollout.as_ref().or(stored)?;

        (rollout.uid == self.current()?.uid).then_some(rollout)
    }

    /// Returns the rollout of its current generation.
    pub(crate) fn current_rollout(&self) -> Option<&Rollout> {
        let generation = self.current()?.generation;
        self.last_rollout().filter(|rollout| rollout.restored.unwrap_or(rollout.to) == generation)
    }

    /// Returns the definition of its last generation that has succeeded, or one with the same containers.
    pub(crate) fn last_ready_definition(&self) -> Option<&Definition> {
        let last_ready = Some(self.verdict.last_ready).filter(|generation| *generation > 0)?;
        let before_rollout = self.last_rollout().map(|rollout| rollout.from);

        let (_, loaded) = self.retained_generations();
        let mut candidates = [last_ready].into_iter().chain(before_rollout);
        self.definition(candidates.find(|generation| loaded.contains(generation))?)
    }

    /// Sets the verdict on the current generation, and keeps what has worked so far.
    pub(super) fn record_verdict(&mut self, status: ReleaseStatus) {
        let Some(current) = self.current() else { return };

        // A new leader continues from the stored verdict.
        let own = Some(&self.verdict).filter(|verdict| verdict.uid == current.uid);
        let before = own.or(self.stored_verdict.as_ref());
        let mut verdict = GenerationStatus::implied(before, &current.uid, current.generation);

        verdict.last_started = self.newest_started(verdict.last_started, current.generation);
        if status.state == ReleaseState::Ready || self.has_successful_rollout() {
            verdict.last_ready = current.generation;
        }
        self.verdict = GenerationStatus { status, ..verdict };
    }

    fn newest_started(&self, recorded: u64, current: u64) -> u64 {
        if recorded == current {
            return current;
        }

        let statuses = self.statuses.values().flat_map(|by_node| by_node.values());
        let reported = statuses.filter(|status| status.has_started).map(|it| it.rollout.generation);
        let rolled_out = self.last_rollout().filter(|it| is_flawless(it)).map(|it| it.to);
        // A higher generation is that of a deleted service with this name.
        let newest =
            reported.chain(rolled_out).filter(|it| *it <= current).fold(recorded, u64::max);

        // A scale keeps the containers that have started.
        let (equivalent, _) = self.retained_generations();
        if equivalent.contains(&newest) { current } else { newest }
    }

    /// A rollout may tolerate some failures, and an automatic rollback returns to what has worked.
    fn has_successful_rollout(&self) -> bool {
        self.current_rollout().is_some_and(|rollout| match rollout.state {
            RolloutState::Completed => rollout.failed.len() < self.assignments.len().max(1),
            RolloutState::RollingBack | RolloutState::RolledBack => rollout.restored.is_some(),
            RolloutState::Updating | RolloutState::Canary | RolloutState::Paused => false,
        })
    }

    /// Returns whether a generation has started, and no rollout doubts it. A replica that cannot
    /// start then has its node to blame.
    pub(crate) fn is_proven(&self, generation: u64) -> bool {
        let is_doubted = self.last_rollout().is_some_and(|rollout| {
            !is_flawless(rollout) && (rollout.from + 1..=rollout.to).contains(&generation)
        });
        let has_started = generation <= self.verdict.last_started
            || self.last_rollout().is_some_and(|rollout| rollout.restored == Some(generation));

        has_started && !is_doubted
    }
}

fn is_flawless(rollout: &Rollout) -> bool {
    rollout.state == RolloutState::Completed && rollout.failed.is_empty()
}
