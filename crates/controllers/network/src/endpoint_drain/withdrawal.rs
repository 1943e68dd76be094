//! Waits, under one deadline, until a withdrawal is stored and every node has applied it.
//!
//! Kernel rules outlive the process that made them, so a node that does not answer may still send
//! clients. It is asked again until it answers, is marked down, or the deadline passes.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use smr_agent::Missing;
use tokio::time::{Instant, sleep, sleep_until};

/// The pause before a node is asked again. One that is starting, or whose port is closed, fails at once.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a node says about a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    /// Its rules are replaced, and its unanswered handshakes with removed replicas are gone.
    Applied,
    Behind,
    Silent,
}

/// The cluster, as a withdrawal sees it.
#[async_trait::async_trait]
pub(super) trait Nodes: Sync {
    fn own_id(&self) -> u64;

    /// Returns this node and the managers that are not down. They answer for their workers.
    fn live(&self) -> Vec<u64>;

    /// Waits until this node has applied this version of its local endpoints, which needs no quorum.
    async fn wait_for_local(&self, version: u64);

    /// Asks a node whether it has applied a revision. It may wait for that before it answers.
    async fn ask(&self, node: u64, revision: u64) -> Answer;

    /// Waits until this node knows that it has no quorum.
    async fn wait_for_lost_quorum(&self);
}

/// Returns what is missing at the end. `version` is that of the local endpoints without the container,
/// and `stored` resolves to the revision that tells the other nodes.
pub(super) async fn wait(
    nodes: &impl Nodes,
    version: u64,
    stored: impl Future<Output = Option<u64>>,
    deadline: Instant,
) -> BTreeSet<Missing> {
    // Without a quorum, nothing is stored and no node is marked down, so waiting is pointless.
    let end = async {
        tokio::select! {
            () = sleep_until(deadline) => {}
            () = nodes.wait_for_lost_quorum() => {}
        }
    };
    let end = end.boxed().shared();

    let local = async {
        let applied = until(end.clone(), nodes.wait_for_local(version)).await;
        applied.is_none().then_some(Missing::Late(nodes.own_id()))
    };
    let everywhere = async {
        let Some(revision) = until(end.clone(), stored).await.flatten() else {
            return vec![Some(Missing::NotStored)];
        };
        let all = nodes.live().into_iter();
        join_all(all.map(|node| wait_for_node(nodes, node, revision, end.clone()))).await
    };
    let (local, everywhere) = tokio::join!(local, everywhere);

    everywhere.into_iter().flatten().chain(local).collect()
}

async fn wait_for_node(
    nodes: &impl Nodes,
    node: u64,
    revision: u64,
    end: impl Future<Output = ()>,
) -> Option<Missing> {
    let mut last = if node == nodes.own_id() { Answer::Behind } else { Answer::Silent };
    let ask = async {
        loop {
            last = nodes.ask(node, revision).await;
            if last == Answer::Applied || !nodes.live().contains(&node) {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    };
    until(end, ask).await;

    match last {
        Answer::Applied => None,
        Answer::Behind => Some(Missing::Late(node)),
        Answer::Silent => Some(Missing::Unreachable(node)),
    }
}

/// Returns the result of `work`, or `None` if `end` comes first.
async fn until<T>(end: impl Future<Output = ()>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = end => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: u64 = 7;
    const NEVER: u64 = 1000;

    /// Nodes 1 and 2, seen from the first. Times are seconds on the paused clock.
    struct Script {
        start: Instant,
        local_at: u64,
        stored_at: u64,
        /// Node 2 is silent until then, and behind until `applied_at`.
        answers_at: u64,
        applied_at: u64,
        down_at: u64,
        quorum_lost_at: u64,
    }

    impl Script {
        fn healthy() -> Self {
            Self {
                start: Instant::now(),
                local_at: 0,
                stored_at: 0,
                answers_at: 0,
                applied_at: 0,
                down_at: NEVER,
                quorum_lost_at: NEVER,
            }
        }

        fn at(&self, seconds: u64) -> Instant {
            self.start + Duration::from_secs(seconds)
        }

        fn is_past(&self, seconds: u64) -> bool {
            Instant::now() >= self.at(seconds)
        }

        /// Returns what was missing, and when the wait ended.
        async fn run(self) -> (Vec<Missing>, u64) {
            let stored = sleep_until(self.at(self.stored_at)).map(|()| Some(9));
            let missing = wait(&self, 1, stored, self.at(DEADLINE)).await;
            (missing.into_iter().collect(), self.start.elapsed().as_secs())
        }
    }

    #[async_trait::async_trait]
    impl Nodes for Script {
        fn own_id(&self) -> u64 {
            1
        }

        fn live(&self) -> Vec<u64> {
            if self.is_past(self.down_at) { vec![1] } else { vec![1, 2] }
        }

        async fn wait_for_local(&self, _: u64) {
            sleep_until(self.at(self.local_at)).await;
        }

        async fn ask(&self, node: u64, _: u64) -> Answer {
            match node {
                2 if !self.is_past(self.answers_at) => Answer::Silent,
                2 if !self.is_past(self.applied_at) => Answer::Behind,
                _ => Answer::Applied,
            }
        }

        async fn wait_for_lost_quorum(&self) {
            sleep_until(self.at(self.quorum_lost_at)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ordinary_withdrawal_does_not_wait() {
        assert_eq!(Script::healthy().run().await, (vec![], 0));

        let with_dead_node = Script { answers_at: NEVER, down_at: 0, ..Script::healthy() };
        assert_eq!(with_dead_node.run().await, (vec![], 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_other_nodes_are_awaited_after_a_commit_of_three_seconds() {
        let slow = Script { stored_at: 3, applied_at: 4, ..Script::healthy() };
        assert_eq!(slow.run().await, (vec![], 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_restarts_is_asked_until_it_has_applied_the_withdrawal() {
        let restart = Script { answers_at: 2, applied_at: 3, ..Script::healthy() };
        assert_eq!(restart.run().await, (vec![], 3));
    }

    #[tokio::test(start_paused = true)]
    async fn one_deadline_ends_every_wait_and_names_its_cause() {
        let unstored = Script { stored_at: NEVER, ..Script::healthy() };
        assert_eq!(unstored.run().await, (vec![Missing::NotStored], DEADLINE));

        let late = Script { stored_at: 5, applied_at: NEVER, ..Script::healthy() };
        assert_eq!(late.run().await, (vec![Missing::Late(2)], DEADLINE));

        let both = Script { local_at: NEVER, answers_at: NEVER, ..Script::healthy() };
        assert_eq!(both.run().await, (vec![Missing::Late(1), Missing::Unreachable(2)], DEADLINE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_or_a_dead_node_ends_the_wait_early_and_is_named() {
        let alone = Script { stored_at: NEVER, quorum_lost_at: 1, ..Script::healthy() };
        assert_eq!(alone.run().await, (vec![Missing::NotStored], 1));

        let dead = Script { answers_at: NEVER, down_at: 5, ..Script::healthy() };
        assert_eq!(dead.run().await, (vec![Missing::Unreachable(2)], 5));
    }
}
