//! `containers`: replicated containers.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    engine_options::EngineOptions,
    files::{FileInfo, ResourceMount, SecretMount},
    hooks::Hook,
    ingress::{Port, Route},
    placement::{Placement, Reschedule, Strategy, UpdatePolicy},
};
use crate::quantity::{Bytes, Cpus, GoDuration};

/// The replicas of a `containers` object: their container settings, and when they count as ready.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainersSpec {
    /// Image repository; may include a registry host.
    pub image: String,
    /// Image tag, or a digest of the form `sha256:...`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tag: String,
    /// base64 of `user:password` for the image's registry; may be a template.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub registry_auth: String,
    /// When the image is pulled: `IfNotPresent` (default), `Always` or `Never`.
    #[serde(skip_serializing_if = "is_default")]
    pub pull_policy: PullPolicy,
    /// Number of replicas; 1 when absent.
    #[schemars(range(max = 1000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// Environment, each `KEY=VALUE`; templates are rendered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub envs: Vec<String>,
    /// Overrides the image's entrypoint. `[]` clears it.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "super::emptied")]
    #[schemars(with = "Vec<String>")]
    pub entrypoint: Vec<String>,
    /// Overrides the image's command. `[]` clears it.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "super::emptied")]
    #[schemars(with = "Vec<String>")]
    pub args: Vec<String>,
    /// Working directory; the image's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Other replicas that must be ready before this one starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<Dependency>,
    /// Checks that must succeed once before the replica counts as ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub readiness: Vec<Probe>,
    /// Checks repeated while the replica runs. The replica is restarted if they fail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub liveness: Vec<Probe>,
    /// Networks to join besides the engine's `bridge`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkRef>,
    /// Network mode of the engine: empty, `bridge`, `host` or `none`.
    #[serde(rename = "network_mode", skip_serializing_if = "String::is_empty")]
    pub network_mode: String,
    /// Additional DNS names of the replicas, visible to containers of the same group on shared
    /// networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// How the object's name resolves. `vip`: to one stable virtual address per network, which
    /// routes connections to ready replicas. `dns`: to the addresses of all ready replicas. When
    /// absent, a new object uses `dns` and an existing one keeps its mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<EndpointMode>,
    /// Ports, published where `host` is given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Port>,
    /// Host names that every node serves over HTTPS. An entry is `HOST`, `HOST/PATH`, or a mapping
    /// with options.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "crate::stored_routes::deserialize"
    )]
    pub routes: Vec<Route>,
    /// Mounts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// Objects of the same group whose volumes are mounted too, at the paths that `volumes` leaves
    /// free. This shares the volumes that their images declare. One of their replicas must have a
    /// container on the same node; see `placement.affinity`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes_from: Vec<VolumesFrom>,
    /// Container paths whose data is disposable or on every node, so that their mounts do not pin a
    /// replica to a node. A host path among them is never created. The label `io.smr.movable` adds
    /// paths, separated by commas. A change restarts nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub movable: Vec<String>,
    /// Template variables of this object; values may be templates themselves.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub configuration: BTreeMap<String, String>,
    /// `configuration` objects whose keys become template variables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configurations: Vec<ObjectNameRef>,
    /// Files from `resource` objects, rendered and placed into the container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<ResourceMount>,
    /// Files from `secret` objects. They are never written to a node's disk.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretMount>,
    /// Linux capabilities to add.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
    /// User (and group) the process runs as, `name`, `uid` or `uid:gid`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Supplementary groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub group_add: Vec<String>,
    /// Grants all capabilities and access to all host devices.
    #[serde(skip_serializing_if = "is_default")]
    pub privileged: bool,
    /// Nodes on which replicas are placed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// Placement rules beyond `spread`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// When a replica may move to another node: `on-node-failure` (default), `always` or `never`.
    #[serde(skip_serializing_if = "is_default")]
    pub reschedule: Reschedule,
    /// How long a node may be down before its replica is moved; no delay when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reschedule_grace: Option<GoDuration>,
    /// How changes to this definition are rolled out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdatePolicy>,
    /// `parallelism`, `delay` and `monitor` of an automatic rollback; as in `update` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<UpdatePolicy>,
    /// Refused, because it has no effect. See `placement`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Additional DNS servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns: Vec<String>,
    /// DNS search domains, tried before those of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_search: Vec<String>,
    /// CPU limit, for example `0.5` or `500m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<Cpus>,
    /// CPUs reserved for the replica; used for placement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_reservation: Option<Cpus>,
    /// Memory limit, for example `256MiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// Memory reserved for the replica; used for placement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_reservation: Option<Bytes>,
    /// Restart policy for the main process: `always` (default), `on-failure` or `never`.
    #[serde(skip_serializing_if = "is_default")]
    pub restart: RestartPolicy,
    /// With `restart: always`: a process that exits with code 0 by itself is completed instead of restarted. Set for
    /// Compose services that may be one-off jobs. Ignored for an existing object that does not have it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub complete_on_success: bool,
    /// How many times the process is restarted. Unlimited when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_attempts: Option<u32>,
    /// A run that lasts this long resets the count of `restartAttempts`. Never reset when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_window: Option<GoDuration>,
    /// Fixed time between an exit and the restart. When absent, it grows from 0 to 5 min.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_delay: Option<GoDuration>,
    /// With `restart: never` or `on-failure`: how many replicas run at a time. The others wait in
    /// the order of their indexes. All run at once when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u32>,
    /// Makes the object a job that runs only at these times, in each replica: a cron expression, or a
    /// mapping with options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<super::Schedule>,
    /// Commands that run on a schedule, in or beside the first replica.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<super::Job>,
    /// Backs up the volumes of each replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<super::Backup>>,
    /// Keeps a copy of its volumes on another node, which can take over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Box<super::Standby>>,
    /// Looks for newer images behind its tag: `notify`, a cron expression, or a mapping with options. A
    /// change restarts nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_update: Option<Box<super::AutoUpdate>>,
    /// Makes the replicas members of a cluster that replicates itself. A change restarts nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Box<super::Members>>,
    /// Restarts the same container instead of recreating it, so that the files it wrote survive.
    /// Changes of its name, networks, `cpus`, `memory` and `pidsLimit` are applied in place.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_container: bool,
    /// With `keepContainer`: the container is created, but started only on request.
    #[serde(skip_serializing_if = "is_default")]
    pub manual_start: bool,
    /// Deletes the object and its anonymous volumes when all replicas have exited for good.
    #[serde(skip_serializing_if = "is_default")]
    pub remove_when_done: bool,
    /// Name of the container in the engine, instead of `<group>-<name>-<index>`. Requires a single
    /// replica.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub engine_name: String,
    /// Signal that stops the process; the image's or SIGTERM when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// Time the process has to exit before it is killed; 10 s when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<GoDuration>,
    /// Commands that run in order after each start, before the replica can be ready. If one fails
    /// or they take over 5 min, the container is stopped and counts as failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<Hook>,
    /// Commands that run in order before the stop signal. Their time is part of `stopTimeout`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<Hook>,
    /// Health check run by the engine, shown in `inspect`. `{}` disables the image's check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// Kernel parameters of the container's namespaces.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Resource limits of the process, `name: soft` or `name: soft:hard`, for example
    /// `nofile: 1024:4096`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ulimits: BTreeMap<String, String>,
    /// Host devices.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceSpec>,
    /// Makes the container's root file system read-only.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// In-memory file systems: path to mount options, for example `/run: size=16m`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// Runs a minimal init as PID 1 that reaps child processes and forwards signals.
    #[serde(skip_serializing_if = "is_default")]
    pub init: bool,
    /// Additional lines of `/etc/hosts`, host name to address. Commas separate several addresses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub extra_hosts: BTreeMap<String, String>,
    /// Log driver of the engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logging: Option<Logging>,
    /// Labels of the container only; `meta.labels` are added as well.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Options passed to the engine unchanged.
    #[serde(flatten)]
    pub engine: EngineOptions,
}

