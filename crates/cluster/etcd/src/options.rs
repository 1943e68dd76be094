//! Server options.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use smr_store::Store;

/// The access level of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Access {
    /// Read and write under `/coreos.com/network/`, and read the views of `custom` objects. Only on
    /// loopback, and only for root and this process's user; other users get
    /// [`ReadOnly`](Self::ReadOnly).
    #[default]
    Full,
    /// Read-only access to the same keys.
    ReadOnly,
    /// Read-only access to the views of `custom` objects, for this node's containers.
    ReadOnlyViews,
}

/// A cluster member, as reported to clients.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberInfo {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// URLs other members reach it at.
    pub peer_urls: Vec<String>,
    /// URLs clients reach it at.
    pub client_urls: Vec<String>,
    /// Whether it is a non-voting member.
    pub learner: bool,
}

/// Limits that bound memory use regardless of client behavior.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum open connections; further ones wait to be accepted.
    pub connections: usize,
    /// Maximum streams per connection.
    pub streams_per_connection: u32,
    /// Maximum watch and keepalive streams across all connections.
    pub streams: usize,
    /// Maximum watches across all streams.
    pub watches: usize,
    /// Maximum concurrent requests; further ones wait.
    pub requests: usize,
    /// Maximum request size in bytes; etcd's `--max-request-bytes`.
    pub request_bytes: usize,
    /// Maximum compares, then- or else-operations in a transaction; etcd's `--max-txn-ops`.
    pub txn_ops: usize,
    /// Timeout for receiving and answering a request.
    pub request_time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 256,
            streams_per_connection: 256,
            streams: 1024,
            watches: 10_000,
            requests: 128,
            request_bytes: 1536 * 1024,
            txn_ops: 128,
            request_time: Duration::from_secs(30),
        }
    }
}

/// A function that lists the cluster's members.
pub(crate) type Members = Arc<dyn Fn() -> Vec<MemberInfo> + Send + Sync>;

/// Settings of a server. [`Options::new`] provides defaults.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// Listen address; port 0 picks a free port.
    pub listen: SocketAddr,
    /// The keyspace.
    pub store: Store,
    /// The access level of clients.
    pub access: Access,
    /// See [`Options::views_if`].
    pub(crate) has_views: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Cluster ID for the header of every response.
    pub cluster_id: u64,
    /// The source of the member list, called on every request for it.
    pub members: Members,
    /// Limits.
    pub limits: Limits,
    /// Interval between progress notifications on idle watches that requested them.
    pub progress_interval: Duration,
}

impl Options {
    /// Returns options for full access on `listen`, with the store's member list.
    pub fn new(listen: SocketAddr, store: Store) -> Self {
        let known = store.clone();
        Self {
            listen,
            store,
            access: Access::Full,
            has_views: Arc::new(|| true),
            cluster_id: 1,
            members: Arc::new(move || members_of(&known)),
            limits: Limits::default(),
            progress_interval: Duration::from_secs(600),
        }
    }

    /// Restricts clients to reading the views of `custom` objects.
    #[must_use]
    pub fn read_only_views(mut self) -> Self {
        self.access = Access::ReadOnlyViews;
        self
    }

    /// Sets the test of whether the store has the `custom` objects. While it does not, reading them
    /// is denied, so that no client takes them for deleted.
    #[must_use]
    pub fn views_if(mut self, has_views: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        self.has_views = Arc::new(has_views);
        self
    }

    /// Sets the cluster ID.
    #[must_use]
    pub fn cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = id;
        self
    }

    /// Sets the source of the member list.
    #[must_use]
    pub fn members(
        mut self,
        members: impl Fn() -> Vec<MemberInfo> + Send + Sync + 'static,
    ) -> Self {
        self.members = Arc::new(members);
        self
    }

    /// Sets the interval between progress notifications.
    #[must_use]
    pub fn progress_interval(mut self, interval: Duration) -> Self {
        self.progress_interval = interval;
        self
    }

    /// Sets the limits.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("listen", &self.listen)
            .field("access", &self.access)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

fn members_of(store: &Store) -> Vec<MemberInfo> {
    let status = store.status();
    let voters = status.voters.into_iter().map(|id| (id, false));
    let learners = status.learners.into_iter().map(|id| (id, true));
    let mut members: Vec<_> = voters
        .chain(learners)
        .map(|(id, learner)| MemberInfo {
            id,
            name: format!("node-{id}"),
            learner,
            ..MemberInfo::default()
        })
        .collect();
    members.sort_by_key(|member| member.id);
    members
}
