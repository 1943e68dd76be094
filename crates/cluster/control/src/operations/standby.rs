//! Keeps one standby for each set that wants one, and fails over to it.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use smr_copies::{Candidate, CopyState, Failover, Member, VolumeCopy};
use smr_keyspace::{COPIES, LOCATIONS, MEMBERS, NODE_SETTINGS, OBJECTS};
use smr_model::{DataJob, JobRunState, ReplicaKey, spec::Standby};

use super::{
    copies::{PlacedSet, StoredCopy, refused},
    data::job_of,
    job_state_key,
};
use crate::{Actor, Control, Error, Transaction, now};

/// How soon a set that found no node for its standby looks again.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(15);

fn standby_of(candidate: &Candidate) -> Option<&Standby> {
    candidate.spec()?.standby.as_deref()
}

impl Control {
    /// Does what the leader owes the copies of an object's replicas. Returns when to look again, or
    /// `None` if only a run can bring more work.
    pub async fn tend_copies(&self, group: &str, name: &str) -> Result<Option<Timestamp>, Error> {
        let located =
            LOCATIONS.keys(&self.scan(LOCATIONS.of_service(group, name).query().keys_only())?.kvs);
        let copied =
            COPIES.keys(&self.scan(COPIES.of_service(group, name).query().keys_only())?.kvs);
        let replicas: BTreeSet<ReplicaKey> =
            located.into_iter().chain(copied.into_iter().map(|it| it.0)).collect();
        let mut times = Vec::new();
        for replica in &replicas {
            for job in [DataJob::Move, DataJob::Standby] {
                self.update_optimistically("copy", async |tx| self.settle_run(tx, replica, job))
                    .await?;
            }
            times.extend(
                self.update_optimistically("copy", async |tx| self.tend_standby(tx, replica).await)
                    .await?,
            );
        }
        Ok(times.into_iter().min())
    }

    fn copies_of(&self, first: &ReplicaKey) -> Result<Vec<StoredCopy>, Error> {
        let rows = self.scan(COPIES.under(first).query())?.kvs;
        Ok(COPIES
            .readable(&rows)
            .map(|((first, node), copy, _)| StoredCopy { first, node, copy })
            .collect())
    }

