//! Arguments of `net`.

use clap::{Args, Subcommand};

use super::OutputArg;

/// Commands of `net`.
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Show subnets, addresses and problems, as seen by the contacted node
    Status(OutputArg),
    /// Show the node's peers: endpoints, handshakes, bytes and packet loss
    Peers(OutputArg),
    /// Rotate the WireGuard keys of nodes without breaking connections
    #[command(
        name = "rotate-key",
        after_help = "Each node generates its own key. Peers accept both keys until all of them have the new one; the \
            previous\nkey is then destroyed. `smrctl net status` shows a node's progress.\n\nExamples:\n  smrctl net \
            rotate-key\n  smrctl net rotate-key node-2 node-3\n  smrctl net rotate-key --all"
    )]
    RotateKey(NetRotateKeyArgs),
    /// Change the address range of the cluster network
    #[command(
        after_help = "Every node is first checked for conflicting routes, addresses and configuration. Nothing \
        is changed while\ncontainers have addresses in the range being released. Nodes get subnets in the new range \
        immediately.\n\nExamples:\n  smrctl net set --cidr 10.20.0.0/16 --dry-run\n  smrctl net set --cidr \
        10.20.0.0/16 --subnet-len 25"
    )]
    Set(NetSetArgs),
    /// Trace the path of a packet from the contacted node to a name, node or address
    #[command(after_help = "\
Examples:
  smrctl net trace cluster.shop-web-1.private
  smrctl net trace node-2
  smrctl net trace 10.10.3.7 --output json")]
    Trace(NetTraceArgs),
}

/// Arguments of `net rotate-key`.
#[derive(Debug, Args)]
pub struct NetRotateKeyArgs {
    /// Names or ids of nodes; defaults to the contacted node
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Rotate on every node that has a key
    #[arg(long, conflicts_with = "nodes")]
    pub all: bool,
}

/// Arguments of `net set`.
#[derive(Debug, Args)]
pub struct NetSetArgs {
    /// Address range from which node subnets are allocated
    #[arg(long, value_name = "RANGE", value_parser = range)]
    pub cidr: String,
    /// Prefix length of each node's subnet; unchanged by default
    #[arg(long, value_name = "LENGTH", value_parser = clap::value_parser!(u8).range(16..=29))]
    pub subnet_len: Option<u8>,
    /// Show what would happen, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y', conflicts_with = "dry_run")]
    pub yes: bool,
}

/// Arguments of `net trace`.
#[derive(Debug, Args)]
pub struct NetTraceArgs {
    /// Name of a replica or object, name or id of a node, or an address
    #[arg(value_name = "HOST")]
    pub host: String,
    #[command(flatten)]
    pub output: OutputArg,
}

fn range(text: &str) -> Result<String, String> {
    smr_config::overlay_range(text).map(|range| range.to_string())
}
