//! Arguments of `job`.

use clap::{Args, Subcommand};

use super::OutputArg;

/// Commands of `job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List scheduled jobs with their next and last runs
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// List the runs of a job
    History(JobHistoryArgs),
    /// Print the output of a run
    Logs(JobLogsArgs),
    /// Run a job now, even if it is paused
    #[command(
        after_help = "Examples:\n  smrctl job run shop/report --wait     # exits with the exit code of the run"
    )]
    Run(JobRunArgs),
    /// Start no more scheduled runs
    Pause(JobArg),
    /// Continue with the next due time
    Resume(JobArg),
    /// Stop the waiting and running runs
    Cancel(JobArg),
}

/// The name of a job.
#[derive(Debug, Args)]
pub struct JobArg {
    /// `GROUP/NAME` of an object with a `schedule`, or `GROUP/NAME/JOB` for one of its `jobs`
    #[arg(value_name = "JOB", value_parser = super::expand_dot)]
    pub job: String,
}

/// Arguments of `job history`.
#[derive(Debug, Args)]
pub struct JobHistoryArgs {
    #[command(flatten)]
    pub job: JobArg,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `job logs`.
#[derive(Debug, Args)]
pub struct JobLogsArgs {
    #[command(flatten)]
    pub job: JobArg,
    /// Number of the run; by default the latest that has started
    #[arg(long, value_name = "N")]
    pub run: Option<u64>,
    /// Keep printing until the run ends
    #[arg(long, short)]
    pub follow: bool,
}

/// Arguments of `job run`.
#[derive(Debug, Args)]
pub struct JobRunArgs {
    #[command(flatten)]
    pub job: JobArg,
    /// Wait for the run to end, and exit with its exit code
    #[arg(long)]
    pub wait: bool,
    /// With `--wait`: how long the run may take to start
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: crate::settings::Seconds,
}
