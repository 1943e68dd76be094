//! Lets a replica try other nodes when its own cannot start it, whatever the error.
//!
//! This applies only to a release that has run, because a mistake in a new one fails everywhere. Each further
//! node gets more time, so a replica that no node can start moves ever more rarely. A new leader starts afresh.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use smr_model::ServiceKey;

/// How long the first node may fail. That covers several of its attempts.
pub(crate) const FIRST_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);
/// How often the timeout doubles.
const MAX_DOUBLINGS: u32 = 5;

/// The replicas that have failed to start and have not run since, by object and index.
#[derive(Debug, Default)]
pub(crate) struct StartFailures(BTreeMap<(ServiceKey, u32), Attempts>);

#[derive(Debug, Default)]
struct Attempts {
    node: u64,
    /// When `node` has had its time.
    deadline: Timestamp,
    /// Whether the deadline is yet to cause a decision.
    has_timer: bool,
    timeouts: u32,
    avoided: Vec<u64>,
}

impl StartFailures {
    /// Records that a replica is failing on a node. Returns the nodes to avoid, which are none until it should leave.
    pub(crate) fn observe(
        &mut self,
        object: &ServiceKey,
        index: u32,
        node: u64,
        now: Timestamp,
    ) -> Vec<u64> {
        let attempts = self.0.entry((object.clone(), index)).or_default();
        let is_due = attempts.node == node && attempts.deadline <= now;
        if is_due {
            // It found no other node last time, so all get another chance.
            if attempts.avoided.contains(&node) {
                attempts.avoided.clear();
            }
            attempts.avoided.push(node);
            attempts.timeouts = MAX_DOUBLINGS.min(attempts.timeouts + 1);
        }
        if is_due || attempts.node != node {
            attempts.node = node;
            attempts.deadline = now + FIRST_TIMEOUT * (1 << attempts.timeouts);
            attempts.has_timer = true;
        }
        if attempts.avoided.last() == Some(&node) { attempts.avoided.clone() } else { Vec::new() }
    }

    /// Forgets the replicas of an object for which `is_over` holds.
    pub(crate) fn forget(&mut self, object: &ServiceKey, is_over: impl Fn(u32) -> bool) {
        let replicas = (object.clone(), 0)..=(object.clone(), u32::MAX);
        self.0.extract_if(replicas, |(_, index), _| is_over(*index)).for_each(drop);
    }

    /// Returns the objects whose deadline has just passed.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> Vec<ServiceKey> {
        let due = self.0.iter_mut().filter(|(_, attempts)| attempts.deadline <= now);
        due.filter_map(|(key, attempts)| {
            std::mem::take(&mut attempts.has_timer).then(|| key.0.clone())
        })
        .collect()
    }

    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        self.0
            .values()
            .filter(|attempts| attempts.has_timer)
            .map(|attempts| attempts.deadline)
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_gets_more_time_and_then_all_are_tried_again() {
        let web = ServiceKey::new("shop", "web");
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut failures = StartFailures::default();
        let steps: [(u64, i64, &[u64]); 7] = [
            (1, 0, &[]),
            (1, 14, &[]),
            (1, 15, &[1]),
            (2, 20, &[]),
            (2, 50, &[1, 2]),
            (2, 109, &[1, 2]),
            (2, 110, &[2]),
        ];
        for (node, second, avoided) in steps {
            assert_eq!(failures.observe(&web, 1, node, at(second)), avoided, "at {second}");
        }
        assert_eq!(failures.wake_at(), Some(at(230)));
        assert_eq!(failures.take_due(at(230)).len(), 1);
        assert_eq!(failures.wake_at(), None);
        failures.forget(&web, |index| index == 1);
        assert!(failures.observe(&web, 1, 2, at(300)).is_empty());
    }
}
