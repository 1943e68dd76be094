//! Arguments of `volume`.

use clap::{Args, Subcommand};

use super::{OutputArg, ReplicaArg};

/// Commands of `volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the volumes that hold replica data, and their nodes
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Declare which node holds the data of a volume
    #[command(after_help = "\
Replicas that wait for the volume run there. So do those whose data were on a node that was removed:
a machine that joins again has a new id, and its volumes are still on it.

Examples:
  smrctl volume place shop_data node-3      # several nodes have a volume of that name
  smrctl volume place /srv/data node-3      # a directory of the host")]
    Place(VolumePlaceArgs),
    /// Allow a replica to start on another node, without its data
    #[command(after_help = "\
The volumes stay where they are; only the cluster forgets them. Use it when the node or the disk
with the data is gone for good, or the data are not needed.

Examples:
  smrctl volume forget containers/shop/shop-db-1                    # one replica
  smrctl volume forget containers/shop/db --volume /var/lib/db      # all replicas, one volume")]
    Forget(VolumeForgetArgs),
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
