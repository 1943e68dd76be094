//! Statuses of replicas and nodes, as stored and shown. They never contain secret values.

use std::fmt;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    Reason, ReasonCode,
    key::{ObjectKey, ReplicaKey},
};

/// Lifecycle state of a replica. The names are a stable interface: scripts wait for them.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// Accepted.
    #[default]
    Created,
    /// A restart was requested.
    Restarting,
    /// An old container of that name is being removed.
    Clean,
    /// Templates are being rendered.
    Prepare,
    /// Waiting for something that does not exist yet; continues automatically.
    Pending,
    /// Waiting for its previous node to stop running it.
    Transfering,
    /// Waiting for dependencies to be ready.
    DependsChecking,
    /// Dependencies are ready.
    DependsSolved,
    /// Dependencies were not ready in time; checked again with back-off.
    DependsFailed,
    /// The init container is running.
    Init,
    /// The init container failed; retried with back-off.
    InitFailed,
    /// The image is being pulled, and the container created and started.
    Start,
    /// Readiness checks are running.
    ReadinessCheck,
    /// Readiness checks succeeded.
    ReadinessReady,
    /// Readiness checks did not succeed in time.
    ReadinessFailed,
    /// Running and ready.
    Running,
    /// Being stopped.
    Kill,
    /// The main process exited.
    Dead,
    /// Exited too many times in a row; restarts after a delay.
    Backoff,
    /// The engine rejected a request or is unreachable; retried with back-off.
    DaemonFailure,
    /// Ran to completion and will not be restarted.
    Completed,
    /// Exited with an error and will not be restarted.
    Failed,
    /// Stopped by a user; stays stopped until it is started.
    Stopped,
    /// Being removed.
    Delete,
    /// The replica of a job with a `schedule` is ready for its runs.
    Scheduled,
}

impl ReplicaState {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Restarting => "restarting",
            Self::Clean => "clean",
            Self::Prepare => "prepare",
            Self::Pending => "pending",
            Self::Transfering => "transfering",
            Self::DependsChecking => "depends_checking",
            Self::DependsSolved => "depends_solved",
            Self::DependsFailed => "depends_failed",
            Self::Init => "init",
            Self::InitFailed => "init_failed",
            Self::Start => "start",
            Self::ReadinessCheck => "readiness_check",
            Self::ReadinessReady => "readiness_ready",
            Self::ReadinessFailed => "readiness_failed",
            Self::Running => "running",
            Self::Kill => "kill",
            Self::Dead => "dead",
            Self::Backoff => "backoff",
            Self::DaemonFailure => "daemon_failure",
            Self::Completed => "completed",
            Self::Scheduled => "scheduled",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::Delete => "delete",
        }
    }

    /// Returns whether a wait for the replica succeeds in this state: it is running and ready, has
    /// completed, or was stopped on purpose.
    pub fn is_done(self) -> bool {
        matches!(self, Self::Running | Self::Completed | Self::Stopped | Self::Scheduled)
    }

    /// Returns whether the replica is not running and will not run until a user or a schedule starts it.
    pub fn is_inactive(self) -> bool {
        matches!(self, Self::Completed | Self::Failed | Self::Stopped | Self::Scheduled)
    }

    /// Returns whether the container was started and has not passed its readiness checks.
    pub fn awaits_readiness(self) -> bool {
        matches!(self, Self::ReadinessCheck | Self::ReadinessFailed)
    }

    /// Returns whether the state is the outcome of an attempt to run the replica.
    pub fn is_attempt_outcome(self) -> bool {
        matches!(
            self,
            Self::InitFailed
                | Self::ReadinessFailed
                | Self::Dead
                | Self::Backoff
                | Self::Completed
                | Self::Failed
        )
    }

    /// Returns whether the state indicates a problem that may need attention.
    pub fn needs_attention(self) -> bool {
        matches!(
            self,
            Self::DependsFailed
                | Self::InitFailed
                | Self::ReadinessFailed
                | Self::Backoff
                | Self::DaemonFailure
                | Self::Failed
        )
    }
}

impl fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// State of a container as its engine reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EngineState {
    /// Created but never started.
    #[default]
    Created,
    /// The main process is running.
    Running,
    /// Frozen.
    Paused,
    /// The engine itself is restarting it.
    Restarting,
    /// Being removed.
    Removing,
    /// The main process exited.
    Exited,
    /// Could not be removed or started by the engine.
    Dead,
}

impl EngineState {
    /// Returns the name as Docker prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }
}

