//! The volumes that each node reports, and the marks for forgotten volumes.

use std::collections::BTreeMap;

use smr_keyspace::{LOCATIONS, OBJECTS, VOLUME_DATA, VOLUMES};
use smr_model::{LocatedVolume, NodeVolumes, VolumeOrigin};
use smr_wire::{VolumeView, Warning};

use crate::{DataHandle, Error, Transaction, store_volumes};

impl DataHandle<'_> {
    /// Returns every node's volume list from the local copy.
    pub fn node_volumes(self) -> Result<BTreeMap<u64, NodeVolumes>, Error> {
        Ok(self.control.planner().node_volumes()?)
    }

    /// Stores this node's volume list, preserving forgotten marks. An unchanged list is rewritten
    /// only to advance its revision when a search is waiting for it (`is_awaited`).
    pub async fn put_node_volumes(self, found: NodeVolumes, is_awaited: bool) -> Result<(), Error> {
        let key = VOLUMES.key(self.control.node_id());
        self.control
            .update_optimistically(&key, async |tx| {
                let (stored, mut found) = (tx.get(&key)?.unwrap_or_default(), found.clone());
                for (name, volume) in &mut found.volumes {
                    volume.is_forgotten =
                        stored.volumes.get(name).is_some_and(|it| it.is_forgotten);
                }
                // Revision 0 is reserved for a list that was never reported.
                found.revision = found.revision.max(stored.revision).max(1);
                let must_advance = is_awaited && found.revision > stored.revision;
                let is_same = stored.revision > 0
                    && stored.volumes == found.volumes
                    && stored.shared == found.shared;
                if !is_same || must_advance {
                    tx.put(&key, &found);
                }
                Ok(())
            })
            .await
    }

    /// Deletes every mention of a volume that has been removed from its nodes. They do so too, but
    /// later, and a removed node never does.
    pub async fn forget_removed_volume(self, name: &str) -> Result<(), Error> {
        /// The maximum number of location records per transaction.
        const MAX_RECORDS: usize = 200;
        let forget = async |tx: &mut Transaction| {
            let (locations, mut records) = (self.control.scan(LOCATIONS.query())?.kvs, 0);
            for (replica, mut known, seen) in LOCATIONS.readable(&locations) {
                let count = known.volumes.len();
                known.volumes.retain(|it| it.kind == VolumeOrigin::Bind || it.source != name);
                // An existing replica has begun to use a new volume of this name.
                if known.volumes.len() < count
                    && records < MAX_RECORDS
                    && !self.control.has_row(&OBJECTS.key(replica.object()))?
                {
                    let key = LOCATIONS.key(replica);
                    tx.require(key.unchanged(seen));
                    tx.push(store_volumes(&key, &known));
                    records += 1;
                }
            }
            for (node, source) in self.control.keys(&VOLUME_DATA)? {
                if source == name && self.data_plan().holders(node, name)?.is_empty() {
                    tx.push(VOLUME_DATA.key((node, name)).delete());
                }
            }
            for kv in self.control.scan(VOLUMES.query())?.kvs {
                let mut list = VOLUMES.decode(&kv)?;
                if let (Some(node), Some(_)) = (VOLUMES.key_of(&kv), list.volumes.remove(name)) {
                    tx.require(VOLUMES.key(node).unchanged(kv.mod_revision));
                    tx.put(&VOLUMES.key(node), &list);
                }
            }
            Ok::<_, Error>(tx.has_writes())
        };
        while self.control.update_optimistically(&format!("volume {name}"), forget).await? {
            self.control.strict_barrier().await?;
        }
        Ok(())
    }

    /// Adds to `tx` the operations that set or clear the forgotten mark of `volumes`.
    pub fn set_forgotten(
        self,
        tx: &mut Transaction,
        volumes: &[LocatedVolume],
        is_forgotten: bool,
    ) -> Result<(), Error> {
        let mut plan = self.data_plan();
        plan.set_forgotten(volumes, is_forgotten)?;
        tx.add(plan.into_changes());
        Ok(())
    }

    /// Warns about other nodes that have a volume with a forgotten volume's name. One may be the
    /// same machine under a new id.
    pub fn same_name_warnings(self, forgotten: &[VolumeView]) -> Result<Vec<Warning>, Error> {
        let (lists, names) = (self.node_volumes()?, self.control.nodes().node_names()?);
        let mut warnings = Vec::new();
        for volume in forgotten {
            for (node, list) in lists.iter().filter(|(node, _)| **node != volume.node_id) {
                let listed = list.volumes.get(&volume.source).filter(|it| !it.is_forgotten);
                if let (Some(_), Some(node)) = (listed, names.get(node)) {
                    let source = &volume.source;
                    let message = format!(
                        "{node} also has a volume `{source}`; if it holds the data, run `smrctl volume place {} \
                         {node}` to use it",
                        smr_model::shell_word(source)
                    );
                    warnings.push(Warning { message });
                }
            }
        }
        warnings.sort_by(|a, b| a.message.cmp(&b.message));
        warnings.dedup();
        Ok(warnings)
    }
}
