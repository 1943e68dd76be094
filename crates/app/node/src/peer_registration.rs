//! Registration of a starting node with its peers.
//!
//! A node that the leader cannot reach would otherwise never be checked or registered, so at
//! startup it contacts every member it knows. This has three effects:
//!
//! - Any member it reaches rejects a copied data directory.
//! - The node votes only once enough members have accepted it as the original.
//! - If its address has changed, so that the leader cannot find it, a member that it reaches
//!   registers the new address.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use smr_cluster_admin::MemberFacts;
use smr_control::Control;
use smr_keyspace::INSTANCES;
use smr_peer::{PeerError, Peers, RegisterRequest};
use smr_store::Store;
use tokio::time::Instant;

use crate::{removal_claims::RemovalClaims, transport::DeferredTransport};

/// Delay between rounds while the node may not vote.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Delay between rounds once it may vote.
const SLOW_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time without a leader after which other members are asked to register this node.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Initial delay and interval of the warning that the node is waiting for a leader.
const WARN_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the startup registration task.
pub(crate) struct StartupRegistration {
    pub(crate) request: RegisterRequest,
    pub(crate) store: Store,
    pub(crate) transport: DeferredTransport,
    pub(crate) peers: Peers,
    pub(crate) claims: RemovalClaims,
}

impl StartupRegistration {
    /// Runs until this run of the node is registered and a leader is known.
    pub(crate) async fn run(self, control: Control) {
        let mut accepted = BTreeSet::new();
        let mut leader_seen = Instant::now();
        let mut last_warning = Instant::now();
        loop {
            if is_registered(&control, &self.claims.facts) {
                self.transport.allow_voting();
                if self.store.leader().is_some() {
                    return;
                }
            }
            let mut reasons = self.contact_members(&mut accepted).await;
            if self.store.leader().is_some() {
                leader_seen = Instant::now();
            }
            if leader_seen.elapsed() >= NO_LEADER_TIMEOUT {
                reasons.extend(self.register(&accepted).await);
            }
            if leader_seen.elapsed() >= WARN_INTERVAL && last_warning.elapsed() >= WARN_INTERVAL {
                last_warning = Instant::now();
                if reasons.is_empty() {
                    reasons.push("no other member is known".to_owned());
                }
                tracing::warn!(
                    address = self.request.peer,
                    "no contact with a cluster leader, waiting for one: {}",
                    reasons.join("; ")
                );
            }
            let delay = if self.transport.may_vote() { SLOW_RETRY_DELAY } else { RETRY_DELAY };
            tokio::time::sleep(delay).await;
        }
    }

    /// Contacts all members and updates `accepted` with those that respond. Returns the errors of
    /// the others.
    async fn contact_members(&self, accepted: &mut BTreeSet<u64>) -> Vec<String> {
        let others = self.peers.managers().into_iter();
        let mut calls: FuturesUnordered<_> =
            others.map(|id| async move { (id, self.peers.reach(id).await) }).collect();
        let mut reasons = Vec::new();
        self.allow_vote_if_majority(accepted);
        while let Some((id, answer)) = calls.next().await {
            if answer.reachable {
                accepted.insert(id);
                self.allow_vote_if_majority(accepted);
            } else {
                accepted.remove(&id);
                reasons.push(answer.message);
            }
        }
        reasons
    }

    /// Allows voting once this node and the members that accepted it form a majority of the voters,
    /// and no removal claim is open.
    fn allow_vote_if_majority(&self, accepted: &BTreeSet<u64>) {
        let voters = self.store.status().voters;
        let known = |id: &&u64| **id == self.peers.id() || accepted.contains(*id);
        if voters.iter().filter(known).count() > voters.len() / 2 && !self.claims.is_any_open() {
            self.transport.allow_voting();
        }
    }

    /// Asks each reachable member in turn to register this node, until one succeeds.
    async fn register(&self, reachable: &BTreeSet<u64>) -> Vec<String> {
        let mut reasons = Vec::new();
        for via in reachable {
            match self.peers.register(*via, &self.request).await {
                Ok(()) => {
                    tracing::info!(
                        address = self.request.peer,
                        via,
                        "registered this node's address through another member"
                    );
                    reasons.push(format!(
                        "this node is registered at `{}`, but the leader has not contacted it yet",
                        self.request.peer
                    ));
                    break;
                }
                Err(PeerError::Failed { text, .. }) => reasons.push(text),
                Err(error) => reasons.push(error.report()),
            }
        }
        reasons
    }
}

/// Returns whether the local copy of the keyspace has this run registered.
pub(crate) fn is_registered(control: &Control, facts: &MemberFacts) -> bool {
    let id = control.node_id();
    let member = control.nodes().member(id).ok().flatten();
    let instance = control.raw_row(&INSTANCES.key(id)).ok().flatten();
    member.is_some_and(|it| it.epoch == facts.epoch && it.peer == facts.peer)
        && instance.is_some_and(|kv| kv.value == facts.instance.as_bytes())
}
