//! Injected bugs, which verify that the simulator's checks detect them.

/// A bug injected into a driver or into the input of real code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Votes and entries are acknowledged before they are synced to disk.
    SkipSync,
    /// The leader decides using the node state from the start of its term.
    StaleView,
    /// A leader's controllers keep running after its term, and their writes are forwarded to the
    /// next leader.
    NoFence,
    /// An agent keeps running a replica that was reassigned to another node.
    IgnoreMove,
    /// An agent misses some assignment changes and never resyncs.
    LostWatch,
    /// A moved replica starts before its previous node has released it.
    NoWait,
    /// An agent treats every container with a matching name as its own.
    ForgetOwnership,
    /// A node that believes it is the leader serves reads without confirming a quorum.
    ReadWithoutQuorum,
    /// Followers append entries without checking that the preceding entry matches.
    NoLogMatching,
    /// A leader that cannot reach a node that others reach does not transfer leadership.
    KeepLead,
    /// Replicas move without their data.
    LeaveData,
    /// A leader transfers leadership to any node that reaches a node it cannot, even if that
    /// candidate misses others.
    AnyRival,
    /// Nodes do not report their engine's volumes.
    HideVolumes,
    /// A container is signalled before other nodes have stopped routing to it.
    StopAtOnce,
    /// A node announces a container as soon as it has an address.
    ServeUnready,
    /// A node stops accepting forwarded clients for a replica before other nodes know that it left.
    SkipDrain,
    /// A node confirms a revision to a waiting stop before its ports and routes reflect it.
    ConfirmEarly,
    /// A worker that resumes its feed keeps the rows that have left its view.
    KeepLeftRows,
    /// A manager takes a replica to use every secret of the cluster.
    SendAllSecrets,
    /// A manager runs a worker's writes unchecked.
    TrustWorkers,
    /// A view has only the volumes that its replicas use.
    HideOtherVolumes,
    /// The leader judges workers only by the heartbeats that their managers report.
    TrustSummaries,
    /// A leader stores its decision about a schedule although another has stored one since it read.
    RunTwice,
    /// Nobody knows that replicas are members, and so nobody asks whether one may stop.
    IgnoreMembers,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 24] = [
        Self::SkipSync,
        Self::StaleView,
        Self::NoFence,
        Self::IgnoreMove,
        Self::LostWatch,
        Self::NoWait,
        Self::ForgetOwnership,
        Self::ReadWithoutQuorum,
        Self::NoLogMatching,
        Self::KeepLead,
        Self::LeaveData,
        Self::AnyRival,
        Self::HideVolumes,
        Self::StopAtOnce,
        Self::ServeUnready,
        Self::SkipDrain,
        Self::ConfirmEarly,
        Self::KeepLeftRows,
        Self::SendAllSecrets,
        Self::TrustWorkers,
        Self::HideOtherVolumes,
        Self::TrustSummaries,
        Self::RunTwice,
        Self::IgnoreMembers,
    ];
}
