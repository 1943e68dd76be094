//! Locations of replica data. A node records a volume before the first write to it, and the record
//! stays until the volume is removed or a user forgets it.

use std::collections::BTreeMap;

use smr_keyspace::{LOCATIONS, OBJECTS, RowKey};
use smr_model::{
    Definition, LocatedVolume, ReplicaKey, ReplicaVolumes, VolumeClaim, VolumeOrigin, VolumeScope,
    natural_cmp,
};
use smr_placement::{ClaimCheck, check_claims};
use smr_state::{Op, RangeQuery};
use smr_wire::{DeleteResponse, VolumeList, VolumeView, Warning};

use crate::{DataHandle, Error};

/// Why a node must not start a replica with its volumes.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// Another node has data of the replica.
    #[error("the data of `{}` is on {on}", volume.source)]
    Elsewhere {
        /// The volume on that node.
        volume: Box<LocatedVolume>,
        /// Description of the node for messages.
        on: String,
    },
    /// The leader has moved or removed the replica meanwhile.
    #[error("it is no longer assigned to this node")]
    Reassigned,
    /// The record could not be read or written.
    #[error(transparent)]
    Other(#[from] Error),
}

impl DataHandle<'_> {
    /// Returns the volume records of all replicas from the local copy. Unreadable ones are logged
    /// and skipped.
    pub fn replica_volumes(self) -> Result<BTreeMap<ReplicaKey, ReplicaVolumes>, Error> {
        Ok(self.control.planner().replica_volumes()?)
    }

    /// Returns notes about what will not fail over once the definitions are stored. `image_volumes`
    /// are the paths at which their image declares volumes, if the caller knows them.
    pub fn pin_warnings(
        self,
        definitions: &[Definition],
        image_volumes: &[String],
    ) -> Result<Vec<Warning>, Error> {
        Ok(self.control.planner().pin_warnings(definitions, image_volumes)?)
    }

    /// Records that this node has a replica's volumes and returns the replica's full record. Writes
    /// nothing if they are already recorded, so that case works without a quorum.
    ///
    /// # Errors
    ///
    /// Fails if the data is on another node and is not movable.
    pub async fn claim_volumes(
        self,
        replica: &ReplicaKey,
        claims: &[VolumeClaim],
    ) -> Result<ReplicaVolumes, ClaimError> {
        let key = LOCATIONS.key(replica);
        if let Some(manager) = self.control.inner.manager.get() {
            // Only a manager knows the records of other replicas.
            if !matches!(self.control.row(&key)?.unwrap_or_default().claim(claims), Ok(false)) {
                manager.claim_volumes(replica, claims).await?;
            }
            return Ok(self.control.row(&key)?.unwrap_or_default());
        }
        // Any number of nodes may be the first to use shared storage.
        let is_local = |it: &&VolumeClaim| it.volume.facts.scope != Some(VolumeScope::Shared);
        let local: Vec<VolumeClaim> = claims.iter().filter(is_local).cloned().collect();
        self.control
            .update_optimistically(&key, async |tx| {
                let mut known = tx.get(&key)?.unwrap_or_default();
                let read = |query: &RangeQuery| self.control.scan(query.clone());
                let check = match known.claim(claims) {
                    Ok(false) => return Ok(known),
                    Ok(true) => check_claims(replica, self.control.node_id(), &local, read)?,
                    Err(volume) => ClaimCheck::Elsewhere(volume),
                };
                let allowed = match check {
                    ClaimCheck::Allowed(txn) => txn,
                    // The local copy may be stale: retry after a read barrier.
                    _ if !tx.is_fresh() => return Err(tx.retry().into()),
                    ClaimCheck::Reassigned => return Err(ClaimError::Reassigned),
                    ClaimCheck::Elsewhere(volume) => {
                        let names = self.control.nodes().node_names()?;
                        let on = match names.get(&volume.node) {
                            Some(name) => format!("node `{name}`"),
                            None => format!("node {}, which is no longer a member", volume.node),
                        };
                        return Err(ClaimError::Elsewhere { volume: Box::new(volume), on });
                    }
                };
                for compare in allowed.compares {
                    tx.require(compare);
                }
                tx.extend(allowed.then);
                tx.put(&key, &known);
                let claimed: Vec<_> = claims.iter().map(|claim| claim.volume.clone()).collect();
                self.set_forgotten(tx, &claimed, false)?;
                Ok(known)
            })
            .await
    }

    /// Changes a replica's record, if it has one. With `if_gone`, does so only if the object no
    /// longer exists, and returns `false` otherwise.
    pub async fn update_volumes(
        self,
        replica: &ReplicaKey,
        update: impl Fn(&mut ReplicaVolumes),
        if_gone: bool,
    ) -> Result<bool, Error> {
        let (key, object) = (LOCATIONS.key(replica), OBJECTS.key(replica.object()));
        self.control
            .update_optimistically(&key, async |tx| {
                if if_gone && tx.get_raw(&object)?.is_some() {
                    return Ok(false);
                }
                let Some(before) = tx.get(&key)? else { return Ok(true) };
                let mut known = before.clone();
                update(&mut known);
                if known != before {
                    tx.push(store_volumes(&key, &known));
                }
                Ok(true)
            })
            .await
    }

    /// Completes a user's delete: warns about the image-declared volumes that remain, or with
    /// `discards` has the nodes delete them, also those of objects that were deleted earlier.
    pub async fn settle_image_volumes(
        self,
        mut done: DeleteResponse,
        discards: bool,
    ) -> Result<DeleteResponse, Error> {
        let is_declared = |it: &&LocatedVolume| it.kind == VolumeOrigin::Image;
        let (names, missing) = (self.control.nodes().node_names()?, done.missing.clone());
        if discards {
            self.discard_written_files(&[done.deleted.as_slice(), missing.as_slice()].concat())
                .await?;
        }
        for (replica, known) in self.replica_volumes()? {
            let object = replica.object();
            if !done.deleted.contains(&object) && !missing.contains(&object) {
                continue;
            }
            if discards && known.volumes.iter().any(|it| it.kind == VolumeOrigin::Bind) {
                self.store_decision(&replica.name, |plan| plan.release_directories(&replica))
                    .await?;
            }

            // Those of a Swarm service are recorded as ordinary volumes once it is gone.
            let is_own = |it: &LocatedVolume| {
                let service = smr_reconcile::service_of(&it.source);
                let name = smr_reconcile::service_image_volume(
                    &replica.generated_name(),
                    &it.mount_point,
                    service,
                );
                is_declared(&it) || (!service.is_empty() && it.source == name)
            };
            if discards && known.volumes.iter().any(is_own) {
                let discard = |known: &mut ReplicaVolumes| {
                    for it in known.volumes.iter_mut().filter(|it| is_own(it)) {
                        (it.kind, it.is_discarded) = (VolumeOrigin::Image, true);
                    }
                };
                self.update_volumes(&replica, discard, true).await?;

                let own: Vec<_> = known.volumes.iter().filter(|it| is_own(it)).collect();
                self.remove_unreachable(&object, &own).await?;
                for warning in self.postponed_removals(std::slice::from_ref(&object))? {
                    if !done.warnings.contains(&warning) {
                        done.warnings.push(warning);
                    }
                }
                done.missing.retain(|key| *key != object);
                continue;
            }
            for it in known.volumes.iter().filter(is_declared).filter(|it| !it.is_discarded) {
                let node = names.get(&it.node).map_or("its node", String::as_str);
                let message = format!(
                    "volume `{}` (`{}`) stays on {node} unless it is empty; `smrctl remove --volumes {}` deletes it",
                    it.source,
                    it.mount_point,
                    object.short()
                );
                done.warnings.push(Warning { message });
            }
        }
        Ok(done)
    }

    /// Lists the volumes that pin replicas to nodes.
    pub async fn volumes(self) -> Result<VolumeList, Error> {
        self.control.barrier().await?;
        let revision = self.control.revision();
        let names = self.control.nodes().node_names()?;
        let known = self.replica_volumes()?;
        let mut volumes = Vec::new();
        for (replica, known) in &known {
            let object = self.control.stored_object(&replica.object()).ok().flatten();
            let pinning = object.map(|it| smr_reconcile::pinning_volumes(known, &it.definition));
            volumes.extend(known.volumes.iter().map(|volume| VolumeView {
                pins: pinning.iter().flatten().any(|(it, _)| *it == volume),
                ..volume_view(replica, volume, &names)
            }));
        }
        volumes.sort_by(|a, b| {
            let sort_key = |it: &VolumeView| (it.group.clone(), it.replica.clone());
            let ((group, replica), (group_b, replica_b)) = (sort_key(a), sort_key(b));
            natural_cmp(&group, &group_b)
                .then_with(|| natural_cmp(&replica, &replica_b))
                .then_with(|| a.mount_point.cmp(&b.mount_point))
        });
        Ok(VolumeList {
            revision,
            stale: self.control.is_stale(),
            items: volumes,
            copies: Vec::new(),
            emptying: Vec::new(),
        })
    }
}

/// Returns the operation that stores the record, or deletes it if it is empty.
pub fn store_volumes(key: &RowKey<ReplicaVolumes>, known: &ReplicaVolumes) -> Op {
    if known.is_empty() { key.delete() } else { key.put(known) }
}

/// Returns a volume as users see it.
pub fn volume_view(
    replica: &ReplicaKey,
    volume: &LocatedVolume,
    names: &BTreeMap<u64, String>,
) -> VolumeView {
    let origin = match volume.kind {
        VolumeOrigin::Bind => "bind",
        VolumeOrigin::Volume => "volume",
        VolumeOrigin::Image => "image",
    };
    VolumeView {
        group: replica.group.clone(),
        replica: replica.generated_name(),
        origin: origin.to_owned(),
        source: volume.source.clone(),
        mount_point: volume.mount_point.clone(),
        node_id: volume.node,
        node: names.get(&volume.node).cloned().unwrap_or_default(),
        since: volume.since,
        backup: None,
        problem: None,
        pins: false,
    }
}
