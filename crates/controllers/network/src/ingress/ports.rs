//! Publishes ports on this node.
//!
//! Kernel rules divert a port's traffic from any program that listens on it, even `sshd`. The node
//! therefore first binds the port with a relay socket, and installs the NAT rules only if that
//! succeeds. The socket also keeps other programs from taking the port, and serves the clients that
//! the kernel cannot forward.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use smr_agent::HostPorts;
use smr_host_net::{HostError, PortRules, Warning};
use smr_ingress::{Plan, PortPlan};
use smr_mesh::{HostPort, NodeNumber, PortRouting, Transport};
use smr_model::spec::ProxyProtocol;
use smr_proxy::{Relay, RelayConfig};
use smr_wire::{NetworkPort, PortServer};

use super::{RETRY_DELAY, Status, bind_attempts::BindAttempts, taken_ports::with_protocol};
use crate::{NetworkContext, NetworkShared, error_chain::error_chain, status::publish};

/// The relay sockets and kernel rules of the published ports.
pub(super) struct PublishedPorts {
    shared: Arc<NetworkShared>,
    rules: Result<PortRules, HostError>,
    /// Each relay with the plan that it serves.
    relays: BTreeMap<HostPort, (Relay, Option<PortPlan>)>,
    attempts: BindAttempts,
    /// The last routing configuration for the kernel.
    routing: PortRouting,
    /// Whether the last rules that the kernel accepted forward anything.
    has_rules: bool,
    /// The dead nodes whose connections have been reset.
    dead: BTreeSet<u64>,
}

impl PublishedPorts {
    pub(super) fn new(context: &NetworkContext) -> Self {
        Self {
            shared: Arc::clone(&context.shared),
            rules: PortRules::new(&context.config.overlay.interface),
            relays: BTreeMap::new(),
            attempts: BindAttempts::default(),
            routing: PortRouting::default(),
            has_rules: false,
            dead: BTreeSet::new(),
        }
    }

    /// Adds the plan's ports to `routing`, and applies it.
    pub(super) async fn apply(
        &mut self,
        plan: &Plan,
        mut routing: PortRouting,
        docker_ports: &HostPorts,
    ) -> Status {
        let mut status = Status::default();
        let is_wanted =
            |port: &HostPort| plan.ports.contains_key(port) && !is_docker_port(*port, docker_ports);
        self.relays.retain(|port, _| is_wanted(port));
        self.attempts.retain(is_wanted);
        for (&port, port_plan) in &plan.ports {
            let served_by = if is_wanted(&port) {
                self.bind(port, port_plan, &mut status)
            } else {
                PortServer::Container
            };
            if port_plan.proxy_protocol.is_none() {
                routing.ports.insert(port, port_plan.forwarding.clone());
                routing.used_by_others.extend((served_by != PortServer::Kernel).then_some(port));
            }
            let (object, ready) =
                (port_plan.forwarding.name.clone(), Some(port_plan.backends.len()));
            status.ports.push(NetworkPort { port: port.to_string(), object, ready, served_by });
        }
        self.routing = routing;
        match self.ensure_rules().await {
            Ok(warnings) => {
                self.has_rules = !self.routing.ports.is_empty();
                status.problems.extend(warnings);
            }
            // A node that lacks the privileges cannot have created rules that need removing.
            Err(_) if plan.objects.is_empty() && !self.has_rules => {}
            Err(error) => {
                status.has_stale_rules = self.has_rules;
                status.add_temporary_problem(format!(
                    "replicas do not see the addresses of clients, and those on other nodes may be unreachable: {error}"
                ));
                let by_kernel =
                    status.ports.iter_mut().filter(|it| it.served_by == PortServer::Kernel);
                by_kernel.for_each(|port| port.served_by = PortServer::Relay);
            }
        }
        status
    }

