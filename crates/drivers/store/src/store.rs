//! The public interface of the store.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicU64},
    time::SystemTime,
};

use openraft::{BasicNode, ServerState, SnapshotPolicy};
use smr_state::{
    Command, KeyRange, KeyValue, Lease, LeaseId, Op, OpResponse, RangeOutcome, RangeQuery,
    Response, Revision, Txn, TxnOutcome,
};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    task::JoinSet,
    time::timeout,
};

use crate::{
    BackupError, BackupInfo, Error, Leadership, Mirror, NodeId, OpenError, Options, StoreStatus,
    Upstream, Watch,
    applied::Applied,
    backup,
    batch::Raft,
    cluster::{Cluster, Route},
    dir::{DataDir, is_full},
    election::Election,
    forward::Forwarder,
    housekeeping::{self, Housekeeping},
    hub::Hub,
    leases,
    local_copy::{LocalCopy, read},
    log_storage::LogStorage,
    open::{Disk, open_disk},
    proposer::{self, DiskSpace, Proposal, Scope},
    raft_network::Network,
    read_index::{self, ReadIndexRequest},
    snapshots::SharedSnapshots,
    state_machine::StateMachine,
    wal::Wal,
};

/// Capacity of the proposal queue. Writers wait when it is full.
const PROPOSAL_QUEUE_SIZE: usize = 4096;
/// Bytes of a snapshot per message.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;

/// The replicated keyspace. A cheap handle: clones share one store.
///
/// Writes go through consensus. Reads use the local copy, so call [`barrier`](Self::barrier) first
/// to see everything that other nodes have acknowledged.
///
/// ```
/// use smr_store::{Compare, Error, Op, Store, Txn};
///
/// /// Claims a name, and returns its owner.
/// async fn claim(store: &Store, owner: &str) -> Result<Option<Vec<u8>>, Error> {
///     let key = "/names/shop";
///     store.txn(Txn::new().when(Compare::absent(key)).then(Op::put(key, owner))).await?;
///     store.barrier().await?;
///     Ok(store.get(key)?.map(|kv| kv.value))
/// }
/// ```
#[derive(Clone)]
pub struct Store {
    copy: LocalCopy,
    backend: Backend,
}

/// Where writes go.
#[derive(Clone)]
enum Backend {
    Raft(Arc<Inner>),
    Manager(Arc<Mirror>, Arc<dyn Upstream>),
}

pub(crate) struct Inner {
    pub(crate) raft: Raft,
    pub(crate) cluster: Arc<Cluster>,
    /// Held during membership changes and leadership transfers.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) proposals: mpsc::Sender<Proposal>,
    pub(crate) read_requests: mpsc::Sender<ReadIndexRequest>,
    dir: Arc<DataDir>,
    applied: Arc<Applied>,
    snapshots: SharedSnapshots,
    hub: Arc<Hub>,
    housekeeper: Arc<Housekeeping>,
    /// Background tasks, aborted when the last handle is dropped.
    tasks: Mutex<JoinSet<()>>,
}

