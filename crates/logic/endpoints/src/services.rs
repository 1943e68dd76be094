//! The leader's allocation of virtual addresses to objects.
//!
//! Whether an object has virtual addresses is decided when it is created and whenever `endpoint` is
//! set, and is stored in a record next to the object. This module fills in the addresses. It also
//! repairs what older versions have left behind: an `endpoint` that they ignored, or the
//! record of an object that they removed.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_keyspace::{
    Change, FLANNEL_PREFIX, FORMER_SERVICE_ADDRESSES, OBJECTS, RELEASES, Row, SERVICE_ADDRESSES,
    SUBNETS, service_of,
};
use smr_mesh::{
    Addresses, FormerAddresses, Lease, Leases, NetworkConfig, Pools, ServicePlan, ServiceView,
    SubnetKey, allocate_addresses,
};
use smr_model::{
    FormerServiceAddresses, Kind, ObjectKey, ProjectRelease, ServiceAddresses, ServiceKey,
    spec::OVERLAY,
};
use smr_state::{Cache, CmpOp, Compare, Event, KeyValue, Revision, Txn};

use crate::{
    CLUSTER,
    record::{Object, Spec},
};

/// How long the addresses of a removed object are reserved for it.
const RESERVATION_PERIOD: SignedDuration = SignedDuration::from_hours(24);
/// The age after which those addresses are reused in preference to leasing another subnet.
const REUSE_AFTER: SignedDuration = SignedDuration::from_hours(1);
/// The maximum number of records per transaction.
const MAX_RECORDS_PER_TXN: usize = 200;

/// The leader's cache of objects and their virtual addresses.
#[derive(Debug, Default)]
pub struct Services {
    objects: BTreeMap<ServiceKey, ObjectInfo>,
    /// Isolated networks.
    isolated: BTreeSet<String>,
    current: BTreeMap<ServiceKey, (ServiceAddresses, Revision)>,
    /// The objects whose record in `current` is unreadable, and has the last known addresses.
    unreadable: BTreeSet<ServiceKey>,
    former: BTreeMap<ServiceKey, (FormerServiceAddresses, Revision)>,
    /// By group, the new names of the orphans that have stopped for their successors.
    renamed: BTreeMap<String, BTreeMap<String, String>>,
    revision: Revision,
    has_changed: bool,
}

/// The fields of an object that affect its addresses.
#[derive(Debug, PartialEq, Eq)]
struct ObjectInfo {
    is_readable: bool,
    networks: BTreeSet<String>,
    aliases: BTreeSet<String>,
    /// Whether the network mode is the engine's default, which isolated networks replace.
    is_default_mode: bool,
    /// The `endpoint` field: `vip`, `dns`, or empty.
    endpoint: String,
}

/// The address space to allocate from.
#[derive(Debug, Clone, Copy)]
pub struct AddressRange<'a> {
    /// The overlay's configuration; `None` if the overlay was never enabled.
    pub config: Option<&'a NetworkConfig>,
    /// All leases.
    pub leases: &'a Leases,
    /// Address pools of isolated networks.
    pub pools: &'a Pools,
}

/// The transactions to commit, in order. If one fails its compares, the remaining ones are stale.
#[derive(Debug, Default)]
pub struct ServiceChanges {
    /// The transactions.
    pub txns: Vec<Txn>,
    /// The number of objects whose addresses change.
    pub count: usize,
}

impl Cache for Services {
    const PREFIXES: &'static [&'static str] = &[
        FLANNEL_PREFIX,
        OBJECTS.prefix(),
        RELEASES.prefix(),
        FORMER_SERVICE_ADDRESSES.prefix(),
        SERVICE_ADDRESSES.prefix(),
    ];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        *self = Self { revision, has_changed: true, ..Self::default() };
        for kv in kvs {
            self.set(kv.into());
        }
    }

    fn apply(&mut self, revision: Revision, events: &[Event]) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        for event in events {
            self.set(event.into());
        }
    }
}

