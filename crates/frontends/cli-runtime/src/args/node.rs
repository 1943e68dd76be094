//! Commands for the local node.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use smr_model::ObjectRef;

use super::{AgentCommand, GenerateArgs, OutputArg, RoleArg, UpgradeArgs, UserCommand};
use crate::settings::Seconds;

/// Commands for the local node.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Run a node until it is stopped
    Start(StartArgs),
    /// Stop the local node; its containers keep running
    Stop(NodeStopArgs),
    /// Show the status of the local node
    Status(StatusArgs),
    /// Manage the local node as a cluster member
    #[command(subcommand)]
    Agent(AgentCommand),
    /// Upgrade the local node; containers keep running
    Upgrade(UpgradeArgs),
    /// Create, check and show the configuration
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Create, list and remove users
    #[command(subcommand)]
    User(UserCommand),
    /// Create, verify and restore backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Recover the cluster from this node alone after the others are permanently lost
    Recover(RecoverArgs),
    /// Generate man pages and the command reference
    #[command(hide = true)]
    Generate(GenerateArgs),
}

/// The `--config` flag.
#[derive(Debug, Args)]
pub struct ConfigArg {
    /// Configuration file; /etc/smr/smr.toml if it exists, otherwise the defaults
    #[arg(long, value_name = "FILE", env = "SMR_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
}

/// Flags that override configuration keys.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Configuration overrides")]
pub struct OverrideArgs {
    /// Name of the node
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// DNS name of the node; may be repeated
    #[arg(long = "domain", value_name = "DOMAIN")]
    pub domains: Vec<String>,
    /// IP address of the node; may be repeated
    #[arg(long = "ip", value_name = "IP")]
    pub ips: Vec<String>,
    /// Address the control API listens on; may be repeated
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Vec<String>,
    /// Control API of a member of the cluster to join; may be repeated
    #[arg(long, value_name = "URL")]
    pub join: Vec<String>,
    /// File with a join token, or `-` for standard input; alternatively, set SMR_JOIN_TOKEN
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Role to join with
    #[arg(long, value_enum, value_name = "ROLE")]
    pub role: Option<RoleArg>,
    /// Has no effect, because workers are always restricted
    #[arg(long, value_name = "TRUST", value_parser = ["restricted"], hide_possible_values = true)]
    pub workers: Option<String>,
    /// Address to listen on for other nodes; may be repeated
    #[arg(long, value_name = "IP:PORT")]
    pub cluster_listen: Vec<String>,
    /// Address advertised to other nodes
    #[arg(long, value_name = "HOST:PORT")]
    pub cluster_address: Option<String>,
    /// Data directory of the node
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Docker socket
    #[arg(long, value_name = "unix://PATH")]
    pub docker: Option<String>,
    /// Directory of definitions to apply and keep in sync
    #[arg(long, value_name = "DIR")]
    pub manifests: Option<String>,
    /// Set any other key, such as `telemetry.log_level=debug`
    #[arg(long, value_name = "KEY=VALUE")]
    pub option: Vec<String>,
}

/// Arguments of `start`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smr start                                    # a cluster of one node, for this machine only
  smr start --domain node-1.example.com --listen 0.0.0.0:1443 --cluster-listen 0.0.0.0:9212
  smr start --token-file join-token --domain node-2.example.com --listen 0.0.0.0:1443 \\
    --cluster-listen 0.0.0.0:9212              # `smrctl token create` makes the token")]
pub struct StartArgs {
    /// Start this stopped object or replica instead of a node, like `smrctl start`
    #[arg(value_name = "REPLICA", value_parser = super::target, conflicts_with = "OverrideArgs")]
    pub replica: Option<ObjectRef>,
    #[command(flatten)]
    pub config: ConfigArg,
    #[command(flatten)]
    pub overrides: OverrideArgs,
    /// Run in a new session, for callers that start a node and then exit
    #[arg(long, hide = true)]
    pub detached: bool,
}

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct StopArgs {
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Maximum time to wait for the node to exit
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    pub timeout: Seconds,
}

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct NodeStopArgs {
    /// Stop this object or replica instead of the node, like `smrctl stop`
    #[arg(value_name = "REPLICA", value_parser = super::target, conflicts_with_all = ["purge", "data_dir"])]
    pub replica: Option<ObjectRef>,
    #[command(flatten)]
    pub stop: StopArgs,
    /// Also remove the overlay's routes, firewall rules and links, and the Docker network
    /// `cluster`; works on a stopped node too
    #[arg(long)]
    pub purge: bool,
}

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Write a configuration file that documents every key
    Init(ConfigInitArgs),
    /// Report all errors in a configuration file
    Check(ConfigFileArgs),
    /// Show the effective configuration
    Show(ConfigShowArgs),
    /// Print the JSON Schema of the configuration, for editors
    Schema,
}

