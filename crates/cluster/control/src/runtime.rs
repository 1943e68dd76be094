//! Node services that API frontends need in addition to the keyspace. There is one trait per
//! concern, implemented by the node.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use smr_model::ReplicaKey;
use smr_planning::Actor;
use smr_wire::{
    Alert, AlertReceiver, AlertTest, ApiError, ApplyQuery, ApplyResponse, AuditEntry, AuditList,
    AuditQuery, ExecQuery, GitopsCommit, GitopsCommitted, Health, ImagePush, ImagePushPlan,
    ImagePushQuery, ImagePushed, LinesQuery, LogQuery, NetworkChange, NetworkChanged, NetworkFit,
    NetworkRange, NetworkStatus, NetworkTrace, PackApply, PastUsage, PastUsageQuery, ProgramInfo,
    ProgramQuery, ReceiverChanged, ReceiverSpec, Resize, StoredImageList, TrialEnd, UsageList,
    UsageQuery, Version,
};
use tokio::sync::mpsc;

use crate::replicas::log_lines::Lines;

/// The node's services outside the keyspace.
#[derive(Clone)]
pub struct Runtime {
    /// Health and leadership.
    pub node: Arc<dyn NodeState>,
    /// Logs and commands of replicas.
    pub replicas: Arc<dyn ReplicaStreams>,
    /// The network between containers.
    pub network: Arc<dyn NetworkControl>,
    /// Backups of the cluster's state.
    pub backups: Arc<dyn Backups>,
    /// Binary upgrades of nodes.
    pub programs: Arc<dyn Programs>,
    /// Git repositories that definitions come from.
    pub repositories: Arc<dyn Repositories>,
    /// Images on nodes.
    pub images: Arc<dyn Images>,
    /// Alert receivers.
    pub alerts: Arc<dyn AlertReceivers>,
    /// Resource usage of nodes and replicas.
    pub usage: Arc<dyn ResourceUsage>,
    /// What the nodes remember.
    pub history: Arc<dyn History>,
    /// Moves from Compose and Swarm into the cluster.
    pub take_overs: Arc<dyn TakeOvers>,
}

/// Replaces the containers of Compose and Swarm with replicas. Each method returns once the work has begun.
#[async_trait]
pub trait TakeOvers: Send + Sync {
    /// Plans a take-over, and begins it unless the query is a dry run.
    async fn begin(
        &self,
        request: smr_wire::TakeOverRequest,
        query: ApplyQuery,
        actor: Actor,
    ) -> Result<smr_wire::TakeOverView, ApiError>;

    /// Returns the services of a complete take-over to their Swarm.
    async fn hand_back(
        &self,
        name: &str,
        dry_run: bool,
        actor: Actor,
    ) -> Result<smr_wire::TakeOverView, ApiError>;

    /// Renews or ends the lease of another node that takes over containers of this one.
    async fn renew_lease(
        &self,
        lease: smr_wire::TakeOverLease,
    ) -> Result<smr_wire::TakeOverLeaseState, ApiError>;
}

/// What a replica used at one moment.
#[derive(Debug, Clone)]
pub struct ReplicaSample {
    /// The replica.
    pub replica: ReplicaKey,
    /// The CPU time since its container started.
    pub cpu: std::time::Duration,
    /// Its memory in bytes.
    pub memory: u64,
}

/// What the nodes remember outside the keyspace. Each response names the nodes that are missing from it.
#[async_trait]
pub trait History: Send + Sync {
    /// Streams the merged logs of replicas.
    fn lines(&self, query: LinesQuery) -> Result<Lines, ApiError>;

    /// Returns past usage.
    async fn usage(&self, query: &PastUsageQuery) -> Result<PastUsage, ApiError>;

    /// Returns the latest sample of each replica that runs on this node.
    fn latest_samples(&self) -> Vec<ReplicaSample>;

    /// Returns entries of the audit log.
    async fn audit(&self, query: &AuditQuery) -> Result<AuditList, ApiError>;

    /// Adds an entry to this node's audit log. A failure must not lock users out, and is only logged.
    fn record(&self, entry: AuditEntry);
}

/// A node's health, progress and leadership.
#[async_trait]
pub trait NodeState: Send + Sync {
    /// Waits until the node has processed all objects up to `revision` and the statuses reflect
    /// them. The caller must apply a timeout.
    async fn wait_until_settled(&self, revision: u64);

    /// Transfers leadership to voter `to`, or to the most up-to-date voter. Forwards the request if
    /// this node is not the leader.
    async fn transfer(&self, to: Option<u64>) -> Result<(), ApiError>;

    /// Returns the health of the node and its components.
    async fn health(&self) -> Health;

    /// Pings all other members, taking a second or two at most. Returns each one's error by id,
    /// which is empty if it responded. Members that cannot be pinged are omitted.
    async fn ping_members(&self) -> BTreeMap<u64, String>;

    /// Returns the node's version information.
    fn version(&self) -> Version;
}

/// Logs of replicas and command execution in them.
#[async_trait]
pub trait ReplicaStreams: Send + Sync {
    /// Streams a replica's container log until its end or, when following, until the container
    /// exits. The request is forwarded to the replica's node unless it was already forwarded
    /// (`handed_on`), which prevents loops while a replica moves.
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError>;