impl ContainersSpec {
    /// Returns whether it mounts a single file whose changes are data.
    pub fn has_writable_files(&self) -> bool {
        self.resources.iter().any(|file| file.keep_changes && !file.read_only)
    }

    /// Returns whether a check or a route shows that a replica works. Otherwise only its running process does.
    pub fn has_readiness_signal(&self) -> bool {
        !self.readiness.is_empty() || !self.routes.is_empty()
    }

    /// Returns all checks that the node runs, each with the path of its field.
    pub fn probes(&self) -> impl Iterator<Item = (String, &Probe)> {
        let lists = [("readiness", &self.readiness), ("liveness", &self.liveness)];
        let listed = lists.into_iter().flat_map(|(field, probes)| {
            probes.iter().enumerate().map(move |(i, probe)| (format!("{field}[{i}]"), probe))
        });
        listed.chain(self.primary_check().map(|probe| ("members.primary".to_owned(), probe)))
    }

    /// Returns the key of the target of its backups.
    pub fn backup_target(&self) -> Option<crate::ObjectKey> {
        let (group, name) = self.backup.as_ref()?.target();
        Some(crate::ObjectKey::new(crate::Kind::Backuptarget, group, name))
    }

    /// Returns the number of replicas, 1 by default.
    pub fn replica_count(&self) -> u32 {
        self.replicas.unwrap_or(1)
    }

