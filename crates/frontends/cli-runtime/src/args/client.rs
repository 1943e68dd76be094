//! Commands that talk to a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCompleter;
use smr_model::{Kind, ObjectRef};

use super::{
    AcmeCommand, AlertsArgs, CertCommand, ClusterCommand, ContextArgs, DashboardArgs,
    GitopsActionArgs, GitopsArgs, GitopsCommitArgs, ImageCommand, NetCommand, NodeArgs, OutputArg,
    PlanArgs, RegistryCommand, ReplicaArg, ResourceArg, RolloutCommand, TokenCommand, TopArgs,
    VolumeCommand,
};
use crate::{complete, settings::Seconds};

/// Commands that talk to a cluster.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Build and release the Compose project in this directory, and wait until it is ready
    Up(Box<super::UpArgs>),
    /// Remove the Compose project in this directory; its data stays
    Down(super::DownArgs),
    /// Deploy Compose files, packs or definitions
    Apply(ApplyArgs),
    /// Delete objects and their containers
    #[command(visible_alias = "delete")]
    Remove(RemoveArgs),
    /// Show what `apply` would change
    Diff(DiffArgs),
    /// Render a pack or file without applying it
    Template(TemplateArgs),
    /// Convert a Compose file to definitions
    Convert(ConvertArgs),
    /// Write definitions for what another system runs
    #[command(subcommand)]
    Import(super::import::ImportCommand),
    /// Create, push, pull, sign and verify packs
    Pack(super::pack::PackArgs),
    /// Show where replicas would be placed, without applying
    Plan(PlanArgs),
    /// Show, pause and undo rollouts
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// List, run and pause scheduled jobs
    #[command(subcommand)]
    Job(super::JobCommand),
    /// Follow and cancel backups, restores and moves
    #[command(subcommand)]
    Operation(super::OperationCommand),
    /// Return a project or a service to the last good release, or to any other
    Rollback(super::RollbackArgs),
    /// Store the variables of a Compose project in the cluster
    #[command(subcommand)]
    Var(super::VarCommand),
    /// Show Git repositories and their sync status
    Gitops(GitopsArgs),
    /// Same as `gitops sync`
    #[command(hide = true)]
    Sync(GitopsActionArgs),
    /// Same as `gitops refresh`
    #[command(hide = true)]
    Refresh(GitopsActionArgs),
    /// Same as `gitops commit`
    #[command(hide = true)]
    Commit(GitopsCommitArgs),
    /// Show replicas and their states
    Ps(PsArgs),
    /// Show replicas or their images, or restart one
    Containers(ContainersArgs),
    /// List the objects of a kind
    List(ListArgs),
    /// Show the definition of an object, or list routes
    Get(GetArgs),
    /// Show details of a replica or object
    #[command(visible_alias = "describe")]
    Inspect(InspectArgs),
    /// Edit an object in a text editor
    Edit(EditArgs),
    /// Restart a project or a service one replica at a time, or one replica immediately
    #[command(mut_arg("replica", super::project_by_default))]
    Restart(RestartArgs),
    /// Change the number of replicas of a service
    Scale(super::ScaleArgs),
    /// Show the logs of a project, a service or a replica
    #[command(mut_arg("replica", super::project_by_default))]
    Logs(LogsArgs),
    /// Show the steps that the node took to reconcile a replica
    #[command(visible_alias = "debug")]
    Trace(TraceArgs),
    /// Run a command in a container
    Exec(super::ExecArgs),
    /// Run a one-off command in a new container with a service's variables, volumes and networks
    #[command(after_help = "\
Examples:
  smrctl run -e DEBUG=1 app ./manage.py migrate    # from the files of this directory
  smrctl run shop/db -- psql -h db < dump.sql      # as it is deployed")]
    Run(super::RunArgs),
    /// Copy files between this machine and a container
    Cp(super::CpArgs),
    /// Forward local TCP ports to a container
    PortForward(super::PortForwardArgs),
    /// Show or follow events, or wait for one
    Events(EventsArgs),
    /// Show and manage contexts (clusters and credentials)
    Context(ContextArgs),
    /// Point the `docker` command at the cluster
    Env(super::EnvArgs),
    /// Show CPU and memory usage of replicas or nodes
    #[command(after_help = "\
