//! Local port redirects. They make a server on another port reachable at its well-known port, which
//! stays free for programs that bind it on all addresses.
//!
//! The redirects are in a table that is removed when the process exits, so that traffic is not
//! redirected to a closed port. A refused DNS client would turn to its next server at once, which
//! denies that cluster names exist. So a second table stays, and drops new packets for a while:
//! clients retry and reach the next process. Its timer starts with the first packet that is not
//! redirected, because a process that crashes cannot start one. After that, clients go to the
//! [`Fallback`].

use std::{
    collections::BTreeSet,
    fmt, io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
};

use ipnet::IpNet;

use crate::{
    HostError, Protocol,
    conntrack::{Connections, Filter},
    nft::{
        self, Chain, Change, Elements, Expressions, Family, Hook, MembersKind, NamedSet, Ruleset,
        Side, Value,
    },
    owned_table::{OwnedTable, remove_leftovers},
    services::NO_REPLICA_GRACE,
};

/// The first NAT decision for a connection is final, so both tables come before our published ports
/// (-102) and Docker's (-100).
const CHAINS: [Chain; 2] = nat_chains(-104);
const RESTART_CHAINS: [Chain; 2] = nat_chains(-103);

/// The addresses that have had a client since the process exited.
const SEEN: NamedSet = NamedSet::new("seen", 1, MembersKind::Dynamic);
/// Those of them whose clients are still made to wait.
const WAITING: NamedSet = NamedSet::new("waiting", 2, MembersKind::Dynamic);
/// The clients that must not reach the fallback.
const EXCLUDED: NamedSet = NamedSet::new("excluded", 3, MembersKind::Addresses);

const fn nat_chains(priority: i32) -> [Chain; 2] {
    [
        Chain { name: "prerouting", kind: "nat", hook: Hook::Prerouting, priority },
        Chain { name: "output", kind: "nat", hook: Hook::Output, priority },
    ]
}

/// A redirect from a port to a server on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Redirect {
    /// The address that clients connect to.
    pub to: Ipv4Addr,
    /// The protocol of both ports.
    pub protocol: Protocol,
    /// The port that clients connect to.
    pub port: u16,
    /// Where the server listens.
    pub target: SocketAddrV4,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { to, protocol, port, target } = self;
        write!(f, "{to} {} {port} is answered at {target}", protocol.name())
    }
}

impl Redirect {
    /// Matches the packets to redirect.
    fn packets(&self) -> Expressions {
        Expressions::new()
            .within(Side::To, IpNet::V4(self.to.into()))
            .port(self.protocol.number(), self.port)
    }
}

/// The server for containers while the process stays away. Refusing them is no substitute: the kernel
/// sends a client only one ICMP error per second, and its other queries would time out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fallback {
    /// Its address.
    pub server: Ipv4Addr,
    /// The clients that must not reach it.
    pub excluded: BTreeSet<Ipv4Addr>,
}

fn table(tag: &str) -> String {
    format!("{tag}-redirect")
}

fn restart_table(tag: &str) -> String {
    format!("{tag}-restart")
}

/// Returns the table that makes clients wait once the redirects are gone.
fn restart_rules(redirects: &BTreeSet<Redirect>, fallback: Option<&Fallback>) -> Ruleset {
    const COMMENT: &str = "the node is restarting: clients try again";
    let excluded = fallback.into_iter().flat_map(|it| &it.excluded);
    let excluded: Elements = excluded.map(|it| (it.octets().to_vec(), Value::Present)).collect();
    let sets = vec![(SEEN, Elements::new()), (WAITING, Elements::new()), (EXCLUDED, excluded)];
    let mut table = Ruleset { sets, ..Ruleset::default() };
    for chain in &RESTART_CHAINS {
        for redirect in redirects {
            table.push(
                chain.name,
                redirect.packets().jump("wait"),
                &format!("{} is not redirected", redirect.to),
            );
        }
    }
    // NAT chains see packets only while some rule needs connection tracking, as `unsolicited` does.
    let first = Expressions::new().unsolicited().destination_not_in(&SEEN);
    let start = first.add_destination_to(&WAITING, Some(NO_REPLICA_GRACE));
    table.push("wait", start.add_destination_to(&SEEN, None), "the first client starts the timer");
    table.push("wait", Expressions::new().destination_in(&WAITING).drop(), COMMENT);
    if let Some(fallback) = fallback {
        for redirect in redirects {
            let rule = redirect.packets().source_not_in(&EXCLUDED).dnat_to(fallback.server);
            table.push("prerouting", rule, "the node stays away");
        }
    }
    table
}

