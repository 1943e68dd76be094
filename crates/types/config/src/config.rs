//! The typed configuration.

use std::{
    collections::BTreeMap,
    io::Read as _,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    Alerts, ConfigErrors, Dashboard, Logs, Problem, cross_check,
    gitops::{Gitops, Packs},
    host::Host,
    http::Http,
    network::{Dns, Etcd, Overlay},
    parse::{self, Checks, Override},
    setting::{Origin, Settings},
};

/// The default path of the configuration file.
pub const DEFAULT_PATH: &str = "/etc/smr/smr.toml";

/// Maximum size of a configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The whole configuration of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// `[node]`
    pub node: Node,
    /// `[api]`
    pub api: Api,
    /// `[cluster]`
    pub cluster: Cluster,
    /// `[overlay]`
    pub overlay: Overlay,
    /// `[dns]`
    pub dns: Dns,
    /// `[http]`
    pub http: Http,
    /// `[etcd]`
    pub etcd: Etcd,
    /// `[telemetry]`
    pub telemetry: Telemetry,
    /// `[dashboard]`
    pub dashboard: Dashboard,
    /// `[data]`
    pub data: Data,
    /// `[docker]`
    pub docker: Docker,
    /// `[docker_api]`
    pub docker_api: DockerApi,
    /// `[bootstrap]`
    pub bootstrap: Bootstrap,
    /// `[gitops]`
    pub gitops: Gitops,
    /// `[packs]`
    pub packs: Packs,
    /// `[alerts]`
    pub alerts: Alerts,
    /// `[logs]`
    pub logs: Logs,
    /// `[acme]`
    pub acme: Acme,
    /// `[certificates]`
    pub certificates: Certificates,
    /// `[store]`
    pub store: Store,
    /// `[contexts]`
    pub contexts: Contexts,
    pub(crate) settings: Settings,
}

/// `[node]`: the identity of this node.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Name in the cluster, a DNS label.
    pub name: String,
    /// Whether the name was set explicitly. Otherwise the cluster names the node when it joins.
    pub is_named: bool,
    /// Numeric id in the cluster. If unset, it is assigned when the node is created.
    pub id: Option<u64>,
    /// DNS names of the node, included in its certificate.
    pub domains: Vec<String>,
    /// IP addresses of the node, included in its certificate.
    pub ips: Vec<IpAddr>,
    /// Labels for placement.
    pub labels: BTreeMap<String, String>,
    /// Whether the node keeps its own ports open in the host's firewall.
    pub opens_firewall: bool,
    /// Resources that are not available to containers.
    pub reserved: Reserved,
}

/// `[node.reserved]`: resources reserved for the host.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reserved {
    /// Number of CPUs.
    pub cpu: f64,
    /// Bytes of memory.
    pub memory: u64,
}

/// `[api]`: the control API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Api {
    /// Listen addresses, at least one.
    pub listen: Vec<SocketAddr>,
    /// Maximum request body size in bytes.
    pub body_limit: u64,
    /// Timeout for non-streaming requests.
    pub request_timeout: Duration,
    /// How long requests in progress may continue when the node shuts down.
    pub drain_timeout: Duration,
}

/// `[cluster]`: peer communication and joining.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Addresses to listen on for other nodes. If empty, the node runs standalone.
    pub listen: Vec<SocketAddr>,
    /// The `host:port` advertised to other nodes; empty if there is no listener. Port 0 stands for
    /// the bound port, see [`Cluster::address_with`].
    pub address: String,
    /// Control APIs of members of the cluster to join, `https://host:port`.
    pub join: Vec<String>,
    /// File with a join token.
    pub token_file: Option<PathBuf>,
    /// The role to request when joining.
    pub role: NodeRole,
    /// Whether a restricted worker keeps the key of its secrets on disk.
    pub keep_secrets: bool,
    /// How long to retry unresponsive members before joining fails.
    pub join_timeout: Duration,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Minimum time without contact from the leader before an election. The maximum is twice that.
    pub election_timeout: Duration,
    /// Time without contact before a node is marked down.
    pub down_after: Duration,
}

impl Cluster {
    /// Returns [`Cluster::address`] with port 0 replaced by `bound`.
    pub fn address_with(&self, bound: u16) -> String {
        match self.address.rsplit_once(':') {
            Some((host, "0")) => format!("{host}:{bound}"),
            _ => self.address.clone(),
        }
    }

    /// Returns whether a new node should join an existing cluster.
    pub fn joins(&self) -> bool {
        !self.join.is_empty() || self.token_file.is_some()
    }
}

/// `cluster.role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// The node is eligible to vote.
    Voter,
    /// The node never votes.
    Worker,
}

impl NodeRole {
    /// Returns the name used in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Worker => "worker",
        }
    }
}

