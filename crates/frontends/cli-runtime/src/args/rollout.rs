//! Arguments of `rollout`, `rollback` and `plan`.

use clap::{Args, Subcommand};

use super::{OutputArg, ResourceArg, SourceArgs, WaitArgs};
use crate::settings::Seconds;

/// Commands of `rollout`.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Show the progress of a rollout, or of the release of a project
    #[command(
        after_help = "Examples:\n  smrctl rollout status containers/shop/web\n  smrctl rollout status \
        containers/shop/web --wait     # exits with 1 if it stops or rolls back"
    )]
    #[command(mut_arg("resource", super::project_by_default))]
    Status(RolloutStatusArgs),
    /// List previous definitions, or the releases of a project
    #[command(mut_arg("resource", super::project_by_default))]
    History(RolloutViewArgs),
    /// Pause a rollout; no further replicas are updated
    Pause(ResourceArg),
    /// Resume a rollout after `pause` or after failures
    Resume(RolloutResumeArgs),
    /// Approve the canary replicas and update the rest
    Promote(ResourceArg),
    /// Roll back to a previous definition
    #[command(after_help = "\
Examples:
  smrctl rollout history containers/shop/web
  smrctl rollout undo containers/shop/web --to 3")]
    Undo(RolloutUndoArgs),
    /// Erase the versions of a secret, configuration or resource that earlier releases keep
    #[command(after_help = "\
Examples:
  smrctl rollout purge secret/shop/db      # after a leaked password was replaced")]
    Purge(ResourceArg),
}

/// Arguments of `rollback`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl rollback --wait            # the project of this directory
  smrctl rollback shop --to 7       # as `smrctl rollout history shop` lists it
  smrctl rollback shop/web --dry-run")]
pub struct RollbackArgs {
    /// A project or group, or a service as GROUP/NAME; by default the project of this directory
    #[arg(value_name = "PROJECT|SERVICE", default_value = ".", hide_default_value = true, value_parser = super::expand_dot)]
    pub targets: Vec<String>,
    /// Release of a project or generation of a service, as shown by `rollout history`; defaults to the last
    /// good one
    #[arg(long, value_name = "NUMBER")]
    pub to: Option<u64>,
    /// Show the values of variables even if the output is not a terminal
    #[arg(long)]
    pub reveal: bool,
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub waiting: WaitArgs,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `rollout resume`.
#[derive(Debug, Args)]
pub struct RolloutResumeArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Also replace members while others of their set are not ready
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `rollout status`.
#[derive(Debug, Args)]
pub struct RolloutStatusArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Wait for the rollout to finish
    #[arg(long, short)]
    pub wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "10m", requires = "wait")]
    pub timeout: Seconds,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `rollout history`.
#[derive(Debug, Args)]
pub struct RolloutViewArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `rollout undo`.
#[derive(Debug, Args)]
pub struct RolloutUndoArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Generation to roll back to, as shown by `rollout history`; defaults to the previous one
    #[arg(long, value_name = "GENERATION")]
    pub to: Option<u64>,
    #[command(flatten)]
    pub waiting: WaitArgs,
}

/// Arguments of `plan`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl plan shop.yaml
  smrctl plan shop/ --set web.replicas=5 --output json")]
pub struct PlanArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub output: OutputArg,
}
