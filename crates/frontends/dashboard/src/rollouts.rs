//! Finds the workloads with a rollout in progress, so that only those are polled on older nodes.

use std::collections::{BTreeSet, HashMap};

use smr_model::ReplicaStatus;

/// Maximum number of rollouts polled per round.
const MAX_POLLED: usize = 20;

/// Returns the workloads that have a replica at an older generation.
pub(crate) fn in_progress<'a>(
    generations: &HashMap<(String, String), u64>,
    replicas: impl Iterator<Item = &'a ReplicaStatus>,
) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for status in replicas {
        let name = (status.key.group.clone(), status.key.name.clone());
        // A replica has generation 0 until its node reports. It is new, not outdated.
        let old = generations.get(&name).is_some_and(|newest| status.generation < *newest);
        if old && status.generation > 0 {
            found.insert(name);
        }
        if found.len() == MAX_POLLED {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::ReplicaKey;

    use super::*;

    #[test]
    fn a_workload_changes_while_a_replica_has_an_older_definition() {
        let status = |name: &str, index, generation| {
            let key = ReplicaKey::new("shop", name, index);
            ReplicaStatus { generation, ..ReplicaStatus::new(key, "n", 1, Timestamp::UNIX_EPOCH) }
        };
        let name = |name: &str| ("shop".to_owned(), name.to_owned());
        let generations = HashMap::from([(name("web"), 3), (name("db"), 2), (name("new"), 1)]);
        let replicas =
            [status("web", 1, 3), status("web", 2, 2), status("db", 1, 2), status("new", 1, 0)];
        assert_eq!(in_progress(&generations, replicas.iter()), BTreeSet::from([name("web")]));
    }
}