Examples:
  smrctl top                        # replicas, the busiest first
  smrctl top nodes --sort memory")]
    Top(TopArgs),
    /// Show active alerts, and add, remove or test their receivers
    #[command(after_help = "\
Examples:
  smrctl alerts
  smrctl alerts add ops https://ntfy.sh/my-topic
  smrctl alerts test                # does every receiver get messages?")]
    Alerts(AlertsArgs),
    /// Show who changed something, entered a container or revealed a secret
    Audit(super::AuditArgs),
    /// Show the images of replicas
    Images(super::ImagesArgs),
    /// Push images to the cluster without a registry, and show which nodes have them
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage private registry credentials for all nodes
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Show and manage nodes
    Node(NodeArgs),
    /// List nodes; same as `node ls`
    Nodes(NodesArgs),
    /// Show cluster members and settings, or transfer leadership
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show and manage the container network
    #[command(subcommand, visible_alias = "network")]
    Net(NetCommand),
    /// Show and manage the locations of replica volumes
    #[command(subcommand, visible_alias = "volumes")]
    Volume(VolumeCommand),
    /// Manage join tokens for new nodes
    #[command(subcommand)]
    Token(TokenCommand),
    /// List, renew and revoke certificates, or rotate the CA
    #[command(subcommand)]
    Cert(CertCommand),
    /// Show and change how certificates for routes are ordered
    #[command(subcommand)]
    Acme(AcmeCommand),
    /// Open the live dashboard in a browser
    Dashboard(DashboardArgs),
    /// Check the components of one node
    Health(OutputArg),
    /// Explain the fields of a kind, or the placement of replicas
    Explain(ExplainArgs),
    /// Print the JSON Schema of definitions, for editors
    Schema,
    /// Show the versions and commits of the client and the node
    Version(VersionArgs),
    /// Print a shell completion script
    Completion(CompletionArgs),
}

/// Sources of definitions.
#[derive(Debug, Args)]
pub struct SourceArgs {
    /// File, directory, Compose file, pack, pack archive (.tar.gz, .zip), http(s) or oci URL, or
    /// `-` for standard input; by default the Compose project of this directory
    #[arg(value_name = "SOURCE", value_hint = clap::ValueHint::AnyPath)]
    pub sources: Vec<String>,
    #[command(flatten)]
    pub variables: VariableArgs,
    #[command(flatten)]
    pub flag: FileFlag,
}

impl SourceArgs {
    /// Without sources, selects the Compose project of this directory or the nearest one above.
    pub fn or_project(&mut self) -> Result<(), crate::error::Error> {
        if self.sources.is_empty() {
            let dir = super::project_directory().ok_or_else(|| {
                crate::error::Error::usage(
                    "neither this directory nor one above it has a Compose file",
                    "change to the project's directory, or name a file",
                )
            })?;
            self.sources.push(dir.to_string_lossy().into_owned());
        }
        Ok(())
    }
}

/// Variables of packs and Compose files.
#[derive(Debug, Args)]
pub struct VariableArgs {
    /// Set a variable of a pack or Compose file
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Set a variable of a pack or Compose file to the contents of a file
    #[arg(long, value_name = "KEY=FILE")]
    pub set_file: Vec<String>,
    /// Read the variables of a Compose file from this file instead of `.env`; later files win
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Also run the services of this Compose profile; `*` enables all profiles
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Name of the Compose project, instead of the one in its files
    #[arg(long, short, value_name = "NAME")]
    pub project_name: Option<String>,
    /// Additional CA certificates to trust for `oci://` sources, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca: Option<std::path::PathBuf>,
    /// Pull `oci://` sources without TLS; by default this is done only for a local registry
    #[arg(long, conflicts_with = "ca")]
    pub plain_http: bool,
}

