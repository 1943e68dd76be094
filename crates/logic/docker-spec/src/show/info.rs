//! `docker info` and `docker version` for the cluster.

use std::{collections::BTreeMap, net::SocketAddr};

use serde_json::Value;
use smr_model::{
    Availability, Health, NodeHealth, NodeSettings, NodeStatus, ReplicaStatus, spec::ContainersSpec,
};

use super::{ContainerState, object, set, set_defaults, text_map};
use crate::ApiVersion;

/// Features that Docker 20.10 prints a warning about unless they are true.
const FEATURES: [&str; 9] = [
    "MemoryLimit",
    "SwapLimit",
    "CpuCfsPeriod",
    "CpuCfsQuota",
    "CPUShares",
    "CPUSet",
    "PidsLimit",
    "OomKillDisable",
    "IPv4Forwarding",
];

/// A node as Docker clients see it.
#[derive(Debug, Clone)]
pub struct NodeSummary {
    /// What the node reports about itself.
    pub status: NodeStatus,
    /// The IP address at which the node's published ports are reachable; empty if unknown.
    pub address: String,
    /// Labels of the engine, overridden by those of the node.
    pub labels: BTreeMap<String, String>,
    /// Why the node is down, if it is.
    pub failure: Option<String>,
    /// Whether the node accepts new containers.
    pub availability: Availability,
}

impl NodeSummary {
    /// Combines the records of a node. `status.peer` is the address that other nodes connect to.
    pub fn new(status: NodeStatus, settings: NodeSettings, health: Option<NodeHealth>) -> Self {
        // Newer clients fail on a host name where they expect an IP address.
        let addresses = std::iter::once(&status.peer).chain(&status.addresses);
        let mut addresses = addresses.filter_map(|it| Some(it.parse::<SocketAddr>().ok()?.ip()));
        let address = addresses.find(|it| !it.is_unspecified() && !it.is_loopback());
        let mut labels = status.engine_labels.clone();
        labels.extend(status.labels.clone());
        labels.extend(settings.labels);
        Self {
            address: address.map(|it| it.to_string()).unwrap_or_default(),
            labels,
            failure: health.filter(|it| it.state == Health::Down).map(|it| it.message),
            availability: settings.availability,
            status,
        }
    }

    /// Returns whether the node is up and its engine is ready for requests.
    pub fn is_ready(&self) -> bool {
        self.failure.is_none() && self.status.engine_ready
    }

    /// Returns the `Node` field of a container's `inspect` response, in classic Swarm's format.
    pub(super) fn to_json(&self) -> Value {
        object(vec![
            ("ID", self.status.id.to_string().into()),
            ("IP", self.address.as_str().into()),
            ("Addr", self.status.peer.as_str().into()),
            ("Name", self.status.name.as_str().into()),
            ("Cpus", self.status.cpus.into()),
            ("Memory", self.status.memory.into()),
            ("Labels", text_map(self.labels.clone())),
        ])
    }

    fn engine_version(&self) -> &str {
        self.status.engine.rsplit(' ').next().unwrap_or_default()
    }

    /// Returns the node's rows of `SystemStatus`.
    fn rows(&self, load: &Load) -> Vec<(String, String)> {
        let status = &self.status;
        let state = match (&self.failure, self.availability) {
            (Some(why), _) => format!("Unhealthy ({why})"),
            _ if !status.engine_ready => format!("Unhealthy ({})", status.engine_message),
            (None, Availability::Active) => "Healthy".to_owned(),
            (None, availability) => format!("Healthy ({})", availability.as_str()),
        };
        let Load { total, running, paused, cpu_millis, memory } = *load;
        let stopped = total - running - paused;
        let cpus = (status.cpus * 1000).saturating_sub(status.reserved_cpu_millis);
        let capacity = status.memory.saturating_sub(status.reserved_memory);
        let mut labels = self.labels.clone();
        for (key, value) in [
            ("kernelversion", &status.kernel),
            ("operatingsystem", &status.os),
            ("storagedriver", &status.driver),
        ] {
            labels.insert(key.to_owned(), value.clone());
        }
        let details = [
            ("ID", status.id.to_string()),
            ("Status", state),
            (
                "Containers",
                format!("{total} ({running} Running, {paused} Paused, {stopped} Stopped)"),
            ),
            ("Reserved CPUs", format!("{} / {}", cpu_millis as f64 / 1000.0, cpus as f64 / 1000.0)),
            ("Reserved Memory", format!("{} / {}", size(memory), size(capacity))),
            ("Labels", label_list(&labels).join(", ")),
            ("ServerVersion", self.engine_version().to_owned()),
        ];
        let mut rows = vec![(format!(" {}", status.name), status.peer.clone())];
        rows.extend(details.map(|(key, value)| (format!("  └ {key}"), value)));
        rows
    }
}

/// Container counts and reserved resources.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    total: u64,
    running: u64,
    paused: u64,
    cpu_millis: u64,
    memory: u64,
}

