//! Keeps the kernel rules that forward virtual addresses to ready replicas in line with the
//! endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use ipnet::Ipv4Net;
use smr_agent::Networks;
use smr_config::Config;
use smr_control::Reflector;
use smr_endpoints::{Endpoints, LocalEndpoints};
use smr_engine::Network;
use smr_host_net::{HostError, ServiceBridge, ServiceRouting, ServiceRules};
use smr_mesh::is_isolated_bridge;
use tokio::{sync::watch, time::Instant};

use crate::{
    AppliedRevisions, NetworkContext,
    error_chain::error_chain,
    primaries::Primaries,
    purge::BRIDGE_NAME_OPTION,
    service_plan::{HostInterfaces, ServicePlanner},
};

/// The retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long drains wait for a node that lacks its subnet or the engine's networks after a start. One
/// that lacks them for longer cannot reach containers, and must not delay every stop in the cluster.
const LOAD_WAIT: Duration = Duration::from_secs(15);

/// The service routing component.
pub(crate) struct Services {
    pub(crate) context: NetworkContext,
    pub(crate) local: watch::Receiver<Arc<LocalEndpoints>>,
    pub(crate) networks: watch::Receiver<Networks>,
    pub(crate) applied: AppliedRevisions,
}

impl Services {
    /// Runs until the node stops. The rules remain afterwards, so that connections survive.
    pub(crate) async fn run(mut self) {
        let stop = self.context.stop.clone();
        match ServiceRules::new(&self.context.config.overlay.interface) {
            Ok(rules) => tokio::select! {
                () = stop.cancelled() => {}
                () = self.follow(rules) => {}
            },
            Err(error) => {
                self.report_failure(&error);
                self.applied.services.set_stopped();
            }
        }
    }

    fn report_failure(&self, error: &HostError) {
        let text = format!(
            "service names resolve to replica addresses instead of virtual IPs: {}",
            error_chain(error)
        );
        self.context.shared.set_host_outcome("services", Err((error, text)));
        self.context.shared.set_routed_addresses(BTreeSet::new());
    }

    /// Applies the rules and publishes the routed addresses. Returns the plan on success.
    async fn apply(
        &self,
        rules: &mut ServiceRules,
        plan: ServiceRouting,
    ) -> Option<ServiceRouting> {
        match rules.ensure(&plan).await {
            Ok(masqueraded) => {
                self.context
                    .shared
                    .set_host_outcome("services", Ok(masquerade_warnings(&masqueraded)));
                self.context.shared.set_routed_addresses(plan.services.keys().copied().collect());
                Some(plan)
            }
            Err(error) => {
                self.report_failure(&error);
                None
            }
        }
    }

    async fn follow(&mut self, mut rules: ServiceRules) {
        let mut endpoints = Endpoints::new(self.context.control.node_id());
        let mut changes = Reflector::for_cache::<Endpoints>(self.context.control.store());
        let mut node_network = self.context.shared.node_network.subscribe();
        let mut unreachable = self.context.shared.unreachable_nodes();
        let mut planner = ServicePlanner::default();

        // Keep the previous process's rules until the full state is loaded.
        let mut primaries = Primaries::start(&self.context.config, &self.context.control).await;
        changes.update(&mut endpoints).await;
        let mut installed: Option<ServiceRouting> = None;
        let mut has_rules = false;
        // The interfaces of the last plan, unless its endpoints have changed since.
        let mut planned_for = None;
        let started = Instant::now();

        loop {
            if primaries.is_outdated() {
                tracing::warn!("this process has hung; holding the clients of its primaries");
                primaries = Primaries::start(&self.context.config, &self.context.control).await;
                changes = Reflector::for_cache::<Endpoints>(self.context.control.store());
                changes.update(&mut endpoints).await;
            }

            let node_subnet = self.context.shared.node_subnet();
            let cidr = node_subnet
                .as_ref()
                .map_or(self.context.config.overlay.cidr, |it| it.network.network);
            endpoints.add_range(cidr.into());
            endpoints.set_unreachable(&unreachable.borrow_and_update());
            let local = Arc::clone(&self.local.borrow_and_update());
            if planner.update(&mut endpoints, &local) {
                planned_for = None;
            }

            let networks = self.networks.borrow_and_update().clone();
            let device =
                node_subnet.iter().flat_map(|it| it.subnet.device_addresses()).find_map(|it| {
                    let interface = self.context.config.overlay.interface.clone();
                    if let IpAddr::V4(address) = it.addr() {
                        Some((interface, address))
                    } else {
                        None
                    }
                });
            let interfaces =
                HostInterfaces { bridges: bridges(&self.context.config, &networks), device };

            // Keep the previous process's rules until the engine's networks and the overlay are
            // known.
            let is_loaded = !networks.is_empty()
                && (node_subnet.is_some() || !self.context.config.overlay.enabled);
            if is_loaded && (installed.is_none() || planned_for.as_ref() != Some(&interfaces)) {
                let plan = planner.plan(&interfaces);
                if installed.as_ref() != Some(&plan) {
                    installed = self.apply(&mut rules, plan).await;
                    has_rules = installed.as_ref().map_or(has_rules, |it| !it.services.is_empty());
                }
                self.applied.objects_with_virtual_ip.send_replace(planner.objects());
                planned_for = Some(interfaces);
            }
            let is_overdue = started.elapsed() >= LOAD_WAIT;
            if installed.is_some() || is_overdue {
                primaries
                    .update(planner.primaries(&endpoints), &endpoints.own_primaries(&local))
                    .await;
            }

            // A rejected change leaves the earlier rules in place. If the kernel never took any, DNS
            // returns replica addresses instead, and there is nothing to wait for.
            let is_current = if is_loaded {
                installed.is_some() || !has_rules
            } else {
                is_overdue || planner.objects().is_empty()
            };
            if is_current {
                self.applied.services.set_applied(local.version, endpoints.revision());
            }

            tokio::select! {
                () = changes.update(&mut endpoints) => {}
                Ok(()) = self.local.changed() => {}
                Ok(()) = self.networks.changed() => {}
                Ok(()) = node_network.changed() => {}
                Ok(()) = unreachable.changed() => {}
                () = primaries.outdated() => {}
                () = tokio::time::sleep(RETRY_DELAY), if installed.is_none() => {}
                disturbed = rules.wait_for_drift() => {
                    if let Err(error) = disturbed {
                        tracing::warn!(error = %error_chain(&error), "cannot watch the virtual IP rules");
                        tokio::time::sleep(RETRY_DELAY).await;
                    } else {
                        tracing::warn!("another program changed the virtual IP rules; restoring them");
                    }
                    installed = None;
                }
            }
        }
    }
}

