//! Arguments of `cert`.

use clap::{Args, Subcommand, ValueEnum};

use super::OutputArg;
use crate::settings::Seconds;

/// Commands of `cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// List issued certificates
    #[command(visible_alias = "list")]
    Ls(CertListArgs),
    /// Revoke a certificate, or all certificates of a node or user
    #[command(
        after_help = "A serial number also covers the renewals from `smrctl user renew`. The certificate that \
        this command uses\nis revoked only by its own serial number."
    )]
    Revoke(CertRevokeArgs),
    /// Get a new certificate for the host of a route now, or retry a failed order
    Renew(CertRenewArgs),
    /// Print the root certificate of the CA that signs for private host names
    Root(OutputArg),
    /// Rotate the cluster's certificate authority (CA)
    #[command(
        after_help = "Examples:\n  smrctl cert rotate-ca            # all steps, waiting between them\n  smrctl \
        cert rotate-ca status\n  smrctl cert rotate-ca finish --force\n\nSteps: `begin` creates a new CA, which is \
        trusted alongside the old one. `switch` starts signing with\nit, and nodes renew their certificates. `finish` \
        stops trusting the old CA, so users need new\ncertificates first. `cancel` discards the new CA if it has not \
        signed anything yet.\n\n`routes` is not part of a rotation. It replaces the web CA and the keys of ACME accounts \
        and routes;\nclients of private names then need the new `cert root`."
    )]
    RotateCa(RotateArgs),
    /// Replace the key that encrypts secrets, variables and backups; no container restarts
    RotateDataKey(RotateDataKeyArgs),
}

/// Arguments of `cert rotate-data-key`.
#[derive(Debug, Args)]
pub struct RotateDataKeyArgs {
    /// How long to wait; the rotation continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: Seconds,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `cert ls`.
#[derive(Debug, Args)]
pub struct CertListArgs {
    /// List only valid certificates that expire within this time; one week if no value is given
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "7d",
          require_equals = true)]
    pub expiring: Option<Seconds>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `cert renew`.
#[derive(Debug, Args)]
pub struct CertRenewArgs {
    /// Host name, as shown by `get routes`
    #[arg(value_name = "HOST")]
    pub host: String,
}

/// Arguments of `cert revoke`.
#[derive(Debug, Args)]
pub struct CertRevokeArgs {
    /// Serial number, or the name of a node or user
    #[arg(value_name = "SERIAL|NAME")]
    pub which: String,
    /// Reason for the revocation, as free text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub reason: String,
}

/// Arguments of `cert rotate-ca`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Step to run; by default `begin`, `switch` and `finish`
    #[arg(value_enum, value_name = "STEP")]
    pub step: Option<RotateStep>,
    /// Proceed even if users or nodes that are down would be locked out
    #[arg(long)]
    pub force: bool,
    /// Maximum time to wait for the nodes between steps
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    pub timeout: Seconds,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Steps of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RotateStep {
    /// Create a new CA and trust it alongside the old one
    Begin,
    /// Start signing with the new CA
    Switch,
    /// Stop trusting the old CA
    Finish,
    /// Show the progress of the rotation
    Status,
    /// Discard the new CA
    Cancel,
    /// Replace the web CA, and the keys of ACME accounts and routes
    Routes,
}
