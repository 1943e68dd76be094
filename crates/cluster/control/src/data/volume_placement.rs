//! Manual assignment of a volume to a node. Needed after a machine rejoins under a new id, or when
//! several nodes have a volume of the same name.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{LOCATIONS, MEMBERS};
use smr_model::{
    Kind, LocatedVolume, Member, ObjectKey, ReplicaKey, ReplicaVolumes, Spec, VolumeOrigin,
};
use smr_planning::Actor;
use smr_reconcile::named_volumes;
use smr_state::Revision;
use smr_wire::{VolumePlace, VolumePlaced};

use crate::{DataHandle, Error, Transaction, now, store_volumes, volume_view};

/// Maximum replicas per transaction.
const MAX_TXN_REPLICAS: usize = 200;

/// The update for one replica: its key, its new record and the placed volume.
type Change = (ReplicaKey, ReplicaVolumes, LocatedVolume);

impl DataHandle<'_> {
    /// Records that a node has a volume's data. Applies to replicas waiting for the volume and to
    /// those whose data was on a removed node. `volume` is an engine volume name or a host path.
    ///
    /// # Errors
    ///
    /// Fails if no replica is waiting for the volume, or if the node does not have it.
    pub async fn place_volume(
        self,
        request: &VolumePlace,
        actor: &Actor,
    ) -> Result<VolumePlaced, Error> {
        let VolumePlace { volume, node, .. } = request;
        let is_awaited = async || {
            Ok::<_, Error>(
                !self
                    .plan_placements(volume, &self.control.nodes().find_member(node)?)
                    .await?
                    .is_empty(),
            )
        };
        // Other replicas may wait for a volume that has its records already.
        if let Some(placed) = self.place_recorded(request, actor).await?
            && !is_awaited().await.unwrap_or(false)
        {
            return Ok(placed);
        }
        // An attempt may commit some of its transactions before it meets a conflict.
        let placed = tokio::sync::Mutex::new(BTreeMap::new());
        self.control
            .update(&format!("volume {volume}"), async |tx| {
                let member = self.control.nodes().find_member(node)?;
                let mut placed = placed.lock().await;
                // Read the revisions first, so that a record that changes while the updates are
                // computed fails the compare.
                let records = self.control.scan(LOCATIONS.query().keys_only())?.kvs;
                let revisions = records
                    .iter()
                    .filter_map(|kv| Some((LOCATIONS.key_of(kv)?, kv.mod_revision)))
                    .collect();
                let changes = self.plan_placements(volume, &member).await?;
                if changes.is_empty() && placed.is_empty() {
                    return Err(self.nothing_to_place(volume)?);
                }
                for changes in changes.chunks(MAX_TXN_REPLICAS) {
                    self.write_placements(tx, &member, changes, &revisions, actor)?;
                    tx.commit().await?;
                    placed.extend(
                        changes.iter().map(|(replica, _, it)| (replica.clone(), it.clone())),
                    );
                }
                let names = self.control.nodes().node_names()?;
                let items =
                    placed.iter().map(|(replica, it)| volume_view(replica, it, &names)).collect();
                Ok(VolumePlaced { revision: self.control.revision(), items })
            })
            .await
    }

    /// Adds the changes to `tx`.
    fn write_placements(
        self,
        tx: &mut Transaction,
        member: &Member,
        changes: &[Change],
        revisions: &BTreeMap<ReplicaKey, Revision>,
        actor: &Actor,
    ) -> Result<(), Error> {
        tx.require(MEMBERS.key(member.id).exists());
        for (replica, known, _) in changes {
            let key = LOCATIONS.key(replica);
            // The plan skips unreadable records, so this read must refuse to replace one.
            self.control.row(&key)?;
            let seen = revisions.get(replica).copied().unwrap_or(0);
            tx.require(key.unchanged(seen));
            tx.push(store_volumes(&key, known));
        }
        let (replica, _, volume) = &changes[0];
        let mut plan = self.data_plan();
        plan.set_forgotten(std::slice::from_ref(volume), false)?;
        let before = self.control.row(&LOCATIONS.key(replica))?.unwrap_or_default();
        if let Some(former) = before.find(volume).filter(|it| it.node != member.id) {
            plan.carry_data(&volume.source, former.node, member.id)?;
        }
        tx.add(plan.into_changes());
        let object = ObjectKey::new(Kind::Containers, &replica.group, replica.generated_name());
        let mut event = self.control.event("volume_placed", object, "placed", actor);
        event.message = format!("`{}` is on {}; {}", volume.source, member.name, event.message);
        tx.event(event);
        Ok(())
    }

    async fn plan_placements(self, volume: &str, member: &Member) -> Result<Vec<Change>, Error> {
        let members: BTreeSet<u64> =
            self.control.nodes().members()?.into_iter().map(|it| it.id).collect();
        let known = self.replica_volumes()?;
        let mut changes = Vec::new();
        // Find replicas whose volume was on a removed node, possibly this machine under its
        // previous id.
        let is_lost = |it: &LocatedVolume| it.source == volume && !members.contains(&it.node);
        let lost = known.values().flat_map(|it| &it.volumes).filter(|it| is_lost(it));
        let lost: BTreeSet<u64> = lost.map(|it| it.node).collect();
        let mut same_name = BTreeSet::new();
        for id in &lost {
            if self.control.nodes().removed(*id)?.is_some_and(|it| it.name == member.name) {
                same_name.insert(*id);
            }
        }
        // If several removed nodes had such a volume, prefer those with this node's name.
        let old_nodes = if lost.len() > 1 && !same_name.is_empty() { same_name } else { lost };
        for (replica, volumes) in &known {
            let mut volumes = volumes.clone();
            let of_volume = volumes.volumes.iter_mut();
            let found = of_volume.filter(|it| it.source == volume && old_nodes.contains(&it.node));
            let mut placed = None;
            for it in found {
                (it.node, it.since) = (member.id, now());
                placed = Some(it.clone());
            }
            changes.extend(placed.map(|it| (replica.clone(), volumes, it)));
        }
        changes.extend(self.waiting_for(volume, member, &known).await?);
        let has_to_be_listed = changes.iter().any(|(.., it)| it.kind == VolumeOrigin::Volume);
        if has_to_be_listed {
            self.check_has_volume(volume, member)?;
        }
        Ok(changes)
    }

    /// Returns updates for unassigned replicas that use the volume but have no location record for
    /// it.
    async fn waiting_for(
        self,
        volume: &str,
        member: &Member,
        known: &BTreeMap<ReplicaKey, ReplicaVolumes>,
    ) -> Result<Vec<Change>, Error> {
        let objects = self.control.objects().snapshot().await?.objects;
        let definitions = objects.iter().filter(|object| object.key().kind == Kind::Volume);
        let definitions: BTreeMap<ObjectKey, smr_model::Definition> =
            definitions.map(|object| (object.key(), object.definition.clone())).collect();
        let (_, assignments) = self.control.replicas().assignments().await?;
        let mut found = Vec::new();
        for (replica, (assignment, _)) in &assignments {
            if assignment.node.is_some() {
                continue;
            }
            let object = objects.iter().find(|object| object.key() == replica.object());
            let Some(object) = object else { continue };
            let Spec::Containers(..) = &object.definition.spec else { continue };
            let mut volumes = known.get(replica).cloned().unwrap_or_default();
            if volumes.volumes.iter().any(|it| it.source == volume) {
                continue;
            }
            let all = named_volumes(replica, &object.definition, &definitions);
            let Some(it) = all.into_iter().find(|it| it.source == volume) else { continue };
            let placed = LocatedVolume {
                kind: VolumeOrigin::Volume,
                name: if it.name == it.source { String::new() } else { it.name },
                source: it.source,
                mount_point: it.mount_point,
                node: member.id,
                since: now(),
                is_discarded: false,
                facts: smr_model::VolumeFacts { may_be_nested: true, ..Default::default() },
            };
            volumes.volumes.push(placed.clone());
            found.push((replica.clone(), volumes, placed));
        }
        Ok(found)
    }

    /// Fails if the node has reported its volumes and this one is not among them.
    fn check_has_volume(self, volume: &str, member: &Member) -> Result<(), Error> {
        let lists = self.node_volumes()?;
        let has_volume = |id: &u64| lists.get(id).is_some_and(|it| it.volumes.contains_key(volume));
        if has_volume(&member.id) || lists.get(&member.id).is_none_or(|it| it.revision == 0) {
            return Ok(());
        }
        let others = self.control.nodes().members()?.into_iter().filter(|it| has_volume(&it.id));
        let others: Vec<String> = others.map(|it| it.name).collect();
        let allowed = match others.as_slice() {
            [] => format!("a node that has a volume `{volume}` (currently none)"),
            others => format!("a node that has a volume `{volume}`: {}", others.join(", ")),
        };
        Err(Error::Parameter { name: "node", value: member.name.clone(), allowed })
    }

    /// Builds the error that explains why no replica needs the volume placed.
    fn nothing_to_place(self, volume: &str) -> Result<Error, Error> {
        let names = self.control.nodes().node_names()?;
        let known = self.replica_volumes()?;
        let user = known.iter().find_map(|(replica, volumes)| {
            let it = volumes.volumes.iter().find(|it| it.source == volume)?;
            Some((replica, it))
        });
        let allowed = match user {
            Some((replica, it)) => {
                let replica = format!("containers/{}/{}", replica.group, replica.generated_name());
                let node = names.get(&it.node).map_or("a removed node", String::as_str);
                format!(
                    "a volume that a replica is waiting for; {replica} has its data on {node}, and `smrctl volume \
                     forget {replica}` lets it start without that data; to use the volume of another node, scale it to 0 first"
                )
            }
            None => {
                "the Docker name of a volume that a replica is waiting for, as shown by `smrctl ps`"
                    .to_owned()
            }
        };
        Ok(Error::Parameter { name: "volume", value: volume.to_owned(), allowed })
    }
}