/// State of a replica's image on its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ImageState {
    /// No pull was attempted yet.
    #[default]
    Idle,
    /// Being pulled.
    Pulling,
    /// Present on the node.
    Pulled,
    /// The pull failed; retried with back-off.
    Failed,
}

impl ImageState {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Pulling => "pulling",
            Self::Pulled => "pulled",
            Self::Failed => "failed",
        }
    }
}

/// A port as tables show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortMapping {
    /// Port in the container, `80` or `53/udp`.
    pub container: String,
    /// Published host port or `address:port`; empty when not published.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// `ingress` if the port is published on every node; absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<crate::spec::PortMode>,
}

impl PortMapping {
    /// Returns whether the port is published on every node.
    pub fn is_ingress(&self) -> bool {
        self.mode == Some(crate::spec::PortMode::Ingress)
    }
}

/// Displays as `80`, `8080:80`, or `*:8080->80/tcp` for a port on every node.
impl std::fmt::Display for PortMapping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { container, host, .. } = self;
        if self.is_ingress() {
            let protocol = if container.contains('/') { "" } else { "/tcp" };
            write!(f, "*:{host}->{container}{protocol}")
        } else if host.is_empty() {
            f.write_str(container)
        } else {
            write!(f, "{host}:{container}")
        }
    }
}

/// Observed status of one replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaStatus {
    /// Key of the replica.
    pub key: ReplicaKey,
    /// The name that Docker clients know it by, if one was given: the `engineName` of its container,
    /// or the name of its Swarm service. Nodes of older versions do not report it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub docker_name: String,
    /// Name of the node it is on.
    pub node: String,
    /// Id of the node it is on.
    pub node_id: u64,
    /// Lifecycle state.
    pub state: ReplicaState,
    /// Time it entered that state.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Reason for the state, if there are further details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Whether readiness checks succeeded and the main process has run ever since.
    pub ready: bool,
    /// Whether its container has run for a while without becoming ready. It may be waiting for its
    /// peers, so the service name leads to it while no replica is ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_peers: bool,
    /// The name of its set of members; empty unless it is a member.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub member_set: String,
    /// Whether it is the primary of its members; absent without a `primary` check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<crate::MemberRole>,
    /// When its `primary` check was changed, while `role` is still the result of the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub role_outdated_since: Option<Timestamp>,
    /// When it first failed the `primary` check. A time before `startedAt` is that of an earlier run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub first_followed_at: Option<Timestamp>,
    /// Whether its node is down, in which case `state` is the last one reported. Not stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub node_down: bool,
    /// Whether it works now. The node that answers a request adds this; nodes of 0.6 do not. Not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_state: Option<crate::Serving>,
    /// Generation of the object this status is about.
    pub generation: u64,
    /// Keyed digest of the rendered specification the container was created from.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub spec_hash: String,
    /// Image reference.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Digest of the container's image, or the image id if it did not come from a registry.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub image_digest: String,
    /// State of the image.
    #[serde(default)]
    pub image_state: ImageState,
    /// Container id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub container_id: String,
    /// State of the container; absent when there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_state: Option<EngineState>,
    /// Exit code of the last run of the main process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i64>,
    /// Number of times the main process was restarted after exiting.
    #[serde(default)]
    pub restarts: u32,
    /// Number of consecutive exits, each within ten minutes of starting.
    #[serde(default)]
    pub quick_deaths: u32,
    /// Whether the last exit had an external cause: a host or engine shutdown, `docker stop` or
    /// `docker kill`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// When the container was last started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub started_at: Option<Timestamp>,
    /// Time of the next retry, if one is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub retry_at: Option<Timestamp>,
    /// Warnings from the engine when it created the container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// How far the project's files have reached it, if it has any that it can change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<crate::FileSync>,
    /// Token of the last restart request that was carried out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restart_token: String,
    /// Number of restarts that count towards `restartAttempts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_attempts: Option<u32>,
    /// With `keepContainer`: the container's runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<crate::StartStatus>,
    /// Its last containers on this node, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past: Vec<crate::PastContainer>,
    /// Details of the container.
    #[serde(default, skip_serializing_if = "crate::ContainerFacts::is_empty")]
    pub container: crate::ContainerFacts,
    /// Ports. While a previous container still serves the replica, these are its ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortMapping>,
    /// The container port of each route, by host and path. Like `ports`, it describes the serving
    /// container.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub route_ports: std::collections::BTreeMap<String, u16>,
    /// The routes on whose port the last ready container accepted connections. Its successor must do so too.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub open_routes: std::collections::BTreeMap<String, u16>,
    /// The ingress ports and routes of the serving container's release, with their `allow` and
    /// `auth`. Nodes of older versions do not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<crate::Exposure>,
    /// Id of the previous container, once its successor has served on other ports. It then gets no
    /// more clients.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub superseded_container_id: String,
    /// Dependencies as `<group>.<name>`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<String>,
    /// Addresses, network name to IP address.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub addresses: std::collections::BTreeMap<String, String>,
    /// Addresses of the container that currently serves the replica, by network name; empty if none
    /// does. DNS returns these.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub serving: std::collections::BTreeMap<String, String>,
    /// IPv6 addresses of that container, on the networks that have an IPv6 gateway.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub serving_v6: std::collections::BTreeMap<String, String>,
}

