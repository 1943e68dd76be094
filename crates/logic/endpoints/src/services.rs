//! The leader's allocation of virtual addresses to objects.
//!
//! Whether an object has virtual addresses is decided when it is created and whenever `endpoint` is
//! set, and is stored in a record next to the object. This module fills in the addresses. It also
//! repairs what members of an older version leave behind: an `endpoint` that they ignored, or the
//! record of an object that they removed.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_mesh::{
    Addresses, FormerAddresses, Lease, Leases, NetworkConfig, Pools, Service, ServicePlan,
    ServiceView, SubnetKey, allocate_addresses,
};
use smr_model::{
    Feature, FormerServiceAddresses, Kind, ServiceAddresses, Support, keyspace, spec::OVERLAY,
};
use smr_state::{Cache, CmpOp, Compare, Event, EventKind, KeyValue, Op, Revision, Txn};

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
    objects: BTreeMap<Service, ObjectInfo>,
    /// Isolated networks.
    isolated: BTreeSet<String>,
    current: BTreeMap<Service, (ServiceAddresses, Revision)>,
    former: BTreeMap<Service, (FormerServiceAddresses, Revision)>,
    support: Support,
    revision: Revision,
    has_changed: bool,
}

/// The fields of an object that affect its addresses.
#[derive(Debug, PartialEq, Eq)]
struct ObjectInfo {
    /// The object's key in the keyspace.
    key: String,
    networks: BTreeSet<String>,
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
        "/coreos.com/network/",
        keyspace::NODES,
        keyspace::OBJECTS,
        keyspace::FORMER_SERVICE_ADDRESSES,
        keyspace::SERVICE_ADDRESSES,
    ];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        *self = Self { revision, has_changed: true, ..Self::default() };
        for kv in kvs {
            self.put(kv);
        }
    }

    fn apply(&mut self, revision: Revision, events: &[Event]) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        for event in events {
            match event.kind {
                EventKind::Put => self.put(&event.kv),
                EventKind::Delete => self.delete(&event.kv.key),
            }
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

    fn put(&mut self, kv: &KeyValue) {
        let changed = if let Some(object) = keyspace::parse_object(&kv.key) {
            let read = || serde_json::from_slice::<Object>(&kv.value).unwrap_or_default();
            match object.kind {
                Kind::Containers => {
                    let known = ObjectInfo::new(kv.key.clone(), read().definition.spec);
                    let service = (object.group, object.name);
                    let changed = self.objects.get(&service) != Some(&known);
                    self.objects.insert(service, known);
                    changed
                }
                Kind::Network if object.name != CLUSTER => {
                    if read().definition.spec.driver == OVERLAY {
                        self.isolated.insert(object.name);
                    } else {
                        self.isolated.remove(&object.name);
                    }
                    true
                }
                _ => false,
            }
        } else if let Some(service) = keyspace::parse_service_addresses(&kv.key) {
            let record = serde_json::from_slice(&kv.value).unwrap_or_default();
            self.current.insert(service, (record, kv.mod_revision));
            true
        } else if let Some(service) = keyspace::parse_former_service_addresses(&kv.key) {
            // Treat an unreadable record as expired.
            let record = serde_json::from_slice(&kv.value).unwrap_or(FormerServiceAddresses {
                addresses: Addresses::new(),
                since: Timestamp::UNIX_EPOCH,
            });
            self.former.insert(service, (record, kv.mod_revision));
            true
        } else if let Some(node) = keyspace::parse_node(&kv.key) {
            self.support.set(node, Some(serde_json::from_slice(&kv.value).unwrap_or_default()))
        } else {
            kv.key.starts_with(Self::PREFIXES[0])
        };
        self.has_changed |= changed;
    }

    fn delete(&mut self, key: &str) {
        let changed = if let Some(object) = keyspace::parse_object(key) {
            match object.kind {
                Kind::Containers => self.objects.remove(&(object.group, object.name)).is_some(),
                Kind::Network => self.isolated.remove(&object.name),
                _ => false,
            }
        } else if let Some(service) = keyspace::parse_service_addresses(key) {
            self.current.remove(&service).is_some()
        } else if let Some(service) = keyspace::parse_former_service_addresses(key) {
            self.former.remove(&service).is_some()
        } else if let Some(node) = keyspace::parse_node(key) {
            self.support.set(node, None)
        } else {
            key.starts_with(Self::PREFIXES[0])
        };
        self.has_changed |= changed;
    }

    /// Returns the objects that should have virtual addresses, each with its networks.
    fn wanted(&self) -> BTreeMap<Service, BTreeSet<String>> {
        let is_supported = self.support.require(Feature::ServiceAddresses).is_ok();
        let needs_vip = |service: &Service, object: &ObjectInfo| match object.endpoint.as_str() {
            "dns" => false,
            "vip" if is_supported => true,
            _ => self.current.contains_key(service),
        };
        let objects = self.objects.iter().filter(|(service, object)| needs_vip(service, object));
        objects.map(|(service, object)| (service.clone(), self.networks(object))).collect()
    }

    /// Returns the networks of an object's containers.
    fn networks(&self, object: &ObjectInfo) -> BTreeSet<String> {
        let mut networks = object.networks.clone();
        if object.is_default_mode && networks.iter().any(|name| self.isolated.contains(name)) {
            networks.retain(|name| name != "bridge");
        }
        networks
    }

    /// Returns the transactions that bring the stored addresses up to date.
    pub fn decide(&self, range: &AddressRange<'_>, now: Timestamp) -> ServiceChanges {
        let services = self.wanted();
        let age = |since: Timestamp| now.duration_since(since);
        let plan = range.config.map(|config| {
            let present = self.current.iter();
            let present = present.map(|(service, (it, _))| (service.clone(), it.addresses.clone()));
            let former = self.former.iter().map(|(service, (it, _))| {
                let (addresses, is_old) = (it.addresses.clone(), age(it.since) >= REUSE_AFTER);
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
        for (service, networks) in &services {
            let addresses = addresses.remove(service).unwrap_or_default();
            let is_incomplete = networks.iter().any(|name| !addresses.contains_key(name));
            let problem = if is_incomplete { problem.clone() } else { String::new() };
            records.extend(self.store_txn(service, ServiceAddresses { addresses, problem }, now));
        }
        let removed = self.current.keys().filter(|service| !services.contains_key(*service));
        records.extend(removed.map(|service| self.release_txn(service, now)));
        changes.count = records.len();
        if records.is_empty() {
            records.extend(self.former.iter().filter_map(|(service, (former, revision))| {
                let key = keyspace::former_service_addresses(&service.0, &service.1);
                let is_expired = age(former.since) >= RESERVATION_PERIOD;
                is_expired
                    .then(|| Txn::new().when(unchanged(&key, *revision)).then(Op::delete(key)))
            }));
        }
        changes.txns.extend(records.chunks(MAX_RECORDS_PER_TXN).map(|chunk| {
            chunk.iter().cloned().fold(Txn::new(), |mut merged, txn| {
                merged.compares.extend(txn.compares);
                merged.then.extend(txn.then);
                merged
            })
        }));
        changes.txns.extend((!release.is_empty()).then(|| release_subnets_txn(&release)));
        changes
    }

    /// Returns the transaction that stores an object's addresses, or `None` if they are unchanged.
    /// Addresses that it loses stay reserved for it.
    fn store_txn(
        &self,
        service: &Service,
        record: ServiceAddresses,
        now: Timestamp,
    ) -> Option<Txn> {
        let (previous, revision) = match self.current.get(service) {
            Some((previous, _)) if *previous == record => return None,
            Some((previous, revision)) => (previous.addresses.clone(), *revision),
            None => (Addresses::new(), 0),
        };
        let key = keyspace::service_addresses(&service.0, &service.1);
        let txn = Txn::new()
            .when(unchanged(&key, revision))
            .when(Compare::exists(self.objects.get(service)?.key.clone()))
            .then(Op::put(key, encode(&record)));
        Some(self.reserve_former(txn, service, previous, &record.addresses, now))
    }

    /// Returns the transaction that removes the record of an object that no longer has virtual
    /// addresses.
    fn release_txn(&self, service: &Service, now: Timestamp) -> Txn {
        let key = keyspace::service_addresses(&service.0, &service.1);
        let (previous, revision) = self.current.get(service).cloned().unwrap_or_default();
        let txn = Txn::new().when(unchanged(&key, revision)).then(Op::delete(key));
        self.reserve_former(txn, service, previous.addresses, &Addresses::new(), now)
    }

    /// Extends a transaction to reserve the addresses that an object loses, so that it can get them
    /// back and no other object does.
    fn reserve_former(
        &self,
        txn: Txn,
        service: &Service,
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
        let key = keyspace::former_service_addresses(&service.0, &service.1);
        let txn = txn.when(unchanged(&key, revision));
        if reserved.is_empty() {
            return txn.then(Op::delete(key));
        }
        let record = FormerServiceAddresses { addresses: reserved, since: now };
        txn.then(Op::put(key, encode(&record)))
    }
}

impl ObjectInfo {
    fn new(key: String, spec: Spec) -> Self {
        let (is_default_mode, endpoint) = (spec.is_default_mode(), spec.endpoint.clone());
        Self { key, networks: spec.networks(), is_default_mode, endpoint }
    }
}

fn unchanged(key: &str, revision: Revision) -> Compare {
    Compare::mod_revision(key, CmpOp::Equal, revision)
}

fn encode(record: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record always serializes to JSON")
}

fn lease_subnets_txn(subnets: &[SubnetKey]) -> Txn {
    subnets.iter().fold(Txn::new(), |txn, subnet| {
        let value = Lease::services().to_json().into_bytes();
        txn.when(Compare::absent(subnet.key())).then(Op::put(subnet.key(), value))
    })
}

fn release_subnets_txn(subnets: &[SubnetKey]) -> Txn {
    subnets.iter().fold(Txn::new(), |txn, subnet| {
        let value = Lease::services().to_json().into_bytes();
        txn.when(Compare::value(subnet.key(), CmpOp::Equal, value)).then(Op::delete(subnet.key()))
    })
}

#[cfg(test)]
mod tests;
