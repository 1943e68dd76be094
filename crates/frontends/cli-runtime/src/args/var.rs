//! Arguments of `var`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::OutputArg;

/// Commands of `var`.
#[derive(Debug, Subcommand)]
pub enum VarCommand {
    /// Store a value from standard input, the lines of a file, or a random value
    #[command(after_help = "\
Examples:
  smrctl var set shop --from-file .env
  smrctl var set shop DB_PASSWORD < password.txt
  smrctl var set shop SECRET_KEY --generate")]
    Set(VarSetArgs),
    /// List the names of a project's variables
    #[command(visible_alias = "list")]
    Ls(VarListArgs),
    /// Remove variables
    #[command(visible_alias = "remove")]
    Rm(VarRemoveArgs),
}

/// Arguments of `var set`.
#[derive(Debug, Args)]
pub struct VarSetArgs {
    /// Name of the Compose project; it need not be deployed yet
    #[arg(value_name = "PROJECT", value_parser = super::project_name)]
    pub project: String,
    /// Name of the variable; with `--generate` also several
    #[arg(value_name = "NAME", required_unless_present = "from_file")]
    pub names: Vec<String>,
    /// Store all variables of a file like `.env`, or of `-` for standard input; others stay
    #[arg(long, value_name = "FILE", conflicts_with_all = ["names", "generate"])]
    pub from_file: Option<PathBuf>,
    /// Store a random value, unless the variable has one
    #[arg(long)]
    pub generate: bool,
    /// Do not ask before `--from-file` replaces stored values
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `var ls`.
#[derive(Debug, Args)]
pub struct VarListArgs {
    /// Name of the Compose project; by default that of this directory
    #[arg(value_name = "PROJECT", value_parser = super::project_name, default_value = ".", hide_default_value = true)]
    pub project: String,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `var rm`.
#[derive(Debug, Args)]
pub struct VarRemoveArgs {
    /// Name of the Compose project
    #[arg(value_name = "PROJECT", value_parser = super::project_name)]
    pub project: String,
    /// Names of the variables
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    #[command(flatten)]
    pub output: OutputArg,
}
