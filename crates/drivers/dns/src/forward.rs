//! Forwards queries for names outside the zone to upstream servers, coalescing identical ones.

mod upstream;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{sleep, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use upstream::Upstream;
pub use upstream::UpstreamStats;

use crate::{
    cache::Cache,
    name,
    options::{CacheOptions, ForwardOptions},
    reply::{Entry, Reply},
    stats::Counters,
    wire::{Query, kind, rcode},
};

/// The maximum number of attempts per upstream for one query.
const ATTEMPTS_PER_UPSTREAM: usize = 3;

/// The maximum probe backoff, as a multiple of the initial interval.
const MAX_PROBE_BACKOFF_FACTOR: u32 = 16;

/// The probe interval while all upstreams are healthy.
const HEALTHY_PROBE_INTERVAL: Duration = Duration::from_mins(1);

/// The domain of probe queries. It does not exist, and no resolver treats it specially.
const PROBE_DOMAIN: &str = "smr-loop-probe.internal";

/// The forwarder, which queries upstreams and caches their responses.
#[derive(Debug)]
pub(crate) struct Forwarder {
    pub(crate) cache: Cache,
    pub(crate) counters: Counters,
    options: ForwardOptions,
    upstreams: RwLock<Arc<[Arc<Upstream>]>>,
    /// The addresses this server listens on, which are never used as upstreams.
    own_addresses: RwLock<BTreeSet<SocketAddr>>,
    /// Other addresses that reach this server.
    aliases: RwLock<BTreeSet<SocketAddr>>,
    in_flight: Mutex<HashMap<Box<[u8]>, watch::Receiver<ForwardState>>>,
    permits: Arc<Semaphore>,
    /// The names of probes in flight, and whether each looped back to us.
    probes: Mutex<HashMap<Vec<u8>, bool>>,
    probe_needed: Notify,
    started_at: Instant,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The state of a forwarded query.
#[derive(Debug, Clone)]
enum ForwardState {
    Pending,
    Answered(Arc<Entry>),
    Failed,
}

impl Forwarder {
    pub(crate) fn new(
        cache: CacheOptions,
        options: ForwardOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self {
            cache: Cache::new(cache),
            counters: Counters::default(),
            permits: Arc::new(Semaphore::new(options.max_in_flight)),
            options,
            upstreams: RwLock::new(Arc::new([])),
            own_addresses: RwLock::default(),
            aliases: RwLock::default(),
            in_flight: Mutex::default(),
            probes: Mutex::default(),
            probe_needed: Notify::new(),
            started_at: Instant::now(),
            tasks,
            stop,
        }
    }

