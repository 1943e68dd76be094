//! Arguments of `user`.

use clap::{Args, Subcommand, ValueEnum};
use smr_pki::Role;

use super::{ConfigArg, OutputArg};

/// Commands of `user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Issue a user certificate and print it as an importable context
    #[command(
        after_help = "Examples:\n  smr user create bob --role viewer --api node-1.example.com:1443 | ssh bob \
        smrctl context import\n  smr user create ci --role operator --days 30 > ci.context     # smrctl context \
        import < ci.context\n  smr user create kim --role admin --save                       # smrctl --context kim \
        ps\n\nThe certificate is requested from the cluster through the local node, using that node's admin \
        context.\nAll nodes reject it shortly after `smr user rm NAME`."
    )]
    Create(UserCreateArgs),
    /// List the users, with their roles and the end of their access
    #[command(visible_alias = "list")]
    Ls(NodeUserListArgs),
    /// End a user's access, by revoking all of the user's certificates
    #[command(visible_alias = "remove")]
    Rm(NodeUserRemoveArgs),
}

/// Commands of `smrctl user`.
#[derive(Debug, Subcommand)]
pub enum ClientUserCommand {
    /// Issue a user certificate and print it as an importable context
    #[command(after_help = "\
Examples:
  smrctl user create ci --role operator --days 90 > ci.context

`smrctl user ls` lists the users, and `smrctl user rm NAME` locks one out.")]
    Create(NewUserArgs),
    /// List the users, with their roles and the end of their access
    #[command(
        visible_alias = "list",
        after_help = "Root on a manager is an administrator too. `smrctl cert ls` lists those certificates."
    )]
    Ls(OutputArg),
    /// End a user's access, by revoking all of the user's certificates
    #[command(
        visible_alias = "remove",
        after_help = "The certificate that this command uses stays valid, also if it has that name."
    )]
    Rm(UserRemoveArgs),
    /// Renew your own context, or print a new one for another user
    #[command(after_help = "\
Examples:
  smrctl user renew                    # replaces the certificate in your context
  smrctl user renew ci > ci.context    # for administrators; keeps the role and the lifetime

The previous certificate stays valid until it expires.")]
    Renew(UserRenewArgs),
}

/// Arguments of `user rm`.
#[derive(Debug, Args)]
pub struct UserRemoveArgs {
    /// Name of the user
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Reason for the revocation, as free text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub reason: String,
}

/// Arguments of `user renew`.
#[derive(Debug, Args)]
pub struct UserRenewArgs {
    /// Name of the user; your own by default
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Address at which the user reaches the node; taken from the context by default
    #[arg(long, value_name = "HOST:PORT", requires = "name")]
    pub api: Option<String>,
    /// Validity of the certificate in days; that of the previous one by default
    #[arg(long, value_name = "N", requires = "name", value_parser = clap::value_parser!(u32).range(1..=36500))]
    pub days: Option<u32>,
}

/// Arguments of `user create`.
#[derive(Debug, Args)]
pub struct NewUserArgs {
    /// Name in the certificate, shown in events and node logs
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Role of the user
    #[arg(long, value_enum, value_name = "ROLE")]
    pub role: UserRole,
    /// Address at which the user reaches the node; taken from the configuration or the context by default
    #[arg(long, value_name = "HOST:PORT")]
    pub api: Option<String>,
    /// Validity of the certificate in days; taken from the configuration by default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36500))]
    pub days: Option<u32>,
    /// Save a local context named after the user instead of printing it
    #[arg(long)]
    pub save: bool,
    /// Replace a context of the same name
    #[arg(short, long = "yes", alias = "y", requires = "save")]
    pub yes: bool,
}

/// Arguments of `smr user create`.
#[derive(Debug, Args)]
pub struct UserCreateArgs {
    #[command(flatten)]
    pub user: NewUserArgs,
    #[command(flatten)]
    pub node: UserNodeArgs,
}

/// Arguments of `smr user ls`.
#[derive(Debug, Args)]
pub struct NodeUserListArgs {
    #[command(flatten)]
    pub output: OutputArg,
    #[command(flatten)]
    pub node: UserNodeArgs,
}

/// Arguments of `smr user rm`.
#[derive(Debug, Args)]
pub struct NodeUserRemoveArgs {
    #[command(flatten)]
    pub user: UserRemoveArgs,
    #[command(flatten)]
    pub node: UserNodeArgs,
}

/// The node through which `smr user` reaches the cluster.
#[derive(Debug, Args)]
pub struct UserNodeArgs {
    #[command(flatten)]
    pub config: ConfigArg,
    /// Data directory of the node, if different from the configured one
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
}

/// User roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum UserRole {
    /// Read-only access, without secret values
    Viewer,
    /// Read access, and may change workloads
    Operator,
    /// Full access
    Admin,
}

impl From<UserRole> for Role {
    fn from(role: UserRole) -> Self {
        match role {
            UserRole::Viewer => Self::Viewer,
            UserRole::Operator => Self::Operator,
            UserRole::Admin => Self::Admin,
        }
    }
}
