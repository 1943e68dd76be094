//! Holds a new replica back while a node deletes a removed volume that has the name of one of its own.
//!
//! That node may still have the container of the removed service. If it got the new replica, it could
//! adopt that container, with the data that the user has deleted.

use smr_model::{Definition, Reason, ReasonCode, ReplicaKey};
use smr_reconcile::{has_read_volumes, image_volume, named_volumes, read_volumes};

use crate::{Controller, controller::Scope};

impl Controller {
    /// Follows a row of `VOLUME_REMOVALS`.
    pub(crate) fn apply_volume_removal(&mut self, place: (u64, String), is_pending: bool) {
        if is_pending {
            self.volume_removals.insert(place.clone());
        } else {
            self.volume_removals.remove(&place);
        }
        self.mark_users_of_volumes();
        // No definition shows the volumes of an image, which are named after their replica.
        let name = &place.1;
        let owners = self
            .objects
            .keys()
            .filter(|it| name.starts_with(&format!("{}-{}-", it.group, it.name)));
        self.dirty.extend(owners.map(|owner| (owner.clone(), Scope::Placement)));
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

        let of_image = image_volume(&key.generated_name(), "");
        let is_own =
            |name: &str| name.starts_with(&of_image) || volumes.iter().any(|it| it.source == name);

        self.nodes.volume_nodes().iter().filter(|node| node.is_up).find_map(|node| {
            let (_, name) = self.volume_removals.iter().find(|it| it.0 == node.id && is_own(&it.1))?;
            let message = format!(
                "{} has yet to delete the removed volume `{name}`; if that lasts, remove the container that mounts it there",
                node.name
            );
            Some(Reason::new(ReasonCode::VolumeSearch, message))
        })
    }
}
