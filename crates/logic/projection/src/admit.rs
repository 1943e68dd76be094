//! Checks what a worker asks its manager to write. It may change only what describes itself.

mod data;
mod leases;
mod reports;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smr_keyspace::{
    ASIDE_COPIES, COPIES, EVENTS, INVENTORIES, JOB_RUNS, KEY_REQUESTS, KEYS_APPLIED, LINK_REPORTS,
    LOCATIONS, MEMBERS, NODE_SETTINGS, NODES, REPLICA_FILES, RowKey, SEEDED_FILES, STATUSES,
    SUBNETS, TROUBLES, TRUST, VOLUME_DATA, VOLUME_REMOVALS, VOLUMES, WorkerView, decode, table_of,
};
use smr_mesh::{LinkReport, Pools};
use smr_model::{
    Availability, Inventory, LocatedVolume, NodeSettings, NodeStatus, NodeTroubles, NodeVolumes,
    ReplicaKey, ReplicaVolumes, ShutdownStep,
};
use smr_state::{Compare, KeyRange, KeyValue, Op, Target, Txn};

use crate::{Error, Source};

/// The largest value of a row, other than the list of a node's volumes.
const MAX_VALUE_BYTES: usize = 256 << 10;

/// A worker's change: single keys, each with its new value or `None` to delete it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// The keys and values.
    pub rows: Vec<(String, Option<String>)>,
}

/// The worker that asks, and what its manager knows.
#[derive(Clone, Copy)]
pub struct Worker<'a> {
    /// Its id, from its certificate.
    pub id: u64,
    /// Its name, from its member record.
    pub name: &'a str,
    /// The networks of its replicas.
    pub networks: &'a BTreeSet<String>,
    /// Returns the address pools of the isolated networks.
    pub pools: &'a dyn Fn() -> Result<Pools, Error>,
    /// The keyspace.
    pub source: &'a dyn Source,
}

impl TryFrom<Txn> for Write {
    type Error = Error;

    fn try_from(txn: Txn) -> Result<Self, Error> {
        let row = |op| match op {
            Op::Put(put) if put.lease == 0 => {
                Some((put.key, Some(String::from_utf8(put.value).ok()?)))
            }
            Op::DeleteRange { range: KeyRange::Key(key), .. } => Some((key, None)),
            _ => None,
        };
        let rows = txn.then.into_iter().map(row).collect::<Option<_>>();
        let rows = rows.filter(|_| txn.otherwise.is_empty());
        Ok(Self { compares: txn.compares, rows: rows.ok_or_else(|| refused("this change"))? })
    }
}

/// Returns the transaction to run for a write.
///
/// Reports about replicas are corrected or left out instead of being refused: an honest worker sends
/// them in batches, and may not know yet that a replica has moved.
///
/// # Errors
/// [`Error::Refused`] if any other part is not the worker's to write.
pub fn admit(write: Write, worker: Worker<'_>) -> Result<Txn, Error> {
    let mut txn = Txn::new().when(MEMBERS.key(worker.id).exists());
    for compare in write.compares {
        let is_visible = matches!(&compare.range, KeyRange::Key(key)
            if table_of(key).is_some_and(|it| it.rules.worker != WorkerView::Nothing));
        // Comparing values would reveal them.
        if !is_visible
            || !matches!(compare.target, Target::ModRevision(_) | Target::CreateRevision(_))
        {
            return Err(refused("a change with this condition"));
        }
        txn.compares.push(compare);
    }
    let (leases, rows): (Vec<_>, Vec<_>) =
        write.rows.into_iter().partition(|(key, _)| SUBNETS.contains(key));
    worker.admit_leases(leases, &mut txn)?;
    let ranges = rows.iter().any(|(key, _)| STATUSES.contains(key)).then(|| worker.ranges());
    let ranges = ranges.transpose()?;
    for (key, value) in rows {
        // Only the canonical spelling, or one row could have many keys.
        if !table_of(&key).is_some_and(|table| table.owns(&key)) {
            return Err(refused_key(&key));
        }
        match STATUSES.parse(&key).zip(ranges.as_ref()) {
            Some(((replica, node), ranges)) if node == worker.id => {
                txn.then.extend(worker.admit_status(&replica, value.as_deref(), ranges)?);
            }
            _ => worker.admit_row(&key, value.as_deref(), &mut txn)?,
        }
    }
    Ok(txn)
}

