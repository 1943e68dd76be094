//! Keeps clients from a primary while this process is away.
//!
//! The userspace overlay stops with the process, so the other members elect a new primary. The old one would
//! still accept the writes of clients on its own host, and discard them later. One table therefore drops the
//! packets to it that lack a mark, and the [pass] sets that mark. Clients retransmit, so their connections
//! survive a restart.

mod pass;

use std::{collections::BTreeSet, net::Ipv4Addr};

use self::pass::Pass;
use crate::{
    HostError, firewall,
    nft::{self, Chain, Expressions, Family, MembersKind, NamedSet, Ruleset, Value},
    owned_table::remove_leftovers,
};

const CHAIN: Chain = Chain { priority: pass::MARK_CHAIN.priority + 1, ..pass::MARK_CHAIN };
const PRIMARIES: NamedSet = NamedSet::new("primaries", 1, MembersKind::Addresses);

fn table(tag: &str) -> String {
    format!("{tag}-fence")
}

/// The primary's own connections go on, such as the one that renews its lock.
fn rules(primaries: &BTreeSet<Ipv4Addr>) -> Ruleset {
    let elements = primaries.iter().map(|it| (it.octets().to_vec(), Value::Present)).collect();
    let mut table = Ruleset { sets: vec![(PRIMARIES, elements)], ..Ruleset::default() };

    let requests = Expressions::new().destination_in(&PRIMARIES).request();
    let rule = requests.without_packet_mark(pass::MARK).drop();
    table.push(CHAIN.name, rule, "the node is away: another member may be elected");
    table
}

/// Deletes the tables that an earlier process left behind.
pub(crate) fn remove(tag: &str) -> Result<(), HostError> {
    remove_leftovers(&[table(tag), pass::table(tag)])
}

/// The fence around this host's primaries. It closes when this value is dropped, and when the process
/// exits or hangs.
#[derive(Debug)]
pub struct Fence {
    tag: String,
    /// `None` initially and after an error.
    primaries: Option<BTreeSet<Ipv4Addr>>,
    pass: Option<Pass>,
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
        self.pass.as_ref().is_none_or(Pass::has_expired)
            && tables.is_some_and(|it| it.contains(&table(&self.tag)))
    }

    /// Returns whether it has closed because this process hung. Only a new `Fence` opens it again.
    pub fn has_expired(&self) -> bool {
        self.pass.as_ref().is_some_and(Pass::has_expired)
    }

    /// Waits until [`has_expired`](Self::has_expired) holds.
    pub async fn expiry(&self) {
        match &self.pass {
            Some(pass) => pass.expiry().await,
            None => std::future::pending().await,
        }
    }

    /// Opens the fence, and prepares it to close around exactly these addresses. Needs a runtime.
    ///
    /// # Errors
    /// If the kernel rejects the rules. No client is held in that case.
    pub fn ensure(&mut self, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), HostError> {
        let (table, rules) = (table(&self.tag), rules(wanted));
        let is_intact = |pass: &mut Pass| rules.is_intact(pass.socket(), &table).unwrap_or(false);
        if self.has_expired()
            || self.primaries.as_ref() == Some(wanted) && self.pass.as_mut().is_none_or(is_intact)
        {
            return Ok(());
        }

        // The fence goes first and comes last, so that it never stands without its pass.
        self.primaries = None;
        remove(&self.tag)?;
        self.pass = None;

        if !wanted.is_empty() {
            let mut pass = Pass::issue(&self.tag, wanted)?;
            let changes = rules.replace_all(&table, &[CHAIN]);
            firewall::commit(pass.socket(), &format!("create table `inet {table}`"), changes)?;
            self.pass = Some(pass);
        }
        self.primaries = Some(wanted.clone());
        Ok(())
    }
}
