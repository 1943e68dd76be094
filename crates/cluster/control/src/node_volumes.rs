//! The volumes that each node reports, and the marks for forgotten volumes.

use std::collections::BTreeMap;

use smr_model::{Definition, ListedVolume, LocatedVolume, NodeVolumes, Spec, VolumeOrigin};
use smr_state::{Op, RangeQuery, Txn};
use smr_wire::{VolumeView, Warning};

use crate::{
    Control, Error,
    cluster::{MAX_ATTEMPTS, encode, parse, unchanged},
    keyspace,
    volumes::{decode_location, put_or_delete},
};

impl Control {
    /// Stores this node's volume list, preserving forgotten marks. An unchanged list is rewritten
    /// only to advance its revision when a search is waiting for it (`is_awaited`).
    pub async fn put_node_volumes(
        &self,
        mut found: NodeVolumes,
        is_awaited: bool,
    ) -> Result<(), Error> {
        let key = keyspace::volumes(self.node_id());
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                self.strict_barrier().await?;
            }
            let stored = self.record::<NodeVolumes>(&key)?;
            let seen = stored.as_ref().map_or(0, |(_, seen)| *seen);
            let stored = stored.map(|(stored, _)| stored).unwrap_or_default();
            for (name, volume) in &mut found.volumes {
                volume.is_forgotten = stored.volumes.get(name).is_some_and(|it| it.is_forgotten);
            }
            // Revision 0 is reserved for a list that was never reported.
            found.revision = found.revision.max(stored.revision).max(1);
            let must_advance = is_awaited && found.revision > stored.revision;
            let is_same = stored.revision > 0
                && stored.volumes == found.volumes
                && stored.shared == found.shared;
            if is_same && !must_advance {
                return Ok(());
            }
            let txn = Txn::new()
                .when(unchanged(key.clone(), seen))
                .then(Op::put(key.clone(), encode(&found)));
            if self.inner.store.txn(txn).await?.succeeded {
                return Ok(());
            }
        }
        Err(Error::Contended { key })
    }

    /// Deletes every mention of a volume that has been removed from its nodes. They do so too, but
    /// later, and a removed node never does.
    pub async fn forget_removed_volume(&self, name: &str) -> Result<(), Error> {
        /// The maximum number of location records per transaction.
        const MAX_RECORDS: usize = 200;
        let mut conflicts = 0;
        while conflicts < MAX_ATTEMPTS {
            let mut txn = Txn::new();
            for kv in self.scan(RangeQuery::prefix(keyspace::LOCATIONS))?.kvs {
                let Some((replica, mut known)) = decode_location(&kv) else { continue };
                let count = known.volumes.len();
                known.volumes.retain(|it| it.kind == VolumeOrigin::Bind || it.source != name);
                // An existing replica has begun to use a new volume of this name.
                if known.volumes.len() < count
                    && txn.then.len() < MAX_RECORDS
                    && self.inner.store.get(&keyspace::object(&replica.object()))?.is_none()
                {
                    txn = txn
                        .when(unchanged(kv.key.clone(), kv.mod_revision))
                        .then(put_or_delete(&kv.key, &known));
                }
            }
            for kv in self.scan(RangeQuery::prefix(keyspace::VOLUMES))?.kvs {
                let mut list: NodeVolumes = parse(&kv)?;
                if list.volumes.remove(name).is_some() {
                    txn = txn
                        .when(unchanged(kv.key.clone(), kv.mod_revision))
                        .then(Op::put(kv.key, encode(&list)));
                }
            }
            if txn.then.is_empty() {
                return Ok(());
            }
            conflicts += usize::from(!self.inner.store.txn(txn).await?.succeeded);
            self.strict_barrier().await?;
        }
        Err(Error::Contended { key: format!("volume {name}") })
    }

    /// Adds to `txn` the operations that set or clear the forgotten mark of `volumes`.
    pub(crate) fn set_forgotten(
        &self,
        mut txn: Txn,
        volumes: &[LocatedVolume],
        is_forgotten: bool,
    ) -> Result<Txn, Error> {
        let mut by_node: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for volume in volumes.iter().filter(|it| it.kind == VolumeOrigin::Volume) {
            by_node.entry(volume.node).or_default().push(&volume.source);
        }
        for (node, names) in by_node {
            // Removed nodes have no volume list.
            if self.inner.store.get(&keyspace::member(node))?.is_none() {
                continue;
            }
            let key = keyspace::volumes(node);
            let (mut list, seen) = self.record::<NodeVolumes>(&key)?.unwrap_or_default();
            let before = list.clone();
            for name in names {
                match list.volumes.get_mut(name) {
                    Some(listed) => listed.is_forgotten = is_forgotten,
                    None if is_forgotten => {
                        let listed = ListedVolume { has_data: None, is_forgotten };
                        list.volumes.insert(name.to_owned(), listed);
                    }
                    None => {}
                }
            }
            if list != before {
                txn = txn.when(unchanged(key.clone(), seen)).then(Op::put(key, encode(&list)));
            }
        }
        Ok(txn)
    }

    /// Warns about other nodes that have a volume with a forgotten volume's name. One may be the
    /// same machine under a new id.
    pub(crate) fn same_name_warnings(
        &self,
        forgotten: &[VolumeView],
    ) -> Result<Vec<Warning>, Error> {
        let (lists, names) = (self.node_volumes()?, self.node_names()?);
        let mut warnings = Vec::new();
        for volume in forgotten {
            for (node, list) in lists.iter().filter(|(node, _)| **node != volume.node_id) {
                let listed = list.volumes.get(&volume.source).filter(|it| !it.is_forgotten);
                if let (Some(_), Some(node)) = (listed, names.get(node)) {
                    let source = &volume.source;
                    let message = format!(
                        "{node} also has a volume `{source}`; if it holds the data, run `smrctl volume place {source} \
                         {node}` to use it"
                    );
                    warnings.push(Warning { message });
                }
            }
        }
        warnings.sort_by(|a, b| a.message.cmp(&b.message));
        warnings.dedup();
        Ok(warnings)
    }

    /// Warns about `volume` objects that name the same engine volume as another object. That is not
    /// an error: it is how two Compose projects share a volume.
    pub(crate) async fn shared_volume_warnings(
        &self,
        definitions: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let engine_name = |definition: &Definition| match &definition.spec {
            Spec::Volume(spec) => Some((
                definition.key(),
                spec.name_on_engine(&definition.meta.group, &definition.meta.name),
            )),
            _ => None,
        };
        let applied: BTreeMap<_, _> = definitions.iter().filter_map(engine_name).collect();
        if applied.is_empty() {
            return Ok(Vec::new());
        }
        let stored = self.objects().await?.objects;
        let mut all: BTreeMap<_, _> =
            stored.iter().filter_map(|it| engine_name(&it.definition)).collect();
        all.extend(applied.clone());
        let mut by_name: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (key, name) in &all {
            by_name.entry(name).or_default().push(format!("`{}`", key.short()));
        }
        by_name.retain(|name, keys| keys.len() > 1 && applied.values().any(|it| it == name));
        let warning = |(name, keys): (&str, Vec<String>)| Warning {
            message: format!(
                "{} are the same Docker volume `{name}` and share its data; set another `engineName` to separate them",
                keys.join(" and ")
            ),
        };
        Ok(by_name.into_iter().map(warning).collect())
    }

    /// Returns every node's volume list from the local copy.
    pub fn node_volumes(&self) -> Result<BTreeMap<u64, NodeVolumes>, Error> {
        self.records_by_id(keyspace::VOLUMES)
    }
}
