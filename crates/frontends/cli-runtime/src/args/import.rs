//! Arguments of `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The systems that `import` reads.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Write definitions for the services, networks, configs and secrets of a Docker Swarm
    ///
    /// Reads the manager that `docker` connects to, and changes nothing in the swarm or in the cluster.
    Swarm(ImportSwarmArgs),
}

/// Arguments of `import swarm`.
#[derive(Debug, Args)]
pub struct ImportSwarmArgs {
    /// Directory for the files
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub dir: PathBuf,
    /// Also write the values of the secrets that tasks on this host use; requires root
    #[arg(long)]
    pub read_secrets: bool,
}
