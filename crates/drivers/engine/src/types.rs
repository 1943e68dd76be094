//! Request and response types of the engine interface.

use std::{collections::BTreeMap, fmt, net::IpAddr, time::Duration};

use bytes::Bytes;
use jiff::Timestamp;
use smr_model::{EngineState, Mount, PublishedPort};

use crate::ownership::Ownership;

/// Information about the engine and its host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineInfo {
    /// Name, for example `docker`.
    pub name: String,
    /// Version, for example `20.10.24`.
    pub version: String,
    /// The negotiated API version, for example `1.41`.
    pub api: String,
    /// Operating system of the host.
    pub os: String,
    /// Kernel version.
    pub kernel: String,
    /// Processor architecture, for example `x86_64`.
    pub arch: String,
    /// Number of processors.
    pub cpus: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// Host name the engine reports.
    pub host: String,
    /// Storage driver, for example `overlay2`.
    pub driver: String,
    /// Labels of the engine (`dockerd --label`).
    pub labels: BTreeMap<String, String>,
    /// The engine's data directory on the host.
    pub data_root: String,
    /// Whether it is rootless. Its networks are then separate from the host's, so the host cannot
    /// reach containers.
    pub rootless: bool,
}

/// The resource usage of a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since it was started.
    pub cpu: Duration,
    /// Memory in bytes, excluding reclaimable cache.
    pub memory: u64,
}

/// Result of the engine's own health check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Health {
    /// There is no check.
    #[default]
    None,
    /// The check has no result yet.
    Starting,
    /// The last check succeeded.
    Healthy,
    /// Too many checks in a row failed.
    Unhealthy,
}

impl Health {
    /// Returns the text that Docker prints.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// A container as reported by the engine.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Container {
    /// Full id.
    pub id: String,
    /// Name without leading slash.
    pub name: String,
    /// State.
    pub state: EngineState,
    /// Exit code of the last run; absent while running and before the first start.
    pub exit_code: Option<i64>,
    /// Whether it was OOM-killed.
    pub oom_killed: bool,
    /// The engine's error message for a failed start, or empty.
    pub error: String,
    /// When it was last started.
    pub started_at: Option<Timestamp>,
    /// When it last exited.
    pub finished_at: Option<Timestamp>,
    /// When it was created.
    pub created_at: Option<Timestamp>,
    /// The image reference it was created from.
    pub image: String,
    /// Id of the image it was created from.
    pub image_id: String,
    /// Its ownership labels; `None` if smr did not create it.
    pub ownership: Option<Ownership>,
    /// All labels.
    pub labels: BTreeMap<String, String>,
    /// Its addresses by network name. Set only while running.
    pub addresses: BTreeMap<String, IpAddr>,
    /// Its IPv6 addresses by network name, on networks with an IPv6 gateway. Set only while running.
    pub addresses_v6: BTreeMap<String, IpAddr>,
    /// The host's addresses by network name, for networks that have one. Set only while running.
    pub gateways: BTreeMap<String, IpAddr>,
    /// Its host PID. Set only while running, and only from `inspect`.
    pub pid: Option<u32>,
    /// Result of the engine's own health check.
    pub health: Health,
    /// Output of the last run of that check; only from `inspect`. It may contain secrets.
    pub health_output: String,
    /// That check, if it has one; only from `inspect`.
    pub health_check: Option<HealthCheck>,
    /// Its volume and bind mounts.
    pub mounts: Vec<Mount>,
    /// Its exposed ports, with the host ports that they are bound to. Set only while running.
    pub ports: Vec<PublishedPort>,
    /// Whether it or its image exposes a TCP port, also without a network; only from `inspect`.
    pub exposes_tcp: bool,
    /// The name servers that it was created with; only from `inspect`.
    pub name_servers: Vec<IpAddr>,
    /// The search domains that it was created with; only from `inspect`.
    pub search_domains: Vec<String>,
    /// Its logging driver.
    pub log_driver: String,
    /// Its entrypoint; only from `inspect`. It may contain secrets.
    pub entrypoint: Vec<String>,
    /// Its command; only from `inspect`. It may contain secrets.
    pub command: Vec<String>,
}

impl Container {
    /// Returns whether the container is running, paused or restarting.
    pub fn is_running(&self) -> bool {
        matches!(self.state, EngineState::Running | EngineState::Paused | EngineState::Restarting)
    }
}