/// The `-f` flag, which other tools require before a file name.
#[derive(Debug, Args)]
pub struct FileFlag {
    /// Accepted for compatibility with other tools; sources do not need it
    #[arg(short = 'f', long = "filename", hide = true, action = clap::ArgAction::Count)]
    pub filename: u8,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Whether services that a user has stopped are started, as `up` does.
    #[arg(skip)]
    pub starts_stopped: bool,
    /// Build the Compose services that have `build` with `docker buildx`, and send their images first;
    /// `--build=web,worker` builds only these
    #[arg(long, value_name = "SERVICE", num_args = 0.., require_equals = true, value_delimiter = ',')]
    pub build: Option<Vec<String>>,
    /// Release the images that were built for this other project, such as `staging`, instead of building
    #[arg(long, value_name = "PROJECT", conflicts_with_all = ["build", "take_over"])]
    pub builds_from: Option<String>,
    /// Back up the project's data first, and release nothing if that fails
    #[arg(long, conflicts_with = "take_over")]
    pub backup: bool,
    /// Validate and compare without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Move objects without placement rules to this node; by default they stay on the node they
    /// were applied at
    #[arg(long)]
    pub here: bool,
    /// Keep the current image of a service with `pull_policy: always` if its registry does not answer
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// Remove services that were deleted from the Compose file since the last apply, once the
    /// release is ready; volumes are kept
    #[arg(long)]
    pub remove_orphans: bool,
    /// Replace the containers that Docker Compose runs of this project on a node, and keep their data;
    /// they return if the new ones do not become ready
    #[arg(long, group = "waits", conflicts_with_all = ["here", "remove_orphans"])]
    pub take_over: bool,
    /// Do not ask before a take-over, or before taking away a route, a backup or the like
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// For a Compose project: also show the states of each replica, and repeat all warnings
    #[arg(long)]
    pub verbose: bool,
    #[command(flatten)]
    pub waiting: WaitArgs,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Flags that control waiting for the replicas that a command changes.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("waits").multiple(true)))]
pub struct WaitArgs {
    /// Wait until all replicas are ready
    #[arg(long, short, group = "waits")]
    pub wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "waits")]
    pub timeout: Seconds,
    /// With `--wait`: how long new containers without a readiness check must stay up; defaults to
    /// `update.monitor`, or 5s
    #[arg(long, value_name = "DURATION", env = "SMR_MONITOR", hide_env = true)]
    pub monitor: Option<Seconds>,
}

/// Arguments of `remove`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("waits").multiple(true)))]
pub struct RemoveArgs {
    /// Resource, project name, file, directory, Compose file, pack, pack archive (.tar.gz, .zip),
    /// http(s) or oci URL, or `-`
    #[arg(value_name = "SOURCE", required = true, add = ArgValueCompleter::new(complete::sources))]
    pub sources: Vec<String>,
    #[command(flatten)]
    pub variables: VariableArgs,
    #[command(flatten)]
    pub flag: FileFlag,
    /// For a `gitops` object: keep the objects from its repository running, without an owner
    #[arg(long)]
    pub keep: bool,
    /// Return a project to Docker Compose on this node, or the directory of `import swarm --take-over` to
    /// its Swarm, with its data
    #[arg(long, group = "waits", conflicts_with_all = ["keep", "volumes"])]
    pub hand_back: bool,
    /// With `--hand-back`: print the plan, and change nothing
    #[arg(long, requires = "hand_back")]
    pub dry_run: bool,
    /// Do not ask for confirmation before deleting data, a hand-back, or removing a `gitops` object with its application
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Also delete the volumes that the files define and those that images declare, with their data
    #[arg(long)]
    pub volumes: bool,
    /// Wait until all their containers are removed
    #[arg(long, short, group = "waits")]
    pub wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "waits")]
    pub timeout: Seconds,
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Exit with code 1 if anything would change
    #[arg(long)]
    pub exit_code: bool,
    /// Show the values of variables even if the output is not a terminal
    #[arg(long)]
    pub reveal: bool,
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
    /// Print the content of secrets, which only --output keeps otherwise
    #[arg(long)]
    pub reveal: bool,
}