    /// Binds the port if necessary and updates its relay.
    fn bind(&mut self, port: HostPort, plan: &PortPlan, status: &mut Status) -> PortServer {
        let transport = match port.transport {
            Transport::Tcp => smr_proxy::Transport::Tcp,
            Transport::Udp => smr_proxy::Transport::Udp,
        };
        let (relay, served) = match self.relays.entry(port) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let neighbour = self.shared.neighbour_with_port(port);
                match self.attempts.bind(port, neighbour, || Relay::bind(transport, port.number)) {
                    Ok(relay) => entry.insert((relay, None)),
                    Err(reason) => {
                        let object = &plan.forwarding.name;
                        if self.attempts.take_new_conflict(port)
                            && let Some((group, name)) = object.split_once('/')
                        {
                            status.add_conflict(group, name, &reason);
                        }
                        status.add_unserved_port(port, [object.clone()], &reason);
                        status.add_temporary_problem(format!(
                            "{reason}, so `containers/{object}` is published only on the other nodes"
                        ));
                        return PortServer::Nothing;
                    }
                }
            }
        };
        if served.as_ref() != Some(plan) {
            relay.set(relay_config(plan));
            *served = Some(plan.clone());
        }
        if plan.proxy_protocol.is_some() { PortServer::Relay } else { PortServer::Kernel }
    }

    /// Applies the last plan. Returns the warnings, or the error's text.
    async fn ensure_rules(&mut self) -> Result<Vec<String>, String> {
        let rules = self.rules.as_mut().map_err(|error| error_chain(error))?;
        let outcome = rules.ensure(&self.routing).await.map_err(|error| error_chain(&error))?;
        let is_relaying = outcome.warnings.contains(&Warning::RelayingIpv6);
        publish(&self.shared.lacks_ipv6_forwarding, is_relaying);
        Ok(outcome.warnings.iter().map(ToString::to_string).collect())
    }

    /// Pauses `proxy_ports` and the TCP ports that only the relay serves, so that new clients wait
    /// for the next process. Returns whether any port was paused.
    pub(super) async fn pause(&mut self, proxy_ports: BTreeSet<HostPort>) -> bool {
        let relayed = self.relays.keys().filter(|port| !self.routing.ports.contains_key(port));
        self.routing.paused = relayed.copied().chain(proxy_ports).collect();
        !self.routing.paused.is_empty() && self.ensure_rules().await.is_ok()
    }

    /// Resets the connections that this node forwarded to nodes that have just died, so that
    /// clients reconnect instead of waiting for a timeout.
    pub(super) fn reset_connections_to(&mut self, dead: BTreeSet<u64>) {
        let known = std::mem::replace(&mut self.dead, dead);
        for (relay, _) in self.relays.values().filter(|_| self.dead != known) {
            relay.set_lost(
                self.dead.iter().map(|it| NodeNumber::from_id(*it).range().into()).collect(),
            );
        }
        let Ok(rules) = &self.rules else { return };
        for &node in self.dead.difference(&known).filter(|_| !self.routing.ports.is_empty()) {
            match rules.reset_connections_to(NodeNumber::from_id(node)) {
                Ok(0) => {}
                Ok(count) => {
                    tracing::info!(node, count, "reset the connections to a node that is down")
                }
                Err(error) => {
                    tracing::warn!(node, error = %error_chain(&error), "cannot reset the connections to a node that is down");
                }
            }
        }
    }

    /// Waits until the host's rules no longer match the last plan.
    pub(super) async fn wait_for_drift(&mut self) {
        let Ok(rules) = &mut self.rules else { return std::future::pending().await };
        if let Err(error) = rules.wait_for_drift().await {
            tracing::warn!(error = %error_chain(&error), "cannot watch the rules for published ports");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn relay_config(plan: &PortPlan) -> RelayConfig {
    RelayConfig {
        backends: plan
            .backends
            .iter()
            .map(|backend| smr_proxy::Backend {
                address: backend.address,
                id: backend.replica.generated_name(),
            })
            .collect(),
        allow: plan.forwarding.allow.clone(),
        has_affinity: plan.forwarding.has_affinity,
        proxy_protocol: plan.proxy_protocol.map(|version| match version {
            ProxyProtocol::V1 => smr_proxy::ProxyProtocol::V1,
            ProxyProtocol::V2 => smr_proxy::ProxyProtocol::V2,
        }),
    }
}

/// Returns whether Docker binds the port for a local replica.
pub(super) fn is_docker_port(port: HostPort, docker_ports: &HostPorts) -> bool {
    docker_ports.contains(&with_protocol(port))
}
