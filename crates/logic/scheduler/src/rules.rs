//! The placement-related parts of a definition.

use std::{net::IpAddr, time::Duration};

use smr_model::{
    Protocol,
    constraint::{Affinity, Attribute, Constraint},
    ingress_ports, ports,
    spec::{ContainersSpec, Placement, Reschedule, SpreadKind, Strategy},
};

use crate::matcher::{AffinityMatcher, NodeConstraint};

/// A host port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// Protocol.
    pub protocol: Protocol,
    /// Number, never 0.
    pub port: u16,
    /// The bind address; `None` for all addresses.
    pub address: Option<IpAddr>,
    /// Whether the node forwards the port to the replica instead of the container binding it.
    /// Replicas of one object share such a port, but other objects cannot use it on that node.
    pub is_ingress: bool,
    /// Whether its container is stopped. Other replicas avoid the port, but may take it.
    pub is_idle: bool,
}

impl HostPort {
    /// Returns whether replicas of different objects with these ports conflict on the same node.
    pub fn overlaps(&self, other: &Self) -> bool {
        let is_wildcard = self.address.is_none() || other.address.is_none();
        self.protocol == other.protocol
            && self.port == other.port
            && (is_wildcard || self.address == other.address)
    }
}

/// The resources that one replica reserves on its node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Reserved CPU in millicores.
    pub cpu_millis: u64,
    /// Reserved memory in bytes.
    pub memory: u64,
    /// Host ports it binds or is published on.
    pub ports: Vec<HostPort>,
}

impl Request {
    /// Returns the resources that a replica of this definition reserves. With host networking, its
    /// container ports count as host ports. Ports that the engine picks do not count.
    pub fn from_spec(spec: &ContainersSpec) -> Self {
        let is_host_network = spec.network_mode == "host";
        let mut host_ports: Vec<HostPort> = ports(spec)
            .unwrap_or_default()
            .into_iter()
            .filter_map(|binding| {
                let port = if is_host_network { Some(binding.container) } else { binding.host }?;
                let address: Option<IpAddr> = binding.host_ip.parse().ok();
                let address = address.filter(|it| !is_host_network && !it.is_unspecified());
                (port != 0).then_some(HostPort {
                    protocol: binding.protocol,
                    port,
                    address,
                    is_ingress: false,
                    is_idle: false,
                })
            })
            .collect();
        host_ports.extend(ingress_ports(&spec.ports).into_iter().map(|it| HostPort {
            protocol: it.protocol,
            port: it.host,
            address: None,
            is_ingress: true,
            is_idle: false,
        }));
        host_ports.sort_unstable();
        host_ports.dedup();
        let reserves_limits = spec.placement.as_ref().is_some_and(|it| it.reserve_limits);
        let cpus = spec.cpu_reservation.or(spec.cpus.filter(|_| reserves_limits));
        let memory = spec.memory_reservation.or(spec.memory.filter(|_| reserves_limits));
        Self {
            cpu_millis: cpus.map_or(0, |it| it.0),
            memory: memory.map_or(0, |it| it.0),
            ports: host_ports,
        }
    }

    /// Returns what remains of the request while its container is stopped: no CPU or memory, and
    /// ports that others only avoid.
    #[must_use]
    pub fn into_idle(mut self) -> Self {
        self.ports.iter_mut().for_each(|port| port.is_idle = !port.is_ingress);
        Self { ports: self.ports, ..Self::default() }
    }
}

/// The method of choosing nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The home node while it is active, otherwise any node.
    Home,
    /// Chunks over these nodes, in ascending order. No other node is used.
    Specific(Vec<u64>),
    /// Chunks over all active nodes.
    Uniform,
    /// The best-ranked node under this strategy.
    Ranked(Strategy),
}

/// The compiled placement rules of a definition.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    pub(crate) replicas: u32,
    pub(crate) mode: Mode,
    pub(crate) request: Request,
    /// Constraints that depend only on the node. `constraints_key` is their cache key.
    pub(crate) constraints: Vec<NodeConstraint>,
    pub(crate) constraints_key: String,
    pub(crate) platforms: Vec<String>,
    /// Its backup target as `GROUP/NAME`, if that is withheld from workers.
    pub(crate) withheld_target: Option<String>,
    /// Networks named without a group, which may exist on some engines only.
    pub(crate) external_networks: Vec<String>,
    pub(crate) affinity: Vec<AffinityMatcher>,
    pub(crate) spread_over: Vec<Attribute>,
    pub(crate) max_per_node: Option<u32>,
    /// Name of the object in the same group that this one is about to replace; may be empty.
    pub(crate) replaces: String,
    pub(crate) reschedule: Reschedule,
    pub(crate) grace: Duration,
    /// Whether a move loses what the container wrote, so that balance is no reason for one.
    pub(crate) keeps_container: bool,
    /// Whether volumes pin a replica to the node that has them.
    pub(crate) pinned: bool,
    /// Whether nodes are blocked because they do not reach its shared storage.
    pub(crate) lacks_share: bool,
    /// Whether the blocked nodes have only a copy of its data.
    pub(crate) avoids_copies: bool,
}

