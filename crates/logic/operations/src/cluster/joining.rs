//! A service keeps its own standby until the standby of its project has its data.
//!
//! On one node, the two have the same volumes. Whatever is sent there, also as the project's first copy or
//! by a move, goes through a journal. It changes those volumes only once it is complete, so until then they
//! still have the moment of the service's own.

use smr_model::{CopyState, VolumeCopy};

use crate::{
    plan::{Plan, Result},
    rows::{PlacedSet, StoredCopy},
};

impl StoredCopy {
    /// Returns whether it is the standby of a replica that has since joined the set of `joint`.
    pub(crate) fn has_joined(&self, joint: &Self) -> bool {
        self.copy.state == CopyState::Standby
            && joint.copy.state.receives()
            && joint.copy.set.has(&self.first)
            && !self.copy.set.has(&joint.first)
            && self.copy.set.sources().all(|source| joint.copy.set.has_source(source))
    }
}

impl Plan<'_> {
    /// Returns the standbys whose volumes are also those of the copy `joint`.
    pub fn standbys_within(&self, joint: &StoredCopy) -> Result<Vec<StoredCopy>> {
        let mut within = self.copies()?;
        within.retain(|own| own.node == joint.node && own.has_joined(joint));
        Ok(within)
    }

    /// Returns the copy that also has the volumes of the standby `own`.
    pub fn copy_around(&self, own: &StoredCopy) -> Result<Option<StoredCopy>> {
        Ok(self.copies()?.into_iter().find(|it| it.node == own.node && own.has_joined(it)))
    }

    /// Returns whether a copy has files of a standby, which only a complete update may change.
    pub fn needs_journal(&self, stored: &StoredCopy) -> Result<bool> {
        Ok(stored.copy.state == CopyState::Standby || !self.standbys_within(stored)?.is_empty())
    }

    /// Returns the record of a copy without the volumes of the standbys within it.
    pub(super) fn without_standbys(&self, joint: &StoredCopy) -> Result<VolumeCopy> {
        Ok(self.standbys_within(joint)?.iter().fold(joint.copy.clone(), without))
    }

    /// Returns whether a member's own standby has data that the standby of its set still lacks.
    pub(super) fn is_still_needed(&self, own: &StoredCopy, placed: &PlacedSet) -> Result<bool> {
        // It may also have a volume that a release has dropped, which the set never gets.
        let used = || own.copy.set.sources().filter(|source| placed.set.has_source(source));
        let has_its_data = |joint: &StoredCopy| {
            joint.copy.state == CopyState::Standby && used().all(|it| joint.copy.has_volume(it))
        };
        Ok(own.copy.state == CopyState::Standby
            && !own.copy.set.has(placed.first())
            && used().next().is_some()
            && !self.copies_of(placed.first())?.iter().any(has_its_data))
    }

    /// Forgets the standbys whose files an update of `joint` has replaced.
    pub(super) fn forget_joined(&mut self, joint: &StoredCopy) -> Result {
        self.standbys_within(joint)?.iter().try_for_each(|own| self.forget_copy(own))
    }

    /// Takes the volumes of a standby that takes over out of its project's, whose journal must never
    /// reach live data. Returns `false` while that one is being checked, which applies the journal.
    pub(super) fn leave_joint_standby(&mut self, own: &StoredCopy) -> Result<bool> {
        let Some(joint) = self.copy_around(own)? else { return Ok(true) };
        if joint.copy.is_taking_over() {
            return Ok(false);
        }

        self.guard_value(&joint.row_key(), &joint.copy)?;
        self.put(&joint.row_key(), &without(joint.copy.clone(), own));
        Ok(true)
    }
}

fn without(joint: VolumeCopy, own: &StoredCopy) -> VolumeCopy {
    let mut set = joint.set.clone();
    set.members.retain(|member| !own.copy.set.has(&member.key));
    set.volumes.retain(|volume| !own.copy.set.has_source(&volume.source));

    let mut copy = joint.with_set(set);
    copy.owned.retain(|source| !own.copy.set.has_source(source));
    copy
}
