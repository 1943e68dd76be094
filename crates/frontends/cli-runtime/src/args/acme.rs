//! Arguments of `acme`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::OutputArg;

/// Commands of `acme`.
#[derive(Debug, Subcommand)]
pub enum AcmeCommand {
    /// Show the ACME settings
    Show(OutputArg),
    /// Change the ACME settings, and retry failed orders at once
    #[command(after_help = "\
Examples:
  smrctl acme set --email admin@example.com
  smrctl acme set --directory https://ca.internal/acme/directory --ca-file root.pem
  smrctl acme set --directory '' --no-ca-file      # back to Let's Encrypt

An empty value resets a setting. Using a CA accepts its terms of service.")]
    Set(AcmeSetArgs),
}

/// Arguments of `acme set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub struct AcmeSetArgs {
    /// Contact address for the CA
    #[arg(long, value_name = "ADDRESS", group = "setting")]
    pub email: Option<String>,
    /// Directory URL of the CA; changing it replaces all ACME certificates
    #[arg(long, value_name = "URL", group = "setting")]
    pub directory: Option<String>,
    /// PEM file with the root certificate of a private ACME server
    #[arg(long, value_name = "FILE", group = "setting")]
    pub ca_file: Option<PathBuf>,
    /// Trust only the public and the system's CAs again
    #[arg(long, group = "setting", conflicts_with = "ca_file")]
    pub no_ca_file: bool,
    /// Certificate profile of the CA for new orders, such as `shortlived`
    #[arg(long, value_name = "NAME", group = "setting")]
    pub profile: Option<String>,
    /// Key ID for external account binding (EAB)
    #[arg(long, value_name = "ID", group = "setting")]
    pub eab_key_id: Option<String>,
    /// File with the EAB key, in base64url
    #[arg(long, value_name = "FILE", requires = "eab_key_id")]
    pub eab_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub output: OutputArg,
}