impl Services {
    /// Returns the keyspace revision that the cache reflects.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns whether any input of the allocation has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    fn set(&mut self, change: Change<'_>) {
        let revision = change.written.map_or(0, |kv| kv.mod_revision);
        let changed = if let Some(object) = change.key(&OBJECTS) {
            self.set_object(object, change)
        } else if let Some((service, row)) = change.row(&SERVICE_ADDRESSES) {
            self.unreadable.remove(&service);
            match row {
                Row::Present(record) => drop(self.current.insert(service, (record, revision))),
                Row::Deleted => drop(self.current.remove(&service)),
                Row::Unreadable(_) => {
                    self.current.entry(service.clone()).or_default().1 = revision;
                    self.unreadable.insert(service);
                }
            }
            true
        } else if let Some((service, row)) = change.row(&FORMER_SERVICE_ADDRESSES) {
            match row {
                Row::Present(record) => self.former.insert(service, (record, revision)),
                Row::Deleted => self.former.remove(&service),
                // No object uses these addresses, so the reservation may as well expire.
                Row::Unreadable(_) => {
                    self.former.insert(service, (FormerServiceAddresses::default(), revision))
                }
            };
            true
        } else if let Some((group, row)) = change.row(&RELEASES) {
            self.set_release(group, &row.readable().unwrap_or_default())
        } else {
            change.path.starts_with(FLANNEL_PREFIX)
        };
        self.has_changed |= changed;
    }

    /// Returns whether the change matters.
    fn set_release(&mut self, group: String, release: &ProjectRelease) -> bool {
        let displaced =
            release.orphans.iter().filter(|it| it.is_displaced && it.key.group == group);
        let renamed: BTreeMap<String, String> = displaced
            .filter_map(|orphan| Some((orphan.key.name.clone(), orphan.new_name()?.clone())))
            .collect();

        let has_changed = self.renamed.remove(&group).unwrap_or_default() != renamed;
        if !renamed.is_empty() {
            self.renamed.insert(group, renamed);
        }
        has_changed
    }

    /// Returns whether the change matters.
    fn set_object(&mut self, object: ObjectKey, change: Change<'_>) -> bool {
        if service_of(&object).is_some() {
            let service = ServiceKey::new(object.group, object.name);
            let known = match Row::<Object>::new(change.written) {
                Row::Deleted => return self.objects.remove(&service).is_some(),
                row => ObjectInfo::new(row.readable().map(|it| it.definition.spec)),
            };
            let changed = self.objects.get(&service) != Some(&known);
            self.objects.insert(service, known);
            return changed;
        }
        if object.kind != Kind::Network || object.name == CLUSTER {
            return false;
        }
        match Row::<Object>::new(change.written) {
            Row::Present(it) if it.definition.spec.driver == OVERLAY => {
                self.isolated.insert(object.name)
            }
            Row::Present(_) | Row::Deleted => self.isolated.remove(&object.name),
            Row::Unreadable(_) => return false,
        };
        true
    }

    /// Returns whether an object or its record is unreadable. Clients may use the addresses in such
    /// a record, so it is left as it is.
    fn is_unreadable(&self, service: &ServiceKey) -> bool {
        self.unreadable.contains(service)
            || self.objects.get(service).is_some_and(|object| !object.is_readable)
    }

    /// Returns the objects that should have virtual addresses, each with its networks.
    fn wanted(&self) -> BTreeMap<ServiceKey, BTreeSet<String>> {
        let needs_vip = |service: &ServiceKey, object: &ObjectInfo| match object.endpoint.as_str() {
            "dns" => false,
            "vip" => true,
            _ => self.current.contains_key(service),
        };
        let objects = self.objects.iter().filter(|(service, object)| needs_vip(service, object));
        objects.map(|(service, object)| (service.clone(), self.networks(service, object))).collect()
    }

    /// Returns the networks in which an object is to get an address.
    fn networks(&self, service: &ServiceKey, object: &ObjectInfo) -> BTreeSet<String> {
        if self.is_unreadable(service) {
            return BTreeSet::new();
        }
        let mut networks = object.networks.clone();
        if object.is_default_mode && networks.iter().any(|name| self.isolated.contains(name)) {
            networks.retain(|name| name != "bridge");
        }
        networks
    }

    /// Returns, for each of these objects, the removed ones of its group that shared a name or an alias with it.
    fn predecessors<'a>(
        &'a self,
        services: &'a BTreeMap<ServiceKey, BTreeSet<String>>,
    ) -> BTreeMap<&'a ServiceKey, Vec<&'a ServiceKey>> {
        let mut owners = BTreeMap::new();
        for service in services.keys() {
            let names = self.objects[service].aliases.iter().chain([&service.name]);
            owners.extend(names.map(|name| ((&service.group, name), service)));
        }
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for (removed, (former, _)) in
            self.former.iter().filter(|it| !self.objects.contains_key(it.0))
        {
            let mut names = [&removed.name].into_iter().chain(&former.aliases);
            if let Some(successor) = names.find_map(|name| owners.get(&(&removed.group, name))) {
                found.entry(*successor).or_default().push(removed);
            }
        }
        found
    }

    /// Returns the aliases under which clients may know an object's address: its own, and some that it has given up.
    fn cached_names(&self, service: &ServiceKey) -> BTreeSet<String> {
        const MAX_FORMER_ALIASES: usize = 16;
        let own = &self.objects[service].aliases;
        let former =
            self.current.get(service).into_iter().flat_map(|it| it.0.aliases.difference(own));
        former.take(MAX_FORMER_ALIASES).chain(own).cloned().collect()
    }

    /// Returns the transactions that bring the stored addresses up to date.
    pub fn decide(&self, range: &AddressRange<'_>, now: Timestamp) -> ServiceChanges {
        let services = self.wanted();
        let predecessors = self.predecessors(&services);
        let inherited: BTreeSet<&ServiceKey> = predecessors.values().flatten().copied().collect();
        let is_older = |service: &ServiceKey, period| {
            !inherited.contains(service)
                && now.duration_since(self.former[service].0.since) >= period
        };

        let plan = range.config.map(|config| {
            let present = self.current.iter();
            let present = present.map(|(service, (it, _))| (service.clone(), it.addresses.clone()));
            let former = self.former.iter().map(|(service, (it, _))| {
                let (addresses, is_old) = (it.addresses.clone(), is_older(service, REUSE_AFTER));
                (service.clone(), FormerAddresses { addresses, is_old })
            });
            allocate_addresses(&ServiceView {
                config,
                leases: range.leases,
                pools: range.pools,
                services: &services,
                current: &present.collect(),
                former: &former.collect(),
            })
        });

        let problem = match range.config {
            None => "virtual IPs require the overlay network, which is disabled".to_owned(),
            Some(config) => format!(
                "`{}` has no free virtual IPs: give the network a larger range with `smrctl net set`",
                config.network
            ),
        };
        let ServicePlan { mut addresses, lease, release, .. } = plan.unwrap_or_default();
        let mut changes = ServiceChanges::default();
        changes.txns.extend((!lease.is_empty()).then(|| lease_subnets_txn(&lease)));

        let mut records = Vec::new();
        let taken: BTreeSet<_> = addresses.values().flat_map(Addresses::values).copied().collect();
        for (service, networks) in services.iter().filter(|(it, _)| !self.is_unreadable(it)) {
            let addresses = addresses.remove(service).unwrap_or_default();
            let is_incomplete = networks.iter().any(|name| !addresses.contains_key(name));
            let problem = if is_incomplete { problem.clone() } else { String::new() };
            let former = predecessors.get(service).into_iter().flatten();
            let inherited = former
                .flat_map(|it| &self.former[*it].0.addresses)
                .filter(|(network, address)| {
                    networks.contains(*network) && !taken.contains(*address)
                })
                .map(|(network, address)| (*address, network.clone()))
                .collect();
            let aliases = self.cached_names(service);
            let successor =
                self.renamed.get(&service.group).and_then(|it| it.get(&service.name)).cloned();
            let record = ServiceAddresses { addresses, aliases, inherited, successor, problem };
            records.extend(self.store_txn(service, record, now));
        }

        let removed = self.current.keys().filter(|service| !services.contains_key(*service));
        records.extend(removed.map(|service| self.release_txn(service, now)));
        changes.count = records.len();
        if records.is_empty() {
            records.extend(self.former.iter().filter_map(|(service, (_, revision))| {
                let key = FORMER_SERVICE_ADDRESSES.key(service);
                let is_expired = is_older(service, RESERVATION_PERIOD);
                is_expired.then(|| Txn::new().when(key.unchanged(*revision)).then(key.delete()))
            }));
        }

        changes.txns.extend(records.chunks(MAX_RECORDS_PER_TXN).map(merge_txns));

        // An unreadable record may have addresses in any subnet.
        let may_release = !release.is_empty() && self.unreadable.is_empty();
        changes.txns.extend(may_release.then(|| release_subnets_txn(&release)));
        changes
    }

    /// Returns the transaction that stores an object's addresses, or `None` if they are unchanged.
    /// Addresses that it loses stay reserved for it.
    fn store_txn(
        &self,
        service: &ServiceKey,
        record: ServiceAddresses,
        now: Timestamp,
    ) -> Option<Txn> {
        let (previous, revision) = match self.current.get(service) {
            Some((previous, _)) if *previous == record => return None,
            Some((previous, revision)) => (previous.addresses.clone(), *revision),
            None => (Addresses::new(), 0),
        };
        let key = SERVICE_ADDRESSES.key(service);
        let txn = Txn::new()
            .when(key.unchanged(revision))
            .when(OBJECTS.key(service.object()).exists())
            .then(key.put(&record));
        Some(self.reserve_former(txn, service, previous, &record.addresses, now))
    }

    /// Returns the transaction that removes the record of an object that no longer has virtual
    /// addresses.
    fn release_txn(&self, service: &ServiceKey, now: Timestamp) -> Txn {
        let key = SERVICE_ADDRESSES.key(service);
        let (previous, revision) = self.current.get(service).cloned().unwrap_or_default();
        let txn = Txn::new().when(key.unchanged(revision)).then(key.delete());
        self.reserve_former(txn, service, previous.addresses, &Addresses::new(), now)
    }

    /// Extends a transaction to reserve the addresses that an object loses, so that it can get them
    /// back and no other object does.
    fn reserve_former(
        &self,
        txn: Txn,
        service: &ServiceKey,
        before: Addresses,
        after: &Addresses,
        now: Timestamp,
    ) -> Txn {
        let (existing, revision) = match self.former.get(service) {
            Some((former, revision)) => (former.addresses.clone(), *revision),
            None => (Addresses::new(), 0),
        };
        let mut reserved = existing.clone();
        reserved.extend(before);
        reserved.retain(|network, _| !after.contains_key(network));
        if reserved == existing {
            return txn;
        }
        let key = FORMER_SERVICE_ADDRESSES.key(service);
        let txn = txn.when(key.unchanged(revision));
        if reserved.is_empty() {
            return txn.then(key.delete());
        }
        let aliases = self.current.get(service).map(|it| it.0.aliases.clone()).unwrap_or_default();
        let record = FormerServiceAddresses { addresses: reserved, aliases, since: now };
        txn.then(key.put(&record))
    }
}

