//! Command errors and how they are reported.

mod hint;
mod wording;

use std::{error::Error as StdError, fmt::Write as _, io, path::PathBuf};

use smr_wire::{ApiError, Code, ErrorDetail};

pub use self::wording::count;
use self::wording::{after_colon, config_message, definition_errors, join_names, upgrade_progress};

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

    /// Returns the exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Client(err) if err.is_unreachable() => exit::UNREACHABLE,
            Self::EditRejected { source, .. } | Self::NotDrained { source } => source.exit_code(),
            Self::Usage { .. } => exit::USAGE,
            Self::BrokenPipe => exit::DONE,
            Self::Serialise { .. } => exit::BUG,
            _ => exit::REFUSED,
        }
    }

    /// Returns the first line of the report. Several definition errors are only counted here,
    /// because each gets its own line.
    fn headline(&self) -> String {
        let Self::Client(smr_client::Error::Api(err)) = self else { return self.to_string() };
        match definition_errors(err).as_slice() {
            [] => err.to_string(),
            [only] => only.to_string(),
            several => format!("{} in the definitions", count(several.len(), "error")),
        }
    }

    /// Returns the detail lines below the headline, such as individual errors or unmet conditions.
    fn lines(&self) -> Vec<String> {
        match self {
            Self::Client(smr_client::Error::Api(err)) => {
                let single = definition_errors(err).len() == 1;
                let is_listed = |detail: &&ErrorDetail| !(single && detail.is_error());
                err.details.iter().filter(is_listed).map(ToString::to_string).collect()
            }
            Self::Config(errors) if errors.problems().len() > 1 => {
                errors.problems().iter().map(ToString::to_string).collect()
            }
            Self::Definitions { issues } | Self::Variables { issues } => issues.clone(),
            Self::WaitTimeout { missing: lines, .. }
            | Self::CaRotationTimeout { nodes: lines, .. } => lines.clone(),
            Self::NetworkRangeInUse { reasons, .. } => reasons.clone(),
            Self::ReplicasFailed { failed } | Self::CreationFailed { failed } => failed.clone(),
            Self::ContainerExited { log, .. } => log.lines().map(str::to_owned).collect(),
            Self::UpgradeRefused { lines }
            | Self::ExitedBeforeReady { lines, .. }
            | Self::NotStopped { replicas: lines } => lines.clone(),
            Self::UpgradeStopped { missing, .. } => missing.clone(),
            Self::EditRejected { source, .. } => source.lines(),
            _ => Vec::new(),
        }
    }

    /// Returns whether the cluster responded with "not found".
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Client(err) if err.code() == Some(Code::NotFound))
    }

    /// Formats the message, causes, details and hint for standard error.
    pub fn report(&self) -> String {
        let mut text = format!("error: {}\n", self.headline());
        let mut cause = self.source();
        if let Self::EditRejected { source, .. } = self {
            let _ = writeln!(text, "  caused by: {}", source.headline());
            cause = source.source();
        }
        while let Some(err) = cause {
            let _ = writeln!(text, "  caused by: {err}");
            cause = err.source();
        }
        for line in self.lines() {
            let _ = writeln!(text, "  {line}");
        }
        if let Some(hint) = self.hint() {
            let _ = writeln!(text, "hint: {hint}");
        }
        text
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_message_errors_and_hint() {
        let details = vec![
            ErrorDetail {
                file: "web.yaml".into(),
                document: 1,
                line: 4,
                column: 7,
                path: "spec.ports[0].host".into(),
                message: "`x` is not a port".into(),
                hint: Some("use 1 to 65535".into()),
                severity: None,
            },
            ErrorDetail { document: 2, message: "no kind".into(), ..ErrorDetail::default() },
        ];
        let err = ApiError::new(Code::Invalid, "2 errors in the definitions")
            .details(details)
            .hint("see `smrctl explain containers`");
        assert_eq!(
            Error::from(err).report(),
            "error: 2 errors in the definitions\n  \
             web.yaml:4:7: spec.ports[0].host: `x` is not a port; use 1 to 65535\n   \
             (document 2): no kind\n\
             hint: see `smrctl explain containers`\n"
        );
    }

    #[test]
    fn a_single_error_is_printed_once_with_warnings_below_it() {
        let detail = |line, message: &str| ErrorDetail {
            file: "a.yaml".into(),
            line,
            column: 1,
            message: message.into(),
            hint: Some("do".into()),
            ..ErrorDetail::default()
        };
        let err = |details| {
            let message = "a.yaml:2:1: is missing";
            Error::from(ApiError::new(Code::Invalid, message).details(details)).report()
        };
        let one = "error: a.yaml:2:1: is missing; do\n";
        assert_eq!(err(vec![detail(2, "is missing")]), one);
        assert_eq!(
            err(vec![detail(1, "warning: unknown"), detail(2, "is missing")]),
            format!("{one}  a.yaml:1:1: warning: unknown; do\n")
        );
        let edited = Error::EditRejected {
            path: "kept".into(),
            source: Box::new(
                ApiError::new(Code::Invalid, "x").details(vec![detail(2, "is missing")]).into(),
            ),
        };
        assert_eq!(
            edited.report(),
            "error: the edited definition was rejected; it is saved in `kept`\n  \
             caused by: a.yaml:2:1: is missing; do\nhint: fix it and run `smrctl apply kept`\n"
        );
    }

    #[test]
    fn ambiguous_replica_candidates_are_listed() {
        let several = |number: u32| {
            let replicas = (1..=number).map(|index| format!("a-{index}")).collect();
            Error::SeveralReplicas { resource: "containers/shop/a".into(), replicas }.report()
        };
        assert_eq!(
            several(2),
            "error: `containers/shop/a` has 2 replicas: a-1, a-2\nhint: specify one of them\n"
        );
        assert!(several(12).contains("a-10 and 2 more\n"));
    }

    #[test]
    fn exit_codes_distinguish_rejected_from_unreachable() {
        let unreachable = smr_client::Error::Timeout {
            url: "https://a:1".into(),
            after: std::time::Duration::from_secs(5),
        };
        assert_eq!(Error::from(unreachable).exit_code(), 3);
        assert_eq!(Error::from(ApiError::new(Code::NotFound, "x")).exit_code(), 1);
        assert_eq!(Error::usage("x", "y").exit_code(), 2);
        assert_eq!(Error::BrokenPipe.exit_code(), 0);
    }
}