/// `[telemetry]`: metrics, health, logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Telemetry {
    /// Plain HTTP addresses for `/metrics`, `/healthz` and `/readyz`. Disabled if empty.
    pub listen: Vec<SocketAddr>,
    /// Whether `listen` may contain non-loopback addresses.
    pub allow_remote: bool,
    /// Minimum severity to log.
    pub log_level: LogLevel,
    /// Format of log lines.
    pub log_format: LogFormat,
}

/// `telemetry.log_level`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// Errors only.
    Error,
    /// Warnings and above.
    Warn,
    /// Informational messages and above.
    Info,
    /// Debug messages and above.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// Returns the name used in the file and in log filters.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// `telemetry.log_format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// `[data]`: the node's persistent data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Data {
    /// Directory of the store, keys and certificates.
    pub dir: PathBuf,
}

/// `[docker_api]`: Docker's API for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerApi {
    /// Whether the node serves it.
    pub enabled: bool,
    /// Path of the Unix socket.
    pub socket: PathBuf,
    /// Name or id of the socket's group; empty for the group of the engine's socket.
    pub group: String,
}

/// `[docker]`: the container engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Docker {
    /// `unix://` and the path of the socket.
    pub host: String,
    /// Maximum number of concurrent container operations.
    pub parallelism: usize,
    /// Timeout for engine requests other than streams and pulls.
    pub request_timeout: Duration,
    /// Disk usage above which unused images are removed; 100 for never.
    pub image_cleanup_percent: u8,
    /// Free bytes that are enough, whatever the usage.
    pub image_cleanup_free: u64,
}

impl Docker {
    /// Returns the path of the socket.
    pub fn socket(&self) -> &Path {
        Path::new(self.host.strip_prefix("unix://").unwrap_or(&self.host))
    }
}

/// `[bootstrap]`: definitions applied at start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bootstrap {
    /// Directory of definitions to apply and keep in sync.
    pub manifests: Option<PathBuf>,
}

/// `[acme]`: the node's part in ordering certificates for routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acme {
    /// The program that publishes the TXT records of DNS-01 challenges.
    pub dns_hook: Option<PathBuf>,
}

/// `[certificates]`: lifetimes of new certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificates {
    /// Lifetime of the cluster's CA certificate.
    pub authority: Duration,
    /// Lifetime of node certificates.
    pub node: Duration,
    /// Lifetime of user certificates.
    pub user: Duration,
}

/// `[store]`: history and snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// Log entries between two snapshots.
    pub snapshot_every: u64,
    /// Revisions kept for watches that resume.
    pub keep_revisions: u64,
}

/// `[contexts]`: the context for the command line on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contexts {
    /// Directory the local admin context is written to.
    pub dir: PathBuf,
}

impl Config {
    /// Returns the configuration of an empty file on `host`: a node that is reachable from this
    /// machine only.
    pub fn defaults(host: &Host) -> Self {
        Self::from_settings(Settings::defaults(host))
    }

    /// Parses `text`, which came from `file_name`.
    ///
    /// # Errors
    /// All errors in the text, in order of position.
    pub fn parse(text: &str, file_name: &str, host: &Host) -> Result<Self, ConfigErrors> {
        Self::parse_with(text, file_name, host, Checks::All)
    }

    pub(crate) fn parse_with(
        text: &str,
        file_name: &str,
        host: &Host,
        checks: Checks,
    ) -> Result<Self, ConfigErrors> {
        let mut settings = Settings::defaults(host);
        parse::file(text, file_name, &mut settings, checks)?;
        Ok(Self::from_settings(settings))
    }

    /// Reads and parses a file.
    ///
    /// # Errors
    /// Those of [`Config::parse`], or one problem naming the path and why it cannot be read; see
    /// [`ConfigErrors::is_missing_file`].
    pub fn load(path: &Path, host: &Host) -> Result<Self, ConfigErrors> {
        Self::read(path, host, Checks::All)
    }

    /// Reads a file that flags may complete. The rules between keys are left to
    /// [`Config::override_with`], which sees both.
    ///
    /// # Errors
    /// Those of [`Config::load`] that concern the file or a single key.
    pub fn load_partial(path: &Path, host: &Host) -> Result<Self, ConfigErrors> {
        Self::read(path, host, Checks::Keys)
    }

