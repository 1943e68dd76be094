//! Keeps services on one node where their file assumes one host.
//!
//! These are preferences, so they move no running replica, yield to data, and allow a failover.

use std::collections::BTreeSet;

use smr_model::{Definition, HostNeed, constraint::Constraint, spec::ContainersSpec};

use super::{
    DeployedProject, Services,
    nodes::{has_written_rules, leader_of},
};

/// Returns whether [`DeployedProject::keep_on_one_host`] may concern a project with this service.
pub fn may_need_one_host(spec: &ContainersSpec) -> bool {
    spec.host_need().is_some()
        || spec.network_mode == "host"
        || spec.has_engine_socket()
        || is_on_default_bridge(spec)
        || external_networks(spec).next().is_some()
}

fn is_on_default_bridge(spec: &ContainersSpec) -> bool {
    spec.network_mode == "bridge" && spec.networks.is_empty()
}

fn external_networks(spec: &ContainersSpec) -> impl Iterator<Item = &str> {
    spec.networks.iter().filter(|it| it.group.is_empty()).map(|it| &*it.name)
}

/// The services that belong on one node.
#[derive(Default)]
struct HostGroup {
    members: BTreeSet<String>,
    /// Why they fail if they run apart; `None` if each needs only the host.
    cause: Option<String>,
}

impl DeployedProject<'_> {
    /// Adds the preferences to the project's services. Returns a warning if they may still run apart.
    pub fn keep_on_one_host(
        &self,
        definitions: &mut [Definition],
        is_moving_here: bool,
    ) -> Option<String> {
        let mut services = self.services_in(definitions);
        let HostGroup { members, cause } = self.host_group(&services);
        let spread_caller =
            spread_caller_warning(self.group, &services, &members).filter(|_| self.nodes.len() > 1);
        services.retain(|name, _| members.contains(*name));
        let preferences = self.preferences(&services, cause.is_some(), is_moving_here);
        let mut rule_sets = BTreeSet::new();
        let mut is_spread = false;
        for spec in services.values_mut() {
            let own_address = address_preference(spec);
            let has_replicas = spec.replica_count() > 1 || spec.is_global();
            let Some(placement) = &mut spec.placement else { continue };
            if has_written_rules(placement) {
                is_spread |= has_replicas;
                rule_sets.insert(placement.constraints.clone());
                continue;
            }
            placement.constraints = own_address.unwrap_or_else(|| preferences.clone());
            // After a failover, the first of them draws the others.
            placement
                .affinity
                .extend(cause.is_some().then(|| format!("~containers/{}/*", self.group)));
        }
        let nodes: BTreeSet<_> =
            members.iter().filter_map(|name| self.assigned.get(name)).collect();
        let remedy = if is_spread || rule_sets.len() > 1 {
            "their placement rules allow several nodes"
        } else if nodes.len() > 1 {
            "they run on several nodes"
        } else {
            return spread_caller;
        };
        let Some(cause) = cause.filter(|_| members.len() > 1) else { return spread_caller };

        Some(format!(
            "the services of `{}` may not find each other: {cause}, but {remedy}; give them the same `node.hostname==NODE` in \
             `deploy.placement.constraints`",
            self.group,
        ))
    }

    fn host_group(&self, services: &Services<'_>) -> HostGroup {
        let mut group = HostGroup::default();
        let single_host = || services.iter().filter(|(_, spec)| !spec.is_global());
        let has_loopback =
            single_host().any(|(_, spec)| spec.host_need() == Some(HostNeed::LoopbackPort));
        for (name, spec) in single_host() {
            if spec.has_engine_socket() {
                return HostGroup {
                    members: single_host().map(|(name, _)| (*name).to_owned()).collect(),
                    cause: Some(format!("the Docker socket of `{name}` shows only its own node")),
                };
            }
            let is_linked = |other: &&String| {
                is_on_default_bridge(spec)
                    && services.get(other.as_str()).is_some_and(|it| is_on_default_bridge(it))
            };
            let linked: Vec<_> =
                spec.dependencies.iter().map(|it| &it.name).filter(is_linked).cloned().collect();
            let bridge = external_networks(spec).find(|it| self.host_networks.contains_key(*it));
            if let Some(network) = bridge.or((!linked.is_empty()).then_some("bridge")) {
                group.cause = Some(format!("each node has its own network `{network}`"));
            } else if spec.networks.iter().any(|it| !it.engine_aliases.is_empty()) {
                group.cause = Some(format!("the engine knows `{name}` only on its own node"));
            } else if has_loopback && spec.network_mode == "host" {
                group.cause =
                    Some(format!("`{name}` reaches only the loopback ports of its own node"));
            } else if !needs_own_host(spec) {
                continue;
            }
            group.members.extend(linked);
            group.members.extend([*name, leader_of(name, spec)].map(str::to_owned));
        }
        group
    }

    /// Returns the soft constraints that select the node of these services.
    fn preferences(
        &self,
        services: &Services<'_>,
        are_connected: bool,
        is_moving_here: bool,
    ) -> Vec<String> {
        let on_node = |node: u64| vec![format!("node.id==~{node}")];
        let stored = |name: &&str| self.services.get(*name).filter(|_| !is_moving_here);
        let soften =
            |rule: &String| Some(Constraint { soft: true, ..rule.parse().ok()? }.to_string());
        let fixed = services.iter().filter(|_| are_connected).find_map(|(name, spec)| match &spec
            .placement
        {
            None => Some(on_node(stored(name).map_or(self.this_node, |(_, home)| *home))),
            Some(placement) if placement.constraints.is_empty() => address_preference(spec),
            Some(placement) => placement.constraints.iter().map(soften).collect(),
        });
        // Another node may receive the next apply, which must then change nothing.
        let rules = services.keys().filter_map(|name| stored(name)?.0.placement.as_ref());
        let chosen = rules
            .flat_map(|it| &it.constraints)
            .filter_map(|it| it.strip_prefix("node.id==~")?.parse().ok());
        let running =
            services.keys().filter_map(|name| stored(name).and(self.assigned.get(*name).copied()));
        let has_networks = |node: &u64| {
            let mut networks = services.values().flat_map(|spec| external_networks(spec));
            networks
                .all(|name| self.host_networks.get(name).is_none_or(|nodes| nodes.contains(node)))
        };
        let unused =
            [self.this_node].into_iter().chain(self.nodes.keys().copied()).filter(has_networks);
        let node = chosen.chain(running).chain(unused).find(|node| self.nodes.contains_key(node));
        fixed.or(node.map(on_node)).unwrap_or_default()
    }
}