    /// Returns whether the containers have their own IP addresses, rather than no network or that
    /// of the host or another container.
    pub fn has_addresses(&self) -> bool {
        !self.network_mode.starts_with("container:")
            && !matches!(self.network_mode.as_str(), "host" | "none")
    }

    /// Returns whether a new Compose service should get a virtual address. Multiple replicas that
    /// write to volumes are usually members of a database cluster, whose clients need each member's
    /// address.
    pub fn suits_virtual_address(&self) -> bool {
        if let Some(mode) = self.members_endpoint() {
            return mode == EndpointMode::Vip;
        }

        let is_written = |volume: &Volume| volume.kind == VolumeType::Volume && !volume.read_only;
        let has_several = self.is_global() || self.replica_count() > 1;
        self.has_addresses() && !(has_several && self.volumes.iter().any(is_written))
    }

    /// Returns whether the object runs one replica per eligible node instead of a fixed number.
    pub fn is_global(&self) -> bool {
        let strategy = self.placement.as_ref().and_then(|it| it.strategy);
        self.spread.is_none() && strategy == Some(Strategy::Global)
    }

    /// Returns `image:tag` or `image@sha256:...`.
    pub fn image_reference(&self) -> String {
        match self.tag.as_str() {
            "" => format!("{}:latest", self.image),
            digest if digest.starts_with("sha256:") => format!("{}@{digest}", self.image),
            tag => format!("{}:{tag}", self.image),
        }
    }
}

impl fmt::Debug for ContainersSpec {
    /// Masks environment values, variables and registry credentials, which may be inline secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hide = |value: &mut String| crate::redact::MASK.clone_into(value);
        let mut redacted = self.clone();
        if !redacted.registry_auth.is_empty() {
            hide(&mut redacted.registry_auth);
        }
        for env in &mut redacted.envs {
            let name = env.split('=').next().unwrap_or_default();
            *env = format!("{name}=...");
        }
        redacted
            .jobs
            .iter_mut()
            .flat_map(|job| job.command.iter_mut().chain(&mut job.entrypoint))
            .for_each(hide);
        for hook in redacted.post_start.iter_mut().chain(&mut redacted.pre_stop) {
            hook.command.iter_mut().chain(&mut hook.envs).for_each(hide);
        }
        redacted.backup = None;
        redacted.members.iter_mut().for_each(|members| members.primary = None);
        redacted.configuration.values_mut().for_each(hide);
        f.write_str("ContainersSpec ")?;
        f.write_str(&crate::digest::canonical_json(&redacted))
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How the name of an object resolves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EndpointMode {
    /// To one virtual address per network, stable for the object's lifetime.
    Vip,
    /// To the addresses of all ready replicas.
    Dns,
}

/// When an image is pulled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// Only when the engine does not have it.
    #[default]
    IfNotPresent,
    /// On every apply; the release then keeps that image.
    Always,
    /// Never from a registry. A missing image is copied from another node; it is an error if no
    /// node has it.
    Never,
}

/// Restart policy for the main process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// The replica is restarted regardless of the exit code.
    #[default]
    Always,
    /// The replica is restarted unless the exit code is 0.
    OnFailure,
    /// The replica runs once.
    Never,
}