    async fn tend_standby(
        &self,
        tx: &mut Transaction,
        replica: &ReplicaKey,
    ) -> Result<Option<Timestamp>, Error> {
        let mut copies = self.copies_of(replica)?;
        for gone in copies.extract_if(.., |it| !self.has_row(&MEMBERS.key(it.node)).unwrap_or(true))
        {
            tx.push(COPIES.key((replica, gone.node)).delete());
        }
        copies.retain(|it| it.copy.state.is_updated());
        let candidate = self.candidate(replica);
        let Some(standby) = candidate.as_ref().and_then(standby_of) else {
            copies.iter().try_for_each(|it| Self::retire(tx, it))?;
            return Ok(None);
        };
        let is_running = |job| {
            Ok::<_, Error>(
                self.runs_of(replica, job)?
                    .iter()
                    .any(|it| it.0.progress.state == JobRunState::Running),
            )
        };
        if is_running(DataJob::Standby)? || is_running(DataJob::Move)? {
            return Ok(None);
        }
        let placed = match self.placed_set(replica) {
            Ok(Some(placed)) if placed.first() == replica && !placed.set.volumes.is_empty() => {
                placed
            }
            Err(Error::VolumeRefused { .. }) => return Ok(Some(now() + RETRY_DELAY)),
            other => {
                return other
                    .and_then(|_| copies.iter().try_for_each(|it| Self::retire(tx, it)))
                    .map(|()| None);
            }
        };
        if !self.is_up(placed.node) {
            return self.fail_over_when_due(tx, &placed);
        }
        let named =
            self.find_member(&standby.node).ok().map(|it| it.id).filter(|it| *it != placed.node);
        let is_leaving = |node| {
            self.row(&NODE_SETTINGS.key(node)).ok().flatten().is_some_and(|it| it.moves_volumes)
        };
        let named = named.filter(|it| !is_leaving(*it));
        // One that is being filled replaces the other when it is complete.
        let current = copies.iter().min_by_key(|it| it.copy.state == CopyState::Standby);
        let stays = |it: &&StoredCopy| {
            let is_lost = it.copy.state == CopyState::Seeding && !self.is_up(it.node);
            !is_lost && !is_leaving(it.node) && named.is_none_or(|node| node == it.node)
        };
        let node = match current.filter(stays) {
            Some(stored) if stored.copy.set == placed.set => return Ok(None),
            Some(stored) if stored.copy.set.volumes == placed.set.volumes => stored.node,
            stored => {
                let is_unknown =
                    !standby.node.is_empty() && self.find_member(&standby.node).is_err();
                match self.choose_target(&placed, stored.map(|it| it.node).or(named)).await {
                    Ok(node) if !is_unknown => node,
                    // The one that exists is better than none.
                    Ok(_) | Err(Error::VolumeRefused { .. }) => {
                        match current.filter(|it| it.copy.set.volumes == placed.set.volumes) {
                            Some(stored) if stored.copy.set != placed.set => stored.node,
                            _ => return Ok(Some(now() + RETRY_DELAY)),
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        for other in
            copies.iter().filter(|it| it.node != node && it.copy.state == CopyState::Seeding)
        {
            Self::retire(tx, other)?;
        }
        Self::begin_copy(tx, &placed, node, CopyState::Seeding)?;
        let key = job_state_key(&job_of(replica, DataJob::Standby));
        tx.get_raw(&OBJECTS.key(replica.object()))?;
        let mut state = tx.get(&key)?.unwrap_or_default();
        if state.requested.is_empty() {
            state.last_number += 1;
            state.requested.push(state.last_number);
            tx.put(&key, &state);
        }
        Ok(None)
    }

    /// Ends the updates of a copy. Only a complete one is worth keeping.
    fn retire(tx: &mut Transaction, stored: &StoredCopy) -> Result<(), Error> {
        let state = if stored.copy.state == CopyState::Standby {
            CopyState::Old
        } else {
            CopyState::Discarded
        };
        Self::put_copy(tx, stored, &VolumeCopy { state, ..stored.copy.clone() })
    }

    /// Returns whether a standby on this node is about to get a successor on another.
    pub(super) fn relocates_standby(&self, node: u64) -> Result<bool, Error> {
        let all = self.copies()?;
        let mut own =
            all.iter().filter(|it| it.node == node && it.copy.state == CopyState::Standby);
        Ok(own.any(|own| {
            let state =
                self.row(&job_state_key(&job_of(&own.first, DataJob::Standby))).ok().flatten();
            let successor =
                all.iter().find(|it| it.first == own.first && it.copy.state == CopyState::Seeding);
            let failed_at = state.and_then(|it| it.problem).map(|it| it.due);
            successor.is_some_and(|it| failed_at.is_none_or(|at| at < it.copy.since))
        }))
    }

    /// Lets the standbys on a node that is being emptied look for another.
    pub async fn tend_copies_on(&self, node: u64) -> Result<(), Error> {
        for StoredCopy { first, .. } in
            self.copies()?.iter().filter(|it| it.node == node && it.copy.state.is_updated())
        {
            self.update_optimistically("copy", async |tx| self.tend_standby(tx, first).await)
                .await?;
        }
        Ok(())
    }

    pub(super) fn record_update(
        &self,
        tx: &mut Transaction,
        (first, node): (&ReplicaKey, u64),
        before: VolumeCopy,
        as_of: Timestamp,
    ) -> Result<(), Error> {
        for other in
            self.copies_of(first)?.iter().filter(|it| it.node != node && it.copy.state.is_updated())
        {
            Self::retire(tx, other)?;
        }
        // The sender has read the record, and so knows the generations in it.
        let wanted = |member: &Member| {
            let current = self.candidate(&member.key)?;
            if current.member == *member {
                standby_of(&current)?.failover_after
            } else {
                before.failover_after
            }
        };
        let all: Option<Vec<_>> = before.set.members.iter().map(wanted).collect();
        let failover_after = all.and_then(|it| it.into_iter().max_by_key(|it| it.0));
        tx.put(
            &COPIES.key((first, node)),
            &VolumeCopy {
                failover_after,
                ..VolumeCopy::complete(CopyState::Standby, before.set, as_of)
            },
        );
        Ok(())
    }

    /// Returns a replica's set and the standby that could take over now.
    pub(super) fn usable_standby(
        &self,
        replica: &ReplicaKey,
    ) -> Result<(PlacedSet, StoredCopy), Error> {
        let name = replica.generated_name();
        let none = |why: String| {
            refused(
                why,
                "`smrctl volume ls` lists the copies; `smrctl volume restore --node` uses a backup",
            )
        };
        let placed =
            self.placed_set(replica)?.ok_or_else(|| none(format!("no data pins {name}")))?;
        if self.is_up(placed.node) {
            let message =
                format!("{} is up, and has newer data than any standby", self.name_of(placed.node));
            return Err(refused(message, "`smrctl volume move` loses nothing"));
        }
        let standby = self
            .copies_of(placed.first())?
            .into_iter()
            .find(|it| it.copy.state == CopyState::Standby);
        let standby = standby.ok_or_else(|| none(format!("{name} has no complete standby")))?;
        if standby.copy.set.volumes != placed.set.volumes {
            return Err(none(format!("the standby of {name} lacks its latest volumes")));
        }
        if !self.is_up(standby.node) {
            return Err(none(format!(
                "{} has the standby of {name}, and is down too",
                self.name_of(standby.node)
            )));
        }
        Ok((placed, standby))
    }

    pub(super) fn fail_over(
        &self,
        tx: &mut Transaction,
        placed: &PlacedSet,
        standby: &StoredCopy,
        actor: &Actor,
    ) -> Result<(), Error> {
        let since = Self::down_since(tx, placed.node)?;
        if self.is_up(placed.node) {
            return Err(tx.retry());
        }
        Self::put_copy(
            tx,
            standby,
            &VolumeCopy { state: CopyState::Promoted, ..standby.copy.clone() },
        )?;
        self.switch(tx, placed, standby.node, (CopyState::Diverged, since))?;
        let (name, as_of) =
            (placed.first().generated_name(), standby.copy.as_of.unwrap_or_default());
        let verb = format!(
            "{name} has lost its writes after {as_of:.0}, and was failed over to {}",
            self.name_of(standby.node)
        );
        tx.event(self.event("volume_failover", placed.first().object(), &verb, actor));
        Ok(())
    }

    /// Fails over if every replica of the set asks for that, and its node has stopped them by now.
    fn fail_over_when_due(
        &self,
        tx: &mut Transaction,
        placed: &PlacedSet,
    ) -> Result<Option<Timestamp>, Error> {
        let Ok((placed, standby)) = self.usable_standby(placed.first()) else {
            return Ok(Some(now() + RETRY_DELAY));
        };
        let (Some(known), Some(as_of)) = (standby.copy.failover_after, standby.copy.as_of) else {
            return Ok(None);
        };
        let (down_since, mut latest) = (Self::down_since(tx, placed.node)?, Timestamp::MIN);
        for member in &placed.set.members {
            // Nothing stops the containers of a node whose smr was stopped.
            let record = tx.get(&LOCATIONS.key(&member.key))?.unwrap_or_default();
            let due = self.candidate(&member.key).and_then(|it| {
                let standby = standby_of(&it)
                    .filter(|_| !record.volumes.iter().any(|it| it.facts.is_held))?;
                let (after, max_loss) =
                    (standby.failover_after?.0.max(known.0), standby.loss_limit());
                Failover {
                    down_since,
                    as_of,
                    after,
                    max_loss,
                    stop_time: smr_reconcile::stop_time(it.spec()?),
                }
                .due()
            });
            let Some(due) = due else { return Ok(None) };
            latest = latest.max(due);
        }
        if now() < latest {
            return Ok(Some(latest));
        }
        self.fail_over(tx, &placed, &standby, &Actor::node(self.node_name())).map(|()| None)
    }
}