/// Deletes the UDP flows that began while there were no redirects. A client that keeps its socket
/// would otherwise bypass them for as long as it keeps sending.
fn delete_bypassing_flows(redirects: &BTreeSet<Redirect>) -> io::Result<()> {
    let mut connections = Connections::open()?;
    let mut flows = connections.list(Filter::All)?;
    flows.retain(|flow| {
        flow.protocol == Protocol::Udp.number()
            && redirects.iter().any(|it| {
                flow.address == SocketAddr::from((it.to, it.port))
                    && flow.replica != SocketAddr::V4(it.target)
            })
    });
    connections.delete(&flows)
}

/// Deletes the tables that an earlier process left behind.
pub(crate) fn remove_leftover(tag: &str) -> Result<(), HostError> {
    remove_leftovers(&[table(tag), restart_table(tag)])
}

/// The redirects of one process. When this value is dropped or the process exits, they are removed
/// and their clients are made to wait for up to 10 s.
#[derive(Debug)]
pub struct Redirects {
    tag: String,
    /// `None` initially and after an error.
    installed: Option<BTreeSet<Redirect>>,
    table: Option<OwnedTable>,
    fallback: Option<Fallback>,
}

impl Redirects {
    /// Creates an empty set of redirects. `tag` is the prefix of the table names.
    pub fn new(tag: &str) -> Self {
        Self { tag: tag.to_owned(), installed: None, table: None, fallback: None }
    }

    /// Sets the server for the time after this process.
    pub fn set_fallback(&mut self, fallback: Option<Fallback>) {
        if std::mem::replace(&mut self.fallback, fallback) != self.fallback
            && let Some(installed) = self.installed.clone()
        {
            self.ensure_restart_rules(&installed, false);
        }
    }

    /// Installs exactly these redirects, all or none, and recreates any that another program
    /// removed.
    ///
    /// # Errors
    /// If the kernel rejects the rules. No redirects remain in that case.
    pub fn ensure(&mut self, wanted: &BTreeSet<Redirect>) -> Result<(), HostError> {
        let is_known = self.installed.take().as_ref() == Some(wanted);
        if !wanted.is_empty() {
            let is_current = is_known && self.has_rules(wanted);
            if !is_current && !self.replace_rules(wanted) {
                self.create_table(wanted)?;
            }
            self.ensure_restart_rules(wanted, is_known);
        } else if !is_known {
            self.table = None;
            remove_leftover(&self.tag)?;
        }
        self.installed = Some(wanted.clone());
        Ok(())
    }

    fn rules(&self, wanted: &BTreeSet<Redirect>) -> Vec<Change> {
        let table = table(&self.tag);
        let mut changes = Vec::new();
        for chain in &CHAINS {
            changes.extend(wanted.iter().map(|it| {
                let rule = it.packets().dnat_to_endpoint(it.target);
                nft::append_rule(Family::Inet, &table, chain.name, rule, &it.to_string())
            }));
        }
        changes
    }

    fn has_rules(&mut self, wanted: &BTreeSet<Redirect>) -> bool {
        let Some(OwnedTable { socket, .. }) = &mut self.table else { return false };
        let rules = nft::rules(socket, Family::Inet, &table(&self.tag), None);
        rules.is_ok_and(|rules| rules.len() == CHAINS.len() * wanted.len())
    }

    /// Updates the existing table atomically, so that no client misses a redirect that stays.
    /// Returns whether that succeeded.
    fn replace_rules(&mut self, wanted: &BTreeSet<Redirect>) -> bool {
        let table = table(&self.tag);
        let flushes = CHAINS.iter().map(|chain| nft::flush_chain(Family::Inet, &table, chain.name));
        let changes: Vec<Change> = flushes.chain(self.rules(wanted)).collect();
        self.table.as_mut().is_some_and(|it| nft::commit(&mut it.socket, changes).is_ok())
    }

    fn create_table(&mut self, wanted: &BTreeSet<Redirect>) -> Result<(), HostError> {
        self.table = None;
        let name = table(&self.tag);
        let contents = || {
            let chains = CHAINS.iter().map(|chain| nft::add_chain(Family::Inet, &name, chain));
            chains.chain(self.rules(wanted)).collect()
        };
        self.table = Some(OwnedTable::create(name.clone(), contents)?);

        if let Err(error) = delete_bypassing_flows(wanted) {
            tracing::debug!(%error, "cannot delete the flows that bypass the redirects");
        }
        Ok(())
    }

    /// Writes the table for the next restart, which also resets its timers. The redirects work
    /// without it, so a failure is only logged.
    fn ensure_restart_rules(&mut self, wanted: &BTreeSet<Redirect>, is_known: bool) {
        let Some(OwnedTable { socket, .. }) = &mut self.table else { return };
        let (table, rules) =
            (restart_table(&self.tag), restart_rules(wanted, self.fallback.as_ref()));
        if is_known && rules.is_intact(socket, &table).unwrap_or(false) {
            return;
        }
        if let Err((step, error)) = nft::commit(socket, rules.replace_all(&table, &RESTART_CHAINS))
        {
            tracing::debug!(%error, step, "cannot create table `inet {table}`");
        }
    }
}