impl ReplicaStatus {
    /// Returns the state for display: `node_down` replaces a state that may be stale.
    pub fn shown_state(&self) -> &'static str {
        if self.node_down { "node_down" } else { self.state.as_str() }
    }

    /// Returns whether the replica is crash-looping, even if it is running right now.
    pub fn is_crash_looping(&self) -> bool {
        self.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::CrashLoop)
    }

    /// Returns whether the replica became ready, and the engine's health check fails now.
    pub fn is_unhealthy(&self) -> bool {
        self.ready && self.container.is_unhealthy()
    }

    /// Returns whether it is ready, but refuses the clients of one of its routes.
    pub fn is_not_listening(&self) -> bool {
        let code = self.reason.as_ref().map(|reason| &reason.code);
        self.ready && matches!(code, Some(ReasonCode::NotListening | ReasonCode::PortClosed))
    }

    /// Returns whether it has served a route or a published port, and no longer does although its container runs.
    pub fn has_closed_port(&self) -> bool {
        self.ready && self.reason.as_ref().is_some_and(|it| it.code == ReasonCode::PortClosed)
    }

    /// Returns the crashes in a row of a replica that is expected to crash again, and when it counts as
    /// recovered if it does not. Between two crashes, its state is `running`.
    pub fn recent_crashes(&self, now: Timestamp) -> Option<(&[crate::PastContainer], Timestamp)> {
        if self.state.is_inactive() || self.state == ReplicaState::Delete || self.node_down {
            return None;
        }
        let first = self.past.len().saturating_sub(self.quick_deaths as usize);
        let crashes @ [.., before, last] = &self.past[first..] else { return None };

        let interval = last.ended_at.duration_since(before.ended_at).as_secs();
        let running_since = if self.state == ReplicaState::Running { self.since } else { now };
        let patience = jiff::SignedDuration::from_secs((2 * interval).clamp(30, 600));
        let recovered_at = running_since.checked_add(patience).ok()?;

        let is_current = last.generation == self.generation && now < recovered_at;
        is_current.then_some((crashes, recovered_at))
    }

    /// Returns whether its container runs and has yet to become ready.
    pub fn is_starting(&self) -> bool {
        self.state.awaits_readiness() && self.engine_state == Some(EngineState::Running)
    }

    /// Returns whether the node has stopped a kept container because the replica may not run there.
    pub fn is_left_behind(&self) -> bool {
        self.state.is_inactive() && self.run.as_ref().is_some_and(|run| run.is_left_behind)
    }

    /// Returns whether the replica stays on its node whatever happens to that node: it has
    /// finished, or it keeps a container that is not running.
    pub fn is_at_rest(&self) -> bool {
        match &self.run {
            Some(run) => self.state.is_inactive() && !run.is_left_behind,
            None => matches!(self.state, ReplicaState::Completed | ReplicaState::Failed),
        }
    }

    /// Creates the initial status of a replica.
    pub fn new(key: ReplicaKey, node: impl Into<String>, node_id: u64, now: Timestamp) -> Self {
        Self {
            key,
            docker_name: String::new(),
            node: node.into(),
            node_id,
            state: ReplicaState::Created,
            since: now,
            reason: None,
            ready: false,
            awaits_peers: false,
            role: None,
            member_set: String::new(),
            role_outdated_since: None,
            first_followed_at: None,
            node_down: false,
            serving_state: None,
            generation: 0,
            spec_hash: String::new(),
            image: String::new(),
            image_digest: String::new(),
            image_state: ImageState::Idle,
            container_id: String::new(),
            engine_state: None,
            exit_code: None,
            restarts: 0,
            quick_deaths: 0,
            interrupted: false,
            started_at: None,
            retry_at: None,
            restart_token: String::new(),
            restart_attempts: None,
            run: None,
            past: Vec::new(),
            warnings: Vec::new(),
            files: None,
            container: crate::ContainerFacts::default(),
            ports: Vec::new(),
            route_ports: std::collections::BTreeMap::new(),
            open_routes: std::collections::BTreeMap::new(),
            exposure: None,
            superseded_container_id: String::new(),
            dependencies: Vec::new(),
            serving: std::collections::BTreeMap::new(),
            serving_v6: std::collections::BTreeMap::new(),
            addresses: std::collections::BTreeMap::new(),
        }
    }
}

