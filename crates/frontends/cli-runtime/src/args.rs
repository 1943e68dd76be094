//! Command-line argument definitions. Data only, no behaviour.
#![allow(missing_docs, reason = "doc comments here become help text")]

mod acme;
mod agent;
mod alerts;
mod certificates;
mod client;
mod cluster;
mod context;
mod dashboard;
mod env;
mod exec;
mod gitops;
mod history;
mod image;
mod import;
mod job;
mod lifecycle;
mod machine;
mod manager;
mod net;
mod node;
mod operation;
pub mod pack;
mod reach;
mod rollout;
mod target;
mod top;
mod up;
mod user;
mod var;
mod volume;

use std::path::PathBuf;

use clap::{Args, Parser, ValueEnum};
use clap_complete::ArgValueCompleter;
use smr_model::{KeyError, ObjectRef};

pub use acme::*;
pub use agent::*;
pub use alerts::*;
pub use certificates::*;
pub use client::*;
pub use cluster::*;
pub use context::*;
pub use dashboard::*;
pub use env::*;
pub use exec::*;
pub use gitops::*;
pub use history::*;
pub use image::*;
pub use import::*;
pub use job::*;
pub use lifecycle::*;
pub use machine::*;
pub use manager::*;
pub use net::*;
pub use node::*;
pub use operation::{
    OperationArg, OperationCommand, VolumeDiscardArgs, VolumeFailoverArgs, VolumeJobArgs,
    VolumeMoveArgs, VolumeRestoreArgs, VolumeSnapshotsArgs,
};
pub use reach::*;
pub use rollout::*;
pub use target::*;
pub use top::*;
pub use up::*;
pub use user::*;
pub use var::*;
pub use volume::*;

use crate::complete;

/// Deploy to a cluster of Docker hosts, and manage it
#[derive(Debug, Parser)]
#[command(
    name = "smrctl",
    version,
    arg_required_else_help = true,
    after_help = "Start with `smrctl machine add`, `smrctl up` and `smrctl status`."
)]
pub struct Smrctl {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: SmrctlCommand,
}

/// All commands of `smrctl`.
#[derive(Debug, clap::Subcommand)]
pub enum SmrctlCommand {
    #[command(flatten)]
    Client(ClientCommand),
    /// Show what is wrong, what has happened, and what runs; exits with 1 if something needs you
    Status(OverviewArgs),
    /// List all commands
    Commands,
    #[command(hide = true)]
    Backup {
        #[arg(allow_hyphen_values = true, hide = true)]
        rest: Vec<String>,
    },
    /// Stop a project, a service or a replica until `start` or `up`
    #[command(mut_arg("replica", project_by_default))]
    Stop(ReplicaStopArgs),
    /// Start replicas that were stopped with `stop`
    #[command(mut_arg("replica", project_by_default))]
    Start(ReplicaStartArgs),
    /// Upgrade all nodes to a new binary, one at a time
    Upgrade(ClusterUpgradeArgs),
    /// Give colleagues and pipelines access, list them, and end it
    #[command(subcommand)]
    User(ClientUserCommand),
    /// Set up and manage the hosts of nodes, over SSH or as virtual machines
    #[command(subcommand)]
    Machine(MachineCommand),
}

/// Run and manage a node of a container cluster
#[derive(Debug, Parser)]
#[command(
    name = "smr",
    version,
    arg_required_else_help = true,
    after_help = "`smr start` runs a node. All `smrctl` commands also work here, except that `status` and `upgrade` apply to \
        this machine only."
)]
pub struct Smr {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: SmrCommand,
}

/// Start and stop the node on this machine
#[derive(Debug, Parser)]
#[command(name = "smrmgr", version, arg_required_else_help = true)]
pub struct Smrmgr {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: ManagerCommand,
}

/// All commands of `smr`.
#[derive(Debug, clap::Subcommand)]
pub enum SmrCommand {
    #[command(flatten)]
    Node(NodeCommand),
    #[command(flatten)]
    Client(ClientCommand),
    /// Set up and manage the hosts of nodes, over SSH or as virtual machines
    #[command(subcommand)]
    Machine(MachineCommand),
}

