//! The protocol between `smrctl machine` and `smrmgr prepare --plan FILE`: a [`Plan`] in a file,
//! and one [`Line`] of JSON per line of standard output.
//!
//! A host is added with three calls: [`Task::Prepare`], [`Task::Listen`] and [`Task::Start`]. Each
//! can be repeated at any time. The response ends with [`Line::Done`] or [`Line::Failure`]; if it
//! ends otherwise, the connection was lost. The two sides may be of different versions, so readers
//! ignore unknown fields and lines.

use std::{collections::BTreeMap, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};
use smr_client::LeaderAddress;

/// Maximum size of a plan file.
pub const MAX_PLAN_BYTES: u64 = 64 << 10;
/// How long a host answers probes after [`Task::Listen`], unless [`Task::Start`] comes first.
pub const LISTEN_SECONDS: u64 = 60;

/// What to do on the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Task {
    /// Checks the host, and installs Docker and `smr`. Starts no node.
    #[default]
    Prepare,
    /// Starts a background listener that answers probes with [`Plan::nonce`], and returns at once.
    /// A node that its cluster cannot reach is stopped while the listener runs. A reachable node
    /// keeps running instead, and [`Facts::is_listening`] is then false.
    Listen,
    /// Runs any remaining steps of `Prepare`, writes `smr.toml`, starts the service and waits until
    /// the node is ready. A new node joins with [`Plan::token`], or else starts a new cluster. An
    /// existing node is restarted only if its configuration changed.
    Start,
    /// Opens the node's ports in the host's firewall for good, and restarts a running node if that
    /// changes its configuration.
    OpenFirewall,
    /// Upgrades Docker's packages. The caller drains the node first.
    UpgradeDocker,
    /// Upgrades all packages. The caller reboots if [`Facts::needs_reboot`] is set.
    UpgradeSystem,
}

/// The request. It may contain a join token, so it has no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Plan {
    /// What to do.
    pub task: Task,
    /// Name of the node; if empty, the configured name or the host name.
    pub name: String,
    /// Id of the cluster to join; empty if there is none. If set, the task fails on a host whose
    /// node belongs to another cluster.
    pub cluster: String,
    /// Whether the node asks to join as a worker.
    pub worker: bool,
    /// Labels to add to `node.labels`.
    pub labels: BTreeMap<String, String>,
    /// The login user, for `docker_group` and `docker_context`; root if empty.
    pub user: String,
    /// Whether to add the user to the group `docker`, which is equivalent to passwordless root.
    pub docker_group: bool,
    /// Whether `Start` runs `smrctl env --default` for root and for the user.
    pub docker_context: bool,
    /// Whether to open the node's ports in the host's firewall, and to enable memory limits in the
    /// boot options of a Raspberry Pi.
    pub fix: bool,
    /// URL of a `.repo` file that provides `docker-ce`, for distributions without a Docker package.
    pub docker_repository: Option<String>,
    /// The client's clock in Unix seconds, just before the plan is sent.
    pub now: Option<i64>,
    /// The address at which other nodes reach this node. If absent, a configured address is kept,
    /// and a new node takes the first of [`Facts::addresses`].
    pub address: Option<IpAddr>,
    /// More addresses for the node's certificate, such as the one that the client connects to.
    pub other_addresses: Vec<IpAddr>,
    /// The control APIs to join through, as `https://HOST:PORT`. If empty, those in the token are
    /// used.
    pub join: Vec<String>,
    /// The leader of the cluster to join. A host without a node that cannot reach it is refused
    /// before anything is installed.
    pub leader: Option<LeaderAddress>,
    /// The join token. A host that is already a member needs none.
    pub token: Option<String>,
    /// The answer to probes: 32 hexadecimal digits.
    pub nonce: String,
}