impl Store {
    /// Opens the store in `options.dir`, creating it if needed. Returns once all previously
    /// acknowledged writes are readable; a sole voter is the leader by then.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        let consensus_error = |dir: &Path| {
            let dir = dir.to_owned();
            move |source: Box<dyn std::error::Error + Send + Sync>| OpenError::Consensus {
                dir,
                source,
            }
        };
        let failed = consensus_error(&options.dir);
        let on_disk = options.clone();
        let disk = match tokio::task::spawn_blocking(move || open_disk(&on_disk)).await {
            Ok(disk) => disk?,
            Err(join) => return Err(failed(join.into())),
        };
        let wal = Arc::clone(&disk.wal);
        let error = match Self::start(&options, disk).await {
            Ok(store) => match store.bootstrap(&options).await {
                Ok(()) => return Ok(store),
                Err(source) => {
                    store.shutdown().await;
                    failed(source)
                }
            },
            Err(source) => failed(source),
        };
        // Prefer the log's own error, which is more specific than the consensus error.
        Err(match wal.failure() {
            Some(source) if is_full(&source) => OpenError::DiskFull { dir: options.dir, source },
            Some(source) => OpenError::Io { file: options.dir.join("wal"), source },
            None => error,
        })
    }

    /// Returns the store of a restricted worker. Raft's operations fail on it.
    pub fn mirrored(mirror: Arc<Mirror>, manager: Arc<dyn Upstream>) -> Self {
        let copy = LocalCopy::Mirror(Arc::clone(&mirror));
        Self { copy, backend: Backend::Manager(mirror, manager) }
    }

    /// Returns whether this is the store of a restricted worker, which has only some of the rows.
    pub fn is_mirror(&self) -> bool {
        matches!(self.backend, Backend::Manager(..))
    }

    /// Runs a transaction, forwarding it to the leader if necessary. Returns once it is durable on
    /// a quorum and applied locally.
    ///
    /// # Errors
    ///
    /// After [`Error::Unknown`] or [`Error::Stopped`] the outcome is unknown. After any other
    /// error, nothing was applied.
    pub async fn txn(&self, txn: Txn) -> Result<TxnOutcome, Error> {
        match &self.backend {
            Backend::Raft(_) => self.scoped_txn(txn, Scope::Cluster).await,
            Backend::Manager(_, manager) => manager.txn(txn).await,
        }
    }

    /// Runs a transaction only if this node is the leader in `term`, as reported by
    /// [`leadership`](Self::leadership). It is never forwarded. Intended for the leader's
    /// controllers.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] if this node is not the leader in `term`; otherwise as for
    /// [`txn`](Self::txn).
    pub async fn txn_local(&self, term: u64, txn: Txn) -> Result<TxnOutcome, Error> {
        if self.leader_term()? != term {
            return Err(Error::NotLeader { leader: None });
        }
        self.scoped_txn(txn, Scope::Term(term)).await
    }

    /// Writes one key and returns the revision of the write.
    pub async fn put(
        &self,
        key: impl Into<String>,
        value: impl Into<Vec<u8>>,
    ) -> Result<Revision, Error> {
        Ok(self.txn(Txn::new().then(Op::put(key, value))).await?.revision)
    }

    /// Deletes one key and returns the revision of the delete, or `None` if the key did not exist.
    pub async fn delete(&self, key: &str) -> Result<Option<Revision>, Error> {
        let outcome = self.txn(Txn::new().then(Op::delete(key))).await?;
        let removed =
            matches!(outcome.responses.first(), Some(OpResponse::DeleteRange { deleted: 1.., .. }));
        Ok(removed.then_some(outcome.revision))
    }

    /// Makes the followers remember across a restart that all earlier writes are committed. Otherwise
    /// they apply the last ones only when they hear from a leader again.
    pub async fn persist_commit(&self) -> Result<(), Error> {
        // A follower learns of a commit with the next entry, and stores that fact with the one after it.
        for _ in 0..2 {
            self.delete("/smr/no-such-key").await?;
        }
        Ok(())
    }

    /// Reads one key of the local copy.
    pub fn get(&self, key: &str) -> Result<Option<KeyValue>, Error> {
        read!(self.copy, |view| smr_state::get(view, key))
    }

    /// Reads a range of the local copy, at the current or an older revision.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeOutcome, Error> {
        read!(self.copy, |view| smr_state::range(view, query))
    }

    /// Runs a transaction on the local copy and discards its writes. Use it for several compares
    /// and reads at one consistent revision.
    pub fn read_txn(&self, txn: &Txn) -> Result<TxnOutcome, Error> {
        let result = read!(self.copy, |view| {
            let mut machine = smr_state::Machine::new(view)?;
            machine.apply(&Command::Txn(txn.clone()))
        })?;
        match result? {
            Response::Txn(outcome) => Ok(outcome),
            Response::Lease(_) | Response::Done { .. } => Err(Error::BadMessage),
        }
    }

    /// Reads every key of the local copy that starts with `prefix`.
    pub fn list(&self, prefix: &str) -> Result<RangeOutcome, Error> {
        self.range(&RangeQuery::prefix(prefix))
    }

    /// Waits until the local copy has every write acknowledged by any member before this call,
    /// which makes subsequent reads linearizable. Concurrent callers share one quorum round.
    ///
    /// # Errors
    ///
    /// [`Error::NoLeader`], [`Error::NoQuorum`], [`Error::DiskStalled`], or [`Error::Unknown`] if
    /// this node does not catch up in time.
    pub async fn barrier(&self) -> Result<Revision, Error> {
        if let Backend::Manager(_, manager) = &self.backend {
            return manager.barrier().await;
        }
        self.check_running()?;
        let inner = self.inner()?;
        tokio::select! {
            biased;
            caught_up = self.catch_up() => caught_up.map_err(|error| inner.blame_disk(error)),
            stalled = inner.wait_disk_timeout() => Err(stalled),
        }
    }

    async fn catch_up(&self) -> Result<Revision, Error> {
        let (inner, (reply, response)) = (self.inner()?, oneshot::channel());
        inner.read_requests.send(reply).await.map_err(|_| Error::Stopped)?;
        let index = response.await.unwrap_or(Err(Error::Stopped))?;
        let after = inner.cluster.propose_timeout;
        match timeout(after, inner.cluster.wait_applied(index)).await {
            Ok(Some(())) => Ok(self.revision()),
            Ok(None) => Err(Error::Stopped),
            Err(_) => Err(Error::Unknown { after }),
        }
    }

    /// Subscribes to leadership changes. They are published at once; an unresponsive leader is
    /// reported after twice the election timeout.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        match &self.backend {
            Backend::Raft(inner) => inner.cluster.leadership.subscribe(),
            Backend::Manager(mirror, _) => mirror.leadership.subscribe(),
        }
    }

    /// Returns the current revision of the local copy.
    pub fn revision(&self) -> Revision {
        self.copy.meta().revision
    }

    /// Watches a range, replaying history from revision `from`. With `None`, only changes after
    /// this call are reported.
    pub fn watch(&self, range: KeyRange, from: Option<Revision>) -> Result<Watch, Error> {
        let hub = match &self.backend {
            Backend::Raft(inner) => &inner.hub,
            Backend::Manager(mirror, _) => &mirror.hub,
        };
        Watch::new(self.copy.clone(), Arc::clone(hub), range, from)
    }

    /// Creates a lease that expires after `ttl_seconds` unless renewed. ID 0 assigns one
    /// automatically.
    pub async fn grant_lease(&self, id: LeaseId, ttl_seconds: u64) -> Result<Lease, Error> {
        self.lease_command(Command::GrantLease { id, ttl_seconds }).await
    }

    /// Renews a lease, resetting its TTL.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<Lease, Error> {
        self.lease_command(Command::KeepAlive { id }).await
    }

    /// Revokes a lease, deletes its keys and returns the resulting revision.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<Revision, Error> {
        self.done_command(Command::RevokeLease { id }).await
    }

    /// Returns a lease from the local copy, if it exists.
    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, Error> {
        read!(self.copy, |view| smr_state::lease(view, id))
    }

    /// Returns the keys attached to a lease in the local copy, sorted.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<String>, Error> {
        read!(self.copy, |view| smr_state::lease_keys(view, id))
    }

    /// Returns all leases in the local copy, sorted by ID.
    pub fn leases(&self) -> Result<Vec<Lease>, Error> {
        read!(self.copy, |view| smr_state::leases(view))
    }

    /// Drops history up to and including `revision`. Old history is also dropped automatically.
    pub async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.done_command(Command::Compact { revision }).await.map(|_| ())
    }

    /// Writes a point-in-time backup to one file while reads and writes continue.
    pub async fn backup(&self, to: &Path) -> Result<BackupInfo, BackupError> {
        let applied = &self.inner().map_err(|_| BackupError::NotAManager)?.applied;
        backup::create(applied, to, SystemTime::now()).await
    }

    /// Changes the number of log entries between snapshots, beginning with the next write.
    pub fn set_snapshot_interval(&self, entries: u64) {
        if let Backend::Raft(inner) = &self.backend {
            inner.housekeeper.set_log_entries(entries);
        }
    }

    /// Returns whether this node is the leader and has recently heard from a quorum.
    pub fn is_leader(&self) -> bool {
        self.leader_term().is_ok()
    }

    /// Returns the leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        let Backend::Raft(inner) = &self.backend else { return self.leadership().borrow().leader };
        match inner.cluster.route(&inner.raft) {
            Route::Local { .. } => Some(inner.cluster.node_id),
            Route::To(leader) => Some(leader.id),
            Route::NoQuorum | Route::NoLeader => None,
        }
    }

    /// Returns the state and counters of the store.
    pub fn status(&self) -> StoreStatus {
        let inner = match &self.backend {
            Backend::Raft(inner) => inner,
            Backend::Manager(mirror, _) => return mirror.status(),
        };
        let metrics = inner.raft.metrics().borrow().clone();
        let head = inner.applied.head();
        let (syncs, appended) = (inner.wal.syncs(), inner.wal.appended_entries());
        let membership = metrics.membership_config.membership();
        StoreStatus {
            node_id: inner.cluster.node_id,
            leader: self.leader(),
            term: metrics.current_term,
            revision: head.meta.revision,
            compacted: head.meta.compacted,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: head.marker.last_applied.map_or(0, |id| id.index),
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index),
            syncs,
            appended,
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            watches: inner.hub.len(),
            fault: match inner.wal.failure() {
                Some(failure) => Some(format!("cannot append to the log: {failure}")),
                None => metrics.running_state.err().map(|fault| fault.to_string()),
            },
        }
    }

    /// Triggers a snapshot, after which the log is purged.
    pub async fn snapshot(&self) -> Result<(), Error> {
        self.inner()?.raft.trigger().snapshot().await.map_err(|_| Error::Stopped)
    }

    /// Shuts down: finishes pending writes, ends watches, closes the files and unlocks the
    /// directory. Later calls on any handle return [`Error::Stopped`].
    pub async fn shutdown(&self) {
        let inner = match &self.backend {
            Backend::Raft(inner) => Arc::clone(inner),
            Backend::Manager(mirror, _) => return mirror.close(),
        };
        // Fails only if the Raft core has already stopped or panicked; continue closing anyway.
        if let Err(error) = inner.raft.shutdown().await {
            tracing::warn!(error = %error, "Raft was already stopped");
        }
        inner.hub.close();
        let closed = tokio::task::spawn_blocking(move || {
            // Another thread may still be writing a snapshot.
            inner.snapshots.close();
            inner.wal.close();
            inner.applied.close();
            inner.dir.unlock();
        });
        if closed.await.is_err() {
            tracing::warn!("closing the store panicked");
        }
    }

    async fn start(
        options: &Options,
        disk: Disk,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let Disk { dir, wal, snapshots, applied } = disk;
        let hub = Arc::new(Hub::new(applied.head().meta.revision));
        let lease_changes = Arc::new(Notify::new());
        let election = u64::try_from(options.election_timeout.as_millis())?;
        let applied_index = applied.head().marker.last_applied.map_or(0, |id| id.index);
        let cluster = Arc::new(Cluster::new(options, applied_index));
        let config = raft_config(options, election);

        let housekeeper = Arc::new(Housekeeping::new(options, &wal, &snapshots));
        let state_machine = StateMachine {
            wal: Arc::clone(&wal),
            applied: Arc::clone(&applied),
            snapshots: Arc::clone(&snapshots),
            hub: Arc::clone(&hub),
            leases: Arc::clone(&lease_changes),
            house: Arc::clone(&housekeeper),
            dir: Arc::clone(&dir),
            progress: cluster.applied.clone(),
        };
        wal.resign(options.node_id);
        let raft = Raft::new(
            options.node_id,
            Arc::new(config.validate()?),
            Network {
                cluster: Arc::clone(&cluster),
                snapshots: Arc::clone(&snapshots),
                wal: Arc::clone(&wal),
            },
            LogStorage { node_id: options.node_id, wal: Arc::clone(&wal), _dir: Arc::clone(&dir) },
            state_machine,
        )
        .await?;

        let (proposals, inbox) = mpsc::channel(PROPOSAL_QUEUE_SIZE);
        let space = DiskSpace {
            dir: options.dir.clone(),
            min_free_bytes: options.min_free_bytes,
            wal: Arc::clone(&wal),
        };
        let forwarder = Arc::new(Forwarder {
            cluster: Arc::clone(&cluster),
            raft: raft.clone(),
            space,
            bytes_in_flight: AtomicU64::new(0),
        });
        let (read_requests, read_inbox) = mpsc::channel(PROPOSAL_QUEUE_SIZE);

        let mut tasks = JoinSet::new();
        tasks.spawn(proposer::run(Arc::clone(&forwarder), inbox));
        tasks.spawn(read_index::run(Arc::clone(&forwarder), read_inbox));
        let election =
            Election { cluster: Arc::clone(&cluster), raft: raft.clone(), wal: Arc::clone(&wal) };
        tasks.spawn(election.run());
        tasks.spawn(crate::election::send_heartbeats(Arc::clone(&cluster), raft.clone()));
        tasks.spawn(leases::run(
            raft.server_metrics(),
            Arc::clone(&applied),
            lease_changes,
            proposals.downgrade(),
        ));
        tasks.spawn(housekeeping::run(
            raft.clone(),
            Arc::clone(&applied),
            Arc::clone(&housekeeper),
            proposals.downgrade(),
        ));

        let copy = LocalCopy::Applied(Arc::clone(&applied));
        let inner = Inner {
            raft,
            cluster,
            membership_lock: tokio::sync::Mutex::default(),
            forwarder,
            wal,
            proposals,
            read_requests,
            dir,
            applied,
            snapshots,
            hub,
            housekeeper,
            tasks: Mutex::new(tasks),
        };
        Ok(Self { copy, backend: Backend::Raft(Arc::new(inner)) })
    }

    /// Bootstraps the cluster if needed. A sole voter then waits until it is the leader.
    async fn bootstrap(
        &self,
        options: &Options,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let raft = &self.inner()?.raft;
        if options.bootstrap && !raft.is_initialized().await? {
            let node = BasicNode { addr: options.address.clone() };
            raft.initialize(BTreeMap::from([(options.node_id, node)])).await?;
        }
        let mut metrics = raft.server_metrics();
        let node_id = options.node_id;
        let sole_voter = raft
            .with_raft_state(move |state| {
                let mut voters = state.membership_state.effective().voter_ids();
                voters.next() == Some(node_id) && voters.next().is_none()
            })
            .await?;
        if !sole_voter {
            return Ok(());
        }
        if metrics.borrow_and_update().state != ServerState::Leader {
            // No other node can win, so do not wait for the election timeout.
            raft.trigger().elect().await?;
        }
        while metrics.borrow_and_update().state != ServerState::Leader {
            metrics.changed().await?;
        }
        self.barrier().await?;
        Ok(())
    }

    /// Returns the parts of a Raft member.
    pub(crate) fn inner(&self) -> Result<&Inner, Error> {
        match &self.backend {
            Backend::Raft(inner) => Ok(inner),
            Backend::Manager(..) => {
                Err(Error::Restricted { reason: "only managers can do this".to_owned() })
            }
        }
    }

    /// Fails if consensus has stopped, after a shutdown or a disk failure.
    pub(crate) fn check_running(&self) -> Result<(), Error> {
        let inner = self.inner()?;
        let stopped = inner.raft.server_metrics().has_changed().is_err();
        if stopped || inner.wal.failure().is_some() { Err(Error::Stopped) } else { Ok(()) }
    }

    async fn scoped_txn(&self, txn: Txn, scope: Scope) -> Result<TxnOutcome, Error> {
        txn.validate()?;
        match self.propose(Command::Txn(txn), scope).await? {
            Response::Txn(outcome) => Ok(outcome),
            Response::Lease(_) | Response::Done { .. } => Err(Error::BadMessage),
        }
    }

    async fn propose(&self, command: Command, scope: Scope) -> Result<Response, Error> {
        self.check_running()?;
        let inner = self.inner()?;
        let (proposal, response) = Proposal::new(vec![command], scope);
        let after = inner.cluster.propose_timeout;
        let proposed = async {
            inner.proposals.send(proposal).await.map_err(|_| Error::Stopped)?;
            response.await.unwrap_or(Err(Error::Stopped))
        };
        let done = timeout(after, proposed).await.unwrap_or(Err(Error::Unknown { after }));
        let done = done.map_err(|error| inner.blame_disk(error))?;
        let result = done.results.into_iter().next().ok_or(Error::BadMessage)?;
        result.map_err(Error::from)
    }

    async fn lease_command(&self, command: Command) -> Result<Lease, Error> {
        match self.propose(command, Scope::Cluster).await? {
            Response::Lease(lease) => Ok(lease),
            Response::Txn(_) | Response::Done { .. } => Err(Error::BadMessage),
        }
    }

    async fn done_command(&self, command: Command) -> Result<Revision, Error> {
        match self.propose(command, Scope::Cluster).await? {
            Response::Done { revision } => Ok(revision),
            Response::Txn(_) | Response::Lease(_) => Err(Error::BadMessage),
        }
    }
}

/// Returns openraft's configuration. `election` is the election timeout in milliseconds.
fn raft_config(options: &Options, election: u64) -> openraft::Config {
    openraft::Config {
        cluster_name: "smr".to_owned(),
        // The `election` module starts elections and sends heartbeats. These times only bound
        // how long a vote or the confirmation of a read may take, and how long votes are
        // refused after a heartbeat. openraft wants them in this order.
        enable_elect: false,
        enable_heartbeat: false,
        heartbeat_interval: election.max(3) - 2,
        election_timeout_min: election.max(3) - 1,
        election_timeout_max: election.max(3),
        install_snapshot_timeout: 60_000,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.keep_entries,
        ..openraft::Config::default()
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("node_id", &self.status().node_id).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}
