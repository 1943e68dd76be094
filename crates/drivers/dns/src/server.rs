//! The server: listens, answers from the zone and the cache, and forwards the rest.

pub(crate) mod handler;
mod short;
mod sockets;
mod tcp;
mod udp;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    num::NonZero,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use ipnet::IpNet;
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    ClientContainer, Options, Zone,
    access::Access,
    error::{ListenError, StartError},
    forward::Forwarder,
    name,
    stats::{Counters, Stats},
};
use handler::{QueryHandler, ServerState};
use udp::Worker;

/// The default maximum number of UDP threads.
const DEFAULT_MAX_WORKERS: usize = 4;

/// A running server. Dropping it stops it; [`Server::stop`] also waits for that.
#[derive(Debug)]
pub struct Server {
    handler: Arc<QueryHandler>,
    workers: Vec<Worker>,
    listeners: Mutex<BTreeMap<SocketAddr, Listener>>,
    runtime: Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The listener on one address.
#[derive(Debug)]
struct Listener {
    /// The bound address, which differs from the requested one if that had port 0.
    address: SocketAddr,
    /// Stops the TCP listener and closes its open connections.
    stop: CancellationToken,
}

impl Server {
    /// Starts the threads and tasks. No address is bound until [`Server::listen`]. Must be called
    /// inside a tokio runtime, which must outlive the server.
    pub fn start(options: Options) -> Result<Self, StartError> {
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let forwarder = Forwarder::new(
            options.cache.clone(),
            options.forward.clone(),
            tasks.clone(),
            stop.clone(),
        );
        forwarder.set_upstreams(&options.upstreams);
        let forwarder = Arc::new(forwarder);
        tasks.spawn_on(Arc::clone(&forwarder).probe_upstreams(), &runtime);
        let count = match options.workers {
            0 => thread::available_parallelism().map_or(1, NonZero::get).min(DEFAULT_MAX_WORKERS),
            count => count,
        };
        let access = Access::new(&options.allow);
        let view = ServerState {
            zone: options.zone,
            access,
            cluster_only: HashSet::new(),
            clients: HashMap::new(),
            search: Arc::default(),
        };
        let handler = Arc::new(QueryHandler::new(view, forwarder, options.forward, options.tcp));
        let mut server = Self {
            handler,
            workers: Vec::new(),
            listeners: Mutex::default(),
            runtime,
            tasks,
            stop,
        };
        for number in 0..count {
            let worker = Worker::start(number, &server.handler, &server.runtime, &server.tasks)
                .map_err(|source| StartError::Threads { source })?;
            server.workers.push(worker);
        }
        Ok(server)
    }

    /// Replaces the zone. Blocks, usually for microseconds, until responses in progress are sent.
    /// After this returns, no ordinary UDP query is answered from the previous zone.
    pub fn set_zone(&self, zone: Zone) {
        let previous = self.handler.change(|view| std::mem::replace(&mut view.zone, zone));
        // Drop the old zone outside the lock, because freeing it is slow and would block queries.
        drop(previous);
    }

    /// Modifies the zone in place, with the same guarantee as `zone`. Queries are blocked
    /// meanwhile, so prepare as much as possible beforehand.
    pub fn change_zone(&self, change: impl FnOnce(&mut Zone)) {
        self.handler.change(|view| change(&mut view.zone));
    }

    /// Replaces the networks whose clients are served; loopback always is. Single-address entries
    /// denote the host.
    pub fn allow(&self, networks: &[IpNet]) {
        self.handler.change(|view| view.access = Access::new(networks));
    }

    /// Replaces the clients that are served cluster names only. They have their own resolvers for
    /// other names and fall back to those on REFUSED.
    pub fn set_cluster_only_clients(&self, addresses: HashSet<IpAddr>) {
        self.handler.change(|view| view.cluster_only = addresses);
    }

    /// Replaces the containers that may use short names, by address.
    pub fn set_clients(&self, clients: HashMap<IpAddr, Arc<ClientContainer>>) {
        let previous = self.handler.change(|view| std::mem::replace(&mut view.clients, clients));
        drop(previous);
        self.handler.clients_changed.send_replace(());
    }

    /// Replaces the host's search domains. A container's single-label name that is not in the
    /// cluster is tried under each, because some programs do not do that themselves.
    pub fn set_search(&self, domains: &[String]) {
        let domains = domains.iter().filter_map(|domain| name::absolute(domain).ok());
        let domains: Arc<[Vec<u8>]> = domains.filter(|domain| domain.len() > 1).collect();
        self.handler.change(|view| view.search = domains);
    }

