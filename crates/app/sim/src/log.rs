//! Raft log entries and the messages between nodes.

use std::rc::Rc;

use smr_state::{Command, CommandResult};

use crate::{snapshot::Snapshot, voter_config::Config};

/// The proposer of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The node.
    pub(crate) node: u64,
    /// The node's request number.
    pub(crate) request: u64,
    /// The term in which a leader's controller decided; `None` for requests that any node may make.
    pub(crate) term: Option<u64>,
}

/// The content of an entry.
#[derive(Debug, Clone)]
pub(crate) enum Payload {
    /// The first entry of a leader.
    Noop,
    Command(Command),
    Config(Config),
}

/// An entry of the log.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) payload: Payload,
    pub(crate) origin: Option<Origin>,
}

/// A request from a node to the leader.
#[derive(Debug, Clone)]
pub(crate) enum LeaderRequest {
    Propose(Command, Option<u64>),
    /// A request for the commit index.
    ReadIndex,
}

/// The leader's response.
#[derive(Debug, Clone)]
pub(crate) enum LeaderResponse {
    Done {
        index: u64,
        result: CommandResult,
    },
    ReadAt(u64),
    /// The request was definitely not applied.
    Refused(&'static str),
    /// The request may or may not have been applied.
    Unknown,
}

/// A message between nodes.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    PreVote {
        term: u64,
        last: (u64, u64),
    },
    PreVoted {
        term: u64,
        granted: bool,
    },
    Vote {
        term: u64,
        last: (u64, u64),
        by_transfer: bool,
    },
    Voted {
        term: u64,
        granted: bool,
    },
    Append {
        term: u64,
        before: (u64, u64),
        entries: Vec<Rc<Entry>>,
        commit: u64,
        round: u64,
    },
    Appended {
        term: u64,
        matched: Option<u64>,
        hint: u64,
        round: u64,
    },
    Install {
        term: u64,
        snapshot: Rc<Snapshot>,
        round: u64,
    },
    /// Tells the recipient to take over leadership.
    Transfer {
        term: u64,
    },
    Request {
        request: u64,
        ask: LeaderRequest,
    },
    Response {
        request: u64,
        answer: LeaderResponse,
    },
    Ping {
        number: u64,
    },
    Pong {
        number: u64,
        disk_full: bool,
    },
    /// Asks the recipient to ping `target`.
    Probe {
        target: u64,
        number: u64,
    },
    /// The result of the indirect ping with this number.
    ProbeResult {
        number: u64,
        reached: bool,
    },
    /// Tells the recipient that it was removed from the cluster.
    Removed,
}

impl Message {
    /// Returns whether the message is sent over a stream, which never duplicates it.
    pub(crate) fn is_never_duplicated(&self) -> bool {
        matches!(self, Self::Request { .. } | Self::Response { .. })
    }
}
