//! The `Lease` service, and tracking of remaining TTLs.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt, stream};
use smr_state::{Lease as Stored, LeaseId};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    area,
    proto::etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, lease_server::Lease,
    },
    shared::Shared,
    status,
};

/// Minimum lease TTL in seconds, as in etcd with default timing. A shorter lease could expire
/// during an election.
const MIN_TTL_SECONDS: u64 = 2;
/// Number of tracked leases at which expired ones are pruned.
const PRUNE_THRESHOLD: usize = 1024;
/// Maximum wait for the first request of a stream that will be refused.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The times at which this node saw leases granted or renewed.
#[derive(Debug, Default)]
pub(crate) struct LeaseClock(Mutex<HashMap<LeaseId, (u64, Instant)>>);

impl LeaseClock {
    /// Records that a lease's TTL was reset just now.
    fn renewed(&self, shared: &Shared, lease: &Stored) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.len() >= PRUNE_THRESHOLD
            && let Ok(active) = shared.store().leases()
        {
            seen.retain(|id, _| active.binary_search_by_key(id, |lease| lease.id).is_ok());
        }
        seen.insert(lease.id, (lease.renewals, Instant::now()));
    }

    /// Returns a lease's remaining TTL. A lease renewed on another node counts from the first query
    /// here.
    fn remaining_ttl(&self, lease: &Stored) -> Duration {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let known = seen.entry(lease.id).or_insert((lease.renewals, now));
        if known.0 != lease.renewals {
            *known = (lease.renewals, now);
        }
        Duration::from_secs(lease.ttl_seconds).saturating_sub(now - known.1)
    }
}

#[derive(Clone)]
pub(crate) struct LeaseService(pub(crate) Shared);

impl LeaseService {
    /// Returns the keys of a lease. A lease with hidden keys is reported as not found.
    fn keys(&self, id: i64) -> Result<Vec<String>, Status> {
        let keys = self.0.store().lease_keys(id as u64).map_err(status::from_store_error)?;
        if keys.iter().all(|key| key.starts_with(area::NETWORK_PREFIX)) {
            Ok(keys)
        } else {
            Err(status::lease_not_found())
        }
    }

    async fn keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let renewed = match self.keys(id) {
            Ok(_) => self.0.store().keep_alive(id as u64).await.map_err(status::from_store_error),
            Err(error) => Err(error),
        };
        let ttl = match renewed {
            Ok(lease) => {
                self.0.clock.renewed(&self.0, &lease);
                lease.ttl_seconds as i64
            }
            Err(error) if is_missing(&error) => 0,
            Err(error) => return Err(error),
        };
        Ok(LeaseKeepAliveResponse { header: self.0.header_now(), id, ttl })
    }
}

fn is_missing(error: &Status) -> bool {
    error.code() == tonic::Code::NotFound
}

#[tonic::async_trait]
impl Lease for LeaseService {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        self.0.require_write_access()?;
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        let ttl = u64::try_from(request.ttl).unwrap_or(0).max(MIN_TTL_SECONDS);
        let granted = self.0.store().grant_lease(request.id as u64, ttl).await;
        let lease = granted.map_err(status::from_store_error)?;
        self.0.clock.renewed(&self.0, &lease);
        Ok(Response::new(LeaseGrantResponse {
            header: self.0.header_now(),
            id: lease.id as i64,
            ttl: lease.ttl_seconds as i64,
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.0.require_write_access()?;
        self.0.require_leader(&request)?;
        let id = request.into_inner().id;
        self.0.barrier().await?;
        self.keys(id)?;
        let revision =
            self.0.store().revoke_lease(id as u64).await.map_err(status::from_store_error)?;
        Ok(Response::new(LeaseRevokeResponse { header: self.0.header(revision) }))
    }

    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        if let Err(refusal) = self.0.require_write_access() {
            // If the stream ends before `etcdctl` has sent its request, it reports only "EOF".
            let mut requests = request.into_inner();
            let _ = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, requests.message()).await;
            return Err(refusal);
        }
        self.0.require_leader(&request)?;
        let permit = self.0.stream_permit()?;
        let start = Some((self.clone(), request.into_inner(), permit));
        // Handle one request at a time, which applies backpressure to a client that does not read
        // its responses.
        let responses = stream::unfold(start, |state| async move {
            let (service, mut requests, permit) = state?;
            let stop = service.0.stop.clone();
            let request = tokio::select! {
                request = requests.message() => request,
                () = stop.cancelled() => return Some((Err(status::stopped()), None)),
            };
            match request {
                Ok(Some(request)) => match service.keep_alive(request.id).await {
                    Ok(response) => Some((Ok(response), Some((service, requests, permit)))),
                    Err(error) => Some((Err(error), None)),
                },
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        self.0.require_read_access()?;
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        let id = request.id;
        self.0.barrier().await?;
        let lease = self.0.store().lease(id as u64).map_err(status::from_store_error)?;
        let found = match (lease, self.keys(id)) {
            (Some(lease), Ok(keys)) => Some((lease, keys)),
            (None, _) => None,
            (_, Err(error)) if is_missing(&error) => None,
            (_, Err(error)) => return Err(error),
        };
        let header = self.0.header_now();
        let Some((lease, keys)) = found else {
            let answer = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
            return Ok(Response::new(answer));
        };
        let keys = if request.keys { keys } else { Vec::new() };
        Ok(Response::new(LeaseTimeToLiveResponse {
            header,
            id,
            ttl: self.0.clock.remaining_ttl(&lease).as_secs() as i64,
            granted_ttl: lease.ttl_seconds as i64,
            keys: keys.into_iter().map(|key| key.into_bytes().into()).collect(),
        }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.0.require_read_access()?;
        self.0.require_leader(&request)?;
        self.0.barrier().await?;
        let active = self.0.store().leases().map_err(status::from_store_error)?;
        let leases = active
            .into_iter()
            .map(|lease| lease.id as i64)
            .filter(|id| self.keys(*id).is_ok())
            .map(|id| LeaseStatus { id })
            .collect();
        Ok(Response::new(LeaseLeasesResponse { header: self.0.header_now(), leases }))
    }
}
