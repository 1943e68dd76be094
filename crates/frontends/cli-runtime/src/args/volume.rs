//! Arguments of `volume`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{OutputArg, ReplicaArg};

/// Commands of `volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the volumes that hold replica data, and their nodes
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Back up the volumes of a project or an object now
    Backup(super::VolumeJobArgs),
    /// List the snapshots of a project or an object in its backup target
    Snapshots(super::VolumeSnapshotsArgs),
    /// Try to restore the latest backup, without touching what runs
    Check(super::VolumeJobArgs),
    /// Replace the data of a replica by a snapshot
    #[command(
        after_help = "The current data is saved as a snapshot first.\n\nExamples:\n  smrctl volume restore shop --wait                     # all services, as of one moment\n  smrctl volume restore shop/db --wait                  # the latest backup\n  smrctl volume restore shop/db --node node-2 --wait    # its node is lost"
    )]
    Restore(super::VolumeRestoreArgs),
    /// Manage the places where backups are stored
    #[command(subcommand)]
    Target(VolumeTargetCommand),
    /// Move a project or a replica to another node, with its data
    #[command(
        after_help = "The data is copied while the replica runs, and only the rest during a short stop. Replicas that share\n\
        a volume move together. The old node keeps its copy.\n\nExamples:\n  smrctl volume move shop node-2 --wait\n  \
        smrctl volume move shop/db node-2 --wait"
    )]
    Move(super::VolumeMoveArgs),
    /// Start a project or a replica on its standby if its node is down or its data is gone, and lose its later writes
    Failover(super::VolumeFailoverArgs),
    /// Delete a copy of a volume, such as the old one after a move
    Discard(super::VolumeDiscardArgs),
    /// Choose between the project's and the service's version of a file that both have changed
    #[command(
        after_help = "A version of the service is saved in the volume NAME.smr.kept on its node before it is replaced.\n\n\
        Examples:\n  smrctl volume resolve shop/web passwd --use project\n  smrctl volume resolve shop/web . --use service      \
        # all files, until their next edit"
    )]
    Resolve(VolumeResolveArgs),
    /// Declare which node holds the data of a volume
    #[command(
        after_help = "Replicas waiting for the volume are scheduled on that node, as are replicas whose data \
        was on a removed\nnode: a machine that rejoins gets a new ID but still has its volumes.\n\nExamples:\n  \
        smrctl volume place shop_data node-3      # several nodes have a volume with that name\n  smrctl volume place \
        /srv/data node-3      # a host directory"
    )]
    Place(VolumePlaceArgs),
    /// Allow a replica to start on another node, without its data
    #[command(
        after_help = "The volumes are not deleted; the cluster only stops tracking them. Use this when the node \
        or disk\nwith the data is permanently lost, or the data is no longer needed.\n\nExamples:\n  smrctl volume \
        forget containers/shop/shop-db-1                    # one replica\n  smrctl volume forget containers/shop/db \
        --volume /var/lib/db      # all replicas, one volume"
    )]
    Forget(VolumeForgetArgs),
}

/// Commands of `volume target`.
#[derive(Debug, Subcommand)]
pub enum VolumeTargetCommand {
    /// Store a backup target, or update its address and credentials
    #[command(
        after_help = "Keep a copy of the password: nothing can be restored without it.\n\nExample:\n  \
        smrctl volume target add ops/offsite s3:https://s3.example.com/bucket --password-file pw --env-file s3.env"
    )]
    Add(VolumeTargetAddArgs),
}

/// Arguments of `volume target add`.
#[derive(Debug, Args)]
pub struct VolumeTargetAddArgs {
    /// The name by which `x-backup` refers to it
    #[arg(value_name = "GROUP/NAME")]
    pub name: String,
    /// Its address in restic's notation, such as `s3:https://HOST/BUCKET`
    #[arg(value_name = "URL")]
    pub url: String,
    /// File whose first line is the password that encrypts the backups
    #[arg(long, value_name = "FILE")]
    pub password_file: PathBuf,
    /// File with variables for restic as `KEY=VALUE`, such as `AWS_ACCESS_KEY_ID`
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
}

/// Arguments of `volume resolve`.
#[derive(Debug, Args)]
pub struct VolumeResolveArgs {
    /// The service, as PROJECT/NAME
    #[arg(value_name = "SERVICE", value_parser = super::target)]
    pub service: smr_model::ObjectRef,
    /// A file or directory as the conflict names it, or `.` for all
    #[arg(value_name = "PATH")]
    pub path: String,
    /// The version to use
    #[arg(long = "use", value_name = "VERSION", value_enum)]
    pub side: FileVersion,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Whose version of a file to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FileVersion {
    /// The one that was applied
    Project,
    /// The one that the service has
    Service,
}

/// Arguments of `volume place`.
#[derive(Debug, Args)]
pub struct VolumePlaceArgs {
    /// Docker volume name or host path
    #[arg(value_name = "VOLUME")]
    pub volume: String,
    /// Name or id of the node that has the data
    #[arg(value_name = "NODE")]
    pub node: String,
    /// The volume is sometimes empty, like a spool: keep updating its standby and expiring its backups then
    #[arg(long)]
    pub may_be_empty: bool,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `volume forget`.
#[derive(Debug, Args)]
pub struct VolumeForgetArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Forget only this volume, given by name, host path or container path
    #[arg(long, value_name = "VOLUME")]
    pub volume: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}
