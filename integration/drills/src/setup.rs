//! What differs between operators: their clusters, and what they leave out of their files.

/// A property of a whole sequence, which is a word at its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setup {
    /// All nodes but the first are restricted workers.
    Workers,
    /// The cluster begins with two nodes, so only one votes.
    TwoServers,
    /// `smrctl` has no local node.
    Laptop,
    /// Compose files also join one external network.
    SharedNetwork,
    /// No update policy. A failed release of the web service then stays until the next step on its project.
    NoUpdate,
    /// No `replicas`, until a service is scaled.
    NoReplicas,
    /// No `restart`.
    NoRestart,
    /// No `port` in routes, except in Compose files that also publish one.
    NoPort,
    /// The second host is 300 ms away and loses 1 % of its packets. With workers, the third is behind NAT.
    Distant,
}

impl Setup {
    pub(crate) const ALL: [Self; 9] = [
        Self::Workers,
        Self::TwoServers,
        Self::Laptop,
        Self::SharedNetwork,
        Self::NoUpdate,
        Self::NoReplicas,
        Self::NoRestart,
        Self::NoPort,
        Self::Distant,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Workers => "workers",
            Self::TwoServers => "two-servers",
            Self::Laptop => "laptop",
            Self::SharedNetwork => "shared-network",
            Self::NoUpdate => "no-update",
            Self::NoReplicas => "no-replicas",
            Self::NoRestart => "no-restart",
            Self::NoPort => "no-port",
            Self::Distant => "distant",
        }
    }
}
