//! Local port redirects. They make a server on another port reachable at its well-known port, which
//! stays free for programs that bind it on all addresses.
//!
//! The rules are in a separate table that is removed when the process exits, so that traffic is not
//! redirected to a closed port.

use std::{collections::BTreeSet, fmt, net::Ipv4Addr};

use ipnet::IpNet;

use crate::{
    HostError, Protocol,
    firewall::nft_error,
    netlink::Netlink,
    nft::{self, Chain, Change, Expressions, Family, Hook, Side},
};

/// Just before `dstnat`, where Docker translates published ports: the first NAT decision for a
/// connection is final.
const PRIORITY: i32 = -101;

const CHAINS: [Chain; 2] = [
    Chain { name: "prerouting", kind: "nat", hook: Hook::Prerouting, priority: PRIORITY },
    Chain { name: "output", kind: "nat", hook: Hook::Output, priority: PRIORITY },
];

/// A redirect from one port to another on an address of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Redirect {
    /// The address.
    pub to: Ipv4Addr,
    /// The protocol of both ports.
    pub protocol: Protocol,
    /// The port that clients connect to.
    pub port: u16,
    /// The port that the server listens on.
    pub target_port: u16,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { to, protocol, port, target_port } = self;
        write!(f, "{to} {} {port} is answered at {target_port}", protocol.name())
    }
}

impl Redirect {
    fn rule(&self) -> Expressions {
        Expressions::new()
            .within(Side::To, IpNet::V4(self.to.into()))
            .port(self.protocol.number(), self.port)
            .redirect_to(self.target_port)
    }
}

fn table(tag: &str) -> String {
    format!("{tag}-redirect")
}

/// Deletes the table that a killed process left behind on a kernel without table ownership.
pub(crate) fn remove_leftover(tag: &str) -> Result<(), HostError> {
    let mut socket =
        Netlink::netfilter().map_err(|source| HostError::Open { family: "netfilter", source })?;
    let table = table(tag);
    let tables = nft::tables(&mut socket, Family::Inet);
    if tables.is_ok_and(|tables| tables.contains(&table)) {
        // This fails while the table has a live owner, which deletes it on exit.
        let _ = nft::commit(&mut socket, vec![nft::delete_table(Family::Inet, &table)]);
    }
    Ok(())
}

/// The redirects of one process. They are removed when this value is dropped or the process exits.
#[derive(Debug)]
pub struct Redirects {
    table: String,
    installed: BTreeSet<Redirect>,
    /// The socket that owns the table; closing it deletes the table.
    socket: Option<Netlink>,
}

impl Redirects {
    /// Creates an empty set of redirects. `tag` is the prefix of the table name.
    pub fn new(tag: &str) -> Self {
        Self { table: table(tag), installed: BTreeSet::new(), socket: None }
    }

    /// Installs exactly these redirects, all or none, and recreates any that another program
    /// removed.
    ///
    /// # Errors
    /// If the kernel rejects the rules. No redirects remain in that case.
    pub fn ensure(&mut self, wanted: &BTreeSet<Redirect>) -> Result<(), HostError> {
        if self.installed == *wanted && (wanted.is_empty() || self.is_installed()) {
            return Ok(());
        }
        self.remove();
        if wanted.is_empty() {
            return Ok(());
        }
        let mut socket = Netlink::netfilter()
            .map_err(|source| HostError::Open { family: "netfilter", source })?;
        // Table ownership requires Linux 5.12.
        let result = nft::commit(&mut socket, self.changes(wanted, true))
            .or_else(|_| nft::commit(&mut socket, self.changes(wanted, false)));
        result.map_err(|(step, source)| {
            nft_error(&format!("create table `inet {}` (step {step})", self.table), source)
        })?;
        self.socket = Some(socket);
        self.installed.clone_from(wanted);
        Ok(())
    }

    fn changes(&self, wanted: &BTreeSet<Redirect>, owned: bool) -> Vec<Change> {
        let table = self.table.as_str();
        let fresh = if owned { nft::add_owned_table } else { nft::add_table };
        // A killed process may have left an unowned table. Deleting a missing table fails, so
        // create it first.
        let mut changes = vec![
            nft::add_table(Family::Inet, table),
            nft::delete_table(Family::Inet, table),
            fresh(Family::Inet, table),
        ];
        changes.extend(CHAINS.iter().map(|chain| nft::add_chain(Family::Inet, table, chain)));
        for chain in &CHAINS {
            let rule = |it: &Redirect| {
                nft::append_rule(Family::Inet, table, chain.name, it.rule(), &it.to_string())
            };
            changes.extend(wanted.iter().map(rule));
        }
        changes
    }

    fn is_installed(&mut self) -> bool {
        let Some(socket) = &mut self.socket else { return false };
        let rules = nft::rules(socket, Family::Inet, &self.table, None);
        rules.is_ok_and(|rules| rules.len() == CHAINS.len() * self.installed.len())
    }

    fn remove(&mut self) {
        self.installed.clear();
        if let Some(mut socket) = self.socket.take() {
            // The table may already be gone, and an owned table is deleted with the socket anyway.
            let _ = nft::commit(&mut socket, vec![nft::delete_table(Family::Inet, &self.table)]);
        }
    }
}

impl Drop for Redirects {
    fn drop(&mut self) {
        self.remove();
    }
}
