//! Intervals and timeouts of the leader's controllers.

use std::time::Duration;

use smr_placement::Nodes;

/// Intervals and timeouts. The cluster settings (number of voters, failure timeout) override
/// [`Settings::membership`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Parameters of failure detection and voter selection.
    pub membership: smr_membership::Settings,
    /// Time between two pings of a node.
    pub ping_interval: Duration,
    /// Timeout of a ping.
    pub ping_timeout: Duration,
    /// Timeout of an indirect ping.
    pub probe_timeout: Duration,
    /// How long changes are batched before replicas are placed.
    pub debounce: Duration,
    /// Interval between checks of the voters.
    pub voters_interval: Duration,
    /// Interval between garbage collections.
    pub gc_interval: Duration,
    /// Time an updated replica has to become ready, in addition to its readiness timeouts.
    pub ready_within: Duration,
}

impl Settings {
    /// Returns the membership settings with the cluster's overrides applied.
    pub(crate) fn membership_of(&self, nodes: &Nodes) -> smr_membership::Settings {
        let mut membership = self.membership.clone();
        membership.voters = nodes.cluster.voters as usize;
        if let Some(millis) = nodes.cluster.down_after_millis {
            membership.down_after = Duration::from_millis(millis);
        }
        membership
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            membership: smr_membership::Settings::default(),
            ping_interval: Duration::from_secs(1),
            ping_timeout: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            debounce: Duration::from_millis(10),
            voters_interval: Duration::from_secs(2),
            gc_interval: Duration::from_secs(300),
            ready_within: Duration::from_secs(300),
        }
    }
}
