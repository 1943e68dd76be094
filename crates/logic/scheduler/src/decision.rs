//! The scheduler's output types.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Reason, ReplicaKey};

/// The placement decision for one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// It runs on this node.
    Node(u64),
    /// It stays on a node that is down, drained or no longer fits, because it may not move (yet) or
    /// fits nowhere else.
    Waiting {
        /// The node.
        node: u64,
        /// The reason for waiting.
        reason: Reason,
    },
    /// No node fits.
    Pending(Reason),
}

impl Decision {
    /// Returns the chosen node, if any.
    pub fn node(&self) -> Option<u64> {
        match self {
            Self::Node(node) | Self::Waiting { node, .. } => Some(*node),
            Self::Pending(_) => None,
        }
    }

    /// Returns the reason the replica is waiting or pending.
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Node(_) => None,
            Self::Waiting { reason, .. } | Self::Pending(reason) => Some(reason),
        }
    }
}

/// The decisions for all replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// The decisions, by replica.
    pub decisions: BTreeMap<ReplicaKey, Decision>,
    /// When the next grace period ends, which may change the result without any other change.
    pub recheck: Option<Timestamp>,
}

/// A decision that differs from the previous one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The replica.
    pub key: ReplicaKey,
    /// The new decision; `None` if the replica should no longer exist.
    pub decision: Option<Decision>,
}

/// A move of a replica to balance the load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The replica.
    pub key: ReplicaKey,
    /// The source node.
    pub from: u64,
    /// The destination node.
    pub to: u64,
}
