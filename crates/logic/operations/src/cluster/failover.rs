//! Promotes a standby, on request or after `failoverAfter`.

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::LOCATIONS;
use smr_model::{CopyState, ReplicaKey, VolumeCopy};

use super::standby::RETRY_DELAY;
use crate::{
    plan::{Plan, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy},
    set::AssignedReplica,
};

impl Plan<'_> {
    /// Switches to a replica's standby, and returns that as it was. Its node applies its journal
    /// before the replica starts.
    pub fn fail_over(&mut self, replica: &ReplicaKey) -> Result<StoredCopy> {
        let (placed, standby) = self.usable_standby(replica)?;
        self.set_state(&standby, CopyState::Promoted)?;
        self.switch(&placed, standby.node)?;
        self.leave_diverged_copy(&placed)?;
        let action = format!(
            "{} has lost its writes after {:.0}, and was failed over to {}",
            placed.first().generated_name(),
            standby.copy.as_of.unwrap_or_default(),
            self.node_name(standby.node)
        );
        self.actor_event("volume_failover", placed.first(), &action);
        Ok(standby)
    }

    /// Returns a replica's set and the standby that could take over now.
    fn usable_standby(&mut self, replica: &ReplicaKey) -> Result<(PlacedSet, StoredCopy)> {
        let name = replica.generated_name();
        let hint =
            "`smrctl volume ls` lists the copies; `smrctl volume restore --node` uses a backup";
        let Some(placed) = self.placed_set(replica)? else {
            return refused(format!("no data pins {name}"), hint);
        };
        if self.down_since(placed.node)?.is_none() && self.is_up(placed.node)? {
            let message = format!(
                "{} is up, and has newer data than any standby",
                self.node_name(placed.node)
            );
            return refused(message, "`smrctl volume move` loses nothing");
        }
        let copies = self.copies_of(placed.first())?;
        let Some(standby) =
            copies.into_iter().find(|stored| stored.copy.state == CopyState::Standby)
        else {
            return refused(format!("{name} has no complete standby"), hint);
        };
        if standby.copy.set.volumes != placed.set.volumes {
            return refused(format!("the standby of {name} lacks its latest volumes"), hint);
        }
        if !self.is_up(standby.node)? {
            return refused(
                format!(
                    "{} has the standby of {name}, and is down too",
                    self.node_name(standby.node)
                ),
                hint,
            );
        }
        Ok((placed, standby))
    }

    /// Fails over if every replica of the set asks for that, and its node has stopped them by now.
    pub(super) fn fail_over_when_due(&mut self, replica: &ReplicaKey) -> Result<Option<Timestamp>> {
        let Some((placed, standby)) = unless_refused(self.usable_standby(replica))? else {
            return Ok(Some(self.now + RETRY_DELAY));
        };
        let Some(down_since) = self.down_since(placed.node)? else { return Ok(None) };
        let mut latest = Timestamp::MIN;
        for member in &placed.set.members {
            // The node has said that it cannot stop the replica: smr is stopped, or its engine is gone.
            let record = self.guard(&LOCATIONS.key(&member.key))?.unwrap_or_default();
            if record.volumes.iter().any(|it| it.facts.is_held) {
                return Ok(None);
            }
            match self
                .assigned_replica(&member.key)?
                .and_then(|found| due_time(&found, &standby.copy, down_since))
            {
                Some(due) => latest = latest.max(due),
                None => return Ok(None),
            }
        }
        if self.now < latest {
            return Ok(Some(latest));
        }
        self.fail_over(replica).map(|_| None)
    }
}

/// Returns when the standby takes over for one replica, or `None` if it must not, or would lose too much.
fn due_time(
    replica: &AssignedReplica,
    copy: &VolumeCopy,
    down_since: Timestamp,
) -> Option<Timestamp> {
    let wanted = replica.standby()?;
    let max_loss = SignedDuration::try_from(wanted.loss_limit()).unwrap_or(SignedDuration::MAX);
    if down_since.duration_since(copy.as_of?) > max_loss {
        return None;
    }
    let delay = wanted.failover_after?.0.max(copy.failover_after?.0);
    down_since.checked_add(delay.max(smr_reconcile::stop_time(replica.spec()?))).ok()
}
