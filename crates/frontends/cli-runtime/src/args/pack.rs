//! Arguments of `pack`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use smr_registry::DEFAULT_REGISTRY;

use super::{ObjectFormat, OutputArg};

/// Arguments of `pack`.
#[derive(Debug, Args)]
pub struct PackArgs {
    #[command(subcommand)]
    pub command: Option<PackCommand>,
}

/// Commands of `pack`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  smrctl pack init dashboard                          # then write dashboard/definitions/*.yaml
  smrctl pack push simplecontainer/dashboard          # from ./dashboard
  smrctl pack pull simplecontainer/dashboard:0.0.1    # into ./simplecontainer/dashboard
  smrctl apply simplecontainer/dashboard --set user=me")]
pub enum PackCommand {
    /// Create a starter pack
    Init(InitArgs),
    /// Verify and store credentials for a registry on this machine
    Login(LoginArgs),
    /// Remove the stored credentials for a registry
    Logout(HostArgs),
    /// Push a pack to a registry, with the version from Pack.yaml
    Push(PushArgs),
    /// Pull a pack from a registry into the directory of the same name
    Pull(PullArgs),
    /// Verify a pack's signature against trusted public keys
    Verify(VerifyArgs),
    /// Show the manifest, annotations and files of a pack in a registry
    Inspect(InspectArgs),
    /// List the versions of a pack
    #[command(name = "ls", visible_alias = "list")]
    List(ListArgs),
}

/// Registry connection options.
#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// Registry for names without a host
    #[arg(long, value_name = "HOST[:PORT]", default_value = DEFAULT_REGISTRY)]
    pub registry: String,
    /// Additional CA certificates to trust, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Connect to the registry without TLS; by default this is done only for a local registry
    #[arg(long, conflicts_with = "ca")]
    pub plain_http: bool,
}

/// Arguments of `pack init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the pack and its directory
    #[arg(value_name = "NAME")]
    pub name: PathBuf,
}

/// Arguments of `pack login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// Registry
    #[arg(value_name = "HOST[:PORT]", default_value = DEFAULT_REGISTRY)]
    pub host: String,
    /// User name; prompted for if omitted
    #[arg(short, long, value_name = "NAME")]
    pub username: Option<String>,
    /// Read the password from standard input instead of prompting
    #[arg(long, requires = "username")]
    pub password_stdin: bool,
    /// Additional CA certificates to trust, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Connect to the registry without TLS; by default this is done only for a local registry
    #[arg(long, conflicts_with = "ca")]
    pub plain_http: bool,
}

/// Arguments of `pack logout`.
#[derive(Debug, Args)]
pub struct HostArgs {
    /// Registry
    #[arg(value_name = "HOST[:PORT]", default_value = DEFAULT_REGISTRY)]
    pub host: String,
}

/// Arguments of `pack push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    /// Destination: GROUP/NAME or HOST/GROUP/NAME; the pack is read from the directory NAME
    #[arg(value_name = "REPOSITORY")]
    pub repository: String,
    /// Sign the pack with this private key (ECDSA P-256, in PEM format)
    #[arg(long, value_name = "KEY")]
    pub sign: Option<PathBuf>,
    /// Name of the signer; not verified
    #[arg(long, value_name = "NAME", requires = "sign")]
    pub author: Option<String>,
    /// Email address of the signer
    #[arg(long, value_name = "ADDRESS", requires = "sign")]
    pub email: Option<String>,
    #[command(flatten)]
    pub registry: RegistryArgs,
}

/// Arguments of `pack pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// Pack to pull: GROUP/NAME:VERSION, HOST/GROUP/NAME:VERSION or NAME@sha256:DIGEST
    #[arg(value_name = "REFERENCE")]
    pub reference: String,
    #[command(flatten)]
    pub registry: RegistryArgs,
}

/// Arguments of `pack verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Pack to verify: GROUP/NAME:VERSION or HOST/GROUP/NAME:VERSION
    #[arg(value_name = "REFERENCE")]
    pub reference: String,
    /// Trusted public key, in PEM format; may be repeated
    #[arg(long = "key", value_name = "PUB", required = true)]
    pub keys: Vec<PathBuf>,
    #[command(flatten)]
    pub registry: RegistryArgs,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `pack inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Pack to show: GROUP/NAME:VERSION or HOST/GROUP/NAME:VERSION
    #[arg(value_name = "REFERENCE")]
    pub reference: String,
    #[command(flatten)]
    pub registry: RegistryArgs,
    /// Output format
    #[arg(short, long, alias = "o", value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: ObjectFormat,
}

/// Arguments of `pack ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Repository to list: GROUP/NAME or HOST/GROUP/NAME
    #[arg(value_name = "REPOSITORY")]
    pub repository: String,
    #[command(flatten)]
    pub registry: RegistryArgs,
    #[command(flatten)]
    pub output: OutputArg,
}