    /// Returns the milliseconds since the server started.
    pub(crate) fn now(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Replaces the upstreams, keeping the health state of those that remain.
    pub(crate) fn set_upstreams(&self, addresses: &[SocketAddr]) {
        let mut current = self.upstreams.write().unwrap_or_else(PoisonError::into_inner);
        let mut seen = BTreeSet::new();
        *current = addresses
            .iter()
            .filter(|address| seen.insert(**address))
            .map(|address| {
                let known = current.iter().find(|it| it.address == *address);
                known.map_or_else(|| Arc::new(Upstream::new(*address)), Arc::clone)
            })
            .collect();
        drop(current);
        self.probe_needed.notify_one();
    }

    /// Sets the addresses that this server listens on.
    pub(crate) fn set_own_addresses(&self, own: BTreeSet<SocketAddr>) {
        *self.own_addresses.write().unwrap_or_else(PoisonError::into_inner) = own;
    }

    /// Sets the other addresses that reach this server.
    pub(crate) fn set_aliases(&self, aliases: BTreeSet<SocketAddr>) {
        *self.aliases.write().unwrap_or_else(PoisonError::into_inner) = aliases;
    }

    /// Returns whether this address reaches this server.
    fn is_own(&self, address: &SocketAddr) -> bool {
        let is_in = |all: &RwLock<BTreeSet<SocketAddr>>| {
            all.read().unwrap_or_else(PoisonError::into_inner).contains(address)
        };
        is_in(&self.own_addresses) || is_in(&self.aliases)
    }

    pub(crate) fn stats(&self) -> Vec<UpstreamStats> {
        self.upstreams().iter().map(|upstream| upstream.stats()).collect()
    }

    /// Returns whether a query is one of our probes that looped back, and records it if so.
    pub(crate) fn is_own_probe(&self, query: &Query) -> bool {
        lock(&self.probes).get_mut(query.name()).map(|looped| *looped = true).is_some()
    }

    /// Resolves a query that is not cached or has expired. Returns `None` for SERVFAIL.
    pub(crate) async fn resolve(self: &Arc<Self>, query: &Query) -> Option<Arc<Entry>> {
        let now = self.now();
        let stale = self.cache.get(query.key()).filter(|entry| entry.is_usable(now));
        // The upstreams failed recently: serve the expired response without retrying.
        if let Some(entry) = stale.as_ref().filter(|entry| entry.is_backing_off(now)) {
            self.counters.stale.fetch_add(1, Relaxed);
            return Some(Arc::clone(entry));
        }
        let wait = if stale.is_some() { self.options.stale_after } else { self.options.deadline };
        let state = match self.join_or_start(query) {
            Some(mut receiver) => {
                let done = receiver.wait_for(|state| !matches!(state, ForwardState::Pending));
                match timeout(wait, done).await {
                    Ok(Ok(state)) => state.clone(),
                    _ => ForwardState::Failed,
                }
            }
            None => ForwardState::Failed,
        };
        if let ForwardState::Answered(entry) = state {
            // Prefer an expired response to an upstream error.
            let is_error = matches!(entry.reply.rcode, rcode::SERVFAIL | rcode::REFUSED);
            if !is_error || stale.is_none() {
                return Some(entry);
            }
        }
        if stale.is_some() {
            self.counters.stale.fetch_add(1, Relaxed);
        }
        stale
    }

    /// Joins an identical query in flight or starts a new one. Returns `None` if too many are in
    /// flight.
    fn join_or_start(self: &Arc<Self>, query: &Query) -> Option<watch::Receiver<ForwardState>> {
        let mut in_flight = lock(&self.in_flight);
        // If the sender is gone, its task has ended and no response will arrive.
        let alive = |it: &&watch::Receiver<ForwardState>| it.has_changed().is_ok();
        if let Some(receiver) = in_flight.get(query.key()).filter(alive) {
            self.counters.coalesced.fetch_add(1, Relaxed);
            return Some(receiver.clone());
        }
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            self.counters.overloaded.fetch_add(1, Relaxed);
            return None;
        };
        let (sender, receiver) = watch::channel(ForwardState::Pending);
        in_flight.insert(query.key().into(), receiver.clone());
        drop(in_flight);
        let (this, query) = (Arc::clone(self), query.clone());
        self.tasks.spawn(async move {
            let state = tokio::select! {
                state = this.fetch(&query) => state,
                () = this.stop.cancelled() => ForwardState::Failed,
            };
            lock(&this.in_flight).remove(query.key());
            sender.send_replace(state);
            drop(permit);
        });
        Some(receiver)
    }

    /// Queries the upstreams and caches the response.
    async fn fetch(&self, query: &Query) -> ForwardState {
        self.counters.forwarded.fetch_add(1, Relaxed);
        let reply = self.query_upstreams(query).await;
        let now = self.now();
        if !reply.as_ref().is_some_and(is_definitive) {
            self.counters.failed.fetch_add(1, Relaxed);
            if let Some(old) = self.cache.get(query.key()).filter(|old| old.is_usable(now)) {
                old.retry_at.store(now + self.options.failure_backoff.as_millis() as u64, Relaxed);
                return ForwardState::Failed;
            }
        }
        reply.map_or(ForwardState::Failed, |reply| {
            ForwardState::Answered(self.cache.insert(query.key(), reply, now))
        })
    }

