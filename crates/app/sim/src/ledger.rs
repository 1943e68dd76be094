//! Knows every write to the database, and checks what each writer finds in its volume.

use std::collections::BTreeMap;

use crate::{
    check::{Check, Failure},
    database::{Blocks, EMPTY, REINITIALIZED},
};

/// How often the data has changed its place or was replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DataCounts {
    /// Moves that have switched.
    pub moves: u64,
    /// Complete updates of a standby.
    pub updates: u64,
    /// Failovers to a standby.
    pub failovers: u64,
    /// Restores that have copied everything.
    pub restores: u64,
}

/// How the data has come to another node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Switch {
    Move,
    /// The former node was in this start of smr.
    Failover(u64),
    Restore,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The revision up to which it knows the keyspace.
    pub(crate) revision: u64,
    /// The node that has the data.
    pub(crate) home: Option<u64>,
    /// The write that the data must have.
    pub(crate) latest: u64,
    /// Whether the data may have a later one, because a failover has chosen its moment.
    may_be_later: bool,
    /// The write that a standby must have.
    on_standby: u64,
    last_number: u64,
    /// The nodes whose data a user has given up, each with the last start of smr that need not know.
    abandoned: BTreeMap<u64, u64>,
    pub(crate) counts: DataCounts,
    /// The node whose copy a restore has filled, and with which write.
    pub(crate) filled_copy: Option<(u64, u64)>,
    /// The node whose volume an accident has emptied.
    pub(crate) wiped: Option<u64>,
}

impl Ledger {
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn switched(&mut self, from: u64, to: u64, switch: Switch) {
        match switch {
            Switch::Move => {
                self.counts.moves += 1;
                self.abandoned.remove(&to);
            }
            Switch::Failover(boot) => {
                self.counts.failovers += 1;
                self.abandoned.remove(&to);
                self.abandoned.insert(from, boot);
                self.latest = self.on_standby;
                self.may_be_later = true;
            }
            Switch::Restore => {
                // Data with nothing but backups has no fence, so its node starts it without a quorum.
                self.abandoned.insert(from, u64::MAX);
                // No volume has this write, so nothing may start until the restore is complete.
                self.latest = self.next_number();
                self.may_be_later = false;
            }
        }
    }

    pub(crate) fn updated(&mut self, write: u64) {
        self.counts.updates += 1;
        self.on_standby = write;
    }

    pub(crate) fn restored(&mut self, node: u64, write: u64) {
        if self.home == Some(node) {
            self.counts.restores += 1;
            self.abandoned.remove(&node);
            self.latest = write;
        } else {
            self.filled_copy = Some((node, write));
        }
    }

    /// Lets a container write that was started in the start `boot` of its node's smr.
    pub(crate) fn write(
        &mut self,
        node: u64,
        boot: u64,
        volume: &mut Blocks,
    ) -> Result<(), Failure> {
        let fail = |check, problem: String| {
            Err(Failure { check, message: format!("n{node} writes to {problem}") })
        };
        if self.wiped == Some(node) && [EMPTY, REINITIALIZED].contains(volume) {
            *volume = REINITIALIZED;
            return Ok(());
        }
        let [found, other] = std::mem::replace(volume, [self.next_number(); 2]);
        if found != other {
            return fail(Check::NoHalfCopy, format!("a mixture of the writes {found} and {other}"));
        }
        if self.abandoned.get(&node).is_some_and(|unaware| boot <= *unaware) {
            return Ok(());
        }
        if self.home != Some(node) {
            return fail(
                Check::OneWriter,
                format!("its copy, while the data is on {:?}", self.home),
            );
        }
        if found < self.latest || (found > self.latest && !self.may_be_later) {
            return fail(
                Check::NothingLost,
                format!("data that ends with write {found}, not {}", self.latest),
            );
        }
        self.latest = volume[0];
        self.may_be_later = false;
        Ok(())
    }
}
