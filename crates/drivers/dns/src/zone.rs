//! The cluster's names at one revision, with pre-encoded records. Pure.

mod builder;
mod records;
mod short;
mod table;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

pub use builder::{Port, Protocol, Replica, ZoneBuilder, ZonePart};
use records::Records;
pub(crate) use records::record;
pub(crate) use records::{Node, RrSet};
pub use short::ClientContainer;
use short::Groups;
use table::Table;

use crate::{name, wire::kind};

/// The default domain.
pub const DEFAULT_DOMAIN: &str = "private";

/// The label for names that are found through search domains:
/// `<name>.<group>.<network>.svc.private`.
pub const SVC_LABEL: &str = "svc";

/// The prefix label that selects a single replica of an object: `any.<network>.<group>.<name>`.
pub(crate) const ANY_LABEL: &str = "any";

/// All cluster names at one revision. Built by a [`ZoneBuilder`] and updated part by part.
#[derive(Debug)]
pub struct Zone {
    /// The absolute names of the domain and of the domain under each of the host's search suffixes.
    apexes: Vec<Box<[u8]>>,
    /// The TTL in seconds.
    ttl: u32,
    /// Forward records, by name relative to the domain.
    names: Table,
    /// Reverse records, by absolute name.
    reverse: Table,
    /// The groups that have an object of each name.
    groups: Groups,
    /// The type, class, TTL and data of the SOA record.
    soa: Box<[u8]>,
    revision: u64,
    ready: bool,
    /// Errors for invalid names, by part.
    problems: BTreeMap<Arc<str>, Vec<String>>,
}

/// The result of looking up a name.
pub(crate) enum NameLookup<'z> {
    /// The name is outside the zone.
    OutsideZone,
    /// The name is in the zone, but the cluster state has not been loaded yet.
    NotReady,
    /// The name exists. `apex` is the offset of the zone name within it.
    Node { node: &'z Node, apex: usize },
    /// The name is in the zone but does not exist.
    Missing { apex: usize },
}

impl Zone {
    /// Creates a zone that is not loaded yet. Its names get SERVFAIL, so that clients do not cache
    /// a negative response.
    pub fn unready(domain: &str) -> Result<Self, name::NameError> {
        let mut zone = ZoneBuilder::new(domain)?.build();
        zone.ready = false;
        Ok(zone)
    }

    fn new(apexes: Vec<Box<[u8]>>, ttl: u32) -> Self {
        Self {
            apexes,
            ttl,
            names: Table::new(true),
            reverse: Table::new(false),
            groups: Groups::default(),
            soa: Box::default(),
            revision: 0,
            ready: true,
            problems: BTreeMap::new(),
        }
    }

    /// Replaces the part with this key. A name that occurs in several parts has the records of all
    /// of them.
    pub fn replace_part(&mut self, key: &str, part: ZonePart) {
        let key = Arc::from(key);
        self.names.replace_part(&key, part.names);
        self.reverse.replace_part(&key, part.reverse);
        self.groups.replace_part(&key, part.objects);
        if part.problems.is_empty() {
            self.problems.remove(&key);
        } else {
            self.problems.insert(key, part.problems);
        }
    }

    /// Sets the revision of the cluster state that the zone reflects.
    pub fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
        let apex = self.apexes.first().map(|apex| &**apex).unwrap_or_default();
        // The SOA data: server, mailbox, serial, refresh, retry, expire and negative TTL.
        let mut soa = [b"\x04node", apex, b"\x0ahostmaster", apex].concat();
        for number in [revision as u32, 3600, 600, 86400, self.ttl] {
            soa.extend_from_slice(&number.to_be_bytes());
        }
        self.soa = record(kind::SOA, self.ttl, &soa).into();
        let apex_records = Records {
            soa: Some(soa),
            servers: [[b"\x04node", apex].concat()].into(),
            texts: [format!("revision={revision}")].into(),
            ..Records::default()
        };
        let apex_records = apex_records.encode(self.ttl, apex);
        self.names.replace_part(&Arc::from(""), vec![(Box::default(), apex_records)]);
    }

    /// Returns the revision of the cluster state that the zone reflects.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether the zone has been loaded.
    pub fn is_ready(&self) -> bool {
        self.ready
    }

    /// Returns the number of names, including empty non-terminals.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns whether the zone has no names besides its apex.
    pub fn is_empty(&self) -> bool {
        self.names.len() <= 1
    }

    /// Returns an error message for each invalid name that could not be added.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        self.problems.values().flatten().map(String::as_str)
    }

    pub(crate) fn soa(&self) -> &[u8] {
        &self.soa
    }

    /// Looks up an absolute name in lower case.
    pub(crate) fn find(&self, name: &[u8]) -> NameLookup<'_> {
        for apex in &self.apexes {
            if let Some(at) = name::suffix_at(name, apex) {
                if !self.ready {
                    return NameLookup::NotReady;
                }
                return match self.names.get(&name[..at]) {
                    Some(node) => NameLookup::Node { node, apex: at },
                    None => NameLookup::Missing { apex: at },
                };
            }
        }
        match self.reverse.get(name) {
            // We own only this one name of the reverse zone, so it is its own apex.
            Some(node) => NameLookup::Node { node, apex: 0 },
            None => NameLookup::OutsideZone,
        }
    }
}

/// Returns a container's search domains, most specific first. With them, `name` resolves in the
/// same group and network, and `name.group` in another group.
pub fn search_domains(domain: &str, network: &str, group: &str) -> Vec<String> {
    vec![
        format!("{group}.{network}.{SVC_LABEL}.{domain}"),
        format!("{network}.{SVC_LABEL}.{domain}"),
    ]
}

/// Returns the name for all ready replicas of an object on a network.
pub fn headless_name(domain: &str, network: &str, group: &str, name: &str) -> String {
    format!("{network}.{group}.{name}.{domain}")
}

/// Returns the name of one replica on a network, given its generated name
/// (`<group>-<name>-<index>`).
pub fn replica_name(domain: &str, network: &str, replica: &str) -> String {
    format!("{network}.{replica}.{domain}")
}
