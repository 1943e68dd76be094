//! Services that are removed together stop in the reverse order of their dependencies.
//!
//! An application may still write to its database while it stops, and a cluster such as RabbitMQ's starts
//! again only with the member that has stopped last. The definitions are gone by then, so the
//! dependencies are those in the statuses.

use smr_model::ReplicaKey;
use smr_reconcile::RemoteStatus;

use crate::{Records, node_state::NodeState};

impl<R: Records> NodeState<R> {
    /// Returns whether a removed service has a removed dependent that may still run.
    pub(crate) fn has_leaving_dependents(&self, key: &ReplicaKey) -> bool {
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
                let has_container = || {
                    let statuses = self.cluster.remote_statuses(other);
                    statuses.iter().any(|it| !it.down && it.status.has_container)
                };
                is_leaving_dependent(other, dependencies) && has_container()
            })
    }

    fn is_removed(&self, replica: &ReplicaKey) -> bool {
        let object = replica.object();
        !self.objects.contains_key(&object) && !self.unreadable.contains(&object)
    }
}