impl Load {
    fn add(&mut self, status: &ReplicaStatus, spec: &ContainersSpec) {
        self.total += 1;
        let state = ContainerState::new(status);
        match state {
            ContainerState::Paused => self.paused += 1,
            state => self.running += u64::from(state.is_running()),
        }
        // A stopped container with `keepContainer` reserves nothing. The scheduler counts the same
        // way.
        if spec.keep_container && state == ContainerState::Exited && status.state.is_inactive() {
            return;
        }
        let reserves_limits = spec.placement.as_ref().is_some_and(|it| it.reserve_limits);
        let cpus = spec.cpu_reservation.or(spec.cpus.filter(|_| reserves_limits));
        let memory = spec.memory_reservation.or(spec.memory.filter(|_| reserves_limits));
        self.cpu_millis = self.cpu_millis.saturating_add(cpus.map_or(0, |it| it.0));
        self.memory = self.memory.saturating_add(memory.map_or(0, |it| it.0));
    }
}

/// Returns the body of `GET /info`. `asked` is the node that received the request, and `info` is
/// its engine's response, or null. The engine's drivers and plugins are kept, because build clients
/// depend on them.
pub fn cluster_info(
    mut info: Value,
    cluster_id: &str,
    asked: u64,
    nodes: &BTreeMap<u64, NodeSummary>,
    containers: &[(&ReplicaStatus, &ContainersSpec)],
) -> Value {
    let (mut all, mut loads) = (Load::default(), BTreeMap::<u64, Load>::new());
    for (status, spec) in containers {
        all.add(status, spec);
        loads.entry(status.node_id).or_default().add(status, spec);
    }

    let mut rows = vec![
        ("Strategy".to_owned(), "binpack".to_owned()),
        ("Filters".to_owned(), "health, port, dependency, affinity, constraint".to_owned()),
        ("Nodes".to_owned(), nodes.len().to_string()),
    ];
    for (id, node) in nodes {
        rows.extend(node.rows(&loads.remove(id).unwrap_or_default()));
    }

    let ready = || nodes.values().filter(|node| node.is_ready()).map(|node| &node.status);
    let swarm = object(vec![
        ("NodeID", "".into()),
        ("NodeAddr", "".into()),
        ("LocalNodeState", "inactive".into()),
        ("ControlAvailable", false.into()),
        ("Error", "".into()),
        ("RemoteManagers", Value::Null),
    ]);
    let fields = vec![
        ("ID", cluster_id.into()),
        ("Containers", all.total.into()),
        ("ContainersRunning", all.running.into()),
        ("ContainersPaused", all.paused.into()),
        ("ContainersStopped", (all.total - all.running - all.paused).into()),
        ("NCPU", ready().map(|it| it.cpus).sum::<u64>().into()),
        ("MemTotal", ready().map(|it| it.memory).sum::<u64>().into()),
        (
            "SystemStatus",
            rows.into_iter().map(|(key, value)| Value::from(vec![key, value])).collect(),
        ),
        ("Swarm", swarm),
        // Docker 28 no longer detects these and reports false, which makes older clients warn.
        ("BridgeNfIptables", true.into()),
        ("BridgeNfIp6tables", true.into()),
    ];
    set(&mut info, fields);

    let mut defaults = Vec::from(FEATURES.map(|key| (key, true.into())));
    defaults.push(("OSType", "linux".into()));
    defaults.push(("IndexServerAddress", "https://index.docker.io/v1/".into()));
    if let Some(node) = nodes.get(&asked) {
        let status = &node.status;
        set(
            &mut info,
            vec![
                ("Name", status.name.as_str().into()),
                ("Labels", label_list(&node.labels).into()),
            ],
        );
        defaults.extend([
            ("ServerVersion", node.engine_version().into()),
            ("Driver", status.driver.as_str().into()),
            ("OperatingSystem", status.os.as_str().into()),
            ("KernelVersion", status.kernel.as_str().into()),
            ("Architecture", status.arch.as_str().into()),
        ]);
    }
    set_defaults(&mut info, defaults);
    info
}

/// Returns the body of `GET /version`. `version` is the response of the engine on the node that
/// received the request, or null. The engine's `Version` field is kept, because libraries compare
/// it with the Docker releases that they support.
pub fn cluster_version(mut version: Value, smr_version: &str, engine_version: &str) -> Value {
    let api = || {
        vec![
            ("ApiVersion", ApiVersion::CURRENT.to_string().into()),
            ("MinAPIVersion", ApiVersion::OLDEST.to_string().into()),
        ]
    };
    set(&mut version, api());
    set_defaults(&mut version, vec![("Version", engine_version.into()), ("Os", "linux".into())]);
    version["Platform"] = object(vec![("Name", "smr cluster".into())]);
    let mut components = version["Components"].as_array().cloned().unwrap_or_default();
    for engine in components.iter_mut().filter(|it| it["Name"] == "Engine") {
        set(&mut engine["Details"], api());
    }
    components.push(object(vec![("Name", "smr".into()), ("Version", smr_version.into())]));
    version["Components"] = components.into();
    version
}

fn label_list(labels: &BTreeMap<String, String>) -> Vec<String> {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Formats a size as `1.5 GiB`.
fn size(bytes: u64) -> String {
    let unit = (bytes.max(1).ilog2() / 10).min(4);
    let value = bytes as f64 / (1_u64 << (10 * unit)) as f64;
    format!(
        "{} {}",
        (value * 100.0).round() / 100.0,
        ["B", "KiB", "MiB", "GiB", "TiB"][unit as usize]
    )
}
