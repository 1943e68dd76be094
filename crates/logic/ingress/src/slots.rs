//! Distributes replicas over the slots from which the kernel picks one for each connection.

use crate::hash::mix;

/// The number of slots of a port with affinity. It is fixed, because a hash of the client's address
/// modulo this number selects the slot.
const AFFINITY_SLOTS: u64 = 256;

/// Returns the slots for these replicas, each given as a hash of its name and its target.
///
/// Without affinity, each replica has one slot. With affinity, slots are filled by rendezvous
/// hashing: adding or removing a replica moves only the clients that it gains or loses. A slot's
/// winner also wins among the replicas of its own node, so a forwarded client reaches the replica
/// that the entry node chose.
pub(crate) fn fill<T: Copy>(replicas: &[(u64, T)], has_affinity: bool) -> Vec<T> {
    if !has_affinity || replicas.len() < 2 {
        return replicas.iter().map(|(_, target)| *target).collect();
    }
    let winner = |slot: u64| {
        let best = replicas.iter().max_by_key(|(name, _)| mix(name ^ mix(slot + 1)));
        best.map(|(_, target)| *target)
    };
    (0..AFFINITY_SLOTS).filter_map(winner).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn replicas(indexes: impl Iterator<Item = u64>) -> Vec<(u64, u64)> {
        indexes.map(|index| (mix(index + 1000), index)).collect()
    }

    proptest! {
        #[test]
        fn removing_a_replica_moves_only_its_own_clients(count in 3..30_u64, removed in 0..3_u64) {
            let before = fill(&replicas(0..count), true);
            let after = fill(&replicas((0..count).filter(|index| *index != removed)), true);
            prop_assert_eq!(before.len(), after.len());
            for (before, after) in before.into_iter().zip(after) {
                prop_assert_eq!(before == after, before != removed);
            }
        }

        #[test]
        fn shares_with_affinity_are_roughly_even(count in 2..9_u64) {
            let slots = fill(&replicas(0..count), true);
            for index in 0..count {
                let share = slots.iter().filter(|target| **target == index).count() as u64;
                prop_assert!(share * count * 2 > AFFINITY_SLOTS && share * count < AFFINITY_SLOTS * 2);
            }
        }
    }
}
