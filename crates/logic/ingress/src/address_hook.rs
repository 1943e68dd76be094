//! Decides when the leader runs `http.address_hook`, with which addresses, and which drains wait for it.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use jiff::Timestamp;
use smr_model::{AddressHookFailure, AddressHookState};

use crate::Entrances;

/// How long a drain waits for the hook. A provider's outage must not keep a server from rebooting.
const DRAIN_WAIT: Duration = Duration::from_secs(30);
/// The delay after the first failure. It doubles with each one.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The failures in a row that make a problem.
const FAILURES_TO_REPORT: u32 = 3;

/// The calls of one leader. Times are durations since any fixed point.
#[derive(Debug, Clone)]
pub struct AddressHook {
    state: AddressHookState,
    /// The latest call of this leader. It cannot know how that of its predecessor has ended.
    call: Option<Call>,
    failures: u32,
    /// When each node left the list, of those that visitors may still be led to.
    left_at: BTreeMap<u64, Duration>,
}

#[derive(Debug, Clone)]
struct Call {
    addresses: Vec<IpAddr>,
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Running,
    Succeeded,
    Failed { retry_at: Duration },
}

/// What to do once [`AddressHook::state`] is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HookStep {
    /// The arguments of a call to start; never empty. Its end must be reported.
    pub call: Option<Vec<IpAddr>>,
    /// When another step is due although nothing changes.
    pub wake_at: Option<Duration>,
}

impl AddressHook {
    /// Continues from what earlier leaders have stored.
    pub fn resume(state: AddressHookState) -> Self {
        Self { state, call: None, failures: 0, left_at: BTreeMap::new() }
    }

    /// Returns what must be stored.
    pub fn state(&self) -> &AddressHookState {
        &self.state
    }

    /// Takes the nodes that serve now.
    pub fn step(&mut self, entrances: &Entrances, now: Duration) -> HookStep {
        // Visitors have nowhere better to go, so the last list stays, and no drain waits.
        if entrances.is_empty() {
            self.state.visited.clear();
            self.left_at.clear();
            return HookStep::default();
        }

        let addresses = self.update_list(entrances);
        let is_current = self.call.as_ref().is_some_and(|it| it.addresses == addresses);
        let outcome = self.call.as_ref().map(|it| it.outcome);
        self.update_visited(is_current && outcome == Some(Outcome::Succeeded), now);

        let due_at = match outcome {
            Some(Outcome::Running) => None,
            Some(Outcome::Succeeded) if is_current => None,
            Some(Outcome::Failed { retry_at }) if is_current => Some(retry_at),
            _ => Some(now),
        };
        let call = due_at.is_some_and(|at| at <= now).then_some(addresses);
        if let Some(addresses) = call.clone() {
            self.call = Some(Call { addresses, outcome: Outcome::Running });
        }

        let drain_ends = self.left_at.values().map(|at| *at + DRAIN_WAIT);
        HookStep { call, wake_at: drain_ends.chain(due_at.filter(|at| *at > now)).min() }
    }

    /// Takes the end of the running call.
    pub fn finish(&mut self, result: Result<(), String>, now: Duration, clock: Timestamp) {
        let Some(call) = &mut self.call else { return };
        let Err(message) = result else {
            (call.outcome, self.failures, self.state.failure) = (Outcome::Succeeded, 0, None);
            return;
        };

        let delay = FIRST_RETRY_DELAY.saturating_mul(2_u32.saturating_pow(self.failures));
        call.outcome = Outcome::Failed { retry_at: now + delay.min(MAX_RETRY_DELAY) };
        self.failures = self.failures.saturating_add(1);

        let since = self.state.failure.as_ref().map(|it| it.since);
        let since = since.or((self.failures >= FAILURES_TO_REPORT).then_some(clock));
        self.state.failure = since.map(|since| AddressHookFailure { since, message });
    }

