//! Records the decision to delete volumes, in the transaction that deletes their objects.
//!
//! A node may be down, or gone for good, so its records cannot wait for it: they would pin the next
//! deploy to data that the user has given up. They end at once, and each node that has the volume or
//! a copy gets a row in [`VOLUME_REMOVALS`] instead.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{
    CLUSTER_RECOVERED, COPIES, LOCATIONS, MEMBERS, OBJECTS, VOLUME_DATA, VOLUME_REMOVALS, VOLUMES,
};
use smr_model::{
    CopyState, Feature, Kind, ListedVolume, MEMBER_VOLUME_SUFFIX, ObjectKey, ReplicaKey, Spec,
    VolumeCopy, VolumeOrigin, VolumeRemoval,
};
use smr_reconcile::is_mounted_by;

use crate::{Error, Planner, TxnPart};

/// By node and volume name, whether what the node has is outdated: a copy, or forgotten data.
type Places = BTreeMap<(u64, String), bool>;

/// By node and volume name, the record of the copy that it is a part of.
type Copies = BTreeMap<(u64, String), (ReplicaKey, VolumeCopy)>;

impl Planner<'_> {
    /// Adds the removal of the volumes among `deleting` to `last`, the part that is committed last.
    ///
    /// Nothing is recorded while a member would ignore the rows, or if they exceed one transaction.
    /// Nodes then delete these volumes because no object names them, and release them afterwards.
    pub(super) fn record_volume_removals(
        &self,
        deleting: &[ObjectKey],
        last: &mut TxnPart,
    ) -> Result<(), Error> {
        if deleting.iter().all(|key| key.kind != Kind::Volume)
            || self.older_node(Feature::SafeDefaults)?.is_some()
        {
            return Ok(());
        }
        let mut objects = self.volumes_losing_their_object(deleting)?;
        let of_members = self.member_volumes(&objects)?;
        objects.extend(of_members.clone());
        let names = self.without_mounted(objects.keys().cloned().collect(), deleting)?;
        if names.is_empty() {
            return Ok(());
        }

        let part = self.plan_removal_rows(&names, &objects, &of_members)?;
        let mut whole = TxnPart { compares: part.compares, ..TxnPart::default() };
        whole.compares.extend(last.compares.iter().cloned());
        whole.add(last.ops.iter().cloned().chain(part.ops));
        if whole.fits() {
            (last.compares, last.ops, last.bytes) = (whole.compares, whole.ops, whole.bytes);
        }
        Ok(())
    }

    /// Plans the removal of volumes that only the image of a deleted service declares. Returns `None`
    /// if a member would ignore the rows, or if they exceed one transaction.
    pub fn plan_image_volume_removal(
        &self,
        service: &ObjectKey,
        names: &BTreeSet<String>,
    ) -> Result<Option<TxnPart>, Error> {
        let names = self.without_mounted(names.clone(), std::slice::from_ref(service))?;
        if self.older_node(Feature::SafeDefaults)?.is_some() {
            return Ok(None);
        }

        let objects = names.iter().map(|name| (name.clone(), service.clone())).collect();
        let mut part = self.plan_removal_rows(&names, &objects, &BTreeMap::new())?;
        part.compares.push(OBJECTS.key(service).absent());
        Ok(part.fits().then_some(part))
    }

    /// Ends the records of these volumes, and gives each node that has one a row in their place.
    fn plan_removal_rows(
        &self,
        names: &BTreeSet<String>,
        objects: &BTreeMap<String, ObjectKey>,
        of_members: &BTreeMap<String, ObjectKey>,
    ) -> Result<TxnPart, Error> {
        let (mut part, mut places) = (TxnPart::default(), Places::new());
        self.release_data(names, &mut places, &mut part)?;
        let mut copies = self.release_copies(names, &mut places, &mut part)?;
        // Elsewhere, a volume of the same name may be anybody's.
        let recorded: BTreeSet<_> = places.keys().cloned().collect();
        self.hide_from_searches(names, &mut places, &mut part)?;

        let recovery = self.raw_row(&CLUSTER_RECOVERED)?.map(|kv| kv.value).unwrap_or_default();
        let recovery = String::from_utf8_lossy(&recovery).into_owned();
        for ((node, name), is_outdated) in places {
            let row = VOLUME_REMOVALS.key((node, &name));
            // A node that has yet to carry out an earlier removal has had no new data since.
            let earlier = self.row(&row)?.filter(|it| it.recovery == recovery);
            let place = (node, name.clone());
            let object = objects[&name].clone();
            let removal = match earlier {
                Some(earlier) => VolumeRemoval { object, ..earlier },
                None => VolumeRemoval {
                    object,
                    recovery: recovery.clone(),
                    is_outdated,
                    is_of_member: of_members.contains_key(&name) && recorded.contains(&place),
                    copy: copies.remove(&place),
                },
            };
            part.add([row.put(&removal)]);
        }
        Ok(part)
    }

    /// Plans the end of all records of a volume that its nodes have already deleted. They release it too,
    /// but later, and a removed node never does. Returns `None` if there are none, or too many for one transaction.
    pub fn plan_volume_release(&self, name: &str) -> Result<Option<TxnPart>, Error> {
        let names = self.without_mounted([name.to_owned()].into(), &[])?;
        let mut part = TxnPart::default();
        self.release_data(&names, &mut Places::new(), &mut part)?;

        for (node, mut list, seen) in VOLUMES.readable(&self.scan(VOLUMES.query())?.kvs) {
            if names.contains(name) && list.volumes.remove(name).is_some() {
                part.compares.push(VOLUMES.key(node).unchanged(seen));
                part.add([VOLUMES.key(node).put(&list)]);
            }
        }
        Ok((!part.ops.is_empty() && part.fits()).then_some(part))
    }

    /// Returns, by name on the engines, the volumes among `deleting` that no other object names.
    fn volumes_losing_their_object(
        &self,
        deleting: &[ObjectKey],
    ) -> Result<BTreeMap<String, ObjectKey>, Error> {
        let (mut losing, mut kept) = (BTreeMap::new(), BTreeSet::new());

        for kv in &self.scan(OBJECTS.query())?.kvs {
            let Some(key) = OBJECTS.key_of(kv).filter(|key| key.kind == Kind::Volume) else {
                continue;
            };
            match (self.decode(kv).map(|it| it.definition.spec), deleting.contains(&key)) {
                (Ok(Spec::Volume(spec)), true) => {
                    losing.insert(spec.name_on_engine(&key.group, &key.name), key);
                }
                (Ok(Spec::Volume(spec)), false) => {
                    kept.insert(spec.name_on_engine(&key.group, &key.name));
                }
                (_, true) => {}
                // An unreadable object may name any volume.
                (_, false) => return Ok(BTreeMap::new()),
            }
        }
        losing.retain(|name, _| !kept.contains(name));
        Ok(losing)
    }

    /// Returns the volumes that the members of a service have in place of these, with their objects.
    fn member_volumes(
        &self,
        objects: &BTreeMap<String, ObjectKey>,
    ) -> Result<BTreeMap<String, ObjectKey>, Error> {
        let mut found = BTreeMap::new();
        for (replica, known) in self.replica_volumes()? {
            for volume in known.volumes.iter().filter(|it| it.kind == VolumeOrigin::Volume) {
                let shared_name = volume.name.strip_suffix(MEMBER_VOLUME_SUFFIX);
                let object = shared_name.and_then(|name| objects.get(name));
                if let Some(object) = object.filter(|it| it.group == replica.group) {
                    found.insert(volume.source.clone(), object.clone());
                }
            }
        }
        Ok(found)
    }

    /// Leaves out the volumes with data of a service that remains and mounts them. Only its records tell
    /// that if the name has a template.
    fn without_mounted(
        &self,
        mut names: BTreeSet<String>,
        deleting: &[ObjectKey],
    ) -> Result<BTreeSet<String>, Error> {
        for (replica, known) in self.replica_volumes()? {
            let key = replica.object();

            for volume in &known.volumes {
                if !names.contains(&volume.source) || deleting.contains(&key) {
                    continue;
                }
                let is_mounted = match self.stored_object(&key) {
                    Ok(stored) => stored.is_some_and(|it| is_mounted_by(volume, &it.definition)),
                    Err(_) => true,
                };
                if is_mounted {
                    names.remove(&volume.source);
                }
            }
        }
        Ok(names)
    }

    /// Deletes the claims of all replicas on these volumes, and the records of their data.
    fn release_data(
        &self,
        names: &BTreeSet<String>,
        places: &mut Places,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        for (replica, mut known, seen) in LOCATIONS.readable(&self.scan(LOCATIONS.query())?.kvs) {
            let released: Vec<_> = (known.volumes)
                .extract_if(.., |it| it.kind != VolumeOrigin::Bind && names.contains(&it.source))
                .collect();
            if released.is_empty() {
                continue;
            }
            places.extend(released.into_iter().map(|it| ((it.node, it.source), false)));

            let row = LOCATIONS.key(replica);
            part.compares.push(row.unchanged(seen));
            part.add([if known.is_empty() { row.delete() } else { row.put(&known) }]);
        }

        for (node, name) in self.keys(&VOLUME_DATA)? {
            if names.contains(&name) {
                part.add([VOLUME_DATA.key((node, &name)).delete()]);
                places.insert((node, name), false);
            }
        }
        Ok(())
    }

    /// Takes these volumes out of all copies. `Discarded` would not do, because a node then also empties
    /// the host directories of the copy, and the volumes that smr did not create.
    fn release_copies(
        &self,
        names: &BTreeSet<String>,
        places: &mut Places,
        part: &mut TxnPart,
    ) -> Result<Copies, Error> {
        let mut released = Copies::new();
        let found = self.scan(COPIES.query())?;
        // The leader may be about to begin another standby.
        part.compares.push(COPIES.unchanged_since(found.revision));

        for ((first, node), mut copy, seen) in COPIES.readable(&found.kvs) {
            let removed: Vec<String> =
                copy.set.sources().filter(|it| names.contains(*it)).map(str::to_owned).collect();
            for name in &removed {
                places.entry((node, name.clone())).or_insert(true);
            }
            // Its node is deleting it anyway.
            if removed.is_empty() || copy.state == CopyState::Discarded {
                continue;
            }

            for name in removed.iter().filter(|it| !copy.deleted.contains(*it)) {
                // A promoted copy is the data.
                if places.get(&(node, name.clone())) == Some(&true) {
                    released.insert((node, name.clone()), (first.clone(), copy.clone()));
                }
            }
            copy.deleted.extend(removed);
            let is_empty = copy.set.sources().all(|it| copy.deleted.contains(it));
            let row = COPIES.key((first, node));
            part.compares.push(row.unchanged(seen));
            part.add([if is_empty { row.delete() } else { row.put(&copy) }]);
        }
        Ok(released)
    }

    /// Marks these volumes as forgotten in the lists of their nodes, so that no new replica takes them for
    /// its data. Afterwards `places` has all members with such a volume, and no other nodes.
    fn hide_from_searches(
        &self,
        names: &BTreeSet<String>,
        places: &mut Places,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        let mut nodes: BTreeSet<u64> = self.keys(&MEMBERS)?.into_iter().collect();
        nodes.insert(self.node_id);
        places.retain(|(node, _), _| nodes.contains(node));

        for node in nodes {
            let row = VOLUMES.key(node);
            let (mut list, seen) = self.row_with_revision(&row)?.unwrap_or_default();
            let mut is_changed = false;

            for name in names {
                let place = (node, name.clone());
                match list.volumes.get(name) {
                    Some(listed) => *places.entry(place).or_default() |= listed.is_forgotten,
                    None if places.contains_key(&place) => {}
                    None => continue,
                }
                let forgotten = ListedVolume { has_data: None, is_forgotten: true };
                list.volumes.insert(name.clone(), forgotten);
                is_changed = true;
            }
            if is_changed {
                part.compares.push(row.unchanged(seen));
                part.add([row.put(&list)]);
            }
        }
        Ok(())
    }
}
