//! Commands that talk to a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCompleter;
use smr_model::{Kind, ObjectRef};

use super::{
    AlertsArgs, CertCommand, ClusterCommand, ContextArgs, DashboardArgs, GitopsActionArgs,
    GitopsArgs, GitopsCommitArgs, ImageCommand, NetCommand, NodeArgs, OutputArg, PlanArgs,
    RegistryCommand, ReplicaArg, ResourceArg, RolloutCommand, TokenCommand, TopArgs, VolumeCommand,
};
use crate::{complete, settings::Seconds};

/// Commands that talk to a cluster.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Create or change objects
    Apply(ApplyArgs),
    /// Delete objects, and their containers
    #[command(visible_alias = "delete")]
    Remove(RemoveArgs),
    /// Show what `apply` would change
    Diff(DiffArgs),
    /// Render a pack or file without applying it
    Template(TemplateArgs),
    /// Write a Compose file as definitions
    Convert(ConvertArgs),
    /// Make packs, push, pull, sign and check them
    Pack(super::pack::PackArgs),
    /// Show where replicas would go, without applying
    Plan(PlanArgs),
    /// Show, stop and take back changes on their way
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// Show Git repositories and how the cluster compares with them
    Gitops(GitopsArgs),
    /// As `gitops sync`
    #[command(hide = true)]
    Sync(GitopsActionArgs),
    /// As `gitops refresh`
    #[command(hide = true)]
    Refresh(GitopsActionArgs),
    /// As `gitops commit`
    #[command(hide = true)]
    Commit(GitopsCommitArgs),
    /// Show replicas and their states
    Ps(PsArgs),
    /// Show replicas, their images, or restart one
    Containers(ContainersArgs),
    /// List the objects of a kind
    List(ListArgs),
    /// Show the definition of an object
    Get(GetArgs),
    /// Show everything known about a replica or object
    #[command(visible_alias = "describe")]
    Inspect(InspectArgs),
    /// Change an object in an editor
    Edit(EditArgs),
    /// Restart a replica at once, or all replicas of an object one after the other
    Restart(RestartArgs),
    /// Change the number of replicas of an object
    Scale(super::ScaleArgs),
    /// Show the log of a replica, or of all replicas of an object
    Logs(LogsArgs),
    /// Show what the node did about a replica, step by step
    #[command(visible_alias = "debug")]
    Trace(TraceArgs),
    /// Run a command in a container
    Exec(ExecArgs),
    /// Run one command in a new container beside an object, with its variables, volumes and networks
    #[command(after_help = "\
Examples:
  smrctl run shop/app -- ./manage.py migrate
  smrctl run -i shop/db -- psql -h db < dump.sql")]
    Run(RunArgs),
    /// Follow events, or wait for one
    Events(EventsArgs),
    /// Show and manage contexts: clusters and credentials
    Context(ContextArgs),
    /// Show processors and memory that replicas or nodes use
    #[command(after_help = "\
Examples:
  smrctl top                        # replicas, the busiest first
  smrctl top nodes --sort memory")]
    Top(TopArgs),
    /// Show what is wrong now, and who was told of it
    #[command(after_help = "\
Examples:
  smrctl alerts
  smrctl alerts test                # does every receiver get messages?")]
    Alerts(AlertsArgs),
    /// Show the images of replicas
    Images(OutputArg),
    /// Send images to the cluster without a registry, and show where they are
    #[command(subcommand)]
    Image(ImageCommand),
    /// Keep credentials of private registries for all nodes
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Show and change nodes
    Node(NodeArgs),
    /// List nodes, as `node ls` does
    Nodes(NodesArgs),
    /// Show members and settings of the cluster, hand over the lead
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show the network between containers
    #[command(subcommand, visible_alias = "network")]
    Net(NetCommand),
    /// Show where the data of replicas are, or let them be forgotten
    #[command(subcommand, visible_alias = "volumes")]
    Volume(VolumeCommand),
    /// Let other machines join
    #[command(subcommand)]
    Token(TokenCommand),
    /// Show and revoke certificates, replace the authority
    #[command(subcommand)]
    Cert(CertCommand),
    /// Open live pages of the cluster in a browser
    Dashboard(DashboardArgs),
    /// Show whether the node and its parts work
    Health(OutputArg),
    /// Explain the fields of a kind, or where replicas are and why
    Explain(ExplainArgs),
    /// Print the JSON Schema of definitions, for editors
    Schema,
    /// Show versions of client and node
    Version(VersionArgs),
    /// Print the completion script of a shell
    Completion(CompletionArgs),
}

/// Where definitions come from.
#[derive(Debug, Args)]
pub struct SourceArgs {
    /// File, directory, Compose file, pack, archive of one (.tar.gz, .zip), http(s) or oci URL, or `-` for standard input
    #[arg(value_name = "SOURCE", required = true, value_hint = clap::ValueHint::AnyPath)]
    pub sources: Vec<String>,
    #[command(flatten)]
    pub variables: VariableArgs,
    #[command(flatten)]
    pub flag: FileFlag,
}

