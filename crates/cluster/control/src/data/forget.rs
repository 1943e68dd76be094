//! Lets replicas start without their data.

use smr_keyspace::LOCATIONS;
use smr_model::{Kind, LocatedVolume, ObjectKey, ReplicaKey};
use smr_planning::Actor;
use smr_wire::VolumeForgotten;

use crate::{DataHandle, Error, volume_view};

impl DataHandle<'_> {
    /// Forgets the data location of a replica, or of all replicas of an object, so that they can
    /// start on any node without their data. The volumes themselves are not deleted. `source`
    /// selects one volume; the default is all.
    ///
    /// # Errors
    ///
    /// Fails if there is no record of the replica or volume.
    pub async fn forget_volumes(
        self,
        group: &str,
        name: &str,
        source: Option<&str>,
        actor: &Actor,
    ) -> Result<VolumeForgotten, Error> {
        self.control.strict_barrier().await?;
        let names = self.control.nodes().node_names()?;
        let is_selected = |volume: &LocatedVolume| {
            source.is_none_or(|it| it == volume.source || it == volume.mount_point)
        };
        let known = self.replica_volumes()?;
        let known_names =
            known.keys().filter(|it| it.group == group).map(ReplicaKey::generated_name);
        let known_names: Vec<String> = known_names.collect();
        let mut forgotten = Vec::new();
        for replica in known.into_keys() {
            let is_match = replica.name == name || replica.generated_name() == name;
            if replica.group != group || !is_match {
                continue;
            }
            let removed = self.forget_selected(&replica, &is_selected, actor).await?;
            forgotten.extend(removed.iter().map(|volume| volume_view(&replica, volume, &names)));
        }
        if forgotten.is_empty() {
            let is_known = known_names.iter().any(|it| it == name);
            let (name, value) = match source {
                Some(source) if is_known => ("volume", source),
                _ => ("replica", name),
            };
            let allowed = match known_names.as_slice() {
                [] => format!(
                    "a replica that has data (group `{group}` has none); see `smrctl volume ls`"
                ),
                known => format!(
                    "a name shown by `smrctl volume ls`; replicas with data in this group: {}",
                    known.join(", ")
                ),
            };
            return Err(Error::Parameter { name, value: value.to_owned(), allowed });
        }
        let warnings = self.same_name_warnings(&forgotten)?;
        Ok(VolumeForgotten { revision: self.control.revision(), items: forgotten, warnings })
    }

    /// Removes volumes from a replica's record, and returns them.
    async fn forget_selected(
        self,
        replica: &ReplicaKey,
        is_selected: &(dyn Fn(&LocatedVolume) -> bool + Sync),
        actor: &Actor,
    ) -> Result<Vec<LocatedVolume>, Error> {
        let key = LOCATIONS.key(replica);
        self.control
            .update_optimistically(&key, async |tx| {
                let (removed, changes) = self
                    .decide(tx, actor, |plan| plan.forget_volumes(replica, is_selected))
                    .await?;
                if !removed.is_empty() {
                    tx.add(changes);
                    let object =
                        ObjectKey::new(Kind::Containers, &replica.group, replica.generated_name());
                    tx.event(self.control.event("volume_forgotten", object, "forgotten", actor));
                }
                Ok(removed)
            })
            .await
    }
}
