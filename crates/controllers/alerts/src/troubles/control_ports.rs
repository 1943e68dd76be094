//! Checks that the nodes can be reached on their control APIs.
//!
//! Pings use the peer port, so a firewall that closes only this one leaves a node `ready` while `exec` and
//! `logs` fail for its replicas. The leader tries every member, and the voters try the leader.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use smr_control::Control;
use smr_model::{Health, TroubleSubject};
use smr_peer::Peers;
use tokio::time::{sleep, timeout};

use super::Observations;

/// How long a port is tried before it counts as closed. That outlasts a few lost packets.
const PATIENCE: Duration = Duration::from_secs(6);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A request on a new connection takes this many round trips: TCP, TLS and HTTP.
const ROUND_TRIPS: u32 = 3;
/// How many nodes one round tries, besides those that have failed. In a larger cluster they take turns.
const NODES_PER_ROUND: usize = 32;

/// Sends a request to a node's control API on a new connection, by the way that `exec` would take.
pub trait ControlPortProbe: Send + Sync {
    /// Returns the error if the request was made, and got no response.
    fn failure(&self, node: u64) -> BoxFuture<'_, Option<String>>;
}

#[derive(Default)]
pub(super) struct ControlPortChecks {
    /// The node whose turn it was last.
    last: u64,
    closed: BTreeSet<u64>,
}

impl ControlPortChecks {
    pub(super) async fn observe(
        &mut self,
        control: &Control,
        peers: &Peers,
        probe: &dyn ControlPortProbe,
    ) -> Observations {
        let checks = stream::iter(self.next_round(&targets(control))).map(|node| async move {
            let patience = PATIENCE + peers.allowance(node) * ROUND_TRIPS;
            let failure = lasting_failure(probe, node, patience).await?;
            // A node that does not answer at all is for the failure detector to judge.
            peers.reach(node).await.reachable.then_some((node, failure))
        });
        let answers: Vec<_> = checks.buffer_unordered(NODES_PER_ROUND).collect().await;

        self.closed = answers.iter().flatten().map(|(node, _)| *node).collect();
        let closed = answers.into_iter().flatten();
        closed.map(|(node, failure)| (TroubleSubject::ControlPort { node }, failure)).collect()
    }

    fn next_round(&mut self, targets: &BTreeSet<u64>) -> BTreeSet<u64> {
        let (earlier, later): (Vec<u64>, Vec<u64>) =
            targets.iter().partition(|node| **node <= self.last);
        let turn: Vec<u64> = later.into_iter().chain(earlier).take(NODES_PER_ROUND).collect();

        self.last = turn.last().copied().unwrap_or_default();
        turn.into_iter().chain(self.closed.intersection(targets).copied()).collect()
    }
}

/// Returns the nodes that this one tries. One that is down has its own problem.
fn targets(control: &Control) -> BTreeSet<u64> {
    if control.is_restricted_worker() {
        return BTreeSet::new();
    }
    let (me, status) = (control.node_id(), control.store().status());
    let (is_leader, is_voter) = (status.leader == Some(me), status.voters.contains(&me));

    let health = control.nodes().node_health().unwrap_or_default();
    let ready = health.iter().filter(|(_, it)| it.state == Health::Ready).map(|(node, _)| *node);
    ready
        .filter(|node| *node != me && (is_leader || (is_voter && status.leader == Some(*node))))
        .collect()
}

/// Returns the last error, unless the node responds within `patience`.
async fn lasting_failure(
    probe: &dyn ControlPortProbe,
    node: u64,
    patience: Duration,
) -> Option<String> {
    let mut last = "the connection timed out".to_owned();
    let trying = async {
        while let Some(failure) = probe.failure(node).await {
            last = failure;
            sleep(RETRY_DELAY).await;
        }
    };

    let has_responded = timeout(patience, trying).await.is_ok();
    (!has_responded).then_some(last)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Node N refuses the first N requests.
    #[derive(Default)]
    struct Refusing(AtomicU64);

    impl ControlPortProbe for Refusing {
        fn failure(&self, node: u64) -> BoxFuture<'_, Option<String>> {
            let is_refused = self.0.fetch_add(1, Ordering::Relaxed) < node;
            Box::pin(std::future::ready(is_refused.then(|| "refused".to_owned())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_is_closed_only_if_no_attempt_gets_through() {
        assert_eq!(lasting_failure(&Refusing::default(), 3, PATIENCE).await, None);
        let failure = lasting_failure(&Refusing::default(), 100, PATIENCE).await;
        assert_eq!(failure.as_deref(), Some("refused"));
    }

    #[test]
    fn many_nodes_take_turns_and_a_closed_port_is_tried_each_time() {
        let targets: BTreeSet<u64> = (1..=64).collect();
        let mut checks = ControlPortChecks { last: 0, closed: [7, 99].into() };

        assert!(checks.next_round(&targets).into_iter().eq(1..=32));
        assert!(checks.next_round(&targets).into_iter().eq([7].into_iter().chain(33..=64)));
        assert!(checks.next_round(&targets).into_iter().eq(1..=32));
    }
}
