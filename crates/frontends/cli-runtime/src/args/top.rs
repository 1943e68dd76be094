//! Arguments of `top`.

use clap::{Args, ValueEnum};

use super::OutputArg;

/// Arguments of `top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Show the usage of replicas or of nodes
    #[arg(value_name = "WHAT", default_value = "replicas")]
    pub what: TopKind,
    /// Column to sort by, highest first
    #[arg(long, value_name = "BY", default_value = "cpu")]
    pub sort: TopSort,
    /// Show mean and peak, requests and errors of each service or node since this time, up to `24h` ago
    #[arg(long, value_name = "TIME")]
    pub since: Option<crate::settings::Since>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// The subject of a usage listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TopKind {
    /// Containers of replicas
    #[value(alias = "replica", alias = "containers")]
    Replicas,
    /// Whole machines
    #[value(alias = "node")]
    Nodes,
}

/// The sort key of a usage listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TopSort {
    /// CPU
    Cpu,
    /// Memory
    Memory,
}