/// The health check that the engine runs in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// The program and its arguments. They may contain secrets.
    pub command: Vec<String>,
    /// How long one run may take.
    pub timeout: std::time::Duration,
    /// Whether the definition or the image sets the interval of the first runs.
    pub has_start_interval: bool,
}

/// An image on the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// Id, `sha256:...`.
    pub id: String,
    /// `repository:tag` references.
    pub references: Vec<String>,
    /// `repository@sha256:...` references.
    pub digests: Vec<String>,
    /// Whether it came from an archive. Only the containerd store tells, where such an image has digests too.
    pub is_loaded: bool,
    /// Size in bytes.
    pub size: u64,
    /// When it was built.
    pub created_at: Option<Timestamp>,
}

/// The progress of a pull. The totals grow as layers are discovered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// Layers that are complete.
    pub layers_done: u32,
    /// Layers known so far.
    pub layers_total: u32,
    /// Bytes downloaded.
    pub bytes_done: u64,
    /// Bytes to download, as far as known.
    pub bytes_total: u64,
}

impl fmt::Display for PullProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} layers", self.layers_done, self.layers_total)?;
        if self.bytes_total > 0 {
            write!(f, ", {}/{} MB", self.bytes_done / 1_000_000, self.bytes_total / 1_000_000)?;
        }
        Ok(())
    }
}

/// A callback for pull progress. It is called frequently and must not block.
pub type Progress<'a> = &'a (dyn Fn(PullProgress) + Send + Sync);

/// Ignores the progress of a pull.
pub fn no_progress(_: PullProgress) {}

/// The result of a non-interactive command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecOutcome {
    /// The exit code; 124 if the command timed out.
    pub exit_code: i64,
    /// Whether the command timed out. It may still be running in the container.
    pub timed_out: bool,
    /// The tail of the combined stdout and stderr, at most [`EXEC_OUTPUT_LIMIT`] bytes.
    pub output: String,
}

/// Maximum number of output bytes kept from a probe command.
pub const EXEC_OUTPUT_LIMIT: usize = 4096;

/// An output stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Channel {
    /// Standard output, or the terminal.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A chunk of output from a container or a command in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The stream it came from.
    pub channel: Channel,
    /// The bytes; not necessarily whole lines.
    pub bytes: Bytes,
}

/// Options for reading a container's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogRequest {
    /// Whether to keep streaming until the container exits.
    pub follow: bool,
    /// Return only this many lines from the end.
    pub tail: Option<u64>,
    /// Return only output written at or after this second.
    pub since: Option<Timestamp>,
    /// Return only output written up to this second.
    pub until: Option<Timestamp>,
    /// Whether to prefix each line with a timestamp.
    pub timestamps: bool,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// Columns.
    pub columns: u16,
    /// Rows.
    pub rows: u16,
}

/// A command to run in a container, interactively.
#[derive(Clone, Default)]
pub struct ExecRequest {
    /// The command and its arguments, run without a shell.
    pub command: Vec<String>,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// Whether to attach standard input.
    pub stdin: bool,
    /// Additional environment as `KEY=VALUE`.
    pub env: Vec<String>,
    /// User; the container's when absent.
    pub user: Option<String>,
    /// Working directory; the container's when absent.
    pub working_dir: Option<String>,
    /// Whether the command gets all capabilities.
    pub privileged: bool,
    /// Initial terminal size.
    pub size: Option<TerminalSize>,
}

impl fmt::Debug for ExecRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // User-supplied commands and environments may contain secrets.
        f.debug_struct("ExecRequest").field("tty", &self.tty).finish_non_exhaustive()
    }
}

/// Returns whether files are read from or written to this place only if the engine has such a volume.
pub(crate) fn must_be_listed(volume: &str) -> bool {
    !volume.starts_with('/') && !volume.ends_with(smr_model::KEPT_SUFFIX)
}

/// The entry at a path in a volume.
#[derive(Clone, PartialEq, Eq)]
pub enum VolumeFile {
    /// A file of at most 1 MiB, with these bytes.
    Text(Vec<u8>),
    /// A larger file, up to the size that a project may send.
    Large {
        /// The digest of its content, `sha256:...`.
        digest: String,
        /// Its size in bytes.
        size: u64,
    },
    /// A directory, a link or something else.
    Other,
}

