//! Commands of `smrmgr`, including their legacy spellings.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand, ValueEnum};

use super::{AgentImportArgs, RoleArg, StopArgs};
use crate::settings::Seconds;

/// Commands of `smrmgr`.
#[derive(Debug, Subcommand)]
pub enum ManagerCommand {
    /// Start the local node and wait until it is ready
    Start(ManagerStartArgs),
    /// Drain the local node and stop it
    Stop(ManagerStopArgs),
    /// Restart the local node; its containers keep running
    Restart(ManagerStartArgs),
    /// Wait until the local node is ready
    Wait(ManagerWaitArgs),
    /// Print the encrypted active context and its key on one line
    Export(ManagerExportArgs),
    /// Import an exported context and activate it
    Import(AgentImportArgs),
    /// Make this host ready for a node: check it, and install Docker and this binary
    Prepare(PrepareArgs),
    /// Install this binary for all users; downloads nothing
    Install(InstallArgs),
    /// Remove the node, its containers and the binary from this machine; volumes are kept
    Uninstall(UninstallArgs),
    /// Upgrade to a new binary, or to a new image if the node runs in a container
    Upgrade(ManagerUpgradeArgs),
    /// Install a systemd service that starts the node at boot
    #[command(name = "service-install")]
    ServiceInstall(ServiceInstallArgs),
    /// Start the systemd service
    #[command(name = "service-start")]
    ServiceStart(ServiceArgs),
    /// Stop the systemd service; containers keep running
    #[command(name = "service-stop")]
    ServiceStop(ServiceArgs),
}

/// Arguments of `smrmgr prepare`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sudo ./smrmgr prepare                        # installs Docker and smr; starts no node
  sudo ./smrmgr prepare --start                # also begins a cluster
  sudo ./smrmgr prepare --token-file token     # also joins one

Docker comes from the distribution's packages. Repeating the command continues an interrupted run, and otherwise \
changes nothing.")]
#[command(group = clap::ArgGroup::new("starts").args(["start", "token_file"]).multiple(true))]
pub struct PrepareArgs {
    /// Also start the node as a systemd service; without a token, a new node begins a cluster
    #[arg(long)]
    pub start: bool,
    /// Start the node and join with the token in this file; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Control API to join at, instead of those in the token
    #[arg(long, value_name = "URL", requires = "token_file")]
    pub join: Vec<String>,
    /// Role to join with
    #[arg(long, value_name = "ROLE", requires = "token_file")]
    pub role: Option<RoleArg>,
    /// Has no effect, because workers are always restricted
    #[arg(long, value_name = "TRUST", value_parser = ["restricted"], hide_possible_values = true)]
    pub workers: Option<String>,
    /// Name of the node; the host name by default
    #[arg(long, value_name = "NAME", requires = "starts")]
    pub name: Option<String>,
    /// Address at which other nodes reach this one; that of the default route by default
    #[arg(long, value_name = "IP", requires = "starts")]
    pub address: Option<IpAddr>,
    /// Label of the node
    #[arg(long, value_name = "KEY=VALUE", requires = "starts")]
    pub label: Vec<String>,
    /// Add this user to the group `docker`, which amounts to root access
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Point `docker` at the cluster for root and `--user`, as `smrctl env --default` does
    #[arg(long, requires = "starts")]
    pub docker_context: bool,
    /// `.repo` file with `docker-ce`, for distributions that have no Docker package
    #[arg(long, value_name = "URL")]
    pub docker_repository: Option<String>,
    /// Open the node's ports in the host's firewall, and enable memory limits in the boot options of a
    /// Raspberry Pi
    #[arg(long)]
    pub fix: bool,
    /// Only open the node's ports in the host's firewall, also after a reboot; may restart the node
    #[arg(long, conflicts_with_all = ["starts", "user", "docker_repository", "fix", "upgrade", "plan"])]
    pub open_firewall: bool,
    /// Only upgrade packages; drain the node first
    #[arg(long, value_name = "WHAT", conflicts_with_all = ["starts", "user", "docker_repository", "fix"])]
    pub upgrade: Option<UpgradeScope>,
    /// Read and delete a plan of `smrctl machine`, and print JSON lines
    #[arg(long, value_name = "FILE", conflicts_with_all = ["starts", "user", "docker_repository", "fix", "upgrade"])]
    pub plan: Option<PathBuf>,
    /// Run as the background process that answers reachability probes
    #[arg(long, hide = true)]
    pub answer_probes: bool,
}

/// The packages that `smrmgr prepare --upgrade` covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum UpgradeScope {
    /// The Docker engine
    Docker,
    /// All packages
    System,
}

/// Arguments of `smrmgr install`.
#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Installation directory for `smr`, `smrctl` and `smrmgr`
    #[arg(long, value_name = "DIR", default_value = "/usr/local/bin")]
    pub dir: PathBuf,
    /// Accepted for compatibility with scripts for other versions
    #[arg(hide = true)]
    pub versions: Vec<String>,
}

/// Arguments of `smrmgr uninstall`.
#[derive(Debug, Args)]
#[command(
    after_help = "In a multi-node cluster, remove the node first: run `smrmgr stop`, then `smrctl node rm NODE` \
    on another node, then `smrmgr uninstall --force`."
)]
pub struct UninstallArgs {
    /// Also delete the volumes, including all their data
    #[arg(long)]
    pub volumes: bool,
    /// Uninstall a member of a multi-node cluster; use it once the node was removed or the cluster
    /// is gone
    #[arg(long)]
    pub force: bool,
    /// Installation directory of the binary
    #[arg(long, value_name = "DIR", default_value = "/usr/local/bin")]
    pub dir: PathBuf,
    #[command(flatten)]
    pub stop: StopArgs,
}