    /// Moving a floating address cuts its connections, so a node that returns goes to the end.
    fn update_list(&mut self, entrances: &Entrances) -> Vec<IpAddr> {
        let listed = &mut self.state.listed;
        listed.retain(|node| entrances.contains_key(node));
        let new: Vec<u64> = entrances.keys().copied().filter(|it| !listed.contains(it)).collect();
        listed.extend(new);

        // Nodes behind one router share their address.
        let mut addresses = Vec::new();
        for address in listed.iter().flat_map(|node| &entrances[node]) {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        addresses
    }

    /// Records a node before the hook is called with it, so that a drain during that call waits too.
    fn update_visited(&mut self, is_announced: bool, now: Duration) {
        let AddressHookState { listed, visited, .. } = &mut self.state;
        let left = visited.iter().filter(|node| !is_announced && !listed.contains(node));
        let left = left.map(|node| (*node, self.left_at.get(node).copied().unwrap_or(now)));

        self.left_at = left.filter(|(_, at)| now < *at + DRAIN_WAIT).collect();
        *visited = listed.iter().chain(self.left_at.keys()).copied().collect();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A leader whose node `N` has the address `192.0.2.N`.
    struct Leader(AddressHook);

    impl Leader {
        /// Returns one whose hook has accepted these nodes.
        fn with(nodes: &[u8]) -> Self {
            let mut leader = Self(AddressHook::resume(AddressHookState::default()));
            assert_eq!(leader.call(nodes, 0).as_deref(), Some(nodes));
            leader.finish(true, 0);
            leader
        }

        fn step(&mut self, nodes: &[u8], second: u64) -> HookStep {
            let entrance = |it: &u8| (u64::from(*it), vec![IpAddr::from([192, 0, 2, *it])]);
            self.0.step(&nodes.iter().map(entrance).collect(), Duration::from_secs(second))
        }

        fn call(&mut self, nodes: &[u8], second: u64) -> Option<Vec<u8>> {
            let node = |it: IpAddr| it.to_string().rsplit('.').next().unwrap().parse().unwrap();
            Some(self.step(nodes, second).call?.into_iter().map(node).collect())
        }

        fn finish(&mut self, succeeds: bool, second: u64) {
            let result = if succeeds { Ok(()) } else { Err("failed".to_owned()) };
            self.0.finish(result, Duration::from_secs(second), Timestamp::UNIX_EPOCH);
        }

        fn is_visited(&self, node: u64) -> bool {
            self.0.state().visited.contains(&node)
        }
    }

    #[test]
    fn the_holder_stays_first_when_a_node_returns_and_after_an_election() {
        let mut leader = Leader::with(&[1, 2, 3]);
        assert_eq!(leader.call(&[1, 2, 3], 1), None);
        assert_eq!(leader.call(&[2, 3], 2), Some(vec![2, 3]));
        leader.finish(true, 2);
        assert_eq!(leader.call(&[1, 2, 3], 3), Some(vec![2, 3, 1]));

        let mut next = Leader(AddressHook::resume(leader.0.state().clone()));
        assert_eq!(next.call(&[1, 2, 3], 0), Some(vec![2, 3, 1]));
    }

    #[test]
    fn the_last_node_is_neither_withdrawn_nor_kept_waiting() {
        let mut leader = Leader::with(&[1]);

        assert_eq!(leader.step(&[], 1), HookStep::default());
        assert!(!leader.is_visited(1));
    }

    #[test]
    fn a_drain_waits_for_a_call_that_began_without_its_node() {
        let mut leader = Leader::with(&[1]);
        assert!(leader.call(&[1, 2], 1).is_some());
        assert_eq!(leader.call(&[1], 2), None);
        assert!(leader.is_visited(2));

        leader.finish(true, 3);
        assert_eq!(leader.call(&[1], 3), Some(vec![1]));
        assert!(leader.is_visited(2));

        leader.finish(true, 4);
        assert_eq!(leader.step(&[1], 4), HookStep::default());
        assert!(!leader.is_visited(2));
    }

    #[test]
    fn a_hook_that_hangs_delays_a_drain_only_for_a_while() {
        let mut leader = Leader::with(&[1, 2]);
        assert_eq!(leader.step(&[1], 10).wake_at, Some(Duration::from_secs(40)));

        leader.step(&[1], 39);
        assert!(leader.is_visited(2));
        assert_eq!(leader.step(&[1], 40), HookStep::default());
        assert!(!leader.is_visited(2));
    }

    #[test]
    fn failures_are_retried_ever_later_and_reported_from_the_third_until_a_success() {
        let mut leader = Leader(AddressHook::resume(AddressHookState::default()));
        let mut calls = Vec::new();
        for second in 0..100 {
            if leader.call(&[1], second).is_some() {
                leader.finish(false, second);
                calls.push(second);
            }
            assert_eq!(leader.0.state().failure.is_some(), calls.len() >= 3);
        }
        assert_eq!(calls, [0, 1, 3, 7, 15, 31, 61, 91]);

        assert!(leader.call(&[1, 2], 100).is_some(), "a new list does not wait");
        leader.finish(true, 100);
        assert_eq!(leader.0.state().failure, None);
    }

    proptest! {
        #[test]
        fn calls_never_overlap_and_end_with_the_nodes_that_serve(
            history in prop::collection::vec(
                (prop::collection::btree_set(1..5_u8, 0..4), any::<Option<bool>>()), 0..30),
        ) {
            let mut leader = Leader::with(&[1]);
            let (mut running, mut announced) = (None, vec![1]);
            let calm = std::iter::repeat_n(([2, 3].into(), Some(true)), 40);

            for (second, (nodes, ends)) in (1..).zip(history.into_iter().chain(calm)) {
                if let Some(call) = leader.call(&Vec::from_iter(nodes), second) {
                    prop_assert!(!call.is_empty() && running.is_none());
                    running = Some(call);
                }
                if let Some(succeeds) = ends && let Some(call) = running.take() {
                    leader.finish(succeeds, second);
                    // A call that fails may have changed anything.
                    announced = if succeeds { call } else { Vec::new() };
                }
            }

            announced.sort_unstable();
            prop_assert_eq!(announced, [2, 3]);
            prop_assert_eq!(&leader.0.state().visited, &[2, 3].into());
        }
    }
}
