//! Arguments of `operation`, and of the commands of `volume` that start one.

use clap::{Args, Subcommand};

use super::OutputArg;
use crate::settings::Seconds;

/// Commands of `operation`.
#[derive(Debug, Subcommand)]
pub enum OperationCommand {
    /// List backups, checks, restores, moves and updates of standbys
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Show the record of an operation
    Inspect(OperationArg),
    /// Print the log of an operation that has ended
    Logs(OperationArg),
    /// Show the progress of an operation until it ends
    Wait(OperationArg),
    /// Stop an operation
    Cancel(OperationArg),
}

/// The id of an operation.
#[derive(Debug, Args)]
pub struct OperationArg {
    /// As `smrctl operation ls` shows it, such as `shop/db/backup/7`
    #[arg(value_name = "ID")]
    pub id: String,
}

/// Arguments of `volume backup` and `volume check`.
#[derive(Debug, Args)]
pub struct VolumeJobArgs {
    /// A project, or `GROUP/NAME` of an object with `backup`
    #[arg(value_name = "OBJECT", default_value = ".", value_parser = super::expand_dot)]
    pub object: String,
    /// Show the progress until it ends, and fail if it fails
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `volume snapshots`.
#[derive(Debug, Args)]
pub struct VolumeSnapshotsArgs {
    /// A project, or `GROUP/NAME` of an object with `backup`
    #[arg(value_name = "OBJECT", default_value = ".", value_parser = super::expand_dot)]
    pub object: String,
    /// List those of this other project or `GROUP/NAME` in the same target
    #[arg(long, value_name = "OBJECT", value_parser = super::expand_dot)]
    pub from: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `volume restore`.
#[derive(Debug, Args)]
pub struct VolumeRestoreArgs {
    /// A project, `GROUP/NAME` of an object with one replica, or a replica such as `shop/shop-db-2`
    #[arg(value_name = "REPLICA", value_parser = super::expand_dot)]
    pub replica: String,
    /// The snapshot, or the name of a project's backup; by default the latest. For a project, `latest` takes the newest snapshot of each service
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<String>,
    /// Restore onto this node, and run the replica there; for a project, only the data whose node is down
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Use a snapshot of this other project or `GROUP/NAME` in the same target
    #[arg(long, value_name = "OBJECT", value_parser = super::expand_dot)]
    pub from: Option<String>,
    /// Fill this new Docker volume, and leave the replica alone
    #[arg(long, value_name = "VOLUME")]
    pub into: Option<String>,
    /// Do not save the present data first, as when the target is read-only
    #[arg(long, conflicts_with = "into")]
    pub no_save: bool,
    /// Load a dump into empty volumes instead of a copy of the present files; restore files even if they may not fit
    #[arg(long, conflicts_with = "into")]
    pub fresh: bool,
    /// Load a dump into the running replica, as when `load` needs the network; a failure can leave half of it
    #[arg(long, conflicts_with_all = ["into", "fresh"])]
    pub online: bool,
    /// Do not ask
    #[arg(long, short)]
    pub yes: bool,
    /// Show the progress until the replica is ready, and fail if the restore fails
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `volume move`.
#[derive(Debug, Args)]
pub struct VolumeMoveArgs {
    /// A project, `GROUP/NAME` of an object with one replica, or a replica such as `shop/shop-db-2`
    #[arg(value_name = "REPLICA", value_parser = super::expand_dot)]
    pub replica: String,
    /// Name or ID of the target
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Only check the move, and estimate its stop
    #[arg(long)]
    pub dry_run: bool,
    /// Fail rather than begin a longer stop; one that lasts twice as long is cancelled
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    pub max_stop: Seconds,
    /// Move a member even while another one of its set is not ready
    #[arg(long)]
    pub force: bool,
    /// Show the progress until the replica is ready, and fail if the move fails
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `volume failover`.
#[derive(Debug, Args)]
pub struct VolumeFailoverArgs {
    /// A project, `GROUP/NAME` of an object with one replica, or a replica such as `shop/shop-db-2`
    #[arg(value_name = "REPLICA", value_parser = super::expand_dot)]
    pub replica: String,
    /// Do not ask
    #[arg(long, short)]
    pub yes: bool,
    /// Wait until the replica is ready
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `volume discard`.
#[derive(Debug, Args)]
pub struct VolumeDiscardArgs {
    /// Docker name or host path of a volume in the copy
    #[arg(value_name = "VOLUME")]
    pub volume: String,
    /// Name or ID of the node that has the copy
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Do not ask
    #[arg(long, short)]
    pub yes: bool,
    /// Wait until the node has deleted it
    #[arg(long)]
    pub wait: bool,
}