/// Replicas that must be ready first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Dependency {
    /// Prefix and version; the default one when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Group of the other replicas.
    pub group: String,
    /// A replica (`shop-db-1`), an object (`db`: all its replicas) or `*` (all of the group).
    pub name: String,
    /// Condition to wait for: `ready` (default), `started` or `completed`.
    #[serde(skip_serializing_if = "is_default")]
    pub condition: Condition,
    /// If `false`, the dependency is skipped while it does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<bool>,
    /// How long to wait before the state becomes `depends_failed`; waiting then continues with
    /// back-off. When absent: 30 s, or no limit for a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
}

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// It is ready, or is a job that completed successfully.
    #[default]
    Ready,
    /// Its process is running, ready or not, or has exited successfully.
    Started,
    /// It has exited successfully.
    Completed,
}

/// A check of a replica: exactly one of `command`, `url`, `tcp` and `healthcheck`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Probe {
    /// Name shown in messages.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Accepted for compatibility; the other fields determine the kind of check.
    #[serde(rename = "type", skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// URL requested from the node; `localhost` means the container. Success is status 200-299.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// HTTP method for `url`; GET when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<HttpMethod>,
    /// Fields of the JSON body sent to `url`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub body: BTreeMap<String, String>,
    /// Command run in the container; success is exit code 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Port of the container that must accept a TCP connection.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tcp: String,
    /// Readiness: waits until the engine's health check, from `healthcheck` or the image, reports
    /// healthy.
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: bool,
    /// Readiness: how long attempts are repeated. Liveness: how long one attempt may take. When
    /// absent: 30 s, or no limit with `healthcheck`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
    /// Liveness: time between two checks; 10 s when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GoDuration>,
    /// Liveness: consecutive failures before the replica is restarted; 3 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

/// HTTP method of a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum HttpMethod {
    /// GET.
    #[default]
    Get,
    /// POST.
    Post,
}

/// A `network` object, or a network the engine already has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkRef {
    /// Group of the network object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// Name of the network.
    pub name: String,
    /// Additional DNS names of the replicas, visible to all containers on this network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Names that the engine itself resolves on this network, also for containers outside the cluster. They
    /// lead only to replicas on the same node, whether those are ready or not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub engine_aliases: Vec<String>,
}

/// A mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Volume {
    /// `volume`: the name of a `volume` object of the same group, or of an engine volume. Templates
    /// are rendered, so `data-(( .index ))` gives each replica its own volume. `files`: the name of
    /// a `resource` object of the same group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// `bind` (also `hostPath`), `volume`, `tmpfs` or `files`.
    #[serde(rename = "type")]
    pub kind: VolumeType,
    /// `bind`: absolute path on the host, created at the replica's first start if missing. `files`:
    /// the directory that the files were copied from; the node that the definition was applied at
    /// mounts it instead while it exists. Templates are rendered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_path: String,
    /// Absolute path in the container.
    pub mount_point: String,
    /// Refused unless it is `/`, because it has no effect. See `subdirectory`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sub_path: String,
    /// `volume`: mounts only this existing directory of the volume. Requires Docker 26 or later.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subdirectory: String,
    /// Mount without write access.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// SELinux relabeling: `z` for files shared between containers, `Z` for files private to this
    /// container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub selinux: String,
    /// `volume`: leaves a new volume empty instead of copying the image's files into it.
    #[serde(skip_serializing_if = "is_default")]
    pub no_copy: bool,
    /// `bind`: mount propagation, for example `rshared` or `rslave`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub propagation: String,
    /// `bind`: a missing `hostPath` is an error instead of being created.
    #[serde(skip_serializing_if = "is_default")]
    pub no_create: bool,
    /// `bind`: what happens to the mounts below `hostPath`. `disabled` leaves them out. With
    /// `readOnly`, `writable` keeps them writable, and `readonly` fails unless they become read-only.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub recursive: String,
    /// Whether the data may be abandoned, so that the replica can move to another node without this
    /// volume. When absent, a replica runs on the node that has its data, or waits.
    #[serde(skip_serializing_if = "is_default")]
    pub movable: bool,
    /// `volume`: the volume was created by another tool. The replica runs on the node that has it,
    /// or waits until one does.
    #[serde(skip_serializing_if = "is_default")]
    pub external: bool,
    /// `volume`: `name` is the name on the engine, even if a `volume` object has the same name.
    #[serde(skip_serializing_if = "is_default")]
    pub exact_name: bool,
    /// `volume`: all replicas share one volume and therefore run on the node that has it. When
    /// absent, each node has its own volume. Also lets objects that are applied separately write
    /// to the same volume or directory.
    #[serde(skip_serializing_if = "is_default")]
    pub shared: bool,
    /// `volume`: a `resource` object of the same group whose files are copied into the volume on
    /// first use, if it is empty. They are not copied again unless `syncSeed` is set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub seed: String,
    /// With `seed`: syncs later changes of the `resource` to the volume without a restart. A file
    /// that the container has changed too stays, and is a conflict. Also for `bind`.
    #[serde(skip_serializing_if = "is_default")]
    pub sync_seed: bool,
    /// With `seed` and `bind`: `hostPath` is a file, and this key of the `resource` has its content.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub seed_key: String,
    /// `volume`: gives a new volume to the container's user, or else to the owner of `mountPoint` in
    /// the image, or else to this `UID:GID`, whichever is not root. `fileInfo.owner` comes first.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub default_owner: String,
    /// With `files` or `seed`: only these files get the executable bits of `fileInfo`; all when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub executable: Vec<String>,
    /// With `files` or `seed`: owner and mode of the files; root and 0644 when absent. The owner
    /// of a seed also gets the directories of the new volume. Ignored for other mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_info: Option<FileInfo>,
}

