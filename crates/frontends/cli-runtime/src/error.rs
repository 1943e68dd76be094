//! Command errors and their hints.

mod report;
mod wording;

use std::{error::Error as StdError, io, path::PathBuf};

use smr_wire::ApiError;

pub use self::wording::count;
use self::wording::{after_colon, config_message, join_names, upgrade_progress};

/// Exit codes. Scripts depend on these.
pub mod exit {
    /// Success.
    pub const DONE: u8 = 0;
    /// The request failed or was rejected.
    pub const REFUSED: u8 = 1;
    /// Invalid usage.
    pub const USAGE: u8 = 2;
    /// The cluster is unreachable.
    pub const UNREACHABLE: u8 = 3;
    /// An internal error.
    pub const BUG: u8 = 70;
}

/// The error of a failed command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster rejected the request or is unreachable.
    #[error(transparent)]
    Client(#[from] smr_client::Error),
    /// A context error.
    #[error(transparent)]
    Context(#[from] smr_pki::ContextError),
    /// A certificate error.
    #[error(transparent)]
    Pki(#[from] smr_pki::PkiError),
    /// Errors in the configuration.
    #[error("{}", config_message(.0))]
    Config(Box<smr_config::ConfigErrors>),
    /// The arguments are invalid or conflict.
    #[error("{message}")]
    Usage {
        /// The problem with the arguments.
        message: String,
        /// The correct usage.
        hint: String,
    },
    /// The object does not exist. The wording matches the original simplecontainer.
    #[error("resource not found: `{resource}`")]
    ResourceNotFound {
        /// The requested resource.
        resource: String,
        /// A suggested next step.
        hint: Option<String>,
    },
    /// An object was named where a single replica is required.
    #[error("`{resource}` has {} replicas: {}", replicas.len(), join_names(replicas))]
    SeveralReplicas {
        /// The requested resource.
        resource: String,
        /// The candidate replicas.
        replicas: Vec<String>,
    },
    /// The node's lock file belongs to another user, and the node does not respond.
    #[error("cannot determine whether a node is running: permission denied reading `{}`", path.display())]
    StatusDenied {
        /// The lock file.
        path: PathBuf,
    },
    /// A source is not a file, directory or URL.
    #[error("path does not exist: `{source_name}`")]
    NoSuchSource {
        /// The source as given.
        source_name: String,
    },
    /// A pack lacks a required file or directory.
    #[error("`{}` is missing; `{}` is not a pack", missing.display(), dir.display())]
    NotAPack {
        /// The directory.
        dir: PathBuf,
        /// The missing path.
        missing: PathBuf,
    },
    /// A source contains no documents.
    #[error("`{source_name}` contains no definitions")]
    NoDefinitions {
        /// The source as given.
        source_name: String,
    },
    /// Invalid pack variables.
    #[error("{} in the pack's variables", count(issues.len(), "error"))]
    Variables {
        /// The errors, one line each.
        issues: Vec<String>,
    },
    /// The input is larger than any node accepts.
    #[error("`{what}` is too large for a definition: it exceeds 1 GiB")]
    TooLarge {
        /// The file.
        what: String,
    },
    /// A template failed to render.
    #[error("cannot render `{file}`")]
    Template {
        /// The file.
        file: String,
        /// The cause.
        source: Box<smr_template::Error>,
    },
    /// Invalid definitions, detected without contacting the cluster.
    #[error("{} in the definitions", count(issues.len(), "error"))]
    Definitions {
        /// The errors, one line each.
        issues: Vec<String>,
    },
    /// A file could not be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file could not be written.
    #[error("cannot write `{}`", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The destination file already exists.
    #[error("`{}` exists", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// An I/O error on standard input, standard output or the terminal.
    #[error("cannot use {what}")]
    Terminal {
        /// The name of the stream.
        what: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The reader closed standard output. The command exits silently.
    #[error("broken pipe")]
    BrokenPipe,
    /// `edit` ended without a change.
    #[error("nothing changed")]
    NothingChanged,
    /// The editor could not be run or failed.
    #[error("the editor `{editor}` failed")]
    Editor {
        /// The command.
        editor: String,
        /// The cause.
        source: io::Error,
    },
    /// The edited definition was rejected. It is kept in a file.
    #[error("the edited definition was rejected; it is saved in `{}`", path.display())]
    EditRejected {
        /// The file with the edited definition.
        path: PathBuf,
        /// The cause.
        source: Box<Error>,
    },
    /// `edit` changed the identity of the object.
    #[error("cannot change the object's identity from `{was}` to `{is}`")]
    IdentityChanged {
        /// The original identity.
        was: String,
        /// The new identity.
        is: String,
    },
    /// A wait timed out.
    #[error("not {what} within {seconds} s")]
    WaitTimeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        seconds: u64,
        /// The unmet conditions, one line each.
        missing: Vec<String>,
    },
    /// The rotation of the data key did not end in time.
    #[error("the data key was not replaced within {seconds} s")]
    DataKeyTimeout {
        /// The timeout.
        seconds: u64,
        /// Names of the managers that it waits for.
        nodes: Vec<String>,
    },
    /// Nodes did not complete a CA rotation step in time.
    #[error("not {what} within {seconds} s")]
    CaRotationTimeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        seconds: u64,
        /// Names of the nodes.
        nodes: Vec<String>,
    },
    /// Replicas failed, so further waiting would not help.
    #[error("{} failed", count(failed.len(), "replica"))]
    ReplicasFailed {
        /// Replica, state and reason, one line each.
        failed: Vec<String>,
    },
    /// The release of a Compose project has failed.
    #[error("{message}")]
    ReleaseFailed {
        /// Which release, and what serves instead.
        message: String,
        /// The next step.
        hint: String,
    },
    /// A release has failed after its predecessor had stopped.
    #[error("the release of `{service}` has failed, and nothing serves in its place")]
    ServiceDown {
        /// The service, as `rollback` takes it.
        service: String,
        /// Replica, state and reason, one line each.
        failed: Vec<String>,
    },
    /// Replicas are on a node that is down, so their containers may still be running.
    #[error("{} could not be stopped", count(replicas.len(), "replica"))]
    NotStopped {
        /// Replica, state and reason, one line each.
        replicas: Vec<String>,
    },
    /// Nodes failed to create networks or volumes.
    #[error("failed to create {}", if failed.len() == 1 { "a network or volume" } else { "networks or volumes" })]
    CreationFailed {
        /// Object, node and reason, one line each.
        failed: Vec<String>,
    },
    /// Hosts of routes cannot get a certificate.
    #[error("no certificate for {}", count(failed.len(), "host"))]
    CertificatesFailed {
        /// Host and reason, one line each.
        failed: Vec<String>,
    },
    /// The cluster has no leader.
    #[error("the cluster currently has no leader")]
    NoLeader,
    /// A rollout will not continue without intervention.
    #[error("the rollout of `{key}` is {state}{}", after_colon(message))]
    RolloutStopped {
        /// The object.
        key: String,
        /// The state of the rollout.
        state: String,
        /// The reason.
        message: String,
        /// Whether it can be resumed.
        is_paused: bool,
    },
    /// A repository failed to sync.
    #[error("`{key}` is {state}{}", after_colon(message))]
    GitopsStopped {
        /// The object.
        key: String,
        /// The sync state.
        state: &'static str,
        /// The reason.
        message: String,
    },
    /// Users still have certificates from the old CA and would be locked out.
    #[error("certificates from the old CA are still in use by {}", join_names(users))]
    UsersOnOldCa {
        /// Their names.
        users: Vec<String>,
    },
    /// A file is not an smr binary that runs on this machine.
    #[error("`{}` is not an smr binary that runs on this machine: {why}", path.display())]
    NotAProgram {
        /// The file.
        path: PathBuf,
        /// The result of trying to run it.
        why: String,
    },
    /// The node did not become ready with the new version.
    #[error("the node failed to run {version}; {}", match works_again {
        true => "it was rolled back to the previous binary",
        false => "it also fails with the previous binary",
    })]
    NotUpgraded {
        /// The new version.
        version: String,
        /// Whether the node works again with the previous version.
        works_again: bool,
        /// The cause.
        source: Box<Error>,
    },
    /// Some nodes cannot be upgraded now.
    #[error("upgrade not started: {} cannot be upgraded now", count(lines.len(), "node"))]
    UpgradeRefused {
        /// Node and reason, one line each.
        lines: Vec<String>,
    },
    /// The cluster upgrade stopped because one node failed to upgrade.
    #[error("the upgrade stopped at node `{node}`: {state}{}", upgrade_progress(done, rest))]
    UpgradeStopped {
        /// The node.
        node: String,
        /// The state the node was left in.
        state: &'static str,
        /// Nodes that run the new binary.
        done: Vec<String>,
        /// Nodes that were not touched.
        rest: Vec<String>,
        /// The unmet conditions, one line each.
        missing: Vec<String>,
        /// The cause.
        source: Option<Box<Error>>,
    },
    /// The node could not be drained before stopping.
    #[error("the node was not drained and is still running")]
    NotDrained {
        /// The cause.
        source: Box<Error>,
    },
    /// Neither a context nor a token is available to join a cluster.
    #[error("joining a cluster requires a context for that cluster or a join token")]
    NoJoinCredentials,
    /// The user declined a confirmation prompt.
    #[error("action aborted by user")]
    Aborted,
    /// The network range cannot be changed because it is in use.
    #[error("the network was not changed from `{network}`")]
    NetworkRangeInUse {
        /// The range.
        network: String,
        /// The conflicts, each with a remedy.
        reasons: Vec<String>,
    },
    /// A context with this name exists, and the user cannot be asked to confirm replacing it.
    #[error("context with the same name exists: `{name}`")]
    ContextExists {
        /// The name.
        name: String,
    },
    /// No node runs in the data directory.
    #[error("no node is running in `{}`", dir.display())]
    NotRunning {
        /// The data directory.
        dir: PathBuf,
    },
    /// The data directory has no CA: no cluster was initialised in it.
    #[error("`{}` contains no CA to issue a certificate", dir.display())]
    NoAuthority {
        /// The data directory.
        dir: PathBuf,
    },
    /// Another node runs in the data directory.
    #[error("a node is already running in `{}`", dir.display())]
    AlreadyRunning {
        /// The data directory.
        dir: PathBuf,
    },
    /// The lock file does not contain the pid of a running node.
    #[error("`{}` does not contain the PID of a running smr process", path.display())]
    NotOurProcess {
        /// The lock file.
        path: PathBuf,
    },
    /// A process could not be signalled or waited for.
    #[error("cannot stop process {pid}")]
    Signal {
        /// The process id.
        pid: i32,
        /// The cause.
        source: io::Error,
    },
    /// The node failed to start.
    #[error("the node did not start")]
    Start {
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// `stop --purge` failed after the node had stopped.
    #[error("the node is stopped, but its overlay network could not be removed")]
    Purge {
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The node exited before it was ready.
    #[error("the node exited before it was ready: {status}")]
    ExitedBeforeReady {
        /// The last lines of its log.
        lines: Vec<String>,
        /// The exit status.
        status: String,
        /// The log file.
        log: PathBuf,
    },
    /// A backup could not be used.
    #[error("cannot use the backup `{}`", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The passphrase cannot be used.
    #[error("cannot use the passphrase")]
    Passphrase {
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// Single-node recovery failed.
    #[error("failed to recover the node in `{}`", dir.display())]
    NotRecovered {
        /// The data directory.
        dir: PathBuf,
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The restore was refused because the cluster it would replace still exists.
    #[error("nothing was changed in `{}`", dir.display())]
    NotRestored {
        /// The data directory.
        dir: PathBuf,
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// A component of the node is unhealthy.
    #[error("the node is unhealthy")]
    Unhealthy,
    /// A generated reference page is out of date.
    #[error("`{}` is stale", path.display())]
    Stale {
        /// The file.
        path: PathBuf,
    },
    /// An error from the local container engine.
    #[error(transparent)]
    Engine(#[from] smr_engine::Error),
    /// The operation requires root.
    #[error("{what} requires root")]
    NeedsRoot {
        /// The operation.
        what: &'static str,
    },
    /// There is no image to run the node from, and none can be built from this binary.
    #[error("no smr image such as `{name}` found on this machine to run the node from")]
    NoImage {
        /// The expected image name.
        name: String,
    },
    /// The node's container exited before it was ready.
    #[error("the node's container exited with {code} before it was ready")]
    ContainerExited {
        /// Exit code.
        code: i64,
        /// The last lines of its log.
        log: String,
    },
    /// A `systemctl` command failed.
    #[error("`systemctl {arguments}` failed: {message}")]
    Systemctl {
        /// The arguments of `systemctl`.
        arguments: String,
        /// Its error output.
        message: String,
    },
    /// The node is still a member of a multi-node cluster.
    #[error(
        "the node `{name}` is still in a cluster with {others} other node(s); nothing was changed"
    )]
    StillMember {
        /// The node name.
        name: String,
        /// The number of other members.
        others: usize,
    },
    /// The node was not completely removed.
    #[error("failed to uninstall the node")]
    NotUninstalled {
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// An operation on a machine failed.
    #[error("{message}")]
    Machine {
        /// What failed, and on which machine.
        message: String,
        /// Details, such as the last output of a command.
        lines: Vec<String>,
        /// A suggested next step.
        hint: Option<String>,
    },
    /// The output could not be serialised.
    #[error("cannot print the result as {format}")]
    Serialise {
        /// JSON or YAML.
        format: &'static str,
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
}

impl From<smr_pack::Error> for Error {
    fn from(err: smr_pack::Error) -> Self {
        use smr_pack::Error as Pack;
        match err {
            Pack::NotAPack { dir, missing } => Self::NotAPack { dir, missing },
            Pack::Variables { issues } => Self::Variables { issues },
            Pack::Compose { issues } => Self::Definitions { issues },
            error @ Pack::TooMuchWork { .. } => {
                Self::Definitions { issues: vec![error.to_string()] }
            }
            Pack::TooLarge { what } => Self::TooLarge { what },
            Pack::Template { file, source } => Self::Template { file, source },
            Pack::Read { path, source } => Self::Read { path, source },
            Pack::Stdin(source) => Self::Terminal { what: "standard input", source },
            other => Self::usage(other.to_string(), "write `--set KEY=VALUE`"),
        }
    }
}

impl Error {
    /// Creates a usage error with a hint.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), hint: hint.into() }
    }

    /// Creates the error of an operation on a machine. An empty hint is omitted.
    pub fn machine(message: impl Into<String>, hint: impl Into<String>) -> Self {
        let hint = Some(hint.into()).filter(|hint| !hint.is_empty());
        Self::Machine { message: message.into(), lines: Vec::new(), hint }
    }

    /// Returns a suggested next step, if there is one.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Client(err) => return err.hint(),
            Self::Context(smr_pki::ContextError::NoActive) => {
                "start a cluster with `smrctl machine add` or `smr start`, or, if a node is running here, run the command as the node's user; \
                 otherwise use `smrctl context switch NAME` or `smrctl context import`"
            }
            Self::Context(err) => return err.hint(),
            Self::Pki(err) => return err.hint(),
            Self::Purge { .. } => "fix the cause and run `smr stop --purge` again",
            Self::Start { source } => return start_hint(&**source),
            Self::ResourceNotFound { hint, .. } | Self::Machine { hint, .. } => {
                return hint.clone();
            }
            Self::EditRejected { source, path } => {
                return Some(source.hint().unwrap_or_else(|| {
                    format!("fix it and run `smrctl apply {}`", path.display())
                }));
            }
            Self::Usage { hint, .. } | Self::ReleaseFailed { hint, .. } => hint,
            Self::CertificatesFailed { .. } => {
                "the objects were applied; fix the cause, then `smrctl cert renew HOST` retries at once"
            }
            Self::Engine(err) if err.class() == smr_engine::ErrorClass::Unavailable => {
                "start Docker; non-root users must be in its group: run `sudo usermod -aG docker $USER` and log in \
                 again"
            }
            Self::StillMember { name, .. } => {
                return Some(format!(
                    "stop it with `smrmgr stop`, which drains it, remove it with `smrctl node rm {name}` on another \
                     node, then use `--force`"
                ));
            }
            Self::NeedsRoot { .. } => "run the same command with `sudo`",
            Self::NoImage { .. } => {
                "load one with `docker load -i FILE`, or use `sudo` to run the node without a container"
            }
            Self::NoSuchSource { .. } => {
                "specify a file, a directory, a pack, an http(s) URL, or `-` for standard input"
            }
            Self::NotAPack { .. } => {
                "a pack has `Pack.yaml` and the directory `definitions`; a plain directory of \
                 definitions has neither"
            }
            Self::TooLarge { .. } => {
                "nodes accept 16 MiB per request by default; `api.body_limit` in smr.toml can raise this to 1 GiB"
            }
            Self::Exists { .. } => "use another name, or replace it with `--force`",
            Self::ContextExists { .. } => "replace it with `-y`, or choose another name",
            Self::NoAuthority { .. } => {
                "the node creates the CA on first start; if its data is elsewhere, specify `--data-dir` or `--config`; \
                 with an administrator's context, use `smrctl user create`"
            }
            Self::NotRunning { .. } => {
                "start it with `smr start`; if its data is elsewhere, specify `--data-dir` or `--config`"
            }
            Self::IdentityChanged { .. } => {
                "prefix, kind, group and name cannot be changed; create a new object with `smrctl apply FILE`"
            }
            Self::SeveralReplicas { .. } => "specify one of them",
            Self::StatusDenied { .. } => "run the command as the node's user or as root",
            Self::AlreadyRunning { .. } => "stop it with `smr stop`",
            Self::NotOurProcess { .. } => "if no node is running, remove the file",
            Self::WaitTimeout { missing, .. }
                if missing.iter().any(|it| it.contains(PENDING_MARKER)) =>
            {
                "`smrctl explain containers/GROUP/NAME` shows why each node rejects a pending replica; use `--timeout \
                 10m` to wait longer"
            }
            Self::WaitTimeout { missing, .. } if !missing.is_empty() => {
                "fix the cause above; `smrctl trace REPLICA` shows what the node did. If a replica is only slow to \
                 start, use `--timeout 10m`"
            }
            Self::DataKeyTimeout { .. } => {
                "the rotation continues once every manager has the key: start those that are down, or remove lost \
                 ones with `smrctl node rm NODE`; `smrctl cluster status` shows the progress"
            }
            Self::CaRotationTimeout { .. } => {
                "start the nodes that are down, or remove lost ones with `smrctl node rm NODE`; `smrctl cert \
                 rotate-ca --force` continues without them, and they get the new CA when they return"
            }
            Self::RolloutStopped { key, is_paused: true, .. } => {
                return Some(format!(
                    "apply a fix, or run `smrctl rollback {key}`; `smrctl rollout resume {key}` continues as it is"
                ));
            }
            Self::RolloutStopped { key, .. } => {
                return Some(format!("`smrctl rollout status {key}` shows the replicas"));
            }
            Self::GitopsStopped { key, .. } => {
                return Some(format!("`smrctl gitops definitions {key}` lists all errors"));
            }
            Self::UsersOnOldCa { .. } => {
                "issue them new certificates (`smr user create NAME`), then run `smrctl cert rotate-ca finish`; \
                 `--force` locks them out"
            }
            Self::NotAProgram { .. } => "download the binary for this machine's platform again",
            Self::NotUpgraded { .. } => "see the node's log for details",
            Self::UpgradeRefused { .. } => {
                "upgrade the other nodes with `smrctl upgrade FILE --node NODE`"
            }
            Self::UpgradeStopped { .. } => {
                "adjacent versions are compatible; see the node's log and `smrctl events --no-follow` for details, \
                 then rerun the command to resume"
            }
            Self::NotDrained { .. } => {
                "use `--now` to stop it without draining; its containers keep running"
            }
            Self::NoJoinCredentials => {
                "import a context with `smr agent import CONTEXT KEY` (printed by `smrctl context export --api \
                 HOST:PORT` on a node), or use `--token-file` (create a token with `smrctl token create` on a node)"
            }
            Self::NoLeader => {
                "a majority of the voters must be reachable; `smrctl node ls --stale` shows which are down"
            }
            Self::NotStopped { .. } => {
                "the request is saved: the node stops them when it is back, and no other node will start them"
            }
            Self::ServiceDown { service, .. } => {
                return Some(format!(
                    "`smrctl rollback {service}` returns to the last release that worked"
                ));
            }
            Self::ReplicasFailed { .. } => "`smrctl logs REPLICA` shows its output",
            Self::ExitedBeforeReady { log, .. } => {
                return Some(format!("the full log is in `{}`", log.display()));
            }
            Self::Stale { .. } => "regenerate it with `smr generate docs`",
            Self::Editor { .. } => "set the EDITOR environment variable to choose an editor",
            Self::Unhealthy => "see the node's log for details",
            _ => return None,
        };
        Some(hint.to_owned())
    }
}

/// Searches the cause chain of a failed node start for a hint.
fn start_hint(source: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(source);
    while let Some(err) = next {
        if let Some(err) = err.downcast_ref::<smr_pki::JoinTokenError>() {
            return err.hint();
        }
        if let Some(err) = err.downcast_ref::<smr_pki::PkiError>() {
            return err.hint();
        }
        // Only the server's hint: client hints concern contexts, which do not apply to a node.
        if let Some(smr_client::Error::Api(err)) = err.downcast_ref() {
            return err.hint.clone();
        }
        next = err.source();
    }
    None
}

/// Marks the detail line of an unscheduled replica.
const PENDING_MARKER: &str = ": pending";

/// The errors are not kept as a `source`, because they already form the message.
impl From<smr_config::ConfigErrors> for Error {
    fn from(errors: smr_config::ConfigErrors) -> Self {
        Self::Config(Box::new(errors))
    }
}

impl From<ApiError> for Error {
    fn from(err: ApiError) -> Self {
        Self::Client(err.into())
    }
}