/// Maximum number of `spreadOver` levels, limited by the bits in a score.
const MAX_SPREAD_LEVELS: usize = 4;

/// Returns whether a definition names no nodes or placement, so that its replicas run on the node
/// it was applied at.
pub fn runs_where_applied(spec: &ContainersSpec) -> bool {
    match &spec.spread {
        Some(spread) => spread.spread == SpreadKind::Specific && spread.agents.is_empty(),
        None => spec.placement.is_none() && !spec.spreads_members(),
    }
}

impl crate::Workload {
    /// Sets how long a node must at least be down before a replica leaves it, and whether nodes are
    /// blocked because they do not reach the shared storage.
    pub fn with_shared_storage(mut self, min_grace: Option<Duration>, lacks_share: bool) -> Self {
        if min_grace.is_some() || lacks_share {
            let rules = std::sync::Arc::make_mut(&mut self.rules);
            rules.grace = rules.grace.max(min_grace.unwrap_or_default());
            rules.lacks_share = lacks_share;
        }
        self
    }

    /// Excludes the workers that do not get this backup target, because no backup would work there.
    #[must_use]
    pub fn withholding(mut self, target: Option<smr_model::ObjectKey>) -> Self {
        if let Some(target) = target {
            let rules = std::sync::Arc::make_mut(&mut self.rules);
            let name = format!("{}/{}", target.group, target.name);
            rules.constraints_key.push_str(&name);
            rules.withheld_target = Some(name);
        }
        self
    }

    /// Also blocks the nodes that have a copy of forgotten data, because nothing starts on a copy.
    #[must_use]
    pub fn avoiding_copies(mut self, nodes: impl Iterator<Item = u64>) -> Self {
        for node in nodes {
            std::sync::Arc::make_mut(&mut self.rules).avoids_copies = true;
            self.blocked.insert(node);
        }
        self
    }
}

impl Rules {
    pub(crate) fn from_spec(spec: &ContainersSpec) -> Self {
        let default_placement = Placement::default();
        let placement = spec.placement.as_ref().unwrap_or(&default_placement);
        let mode = match (&spec.spread, &spec.placement) {
            (Some(spread), _) if spread.spread == SpreadKind::Uniform => Mode::Uniform,
            (Some(spread), _) if !spread.agents.is_empty() => {
                let mut agents = spread.agents.clone();
                agents.sort_unstable();
                agents.dedup();
                Mode::Specific(agents)
            }
            (None, Some(placement)) => Mode::Ranked(placement.strategy.unwrap_or_default()),
            (None, None) if spec.spreads_members() => Mode::Ranked(Strategy::Spread),
            _ => Mode::Home,
        };
        let tests = placement.constraints.iter().map(|text| match text.parse::<Constraint>() {
            Ok(constraint) => NodeConstraint::new(constraint),
            // Validation rejects this on apply. If it is stored anyway, it must not be ignored.
            Err(_) => NodeConstraint::never(text),
        });
        let affinity = placement.affinity.iter().map(|text| match text.parse::<Affinity>() {
            Ok(affinity) => AffinityMatcher::new(affinity),
            Err(_) => AffinityMatcher::never(text),
        });
        let external = spec.networks.iter().filter(|it| it.group.is_empty());
        let external_networks: Vec<String> = external.map(|it| it.name.clone()).collect();
        Self {
            replicas: spec.replica_count(),
            mode,
            request: Request::from_spec(spec),
            constraints: tests.collect(),
            constraints_key: format!(
                "{:?}{:?}{external_networks:?}",
                placement.constraints, placement.platforms
            ),
            external_networks,
            platforms: placement.platforms.clone(),
            withheld_target: None,
            affinity: affinity.collect(),
            spread_over: placement
                .spread_over
                .iter()
                .filter_map(|text| Attribute::parse(text).ok())
                .take(MAX_SPREAD_LEVELS)
                .collect(),
            max_per_node: (spec.has_one_member_per_node().then_some(1))
                .or(placement.max_per_node.filter(|limit| *limit > 0)),
            replaces: placement.replaces.clone(),
            reschedule: spec.reschedule,
            keeps_container: spec.keep_container,
            grace: spec.reschedule_grace.map_or(Duration::ZERO, |it| it.0),
            lacks_share: false,
            avoids_copies: false,
            pinned: spec.volumes.iter().any(|volume| spec.is_pinned_by(volume)),
        }
    }

    pub(crate) fn is_global(&self) -> bool {
        self.mode == Mode::Ranked(Strategy::Global)
    }

    /// Describes the placement mode.
    pub(crate) fn mode_text(&self) -> String {
        match &self.mode {
            Mode::Home => "the node it was applied at".to_owned(),
            Mode::Specific(agents) => {
                let agents: Vec<String> = agents.iter().map(u64::to_string).collect();
                format!("spread specific over {}", agents.join(", "))
            }
            Mode::Uniform => "spread uniform".to_owned(),
            Mode::Ranked(strategy) => {
                let name = match strategy {
                    Strategy::Binpack => "binpack",
                    Strategy::Spread => "spread",
                    Strategy::Global => "global",
                    Strategy::Random => "random",
                };
                format!("strategy {name}")
            }
        }
    }
}
