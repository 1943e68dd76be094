//! Arguments for nodes, leadership, cluster settings and join tokens.

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCompleter;
use smr_model::NodeRole;

use super::{ObjectFormat, OutputArg};
use crate::{complete, settings::Seconds};

/// Arguments of `node`. Without a subcommand, it lists the nodes.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  smrctl node ls\n  smrctl node drain node-2 --wait      # move its replicas to other \
        nodes\n  smrctl node label node-2 disk=ssd zone-\n  smrctl node rm node-2                # permanent; needs \
        `--force` if the node still responds"
)]
pub struct NodeArgs {
    #[command(subcommand)]
    pub command: Option<NodesCommand>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `node`.
#[derive(Debug, Subcommand)]
pub enum NodesCommand {
    /// List nodes; the leader is marked
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Show details of a node
    #[command(visible_alias = "describe")]
    Inspect(NodeInspectArgs),
    /// Make a worker a manager, which has the whole state and may vote
    Promote(NodeArg),
    /// Make a manager a worker; it keeps its containers, and loses its vote and all other secrets
    Demote(NodeArg),
    /// Move all replicas off a node and schedule no new ones on it
    Drain(NodeDrainArgs),
    /// Schedule no new replicas on a node; existing ones stay
    #[command(visible_alias = "pause")]
    Cordon(NodeArg),
    /// Make a node schedulable again after `drain` or `cordon`
    #[command(visible_alias = "activate")]
    Uncordon(NodeArg),
    /// Change the labels of a node
    Label(NodeLabelArgs),
    /// Remove a node from the cluster permanently
    #[command(visible_alias = "remove")]
    Rm(NodeRmArgs),
}

/// A node by name or id.
#[derive(Debug, Args)]
pub struct NodeArg {
    /// Name or id of the node
    #[arg(value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    pub node: String,
}

/// Arguments of `node inspect`.
#[derive(Debug, Args)]
pub struct NodeInspectArgs {
    #[command(flatten)]
    pub node: NodeArg,
    /// Output format
    #[arg(short, long, alias = "o", value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: ObjectFormat,
}

/// Arguments of `node drain`.
#[derive(Debug, Args)]
pub struct NodeDrainArgs {
    #[command(flatten)]
    pub node: NodeArg,
    /// Wait until only replicas that cannot run elsewhere remain on the node
    #[arg(long, short)]
    pub wait: bool,
    /// Also move the replicas that their volumes pin to the node; `--timeout` does not limit that
    #[arg(long)]
    pub move_volumes: bool,
    /// Also stop replicas that cannot run elsewhere, before powering off; `node uncordon` starts
    /// them again
    #[arg(long)]
    pub stop: bool,
    /// Do not wait for missing members of a set, or for steps that run
    #[arg(long)]
    pub force: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "6m", requires = "wait")]
    pub timeout: Seconds,
}

/// Arguments of `node label`.
#[derive(Debug, Args)]
pub struct NodeLabelArgs {
    #[command(flatten)]
    pub node: NodeArg,
    /// `KEY=VALUE` to set a label, `KEY-` to remove one
    #[arg(value_name = "KEY=VALUE|KEY-", required = true)]
    pub changes: Vec<String>,
}

/// Arguments of `node rm`.
#[derive(Debug, Args)]
pub struct NodeRmArgs {
    #[command(flatten)]
    pub node: NodeArg,
    /// Remove the node even if it is still responding
    #[arg(long, short)]
    pub force: bool,
    /// Do not ask for confirmation if replicas have data on it
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// Commands of `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show members, voters and the leader
    Status(OutputArg),
    /// Print the current leader
    Leader(OutputArg),
    /// Transfer leadership to another voter
    Transfer(TransferArgs),
    /// Show or change cluster-wide settings
    #[command(
        after_help = "Examples:\n  smrctl cluster settings\n  smrctl cluster settings voters=3 \
        rebalance=on-join\n  smrctl cluster settings down_after=10s       # `default` uses the leader's \
        configuration\n\nSettings: voters (odd, 1 to 9), rebalance (off, on-join, continuous), moves_per_minute (1 to \
        1000),\ndown_after (1s to 10m, or default)"
    )]
    Settings(SettingsArgs),
}

/// Arguments of `cluster transfer`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// Name or id of a voter; defaults to the most up-to-date one
    #[arg(value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    pub node: Option<String>,
}

/// Arguments of `cluster settings`.
#[derive(Debug, Args)]
pub struct SettingsArgs {
    /// Settings to change
    #[arg(value_name = "KEY=VALUE")]
    pub changes: Vec<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token that lets other machines join
    #[command(after_help = "\
Examples:
  smrctl token create                                       # one node, within an hour
  smrctl token create --role worker --uses 10 --ttl 1d
  smrctl token create --quiet | ssh node-2 smr start --token-file - --domain node-2.example.com \\
    --listen 0.0.0.0:1443 --cluster-listen 0.0.0.0:9212

The token is a secret: hand it over in a file, by standard input, or in SMR_JOIN_TOKEN, never as an
argument.")]
    Create(TokenCreateArgs),
    /// List tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Delete a token so that no more nodes can join with it
    #[command(visible_alias = "remove")]
    Rm(TokenRmArgs),
}

/// Arguments of `token create`.
#[derive(Debug, Args)]
pub struct TokenCreateArgs {
    /// Role of the nodes that join with this token
    #[arg(long, value_enum, value_name = "ROLE", default_value = "manager")]
    pub role: RoleArg,
    /// Number of nodes that may join with this token
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub uses: u32,
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub ttl: Seconds,
    /// Description of the token's purpose
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub description: String,
    /// Control API URL for the joining machine; may be repeated; defaults to the addresses of all
    /// ready nodes
    #[arg(long = "endpoint", value_name = "URL")]
    pub endpoints: Vec<String>,
    /// Label that the nodes get when they join; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,
    /// Print only the token
    #[arg(long, short)]
    pub quiet: bool,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `token rm`.
#[derive(Debug, Args)]
pub struct TokenRmArgs {
    /// Id of the token, as shown by `token ls`
    #[arg(value_name = "ID")]
    pub id: String,
}

/// Accepts the only value of the setting `workers`.
///
/// # Errors
/// The way out, for any other value.
pub fn parse_workers(value: &str) -> Result<String, &'static str> {
    match value {
        "restricted" => Ok(value.to_owned()),
        _ => {
            Err("workers are always `restricted`; make a node that needs the whole state a manager")
        }
    }
}

/// The role of a joining node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// May vote
    #[value(name = "manager", alias = "voter")]
    Voter,
    /// Never votes, and gets only what its own replicas need
    Worker,
}

impl From<RoleArg> for NodeRole {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Voter => Self::Voter,
            RoleArg::Worker => Self::Worker,
        }
    }
}