/// Arguments of `ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// Kind of object, or the replicas to show: PROJECT, GROUP/NAME or a Docker name
    #[arg(default_value = "containers", value_name = "KIND", value_parser = super::target,
          add = ArgValueCompleter::new(complete::kinds))]
    pub resource: ObjectRef,
    /// Accepted as in Compose; stopped replicas are always shown
    #[arg(short, long, hide = true)]
    pub all: bool,
    #[command(flatten)]
    pub view: ReplicaViewArgs,
}

/// Display options for replicas.
#[derive(Debug, Args)]
pub struct ReplicaViewArgs {
    #[command(flatten)]
    pub output: OutputArg,
    /// Refresh the output whenever something changes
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
    pub view: ReplicaViewArgs,
}

/// Commands of `containers`.
#[derive(Debug, Subcommand)]
pub enum ContainersCommand {
    /// Show the images of replicas
    Images(OutputArg),
    /// Restart one replica immediately, or all replicas of an object one at a time
    Restart(RestartArgs),
}

/// Arguments of `list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Kind of object; all kinds by default
    #[arg(value_name = "KIND", add = ArgValueCompleter::new(complete::kinds))]
    pub kind: Option<Kind>,
    /// Filter by labels, such as `a=b,c!=d,e,!f`
    #[arg(long, short = 'l', value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Filter by prefix, such as `traefik.io/v1`
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<String>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// Resource: KIND/GROUP/NAME or KIND/NAME; for `containers` also GROUP/NAME or a Docker name; or `routes`
    #[arg(value_name = "RESOURCE", value_parser = get_target,
          add = ArgValueCompleter::new(complete::resources))]
    pub resource: GetTarget,
    /// Show confidential values (administrators only)
    #[arg(long)]
    pub reveal: bool,
    /// Output format; defaults to JSON for an object and to a table for `routes`
    #[arg(short, long, alias = "o", value_enum, value_name = "FORMAT")]
    pub output: Option<ObjectFormat>,
}

/// What `get` shows.
#[derive(Debug, Clone)]
pub enum GetTarget {
    Object(ObjectRef),
    Routes,
}

fn get_target(text: &str) -> Result<GetTarget, String> {
    match text {
        "routes" | "route" => Ok(GetTarget::Routes),
        _ => super::target(text).map(GetTarget::Object),
    }
}

/// Arguments of `inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Replica as shown by `ps` or just its last part, or KIND/GROUP/NAME
    #[arg(value_name = "RESOURCE", value_parser = super::target,
          add = ArgValueCompleter::new(complete::resources))]
    pub resource: ObjectRef,
    /// Show confidential values (administrators only)
    #[arg(long)]
    pub reveal: bool,
    /// Output format
    #[arg(short, long, alias = "o", value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: ObjectFormat,
}

/// Output format for a single object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ObjectFormat {
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// Name only
    Name,
}

/// Arguments of `edit`.
#[derive(Debug, Args)]
pub struct EditArgs {
    #[command(flatten)]
    pub resource: ResourceArg,
}

/// Selector for one of a replica's containers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum ContainerPart {
    /// The main container
    #[default]
    Main,
    /// The init container
    Init,
}

/// Arguments of `restart`.
#[derive(Debug, Args)]
pub struct RestartArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Further services or replicas
    #[arg(index = 2, value_name = "MORE", value_parser = super::target)]
    pub more: Vec<ObjectRef>,
    /// Restart an object only if its registry has a different image for the tag, and use that image
    #[arg(long)]
    pub pull: bool,
    /// With `--pull`: keep the current image if its registry does not answer
    #[arg(long, requires = "pull")]
    pub ignore_pull_failures: bool,
    /// Restart a single member even while another one of its set is not ready
    #[arg(long, conflicts_with = "pull")]
    pub force: bool,
    #[command(flatten)]
    pub waiting: WaitArgs,
}

