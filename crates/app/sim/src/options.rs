//! The parameters of one simulation.

use crate::bug::Bug;

/// The parameters of a simulation.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The seed for all randomness.
    pub seed: u64,
    /// The number of user actions and faults before all faults are healed.
    pub steps: u64,
    /// The number of nodes; chosen by the seed if absent.
    pub nodes: Option<u64>,
    /// Whether to keep the whole trace.
    pub trace: bool,
    /// Whether to disable injected faults. Containers still crash.
    pub calm: bool,
    /// Whether half of the definitions set `keepContainer`.
    pub kept: bool,
    /// Whether there is a database that is moved, failed over and restored.
    pub data: bool,
    /// A bug to inject.
    pub bug: Option<Bug>,
}

/// A crash in the middle of an operation on the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// smr is killed on the node that does the work.
    Kill,
    /// That node loses power.
    PowerCut,
    /// The node that receives the copy loses power.
    ReceiverPowerCut,
}

impl Interruption {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Kill, Self::PowerCut, Self::ReceiverPowerCut];
}
