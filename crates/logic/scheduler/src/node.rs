//! A node as the scheduler sees it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Availability, DiskState, Health, Member, NodeHealth, NodeRole, NodeSettings, NodeStatus,
};

/// The node properties that scheduling needs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Node {
    /// Id.
    pub id: u64,
    /// Name.
    pub name: String,
    /// Labels from its configuration, overridden by those that administrators set.
    pub labels: BTreeMap<String, String>,
    /// Labels of its engine.
    pub engine_labels: BTreeMap<String, String>,
    /// The operating system as reported by the engine, such as `Debian GNU/Linux 12`.
    pub os: String,
    /// The architecture as reported by the engine, such as `x86_64`.
    pub arch: String,
    /// Version of the kernel.
    pub kernel: String,
    /// Version of the engine, `20.10.24`.
    pub engine_version: String,
    /// Storage driver of the engine.
    pub driver: String,
    /// Addresses, with or without port.
    pub addresses: Vec<String>,
    /// Networks of its engine that another program created.
    pub external_networks: BTreeSet<String>,
    /// Set while it has no working overlay: the networks that its containers can still use.
    pub usable_networks: Option<BTreeSet<String>>,
    /// CPU capacity in millicores; 0 if not known yet.
    pub cpu_millis: u64,
    /// Memory capacity in bytes; 0 if not known yet.
    pub memory: u64,
    /// CPU reserved for the system, in millicores.
    pub reserved_cpu_millis: u64,
    /// Memory reserved for the system, in bytes.
    pub reserved_memory: u64,
    /// Whether it is active, paused or drained.
    pub availability: Availability,
    /// Whether it is drained for a power-off, which also stops replicas that no other node can run.
    pub stops_all: bool,
    /// Whether its machine shuts down. Replicas that cannot leave then stay assigned, and it stops them.
    pub stops_itself: bool,
    /// Whether it is up or down.
    pub health: Health,
    /// When it went down.
    pub down_since: Option<Timestamp>,
    /// Whether its engine is reachable.
    pub engine_ready: bool,
    /// Whether its engine's disk has space. An unknown disk counts as having it, and so does a low one
    /// until an image does not fit: a replica that fails there has another problem.
    pub disk: DiskState,
    /// Whether it is a voter or a worker.
    pub role: NodeRole,
    /// Set on a restricted worker: the backup targets that it gets although they lack `allowWorkers`,
    /// as `GROUP/NAME`.
    pub granted_targets: Option<BTreeSet<String>>,
}

impl Node {
    /// Builds a node from its stored records. Without a status (it has never reported), its engine
    /// counts as not ready. Without a health record, it counts as up.
    pub fn from_records(
        member: &Member,
        status: Option<&NodeStatus>,
        settings: Option<&NodeSettings>,
        health: Option<&NodeHealth>,
    ) -> Self {
        let mut labels = status.map(|it| it.labels.clone()).unwrap_or_default();
        if let Some(settings) = settings {
            labels.extend(settings.labels.clone());
        }
        let down = health.filter(|it| it.state == Health::Down);
        let mut node = Self {
            id: member.id,
            name: member.name.clone(),
            labels,
            addresses: vec![member.peer.clone(), member.api.clone()],
            availability: settings.map(|it| it.availability).unwrap_or_default(),
            stops_all: settings.is_some_and(|it| it.stops_all && !it.moves_to_standbys),
            stops_itself: settings.is_some_and(NodeSettings::stops_itself),
            health: health.map(|it| it.state).unwrap_or_default(),
            down_since: down.map(|it| it.since),
            role: member.role,
            granted_targets: member.restricted.then(|| {
                let granted = settings.into_iter().flat_map(NodeSettings::backup_targets);
                granted.map(str::to_owned).collect()
            }),
            ..Self::default()
        };
        if let Some(status) = status {
            node.os.clone_from(&status.os);
            node.arch.clone_from(&status.arch);
            node.kernel.clone_from(&status.kernel);
            node.driver.clone_from(&status.driver);
            node.engine_labels.clone_from(&status.engine_labels);
            node.external_networks.clone_from(&status.external_networks);
            node.engine_version = status.engine.rsplit(' ').next().unwrap_or_default().to_owned();
            node.addresses.extend(status.addresses.iter().cloned());
            node.addresses.push(status.peer.clone());
            node.cpu_millis = status.cpus.saturating_mul(1000);
            node.memory = status.memory;
            node.reserved_cpu_millis = status.reserved_cpu_millis;
            node.reserved_memory = status.reserved_memory;
            node.usable_networks.clone_from(&status.usable_networks);
            node.engine_ready = status.engine_ready;
            let short = status.disk.filter(|it| it.state == DiskState::Full || it.pull_failed);
            node.disk = short.map(|it| it.state).unwrap_or_default();
        }
        node.addresses.retain(|it| !it.is_empty());
        node
    }

    /// Returns whether it accepts new replicas.
    pub fn accepts(&self) -> bool {
        self.is_active() && self.engine_ready
    }

    /// Returns whether its replicas may stay: it is up and not drained.
    pub fn keeps_replicas(&self) -> bool {
        self.health == Health::Ready && self.availability != Availability::Drain
    }

    /// Returns whether it is up and active, regardless of its engine's state.
    pub fn is_active(&self) -> bool {
        self.health == Health::Ready && self.availability == Availability::Active
    }
}
