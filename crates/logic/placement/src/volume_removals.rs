//! Holds a new replica back while a node deletes a removed volume that has the name of one of its own.
//!
//! That node may still have the container of the removed service. If it got the new replica, it could
//! adopt that container, with the data that the user has deleted.

use smr_model::{Definition, Reason, ReasonCode, ReplicaKey};
use smr_reconcile::{has_read_volumes, named_volumes, read_volumes};

use crate::{Controller, controller::Scope};

impl Controller {
    /// Follows a row of `VOLUME_REMOVALS`.
    pub(crate) fn apply_volume_removal(&mut self, place: (u64, String), is_pending: bool) {
        if is_pending {
            self.volume_removals.insert(place);
        } else {
            self.volume_removals.remove(&place);
        }
        self.mark_users_of_volumes();
    }

    /// Marks the objects whose replicas a removal may hold back.
    pub(crate) fn mark_users_of_volumes(&mut self) {
        let users = self.objects.iter().filter(|(_, object)| {
            object
                .current()
                .is_some_and(|it| it.has_named_volumes || has_read_volumes(&it.definition))
        });
        self.dirty.extend(users.map(|(name, _)| (name.clone(), Scope::Placement)));
    }

    /// Returns why a replica may not get a node, or new volumes. A node that is down gets no replica, so
    /// nothing waits for it.
    pub(crate) fn awaited_removal(
        &self,
        key: &ReplicaKey,
        definition: &Definition,
    ) -> Option<Reason> {
        if self.volume_removals.is_empty() {
            return None;
        }
        let mut volumes = named_volumes(key, definition, &self.volumes);
        volumes.extend(read_volumes(key, definition, &self.volumes));

        self.nodes.volume_nodes().iter().filter(|node| node.is_up).find_map(|node| {
            let mut names = volumes.iter().map(|volume| &volume.source);
            let name = names.find(|name| self.volume_removals.contains(&(node.id, (*name).clone())))?;
            let message = format!(
                "{} has yet to delete the removed volume `{name}`; if that lasts, remove the container that mounts it there",
                node.name
            );
            Some(Reason::new(ReasonCode::VolumeSearch, message))
        })
    }
}
