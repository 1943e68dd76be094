//! The dashboard's interface to a cluster, implemented by the host program.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::Method;
use smr_wire::{ApiError, EventQuery, LinesQuery, LogLine, LogQuery, StreamItem, WatchQuery};

/// A stream of items that ends after an error.
pub type Stream<T> = BoxStream<'static, Result<T, ApiError>>;

/// A request to the control API, made by a page.
#[derive(Debug, Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: Method,
    /// Path and query, starting with `/api/v1/`.
    pub path: String,
    /// The content type, if there is a body.
    pub content_type: Option<String>,
    /// The body.
    pub body: Bytes,
}

impl Request {
    /// Creates a `GET` request.
    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), content_type: None, body: Bytes::new() }
    }
}

/// A response from the control API, which may have an error status.
#[derive(Debug, Clone)]
pub struct ApiResponse {
    /// HTTP status.
    pub status: u16,
    /// The content type of the body.
    pub content_type: String,
    /// The body.
    pub body: Bytes,
}

/// A chunk of a log, not necessarily whole lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// Whether it was written to standard error.
    pub stderr: bool,
    /// The output.
    pub data: Bytes,
}

/// The output of a command in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunOutput {
    /// Bytes that the command wrote.
    Chunk(LogChunk),
    /// The exit code.
    Exit(i64),
}

/// A cluster, accessed with the permissions of one user.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Sends a request to the control API. An error means that there was no response.
    async fn request(&self, request: Request) -> Result<ApiResponse, ApiError>;

    /// Streams the current state, followed by changes. `stale` reads the node's local copy, which
    /// needs no quorum.
    async fn watch(&self, query: WatchQuery, stale: bool) -> Result<Stream<StreamItem>, ApiError>;

    /// Streams events and follows new ones.
    async fn events(&self, query: EventQuery, stale: bool) -> Result<Stream<StreamItem>, ApiError>;

    /// Streams the log of a replica, given its generated name.
    async fn logs(
        &self,
        group: &str,
        replica: &str,
        query: LogQuery,
    ) -> Result<Stream<LogChunk>, ApiError>;

    /// Streams the merged logs of replicas.
    async fn lines(&self, query: &LinesQuery) -> Result<Stream<LogLine>, ApiError>;

    /// Runs a command in the container of a replica, without input or a terminal.
    async fn exec(
        &self,
        group: &str,
        replica: &str,
        command: Vec<String>,
    ) -> Result<Stream<RunOutput>, ApiError>;
}

/// A cluster with the identity of its user.
#[derive(Clone)]
pub struct ClusterSession {
    /// The cluster.
    pub cluster: Arc<dyn Cluster>,
    /// The address of the control API.
    pub api: String,
    /// Name of the user.
    pub user: String,
    /// `viewer`, `operator` or `admin`.
    pub role: String,
    /// Expiry time of the user's certificate.
    pub expires: jiff::Timestamp,
}

/// The clusters available to a user, by context name.
pub trait Contexts: Send + Sync + 'static {
    /// Lists the context names.
    fn names(&self) -> Result<Vec<String>, ApiError>;

    /// Opens the cluster of a context.
    fn open(&self, name: &str) -> Result<ClusterSession, ApiError>;
}
