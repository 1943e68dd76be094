//! Arguments of `image` and `registry`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::OutputArg;

/// Arguments of `images`.
#[derive(Debug, Args)]
pub struct ImagesArgs {
    /// Ask the registries for newer images and tags of each service; this changes no service
    #[arg(long)]
    pub check: bool,
    /// The output format.
    #[command(flatten)]
    pub output: OutputArg,
}

/// Commands of `image`.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Push images from the local Docker to the cluster, without a registry
    #[command(
        after_help = "The image is sent to the context's node, and other nodes copy it from there when they \
        need it. Existing\nlayers are skipped. The image is read from the same daemon that the `docker` command \
        uses.\n\nExamples:\n  docker build -t web:dev . && smrctl image push web:dev\n  smrctl restart \
        containers/shop/web        # update running replicas to the new image"
    )]
    Push(ImagePushArgs),
    /// List the images of all nodes
    #[command(visible_alias = "list")]
    Ls(OutputArg),
    /// Resolve pushed tags through their registries again
    Forget(ImageNames),
}

/// Arguments of `image push`.
#[derive(Debug, Args)]
pub struct ImagePushArgs {
    #[command(flatten)]
    pub images: ImageNames,
    #[command(flatten)]
    pub output: OutputArg,
}

/// A list of image names.
#[derive(Debug, Args)]
pub struct ImageNames {
    /// Images, as shown by `docker images`
    #[arg(value_name = "IMAGE", required = true)]
    pub images: Vec<String>,
}

/// Commands of `registry`.
#[derive(Debug, Subcommand)]
pub enum RegistryCommand {
    /// Store credentials for a registry, encrypted, for all nodes to use
    #[command(
        after_help = "Without a user name, Docker's credentials for the registry are used (`config.json` or its \
        credential\nhelper). The password is never an argument: it is prompted for or read from standard \
        input.\n\nExamples:\n  smrctl registry login registry.example.com\n  smrctl registry login docker.io \
        --username me --password-stdin < token"
    )]
    Login(RegistryLoginArgs),
    /// Remove the credentials for a registry
    Logout(RegistryHost),
    /// List the registries that nodes have credentials for
    #[command(visible_alias = "list")]
    Ls(OutputArg),
}

/// A registry host argument.
#[derive(Debug, Args)]
pub struct RegistryHost {
    /// Registry; Docker Hub is docker.io. With a path, only the images below it
    #[arg(value_name = "HOST[:PORT][/PATH]")]
    pub host: String,
}

/// Arguments of `registry login`.
#[derive(Debug, Args)]
pub struct RegistryLoginArgs {
    #[command(flatten)]
    pub registry: RegistryHost,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    pub username: Option<String>,
    /// Read the password from standard input instead of prompting
    #[arg(long, requires = "username")]
    pub password_stdin: bool,
    /// Do not verify the credentials, for a registry that only the nodes can reach
    #[arg(long, conflicts_with_all = ["ca", "plain_http"])]
    pub no_check: bool,
    /// Additional CA certificates to trust, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Connect to the registry without TLS; by default this is done only for a local registry
    #[arg(long, conflicts_with = "ca")]
    pub plain_http: bool,
}
