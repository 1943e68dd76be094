//! The names of the invariants.

use std::fmt;

/// An invariant that the simulator checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Check {
    /// The old containers of a take-over and its replicas never run together, and in the end one of both does.
    OldOrNew,
    /// A term has one leader.
    OneLeader,
    /// A leader has every committed entry.
    LeaderCompleteness,
    /// A deposed leader commits nothing.
    DeposedCommitsNothing,
    /// A committed entry never changes.
    CommittedStays,
    /// An acknowledged write is a committed entry.
    AcknowledgedStays,
    /// When one of the leader's links is cut for long, a node that reaches all others becomes
    /// leader.
    LeaderReachesAll,
    /// Leadership does not move unless another node reaches more nodes; otherwise it would
    /// circulate.
    StableLeadership,
    /// All copies are identical at the same index.
    CopiesAgree,
    /// Only the leader of the term writes assignments.
    LeaderAssigns,
    /// Only the declared writers of a table put its rows.
    DeclaredWriters,
    /// Nothing new is assigned to a node that is not schedulable.
    SchedulableNodesOnly,
    /// A replica with data starts only on the node that has the data.
    DataStays,
    /// A counter in a volume continues, whatever the object that uses the volume is called.
    CountersContinue,
    /// With stop-first, no container is created while another node is known to run the replica.
    StopFirst,
    /// A connection to a service reaches a replica that is ready and not being stopped.
    RoutesOnlyToReady,
    /// A client of an ingress port or a route reaches only that object's containers, at the port on
    /// which they listen.
    IngressReachesObject,
    /// A client of an ingress port or a route reaches no container that has its stop signal.
    IngressAvoidsStopping,
    /// A client that a node sends to a replica is answered, and eventually every node sends clients
    /// to the ready replicas.
    IngressAnswers,
    /// Containers carry the label of the node they are on.
    OwnLabels,
    /// Containers that smr does not own are never touched.
    ForeignUntouched,
    /// Eventually every member is running and has applied all entries.
    ClusterConverges,
    /// Eventually every rollout has finished or is halted with a reason.
    RolloutsEnd,
    /// Eventually every desired replica is assigned and runs exactly once, as its status reports.
    DesiredReplicasRun,
    /// Eventually nothing else is assigned, running or reported.
    NothingElseRuns,
    /// The users' reads and writes are linearizable.
    Linearizable,
    /// A worker's mirror equals its view at the mirror's revision, which never goes back.
    MirrorIsView,
    /// A secret or variable reaches only workers whose assigned replicas use it.
    SecretsWhereUsed,
    /// A worker's requests change no key, label or address of another node or of a user.
    WorkerWritesOwn,
    /// A worker sees a volume as deleted only if it is.
    VolumesStayInView,
    /// A worker that reaches the remaining managers is not marked down.
    WorkersStayReady,
    /// A due time of a schedule starts at most one run.
    RunOnce,
    /// Only the node with the data accepts writes, unless a user has failed over.
    OneWriter,
    /// A move loses no write, and a failover none before the moment of its standby.
    NothingLost,
    /// A replica starts only on data that it had at one moment.
    NoHalfCopy,
    /// The snapshots that have the name of a project's backup are of one moment.
    OneMoment,
    /// No service runs while its project has a mixture of restored and present data.
    NoMixture,
    /// No backup pauses a service for much longer than `maxPause`, and in the end all services run.
    NothingStaysPaused,
    /// Nothing starts on lost data, and intact or emptied data starts without a command.
    StartsWithData,
    /// Without a command, an empty or new database overwrites no copy.
    CopiesKept,
    /// Eventually every move, restore, failover and drain has ended.
    OperationsEnd,
    /// Concurrent applies leave the project as some order of them would.
    AppliesInOrder,
    /// No container of a version starts before the step of that version has succeeded.
    StepsFirst,
    /// Eventually a good release is ready and runs, and a bad one has failed while all still serves.
    ReleasesEnd,
    /// No two members are stopped on purpose at once, except by the drain of one node.
    MembersInTurn,
    /// Eventually a good generation has replaced broken members, and a removed set has stopped.
    MembersUnblocked,
}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The invariant.
    pub check: Check,
    /// A description of the violation.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.message)
    }
}
