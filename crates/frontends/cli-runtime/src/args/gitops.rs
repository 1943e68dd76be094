//! Arguments of `gitops`.

use clap::{Args, Subcommand};

use super::{OutputArg, ResourceArg};
use crate::settings::Seconds;

/// Arguments of `gitops`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct GitopsArgs {
    #[command(subcommand)]
    pub command: Option<GitopsCommand>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `gitops`.
#[derive(Debug, Subcommand)]
pub enum GitopsCommand {
    /// Show repositories and their latest commits
    Repositories(OutputArg),
    /// Show the objects of a repository and which of them have drifted
    Definitions(GitopsViewArgs),
    /// Show what a sync would change, field by field
    Diff(GitopsDiffArgs),
    /// Show which commits were applied, and what they changed
    History(GitopsViewArgs),
    /// Fetch the latest commit and apply the differences
    Sync(GitopsActionArgs),
    /// Check for a new commit now
    Refresh(GitopsActionArgs),
    /// Change a definition in the repository
    #[command(after_help = "\
Examples:
  smrctl gitops commit gitops/shop/main containers/shop/web 'spec: {replicas: 3}'")]
    Commit(GitopsCommitArgs),
}

/// Arguments of commands that show one repository.
#[derive(Debug, Args)]
pub struct GitopsViewArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `gitops diff`.
#[derive(Debug, Args)]
pub struct GitopsDiffArgs {
    #[command(flatten)]
    pub view: GitopsViewArgs,
    /// Show the values of variables even if the output is not a terminal
    #[arg(long)]
    pub reveal: bool,
}

/// Arguments of `gitops sync` and `gitops refresh`.
#[derive(Debug, Args)]
pub struct GitopsActionArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Wait for completion; after a sync, also until all replicas are ready
    #[arg(long, short)]
    pub wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "wait")]
    pub timeout: Seconds,
    /// After a sync with `--wait`: how long new containers without a readiness check must stay up;
    /// defaults to `update.monitor`, or 5s
    #[arg(long, value_name = "DURATION", env = "SMR_MONITOR", hide_env = true)]
    pub monitor: Option<Seconds>,
}

/// Arguments of `gitops commit`.
#[derive(Debug, Args)]
pub struct GitopsCommitArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Object whose definition to change: KIND/GROUP/NAME
    #[arg(value_name = "OBJECT", value_parser = super::resource)]
    pub object: smr_model::ObjectRef,
    /// YAML patch: fields with their new values; `null` removes a field
    #[arg(value_name = "PATCH")]
    pub patch: String,
    /// Commit message
    #[arg(long, short, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub message: String,
    #[command(flatten)]
    pub output: OutputArg,
}