    /// Replaces the upstreams, keeping the cache and the health state of those that remain.
    pub fn set_upstreams(&self, addresses: &[SocketAddr]) {
        self.handler.forwarder.set_upstreams(addresses);
    }

    /// Clears the cache.
    pub fn flush(&self) {
        self.handler.forwarder.cache.clear();
    }

    /// Listens on exactly these addresses, over UDP and TCP. Listeners already on them are kept, and
    /// all others are closed. A failing address does not affect the rest; call again to retry it.
    pub fn listen(&self, addresses: &BTreeSet<SocketAddr>) -> Vec<ListenError> {
        let mut listeners = self.listeners();
        let removed: Vec<SocketAddr> =
            listeners.keys().filter(|it| !addresses.contains(it)).copied().collect();
        for address in removed {
            if let Some(listener) = listeners.remove(&address) {
                self.close(&listener);
                tracing::info!(%address, "stopped serving DNS on `{address}`");
            }
        }
        let mut errors = Vec::new();
        for address in addresses {
            if !listeners.contains_key(address) {
                match self.open(*address) {
                    Ok(listener) => {
                        tracing::info!(address = %listener.address, "serving DNS on `{}`", listener.address);
                        listeners.insert(*address, listener);
                    }
                    Err(error) => errors.push(error),
                }
            }
        }
        let own = listeners.values().map(|it| it.address).collect();
        self.handler.forwarder.set_own_addresses(own);
        errors
    }

    /// Sets other addresses that reach this server, which would loop if used as upstreams.
    pub fn set_aliases(&self, addresses: BTreeSet<SocketAddr>) {
        self.handler.forwarder.set_aliases(addresses);
    }

    /// Returns the bound addresses.
    pub fn listening(&self) -> BTreeSet<SocketAddr> {
        self.listeners().values().map(|it| it.address).collect()
    }

    /// Returns the counters since the start.
    pub fn stats(&self) -> Stats {
        let mut stats = Stats::default();
        let counters = self.workers.iter().map(Worker::counters);
        let forwarder = &self.handler.forwarder;
        let shared: [&Counters; 2] = [&self.handler.counters, &forwarder.counters];
        for counters in counters.chain(shared) {
            counters.add_to(&mut stats);
        }
        stats.cache_entries = forwarder.cache.len() as u64;
        stats.cache_bytes = forwarder.cache.bytes();
        stats.revision = self.handler.view().zone.revision();
        stats.listening = self.listening().into_iter().collect();
        stats.upstreams = forwarder.stats();
        stats
    }

    /// Closes all sockets and stops all threads, connections and queries in flight.
    pub async fn stop(mut self) {
        self.signal_stop();
        let workers = std::mem::take(&mut self.workers);
        // Each thread exits after sending its current batch.
        let joined =
            self.runtime.spawn_blocking(move || workers.into_iter().for_each(Worker::join));
        if joined.await.is_err() {
            tracing::error!("a thread of the DNS server panicked");
        }
        self.tasks.wait().await;
    }

    fn open(&self, requested: SocketAddr) -> Result<Listener, ListenError> {
        let failed = |source| ListenError::new(requested, source);
        if requested.ip().is_unspecified() {
            return Err(ListenError::Wildcard { address: requested });
        }
        let bound = sockets::bind(requested, self.workers.len()).map_err(failed)?;
        let stop = self.stop.child_token();
        let entered = self.runtime.enter();
        let tcp = tokio::net::TcpListener::from_std(bound.tcp).map_err(failed)?;
        drop(entered);
        let serve = tcp::serve(Arc::clone(&self.handler), tcp, self.tasks.clone(), stop.clone());
        self.tasks.spawn_on(serve, &self.runtime);
        for (worker, socket) in self.workers.iter().zip(bound.udp) {
            worker.add(bound.address, socket).map_err(failed)?;
        }
        Ok(Listener { address: bound.address, stop })
    }

    fn close(&self, listener: &Listener) {
        listener.stop.cancel();
        for worker in &self.workers {
            worker.remove(listener.address);
        }
    }

    fn signal_stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.listeners().clear();
        for worker in &self.workers {
            worker.signal_stop();
        }
    }

    fn listeners(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Listener>> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.signal_stop();
    }
}
