//! Verifies other members' claims that this node was removed.
//!
//! A member that was restored from a backup considers itself the only member and tells every caller
//! that it was removed: first the leader, then each newly elected one. If a single claim sufficed,
//! it would shut down a healthy cluster within seconds. This node therefore stops only if a
//! majority of the voters makes the claim, or if no majority confirms its membership before a
//! timeout. If one does, the claimant has forked into its own cluster and is ignored from then on.
//!
//! The reverse case is a cluster that was recovered on one survivor, whose lost members return with
//! their old data and may form a majority of the old cluster. They do not vote while the survivor
//! rejects them and no quorum contradicts it, so they cannot form a second cluster.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use smr_cluster_admin::{ControlExt as _, MemberFacts};
use smr_control::Control;
use smr_peer::{Peers, Refusal, RemovalClaim};

use crate::{peer_registration::is_registered, removal::StopReason, transport::DeferredTransport};

/// How long to wait for a majority to confirm this node's membership. Long enough for several
/// elections.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between rounds of checks.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The removal claims against this node, and the means to verify them.
#[derive(Clone)]
pub(crate) struct RemovalClaims {
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) transport: DeferredTransport,
    pub(crate) facts: MemberFacts,
}

impl RemovalClaims {
    /// Resolves when a claim is upheld and this node must stop.
    pub(crate) async fn upheld(&self) -> StopReason {
        let mut removals = self.peers.removals();
        loop {
            if removals.wait_for(|claims| self.has_open(claims)).await.is_err() {
                std::future::pending::<()>().await;
            }
            if let Some(reason) = self.examine().await {
                return reason;
            }
        }
    }

    /// Resolves when there are no open claims, ignoring those of forked members.
    pub(crate) async fn settled(&self) {
        let _ = self.peers.removals().wait_for(|claims| !self.has_open(claims)).await;
    }

    /// Returns whether any claim is still undecided.
    pub(crate) fn is_any_open(&self) -> bool {
        self.has_open(&self.peers.removals().borrow())
    }

    fn has_open(&self, claims: &BTreeMap<u64, RemovalClaim>) -> bool {
        claims.keys().any(|claimant| !self.is_forked(*claimant))
    }

    fn is_forked(&self, claimant: u64) -> bool {
        self.control.admin().is_forked(claimant).unwrap_or(false)
    }

    /// Decides the open claims. Returns `None` if this node is still a member.
    async fn examine(&self) -> Option<StopReason> {
        let start = Instant::now();
        loop {
            // Contact all members: after a real removal they all make the claim, but only when
            // called.
            let others = self.peers.managers().into_iter();
            join_all(others.map(|id| self.peers.reach(id))).await;
            let mut claims = self.peers.removals().borrow().clone();
            claims.retain(|by, _| !self.is_forked(*by));
            let first = claims.values().next()?.clone();
            let voters = self.control.store().status().voters;
            if let Some(removal) = conclusive_claim(&claims, &voters) {
                return Some(StopReason::from_claim(removal.clone()));
            }
            // A node that has registered since it started keeps voting: the others may need it to
            // elect a leader.
            if !is_registered(&self.control, &self.facts) {
                self.transport.suspend_voting();
            }
            match self.control.admin().confirm_membership(&self.facts).await {
                Ok(None) => self.reject(&claims).await,
                Ok(Some(rejection)) => return Some(rejection.into()),
                Err(error) if start.elapsed() >= CONFIRM_TIMEOUT => {
                    tracing::warn!(%error, by = first.claimant, "accepting a member's claim that this node was removed: no \
                        quorum is available to refute it");
                    return Some(StopReason::from_claim(first));
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Dismisses the claims and records the claimants as forked, after a majority confirmed this
    /// node's membership.
    async fn reject(&self, said: &BTreeMap<u64, RemovalClaim>) {
        self.transport.allow_voting();
        for (by, removal) in said {
            if self.control.is_restricted_worker() {
                // The managers record the fork.
                self.peers.dismiss_removal(*by);
                continue;
            }
            match self.control.admin().record_fork(*by).await {
                Ok(()) => {
                    self.peers.dismiss_removal(*by);
                    tracing::error!(
                        by,
                        said = removal.text,
                        "a member formed its own cluster through a restore or recovery; ignoring it because this \
                         cluster has a quorum: stop that member, remove it with `smrctl node rm`, empty its data \
                         directory, and join it again"
                    );
                }
                Err(error) => {
                    tracing::warn!(by, %error, "cannot record yet that a member left the cluster")
                }
            }
        }
    }
}

/// Returns a claim that needs no further verification: one made by a majority of the voters, or a
/// claim that this data directory is a copy. A copy must stop before it acts, and the claimant has
/// seen the original.
fn conclusive_claim<'a>(
    claims: &'a BTreeMap<u64, RemovalClaim>,
    voters: &[u64],
) -> Option<&'a RemovalClaim> {
    let copy = claims.values().find(|removal| removal.refusal == Refusal::Copy);
    let votes = claims.keys().filter(|claimant| voters.contains(claimant)).count();
    copy.or_else(|| claims.values().next().filter(|_| votes > voters.len() / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(by: &[u64], refusal: Refusal) -> BTreeMap<u64, RemovalClaim> {
        let removal =
            |by: &u64| (*by, RemovalClaim { claimant: *by, refusal, text: String::new() });
        by.iter().map(removal).collect()
    }

    #[test]
    fn a_removal_claim_by_a_minority_does_not_stop_the_node() {
        let believes = |by: &[u64], voters: &[u64], refusal| {
            conclusive_claim(&said(by, refusal), voters).map(|removal| removal.claimant)
        };
        assert_eq!(believes(&[3], &[1, 2, 3], Refusal::Outlived), None);
        assert_eq!(
            believes(&[3, 4, 5], &[1, 2, 3], Refusal::Removed),
            None,
            "learners have no voice"
        );
        assert_eq!(believes(&[2, 3], &[1, 2, 3], Refusal::Removed), Some(2));
        assert_eq!(believes(&[1], &[1], Refusal::Revoked), Some(1), "it is the only voter");
        assert_eq!(believes(&[], &[], Refusal::Removed), None);
        assert_eq!(believes(&[3], &[1, 2, 3], Refusal::Copy), Some(3));
    }
}
