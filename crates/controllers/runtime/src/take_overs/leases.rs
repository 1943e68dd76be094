//! The leases of other nodes that take over containers of this one. When one expires, this node makes a local undo.
//!
//! This node alone decides between the undo and the end of a lease, so no two clocks have to agree.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};
use smr_control::Actor;
use smr_takeover::{Command, TakeOver};
use smr_wire::{ApiError, Code, TakeOverLease, TakeOverLeaseState};
use tokio::time::{Instant, sleep_until};

use super::{
    NodeTakeOvers,
    runner::{MAX_TIME_WITHOUT_QUORUM, Runner},
    saved::Saved,
};

const FILE: &str = "take-over-leases.json";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Lease {
    record: TakeOver,
    may_be_applied: bool,
}

/// All by the name of their take-over.
pub(super) struct Leases {
    saved: Saved<Lease>,
    /// A lease that has expired has no entry until it is renewed.
    expiries: BTreeMap<String, Instant>,
    undoing: BTreeSet<String>,
    /// The revisions at which leases were ended. A renewal that arrives late must not begin one again.
    ended_at: BTreeMap<String, u64>,
}

impl Leases {
    pub(super) fn load(data_dir: &Path) -> Result<Self, String> {
        let saved = Saved::<Lease>::load(data_dir.join(FILE))?;
        let expiries = saved.entries().keys().map(|name| (name.clone(), next_expiry())).collect();
        Ok(Self { saved, expiries, undoing: BTreeSet::new(), ended_at: BTreeMap::new() })
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.saved.entries().contains_key(name)
    }

    pub(super) fn end(&mut self, name: &str, revision: u64) -> Result<(), String> {
        self.saved.set(name, None)?;
        self.expiries.remove(name);
        self.ended_at.insert(name.to_owned(), revision);
        Ok(())
    }

    /// Returns the leases that have expired, which count as being undone from now on.
    fn take_expired(&mut self) -> Vec<Lease> {
        let now = Instant::now();
        let expired: Vec<_> = self.expiries.extract_if(.., |_, expiry| *expiry <= now).collect();

        let leases = expired.iter().filter_map(|(name, _)| self.saved.entries().get(name).cloned());
        let leases: Vec<Lease> = leases.collect();
        self.undoing.extend(leases.iter().map(|lease| lease.record.name.clone()));
        leases
    }
}

fn next_expiry() -> Instant {
    Instant::now() + MAX_TIME_WITHOUT_QUORUM
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError::new(Code::Unavailable, message.into())
}

impl NodeTakeOvers {
    pub(super) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn answer_renewal(
        &self,
        request: TakeOverLease,
    ) -> Result<TakeOverLeaseState, ApiError> {
        let TakeOverLease { record, revision, may_be_applied } = request;
        let record: TakeOver = serde_json::from_value(record)
            .map_err(|error| ApiError::new(Code::BadRequest, format!("invalid record: {error}")))?;
        if record.node != self.control().node_id() {
            return Err(ApiError::new(Code::BadRequest, "the old containers are on another node"));
        }

        // An outdated local copy still has the objects, and would start a replica once they are not withheld.
        let (name, has_ended) = (record.name.clone(), !record.phase.is_active());
        if has_ended {
            self.control().strict_barrier().await?;
        }

        let mut leases = self.leases();
        if leases.undoing.contains(&name) {
            return Err(unavailable("its node is starting the old containers again"));
        }
        let undone = self.local_undos.contains(&name);

        if has_ended {
            self.local_undos.remove(&name).map_err(unavailable)?;
            leases.end(&name, revision).map_err(unavailable)?;
        } else if undone {
            // The runner's way back can be interrupted too.
            leases.expiries.insert(name, next_expiry());
        } else if !record.can_undo_locally(may_be_applied) {
            leases.end(&name, revision).map_err(unavailable)?;
        } else if leases.ended_at.get(&name).is_none_or(|ended_at| revision > *ended_at) {
            leases.saved.set(&name, Some(Lease { record, may_be_applied })).map_err(unavailable)?;
            leases.expiries.insert(name, next_expiry());
        }

        self.renewed.notify_one();
        Ok(TakeOverLeaseState { undone })
    }

    /// Undoes the take-overs whose leases expire, until it is dropped.
    pub async fn watch_leases(self) {
        loop {
            let next = self.leases().expiries.values().min().copied();
            match next {
                Some(expiry) => sleep_until(expiry).await,
                None => self.renewed.notified().await,
            }

            for lease in self.leases().take_expired() {
                tokio::spawn(self.clone().undo_expired(lease));
            }
        }
    }

    async fn undo_expired(self, Lease { record, may_be_applied }: Lease) {
        let name = record.name.clone();
        let actor = Actor::node(self.control().node_name());
        let mut runner = Runner { may_be_applied, ..self.runner(record, actor, None) };

        let has_way_back = runner.execute(Command::CheckWayBack).await.is_ok();
        let is_undone = has_way_back && runner.undo_locally().await;

        let mut leases = self.leases();
        leases.undoing.remove(&name);
        if !is_undone {
            leases.expiries.insert(name, next_expiry());
            self.renewed.notify_one();
        }
    }
}
