//! Services that are removed together stop in the reverse order of their dependencies.
//!
//! An application may still write to its database while it stops, and a cluster such as RabbitMQ's starts
//! again only with the member that has stopped last. The definitions are gone by then, so the
//! dependencies are those in the statuses.
//!
//! Members go one at a time, the highest first. If two of three left at once, the last one would take that
//! for a partition.

use smr_model::ReplicaKey;
use smr_reconcile::RemoteStatus;

use crate::{Records, node_state::NodeState};

impl<R: Records> NodeState<R> {
    /// Returns whether the removal of a replica has to wait for that of another one.
    pub(crate) fn stops_after_others(&self, key: &ReplicaKey) -> bool {
        self.has_leaving_dependents(key) || self.has_higher_members(key)
    }

    fn has_higher_members(&self, key: &ReplicaKey) -> bool {
        let is_member =
            self.entries.get(key).is_some_and(|it| !it.replica.status.member_set.is_empty());
        let count =
            self.object(&key.object()).and_then(|it| Some(it.containers()?.replica_count()));
        let is_surplus = count.map_or_else(|| self.is_removed(key), |count| key.index > count);
        if !is_member || !is_surplus {
            return false;
        }

        let index = |index| ReplicaKey::new(&key.group, &key.name, index);
        let higher = index(key.index.saturating_add(1))..=index(u32::MAX);
        let mut here = self.entries.range(higher.clone()).map(|(_, it)| &it.replica.status);
        here.any(|it| RemoteStatus::from_status(it).has_container)
            || self.cluster.reported(higher).any(|other| self.has_container_elsewhere(other))
    }

    fn has_container_elsewhere(&self, replica: &ReplicaKey) -> bool {
        self.cluster.remote_statuses(replica).iter().any(|it| !it.down && it.status.has_container)
    }

    /// Returns whether a removed service has a removed dependent that may still run.
    fn has_leaving_dependents(&self, key: &ReplicaKey) -> bool {
        if !self.is_removed(key) {
            return false;
        }
        let names = ["*", &key.name, &key.generated_name()].map(|it| format!("{}.{it}", key.group));
        let is_leaving_dependent = |other: &ReplicaKey, dependencies: &[String]| {
            dependencies.iter().any(|it| names.contains(it))
                && other.service() != key.service()
                && self.is_removed(other)
        };

        let is_here = self.entries.iter().any(|(other, entry)| {
            let status = &entry.replica.status;
            is_leaving_dependent(other, &status.dependencies)
                && RemoteStatus::from_status(status).has_container
        });
        is_here
            || self.cluster.dependencies.iter().any(|(other, dependencies)| {
                is_leaving_dependent(other, dependencies) && self.has_container_elsewhere(other)
            })
    }

    fn is_removed(&self, replica: &ReplicaKey) -> bool {
        let object = replica.object();
        !self.objects.contains_key(&object) && !self.unreadable.contains(&object)
    }
}
