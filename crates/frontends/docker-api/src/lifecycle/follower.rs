//! Follows the status of a replica on its node.
//!
//! With `--rm`, the status that contains the exit code is deleted moments after it is written.
//! Reading the current status after each change could miss it, so statuses are taken from the watch
//! events.

use std::time::Duration;

use http::StatusCode;
use smr_control::{Change, Control, Reflector};
use smr_keyspace::{ASSIGNMENTS, HEALTH, OBJECTS, Row, STATUSES};
use smr_model::{Assignment, Health, Reason, ReplicaKey, ReplicaStatus};
use smr_state::KeyValue;

use crate::{container::Container, reply::Failure};

/// Why a wait ended before the expected status arrived.
#[derive(Debug)]
pub(super) enum Interruption {
    /// The replica was removed.
    Removed,
    /// The replica's node is down or no longer runs it. Holds the explanation.
    Lost(String),
    /// The wait timed out. Holds the reason from the last status.
    TimedOut(Option<Reason>),
}

impl Interruption {
    pub(super) fn failure(self, verb: &str, container: &Container) -> Failure {
        let prefix = format!("cannot {verb} container {}", container.name);
        match self {
            Self::Removed => Failure::conflict(format!("{prefix}: it was removed")),
            Self::Lost(why) => {
                Failure::new(StatusCode::SERVICE_UNAVAILABLE, format!("{prefix}: {why}"))
            }
            Self::TimedOut(reason) => {
                let reason = reason.map(|it| format!(" ({})", it.message)).unwrap_or_default();
                Failure::internal(format!("{prefix} in time{reason}; its node may still do it"))
            }
        }
    }
}

/// The status of a replica on the node that it was assigned to when following began.
pub(super) struct Follower {
    control: Control,
    key: ReplicaKey,
    statuses: Reflector,
    /// Changes of the object, the assignment and the health of nodes.
    placement: Reflector,
    node: Option<u64>,
    /// The last status, even if it has been deleted.
    pub(super) status: Option<ReplicaStatus>,
    is_deleted: bool,
}

impl Follower {
    pub(super) fn new(control: Control, key: ReplicaKey) -> Result<Self, Failure> {
        let revision = control.revision();
        let statuses = control.reflector_since(STATUSES.under(&key).range(), revision);
        let placement = control.reflector([
            OBJECTS.key(key.object()).range(),
            ASSIGNMENTS.key(&key).range(),
            HEALTH.range(),
        ]);
        let mut follower =
            Self { control, key, statuses, placement, node: None, status: None, is_deleted: false };
        follower.node = follower.assignment().and_then(|it| it.node);
        follower.read(revision)?;
        Ok(follower)
    }

    pub(super) fn has_node(&self) -> bool {
        self.node.is_some()
    }

    fn assignment(&self) -> Option<Assignment> {
        self.control.row(&ASSIGNMENTS.key(&self.key)).ok()?
    }

    fn read(&mut self, revision: u64) -> Result<(), Failure> {
        let Some(node) = self.node else { return Ok(()) };
        let found = self.control.scan(STATUSES.key((&self.key, node)).query().at(revision))?;
        self.set(found.kvs.first());
        Ok(())
    }

    /// Updates the status from its row, if there is one. An unreadable row leaves the last status.
    fn set(&mut self, kv: Option<&KeyValue>) {
        self.is_deleted = kv.is_none() && self.status.is_some();
        let Some(mut status) = Row::<ReplicaStatus>::new(kv).readable() else { return };
        // Keep the previous `run`, and with it the exit code, if the new status has none.
        status.run = status.run.or_else(|| self.status.take()?.run);
        self.status = Some(status);
    }

    fn is_unreachable(&self, node: u64) -> bool {
        let health = self.control.row(&HEALTH.key(node)).ok().flatten();
        health.is_some_and(|it| it.state == Health::Down) || self.control.nodes().is_removed(node)
    }

    /// If the node will no longer report on the replica, returns the reason.
    pub(super) fn loss(&self) -> Option<Interruption> {
        let node = self.node?;
        let name = self.status.as_ref().map_or_else(|| node.to_string(), |it| it.node.clone());
        if self.is_unreachable(node) {
            return Some(Interruption::Lost(format!("its node {name} is down")));
        }
        // If the replica moves off a live node, wait until that node has reported the exit.
        let has_left =
            self.status.as_ref().is_none_or(|it| it.run.iter().any(|run| run.is_left_behind));
        let has_moved = has_left && self.assignment().is_some_and(|it| it.node != self.node);
        has_moved.then(|| Interruption::Lost(format!("it has moved away from node {name}")))
    }

    /// Waits until the status passes `test`, and returns it.
    pub(super) async fn until(
        &mut self,
        timeout: Duration,
        test: &(dyn Fn(&ReplicaStatus) -> bool + Sync),
    ) -> Result<ReplicaStatus, Interruption> {
        let mut expiry = std::pin::pin!(tokio::time::sleep(timeout));
        loop {
            if let Some(status) = self.status.as_ref().filter(|status| test(status)) {
                return Ok(status.clone());
            }
            let object = OBJECTS.key(self.key.object());
            if self.is_deleted
                || (self.status.is_none() && matches!(self.control.has_row(&object), Ok(false)))
            {
                return Err(Interruption::Removed);
            }
            if let Some(loss) = self.loss() {
                return Err(loss);
            }
            tokio::select! {
                () = self.advance() => {}
                () = &mut expiry => {
                    let reason = self.status.as_ref().and_then(|it| it.reason.clone());
                    return Err(Interruption::TimedOut(reason.or_else(|| self.assignment()?.reason)));
                }
            }
        }
    }

    /// Waits until no reachable node has a status for the replica, which means that its containers
    /// have been removed.
    pub(super) async fn until_gone(&mut self) -> Result<(), Failure> {
        loop {
            let found = self.control.scan(STATUSES.under(&self.key).query().keys_only())?;
            if STATUSES.keys(&found.kvs).into_iter().all(|(_, node)| self.is_unreachable(node)) {
                return Ok(());
            }
            self.advance().await;
        }
    }

    /// Applies the next change. Cancel-safe.
    async fn advance(&mut self) {
        let change = tokio::select! {
            biased;
            change = self.statuses.next() => Some(change),
            () = self.placement.changed() => None,
        };
        let is_new = self.node.is_none();
        self.node = self.node.or_else(|| self.assignment()?.node);
        let Some(node) = self.node else { return };
        match change {
            Some(Change::One(batch)) if !is_new => {
                let path = STATUSES.path((&self.key, node));
                let changes = batch.events.iter().map(smr_keyspace::Change::from);
                for change in changes.filter(|change| change.path == path) {
                    self.set(change.written);
                }
            }
            None if !is_new => {}
            _ => {
                if self.read(self.control.revision()).is_err() {
                    self.statuses.resync();
                }
            }
        }
    }
}
