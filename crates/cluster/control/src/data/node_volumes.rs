//! The volumes that each node reports, the marks for forgotten volumes, and the removals that are pending.

use std::collections::BTreeMap;

use smr_keyspace::{HEALTH, VOLUME_REMOVALS, VOLUMES};
use smr_model::{Health, LocatedVolume, NodeVolumes, ObjectKey};
use smr_wire::{CopyView, VolumeView, Warning};

use crate::{DataHandle, Error, Transaction};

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

    /// Ends the records of a volume that has been deleted on all of its nodes, with or without an object.
    pub async fn release_deleted_volume(self, name: &str) -> Result<(), Error> {
        self.control
            .update(&format!("volume {name}"), async |tx| {
                if let Some(part) = self.control.planner().plan_volume_release(name)? {
                    for compare in part.compares {
                        tx.require(compare);
                    }
                    tx.extend(part.ops);
                }
                Ok::<_, Error>(())
            })
            .await
    }

    /// Records the removal of a deleted service's image-declared volumes whose nodes are down. Their
    /// records would pin the next deploy to data that the user has given up.
    pub(crate) async fn remove_unreachable(
        self,
        service: &ObjectKey,
        volumes: &[&LocatedVolume],
    ) -> Result<(), Error> {
        let mut names = std::collections::BTreeSet::new();
        for volume in volumes {
            if self
                .control
                .row(&HEALTH.key(volume.node))?
                .is_some_and(|it| it.state == Health::Down)
            {
                names.insert(volume.source.clone());
            }
        }
        if names.is_empty() {
            return Ok(());
        }

        self.control
            .update(&service.short(), async |tx| {
                if !self.control.has_row(&smr_keyspace::OBJECTS.key(service))?
                    && let Some(part) =
                        self.control.planner().plan_image_volume_removal(service, &names)?
                {
                    for compare in part.compares {
                        tx.require(compare);
                    }
                    tx.extend(part.ops);
                }
                Ok::<_, Error>(())
            })
            .await
    }

    /// Lists the volumes that nodes have yet to delete, each like a copy that belongs to no replica.
    pub(crate) fn removal_views(self) -> Result<Vec<CopyView>, Error> {
        let rows = self.control.scan(VOLUME_REMOVALS.query())?.kvs;
        let views = VOLUME_REMOVALS.readable(&rows).map(|((node, name), removal, _)| CopyView {
            group: removal.object.group,
            replica: String::new(),
            sources: vec![name],
            node_id: node,
            node: self.data_plan().node_name(node),
            state: "removing".to_owned(),
            as_of: None,
            taking_over: false,
            problem: String::new(),
        });
        Ok(views.collect())
    }

    /// Warns about the volumes of these deleted objects that stay for now, because their node is down.
    pub(crate) fn postponed_removals(self, deleted: &[ObjectKey]) -> Result<Vec<Warning>, Error> {
        let rows = self.control.scan(VOLUME_REMOVALS.query())?.kvs;
        let mut warnings = Vec::new();

        for ((node, name), removal, _) in VOLUME_REMOVALS.readable(&rows) {
            if deleted.contains(&removal.object)
                && self.control.row(&HEALTH.key(node))?.is_some_and(|it| it.state == Health::Down)
            {
                let node = self.data_plan().node_name(node);
                let message = format!("{node} is down, and deletes `{name}` when it returns");
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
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