    /// Queries the upstreams in order, starting the next one when the current one fails or is slow.
    async fn query_upstreams(&self, query: &Query) -> Option<Reply> {
        let mut queue = self.attempt_order();
        let deadline = Instant::now() + self.options.deadline;
        let mut running = FuturesUnordered::new();
        // The upstreams that have not responded yet, and when each was queried.
        let mut pending: BTreeMap<SocketAddr, (Arc<Upstream>, Instant)> = BTreeMap::new();
        let mut error_reply = None;
        let mut next_at = Instant::now();
        while !(running.is_empty() && queue.is_empty()) {
            tokio::select! {
                    biased;
                    Some((upstream, result)) = running.next(), if !running.is_empty() => {
                        let upstream: Arc<Upstream> = upstream;
                        pending.remove(&upstream.address);
                        match result {
                            Ok(reply) if is_definitive(&reply) => {
                                pending.retain(|_, (_, since)| since.elapsed() >= self.options.hedge_delay);
                                for (slow, _) in pending.values() {
                self.record_failure(slow);
            }
                                return Some(reply);
                            }
                            // The upstream responded with an error, so retrying it is pointless.
                            Ok(reply) => {
                                queue.retain(|it| it.address != upstream.address);
                                error_reply = Some(reply);
                            }
                            Err(error) => {
                                let address = upstream.address;
                                tracing::debug!(%address, %error, "no response from upstream `{address}`");
                                self.record_failure(&upstream);
                            }
                        }
                        next_at = Instant::now();
                    }
                    () = sleep_until(next_at.into()), if !queue.is_empty() => {
                        if let Some(upstream) = queue.pop_front() {
                            let asked = (Arc::clone(&upstream), Instant::now());
                            pending.entry(upstream.address).or_insert(asked);
                            let limit = deadline.saturating_duration_since(Instant::now());
                            running.push(async move {
                                let result = upstream.exchange(query, limit).await;
                                (upstream, result)
                            });
                        }
                        next_at += self.options.hedge_delay;
                    }
                    () = sleep_until(deadline.into()) => break,
                }
        }
        for (slow, _) in pending.values() {
            self.record_failure(slow);
        }
        error_reply
    }

    /// Returns the upstreams in query order, healthy ones first.
    fn attempt_order(&self) -> VecDeque<Arc<Upstream>> {
        let all = self.upstreams();
        let is_usable = |it: &&Arc<Upstream>| !it.is_looping() && !self.is_own(&it.address);
        let (down, up): (Vec<_>, Vec<_>) =
            all.iter().filter(is_usable).partition(|it| it.is_down());
        let round: Vec<_> = up.into_iter().chain(down).cloned().collect();
        (0..ATTEMPTS_PER_UPSTREAM).flat_map(|_| round.iter().cloned()).collect()
    }

    fn record_failure(&self, upstream: &Upstream) {
        if upstream.record_failure() {
            self.probe_needed.notify_one();
        }
    }

    /// Probes upstreams: new ones immediately, failing or looping ones until they recover, and all
    /// of them periodically.
    pub(crate) async fn probe_upstreams(self: Arc<Self>) {
        let mut interval = self.options.probe_interval;
        let mut probe_all = false;
        loop {
            // Add jitter. If two servers that forward to each other probed at the same time, each
            // would conclude that the loop is gone.
            let jitter = self.options.probe_interval.mul_f64(rand::random::<f64>() / 8.0);
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = sleep(jitter) => {}
            }
            let all = self.upstreams();
            let due = all.iter().filter(|it| probe_all || it.is_suspect());
            join_all(due.map(|upstream| self.probe(upstream))).await;
            let any_suspect = all.iter().any(|it| it.is_suspect());
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.probe_needed.notified() => {
                    interval = self.options.probe_interval;
                    probe_all = false;
                }
                () = sleep(if any_suspect { interval } else { HEALTHY_PROBE_INTERVAL }) => {
                    interval = (interval * 2).min(self.options.probe_interval * MAX_PROBE_BACKOFF_FACTOR);
                    probe_all = !any_suspect;
                }
            }
        }
    }

    /// Queries a random name. If that query arrives back at this server, there is a forwarding
    /// loop.
    async fn probe(&self, upstream: &Arc<Upstream>) {
        if self.is_own(&upstream.address) {
            return upstream.record_probe(true, true);
        }
        let text = format!("{:016x}.{PROBE_DOMAIN}", rand::random::<u64>());
        let Ok(name) = name::absolute(&text) else { return };
        let query = Query::new(0, &name, kind::TXT);
        lock(&self.probes).insert(name.clone(), false);
        let result = tokio::select! {
            result = upstream.exchange(&query, self.options.probe_timeout) => result,
            () = self.stop.cancelled() => return,
        };
        let looped = lock(&self.probes).remove(&name).unwrap_or_default();
        upstream.record_probe(result.is_ok(), looped);
        if result.is_err() && !looped {
            upstream.record_failure();
        }
    }

    fn upstreams(&self) -> Arc<[Arc<Upstream>]> {
        Arc::clone(&self.upstreams.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Returns whether the reply is definitive: NOERROR or NXDOMAIN.
fn is_definitive(reply: &Reply) -> bool {
    matches!(reply.rcode, rcode::OK | rcode::NXDOMAIN)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
