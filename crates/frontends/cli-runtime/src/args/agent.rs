//! Arguments of `agent`, which manages the local node's cluster membership.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use clap_complete::ArgValueCompleter;

use super::{ConfigArg, EventsArgs, ImportArgs, OutputArg};
use crate::{complete, settings::Seconds};

/// Commands of `agent`.
#[derive(Debug, Subcommand)]
pub enum AgentCommand {
    /// Print the local node's encrypted context and its key on one line
    Export(AgentExportArgs),
    /// Import an exported context and activate it, for use by `smrmgr start -j`
    Import(AgentImportArgs),
    /// Print the address of the cluster that `smrmgr start -j` would join
    Peer(LocalNodeArgs),
    /// Follow events, or wait for one; `cluster_started` and `drain_success` are of this node
    Events(AgentEventsArgs),
    /// Drain the local node
    Drain(AgentDrainArgs),
    /// Drain the local node, restart it, and reactivate it
    Restart(AgentDrainArgs),
    /// Upgrade the local node; containers keep running
    Upgrade(AgentUpgradeArgs),
}

/// Arguments of `agent events`.
#[derive(Debug, Args)]
pub struct AgentEventsArgs {
    #[command(flatten)]
    pub events: EventsArgs,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
}

/// Arguments that identify the local node and its data directory.
#[derive(Debug, Args)]
pub struct LocalNodeArgs {
    /// Name of the node; read from its data directory by default
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
}

/// Arguments of `agent export`.
#[derive(Debug, Args)]
pub struct AgentExportArgs {
    /// External address of the node, if different from the one in the context
    #[arg(long, value_name = "HOST:PORT")]
    pub api: Option<String>,
    #[command(flatten)]
    pub local: LocalNodeArgs,
}

/// Arguments of `agent import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smr agent import CONTEXT KEY             # as `smrctl context export --api HOST:PORT` printed them
  smr agent import CONTEXT < key
  smrmgr start -d node-2.example.com -j    # joins the cluster of the imported context")]
pub struct AgentImportArgs {
    #[command(flatten)]
    pub import: ImportArgs,
    /// Accepted for compatibility with scripts for other versions
    #[arg(long, value_name = "NODE", hide = true)]
    pub node: Option<String>,
    #[command(flatten)]
    pub config: ConfigArg,
}

/// Arguments of `agent drain` and `agent restart`.
#[derive(Debug, Args)]
pub struct AgentDrainArgs {
    #[command(flatten)]
    pub local: LocalNodeArgs,
    /// Wait until the node is drained
    #[arg(long, short)]
    pub wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "6m")]
    pub timeout: Seconds,
}

/// Arguments of `agent upgrade`.
#[derive(Debug, Args)]
pub struct AgentUpgradeArgs {
    /// New binary, or a local image if the node runs in a container
    #[arg(value_name = "FILE|IMAGE")]
    pub file: PathBuf,
    /// Tag of the image
    #[arg(value_name = "TAG", hide = true)]
    pub tag: Option<String>,
    #[command(flatten)]
    pub local: LocalNodeArgs,
    /// Maximum time for the node to stop, and to become ready again
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: Seconds,
}

/// Arguments of `smrctl upgrade`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  smrctl upgrade                               # to the version of this client\n  smrctl upgrade ./smr-0.2.0 --dry-run\n  smrctl upgrade ./smr-0.2.0\n  smrctl \
    upgrade ./smr-0.2.0 --node node-2     # try one node first\n  smrctl upgrade ./smr-amd64 ./smr-arm64       \
    # nodes of two architectures\n\nNodes are upgraded one at a time, the leader last. \
    Each node tests the new binary, installs it and\nrestarts in the same process; containers keep running. The \
    upgrade continues once the node is ready\nwith the new version, its replicas are as ready as before, and all \
    voters respond. Otherwise the node\nrolls back and the upgrade stops. A node also rolls back if its upgrade is \
    not confirmed, for example\nbecause this command was interrupted. The previous binary is kept next to the new one \
    as NAME.before.\n`smr upgrade FILE` upgrades only the node on this machine."
)]
pub struct ClusterUpgradeArgs {
    /// New binary or release archive, one per architecture; or a release directory. Without one, the
    /// release of this client is downloaded
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Upgrade only this node, by name or id; may be repeated
    #[arg(long = "node", value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    pub nodes: Vec<String>,
    /// Show what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
    /// Maximum time for each node to become ready again
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: Seconds,
    /// Not supported: nodes cannot be upgraded from an image; prints what to do instead
    #[arg(long, value_name = "IMAGE", hide = true)]
    pub image: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  smr upgrade ./smr-0.2.0            # this machine; `smrctl upgrade` upgrades all \
    nodes\n\nThe new binary is tested and installed, and the node is restarted; containers keep running. If the\nnode \
    does not become healthy in time, it is rolled back. The previous binary is kept next to the new\none as \
    NAME.before."
)]
pub struct UpgradeArgs {
    /// New binary
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Maximum time for the node to stop, and to become ready again
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: Seconds,
}