impl Volume {
    /// Returns whether a template gives each replica another volume or directory.
    pub fn is_per_replica(&self) -> bool {
        [&self.name, &self.host_path, &self.subdirectory].iter().any(|text| text.contains("(("))
    }

    /// Returns the ids in `defaultOwner`, if it is set and valid.
    pub fn default_owner_ids(&self) -> Option<(u32, u32)> {
        let (user, group) = self.default_owner.split_once(':')?;
        Some((user.parse().ok()?, group.parse().ok()?))
    }
}

/// An object whose volumes a container shares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumesFrom {
    /// Name of a `containers` object of the same group.
    pub name: String,
    /// Mounts its volumes without write access.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
}

/// The type of a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum VolumeType {
    /// A path of the host.
    #[default]
    #[serde(rename = "bind", alias = "hostPath", alias = "hostpath")]
    Bind,
    /// A named volume.
    #[serde(rename = "volume")]
    Volume,
    /// An in-memory file system.
    #[serde(rename = "tmpfs")]
    Tmpfs,
    /// A read-only directory with the files of a `resource` object, not rendered.
    #[serde(rename = "files")]
    Files,
}

/// A reference to another object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectNameRef {
    /// Group of the object.
    pub group: String,
    /// Name of the object.
    pub name: String,
}

/// Placement of replicas on nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Spread {
    /// `specific` (the nodes of `agents`) or `uniform` (all nodes).
    pub spread: SpreadKind,
    /// Node ids for `specific`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<u64>,
}

/// The kind of placement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SpreadKind {
    /// On the nodes named in `agents`, in contiguous chunks.
    #[default]
    Specific,
    /// On all nodes, in contiguous chunks.
    Uniform,
}

/// A health check run by the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Healthcheck {
    /// Command; success is exit code 0. When absent, the other fields change the image's check;
    /// without any, that check is disabled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Time between checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GoDuration>,
    /// How long one check may take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
    /// Time after the start in which failures do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_period: Option<GoDuration>,
    /// Time between checks during `startPeriod`. Requires Docker 25 or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<GoDuration>,
    /// Consecutive failures before the container counts as unhealthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
}

impl Healthcheck {
    /// Returns whether it only changes the timing of the image's check.
    pub fn inherits_command(&self) -> bool {
        self.command.is_empty() && *self != Self::default()
    }
}

/// A host device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DeviceSpec {
    /// Path on the host.
    pub host: String,
    /// Path in the container; the same as on the host when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// Any of `r`, `w`, `m`; `rwm` when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub permissions: String,
}

/// Log driver of the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Logging {
    /// Driver, for example `json-file`, `local`, `journald`.
    pub driver: String,
    /// Driver options.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}
