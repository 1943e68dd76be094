//! Keeps one standby for each set that wants one.

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, NODES};
use smr_model::{CopyState, GoDuration, ReplicaKey, Task, VolumeCopy, spec::Standby};

use crate::{
    plan::{Plan, Result, unless_refused},
    rows::{PlacedSet, StoredCopy},
};

/// How soon a set that has no usable standby is looked at again.
pub(super) const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(15);

impl Plan<'_> {
    pub(super) fn keep_standby(&mut self, replica: &ReplicaKey) -> Result<Option<Timestamp>> {
        let retry = Some(self.now + RETRY_DELAY);
        let standbys = self.standbys_of(replica)?;
        if let Some(stored) = standbys.iter().find(|stored| stored.copy.is_taking_over())
            && let Some(check) = &stored.copy.check
        {
            return self.settle_failover(stored, check).map(|()| retry);
        }
        let Some(candidate) = self.defined_replica(replica)? else {
            // The data outlives its object, and a renamed one continues its standby.
            for stored in &standbys {
                if self.is_being_emptied(stored.node)? {
                    self.retire([stored])?;
                }
            }
            return Ok(None);
        };
        let Some(wanted) = candidate.standby() else {
            return self.retire(&standbys).map(|()| None);
        };
        let is_relocating =
            self.runs_of(replica)?.iter().any(|it| it.is_active() && it.task.relocates());
        if is_relocating || self.is_copying(replica)? {
            return Ok(None);
        }
        let Some(found) = unless_refused(self.set_for_standby(replica))? else { return Ok(retry) };
        if let Some(joined) = found.as_ref().filter(|it| wanted.together && it.first() != replica) {
            let mut is_needed = false;
            for stored in &standbys {
                if self.is_still_needed(stored, joined)? {
                    is_needed = true;
                } else {
                    self.retire([stored])?;
                }
            }
            return if is_needed { self.fail_over_when_due(replica) } else { Ok(None) };
        }
        let Some(placed) =
            found.filter(|placed| placed.first() == replica && !placed.set.volumes.is_empty())
        else {
            return self.retire(&standbys).map(|()| None);
        };
        if !self.is_intact(&placed)? {
            return self.fail_over_when_due(replica);
        }
        // No update runs for a replica that is scaled away.
        if self.assigned_replica(replica)?.is_none() {
            return Ok(None);
        }
        // After a move, another member may be the first. Its standby is about to get this name.
        let is_inherited = |stored: &StoredCopy| {
            stored.copy.state.is_updated()
                && stored.copy.set.has(replica)
                && stored.first != *replica
                && placed.set.has(&stored.first)
        };
        if standbys.is_empty() && self.copies()?.iter().any(is_inherited) {
            return Ok(retry);
        }
        // Prefer a seeding copy: it replaces the current standby when it is complete.
        let current = standbys.iter().min_by_key(|stored| stored.copy.state == CopyState::Standby);
        let best = self.node_for_standby(wanted, &placed, current)?;
        let wake_at = if best.is_some() { None } else { retry };
        if best.is_none() {
            self.make_room_for_standby(wanted, &placed)?;
        }
        // One in the wrong place is better than none.
        let usable = current.filter(|stored| stored.copy.set.volumes == placed.set.volumes);
        let Some(node) = best.or(usable.map(|it| it.node)) else { return Ok(wake_at) };
        if current.is_some_and(|stored| stored.node == node && stored.copy.set == placed.set) {
            return Ok(if self.catch_up(replica, node)? { retry } else { wake_at });
        }
        self.retire(
            standbys
                .iter()
                .filter(|stored| stored.node != node && stored.copy.state == CopyState::Seeding),
        )?;
        self.begin_copy(&placed, node, CopyState::Seeding)?;
        self.request_update(replica)?;
        Ok(wake_at)
    }

    /// An update that has met a reboot of `node` is repeated once that is over, because the next may be
    /// hours away. Returns whether the last update has failed.
    fn catch_up(&mut self, replica: &ReplicaKey, node: u64) -> Result<bool> {
        let updates = self.runs_of(replica)?.into_iter().filter(|it| it.task == Task::Standby);
        let last = updates.max_by_key(|it| it.key.number).filter(|it| it.run.is_problem());
        let Some(failed) = last.map(|it| it.run.due) else { return Ok(false) };

        let started = self.read(&NODES.key(node))?.filter(|it| it.engine_ready);
        let returned = self.read(&HEALTH.key(node))?.map(|it| it.since);
        let is_back = started.is_some_and(|it| Some(it.started_at).max(returned) > Some(failed));
        if is_back && self.is_up(node)? {
            self.request_update(replica)?;
        }
        Ok(true)
    }

    /// Has a diverged copy set aside that keeps a node from getting the standby.
    fn make_room_for_standby(&mut self, wanted: &Standby, placed: &PlacedSet) -> Result {
        match self.member_named(&wanted.node)? {
            None if !wanted.node.is_empty() => Ok(()),
            Some(node) if node != placed.node && !self.is_being_emptied(node)? => {
                self.set_copy_aside(placed, Some(node))
            }
            _ => self.set_copy_aside(placed, None),
        }
    }

    /// Returns the copies that a schedule updates, and deletes the records of those on removed nodes.
    fn standbys_of(&mut self, first: &ReplicaKey) -> Result<Vec<StoredCopy>> {
        let mut standbys = Vec::new();
        for stored in self.copies_of(first)? {
            if !self.row_exists(&MEMBERS.key(stored.node))? {
                self.delete(&stored.row_key());
            } else if stored.copy.state.is_updated() {
                standbys.push(stored);
            }
        }
        Ok(standbys)
    }

    /// Returns the node that should have the standby, or `None` if none can.
    fn node_for_standby(
        &self,
        wanted: &Standby,
        placed: &PlacedSet,
        current: Option<&StoredCopy>,
    ) -> Result<Option<u64>> {
        let member = self.member_named(&wanted.node)?;
        let mut preferred = match member {
            Some(node) if node != placed.node && !self.is_being_emptied(node)? => Some(node),
            _ => None,
        };
        if let Some(StoredCopy { node, copy, .. }) = current {
            let is_lost = copy.state == CopyState::Seeding && !self.is_up(*node)?;
            if !is_lost
                && !self.is_being_emptied(*node)?
                && preferred.is_none_or(|preferred| preferred == *node)
            {
                if copy.set.volumes == placed.set.volumes {
                    return Ok(Some(*node));
                }
                preferred = Some(*node);
            }
        }
        if member.is_none() && !wanted.node.is_empty() {
            return Ok(None);
        }
        unless_refused(self.choose_target(placed, preferred))
    }

    /// Names come first: a node may be called `2`.
    fn member_named(&self, id_or_name: &str) -> Result<Option<u64>> {
        if id_or_name.is_empty() {
            return Ok(None);
        }
        let rows = self.records.range(MEMBERS.query())?;
        let by_name = MEMBERS.readable(&rows).find(|(_, member, _)| member.name == id_or_name);
        let by_id = || MEMBERS.keys(&rows).into_iter().find(|id| id.to_string() == id_or_name);
        Ok(by_name.map(|(id, ..)| id).or_else(by_id))
    }

    fn is_being_emptied(&self, node: u64) -> Result<bool> {
        Ok(self.read(&NODE_SETTINGS.key(node))?.is_some_and(|it| it.moves_volumes))
    }

    /// Ends the updates of these copies. One that was never complete is not worth keeping.
    fn retire<'c>(&mut self, standbys: impl IntoIterator<Item = &'c StoredCopy>) -> Result {
        for stored in standbys {
            let state = match stored.copy.state {
                CopyState::Standby => CopyState::Old,
                _ if stored.copy.owned.is_empty() => CopyState::Discarded,
                _ => CopyState::Incoming,
            };
            self.set_state(stored, state)?;
        }
        Ok(())
    }

    /// Records that `target` is the standby, with every write up to `as_of`.
    pub(super) fn record_update(&mut self, target: &StoredCopy, as_of: Timestamp) -> Result {
        let standbys = self.standbys_of(&target.first)?;
        self.retire(standbys.iter().filter(|stored| stored.node != target.node))?;
        self.forget_joined(target)?;
        let complete = target.copy.clone().completed(CopyState::Standby, as_of);
        let failover_after = self.failover_known_to_sender(&target.copy)?;
        self.put(&target.row_key(), &VolumeCopy { failover_after, ..complete });
        Ok(())
    }

    /// Only a node that knows of `failoverAfter` stops its replicas in time. The sender has read the
    /// record of the copy, and so knows the generations in it.
    fn failover_known_to_sender(&self, copy: &VolumeCopy) -> Result<Option<GoDuration>> {
        let mut longest = None;
        for member in &copy.set.members {
            if self.never_serves(&member.key)? {
                continue;
            }
            let known = match self.assigned_replica(&member.key)? {
                Some(current) if current.member == *member => {
                    current.standby().and_then(|it| it.failover_after)
                }
                Some(_) => copy.failover_after,
                None => None,
            };
            let Some(GoDuration(delay)) = known else { return Ok(None) };
            longest = longest.max(Some(delay));
        }
        Ok(longest.map(GoDuration))
    }
}
