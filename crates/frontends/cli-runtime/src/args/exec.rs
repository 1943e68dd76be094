//! Arguments of `exec` and `run`.

use clap::Args;

use super::ReplicaArg;

/// Arguments of `exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Command as a single string, split into words like in a shell
    #[arg(short, long = "command", alias = "c", value_name = "COMMAND", conflicts_with = "words")]
    pub command: Option<String>,
    /// Attach a terminal as standard input; a pipe or file is always forwarded
    #[arg(short = 'i', long = "it", visible_alias = "interactive")]
    pub interactive: bool,
    /// Allocate a terminal; `-it` also attaches standard input
    #[arg(short, long)]
    pub tty: bool,
    /// Attach standard input without a terminal, as `docker compose exec -T` does
    #[arg(short = 'T', long = "no-tty", conflicts_with = "tty")]
    pub no_tty: bool,
    /// Run as this user
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    pub user: String,
    /// Command and arguments; defaults to `/bin/sh` (which implies `-it` on a terminal)
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub words: Vec<String>,
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Override the entry point, which receives the command as arguments; `""` clears it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    #[command(flatten)]
    pub exec: ExecArgs,
}
