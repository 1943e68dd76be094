//! Parameters of failure detection and voter selection.

use std::time::Duration;

/// Parameters of failure detection and voter selection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Time without a response after which a node may be marked down.
    pub down_after: Duration,
    /// Consecutive successful pings needed to mark a down node ready again.
    pub ready_pings: u32,
    /// How long a responding node's engine may be unavailable before the node counts as down.
    /// Without an engine it can neither run replicas nor report on them.
    pub engine_down_after: Duration,
    /// Number of nodes asked to ping an unresponsive node indirectly.
    pub indirect_pings: usize,
    /// Maximum number of voters. An even number is rounded down.
    pub voters: usize,
    /// How long a voter must be down before another node gets its vote.
    pub replace_dead_voter_after: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            down_after: Duration::from_secs(5),
            ready_pings: 3,
            engine_down_after: Duration::from_secs(30),
            indirect_pings: 2,
            voters: 5,
            replace_dead_voter_after: Duration::from_secs(300),
        }
    }
}
