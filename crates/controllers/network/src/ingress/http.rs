//! Runs the HTTP proxy while the cluster has routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use smr_agent::HostPorts;
use smr_certificates::Served;
use smr_config::AccessLog;
use smr_ingress::{Plan, is_on_any};
use smr_mesh::{HostPort, Transport};
use smr_model::{ServiceKey, spec::RouteTls};
use smr_proxy::{Limits, Options, Outage, Proxy};
use smr_wire::{NetworkPort, PortServer};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    Status,
    bind_attempts::BindAttempts,
    ports::is_docker_port,
    proxy_routes::{CertificateCache, proxy_routes},
    proxy_threads::ProxyThreads,
};
use crate::{NetworkContext, error_chain::error_chain, status::publish};

/// How long open requests may continue when the node stops. New clients wait during this time and
/// are refused after ten seconds, so the next process must start well before that.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(4);

/// The proxy with its sockets.
pub(super) struct HttpServer {
    context: NetworkContext,
    pub(super) proxy: Proxy,
    /// The addresses of each port, and whether it serves TLS.
    configured: BTreeMap<HostPort, (Vec<SocketAddr>, bool)>,
    /// The open ports. Dropping a guard closes the port gracefully.
    listening: BTreeMap<HostPort, DropGuard>,
    attempts: BindAttempts,
    servers: JoinSet<()>,
    threads: ProxyThreads,
    certificates: CertificateCache,
}

impl HttpServer {
    pub(super) fn new(context: &NetworkContext) -> Self {
        let config = &context.config.http;
        let options = Options {
            trusted: config.trusted.clone(),
            access_log: match config.access_log {
                AccessLog::Off => smr_proxy::AccessLog::Off,
                AccessLog::Text => smr_proxy::AccessLog::Text,
                AccessLog::Json => smr_proxy::AccessLog::Json,
            },
            prefers_near: config.prefers_near,
            limits: Limits { shutdown_grace: SHUTDOWN_GRACE, ..Limits::default() },
            ..Options::default()
        };
        let mut configured: BTreeMap<HostPort, (Vec<SocketAddr>, bool)> = BTreeMap::new();
        for (addresses, is_tls) in [(&config.listen, false), (&config.listen_tls, true)] {
            for address in addresses {
                let port = HostPort { transport: Transport::Tcp, number: address.port() };
                configured.entry(port).or_insert((Vec::new(), is_tls)).0.push(*address);
            }
        }
        Self {
            context: context.clone(),
            proxy: Proxy::new(options),
            configured,
            listening: BTreeMap::new(),
            attempts: BindAttempts::default(),
            servers: JoinSet::new(),
            threads: ProxyThreads::default(),
            certificates: CertificateCache::default(),
        }
    }

    /// Returns the ports that the proxy listens on.
    pub(super) fn ports(&self) -> BTreeSet<HostPort> {
        self.listening.keys().copied().collect()
    }

    /// Returns the ports for routes.
    pub(super) fn configured_ports(&self) -> impl Iterator<Item = HostPort> {
        self.configured.keys().copied()
    }

    pub(super) fn set_certificates(&mut self, served: &Served) {
        self.certificates.update(served, &self.proxy);
    }

    /// Stops waiting for responses from the replicas on these nodes that have left the routes.
    pub(super) fn abandon_replicas(&self, unreachable: &BTreeSet<u64>, lost: &BTreeSet<u64>) {
        self.proxy.abandon_replicas(|address| {
            if is_on_any(address, lost) {
                Some(Outage::Lost)
            } else {
                is_on_any(address, unreachable).then_some(Outage::Unreachable)
            }
        });
    }

