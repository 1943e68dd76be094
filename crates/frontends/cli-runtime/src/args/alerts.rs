//! Arguments of `alerts`.

use clap::{Args, Subcommand};

use super::OutputArg;

/// Arguments of `alerts`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AlertsArgs {
    #[command(subcommand)]
    pub command: Option<AlertsCommand>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `alerts`.
#[derive(Debug, Subcommand)]
pub enum AlertsCommand {
    /// Send a test message to every receiver and show the responses
    Test(OutputArg),
}
