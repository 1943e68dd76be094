//! The handle through which the node configures and runs the proxy.

use std::{
    collections::BTreeSet,
    collections::HashMap,
    fmt,
    net::IpAddr,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use smr_listener::Admission;
use tokio::{
    net::TcpListener,
    sync::{Notify, Semaphore},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{
    Certificate, CertifiedKey, Challenges, Health, Options, Outage, Problem, Route, RouteCheck,
    RouteOutcomes,
    admission::admission,
    challenge::ChallengeStore,
    checks, compress,
    health::HealthChecks,
    host,
    problems::Problems,
    server,
    table::Table,
    telemetry::{self, HostMetrics},
    tls::CertificateStore,
    upstream::Upstream,
};

/// An HTTP and HTTPS reverse proxy. Clones share their state.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
}

/// The state that all connections use.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) table: ArcSwap<Table>,
    /// Wakes the requests that wait for a backend.
    pub(crate) table_changed: Notify,
    /// The backends that have left the table, for as long as they have requests. The lock also
    /// serializes updates, because each table inherits the pools of the previous one.
    retired: Mutex<Vec<Weak<Upstream>>>,
    pub(crate) health: HealthChecks,
    /// See [`Proxy::set_relays`].
    pub(crate) relays: ArcSwap<BTreeSet<IpAddr>>,
    pub(crate) certificates: CertificateStore,
    pub(crate) challenges: ChallengeStore,
    pub(crate) admission: Admission,
    pub(crate) compressors: Arc<Semaphore>,
    pub(crate) passwords: crate::auth::PasswordChecker,
    pub(crate) problems: Problems,
    /// Counts requests without a route under one label, because clients choose their host names.
    pub(crate) unrouted: HostMetrics,
}

