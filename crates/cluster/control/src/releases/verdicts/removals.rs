//! Says what the nodes still have of deleted objects.

use std::collections::BTreeMap;

use smr_model::{Health, Kind, ObjectKey, ReleaseState, ReleaseStatus};
use smr_wire::{AwaitedRemoval, NodeView, ObjectVerdict};

use crate::{Error, ReleasesHandle};

impl ReleasesHandle<'_> {
    pub(crate) async fn leftovers(
        self,
        removals: &[AwaitedRemoval],
    ) -> Result<Vec<ObjectVerdict>, Error> {
        // An object is read once, however often the request names it.
        let removals: BTreeMap<_, _> = removals.iter().map(|it| (&it.key, it.revision)).collect();
        let needs_nodes =
            removals.keys().any(|key| matches!(key.kind, Kind::Network | Kind::Volume));
        let nodes = if needs_nodes { self.control.nodes().list().await?.items } else { Vec::new() };

        let mut leftovers = Vec::new();
        for (key, revision) in removals {
            let messages = match key.kind {
                Kind::Containers => self.remaining_replicas(key)?,
                // One node is enough to keep waiting, and bounds the size of the answer.
                Kind::Network | Kind::Volume => {
                    let found = nodes.iter().filter_map(|node| remaining_on(node, key, revision));
                    found.max_by_key(String::len).into_iter().collect()
                }
                _ => Vec::new(),
            };
            leftovers.extend(messages.into_iter().map(|message| ObjectVerdict {
                key: key.clone(),
                status: ReleaseStatus::new(ReleaseState::Progressing, message),
            }));
        }
        Ok(leftovers)
    }

    /// Describes the state of each replica of a service, also of one that was deleted.
    pub fn remaining_replicas(self, key: &ObjectKey) -> Result<Vec<String>, Error> {
        let (_, replicas) =
            self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;

        let lines = replicas.into_iter().map(|replica| {
            let status = replica.status;
            let reason = status.reason.as_ref().map(|reason| format!(": {}", reason.message));
            format!("{}: {}{}", status.key, status.shown_state(), reason.unwrap_or_default())
        });
        Ok(lines.collect())
    }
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
