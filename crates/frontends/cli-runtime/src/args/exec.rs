//! Arguments of `exec` and `run`.

use clap::Args;

use super::{ReplicaArg, VariableArgs};

/// Arguments of `exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Command as a single string, split into words like in a shell
    #[arg(short, long = "command", alias = "c", value_name = "COMMAND", conflicts_with = "words")]
    pub command: Option<String>,
    /// Attach a terminal as standard input even if the output is redirected
    #[arg(short = 'i', long = "it", visible_alias = "interactive")]
    pub interactive: bool,
    /// Allocate a terminal; the default if standard input and output are one
    #[arg(short, long)]
    pub tty: bool,
    /// Attach standard input without a terminal, as `docker compose exec -T` does
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY", conflicts_with = "tty")]
    pub no_tty: bool,
    /// Run as this user
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    pub user: String,
    /// Set a variable; `NAME` alone passes on its value from here
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Run in this directory of the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Command and arguments; `exec` defaults to `/bin/sh`, and `run` to the service's command
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub words: Vec<String>,
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Override the entry point, which receives the command as arguments; `""` clears it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Build the image of the service from the project's files first
    #[arg(long)]
    pub build: bool,
    /// Accepted as in Compose; the container is always removed
    #[arg(long)]
    pub rm: bool,
    /// Accepted as in Compose; dependencies are never started
    #[arg(long)]
    pub no_deps: bool,
    #[command(flatten)]
    pub exec: ExecArgs,
    #[command(flatten)]
    pub variables: Box<VariableArgs>,
}
