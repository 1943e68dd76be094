//! Routes on a restricted worker, which has neither their keys nor their passwords.
//!
//! It passes the connections to its HTTP ports on to the proxies of the managers, unopened and over
//! the overlay. A PROXY header names the client.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use smr_control::{Control, Reflector};
use smr_ingress::{Backend, Plan, PortPlan};
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, SUBNETS};
use smr_mesh::{HostPort, PortForwarding};
use smr_model::{Health, ReplicaKey, spec::ProxyProtocol};

/// Which nodes relay, and to whom.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RouteRelays {
    /// Whether this node relays.
    is_relay: bool,
    /// The id and overlay address of each manager that is up.
    managers: Vec<(u64, IpAddr)>,
    /// The overlay addresses of the restricted workers.
    pub(super) workers: BTreeSet<IpAddr>,
}

impl RouteRelays {
    /// Returns a watch of the rows that [`update`](Self::update) reads.
    pub(super) fn changes(control: &Control) -> Reflector {
        let own = NODE_SETTINGS.key(control.node_id()).range();
        control.reflector([MEMBERS.range(), HEALTH.range(), SUBNETS.range(), own])
    }

    /// Reads the local copy.
    pub(super) fn update(&mut self, control: &Control) {
        let Ok(state) = control.network().state() else { return };
        let mut new = Self { is_relay: !control.nodes().is_manager_or_edge(), ..Self::default() };
        for (subnet, lease) in state.leases.iter().filter(|(_, it)| it.network().is_none()) {
            let Some(member) = lease.node().and_then(|id| control.nodes().member(id).ok()?) else {
                continue;
            };
            let address = subnet.v4.network().into();
            if member.restricted {
                new.workers.insert(address);
            } else if control
                .row(&HEALTH.key(member.id))
                .ok()
                .flatten()
                .is_none_or(|it| it.state != Health::Down)
            {
                new.managers.push((member.id, address));
            }
        }
        *self = new;
    }

    /// Returns whether this node's own connectivity keeps it from serving any of the plan's routes.
    pub(super) fn is_isolated(
        &self,
        plan: &Plan,
        unreachable: &BTreeSet<u64>,
        lacks_overlay: bool,
    ) -> bool {
        if !self.is_relay {
            return smr_ingress::is_isolated(&plan.routes, unreachable, lacks_overlay);
        }
        let is_cut_off = self.managers.iter().all(|(id, _)| unreachable.contains(id));
        !plan.routes.is_empty() && (lacks_overlay || is_cut_off)
    }

    /// On a relay, replaces the plan's routes with relays of `ports`.
    pub(super) fn rewrite(
        &self,
        plan: &mut Plan,
        ports: impl Iterator<Item = HostPort>,
        unreachable: &BTreeSet<u64>,
    ) {
        if !self.is_relay || std::mem::take(&mut plan.routes).is_empty() {
            return;
        }
        let is_any_reachable = self.managers.iter().any(|(id, _)| !unreachable.contains(id));
        for port in ports {
            let usable = self
                .managers
                .iter()
                .filter(|(id, _)| !is_any_reachable || !unreachable.contains(id));
            let backend = |&(id, address): &(u64, IpAddr)| Backend {
                replica: Arc::new(ReplicaKey::new("smr", "manager", id as u32)),
                address: SocketAddr::new(address, port.number),
            };
            plan.ports.entry(port).or_insert_with(|| PortPlan {
                forwarding: PortForwarding {
                    name: "routes".to_owned(),
                    ..PortForwarding::default()
                },
                backends: usable.map(backend).collect(),
                proxy_protocol: Some(ProxyProtocol::V2),
            });
        }
    }
}