impl Worker<'_> {
    fn admit_row(self, key: &str, value: Option<&str>, txn: &mut Txn) -> Result<(), Error> {
        let is_own = |node: Option<u64>| node == Some(self.id);
        if let Some(replica) = LOCATIONS.parse(key) {
            return self.admit_locations(&replica, value, txn);
        }
        if let Some((first, _)) = COPIES.parse(key).filter(|(_, node)| *node == self.id) {
            return self.admit_copy(&COPIES.key((first, self.id)), value, txn);
        }
        if let Some((_, name)) = ASIDE_COPIES.parse(key).filter(|(node, _)| *node == self.id) {
            return self.admit_aside(&ASIDE_COPIES.key((self.id, name)), value, txn);
        }
        if let Some((_, source)) = VOLUME_DATA.parse(key).filter(|(node, _)| *node == self.id) {
            return self.admit_data(&VOLUME_DATA.key((self.id, source)), value, txn);
        }
        if let Some((_, source)) = SEEDED_FILES.parse(key).filter(|(node, _)| *node == self.id) {
            return data::admit_files(&SEEDED_FILES.key((self.id, source)), value, txn);
        }
        if let Some(replica) = REPLICA_FILES.parse(key)
            && (self.has(&replica)? || self.receives(&replica)?)
        {
            return data::admit_files(&REPLICA_FILES.key(&replica), value, txn);
        }
        let Some(value) = value else {
            let owners = [
                LINK_REPORTS.parse(key),
                KEY_REQUESTS.parse(key),
                TROUBLES.parse(key),
                VOLUME_REMOVALS.parse(key).map(|(node, _)| node),
            ];
            if !owners.into_iter().any(is_own) {
                return Err(refused_key(key));
            }
            txn.then.push(Op::delete(key));
            return Ok(());
        };
        if let Some((_, slot)) = EVENTS.parse(key).filter(|(node, _)| *node == self.id) {
            txn.then.extend(self.admit_events(slot, parse(key, value)?)?);
            return Ok(());
        }
        let op = if is_own(VOLUMES.parse(key)) {
            VOLUMES.key(self.id).put(&parse::<NodeVolumes>(key, value)?)
        } else if value.len() > MAX_VALUE_BYTES {
            return Err(refused(&format!("more than {MAX_VALUE_BYTES} bytes to `{key:.200}`")));
        } else if let Some((replica, (number, job))) = JOB_RUNS.parse(key) {
            self.admit_run(
                &replica,
                &JOB_RUNS.key((&replica, (number, &job))),
                parse(key, value)?,
                txn,
            )?
        } else if is_own(NODES.parse(key)) {
            let (id, name) = (self.id, self.name.to_owned());
            NODES.key(id).put(&NodeStatus { id, name, ..parse(key, value)? }.of_restricted_worker())
        } else if is_own(NODE_SETTINGS.parse(key)) {
            self.admit_drain(parse(key, value)?, txn)?
        } else if is_own(INVENTORIES.parse(key)) {
            INVENTORIES.key(self.id).put(&parse::<Inventory>(key, value)?)
        } else if is_own(KEYS_APPLIED.parse(key)) {
            KEYS_APPLIED.key(self.id).put(&parse(key, value)?)
        } else if is_own(LINK_REPORTS.parse(key)) {
            LINK_REPORTS.key(self.id).put_raw(parse::<LinkReport>(key, value)?.to_json())
        } else if is_own(TROUBLES.parse(key)) {
            TROUBLES.key(self.id).put(&parse::<NodeTroubles>(key, value)?.of_restricted_worker())
        } else if is_own(TRUST.parse(key)) {
            TRUST.view().key(self.id).put(&parse::<TrustReport>(key, value)?)
        } else {
            return Err(refused_key(key));
        };
        txn.then.push(op);
        Ok(())
    }

    /// A worker may drain itself and undo that, also for a shutdown. Everything else would attract replicas.
    fn admit_drain(self, wanted: NodeSettings, txn: &mut Txn) -> Result<Op, Error> {
        let key = NODE_SETTINGS.key(self.id);
        let stored = self.guarded(&key, txn)?.unwrap_or_default();
        // A worker of the previous release drops the time.
        let is_wanted = |it: &NodeSettings| {
            *it == NodeSettings { availability_since: it.availability_since, ..wanted.clone() }
        };
        let mut steps = ShutdownStep::ALL.into_iter().map(|step| stored.after(step));
        if let Some(new) = steps.find(is_wanted) {
            return Ok(key.put(&new));
        }

        let stored = stored.after(ShutdownStep::End);
        let (availability, stops_all) = (wanted.availability, wanted.stops_all);
        let is_its_choice = stored.availability == Availability::Active || stored.drained_itself;
        let is_allowed = match availability {
            Availability::Drain => true,
            Availability::Active => is_its_choice,
            Availability::Pause => false,
        };
        if !is_allowed || (&wanted.labels, &wanted.machine) != (&stored.labels, &stored.machine) {
            let text = "it may only drain itself and undo that; run this command on a manager";
            return Err(Error::Refused(text.to_owned()));
        }
        let drained_itself = is_its_choice && availability == Availability::Drain;
        let moves_volumes = stored.moves_volumes && availability == Availability::Drain;
        let availability_since =
            stored.availability_since.filter(|_| availability == stored.availability);
        let mut new = NodeSettings {
            availability,
            availability_since,
            moves_volumes,
            drained_itself,
            ..stored
        };
        new.set_stops_all(stops_all && availability == Availability::Drain);
        Ok(key.put(&new))
    }

    /// A worker may release its own volumes and complete their facts. Only its manager adds one.
    fn admit_locations(
        self,
        replica: &ReplicaKey,
        value: Option<&str>,
        txn: &mut Txn,
    ) -> Result<(), Error> {
        let key = LOCATIONS.key(replica);
        let stored = self.guarded(&key, txn)?.unwrap_or_default().volumes;
        let wanted: ReplicaVolumes =
            value.map(|it| parse(&key, it)).transpose()?.unwrap_or_default();
        let is_foreign = |it: &&LocatedVolume| it.node != self.id;
        let is_known = |it: &LocatedVolume| {
            let is_it =
                |known: LocatedVolume| known == LocatedVolume { facts: known.facts, ..it.clone() };
            stored.iter().any(|known| is_it(known.clone()) || is_it(known.clone().detached()))
        };
        if !stored.iter().filter(is_foreign).eq(wanted.volumes.iter().filter(is_foreign))
            || wanted.volumes.len() > stored.len()
            || !wanted.volumes.iter().all(is_known)
        {
            return Err(refused_key(&key));
        }
        txn.then.push(if wanted.volumes.is_empty() { key.delete() } else { key.put(&wanted) });
        Ok(())
    }

    fn raw<V>(self, key: &RowKey<V>) -> Result<Option<KeyValue>, Error> {
        Ok(self.source.rows(key.range())?.pop())
    }

    /// Reads a row, which must be unchanged when `txn` commits.
    fn guarded<V: DeserializeOwned>(
        self,
        key: &RowKey<V>,
        txn: &mut Txn,
    ) -> Result<Option<V>, Error> {
        let stored = self.raw(key)?;
        txn.compares.push(key.unchanged(stored.as_ref().map_or(0, |kv| kv.mod_revision)));
        stored.as_ref().map(decode).transpose().map_err(|it| Error::Unavailable(it.to_string()))
    }
}

/// The value of [`TRUST`]. One unreadable row would fail every listing of its table.
#[derive(Serialize, Deserialize)]
struct TrustReport {
    trusts: BTreeSet<String>,
    serial: String,
}

fn parse<V: DeserializeOwned>(key: &str, value: &str) -> Result<V, Error> {
    serde_json::from_str(value).map_err(|_| refused(&format!("this value to `{key:.200}`")))
}

fn refused(what: &str) -> Error {
    Error::Refused(format!("it may not write {what}; use a manager"))
}

fn refused_key(key: &str) -> Error {
    refused(&format!("`{key:.200}`"))
}