/// Variables of packs and Compose files.
#[derive(Debug, Args)]
pub struct VariableArgs {
    /// Set a variable of a pack or Compose file
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Set a variable of a pack or Compose file to the text of a file
    #[arg(long, value_name = "KEY=FILE")]
    pub set_file: Vec<String>,
    /// Run the services of a profile of a Compose file, too; `*` is all
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Name of a Compose file's project, which becomes the group
    #[arg(long, short, value_name = "NAME")]
    pub project_name: Option<String>,
}

/// `-f`, which other tools want before the name of a file.
#[derive(Debug, Args)]
pub struct FileFlag {
    /// Accepted for the habits of other tools: sources are named without it
    #[arg(short = 'f', long = "filename", hide = true, action = clap::ArgAction::Count)]
    pub filename: u8,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Check and compare only; change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Move objects that say nothing about nodes to this node; they stay on the one they were applied at otherwise
    #[arg(long)]
    pub here: bool,
    /// Remove services that were taken out of the Compose file since it was applied last; volumes stay
    #[arg(long)]
    pub remove_orphans: bool,
    #[command(flatten)]
    pub waiting: WaitArgs,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Whether and how long a command waits for the replicas that it changes.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Wait until all replicas are ready
    #[arg(long, short)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "wait")]
    pub timeout: Seconds,
    /// With `--wait`: how long new containers without a readiness check must stay up; `update.monitor`, or 5s, when not given
    #[arg(long, value_name = "DURATION", env = "SMR_MONITOR", hide_env = true)]
    pub monitor: Option<Seconds>,
}

/// Arguments of `remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Resource, file, directory, Compose file, pack, archive of one (.tar.gz, .zip), http(s) or oci URL, or `-`
    #[arg(value_name = "SOURCE", required = true, add = ArgValueCompleter::new(complete::sources))]
    pub sources: Vec<String>,
    #[command(flatten)]
    pub variables: VariableArgs,
    #[command(flatten)]
    pub flag: FileFlag,
    /// Of a `gitops` object: leave what came from its repository running, without an owner
    #[arg(long)]
    pub keep: bool,
    /// Do not ask before an application is removed with its `gitops` object
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Remove the volumes of Compose files, too, with what is in them
    #[arg(long)]
    pub volumes: bool,
    /// Wait until all their containers are gone
    #[arg(long, short)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "wait")]
    pub timeout: Seconds,
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// End with exit code 1 if anything would change
    #[arg(long)]
    pub exit_code: bool,
}

/// Arguments of `template`.
#[derive(Debug, Args)]
pub struct TemplateArgs {
    #[command(flatten)]
    pub source: SourceArgs,
}

/// Arguments of `convert`.
#[derive(Debug, Args)]
pub struct ConvertArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Write files into this directory instead of printing
    #[arg(long, short, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub output: Option<std::path::PathBuf>,
}

/// Arguments of `ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// Kind of object
    #[arg(default_value = "containers", value_name = "KIND",
          add = ArgValueCompleter::new(complete::kinds))]
    pub kind: Kind,
    #[command(flatten)]
    pub view: ReplicaView,
}

/// How to show replicas.
#[derive(Debug, Args)]
pub struct ReplicaView {
    #[command(flatten)]
    pub output: OutputArg,
    /// Show again whenever something changes
    #[arg(long, short)]
    pub watch: bool,
}

/// Arguments of `containers`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ContainersArgs {
    #[command(subcommand)]
    pub command: Option<ContainersCommand>,
    #[command(flatten)]
    pub view: ReplicaView,
}

/// Commands of `containers`.
#[derive(Debug, Subcommand)]
pub enum ContainersCommand {
    /// Show the images of replicas
    Images(OutputArg),
    /// Restart a replica at once, or all replicas of an object one after the other
    Restart(RestartArgs),
}

/// Arguments of `list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Kind of object; all when not given
    #[arg(value_name = "KIND", add = ArgValueCompleter::new(complete::kinds))]
    pub kind: Option<Kind>,
    /// Only objects with these labels, such as `a=b,c!=d,e,!f`
    #[arg(long, short = 'l', value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Only objects of this prefix, such as `traefik.io/v1`
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
    /// Show confidential values (administrators only)
    #[arg(long)]
    pub reveal: bool,
    /// Shape of the output
    #[arg(short, long, alias = "o", value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: Data,
}

/// Arguments of `inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Replica as `ps` shows it, or its last part only; or KIND/GROUP/NAME
    #[arg(value_name = "RESOURCE", value_parser = super::replica,
          add = ArgValueCompleter::new(complete::resources))]
    pub resource: ObjectRef,
    /// Show confidential values (administrators only)
    #[arg(long)]
    pub reveal: bool,
    /// Shape of the output
    #[arg(short, long, alias = "o", value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: Data,
}

/// Shape of a single object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Data {
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// Its name
    Name,
}

/// Arguments of `edit`.
#[derive(Debug, Args)]
pub struct EditArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
}

