//! State shared by all services.

use std::sync::Arc;

use smr_state::{RangeOutcome, Revision, Txn, TxnOutcome};
use smr_store::{Leadership, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use crate::{
    Access, Options,
    area::{self, Target},
    lease::LeaseClock,
    proto::etcdserverpb::ResponseHeader,
    span::Span,
    status,
};

/// A cheap handle to the shared state, with an access level.
#[derive(Clone)]
pub(crate) struct Shared {
    inner: Arc<Inner>,
    access: Access,
    streams: Arc<Semaphore>,
    watches: Arc<Semaphore>,
}

pub(crate) struct Inner {
    pub(crate) options: Options,
    pub(crate) node_id: u64,
    leadership: watch::Receiver<Leadership>,
    pub(crate) clock: LeaseClock,
    pub(crate) stop: CancellationToken,
}

impl std::ops::Deref for Shared {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

impl Shared {
    pub(crate) fn new(options: Options, stop: CancellationToken) -> Self {
        let access = options.access;
        let inner = Arc::new(Inner {
            node_id: options.store.status().node_id,
            leadership: options.store.leadership(),
            clock: LeaseClock::default(),
            stop,
            options,
        });
        Self::with(inner, access)
    }

    /// Returns a handle for read-only clients, with separate limits of the same size.
    pub(crate) fn read_only(&self) -> Self {
        Self::with(Arc::clone(&self.inner), Access::ReadOnly)
    }

    fn with(inner: Arc<Inner>, access: Access) -> Self {
        let limits = inner.options.limits;
        let [streams, watches] =
            [limits.streams, limits.watches].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { inner, access, streams, watches }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.options.store
    }

    /// Returns a response header for `revision`.
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.options.cluster_id,
            member_id: self.node_id,
            revision: revision as i64,
            raft_term: self.leadership.borrow().term,
        })
    }

    /// Returns a response header for the current revision.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        self.header(self.store().revision())
    }

    /// Returns the oldest revision that clients may read at or watch from, or 0 if nothing is
    /// compacted.
    ///
    /// The keyspace can read at its newest compacted revision but not watch from it. In etcd both
    /// start at the same revision, so this returns the next one.
    pub(crate) fn first_revision(&self) -> Revision {
        match self.store().status().compacted {
            0 => 0,
            compacted => compacted + 1,
        }
    }

    /// Resolves `key` and `range_end` to the stored keys that the client may see.
    pub(crate) fn target(&self, key: &[u8], range_end: &[u8]) -> Target {
        Target::new(self.access, &Span::new(key, range_end))
    }

    /// Rejects a target with `custom` objects if the store does not have them.
    pub(crate) fn check_views(&self, target: &Target) -> Result<(), Status> {
        let is_complete = target.views.is_none() || (self.options.has_views)();
        if is_complete { Ok(()) } else { Err(status::no_views()) }
    }

    /// Rejects writes to keys that the client may not write.
    pub(crate) fn may_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        if self.access == Access::ReadOnly || self.store().is_mirror() {
            return Err(status::not_root());
        }
        let span = Span::new(key, range_end);
        // An empty range writes nothing, but must not be usable for probing other keys.
        let allowed = if span.is_empty() {
            self.access == Access::Full && key.starts_with(area::NETWORK_PREFIX.as_bytes())
        } else {
            area::writable(self.access, &span)
        };
        if allowed { Ok(()) } else { Err(status::outside_prefix(key)) }
    }

    /// Rejects mutating operations, such as lease grants, from clients without write access.
    pub(crate) fn require_write_access(&self) -> Result<(), Status> {
        match self.access {
            Access::Full => Ok(()),
            Access::ReadOnly => Err(status::not_root()),
            Access::ReadOnlyViews => Err(status::views_only()),
        }
    }

    /// Rejects clients that are restricted to views.
    pub(crate) fn require_read_access(&self) -> Result<(), Status> {
        match self.access {
            Access::Full | Access::ReadOnly => Ok(()),
            Access::ReadOnlyViews => Err(status::views_only()),
        }
    }

    /// Rejects a request that requires a leader if there is none. Queries the store directly,
    /// because its leadership notification arrives slightly after writes start to succeed.
    pub(crate) fn require_leader<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if wants_leader(request) && self.store().leader().is_none() {
            return Err(status::no_leader());
        }
        Ok(())
    }

    /// Subscribes to leadership changes.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Waits until the local copy has everything committed before this call.
    pub(crate) async fn barrier(&self) -> Result<(), Status> {
        self.store().barrier().await.map(|_| ()).map_err(status::from_store_error)
    }

    /// Runs a read-only transaction on the local copy.
    pub(crate) fn read(&self, txn: &Txn) -> Result<TxnOutcome, Status> {
        self.store().read_txn(txn).map_err(status::from_store_error)
    }

    /// Reads one range of the local copy.
    pub(crate) fn range(&self, query: &smr_state::RangeQuery) -> Result<RangeOutcome, Status> {
        self.store().range(query).map_err(status::from_store_error)
    }

    /// Runs a transaction.
    pub(crate) async fn commit(&self, txn: Txn) -> Result<TxnOutcome, Status> {
        self.store().txn(txn).await.map_err(status::from_store_error)
    }

    /// Acquires a permit for a stream.
    pub(crate) fn stream_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_| status::too_many_requests())
    }

    /// Acquires a permit for a watch.
    pub(crate) fn watch_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.watches).try_acquire_owned().ok()
    }
}

/// Returns whether the client asked to fail fast when there is no leader.
pub(crate) fn wants_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get("hasleader").is_some_and(|value| value == "true")
}