fn merge_txns(txns: &[Txn]) -> Txn {
    txns.iter().cloned().fold(Txn::new(), |mut merged, txn| {
        merged.compares.extend(txn.compares);
        merged.then.extend(txn.then);
        merged
    })
}

impl ObjectInfo {
    /// `spec` is `None` if the object is unreadable.
    fn new(spec: Option<Spec>) -> Self {
        let (is_readable, spec) = (spec.is_some(), spec.unwrap_or_default());
        let (is_default_mode, endpoint) = (spec.is_default_mode(), spec.endpoint.clone());
        Self {
            is_readable,
            aliases: spec.aliases.clone(),
            networks: spec.networks(),
            is_default_mode,
            endpoint,
        }
    }
}

fn lease_subnets_txn(subnets: &[SubnetKey]) -> Txn {
    subnets.iter().fold(Txn::new(), |txn, subnet| {
        let (key, value) = (SUBNETS.key(subnet.to_string()), Lease::services().to_json());
        txn.when(key.absent()).then(key.put_raw(value))
    })
}

fn release_subnets_txn(subnets: &[SubnetKey]) -> Txn {
    subnets.iter().fold(Txn::new(), |txn, subnet| {
        let (key, value) = (SUBNETS.key(subnet.to_string()), Lease::services().to_json());
        txn.when(Compare::value(key.as_str(), CmpOp::Equal, value.into_bytes())).then(key.delete())
    })
}

#[cfg(test)]
mod tests;