/// A cluster event. The format is stable for use in scripts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// Position: revision of the keyspace, and count within it. `events --from` resumes there.
    #[serde(default)]
    pub revision: u64,
    /// State name (`running`, `readiness_ready`, ...), or `applied`, `changed`, `deleted`, ...
    #[serde(rename = "type")]
    pub kind: String,
    /// The object, or for `containers` the replica by its generated name.
    pub object: ObjectKey,
    /// Time of the event.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Name of the node that emitted it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Human-readable details.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Status that a node reports about itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Id, small and stable.
    pub id: u64,
    /// Name.
    pub name: String,
    /// Addresses of its control API.
    pub addresses: Vec<String>,
    /// Version of smr.
    pub version: String,
    /// Git commit that smr was built from; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Engine name and version, for example `docker 20.10.24`; empty when not reached yet.
    pub engine: String,
    /// Whether the engine responds.
    pub engine_ready: bool,
    /// Error from the engine, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub engine_message: String,
    /// Operating system, as the engine reports it.
    #[serde(default)]
    pub os: String,
    /// Kernel version.
    #[serde(default)]
    pub kernel: String,
    /// Processor architecture.
    #[serde(default)]
    pub arch: String,
    /// Number of CPUs.
    #[serde(default)]
    pub cpus: u64,
    /// Memory in bytes.
    #[serde(default)]
    pub memory: u64,
    /// CPU reserved for the host, in millicores.
    #[serde(default)]
    pub reserved_cpu_millis: u64,
    /// Memory reserved for the host, in bytes.
    #[serde(default)]
    pub reserved_memory: u64,
    /// Space on the engine's disk; absent if the node cannot measure it. The numbers are updated
    /// once a minute, if they changed noticeably.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<crate::DiskSpace>,
    /// Storage driver of the engine.
    #[serde(default)]
    pub driver: String,
    /// Peer address, `host:9212`; empty if the node does not listen for peers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// Labels of the engine (`dockerd --label`).
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub engine_labels: std::collections::BTreeMap<String, String>,
    /// Labels from the configuration.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub labels: std::collections::BTreeMap<String, String>,
    /// When the process started.
    #[schemars(with = "String")]
    pub started_at: Timestamp,
    /// Always true since 0.6, whose nodes and clients take its absence for an older release.
    #[serde(default)]
    pub rolls_restarts: bool,
    /// Always true, like `rollsRestarts`.
    #[serde(default)]
    pub encrypts_variables: bool,
    /// Always true, like `rollsRestarts`.
    #[serde(default)]
    pub lists_volumes: bool,
    /// Networks of its engine that another program created. Replicas that use one prefer the nodes that have it.
    #[serde(default, skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub external_networks: std::collections::BTreeSet<String>,
    /// Those of these networks that bind published ports to one address, with that address.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub host_bindings: std::collections::BTreeMap<String, std::net::Ipv4Addr>,
    /// Set while the node has no working overlay: the networks that its containers can still use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usable_networks: Option<std::collections::BTreeSet<String>>,
    /// The node's feature level. Each level includes the features of the lower ones.
    #[serde(default)]
    pub definitions: u32,
    /// Public keys from this node's `[packs]` settings, one of which must have signed a pack from a
    /// registry. Empty if no signature is required.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pack_keys: Vec<String>,
    /// URL of the node's dashboard, `https://host:8443`; empty if it serves none. The host is
    /// `0.0.0.0` or `[::]` if the node knows no name or address of its own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub dashboard: String,
    /// Always set on a manager. It keeps a manager of 0.6 from trusting workers again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricts_workers: bool,
    /// Whether its configuration has `http.address_hook`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_address_hook: bool,
    /// The keys in its configuration that only a manager follows, such as `bootstrap.manifests`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub manager_keys: Vec<String>,
}
