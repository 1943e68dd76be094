//! Keeps replicas off the nodes that have only a copy of their volumes, because nothing starts there.

use std::collections::BTreeSet;

use smr_keyspace::Row;
use smr_model::{Definition, ReplicaKey, ServiceKey, VolumeCopy};
use smr_reconcile::{has_read_volumes, read_volumes};

use crate::{Controller, controller::Scope};

impl Controller {
    pub(crate) fn apply_copy(&mut self, key: (ReplicaKey, u64), row: Row<VolumeCopy>) {
        self.member_turns.note_copy(&key, &row);
        let sources = match row {
            Row::Present(copy) => Some(copy.set.sources().map(str::to_owned).collect()),
            // Keep the last known value.
            Row::Unreadable(_) => return,
            Row::Deleted => None,
        };
        // Each update of a standby rewrites its record.
        if self.copies.get(&key) == sources.as_ref() {
            return;
        }
        let mut affected = BTreeSet::from([key.0.service()]);
        for (name, object) in &self.objects {
            if object.current().is_some_and(|current| has_read_volumes(&current.definition)) {
                affected.insert(name.clone());
            }
        }
        for name in affected {
            self.mark(name, Scope::Placement);
        }
        match sources {
            Some(sources) => self.copies.insert(key, sources),
            None => self.copies.remove(&key),
        };
    }

    /// Returns the nodes with a copy for a replica of this object that has no data.
    pub(crate) fn copies_of_forgotten_data(&self, name: &ServiceKey) -> impl Iterator<Item = u64> {
        let bound = |index| (ReplicaKey::new(&name.group, &name.name, index), 0);
        let object = self.objects.get(name);
        let has_data =
            move |index| object.is_some_and(|object| object.locations.contains_key(&index));
        let copies = self.copies.range(bound(0)..bound(u32::MAX)).map(|(key, _)| key);
        copies.filter(move |(first, _)| !has_data(first.index)).map(|(_, node)| *node)
    }

    /// Returns the node with the data that a replica only reads, if that data has copies. A move or a
    /// failover would otherwise leave the replica behind. One that is `assigned` to a node with neither
    /// the data nor a copy reads another volume of that name.
    pub(crate) fn read_data_on(
        &self,
        key: &ReplicaKey,
        definition: &Definition,
        assigned: Option<u64>,
    ) -> Option<u64> {
        if self.copies.is_empty() {
            return None;
        }
        for volume in read_volumes(key, definition, &self.volumes) {
            let copies = self.copies.iter().filter(|(_, sources)| sources.contains(&volume.source));
            for ((first, copy_node), _) in copies {
                let data_node = self.volumes.written_on(first, &volume.source);
                let reads_this_data =
                    assigned.is_none_or(|node| node == *copy_node || Some(node) == data_node);
                if data_node.is_some() && reads_this_data {
                    return data_node;
                }
            }
        }
        None
    }
}