impl Proxy {
    /// Returns a proxy without routes, certificates or challenges.
    pub fn new(options: Options) -> Self {
        let shared = Shared {
            table: ArcSwap::default(),
            table_changed: Notify::new(),
            retired: Mutex::default(),
            health: HealthChecks::new(),
            relays: ArcSwap::default(),
            certificates: CertificateStore::new(),
            challenges: ChallengeStore::new(options.limits.challenge_wait),
            admission: admission(&options.limits),
            compressors: Arc::new(Semaphore::new(compress::MAX_STREAMS)),
            passwords: crate::auth::PasswordChecker::new(),
            problems: Problems::default(),
            unrouted: HostMetrics::new(""),
            options,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Replaces all routes. Of several objects with the same host and path, the first is used. One
    /// object may have several such routes, one for each release, which share its requests.
    ///
    /// Once this returns, no new request goes to a removed backend, and its idle connections are
    /// closed. Requests in flight, streams and WebSockets continue.
    pub fn set_routes(&self, routes: Vec<Route>) {
        let mut retired = self.shared.retired.lock();
        retired.retain(|upstream| upstream.strong_count() > 0);
        let previous = self.shared.table.load_full();
        let table = Arc::new(Table::build(routes, &previous));
        self.shared.table.store(Arc::clone(&table));
        for upstream in previous.upstreams_missing_from(&table) {
            upstream.retire();
            retired.push(Arc::downgrade(upstream));
        }
        self.shared.table_changed.notify_waiters();
    }

    /// Stops waiting for the removed replicas for whose address `outage` returns something.
    pub fn abandon_replicas(&self, outage: impl Fn(SocketAddr) -> Option<Outage>) {
        for upstream in self.retired_upstreams() {
            if let Some(outage) = upstream.replica_address().and_then(&outage) {
                upstream.abandon(outage);
            }
        }
    }

    /// Waits for the requests that removed backends with this [`id`](crate::Backend::id) still
    /// serve. WebSockets and other streams that may never end do not count.
    pub async fn wait_for_requests(&self, id: &str) {
        for upstream in self.retired_upstreams() {
            if upstream.name() == id {
                upstream.wait_for_requests().await;
            }
        }
    }

    fn retired_upstreams(&self) -> Vec<Arc<Upstream>> {
        self.shared.retired.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Sets the addresses that relay connections unopened. They may name the client in a PROXY
    /// header, but are not trusted otherwise.
    pub fn set_relays(&self, addresses: BTreeSet<IpAddr>) {
        self.shared.relays.store(Arc::new(addresses));
    }

    /// Asks auth servers about a visitor without credentials, and verifies the certificates of targets:
    /// those of all routes, or of the routes of `host`. Each route takes a few seconds at most.
    pub async fn check_routes(&self, host: Option<&str>) -> Vec<RouteCheck> {
        /// Limits the load on an auth server that guards many routes.
        const MAX_CONCURRENT: usize = 16;

        let mut routes = self.shared.table.load().checked.clone();
        routes.retain(|route| host.is_none_or(|host| route.host == host::canonical(host)));

        let mut found = Vec::new();
        for batch in routes.chunks(MAX_CONCURRENT) {
            let check = |route| checks::run(Arc::clone(&self.shared), Arc::clone(route));
            found.extend(batch.iter().map(check).collect::<JoinSet<_>>().join_all().await);
        }
        found
    }

    /// Waits for requests to fail for a new cause. Cancelling the wait loses nothing.
    pub async fn problems(&self) -> Vec<Problem> {
        self.shared.problems.take().await
    }

    /// Returns by object how many responses since the last call had a status below 500, and how many had not.
    pub fn take_responses(&self) -> Vec<(String, [u32; 2])> {
        let table = self.shared.table.load();
        table
            .counts
            .iter()
            .map(|(object, counts)| {
                (object.clone(), counts.each_ref().map(|it| it.swap(0, Relaxed)))
            })
            .collect()
    }

    /// Returns how the requests since the last call have ended, for each route that had any, and then
    /// for each of several replicas.
    pub fn take_outcomes(&self) -> Vec<RouteOutcomes> {
        let table = self.shared.table.load();
        let of_routes =
            table.outcomes.iter().filter_map(|((object, route), it)| it.take(object, route));
        of_routes.chain(table.take_replica_outcomes()).collect()
    }

    /// Requests the first page of a route, which is named as in [`RouteOutcomes`], and returns whether
    /// that fails. The request counts in no outcome or metric.
    pub async fn probe_fails(&self, object: &str, route: &str) -> bool {
        let Some(entry) = self.shared.table.load().named(object, route) else { return false };
        crate::probe::fails(&self.shared, entry).await.unwrap_or_default()
    }

    /// Sets the answer to health checks.
    pub fn set_health(&self, health: Health) {
        self.shared.health.set(health);
    }

    /// Fails all further health checks, but keeps serving. If load balancers have been checking,
    /// waits up to `balancer_wait` until they send no more requests and the open ones have ended.
    pub async fn leave_load_balancers(&self) {
        if !self.shared.health.begin_stop() {
            return;
        }
        tracing::info!("waiting for load balancers to take this node out of rotation");
        let left = async {
            self.shared.health.wait_until_noticed().await;
            let mut upstreams = self.retired_upstreams();
            upstreams.extend(self.shared.table.load().upstreams().cloned());
            for upstream in upstreams {
                upstream.wait_for_requests().await;
            }
        };
        if timeout(self.shared.options.limits.balancer_wait, left).await.is_err() {
            tracing::info!("stopping although this node may still have clients");
        }
    }

    /// Sets the certificate for clients that send no name, and for trusted proxies that send an
    /// unknown one.
    pub fn set_fallback_certificate(&self, key: Option<Arc<CertifiedKey>>) {
        self.shared.certificates.fallback.store(key);
    }

    /// Replaces all certificates. Keys are host names as in [`Route::host`].
    pub fn set_certificates(&self, certificates: HashMap<String, Certificate>) {
        self.shared.certificates.set(certificates);
    }

    /// Replaces all ACME challenges.
    pub fn set_challenges(&self, challenges: Challenges) {
        self.shared.challenges.set(challenges);
    }

    /// Serves until `shutdown` is cancelled. Then closes the listeners and idle connections, and
    /// returns when open requests have finished or their grace period is over.
    ///
    /// Dropping the future closes all connections. It can be called again with other listeners.
    pub fn serve(
        &self,
        http: Vec<TcpListener>,
        https: Vec<TcpListener>,
        shutdown: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        telemetry::describe_metrics();
        // Boxed to be optimized for speed; see `[profile.release]` in the workspace's manifest.
        Box::pin(server::serve(&self.shared, http, https, shutdown))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Proxy")
            .field("options", &self.shared.options)
            .finish_non_exhaustive()
    }
}
