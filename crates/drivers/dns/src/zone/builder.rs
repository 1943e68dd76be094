//! Collects the names of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use super::{
    ANY_LABEL, SVC_LABEL, Zone,
    records::{Node, Records},
    short::{ALIAS_GROUP, ObjectName},
};
use crate::name::{self, MAX_NAME_LEN, NameError};

/// The default TTL.
const DEFAULT_TTL: Duration = Duration::from_secs(5);

/// A ready replica on one network.
#[derive(Debug, Clone, Copy)]
pub struct Replica<'a> {
    /// Docker's name of the network: `cluster`, `bridge`, ...
    pub network: &'a str,
    /// Group of the object.
    pub group: &'a str,
    /// Name of the object.
    pub name: &'a str,
    /// Generated name of the replica, `<group>-<name>-<index>`.
    pub replica: &'a str,
    /// The replica's addresses on this network.
    pub addresses: &'a [IpAddr],
    /// The ports that the replica listens on.
    pub ports: &'a [Port],
    /// The revision that the replica runs, served as the TXT record `revision=...`; empty for none.
    pub revision: &'a str,
}

/// A port that containers listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// The port name, if any. The port can always be looked up by number too.
    pub name: Option<String>,
    /// Number inside the container.
    pub number: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

/// Protocol of a port, as in the name of an SRV record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// `_tcp`
    Tcp,
    /// `_udp`
    Udp,
    /// `_sctp`
    Sctp,
}

impl Protocol {
    fn label(self) -> &'static str {
        match self {
            Self::Tcp => "_tcp",
            Self::Udp => "_udp",
            Self::Sctp => "_sctp",
        }
    }
}

/// A set of names that is replaced as a unit in a [`Zone`]; see [`ZoneBuilder::build_part`].
#[derive(Debug, Default)]
pub struct ZonePart {
    pub(super) names: Vec<(Box<[u8]>, Node)>,
    pub(super) reverse: Vec<(Box<[u8]>, Node)>,
    pub(super) objects: Vec<ObjectName>,
    pub(super) problems: Vec<String>,
}

/// A builder that collects names into a [`Zone`]. The order of calls does not matter.
#[derive(Debug)]
pub struct ZoneBuilder {
    domain: String,
    apex: Vec<u8>,
    suffixes: BTreeSet<Vec<u8>>,
    ttl: u32,
    revision: u64,
    names: BTreeMap<Vec<u8>, Records>,
    reverse: BTreeMap<Vec<u8>, Records>,
    objects: BTreeSet<ObjectName>,
    problems: BTreeSet<String>,
}

impl ZoneBuilder {
    /// Creates a builder for a domain, usually [`super::DEFAULT_DOMAIN`].
    pub fn new(domain: &str) -> Result<Self, NameError> {
        let apex = name::absolute(domain)?;
        if apex.len() < 2 {
            return Err(NameError { text: domain.to_owned() });
        }
        Ok(Self {
            domain: domain.trim_end_matches('.').to_ascii_lowercase(),
            apex,
            suffixes: BTreeSet::new(),
            ttl: DEFAULT_TTL.as_secs() as u32,
            revision: 0,
            names: BTreeMap::new(),
            reverse: BTreeMap::new(),
            objects: BTreeSet::new(),
            problems: BTreeSet::new(),
        })
    }