/// Arguments of `logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Further services or replicas
    #[arg(index = 2, value_name = "MORE", value_parser = super::target)]
    pub more: Vec<ObjectRef>,
    /// Show the logs of the previous container, for example after a crash
    #[arg(short, long, conflicts_with = "follow")]
    pub previous: bool,
    /// Include replicas that have moved or are gone, from all nodes
    #[arg(long, conflicts_with_all = ["previous", "container"])]
    pub all: bool,
    /// Follow new output, through restarts and releases
    #[arg(short, long, alias = "f")]
    pub follow: bool,
    /// Show only this many of the last lines
    #[arg(long, short = 'n', value_name = "LINES")]
    pub tail: Option<u64>,
    /// Show the lines after this time, also of earlier containers: `10m` ago, or `2026-01-31T10:00:00Z`
    #[arg(long, value_name = "TIME")]
    pub since: Option<crate::settings::Since>,
    /// Show only lines written up to this time: `10m` ago, or `2026-01-31T10:00:00Z`
    #[arg(long, value_name = "TIME")]
    pub until: Option<crate::settings::Since>,
    /// Show only lines that match this regular expression; prefix it with `(?i)` to ignore case
    #[arg(long, value_name = "PATTERN")]
    pub grep: Option<String>,
    /// Prefix each line with its timestamp
    #[arg(long, short)]
    pub timestamps: bool,
    /// Container to show
    #[arg(long, value_enum, default_value_t, value_name = "CONTAINER")]
    pub container: ContainerPart,
}

/// Arguments of `trace`.
#[derive(Debug, Args)]
pub struct TraceArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Follow new entries
    #[arg(short, long, alias = "f")]
    pub follow: bool,
    /// Show only this many of the last lines
    #[arg(long, short = 'n', value_name = "LINES")]
    pub tail: Option<u64>,
    /// Container to show
    #[arg(long, value_enum, default_value_t, value_name = "CONTAINER")]
    pub container: ContainerPart,
}

/// Arguments of `events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Show only events of this project, service or replica; the same as `--resource`
    #[arg(value_name = "TARGET", value_parser = |text: &str| super::target(text).map(Box::new),
          conflicts_with = "resource", add = ArgValueCompleter::new(complete::replicas))]
    pub target: Option<Box<ObjectRef>>,
    /// Wait for an event of this type; return immediately if that state is already reached
    #[arg(long, value_name = "TYPE")]
    pub wait: Option<String>,
    /// Show only events of this resource or project
    #[arg(long, value_name = "RESOURCE", value_parser = super::target,
          add = ArgValueCompleter::new(complete::replicas))]
    pub resource: Option<ObjectRef>,
    /// Maximum time to wait; unlimited by default
    #[arg(long, value_name = "DURATION", requires = "wait")]
    pub timeout: Option<Seconds>,
    /// Start at this revision
    #[arg(long, value_name = "REVISION")]
    pub from: Option<u64>,
    /// Show the events after this time and exit: `2h` ago, or `2026-01-31T10:00:00Z`
    #[arg(long, value_name = "TIME", conflicts_with = "wait")]
    pub since: Option<crate::settings::Since>,
    /// Show past events and exit
    #[arg(long, visible_alias = "past", conflicts_with = "wait")]
    pub no_follow: bool,
    /// Node to wait for; by default the contacted node for `cluster_started`, and any node for
    /// `drain_success`
    #[arg(long, value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    pub node: Option<String>,
    /// Output format
    #[arg(short, long, alias = "o", value_enum, default_value = "table", value_name = "FORMAT")]
    pub output: EventOutput,
}

/// Output format for events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EventOutput {
    /// Text without routine steps; in a pipe without `--since`, JSON lines prefixed with `event: `
    Table,
    /// JSON lines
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
    /// Kind with an optional field path (`containers.spec.ports`), or an object or replica
    #[arg(value_name = "KIND[.FIELD]|RESOURCE", value_parser = super::expand_dot,
          add = ArgValueCompleter::new(complete::explain_targets))]
    pub path: String,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Show only the client version; `-o wide` adds its commit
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

/// Shells with completion support.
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
    /// Directory to write the reference to
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Write nothing; fail if a file is out of date
    #[arg(long)]
    pub check: bool,
}
