//! What the fronts need from a node besides the keyspace: one trait per concern, which the node fills in.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use smr_model::ReplicaKey;
use smr_wire::{
    AlertTest, ApiError, ApplyQuery, ApplyResponse, ExecQuery, GitopsCommit, GitopsCommitted,
    Health, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed, LogQuery, NetworkChange,
    NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace, PackApply, ProgramInfo,
    ProgramQuery, Resize, StoredImageList, TrialEnd, UsageList, UsageQuery, Version,
};
use tokio::sync::mpsc;

use crate::Actor;

/// The node, as far as it is not in the keyspace.
#[derive(Clone)]
pub struct Runtime {
    /// Its state.
    pub node: Arc<dyn NodeState>,
    /// Logs and commands of replicas.
    pub replicas: Arc<dyn ReplicaStreams>,
    /// The network between containers.
    pub network: Arc<dyn NetworkControl>,
    /// Backups of the cluster's state.
    pub backups: Arc<dyn Backups>,
    /// The programs that nodes run.
    pub programs: Arc<dyn Programs>,
    /// Git repositories that definitions come from.
    pub repositories: Arc<dyn Repositories>,
    /// Images on nodes.
    pub images: Arc<dyn Images>,
    /// Who is told of alerts.
    pub alerts: Arc<dyn AlertReceivers>,
    /// What nodes and replicas use.
    pub usage: Arc<dyn ResourceUsage>,
}

/// Whether a node works, how far it is, and whether it leads.
#[async_trait]
pub trait NodeState: Send + Sync {
    /// Waits until the node has taken in the objects of the keyspace up to `revision`, and
    /// statuses tell what follows from them. The caller bounds the time.
    async fn settled(&self, revision: u64);

    /// Hands the lead to the voter with the id `to`, or to the one that is most up to date; asks
    /// the leader to do so when this node does not lead.
    async fn transfer(&self, to: Option<u64>) -> Result<(), ApiError>;

    /// Whether the node and its parts work.
    async fn health(&self) -> Health;

    /// Asks every other member whether it is there, within a second or two: why it is not, by id, and nothing for
    /// those that are. Members that cannot be asked are left out.
    async fn reach_members(&self) -> BTreeMap<u64, String>;

    /// Versions of the node.
    fn version(&self) -> Version;
}

/// What containers of replicas write, and commands in them.
#[async_trait]
pub trait ReplicaStreams: Send + Sync {
    /// The log of a replica's container. The stream ends at the end of the log, or, when
    /// following, with the container. The node of the replica is asked, unless this is
    /// `handed_on` by another node already: while a replica moves, two could go on asking each
    /// other.
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError>;

    /// The reconciler's own log about a replica, text lines; of its node, as [`logs`](Self::logs).
    async fn debug_log(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError>;

    /// Runs a command in a replica's container. `query.command` is a JSON array of at least one
    /// text. The command is abandoned when the session is dropped. On its node, as
    /// [`logs`](Self::logs).
    async fn exec(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError>;

    /// Runs a command in a new container beside a replica, which is removed when the session is dropped. Otherwise as
    /// [`exec`](Self::exec).
    async fn run(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError>;
}

/// The network between containers, as this node has it.
#[async_trait]
pub trait NetworkControl: Send + Sync {
    /// The network between containers.
    async fn status(&self) -> Result<NetworkStatus, ApiError>;

    /// The way of a packet to `host`: a name, a node or an address.
    async fn trace(&self, host: &str) -> Result<NetworkTrace, ApiError>;

    /// What is in the way of another range for the network on this node.
    async fn fit(&self, range: &NetworkRange) -> Result<NetworkFit, ApiError>;

    /// Gives the network another range, unless something is in the way on any node.
    async fn change(
        &self,
        change: &NetworkChange,
        actor: &Actor,
    ) -> Result<NetworkChanged, ApiError>;
}

/// Backups of the cluster's state.
#[async_trait]
pub trait Backups: Send + Sync {
    /// An online backup: a complete file, opened for reading from its beginning. It is nobody
    /// else's business to remove it. `lock` is what the caller sent in
    /// [`smr_wire::routes::BACKUP_LOCK`].
    async fn backup(&self, lock: Option<&str>) -> Result<tokio::fs::File, ApiError>;
}

/// Where definitions come from: Git repositories, and packs.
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

    /// Applies packs, if they are signed as the cluster asks.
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
    /// The images of all nodes that answer.
    async fn stored(&self) -> Result<StoredImageList, ApiError>;

    /// What this node has of an image that somebody is about to push.
    async fn plan(&self, push: &ImagePush) -> Result<ImagePushPlan, ApiError>;

    /// Takes an image, which comes as an archive; an empty one stands for the image that is here already. From
    /// now on its tag means it, wherever it is needed.
    async fn push(
        &self,
        query: &ImagePushQuery,
        actor: &Actor,
        archive: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ImagePushed, ApiError>;
}

/// Who is told of alerts.
#[async_trait]
pub trait AlertReceivers: Send + Sync {
    /// Sends a test message to every receiver that the leader has; asks the leader when that is another node.
    async fn test(&self) -> Result<AlertTest, ApiError>;
}

/// What nodes and replicas use of processors and memory.
#[async_trait]
pub trait ResourceUsage: Send + Sync {
    /// Of all nodes, or of this one. Nodes read it only while somebody asks, so the first answer takes a moment.
    async fn usage(&self, query: &UsageQuery) -> Result<UsageList, ApiError>;
}

/// The programs that nodes run.
#[async_trait]
pub trait Programs: Send + Sync {
    /// The program of the node with this id; that node is asked when it is another one.
    async fn program(&self, node: u64) -> Result<ProgramInfo, ApiError>;

    /// Gives the node with this id another program, which comes as `body`. When this returns, the
    /// node has taken it and is about to restart with it.
    async fn put_program(
        &self,
        node: u64,
        query: &ProgramQuery,
        body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ProgramInfo, ApiError>;

    /// Ends the trial of the program the node with this id was given.
    async fn end_trial(&self, node: u64, end: TrialEnd) -> Result<ProgramInfo, ApiError>;
}

/// A piece of a container's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// From the standard error stream.
    pub stderr: bool,
    /// What was written.
    pub data: Bytes,
}

/// A running command.
pub struct ExecSession {
    /// What goes in; dropped when the client is gone.
    pub input: mpsc::Sender<ExecInput>,
    /// What comes out, ended by [`ExecOutput::Exit`] or [`ExecOutput::Error`].
    pub output: BoxStream<'static, ExecOutput>,
}

/// What goes into a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecInput {
    /// Bytes for its standard input.
    Data(Bytes),
    /// The end of its standard input.
    Eof,
    /// Its terminal has this size now.
    Resize(Resize),
}

/// What comes out of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Standard output, and everything with a terminal.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// It ended with this code; nothing follows.
    Exit(i64),
    /// It could not be run or was lost; nothing follows.
    Error(ApiError),
}
