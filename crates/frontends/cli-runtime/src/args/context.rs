//! Arguments of `context`.

use clap::{Args, Subcommand};
use clap_complete::ArgValueCompleter;

use super::OutputArg;
use crate::complete;

/// Arguments of `context`.
#[derive(Debug, Args)]
pub struct ContextArgs {
    #[command(subcommand)]
    pub command: Option<ContextCommand>,
}

/// Commands of `context`. Without a subcommand, it prints the name of the active context.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List contexts; the active one is marked
    #[command(visible_alias = "ls")]
    List(OutputArg),
    /// Print the name of the active context
    Current,
    /// Activate a context
    Switch(SwitchArgs),
    /// Print an encrypted context and its key on one line
    Export(ExportArgs),
    /// Import an exported context and activate it
    Import(ImportArgs),
    /// Remove a context
    #[command(visible_alias = "rm")]
    Remove(ContextNameArg),
}

/// A context by name.
#[derive(Debug, Args)]
pub struct ContextNameArg {
    /// Name of the context
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::contexts))]
    pub name: String,
}

/// Arguments of `context switch`.
#[derive(Debug, Args)]
pub struct SwitchArgs {
    /// Name of the context; prompted for if omitted
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::contexts))]
    pub name: Option<String>,
}

/// Arguments of `context export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Name of the context; defaults to the active one
    #[arg(value_name = "NAME", num_args = 0..=2,
          add = ArgValueCompleter::new(complete::contexts))]
    pub names: Vec<String>,
    /// External address of the cluster, if different from the one in the context
    #[arg(long, value_name = "HOST:PORT")]
    pub api: Option<String>,
}

/// Arguments of `context import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Encrypted context and key from `context export`; missing parts are read from standard input
    #[arg(value_name = "TEXT KEY", num_args = 0..=2)]
    pub parts: Vec<String>,
    /// Name for the context; defaults to the host of its address
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Replace a context of the same name without asking
    #[arg(short, long = "yes", alias = "y")]
    pub yes: bool,
    /// Do not check that the cluster accepts the context
    #[arg(long)]
    pub offline: bool,
}