/// Which container of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// The container itself
    #[default]
    Main,
    /// Its init container
    Init,
}

/// Arguments of `restart`.
#[derive(Debug, Args)]
pub struct RestartArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Only if the image of an object is another one at its registry by now, with that
    #[arg(long)]
    pub pull: bool,
    #[command(flatten)]
    pub waiting: WaitArgs,
}

/// Arguments of `logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// What the container before the present one wrote, for example before it died
    #[arg(short, long, conflicts_with = "follow")]
    pub previous: bool,
    /// Go on with what is written from now on
    #[arg(short, long, alias = "f")]
    pub follow: bool,
    /// Only the last lines
    #[arg(long, short = 'n', value_name = "LINES")]
    pub tail: Option<u64>,
    /// Only what was written after: `10m`, or `2026-01-31T10:00:00Z`
    #[arg(long, value_name = "TIME")]
    pub since: Option<crate::settings::Since>,
    /// Only what was written up to: `10m` ago, or `2026-01-31T10:00:00Z`
    #[arg(long, value_name = "TIME")]
    pub until: Option<crate::settings::Since>,
    /// Only lines in which this regular expression is found; `(?i)` before it ignores case
    #[arg(long, value_name = "PATTERN")]
    pub grep: Option<String>,
    /// Begin lines with their time
    #[arg(long, short)]
    pub timestamps: bool,
    /// Which container
    #[arg(long, value_enum, default_value_t, value_name = "CONTAINER")]
    pub container: Part,
}

/// Arguments of `trace`.
#[derive(Debug, Args)]
pub struct TraceArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Go on with what happens from now on
    #[arg(short, long, alias = "f")]
    pub follow: bool,
    /// Only the last lines
    #[arg(long, short = 'n', value_name = "LINES")]
    pub tail: Option<u64>,
    /// Which container
    #[arg(long, value_enum, default_value_t, value_name = "CONTAINER")]
    pub container: Part,
}

/// Arguments of `exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Command in one text, split as a shell does
    #[arg(short, long = "command", alias = "c", value_name = "COMMAND", conflicts_with = "words")]
    pub command: Option<String>,
    /// With input, and with a terminal if this is one
    #[arg(short = 'i', long = "it", visible_alias = "interactive")]
    pub interactive: bool,
    /// With a terminal; `-it` gives input and a terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Run as this user
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    pub user: String,
    /// Command and arguments; `/bin/sh` when not given (on a terminal as with `-it`)
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub words: Vec<String>,
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Program that gets the command as its arguments, instead of the entry point; `""` for none
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    #[command(flatten)]
    pub exec: ExecArgs,
}

/// Arguments of `events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Wait for an event of this type, or return at once if the state already holds
    #[arg(long, value_name = "TYPE")]
    pub wait: Option<String>,
    /// Only events of this resource
    #[arg(long, value_name = "RESOURCE", add = ArgValueCompleter::new(complete::replicas))]
    pub resource: Option<ObjectRef>,
    /// Longest time to wait; no limit when not given
    #[arg(long, value_name = "DURATION", requires = "wait")]
    pub timeout: Option<Seconds>,
    /// Begin with events at or after this revision
    #[arg(long, value_name = "REVISION")]
    pub from: Option<u64>,
    /// Show past events and end
    #[arg(long, visible_alias = "past", conflicts_with = "wait")]
    pub no_follow: bool,
    /// Node that `cluster_started` and `drain_success` are waited for; the one that answers, and
    /// any, when not given
    #[arg(long, value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    pub node: Option<String>,
    /// Shape of the output: lines of JSON after `event: ` (table), or lines of JSON
    #[arg(short, long, alias = "o", value_enum, default_value = "table", value_name = "FORMAT")]
    pub output: EventOutput,
}

/// Shape of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EventOutput {
    /// `event: ` and JSON
    Table,
    /// Lines of JSON
    Json,
    /// Time, type, resource and message
    Wide,
}

/// Arguments of `nodes`.
#[derive(Debug, Args)]
pub struct NodesArgs {
    /// `ls`, which is also the default
    #[arg(value_parser = ["ls", "list"], hide = true)]
    pub action: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl explain containers.spec.ports            # a field
  smrctl explain containers/shop/web              # where its replicas are, and why
  smrctl explain containers/shop/shop-web-2       # one of them")]
pub struct ExplainArgs {
    /// Kind, and field below it: `containers.spec.ports`; or an object or replica
    #[arg(value_name = "KIND[.FIELD]|RESOURCE", add = ArgValueCompleter::new(complete::explained))]
    pub path: String,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Only the version of this program
    #[arg(long)]
    pub client: bool,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Shell
    #[arg(value_enum)]
    pub shell: Shell,
}

/// Shells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// bash
    Bash,
    /// zsh
    Zsh,
    /// fish
    Fish,
}

/// Arguments of `generate`.
#[derive(Debug, Args)]
pub struct GenerateArgs {
    /// Directory the reference is written to
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Write nothing; fail if a file is not as it would be written
    #[arg(long)]
    pub check: bool,
}
