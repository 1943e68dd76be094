//! What a command can fail with, and how that is told.

mod hint;
mod words;

use std::{error::Error as StdError, fmt::Write as _, io, path::PathBuf};

use smr_wire::{ApiError, Code, ErrorDetail};

pub use self::words::count;
use self::words::{after_colon, config_message, left, listed, mistakes};

/// Exit codes, an interface for scripts.
pub mod exit {
    /// Done.
    pub const DONE: u8 = 0;
    /// The request could not be met.
    pub const REFUSED: u8 = 1;
    /// Wrong usage.
    pub const USAGE: u8 = 2;
    /// The cluster cannot be reached.
    pub const UNREACHABLE: u8 = 3;
    /// A mistake in this program.
    pub const BUG: u8 = 70;
}

/// Why a command did not do what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster refused or cannot be reached.
    #[error(transparent)]
    Client(#[from] smr_client::Error),
    /// Something about contexts.
    #[error(transparent)]
    Context(#[from] smr_pki::ContextError),
    /// Something about certificates.
    #[error(transparent)]
    Pki(#[from] smr_pki::PkiError),
    /// Mistakes in the configuration.
    #[error("{}", config_message(.0))]
    Config(Box<smr_config::ConfigErrors>),
    /// The arguments do not make sense together.
    #[error("{message}")]
    Usage {
        /// What is wrong with them.
        message: String,
        /// What to type.
        hint: String,
    },
    /// The seed's words for a missing object.
    #[error("resource not found: `{resource}`")]
    ResourceNotFound {
        /// What was asked for.
        resource: String,
        /// What to do.
        hint: Option<String>,
    },
    /// An object where one of its replicas has to be named.
    #[error("`{resource}` has {} replicas: {}", replicas.len(), listed(replicas))]
    SeveralReplicas {
        /// What was asked for.
        resource: String,
        /// The replicas it may mean.
        replicas: Vec<String>,
    },
    /// The node's lock file belongs to another user, and the node does not answer.
    #[error("whether a node runs cannot be told: permission denied to read `{}`", path.display())]
    StatusDenied {
        /// The lock file.
        path: PathBuf,
    },
    /// A source that is no file, directory or URL.
    #[error("path does not exist: `{source_name}`")]
    NoSuchSource {
        /// What was given.
        source_name: String,
    },
    /// A pack without one of its parts.
    #[error("`{}` is missing; `{}` is not a pack", missing.display(), dir.display())]
    NotAPack {
        /// The directory.
        dir: PathBuf,
        /// What is missing.
        missing: PathBuf,
    },
    /// A source without any document.
    #[error("`{source_name}` holds no definition")]
    NoDefinitions {
        /// What was given.
        source_name: String,
    },
    /// Variables of a pack that are wrong.
    #[error("{} in the variables of the pack", count(issues.len(), "mistake"))]
    Variables {
        /// The mistakes, one line each.
        issues: Vec<String>,
    },
    /// More than any node takes.
    #[error("`{what}` is larger than 1 GiB: this is no definition")]
    TooLarge {
        /// The file.
        what: String,
    },
    /// A template that cannot be rendered.
    #[error("cannot render `{file}`")]
    Template {
        /// The file.
        file: String,
        /// Why.
        source: Box<smr_template::Error>,
    },
    /// Definitions that are wrong, found without asking the cluster.
    #[error("{} in the definitions", count(issues.len(), "mistake"))]
    Definitions {
        /// The mistakes, one line each.
        issues: Vec<String>,
    },
    /// A file that cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file that cannot be written.
    #[error("cannot write `{}`", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file that is in the way.
    #[error("`{}` exists", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// Standard input, output or terminal.
    #[error("cannot use {what}")]
    Terminal {
        /// Which of them.
        what: &'static str,
        /// Why.
        source: io::Error,
    },
    /// The reader of our output has gone: nothing to say, and nobody to say it to.
    #[error("nobody reads the output")]
    BrokenPipe,
    /// `edit` without a change.
    #[error("nothing changed")]
    NothingChanged,
    /// The editor could not be run or failed.
    #[error("the editor `{editor}` failed")]
    Editor {
        /// The command.
        editor: String,
        /// Why.
        source: io::Error,
    },
    /// What was typed in the editor was not accepted; it is kept.
    #[error("the changed definition was not accepted; it is kept in `{}`", path.display())]
    Edited {
        /// Where it is kept.
        path: PathBuf,
        /// Why.
        source: Box<Error>,
    },
    /// `edit` made another object of the definition.
    #[error("the definition of `{was}` became that of `{is}`")]
    IdentityChanged {
        /// What it was.
        was: String,
        /// What it is now.
        is: String,
    },
    /// Waiting ended before what was waited for happened.
    #[error("not {what} within {seconds} s")]
    WaitTimeout {
        /// What was waited for.
        what: String,
        /// How long.
        seconds: u64,
        /// What is still missing, one line each.
        missing: Vec<String>,
    },
    /// Nodes are behind with a new authority.
    #[error("not {what} within {seconds} s")]
    AuthorityWaits {
        /// What was waited for.
        what: String,
        /// How long.
        seconds: u64,
        /// Names of the nodes.
        nodes: Vec<String>,
    },
    /// Replicas that will not become ready by waiting.
    #[error("{} failed", count(failed.len(), "replica"))]
    ReplicasFailed {
        /// Replica, state and reason, one line each.
        failed: Vec<String>,
    },
    /// Replicas whose node is down, so that their containers may still run.
    #[error("{} could not be stopped", count(replicas.len(), "replica"))]
    NotStopped {
        /// Replica, state and reason, one line each.
        replicas: Vec<String>,
    },
    /// Networks or volumes that nodes do not make.
    #[error("{} cannot be made", if failed.len() == 1 { "a network or volume" } else { "networks or volumes" })]
    NotMade {
        /// Object, node and reason, one line each.
        failed: Vec<String>,
    },
    /// Nobody leads the cluster.
    #[error("no node leads just now")]
    NoLeader,
    /// A rollout that does not go on by itself.
    #[error("the rollout of `{key}` is {state}{}", after_colon(message))]
    RolloutStopped {
        /// The object.
        key: String,
        /// What it does instead.
        state: String,
        /// Why.
        message: String,
        /// Whether it can be resumed.
        is_paused: bool,
    },
    /// A repository that does not become what is stored.
    #[error("`{key}` is {state}{}", after_colon(message))]
    GitopsStopped {
        /// The object.
        key: String,
        /// Where it stands.
        state: &'static str,
        /// Why.
        message: String,
    },
    /// Users that would be locked out.
    #[error("certificates of the old authority are in use by {}", listed(users))]
    OldUsers {
        /// Their names.
        users: Vec<String>,
    },
    /// A file that cannot be run as smr.
    #[error("`{}` is not a version of smr that runs here: {why}", path.display())]
    NotAProgram {
        /// The file.
        path: PathBuf,
        /// What it did.
        why: String,
    },
    /// A node that does not work with another version.
    #[error("the node did not work with {version}; {}", match works_again {
        true => "it runs the former program again",
        false => "it does not work with the former program either",
    })]
    NotUpgraded {
        /// The new version.
        version: String,
        /// Whether the former one works.
        works_again: bool,
        /// Why.
        source: Box<Error>,
    },
    /// Nodes that cannot be given another program.
    #[error("nothing was done: {} cannot be upgraded now", count(lines.len(), "node"))]
    UpgradeRefused {
        /// Node and reason, one line each.
        lines: Vec<String>,
    },
    /// A node that was not upgraded, where the upgrade of all nodes ends.
    #[error("the upgrade stopped at node `{node}`: {state}{}", left(done, rest))]
    UpgradeStopped {
        /// The node.
        node: String,
        /// What became of it.
        state: &'static str,
        /// Nodes that run the new program.
        done: Vec<String>,
        /// Nodes that were not touched.
        rest: Vec<String>,
        /// What was not as it should be, one line each.
        missing: Vec<String>,
        /// Why.
        source: Option<Box<Error>>,
    },
    /// A node that could not be drained before it was to be stopped.
    #[error("the node was not drained and goes on running")]
    NotDrained {
        /// Why.
        source: Box<Error>,
    },
    /// Nothing to join a cluster with.
    #[error("to join a cluster this machine needs a context of it, or a join token")]
    NoWayIn,
    /// A question was answered with no.
    #[error("action aborted by user")]
    Aborted,
    /// The range of the network is in use.
    #[error("the network stays `{network}`")]
    NetworkStays {
        /// The range.
        network: String,
        /// What is in the way, each with what to do about it.
        reasons: Vec<String>,
    },
    /// A question that nobody is there to answer.
    #[error("context with the same name exists: `{name}`")]
    ContextExists {
        /// The name.
        name: String,
    },
    /// No node runs in the data directory.
    #[error("no node runs in `{}`", dir.display())]
    NotRunning {
        /// The data directory.
        dir: PathBuf,
    },
    /// No cluster was begun in the data directory.
    #[error("`{}` holds no authority that could issue a certificate", dir.display())]
    NoAuthority {
        /// The data directory.
        dir: PathBuf,
    },
    /// Another node runs in the data directory.
    #[error("a node runs in `{}` already", dir.display())]
    AlreadyRuns {
        /// The data directory.
        dir: PathBuf,
    },
    /// The lock file is not what a node writes.
    #[error("`{}` does not hold the id of a running smr", path.display())]
    NotOurProcess {
        /// The lock file.
        path: PathBuf,
    },
    /// A process could not be signalled or waited for.
    #[error("cannot stop process {pid}")]
    Signal {
        /// Its id.
        pid: i32,
        /// Why.
        source: io::Error,
    },
    /// The node could not be run.
    #[error("the node did not start")]
    Start {
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The node ended before it was ready.
    #[error("the node ended before it was ready: {status}")]
    StartedAndEnded {
        /// The last lines of its log.
        lines: Vec<String>,
        /// How it ended.
        status: String,
        /// Its log.
        log: PathBuf,
    },
    /// A backup could not be used.
    #[error("cannot use the backup `{}`", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// A passphrase that cannot be used.
    #[error("cannot use the passphrase")]
    Passphrase {
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The node cannot go on alone.
    #[error("the node of `{}` was not recovered", dir.display())]
    NotRecovered {
        /// The data directory.
        dir: PathBuf,
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// A backup is not restored beside the cluster that it would replace.
    #[error("nothing was changed in `{}`", dir.display())]
    NotRestored {
        /// The data directory.
        dir: PathBuf,
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// Some part of the node does not work.
    #[error("the node does not work as it should")]
    Unhealthy,
    /// A reference page that is not as it would be generated.
    #[error("`{}` is stale", path.display())]
    Stale {
        /// The file.
        path: PathBuf,
    },
    /// The container engine of this machine.
    #[error(transparent)]
    Engine(#[from] smr_engine::Error),
    /// Only the administrator may.
    #[error("{what} needs root")]
    NeedsRoot {
        /// What was asked for.
        what: &'static str,
    },
    /// No image to run a node from, and this program cannot be one.
    #[error("there is no image of smr on this machine to run the node from, such as `{name}`")]
    NoImage {
        /// Under which name it is looked for.
        name: String,
    },
    /// A node's container did not get as far as to work.
    #[error("the node's container ended with {code} before it was ready")]
    ContainerEnded {
        /// Exit code.
        code: i64,
        /// Its last lines.
        log: String,
    },
    /// Systemd refused.
    #[error("`systemctl {arguments}` failed: {said}")]
    Systemctl {
        /// What was asked.
        arguments: String,
        /// What it said.
        said: String,
    },
    /// A node that other nodes count on.
    #[error("the node `{name}` is a member of a cluster with {others} more; nothing was changed")]
    StillMember {
        /// Its name.
        name: String,
        /// How many others there are.
        others: usize,
    },
    /// Something of a node is still there.
    #[error("the node was not taken off this machine")]
    NotUninstalled {
        /// Why.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// Output that cannot be serialised.
    #[error("cannot print the result as {format}")]
    Serialise {
        /// JSON or YAML.
        format: &'static str,
        /// Why.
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
            wrong => Self::usage(wrong.to_string(), "write `--set KEY=VALUE`"),
        }
    }
}

impl Error {
    /// Wrong usage with a hint.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), hint: hint.into() }
    }

    /// The exit code that goes with it.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Client(err) if err.is_unreachable() => exit::UNREACHABLE,
            Self::Edited { source, .. } | Self::NotDrained { source } => source.exit_code(),
            Self::Usage { .. } => exit::USAGE,
            Self::BrokenPipe => exit::DONE,
            Self::Serialise { .. } => exit::BUG,
            _ => exit::REFUSED,
        }
    }

    /// The first line: what failed. Of several mistakes in definitions only the number, as each
    /// has a line of its own.
    fn headline(&self) -> String {
        let Self::Client(smr_client::Error::Api(err)) = self else { return self.to_string() };
        match mistakes(err).as_slice() {
            [] => err.to_string(),
            [only] => only.to_string(),
            several => format!("{} in the definitions", count(several.len(), "mistake")),
        }
    }

    /// Lines below the message: single mistakes, what is missing.
    fn lines(&self) -> Vec<String> {
        match self {
            Self::Client(smr_client::Error::Api(err)) => {
                let single = mistakes(err).len() == 1;
                let told = |detail: &&ErrorDetail| !(single && detail.is_mistake());
                err.details.iter().filter(told).map(ToString::to_string).collect()
            }
            Self::Config(errors) if errors.problems().len() > 1 => {
                errors.problems().iter().map(ToString::to_string).collect()
            }
            Self::Definitions { issues } | Self::Variables { issues } => issues.clone(),
            Self::WaitTimeout { missing: lines, .. }
            | Self::AuthorityWaits { nodes: lines, .. } => lines.clone(),
            Self::NetworkStays { reasons, .. } => reasons.clone(),
            Self::ReplicasFailed { failed } | Self::NotMade { failed } => failed.clone(),
            Self::ContainerEnded { log, .. } => log.lines().map(str::to_owned).collect(),
            Self::UpgradeRefused { lines }
            | Self::StartedAndEnded { lines, .. }
            | Self::NotStopped { replicas: lines } => lines.clone(),
            Self::UpgradeStopped { missing, .. } => missing.clone(),
            Self::Edited { source, .. } => source.lines(),
            _ => Vec::new(),
        }
    }

    /// Whether the cluster says that there is no such thing.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Client(err) if err.code() == Some(Code::NotFound))
    }

    /// Message, causes, single mistakes and hint, as they go to standard error.
    pub fn report(&self) -> String {
        let mut text = format!("error: {}\n", self.headline());
        let mut cause = self.source();
        if let Self::Edited { source, .. } = self {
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

/// Not as a source: its text is the message already.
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
    fn a_report_has_message_mistakes_and_hint() {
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
        let err = ApiError::new(Code::Invalid, "2 mistakes in the definitions")
            .details(details)
            .hint("see `smrctl explain containers`");
        assert_eq!(
            Error::from(err).report(),
            "error: 2 mistakes in the definitions\n  \
             web.yaml:4:7: spec.ports[0].host: `x` is not a port; use 1 to 65535\n   \
             (document 2): no kind\n\
             hint: see `smrctl explain containers`\n"
        );
    }

    #[test]
    fn a_single_mistake_is_told_once_and_warnings_below_it() {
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
        let edited = Error::Edited {
            path: "kept".into(),
            source: Box::new(
                ApiError::new(Code::Invalid, "x").details(vec![detail(2, "is missing")]).into(),
            ),
        };
        assert_eq!(
            edited.report(),
            "error: the changed definition was not accepted; it is kept in `kept`\n  \
             caused by: a.yaml:2:1: is missing; do\nhint: repair it and run `smrctl apply kept`\n"
        );
    }

    #[test]
    fn replicas_to_choose_from_are_named() {
        let several = |number: u32| {
            let replicas = (1..=number).map(|index| format!("a-{index}")).collect();
            Error::SeveralReplicas { resource: "containers/shop/a".into(), replicas }.report()
        };
        assert_eq!(
            several(2),
            "error: `containers/shop/a` has 2 replicas: a-1, a-2\nhint: name one of them\n"
        );
        assert!(several(12).contains("a-10 and 2 more\n"));
    }

    #[test]
    fn exit_codes_tell_refusal_from_absence() {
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