    /// The only function of this crate that touches the file system.
    fn read(path: &Path, host: &Host, checks: Checks) -> Result<Self, ConfigErrors> {
        let name = path.display().to_string();
        let unreadable = |err: std::io::Error| ConfigErrors::unreadable(&name, &err);
        let file = std::fs::File::open(path).map_err(unreadable)?;
        let mut bytes = Vec::new();
        file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(Problem::new(
                &name,
                "is too large for a configuration file: it exceeds 1 MiB",
            )
            .into());
        }
        let text =
            smr_model::decode_text(bytes).map_err(|why| Problem::new(&name, why.to_string()))?;
        Self::parse_with(&text, &name, host, checks)
    }

    /// Returns the configuration with some keys replaced, validated like the file. If a key is
    /// overridden twice, the later value wins.
    ///
    /// # Errors
    /// All errors in the overrides, and any conflicts between them and the file.
    pub fn override_with(self, overrides: &[Override]) -> Result<Self, ConfigErrors> {
        self.replace(overrides, Checks::All)
    }

    /// Replaces keys without checking the rules between keys, for commands that do not know the
    /// other flags with which the node starts.
    ///
    /// # Errors
    /// All errors in the overrides.
    pub fn override_partial(self, overrides: &[Override]) -> Result<Self, ConfigErrors> {
        self.replace(overrides, Checks::Keys)
    }

    fn replace(self, overrides: &[Override], checks: Checks) -> Result<Self, ConfigErrors> {
        let mut settings = self.settings;
        parse::overrides(overrides, &mut settings, checks)?;
        Ok(Self::from_settings(settings))
    }

    fn from_settings(settings: Settings) -> Self {
        let s = &settings;
        let number = |key| s.integer(key).unwrap_or_default().unsigned_abs();
        Self {
            node: Node {
                name: s.text("node.name").to_owned(),
                is_named: s.get("node.name").is_some_and(|name| name.origin != Origin::Default),
                id: s.integer("node.id").map(i64::unsigned_abs),
                domains: s.texts("node.domains").to_vec(),
                ips: s.texts("node.ips").iter().filter_map(|ip| ip.parse().ok()).collect(),
                labels: s.map("node.labels").clone(),
                opens_firewall: s.bool("node.open_firewall"),
                reserved: Reserved {
                    cpu: s.number("node.reserved.cpu"),
                    memory: s.size("node.reserved.memory"),
                },
            },
            api: Api {
                listen: s.addresses("api.listen").to_vec(),
                body_limit: s.size("api.body_limit"),
                request_timeout: s.duration("api.request_timeout"),
                drain_timeout: s.duration("api.drain_timeout"),
            },
            cluster: Cluster {
                listen: s.addresses("cluster.listen").to_vec(),
                address: cross_check::peer_address(s).unwrap_or_default(),
                join: s.texts("cluster.join").to_vec(),
                token_file: s.optional_text("cluster.token_file").map(PathBuf::from),
                role: match s.text("cluster.role") {
                    "worker" => NodeRole::Worker,
                    _ => NodeRole::Voter,
                },
                keep_secrets: s.bool("cluster.keep_secrets"),
                join_timeout: s.duration("cluster.join_timeout"),
                heartbeat: s.duration("cluster.heartbeat"),
                election_timeout: s.duration("cluster.election_timeout"),
                down_after: s.duration("cluster.down_after"),
            },
            overlay: Overlay::from_settings(s),
            dns: Dns::from_settings(s),
            http: Http::from_settings(s),
            etcd: Etcd::from_settings(s),
            telemetry: Telemetry {
                listen: s.addresses("telemetry.listen").to_vec(),
                allow_remote: s.bool("telemetry.allow_remote"),
                log_level: match s.text("telemetry.log_level") {
                    "error" => LogLevel::Error,
                    "warn" => LogLevel::Warn,
                    "debug" => LogLevel::Debug,
                    "trace" => LogLevel::Trace,
                    _ => LogLevel::Info,
                },
                log_format: match s.text("telemetry.log_format") {
                    "json" => LogFormat::Json,
                    _ => LogFormat::Text,
                },
            },
            dashboard: Dashboard::from_settings(s),
            data: Data { dir: s.text("data.dir").into() },
            docker: Docker {
                host: s.text("docker.host").to_owned(),
                parallelism: number("docker.parallelism") as usize,
                request_timeout: s.duration("docker.request_timeout"),
                image_cleanup_percent: number("docker.image_cleanup_percent") as u8,
                image_cleanup_free: s.size("docker.image_cleanup_free"),
            },
            docker_api: DockerApi {
                enabled: s.bool("docker_api.enabled"),
                socket: s.text("docker_api.socket").into(),
                group: s.optional_text("docker_api.group").map(String::from).unwrap_or_default(),
            },
            bootstrap: Bootstrap {
                manifests: s.optional_text("bootstrap.manifests").map(PathBuf::from),
            },
            gitops: Gitops::from_settings(s),
            packs: Packs::from_settings(s),
            alerts: Alerts::from_settings(s),
            logs: Logs { keep: s.duration("logs.keep"), max_size: s.size("logs.max_size") },
            acme: Acme { dns_hook: s.optional_text("acme.dns_hook").map(PathBuf::from) },
            certificates: Certificates {
                authority: s.duration("certificates.authority"),
                node: s.duration("certificates.node"),
                user: s.duration("certificates.user"),
            },
            store: Store {
                snapshot_every: number("store.snapshot_every"),
                keep_revisions: number("store.keep_revisions"),
            },
            contexts: Contexts { dir: s.text("contexts.dir").into() },
            settings,
        }
    }
}