    /// Streams the reconciler's trace of a replica as text lines. Forwarded like
    /// [`logs`](Self::logs).
    async fn debug_log(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError>;

    /// Runs a command in a replica's container. `query.command` is a non-empty JSON array of
    /// strings. The command is abandoned when the session is dropped. Forwarded like
    /// [`logs`](Self::logs).
    async fn exec(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError>;

    /// Like [`exec`](Self::exec), but in a new one-off container next to the replica, which is
    /// removed when the session is dropped.
    async fn run(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError>;
}

/// The container network, as seen from this node.
#[async_trait]
pub trait NetworkControl: Send + Sync {
    /// Returns the network's status.
    async fn status(&self) -> Result<NetworkStatus, ApiError>;

    /// Traces the route of a packet to `host`: a name, a node or an address.
    async fn trace(&self, host: &str) -> Result<NetworkTrace, ApiError>;

    /// Asks the auth servers of a host's routes whether they admit a visitor without credentials.
    async fn check_guards(&self, host: &str) -> Result<smr_wire::GuardCheck, ApiError>;

    /// Checks whether firewalls close the ports of routes, in the cluster or only on this node.
    async fn check_route_ports(&self, local: bool) -> Result<smr_wire::RoutePortCheck, ApiError>;

    /// Returns this node's conflicts with a new network range.
    async fn check_range(&self, range: &NetworkRange) -> Result<NetworkFit, ApiError>;

    /// Changes the network's range, unless any node has a conflict.
    async fn change(
        &self,
        change: &NetworkChange,
        actor: &Actor,
    ) -> Result<NetworkChanged, ApiError>;
}

/// Backups of the cluster's state.
#[async_trait]
pub trait Backups: Send + Sync {
    /// Takes an online backup and returns the complete file, positioned at its start. The caller
    /// does not need to delete it. `lock` is the value sent in [`smr_wire::routes::BACKUP_LOCK`].
    async fn backup(&self, lock: Option<&str>) -> Result<tokio::fs::File, ApiError>;
}

/// Sources of definitions: Git repositories and packs.
#[async_trait]
pub trait Repositories: Send + Sync {
    /// Changes a definition in the repository of a `gitops` object.
    async fn commit(
        &self,
        group: &str,
        name: &str,
        change: &GitopsCommit,
        actor: &Actor,
    ) -> Result<GitopsCommitted, ApiError>;

    /// Applies packs if they satisfy the cluster's signature policy.
    async fn apply_packs(
        &self,
        packs: PackApply,
        query: &ApplyQuery,
        actor: &Actor,
    ) -> Result<ApplyResponse, ApiError>;
}

/// Images on nodes.
#[async_trait]
pub trait Images: Send + Sync {
    /// Lists the images on all reachable nodes.
    async fn stored(&self) -> Result<StoredImageList, ApiError>;

    /// Returns which parts of an image this node already has, before a push.
    async fn plan(&self, push: &ImagePush) -> Result<ImagePushPlan, ApiError>;

    /// Imports an image archive and points its tag at it cluster-wide. An empty archive refers to
    /// the image already on this node.
    async fn push(
        &self,
        query: &ImagePushQuery,
        actor: &Actor,
        archive: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ImagePushed, ApiError>;
}

/// The receivers of alert notifications.
#[async_trait]
pub trait AlertReceivers: Send + Sync {
    /// Sends a test message to all of the leader's receivers. Forwards the request if this node is
    /// not the leader.
    async fn test(&self) -> Result<AlertTest, ApiError>;

    /// Returns what is wrong according to this node's copy of the state.
    async fn problems(&self, group: Option<&str>) -> Result<Vec<Alert>, ApiError>;

    /// Validates a receiver, sends it a test message from this node if `tests` is set, and stores it.
    async fn add(
        &self,
        name: &str,
        spec: ReceiverSpec,
        tests: bool,
    ) -> Result<ReceiverChanged, ApiError>;

    /// Returns which failures none of these receivers would be notified of.
    fn unnotified(&self, receivers: &[AlertReceiver]) -> Option<String>;
}

/// CPU and memory usage of nodes and replicas.
#[async_trait]
pub trait ResourceUsage: Send + Sync {
    /// Returns the usage of all nodes or of this one. Nodes sample only on demand, so the first
    /// response takes a moment.
    async fn usage(&self, query: &UsageQuery) -> Result<UsageList, ApiError>;
}

/// Binary upgrades of nodes.
#[async_trait]
pub trait Programs: Send + Sync {
    /// Returns information about a node's binary, forwarding the request if necessary.
    async fn program(&self, node: u64) -> Result<ProgramInfo, ApiError>;

    /// Uploads a new binary to a node. On return, the node has accepted it and is about to restart
    /// with it.
    async fn put_program(
        &self,
        node: u64,
        query: &ProgramQuery,
        body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ProgramInfo, ApiError>;

    /// Ends the trial period of a node's new binary.
    async fn end_trial(&self, node: u64, end: TrialEnd) -> Result<ProgramInfo, ApiError>;
}

/// A piece of a container's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// Whether the data is from standard error.
    pub stderr: bool,
    /// The output bytes.
    pub data: Bytes,
}

/// A running command.
pub struct ExecSession {
    /// Input channel; dropped when the client disconnects.
    pub input: mpsc::Sender<ExecInput>,
    /// Output stream, terminated by [`ExecOutput::Exit`] or [`ExecOutput::Error`].
    pub output: BoxStream<'static, ExecOutput>,
}

/// Input to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecInput {
    /// Bytes for its standard input.
    Data(Bytes),
    /// The end of its standard input.
    Eof,
    /// The terminal was resized.
    Resize(Resize),
}

/// Output of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Standard output, or all output if there is a terminal.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// The command exited with this code. Ends the stream.
    Exit(i64),
    /// The command could not be started or was lost. Ends the stream.
    Error(ApiError),
}