/// Arguments of `smrmgr upgrade`.
#[derive(Debug, Args)]
pub struct ManagerUpgradeArgs {
    /// New binary, or a local image if the node runs in a container
    #[arg(value_name = "FILE|IMAGE")]
    pub version: Option<String>,
    /// Configuration file; /etc/smr/smr.toml if it exists, otherwise the defaults
    #[arg(long, value_name = "FILE", env = "SMR_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
    /// Maximum time to wait until the node is ready
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: Seconds,
}

/// Arguments of `smrmgr service-install`.
#[derive(Debug, Args)]
pub struct ServiceInstallArgs {
    /// Directory for the systemd unit file
    #[arg(long, value_name = "DIR", default_value = "/etc/systemd/system")]
    pub dir: PathBuf,
}

/// Arguments of `smrmgr service-start` and `service-stop`.
#[derive(Debug, Args)]
pub struct ServiceArgs {}

/// Arguments of `smrmgr start`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  smrmgr start -d node-1.example.com                    # other nodes can join at \
    this name\n  smrmgr start -d node-2.example.com -j                 # joins the cluster of the active context\n  \
    smrmgr start -d node-2.example.com -j -p https://node-1.example.com:1443\n  smrmgr start -c \"--port.control \
    127.0.0.1:1443 --port.overlay 127.0.0.1:9212\"\n\nThe flags are saved to smr.toml and also apply to later starts. \
    The node runs in a container if an smr image is present on this machine or the user is not root; otherwise it \
    runs as a process. The node name defaults to the first label of its domain."
)]
pub struct ManagerStartArgs {
    /// Name of the node
    #[arg(short, long, value_name = "NAME", env = "NODE_NAME", hide_env = true)]
    pub name: Option<String>,
    /// DNS name of the node
    #[arg(short, long, value_name = "DOMAIN", env = "DOMAIN", hide_env = true)]
    pub domain: Option<String>,
    /// IP address of the node; any other value is used as the node name
    #[arg(short, long, value_name = "IP|NAME", env = "IP_ADDRESS", hide_env = true)]
    pub address: Option<String>,
    /// Address the control API listens on
    #[arg(short, long, value_name = "IP:PORT")]
    pub endpoint: Option<String>,
    /// Flags as a single string: `--port.control 127.0.0.1:1443`
    #[arg(
        short,
        long,
        value_name = "FLAGS",
        allow_hyphen_values = true,
        env = "CLIENT_ARGS",
        hide_env = true
    )]
    pub client_args: Option<String>,
    /// Join the cluster at this address; without a value, the one given by `-p` or the active
    /// context
    #[arg(short, long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "",
          env = "JOIN_CLUSTER", hide_env = true)]
    pub join: Option<String>,
    /// Control API of the cluster to join; a plain number sets the peer port instead
    #[arg(short, long, value_name = "URL", env = "PEER_ADDRESS", hide_env = true)]
    pub peer: Option<String>,
    /// File with a join token; alternatively, set SMR_JOIN_TOKEN
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Has no effect, because workers are always restricted
    #[arg(long, value_name = "TRUST", value_parser = ["restricted"], hide_possible_values = true)]
    pub workers: Option<String>,
    /// Additional flags as a single string, for old scripts
    #[arg(
        short = 'x',
        long = "extra",
        value_name = "FLAGS",
        allow_hyphen_values = true,
        hide = true
    )]
    pub extra: Option<String>,
    /// Run the node as a host process even if an smr image is available
    #[arg(long)]
    pub host: bool,
    /// Run the node in a container from this image; ignored if the image is not available locally
    #[arg(short, long, value_name = "IMAGE", conflicts_with = "host")]
    pub image: Option<String>,
    /// Tag of the image
    #[arg(short, long, value_name = "TAG", hide = true)]
    pub tag: Option<String>,
    /// Only write the configuration, for use by the systemd service
    #[arg(short, long)]
    pub service: bool,
    /// Accepted for compatibility with scripts for other versions
    #[arg(short, long, value_name = "MODE", hide = true)]
    pub mode: Option<String>,
    /// Configuration file; /etc/smr/smr.toml if it exists, otherwise the defaults
    #[arg(long, value_name = "FILE", env = "SMR_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
    /// Set any configuration key, such as `data.dir=/srv/smr`
    #[arg(long, value_name = "KEY=VALUE")]
    pub option: Vec<String>,
    /// Maximum time to wait until the node is ready
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    pub timeout: Seconds,
    /// Accepted for compatibility with scripts for other versions
    #[arg(short, long = "yes", hide = true)]
    pub yes: bool,
}

/// Arguments of `smrmgr stop`.
#[derive(Debug, Args)]
pub struct ManagerStopArgs {
    #[command(flatten)]
    pub stop: StopArgs,
    /// Stop immediately without draining; containers keep running unmanaged
    #[arg(long)]
    pub now: bool,
    /// Maximum time to wait for the drain
    #[arg(long, value_name = "DURATION", default_value = "6m", conflicts_with = "now")]
    pub drain_timeout: Seconds,
}

/// Arguments of `smrmgr wait`.
#[derive(Debug, Args)]
pub struct ManagerWaitArgs {
    /// Maximum time to wait until the node is ready
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    pub timeout: Seconds,
}

/// Arguments of `smrmgr export`.
#[derive(Debug, Args)]
pub struct ManagerExportArgs {
    /// External address of the cluster, if different from the one in the context
    #[arg(value_name = "URL")]
    pub api: Option<String>,
}
