//! Arguments of `env`.

use clap::{Args, ValueEnum};

/// Arguments of `env`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  eval $(smrctl env)                # `docker` means the cluster in this shell
  smrctl env | source               # the same in fish
  smrctl env --default              # in all shells; `docker --context default` is the engine
  smrctl env --default --unset      # undoes that")]
pub struct EnvArgs {
    /// Make a Docker context `smr` the current one instead of printing variables
    #[arg(long)]
    pub default: bool,
    /// Point `docker` back at what it used before
    #[arg(long, short)]
    pub unset: bool,
    /// Connect to the control API's port even if this machine has a node's socket
    #[arg(long, conflicts_with = "unset")]
    pub tls: bool,
    /// Syntax of the output; by default that of `SHELL`
    #[arg(long, value_name = "SHELL", conflicts_with = "default")]
    pub shell: Option<EnvShell>,
}

/// The syntax for setting variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EnvShell {
    /// POSIX shells, such as bash and zsh
    #[value(alias = "bash", alias = "zsh")]
    Sh,
    /// fish
    Fish,
}
