//! A service keeps its own standby until the standby of its project has its data.
//!
//! On one node, the two have the same volumes. An update of the project's changes those only once it is
//! complete, so until then they still have the moment of the service's own.

use smr_model::CopyState;

use crate::{
    plan::{Plan, Result},
    rows::{PlacedSet, StoredCopy},
};

impl StoredCopy {
    /// Returns whether it is the standby of a replica that has since joined the set of `joint`.
    pub(crate) fn has_joined(&self, joint: &Self) -> bool {
        self.copy.state == CopyState::Standby
            && joint.copy.state.is_updated()
            && joint.copy.set.has(&self.first)
            && !self.copy.set.has(&joint.first)
            && self.copy.set.sources().all(|source| joint.copy.set.has_source(source))
    }
}

impl Plan<'_> {
    /// Returns whether a member's own standby has data that the standby of its set still lacks.
    pub(super) fn is_still_needed(&self, own: &StoredCopy, placed: &PlacedSet) -> Result<bool> {
        let has_its_data = |joint: &StoredCopy| {
            joint.copy.state == CopyState::Standby
                && own.copy.set.sources().all(|source| joint.copy.has_volume(source))
        };
        Ok(own.copy.state == CopyState::Standby
            && !own.copy.set.has(placed.first())
            && own.copy.set.sources().all(|source| placed.set.has_source(source))
            && !self.copies_of(placed.first())?.iter().any(has_its_data))
    }

    /// Forgets the standbys whose files an update of `joint` has replaced.
    pub(super) fn forget_joined(&mut self, joint: &StoredCopy) -> Result {
        for own in self.copies()? {
            if own.node == joint.node && own.has_joined(joint) {
                self.forget_copy(&own)?;
            }
        }
        Ok(())
    }

    /// Takes the volumes of a standby that takes over out of its project's, whose journal must never
    /// reach live data. Returns `false` while that one is being checked, which applies the journal.
    pub(super) fn leave_joint_standby(&mut self, own: &StoredCopy) -> Result<bool> {
        let is_joint = |it: &StoredCopy| it.node == own.node && own.has_joined(it);
        let Some(joint) = self.copies()?.into_iter().find(is_joint) else { return Ok(true) };
        if joint.copy.is_taking_over() {
            return Ok(false);
        }

        let mut set = joint.copy.set.clone();
        set.members.retain(|member| !own.copy.set.has(&member.key));
        set.volumes.retain(|volume| !own.copy.set.has_source(&volume.source));
        let mut copy = joint.copy.clone().with_set(set);
        copy.owned.retain(|source| !own.copy.set.has_source(source));

        self.guard_value(&joint.row_key(), &joint.copy)?;
        self.put(&joint.row_key(), &copy);
        Ok(true)
    }
}