    /// Sets the TTL of positive and negative responses, in whole seconds. The default is 5.
    pub fn ttl(&mut self, ttl: Duration) -> &mut Self {
        self.ttl = u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX).min(i32::MAX as u32);
        self
    }

    /// Sets the revision of the cluster state, which is also the SOA serial.
    pub fn revision(&mut self, revision: u64) -> &mut Self {
        self.revision = revision;
        self
    }

    /// Adds a search domain of the host. Names under `<domain>.<suffix>` are treated as names in
    /// the domain, because resolvers append the suffix.
    pub fn search_suffix(&mut self, suffix: &str) -> &mut Self {
        match name::absolute(&format!("{}.{}", self.domain, suffix.trim_matches('.'))) {
            Ok(wire) if wire != self.apex => drop(self.suffixes.insert(wire)),
            Ok(_) => {}
            Err(error) => self.record_problem(&error),
        }
        self
    }

    /// Adds a ready replica under all its names: its [`own_records`](Self::own_records) and the
    /// [`shared_records`](Self::shared_records) ones.
    pub fn replica(&mut self, replica: &Replica<'_>) -> &mut Self {
        self.own_records(replica).shared_records(replica)
    }

    /// Adds the records that are unique to a ready replica: its own name, its ports and its reverse
    /// names.
    pub fn own_records(&mut self, replica: &Replica<'_>) -> &mut Self {
        if let Some(own) = self.own_path(replica) {
            self.add_replica_to(&own, replica, Some(&own));
            for address in replica.addresses {
                self.add_pointer(*address, &own);
            }
        }
        self
    }

    /// Adds a ready replica to the names that it shares with its object's other replicas: the
    /// headless name, the `svc` name, their `any` names, and ports.
    pub fn shared_records(&mut self, replica: &Replica<'_>) -> &mut Self {
        let own = self.own_path(replica);
        for path in
            self.shared_paths(replica.network, replica.group, replica.name).into_iter().flatten()
        {
            self.add_replica_to(&path, replica, own.as_deref());
            if let Some(any_name) = self.any_path(&path) {
                let records = self.names.entry(any_name).or_default();
                add_addresses(records, replica.addresses);
            }
        }
        self
    }

    /// Adds a running replica to the short name `tasks.<name>`. Without any, that name has the
    /// addresses of the headless name.
    pub fn task(&mut self, network: &str, group: &str, name: &str, address: IpAddr) -> &mut Self {
        let path = format!("_tasks.{network}.{group}.{name}");
        self.edit_records(&path, |it| add_addresses(it, &[address]));
        self
    }

    /// Adds an object's names on a network without addresses, so that they exist even if no replica
    /// is ready.
    pub fn headless(&mut self, network: &str, group: &str, name: &str) -> &mut Self {
        for path in self.shared_paths(network, group, name).into_iter().flatten() {
            self.any_path(&path);
        }
        self
    }

    /// Sets an object's virtual address on a network, which replaces the replica addresses at its
    /// `svc` names. `names` holds the object's name, which the reverse record points to, followed
    /// by its aliases.
    pub fn service_address(
        &mut self,
        network: &str,
        group: &str,
        names: &[&str],
        address: Ipv4Addr,
    ) -> &mut Self {
        for (index, name) in names.iter().enumerate() {
            let [_, svc_path] = self.shared_paths(network, group, name);
            let Some(svc_path) = svc_path else { continue };
            self.names.entry(svc_path.clone()).or_default().service_addresses.insert(address);
            if index == 0 {
                self.add_pointer(address.into(), &svc_path);
            }
        }
        self
    }

    /// Adds addresses to a short name that all containers on a network can use. Without addresses
    /// the name still exists.
    pub fn network_alias(&mut self, network: &str, alias: &str, addresses: &[IpAddr]) -> &mut Self {
        if let Ok(name) = name::labels(alias) {
            self.objects.insert(ObjectName { name: name.into(), group: ALIAS_GROUP.into() });
        }
        self.edit_records(&format!("{alias}._alias.{network}.{SVC_LABEL}"), |it| {
            add_addresses(it, addresses)
        });
        // For clients that use search domains. A dotted name there would be `<object>.<group>`.
        if !alias.contains('.') {
            self.edit_records(&format!("{alias}.{network}.{SVC_LABEL}"), |it| {
                add_addresses(it, addresses)
            });
        }
        self
    }

    /// Adds this node as `node.<domain>`.
    pub fn local_node(&mut self, addresses: &[IpAddr]) -> &mut Self {
        self.edit_records("node", |records| add_addresses(records, addresses));
        self
    }

    /// Adds a cluster node as `<name>.node.<domain>`.
    pub fn node(&mut self, name: &str, addresses: &[IpAddr]) -> &mut Self {
        let path = self.edit_records(&format!("{name}.node"), |it| add_addresses(it, addresses));
        if let Some(path) = path {
            for address in addresses {
                self.add_pointer(*address, &path);
            }
        }
        self
    }

    /// Builds the zone, with all names in one part.
    pub fn build(&self) -> Zone {
        let apexes = std::iter::once(&self.apex).chain(&self.suffixes);
        let mut zone = Zone::new(apexes.map(|it| it.as_slice().into()).collect(), self.ttl);
        zone.replace_part("all", self.build_part());
        zone.set_revision(self.revision);
        zone
    }

    /// Builds the names as a separately replaceable part of a zone with the same domain.
    pub fn build_part(&self) -> ZonePart {
        let encoded = |names: &BTreeMap<Vec<u8>, Records>| {
            let entries = names.iter();
            entries
                .map(|(path, it)| (path.as_slice().into(), it.encode(self.ttl, &self.apex)))
                .collect()
        };
        ZonePart {
            names: encoded(&self.names),
            reverse: encoded(&self.reverse),
            objects: self.objects.iter().cloned().collect(),
            problems: self.problems.iter().cloned().collect(),
        }
    }

    /// Returns the path of a replica's own name.
    fn own_path(&mut self, replica: &Replica<'_>) -> Option<Vec<u8>> {
        self.encode_path(&format!("{}.{}", replica.network, replica.replica))
    }

    /// Creates the headless and `svc` names and returns their paths.
    fn shared_paths(&mut self, network: &str, group: &str, name: &str) -> [Option<Vec<u8>>; 2] {
        if let (Ok(name), Ok(group)) = (name::labels(name), name::labels(group)) {
            self.objects.insert(ObjectName { name: name.into(), group: group.into() });
        }
        [format!("{network}.{group}.{name}"), format!("{name}.{group}.{network}.{SVC_LABEL}")]
            .map(|text| self.edit_records(&text, |_| {}))
    }

    /// Creates the `any` name for `path` and returns its path, or `None` if it would be too long.
    fn any_path(&mut self, path: &[u8]) -> Option<Vec<u8>> {
        let any = [&[ANY_LABEL.len() as u8], ANY_LABEL.as_bytes(), path].concat();
        if any.len() + self.apex.len() > MAX_NAME_LEN {
            return None;
        }
        self.names.entry(any.clone()).or_default().pick_one = true;
        Some(any)
    }

    /// Adds a replica to a name: addresses, revision, ports. `target` is the replica's own name.
    fn add_replica_to(&mut self, path: &[u8], replica: &Replica<'_>, target: Option<&[u8]>) {
        let records = self.names.entry(path.to_vec()).or_default();
        add_addresses(records, replica.addresses);
        if !replica.revision.is_empty() {
            records.texts.insert(format!("revision={}", replica.revision));
        }
        let Some(target) = target else { return };
        for port in replica.ports {
            let number = port.number.to_string();
            for label in port.name.as_deref().into_iter().chain([number.as_str()]) {
                let prefix = format!("_{label}.{}", port.protocol.label());
                match name::labels(&prefix) {
                    Ok(prefix) if prefix.len() + path.len() + self.apex.len() <= MAX_NAME_LEN => {
                        let service = self.names.entry([&prefix, path].concat()).or_default();
                        let target = (port.number, target.to_vec());
                        let addresses = replica.addresses.iter().map(IpAddr::to_canonical);
                        service.services.entry(target).or_default().extend(addresses);
                    }
                    Ok(_) => self.record_problem(&NameError { text: prefix }),
                    Err(error) => self.record_problem(&error),
                }
            }
        }
    }

    /// Creates a name under the domain, modifies its records and returns its path.
    fn edit_records(&mut self, text: &str, change: impl FnOnce(&mut Records)) -> Option<Vec<u8>> {
        let path = self.encode_path(text)?;
        change(self.names.entry(path.clone()).or_default());
        Some(path)
    }

    /// Encodes a name relative to the domain. Records a problem and returns `None` if it is
    /// invalid.
    fn encode_path(&mut self, text: &str) -> Option<Vec<u8>> {
        match name::labels(text) {
            Ok(path) if !path.is_empty() && path.len() + self.apex.len() <= MAX_NAME_LEN => {
                Some(path)
            }
            Ok(_) => {
                self.record_problem(&NameError { text: format!("{text}.{}", self.domain) });
                None
            }
            Err(error) => {
                self.record_problem(&error);
                None
            }
        }
    }

    fn add_pointer(&mut self, address: IpAddr, path: &[u8]) {
        let records = self.reverse.entry(name::reverse(address)).or_default();
        records.pointers.insert([path, &self.apex].concat());
    }

    fn record_problem(&mut self, error: &NameError) {
        self.problems.insert(error.to_string());
    }
}

fn add_addresses(records: &mut Records, addresses: &[IpAddr]) {
    for address in addresses {
        match address.to_canonical() {
            IpAddr::V4(v4) => drop(records.v4.insert(v4)),
            IpAddr::V6(v6) => drop(records.v6.insert(v6)),
        }
    }
}