fn masquerade_warnings(bridges: &BTreeSet<String>) -> Vec<String> {
    let text = |name: &String| {
        format!(
            "connections from containers on `{name}` to a service on the same node appear to come from the gateway: \
             the kernel module `br_netfilter` is missing, or `net.bridge.bridge-nf-call-iptables` is 0 and the \
             bridge is not managed by smr"
        )
    };
    bridges.iter().map(text).collect()
}

/// Returns the bridges of the engine's networks, by network name.
fn bridges(config: &Config, networks: &Networks) -> BTreeMap<String, (String, ServiceBridge)> {
    let interface = &config.overlay.interface;
    let bridge = |network: &Network| {
        let name = bridge_name(network)?;
        let subnets = network.subnets.iter().filter_map(|it| it.parse::<Ipv4Net>().ok());
        let bridge = ServiceBridge {
            subnets: subnets.map(|it| it.trunc()).collect(),
            is_ours: name == config.overlay.bridge() || is_isolated_bridge(interface, &name),
        };
        Some((network.name.clone(), (name, bridge)))
    };
    networks.values().filter_map(bridge).collect()
}

/// Returns the interface of a network with the `bridge` driver.
pub(crate) fn bridge_name(network: &Network) -> Option<String> {
    let chosen = network.options.get(BRIDGE_NAME_OPTION).cloned();
    let dockers_default = || Some(format!("br-{}", network.id.get(..12)?));
    chosen.or_else(dockers_default).filter(|_| network.driver == "bridge")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_are_found_as_the_engine_names_them() {
        let network = |name: &str, driver: &str, bridge: Option<&str>| Network {
            id: "0123456789abcdef".to_owned(),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnets: vec!["172.18.0.0/16".to_owned(), "fd00::/64".to_owned()],
            options: bridge
                .map(|it| (BRIDGE_NAME_OPTION.to_owned(), it.to_owned()))
                .into_iter()
                .collect(),
            ..Network::default()
        };
        let all = [
            network("cluster", "bridge", Some("br-smr0")),
            network("back", "bridge", Some("smr0-back")),
            network("own", "bridge", None),
            network("lan", "macvlan", None),
        ];
        let host = smr_config::Host { hostname: "n1".to_owned(), home: "/root".into() };
        let config = Config::parse("", "smr.toml", &host).unwrap();
        let found = bridges(&config, &all.into_iter().map(|it| (it.name.clone(), it)).collect());
        let found: Vec<(&str, &str, bool, usize)> = found
            .iter()
            .map(|(name, (bridge, it))| {
                (name.as_str(), bridge.as_str(), it.is_ours, it.subnets.len())
            })
            .collect();
        let expected = [
            ("back", "smr0-back", true, 1),
            ("cluster", "br-smr0", true, 1),
            ("own", "br-0123456789ab", false, 1),
        ];
        assert_eq!(found, expected);
    }
}