/// Returns whether a service needs the host that its file was written for. Replicas that only call
/// their host stay spread, because one node would defeat their purpose.
fn needs_own_host(spec: &ContainersSpec) -> bool {
    let is_single = spec.replica_count() <= 1;

    match spec.host_need() {
        Some(HostNeed::HostGateway) => is_single,
        Some(HostNeed::Device | HostNeed::Address(_) | HostNeed::LoopbackPort) => true,
        None => is_single && spec.network_mode == "host",
    }
}

fn spread_caller_warning(
    group: &str,
    services: &Services<'_>,
    members: &BTreeSet<String>,
) -> Option<String> {
    let (name, _) = services.iter().find(|(name, spec)| {
        spec.host_need() == Some(HostNeed::HostGateway)
            && spec.placement.as_ref().is_some_and(|it| !has_written_rules(it))
            && !spec.is_global()
            && !members.contains(**name)
    })?;

    Some(format!(
        "each replica of `{group}/{name}` reaches its own node by `host-gateway`; if it means one server, give it \
         `node.hostname==NODE` in `deploy.placement.constraints`"
    ))
}

fn address_preference(spec: &ContainersSpec) -> Option<Vec<String>> {
    let HostNeed::Address(address) = spec.host_need()? else { return None };
    Some(vec![format!("node.ip==~{address}")])
}