/// Arguments of `config init`.
#[derive(Debug, Args)]
pub struct ConfigInitArgs {
    /// File to write; `-` for standard output
    #[arg(value_name = "FILE", default_value = smr_config::DEFAULT_PATH)]
    pub file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    pub force: bool,
}

/// Arguments that name a configuration file.
#[derive(Debug, Args)]
pub struct ConfigFileArgs {
    /// File to check; defaults to /etc/smr/smr.toml
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// File to check, given as a flag like in other commands
    #[arg(long, value_name = "FILE", env = "SMR_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
}

/// Arguments of `config show`.
#[derive(Debug, Args)]
pub struct ConfigShowArgs {
    #[command(flatten)]
    pub config: ConfigArg,
    /// Show all keys, including those that are not set
    #[arg(long)]
    pub defaults: bool,
}

/// Commands of `backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Write a backup of the running cluster's state to a file
    Create(BackupCreateArgs),
    /// Restore a stopped node from a backup
    Restore(BackupRestoreArgs),
    /// Verify a backup and show its contents
    Verify(BackupVerifyArgs),
}

/// The source of a backup's passphrase. It is never an argument, which other users could see.
#[derive(Debug, Args)]
pub struct PassphraseArg {
    /// File with the passphrase on its first line, or `-` for standard input; prompted for on a
    /// terminal
    #[arg(long, value_name = "FILE", env = "SMR_BACKUP_PASSPHRASE_FILE", hide_env = true)]
    pub passphrase_file: Option<PathBuf>,
}

/// Arguments of `backup verify`.
#[derive(Debug, Args)]
pub struct BackupVerifyArgs {
    /// Backup file
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub passphrase: PassphraseArg,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of a node, whose data key authenticates a backup that has no passphrase
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
}

/// Arguments of `backup create`.
#[derive(Debug, Args)]
#[command(
    after_help = "With a passphrase, the file contains everything needed to restore on another machine. Without \
    one,\nalso keep a node's `pki/data.key`: the secrets in the backup cannot be decrypted without it."
)]
pub struct BackupCreateArgs {
    /// File to write; `-` for standard output
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub passphrase: PassphraseArg,
    /// Omit the data key; a restore on another machine then needs a node's `pki/data.key`
    #[arg(long, conflicts_with = "passphrase_file")]
    pub no_passphrase: bool,
    /// Replace the file if it exists
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `backup restore`.
#[derive(Debug, Args)]
#[command(
    after_help = "The restored node becomes the only manager of the cluster, and restricted workers follow it. All \
    other\nmembers in the backup are removed when it starts, and must rejoin with empty data directories. The \
    previous\ndata is kept next to the restored data."
)]
pub struct BackupRestoreArgs {
    /// Backup file
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub passphrase: PassphraseArg,
    /// New name of the node
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Do not admit this worker again, as when it was removed after the backup; may be repeated
    #[arg(long, value_name = "NODE")]
    pub without: Vec<String>,
    /// Accept a backup in the first format, which cannot be checked for tampering
    #[arg(long)]
    pub unproved: bool,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Overwrite existing state
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `recover`.
#[derive(Debug, Args)]
#[command(
    after_help = "Shows the state of this node and of every reachable member, reports what may be lost, and \
    asks for\nconfirmation. With neither `--yes` nor a terminal, it only prints the report."
)]
pub struct RecoverArgs {
    /// Make the stopped local node the only manager of its cluster
    #[arg(long, required = true)]
    pub survivor: bool,
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Control API of a member whose address has changed; may be repeated
    #[arg(long = "ask", value_name = "URL")]
    pub ask: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Recover even if other members could continue or have newer data
    #[arg(long)]
    pub force: bool,
}
