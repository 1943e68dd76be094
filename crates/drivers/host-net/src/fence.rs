//! Keeps clients from a primary while this process is away.
//!
//! The userspace overlay ends with the process, so the other members elect a new primary. The old one would
//! still accept the writes of clients on its own host, and discard them later. One table therefore drops the
//! packets to it that lack a mark, and a second one, which ends with the process, sets that mark. Clients
//! retransmit, so their connections survive a restart.

use std::{collections::BTreeSet, net::Ipv4Addr};

use crate::{
    HostError, firewall,
    nft::{self, Chain, Expressions, Family, Hook, MembersKind, NamedSet, Ruleset, Value},
    owned_table::{OwnedTable, remove_leftovers},
};

/// The bit of the packet mark that passes the fence.
const PASS_MARK: u32 = 0x0400_0000;

/// This hook sees forwarded packets and those of the host, both after their translation.
const PASS_CHAIN: Chain =
    Chain { name: "postrouting", kind: "filter", hook: Hook::Postrouting, priority: 0 };
const FENCE_CHAIN: Chain = Chain { priority: 1, ..PASS_CHAIN };

const PRIMARIES: NamedSet = NamedSet::new("primaries", 1, MembersKind::Addresses);

fn fence_table(tag: &str) -> String {
    format!("{tag}-fence")
}

fn pass_table(tag: &str) -> String {
    format!("{tag}-pass")
}

fn ruleset(
    primaries: &BTreeSet<Ipv4Addr>,
    rule: fn(Expressions) -> Expressions,
    comment: &str,
) -> Ruleset {
    let elements = primaries.iter().map(|it| (it.octets().to_vec(), Value::Present)).collect();
    let mut table = Ruleset { sets: vec![(PRIMARIES, elements)], ..Ruleset::default() };
    table.push(PASS_CHAIN.name, rule(Expressions::new().destination_in(&PRIMARIES)), comment);
    table
}

/// The primary's own connections go on, such as the one that renews its lock.
fn fence_rules(primaries: &BTreeSet<Ipv4Addr>) -> Ruleset {
    let rule = |packets: Expressions| packets.request().without_packet_mark(PASS_MARK).drop();
    ruleset(primaries, rule, "the node is away: another member may be elected")
}

fn pass_rules(primaries: &BTreeSet<Ipv4Addr>) -> Ruleset {
    ruleset(primaries, |packets| packets.set_packet_mark(PASS_MARK), "the node runs")
}

/// Deletes the tables that an earlier process left behind.
pub(crate) fn remove(tag: &str) -> Result<(), HostError> {
    remove_leftovers(&[fence_table(tag), pass_table(tag)])
}

/// The fence around this host's primaries. It closes when this value is dropped, or the process exits.
#[derive(Debug)]
pub struct Fence {
    tag: String,
    /// `None` initially and after an error.
    primaries: Option<BTreeSet<Ipv4Addr>>,
    pass: Option<OwnedTable>,
}

impl Fence {
    /// Changes nothing yet. `tag` is the prefix of the table names.
    pub fn new(tag: &str) -> Self {
        Self { tag: tag.to_owned(), primaries: None, pass: None }
    }

    /// Returns whether clients are held, as they are after an earlier process has had a primary.
    pub fn is_closed(&self) -> bool {
        let tables =
            firewall::open().ok().and_then(|mut it| nft::tables(&mut it, Family::Inet).ok());
        self.pass.is_none() && tables.is_some_and(|it| it.contains(&fence_table(&self.tag)))
    }

    /// Opens the fence, and prepares it to close around exactly these addresses.
    ///
    /// # Errors
    /// If the kernel rejects the rules. No client is held in that case.
    pub fn ensure(&mut self, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), HostError> {
        let (table, rules) = (fence_table(&self.tag), fence_rules(wanted));
        let is_intact =
            |pass: &mut OwnedTable| rules.is_intact(&mut pass.socket, &table).unwrap_or(false);
        if self.primaries.as_ref() == Some(wanted) && self.pass.as_mut().is_none_or(is_intact) {
            return Ok(());
        }

        // The fence goes first and comes last, so that it never stands without its pass.
        self.primaries = None;
        remove(&self.tag)?;
        self.pass = None;

        if !wanted.is_empty() {
            let name = pass_table(&self.tag);
            let contents = || pass_rules(wanted).contents(&name, &[PASS_CHAIN]);
            let mut pass = OwnedTable::create(name.clone(), contents)?;

            let changes = rules.replace_all(&table, &[FENCE_CHAIN]);
            firewall::commit(&mut pass.socket, &format!("create table `inet {table}`"), changes)?;
            self.pass = Some(pass);
        }
        self.primaries = Some(wanted.clone());
        Ok(())
    }
}
