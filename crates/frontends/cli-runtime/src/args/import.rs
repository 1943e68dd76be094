//! Arguments of `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The systems that `import` reads.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Write definitions for the services, networks, configs and secrets of a Docker Swarm
    ///
    /// Reads the manager that `docker` connects to. Without `--take-over`, its services keep running and the
    /// cluster is not changed.
    Swarm(ImportSwarmArgs),
}

/// Arguments of `import swarm`.
#[derive(Debug, Args)]
pub struct ImportSwarmArgs {
    /// Directory for the files
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub dir: PathBuf,
    /// Also write the values of the secrets, which a temporary service reads; requires root on a manager
    #[arg(long)]
    pub read_secrets: bool,
    /// Only this stack; may be repeated
    #[arg(long, value_name = "NAME")]
    pub stack: Vec<String>,
    /// Replace Swarm's services with those of the cluster, with their secrets and data; they return to
    /// Swarm if the new ones do not become ready
    #[arg(long)]
    pub take_over: bool,
    /// With `--take-over`: print the plan, and change nothing
    #[arg(long, requires = "take_over")]
    pub dry_run: bool,
    /// With `--take-over`: do not ask for confirmation
    #[arg(long, short = 'y', requires = "take_over")]
    pub yes: bool,
    /// With `--take-over`: how long the new replicas may take to become ready
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "take_over")]
    pub timeout: crate::settings::Seconds,
}
