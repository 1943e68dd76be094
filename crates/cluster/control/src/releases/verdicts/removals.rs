//! Says what the nodes still have of deleted objects, and of services that were scaled down.

use std::collections::BTreeMap;

use smr_keyspace::{HEALTH, LOCATIONS, VOLUME_REMOVALS};
use smr_model::{Health, Kind, ObjectKey, ReleaseState, ReleaseStatus, ReplicaStatus, Spec};
use smr_planning::ReplicaView;
use smr_wire::{AwaitedRemoval, NodeView, ObjectVerdict, UnreachableReplica, VerdictList};

use crate::{Error, ReleasesHandle};

impl ReleasesHandle<'_> {
    /// Adds what is left of deleted objects.
    pub(crate) async fn add_leftovers(
        self,
        removals: &[AwaitedRemoval],
        list: &mut VerdictList,
    ) -> Result<(), Error> {
        // An object is read once, however often the request names it.
        let removals: BTreeMap<_, _> = removals.iter().map(|it| (&it.key, it.revision)).collect();
        let needs_nodes =
            removals.keys().any(|key| matches!(key.kind, Kind::Network | Kind::Volume));
        let nodes = if needs_nodes { self.control.nodes().list().await?.items } else { Vec::new() };
        let mut recorded = if needs_nodes { self.recorded_removals()? } else { BTreeMap::new() };

        for (key, revision) in removals {
            match key.kind {
                Kind::Containers => {
                    let (_, views) =
                        self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
                    for view in &views {
                        self.add_leaving(&view.status, list)?;
                    }
                }
                // One node is enough to keep waiting, and bounds the size of the answer.
                Kind::Network | Kind::Volume => {
                    let found = nodes.iter().filter_map(|node| remaining_on(node, key, revision));
                    let message = found.chain(recorded.remove(key)).max_by_key(String::len);
                    list.leftovers.extend(message.map(|it| leftover(key.clone(), it)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds the replicas of a service that are no longer wanted. The leader's verdict leaves them out, because
    /// a slow stop must not fail a release.
    pub(crate) fn add_surplus(
        self,
        key: &ObjectKey,
        views: &[ReplicaView],
        list: &mut VerdictList,
    ) -> Result<(), Error> {
        if views.is_empty() {
            return Ok(());
        }
        // A verdict may be stored before the assignments are deleted.
        let count = match self.control.stored_object(key)?.as_ref().map(|it| &it.definition.spec) {
            Some(Spec::Containers(spec, _)) if !spec.is_global() => spec.replica_count(),
            _ => u32::MAX,
        };

        for view in views.iter().filter(|it| it.assignment.is_none() || it.status.key.index > count)
        {
            self.add_leaving(&view.status, list)?;
        }
        Ok(())
    }

    fn add_leaving(self, status: &ReplicaStatus, list: &mut VerdictList) -> Result<(), Error> {
        if !self.is_down(status.node_id)? {
            list.leftovers.push(leftover(status.key.object(), describe(status)));
            return Ok(());
        }

        let known = self.control.row(&LOCATIONS.key(&status.key))?.unwrap_or_default();
        list.unreachable.push(UnreachableReplica {
            key: status.key.clone(),
            node: self.control.data().data_plan().node_name(status.node_id),
            has_data: known.volumes.iter().any(|it| it.node == status.node_id),
        });
        Ok(())
    }

    /// Describes, by `volume` object, a removal that a node which is not down has yet to carry out.
    fn recorded_removals(self) -> Result<BTreeMap<ObjectKey, String>, Error> {
        let rows = self.control.scan(VOLUME_REMOVALS.query())?.kvs;
        let mut recorded = BTreeMap::new();

        for ((node, _), removal, _) in VOLUME_REMOVALS.readable(&rows) {
            if !self.is_down(node)? {
                let name = self.control.data().data_plan().node_name(node);
                let message = format!("{} on `{name}`: removing", removal.object);
                recorded.insert(removal.object, message);
            }
        }
        Ok(recorded)
    }

    fn is_down(self, node: u64) -> Result<bool, Error> {
        Ok(self.control.row(&HEALTH.key(node))?.is_some_and(|it| it.state == Health::Down))
    }

    /// Describes the state of each replica of a service, also of one that was deleted.
    pub fn remaining_replicas(self, key: &ObjectKey) -> Result<Vec<String>, Error> {
        let (_, replicas) =
            self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
        Ok(replicas.iter().map(|replica| describe(&replica.status)).collect())
    }
}

fn describe(status: &ReplicaStatus) -> String {
    let reason = status.reason.as_ref().map(|reason| format!(": {}", reason.message));
    format!("{}: {}{}", status.key, status.shown_state(), reason.unwrap_or_default())
}

fn leftover(key: ObjectKey, message: String) -> ObjectVerdict {
    ObjectVerdict { key, status: ReleaseStatus::new(ReleaseState::Progressing, message) }
}

/// A node that is down cannot report, and removes its networks and volumes when it returns.
fn remaining_on(node: &NodeView, key: &ObjectKey, revision: u64) -> Option<String> {
    if node.health.as_ref().is_some_and(|health| health.state == Health::Down) {
        return None;
    }

    let name = &node.status.name;
    Some(match node.inventory.as_ref()?.leftover_reason(key, revision)? {
        "" => format!("{key} on `{name}`: removing"),
        why => format!("{key} on `{name}`: removing: {why}"),
    })
}