/// Flags accepted by every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Context to use instead of the active one
    #[arg(long, global = true, value_name = "NAME", env = "SMR_CONTEXT", hide_env = true,
          add = ArgValueCompleter::new(complete::contexts))]
    pub context: Option<String>,
    /// Directory that contains `.smrctl`; defaults to the home directory
    #[arg(long, global = true, value_name = "DIR", env = "SMR_HOME", hide_env = true)]
    pub home: Option<PathBuf>,
    /// Group for KIND/NAME (`default` if omitted); also limits lists to this group
    #[arg(short, long, alias = "g", global = true, value_name = "GROUP")]
    pub group: Option<String>,
    /// Read from the contacted node's local copy, which may be stale; works without quorum
    #[arg(long, global = true)]
    pub stale: bool,
    /// When to use colours
    #[arg(
        long,
        global = true,
        value_name = "WHEN",
        default_value = "auto",
        hide_default_value = true
    )]
    pub color: clap::ColorChoice,
    /// Accepted for compatibility with scripts for other versions
    #[arg(long, global = true, value_name = "LEVEL", env = "LOG_LEVEL", hide = true)]
    pub log: Option<String>,
}

/// Output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// A table
    #[default]
    #[value(alias = "s")]
    Table,
    /// A table with more columns
    Wide,
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// Names only, one per line
    Name,
}

/// The `--output` flag.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct OutputArg {
    /// Output format
    #[arg(short, long, alias = "o", value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Output,
}

/// A resource argument: `KIND/GROUP/NAME` or one of its other forms.
#[derive(Debug, Clone, Args)]
pub struct ResourceArg {
    /// Resource: KIND/GROUP/NAME or KIND/NAME; for `containers` also GROUP/NAME or a Docker name
    #[arg(value_name = "RESOURCE", value_parser = target, add = ArgValueCompleter::new(complete::resources))]
    pub resource: ObjectRef,
}

/// A replica argument: `containers/GROUP/GENERATED-NAME`, or an unambiguous shorter form.
#[derive(Debug, Clone, Args)]
pub struct ReplicaArg {
    /// Replica: containers/GROUP/NAME-INDEX as shown by `ps`, just the last part, GROUP/NAME or a Docker name
    #[arg(value_name = "REPLICA", value_parser = target,
          add = ArgValueCompleter::new(complete::replicas))]
    pub replica: ObjectRef,
}

/// Parses a resource reference. `NAME` and `GROUP/NAME` mean the kind `containers`, unless they begin
/// with a kind.
pub fn resource(text: &str) -> Result<ObjectRef, KeyError> {
    let unknown = match text.parse() {
        Err(KeyError::Kind(unknown)) => unknown,
        parsed => return parsed,
    };
    if text.split('/').count() > 2 {
        return Err(unknown.into());
    }
    Ok(implied(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_named_without_a_kind_too() {
        let named = |text| resource(text).map(|r| (r.group, r.name.unwrap_or_default()));
        let shop = Some("shop".to_owned());
        assert_eq!(named("shop-web-1"), Ok((None, "shop-web-1".to_owned())));
        assert_eq!(named("shop/web"), Ok((shop.clone(), "web".to_owned())));
        assert_eq!(named("containers/shop/web"), Ok((shop, "web".to_owned())));
        assert_eq!(
            named("container5/shop/web").unwrap_err().to_string(),
            "unknown kind `container5`, did you mean `containers`?"
        );
        assert_eq!(named("store/web"), Ok((Some("store".to_owned()), "web".to_owned())));
        assert_eq!(resource("secret/web").unwrap().kind, smr_model::Kind::Secret);
        assert!(named("a/b/c").is_err());
        let old = resource("simplecontainers.io/v1/kind/containers/shop/web").unwrap();
        assert_eq!(old, resource("containers/shop/web").unwrap(), "the prefix of older documents");
        assert!(named("a/").is_err());
    }
}
