//! Promotes a standby, on request or after `failoverAfter`.

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::{LOCATIONS, NODE_SETTINGS, STATUSES};
use smr_model::{
    Availability, CheckState, EngineState, FailoverCheck, ReasonCode, ReplicaKey, VolumeCopy,
};

use super::standby::RETRY_DELAY;
use crate::{
    plan::{Plan, PlanError, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy},
    set::DefinedReplica,
};

/// How long `failoverAfter` waits before it tries a standby again that has failed its check.
const RECHECK_DELAY: SignedDuration = SignedDuration::from_mins(1);

impl Plan<'_> {
    /// Asks the node of a replica's standby to verify it, and returns the standby. The leader switches
    /// once that has passed.
    pub fn fail_over(&mut self, replica: &ReplicaKey) -> Result<StoredCopy> {
        let (placed, mut standby) = self.usable_standby(replica)?;
        let by = self.actor.to_owned();
        if !standby.copy.is_taking_over() {
            self.guard_value(&standby.row_key(), &standby.copy)?;
            // The leader, whose clock may be ahead, has recorded when the node went down.
            let since = self.down_since(placed.node)?.map_or(self.now, |time| time.max(self.now));
            standby.copy.check = Some(FailoverCheck { since, by, state: CheckState::Requested });
            self.put(&standby.row_key(), &standby.copy);
        }
        Ok(standby)
    }

    /// Switches to a standby that has passed its check, or ends a failover that has become impossible.
    pub(super) fn settle_failover(&mut self, stored: &StoredCopy, check: &FailoverCheck) -> Result {
        self.guard_value(&stored.row_key(), &stored.copy)?;
        let obstacle = match self.usable_standby(&stored.first) {
            // The replica may have started again in between.
            Ok((placed, _)) if self.down_since(placed.node)? > Some(check.since) => {
                format!("{} was up again meanwhile", self.node_name(placed.node))
            }
            Ok(_) if check.state == CheckState::Requested => return Ok(()),
            Ok((placed, _)) => {
                if !self.leave_joint_standby(stored)? {
                    return Ok(());
                }
                self.delete(&stored.row_key());
                return self.switch_to_standby(&placed, stored, &check.by);
            }
            Err(PlanError::Refused { message, .. }) => message,
            Err(error) => return Err(error),
        };
        self.event("volume_failover_cancelled", stored.first.object(), obstacle);
        self.put(&stored.row_key(), &VolumeCopy { check: None, ..stored.copy.clone() });
        Ok(())
    }

    fn switch_to_standby(&mut self, placed: &PlacedSet, standby: &StoredCopy, by: &str) -> Result {
        self.switch(placed, standby.node)?;
        self.leave_diverged_copy(placed)?;
        let message = format!(
            "{} has lost its writes after {:.0}, and was failed over to {} by {by}",
            placed.first().generated_name(),
            standby.copy.as_of.unwrap_or_default(),
            self.node_name(standby.node)
        );
        self.event("volume_failover", placed.first().object(), message);
        Ok(())
    }

    /// Returns since when a set waits for lost data, while none of its containers runs.
    fn waiting_since(&self, placed: &PlacedSet) -> Result<Option<Timestamp>> {
        let mut waits = false;
        for member in &placed.set.members {
            let Some(status) = self.read(&STATUSES.key((&member.key, placed.node)))? else {
                continue;
            };
            if matches!(status.engine_state, Some(EngineState::Running | EngineState::Paused)) {
                return Ok(None);
            }
            waits |= status.reason.is_some_and(|it| it.code == ReasonCode::VolumeMissing);
        }
        let lost = self.data_of(placed)?.into_iter().filter_map(|(_, data)| data.lost_since());
        Ok(lost.min().filter(|_| waits))
    }

    /// Returns a replica's set and the standby that could take over now.
    fn usable_standby(&mut self, replica: &ReplicaKey) -> Result<(PlacedSet, StoredCopy)> {
        let name = replica.generated_name();
        let hint =
            "`smrctl volume ls` lists the copies; `smrctl volume restore --node` uses a backup";
        let Some((placed, standby)) = self.set_for_failover(replica)? else {
            return refused(format!("no data pins {name}"), hint);
        };
        if self.is_intact(&placed)? {
            let message = format!(
                "{} is up, and has newer data than any standby",
                self.node_name(placed.node)
            );
            return refused(message, "`smrctl volume move` loses nothing");
        }
        let Some(standby) = standby else {
            return refused(format!("{name} has no complete standby"), hint);
        };
        let placed = self.part_in_copy(placed, &standby)?;
        if !self.is_up(standby.node)? {
            return refused(
                format!(
                    "{} has the standby of {name}, and is down too",
                    self.node_name(standby.node)
                ),
                hint,
            );
        }
        let settings = self.read(&NODE_SETTINGS.key(standby.node))?.unwrap_or_default();
        if settings.availability != Availability::Active {
            let node = self.node_name(standby.node);
            return refused(
                format!("{node} has the standby of {name}, and accepts no replicas"),
                format!("run `smrctl node uncordon {node}` first"),
            );
        }
        Ok((placed, standby))
    }

    /// Returns whether a member has no say in `failoverAfter`. A step cannot even be given that field.
    pub(super) fn never_serves(&self, member: &ReplicaKey) -> Result<bool> {
        let defined = self.defined_replica(member)?;
        Ok(defined.is_some_and(|it| {
            it.is_dormant() || it.definition.step_of().is_some() || it.definition.is_temporary()
        }))
    }

    /// Fails over if every replica of the set asks for that, and its node has stopped them by now.
    pub(super) fn fail_over_when_due(&mut self, replica: &ReplicaKey) -> Result<Option<Timestamp>> {
        let Some((placed, standby)) = unless_refused(self.usable_standby(replica))? else {
            return Ok(Some(self.now + RETRY_DELAY));
        };
        let Some(down_since) = self.down_since(placed.node)?.or(self.waiting_since(&placed)?)
        else {
            return Ok(Some(self.now + RETRY_DELAY));
        };
        let mut latest =
            standby.copy.check.as_ref().map_or(Timestamp::MIN, |it| it.since + RECHECK_DELAY);
        for member in &placed.set.members {
            // The node has said that it cannot stop the replica: smr is stopped, or its engine is gone.
            let record = self.guard(&LOCATIONS.key(&member.key))?.unwrap_or_default();
            if record.volumes.iter().any(|it| it.facts.is_held) {
                return Ok(None);
            }
            if member.key != *placed.first() && self.never_serves(&member.key)? {
                continue;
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
    replica: &DefinedReplica,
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
