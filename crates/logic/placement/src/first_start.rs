//! Tracks which releases have started, because dependencies order only their first start.
//!
//! Otherwise a web server could not fail over while its database is away. The statuses that show a
//! start vanish with their containers, so the leader copies the fact into the assignments.

use std::collections::BTreeSet;

use smr_model::{RolloutState, Spec};

use crate::object::{GenerationCause, Object};

impl Object {
    fn has_dependencies(&self, generation: u64) -> bool {
        let spec = self.definition(generation).map(|it| &it.spec);
        matches!(spec, Some(Spec::Containers(spec, _)) if !spec.dependencies.is_empty())
    }

    /// Returns whether a replica's status shows a start that its assignment does not record yet.
    pub(crate) fn has_unrecorded_start(&self, index: u32) -> bool {
        let Some((assignment, _)) = self.assignments.get(&index) else { return false };
        !assignment.has_started
            && self.has_dependencies(assignment.generation)
            && self
                .assigned_status(index)
                .is_some_and(|it| it.has_started && it.rollout.generation == assignment.generation)
    }

    /// Returns the generations with dependencies whose release has started on any node.
    pub(crate) fn started_generations(&self) -> BTreeSet<u64> {
        let Some(current) = self.current() else { return BTreeSet::new() };
        let mut started = BTreeSet::new();
        for (index, (it, _)) in &self.assignments {
            if it.uid == current.uid && (it.has_started || self.has_unrecorded_start(*index)) {
                started.insert(it.generation);
            }
        }
        if let Some((rollout, _)) = &self.rollout
            && rollout.uid == current.uid
            && matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
        {
            started.insert(rollout.from);
        }
        // `restart --pull` may bring a new image, which is a new release.
        let is_restarted = current.cause == GenerationCause::Restart;
        let is_current_release = |generation: &u64| {
            self.previous.get(generation).and_then(Option::as_ref).is_some_and(|it| {
                it.is_equivalent
                    || (is_restarted
                        && it.has_equal_definition
                        && !it.images.differs_from(&current.images))
            })
        };
        if current.cause == GenerationCause::Rollback || started.iter().any(is_current_release) {
            started.insert(current.generation);
        }
        started.retain(|it| self.has_dependencies(*it));
        started
    }

    /// Discounts the statuses of a deleted object, which its successor of the same name still sees.
    pub(crate) fn forget_starts(&mut self) {
        for status in self.statuses.values_mut().flat_map(|it| it.values_mut()) {
            status.has_started = false;
        }
    }
}