    /// Sets the routes, and opens or closes the ports.
    pub(super) fn apply(&mut self, plan: &Plan, docker_ports: &HostPorts) -> Status {
        self.proxy.set_routes(proxy_routes(plan, &self.context.control));
        while self.servers.try_join_next().is_some() {}
        let mut status = Status::default();
        if plan.routes.is_empty() {
            self.listening.clear();
            self.attempts.retain(|_| false);
            self.publish_ports(plan);
            return status;
        }
        for port in self.configured.keys().copied().collect::<Vec<_>>() {
            let served_by = if is_docker_port(port, docker_ports) {
                self.listening.remove(&port);
                PortServer::Container
            } else if let Err(reason) = self.listen(port) {
                if self.attempts.take_new_conflict(port) {
                    let objects: BTreeSet<_> = plan.routes.iter().map(|it| &it.object).collect();
                    for ServiceKey { group, name } in objects {
                        status.add_conflict(group, name, &reason);
                    }
                }
                let monitored = plan.routes.iter().filter(|it| it.route.is_monitored());
                let services: BTreeSet<_> =
                    monitored.map(|it| format!("{}/{}", it.object.group, it.object.name)).collect();
                if !services.is_empty() {
                    status.add_unserved_port(port, services, &reason);
                }
                status.add_temporary_problem(format!(
                    "{reason}, so routes are served there only by the other nodes"
                ));
                PortServer::Nothing
            } else {
                PortServer::Proxy
            };
            status.ports.push(NetworkPort {
                port: port.to_string(),
                served_by,
                ..NetworkPort::default()
            });
        }
        self.publish_ports(plan);
        status
    }

    /// Closes the ports until the next [`apply`](Self::apply). The host's firewall keeps them open,
    /// because a dropped packet would make clients wait.
    pub(super) fn refuse(&mut self) -> Status {
        if !self.listening.is_empty() {
            tracing::warn!(
                "this node reaches no replica of any route, so it refuses their clients"
            );
        }
        self.listening.clear();

        let problem = "this node reaches no replica of any route, so it refuses connections, and \
            clients try their next address";
        Status { problems: vec![problem.to_owned()], ..Status::default() }
    }

    fn listen(&mut self, port: HostPort) -> Result<(), String> {
        if self.listening.contains_key(&port) {
            return Ok(());
        }
        let (addresses, is_tls) = &self.configured[&port];
        let threads =
            self.threads.handle().map_err(|it| format!("cannot start the proxy: {it}"))?;
        let neighbour = self.context.shared.neighbour_with_port(port);
        let sockets = self.attempts.bind(port, neighbour, || {
            let _in_proxy_runtime = threads.enter();
            smr_listener::bind(addresses).map_err(|error| match error {
                smr_listener::Error::InUse { source, .. } => source,
                error => std::io::Error::other(error_chain(&error)),
            })
        })?;
        let (plain, tls) = if *is_tls { (Vec::new(), sockets) } else { (sockets, Vec::new()) };
        let (proxy, shutdown) = (self.proxy.clone(), CancellationToken::new());
        self.listening.insert(port, shutdown.clone().drop_guard());
        self.servers.spawn_on(async move { proxy.serve(plain, tls, shutdown).await }, threads);
        Ok(())
    }

    /// Tells [`crate::host_firewall`] which ports are open, and which of them routes need.
    fn publish_ports(&self, plan: &Plan) {
        let monitored = || plan.routes.iter().map(|it| &it.route).filter(|it| it.is_monitored());
        // A public CA validates over plain HTTP.
        let is_needed = |is_tls: bool| {
            monitored().any(|route| match route.effective_tls() {
                RouteTls::Off => !is_tls,
                RouteTls::Acme if route.certificate.is_none() => true,
                RouteTls::Acme | RouteTls::Internal => is_tls,
            })
        };

        let ports = self.listening.keys().map(|port| (*port, is_needed(self.configured[port].1)));
        publish(&self.context.shared.proxy_ports, ports.collect());
    }

    /// Closes the ports, and waits for open requests.
    pub(super) async fn shutdown(mut self) {
        self.listening.clear();
        while self.servers.join_next().await.is_some() {}
    }
}