/// One line of the response, such as `{"step":"installing Docker"}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line {
    /// Announces a change or a wait. A run that has nothing to do sends no steps.
    Step(String),
    /// A warning or advice that the user should see.
    Note(String),
    /// A line of the package manager's output. Empty lines are sent as heartbeats during long
    /// waits.
    Output(String),
    /// The state of the host, sent once before `Done`.
    Facts(Facts),
    /// The task failed. The exit code is 1.
    Failure(Failure),
    /// The task succeeded.
    Done {
        /// Whether anything on the host was changed; always true after an upgrade.
        changed: bool,
    },
}

/// The state of the host after a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Facts {
    /// The distribution's name and version.
    pub system: String,
    /// Version of the Docker engine; empty if it does not answer.
    pub docker: String,
    /// Path of the installed `smr`.
    pub program: String,
    /// The addresses of the host's interfaces, without loopback, link-local and container networks.
    /// The address of the default route's interface is first.
    pub addresses: Vec<IpAddr>,
    /// The node on this host, if there is one.
    pub node: Option<NodeFacts>,
    /// Commands that open the node's ports in the host's own firewall for good; empty if none is closed.
    pub firewall_commands: Vec<String>,
    /// Whether the host now answers probes.
    pub is_listening: bool,
    /// Whether a change takes effect only after a reboot.
    pub needs_reboot: bool,
}

/// The identity and addresses of a host's node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeFacts {
    /// Its name.
    pub name: String,
    /// Id of its cluster.
    pub cluster: String,
    /// Its `node.ips`.
    pub addresses: Vec<IpAddr>,
}

/// Why a task failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The machine-readable kind of failure.
    pub code: Code,
    /// What failed. It may have further lines, with the output of a command.
    pub message: String,
    /// What the user can do; may be empty.
    #[serde(default)]
    pub hint: String,
}

/// The kinds of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    /// The plan or a flag is invalid.
    InvalidPlan,
    /// The command does not run as root.
    NotRoot,
    /// The kernel, the init system or the distribution is not supported.
    Unsupported,
    /// The host's clock differs from the client's.
    Clock,
    /// There is too little disk space.
    DiskFull,
    /// Docker is too old.
    DockerOld,
    /// Docker is a snap, or is really Podman.
    DockerUnusable,
    /// Docker is installed but does not answer.
    DockerDown,
    /// The package manager failed, or stayed locked.
    Packages,
    /// The host has a node of another cluster.
    OtherCluster,
    /// The host has a node with another name.
    OtherName,
    /// Another program uses one of the cluster's ports.
    PortInUse,
    /// The host cannot reach the cluster's leader.
    LeaderUnreachable,
    /// Another `smrmgr prepare` did not finish in time.
    Busy,
    /// The node did not join or did not become ready.
    NotReady,
    /// Anything else, including the codes of newer versions.
    #[serde(other)]
    Other,
}

impl Failure {
    /// Creates a failure.
    pub fn new(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: hint.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl Plan {
    /// Returns the contents of the plan file.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a plan always serializes")
    }
}

impl Line {
    /// Parses a line of the response. Returns `None` for anything else, such as a login banner.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns the line as JSON, without a line break.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a line always serializes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_format() {
        let full = Failure::new(Code::DiskFull, "a\nb", "c");
        for (line, text) in [
            (Line::Step("x".to_owned()), r#"{"step":"x"}"#),
            (Line::Done { changed: false }, r#"{"done":{"changed":false}}"#),
            (
                Line::Failure(full),
                r#"{"failure":{"code":"disk-full","message":"a\nb","hint":"c"}}"#,
            ),
        ] {
            assert_eq!(line.to_json(), text);
            assert_eq!(Line::parse(text), Some(line));
        }
    }

    #[test]
    fn a_newer_host_is_understood() {
        let line = Line::parse(r#"{"failure":{"code":"new","message":"m","more":1}}"#);
        assert_eq!(line, Some(Line::Failure(Failure::new(Code::Other, "m", ""))));
        assert_eq!(Line::parse(r#"{"facts":{"more":1}}"#), Some(Line::Facts(Facts::default())));
        assert_eq!(Line::parse(r#"{"new":1}"#), None);
        assert_eq!(Line::parse("Welcome!"), None);
    }
}