/// A file in a container, and its place in a volume.
#[derive(Debug, Clone, Copy)]
pub struct FileTransfer<'a> {
    /// The container's id. It need not run.
    pub container: &'a str,
    /// The directory of the container that has the file at `path`; empty for its root.
    pub root: &'a str,
    /// The file's absolute path.
    pub path: &'a str,
    /// The volume.
    pub volume: &'a str,
    /// The directory of the volume that has the file at that path.
    pub directory: &'a str,
    /// Any local image.
    pub image: &'a str,
}

impl FileTransfer<'_> {
    pub(crate) fn path_in_container(&self) -> String {
        format!("{}{}", self.root, self.path)
    }

    pub(crate) fn path_in_volume(&self) -> String {
        format!("{}{}", self.directory, self.path)
    }
}

impl fmt::Debug for VolumeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Files may contain secrets.
        match self {
            Self::Text(bytes) => write!(f, "Text({} bytes)", bytes.len()),
            Self::Large { size, .. } => write!(f, "Large({size} bytes)"),
            Self::Other => f.write_str("Other"),
        }
    }
}

/// A network that should exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkRequest {
    /// Name in the engine.
    pub name: String,
    /// Driver; `bridge` when empty.
    pub driver: String,
    /// Address range in CIDR form; the engine chooses when empty.
    pub subnet: String,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    /// Whether the network has no external connectivity.
    pub internal: bool,
    /// Labels; ownership labels are added.
    pub labels: BTreeMap<String, String>,
}

/// A volume that should exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeRequest {
    /// Name in the engine.
    pub name: String,
    /// Driver; `local` when empty.
    pub driver: String,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    /// Labels; ownership labels are added.
    pub labels: BTreeMap<String, String>,
}

/// The result of ensuring that a resource exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ensured {
    /// It was created.
    Created,
    /// It already existed and matches the request.
    Existed,
    /// It exists but differs, and was left unchanged. Holds one message per difference.
    Differs(Vec<String>),
}

/// The result of ensuring a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkOutcome {
    /// Id of the network.
    pub id: String,
    /// Whether it was created, matched or differed.
    pub ensured: Ensured,
    /// Whether smr created it, now or earlier.
    pub ours: bool,
}

/// The result of ensuring a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOutcome {
    /// Whether it was created, matched or differed.
    pub ensured: Ensured,
    /// Whether smr created it, now or earlier.
    pub ours: bool,
}

/// A network of the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// Id.
    pub id: String,
    /// Name.
    pub name: String,
    /// Driver.
    pub driver: String,
    /// Address ranges.
    pub subnets: Vec<String>,
    /// The host's addresses in those ranges, if the engine reports them.
    pub gateways: Vec<std::net::IpAddr>,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    /// Whether the network has no external connectivity.
    pub internal: bool,
    /// All labels.
    pub labels: BTreeMap<String, String>,
}

/// A volume of the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volume {
    /// Name.
    pub name: String,
    /// Driver.
    pub driver: String,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    /// Whether its driver's scope is `global`: every engine sees the same volume.
    pub is_global: bool,
    /// Its path on the host.
    pub mount_point: String,
    /// All labels.
    pub labels: BTreeMap<String, String>,
}

/// The type of an engine event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineEventKind {
    /// The container was created.
    Created,
    /// Its main process started.
    Started,
    /// The engine sent a signal to its main process.
    Signalled,
    /// Its main process exited with this code.
    Died(i64),
    /// One of its processes was OOM-killed.
    OutOfMemory,
    /// The container was removed.
    Removed,
    /// The container was paused.
    Paused,
    /// The container was unpaused.
    Unpaused,
    /// Its health status changed.
    Health(Health),
    /// It was connected to this network.
    Connected(String),
    /// It was disconnected from this network.
    Disconnected(String),
    /// A network was created or removed; no container is named.
    NetworksChanged,
    /// This volume was created. The event has no container.
    VolumeCreated(String),
    /// This volume was removed. The event has no container.
    VolumeRemoved(String),
}

/// An event of a managed container or of any volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineEvent {
    /// The time of the event on the engine's clock.
    pub time: Timestamp,
    /// Id of the container.
    pub container_id: String,
    /// Name of the container, if the event includes it.
    pub name: String,
    /// The container's ownership labels; `None` for network and volume events.
    pub ownership: Option<Ownership>,
    /// The type of event.
    pub kind: EngineEventKind,
}
