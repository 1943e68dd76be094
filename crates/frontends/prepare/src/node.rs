//! Observes, installs and starts the host's node.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use smr_cli_runtime::{error::Error, outcome::block_on};
use smr_client::{Client, Options};
use smr_config::{Config, DEFAULT_PATH, Host};
use smr_mesh::HostPort;
use smr_model::{Health, NodeHealth};
use smr_pki::{Context, ContextStore, JoinToken};
use smr_wire::PortServer;

use crate::{
    Installer, Result, cannot_write, command, describe, listen,
    node_config::{self, TOKEN_FILE},
    protocol::{Code, Failure, Line, NodeFacts, Plan},
    report::Report,
    run_file, system, write,
};

pub(crate) const UNIT: &str = "smr.service";
const PROGRAM: &str = "/usr/local/bin/smr";
/// The binary installed by the Debian package, which ships its own systemd unit.
const PACKAGED_PROGRAM: &str = "/usr/bin/smr";
/// Exists while the node needs a restart to load a changed configuration or a join token.
const RESTART_FILE: &str = "restart";
const READY_TIMEOUT: Duration = Duration::from_mins(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The identity in a node's data directory.
pub(crate) struct Record {
    pub name: String,
    pub cluster: String,
    pub is_removed: bool,
}

/// The host's configuration, and its node if it has one.
pub(crate) struct Node {
    pub host: Host,
    pub config: Config,
    /// The contents of `smr.toml`, if it exists.
    pub text: Option<String>,
    pub record: Option<Record>,
}

/// Returns whether this host has a node.
pub fn has_node() -> bool {
    Node::observe().is_ok_and(|node| node.record.is_some())
}

/// Returns the program that the service runs.
pub(crate) fn program() -> PathBuf {
    let is_packaged = !Path::new(PROGRAM).exists() && Path::new(PACKAGED_PROGRAM).exists();
    if is_packaged { PACKAGED_PROGRAM } else { PROGRAM }.into()
}

/// Returns whether the service is running or starting.
pub(crate) fn is_started() -> bool {
    matches!(command::unit_property(UNIT, "ActiveState").as_str(), "active" | "activating")
}

/// Makes the next [`Node::start`] or [`restart_if_requested`] load a changed configuration.
pub(crate) fn request_restart() -> Result {
    write(&run_file(RESTART_FILE), "")
}

/// Returns whether the node runs with an outdated configuration.
pub(crate) fn awaits_restart() -> bool {
    run_file(RESTART_FILE).exists() && is_started()
}

/// Restarts a running node whose configuration has changed. It does not wait for the cluster, which
/// may be unreachable until its other hosts have been changed too.
pub(crate) fn restart_if_requested(report: &mut Report) -> Result {
    if awaits_restart() {
        report.change("restarting the node; containers keep running");
        command::run(&["systemctl", "restart", UNIT])?;
        let _ = fs::remove_file(run_file(RESTART_FILE));
    }
    Ok(())
}

fn failed(err: Error) -> Failure {
    Failure::new(Code::Other, describe(&err), err.hint().unwrap_or_default())
}

/// Reads a file that may be missing.
fn read_optional(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        result => {
            result.map(Some).map_err(|source| failed(Error::Read { path: path.into(), source }))
        }
    }
}

impl Node {
    pub(crate) fn observe() -> Result<Self> {
        // Use the service's home directory, regardless of how `sudo` set `HOME` for this process.
        let hostname = system::read("/proc/sys/kernel/hostname").trim().to_owned();
        let host = Host { hostname, home: "/root".into() };
        let text = read_optional(DEFAULT_PATH.as_ref())?;
        let config = Config::parse(text.as_deref().unwrap_or_default(), DEFAULT_PATH, &host);
        let config = config.map_err(|errors| {
            Failure::new(
                Code::Other,
                errors.to_string(),
                "`smr config check` on the host lists the errors",
            )
        })?;
        let path = config.data.dir.join("node.json");
        let mut record = None;
        if let Some(json) = read_optional(&path)? {
            let json: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
            let damaged =
                || Failure::new(Code::Other, format!("`{}` is damaged", path.display()), "");
            record = Some(Record {
                name: json["name"].as_str().ok_or_else(damaged)?.to_owned(),
                cluster: json["cluster"].as_str().unwrap_or_default().to_owned(),
                is_removed: config.data.dir.join("removed").exists(),
            });
        }
        Ok(Self { host, config, text, record })
    }

    pub(crate) fn facts(self) -> Option<NodeFacts> {
        let Record { name, cluster, .. } = self.record?;
        Some(NodeFacts { name, cluster, addresses: self.config.node.ips })
    }

    /// Installs the running binary. Keeps an installed binary that belongs to an existing node or
    /// to a package, because replacing it would be an upgrade, which has its own checks.
    pub(crate) fn install_program(&self, installer: &dyn Installer, report: &mut Report) -> Result {
        let installed = program();
        let is_complete =
            ["smr", "smrctl", "smrmgr"].iter().all(|it| installed.with_file_name(it).exists());
        let is_kept =
            installed.exists() && (self.record.is_some() || installed != Path::new(PROGRAM));
        if is_kept || is_complete && fs::read(installed).ok() == fs::read("/proc/self/exe").ok() {
            return Ok(());
        }
        report.change(&format!("installing {PROGRAM}"));
        installer.install_program().map_err(failed)
    }

    /// Returns the context that the node wrote for root.
    fn context(&self) -> Option<Context> {
        ContextStore::open(&self.config.contexts.dir).get(&self.record.as_ref()?.name).ok()
    }

    /// Asks the node for its health in the cluster. The error explains why the health is
    /// unavailable.
    fn health(&self) -> std::result::Result<NodeHealth, String> {
        let (Some(record), Some(context)) = (&self.record, self.context()) else {
            return Err("it has not started".to_owned());
        };
        let view = block_on(async {
            let client = Client::new(&context, Options::default())?;
            let response = tokio::time::timeout(REQUEST_TIMEOUT, client.node(&record.name)).await;
            Ok(response.map_err(|_| Error::NoLeader)??)
        });
        let health = view.map_err(|err| describe(&err))?.health;
        health.ok_or_else(|| "the leader has not heard from it".to_owned())
    }

    /// Returns whether the node's proxy listens on a port.
    pub(crate) fn serves_routes_on(&self, port: HostPort) -> bool {
        let Some(context) = self.context() else { return false };
        let status = block_on(async {
            let client = Client::new(&context, Options::default())?;
            let response = tokio::time::timeout(REQUEST_TIMEOUT, client.network()).await;
            Ok(response.map_err(|_| Error::NoLeader)??)
        });

        let ports = status.map(|status| status.ports).unwrap_or_default();
        ports.iter().any(|it| it.served_by == PortServer::Proxy && it.port == port.to_string())
    }

    /// Succeeds if the cluster can place replicas on the node. The error says why not.
    fn readiness(&self) -> std::result::Result<(), String> {
        let health = self.health()?;
        if health.state == Health::Ready { Ok(()) } else { Err(health.message) }
    }

    /// Returns whether the node is in contact with the leader, even if its engine is down.
    pub(crate) fn is_in_contact(&self) -> bool {
        self.health().is_ok_and(|it| it.state == Health::Ready || it.is_down_by_engine())
    }

    /// Rejects an invalid token on a new host, and a token for a different cluster on an existing
    /// node.
    pub(crate) fn check_token(&self, plan: &Plan) -> Result {
        let Some(token) = &plan.token else { return Ok(()) };
        let token = JoinToken::parse(token, Timestamp::now());
        let Some(record) = &self.record else {
            return token.map(drop).map_err(|err| {
                Failure::new(
                    Code::InvalidPlan,
                    describe(&err),
                    "`smrctl token create` prints a new one",
                )
            });
        };
        // A member needs no token, so ignore one that is invalid. The same command then keeps
        // working after the token has expired.
        let own = self.context().and_then(|context| context.credentials().ok());
        if let (Ok(token), Some(own), true) = (token, own, plan.cluster.is_empty()) {
            let trusted = token.credentials().authorities().hashes();
            if !own.authorities().hashes().iter().any(|hash| trusted.contains(hash)) {
                return Err(node_config::other_cluster(record));
            }
        }
        Ok(())
    }

    /// Configures and starts the service, and waits until the node is ready.
    pub(crate) fn start(
        &self,
        plan: &Plan,
        installer: &dyn Installer,
        report: &mut Report,
    ) -> Result {
        // Use the token unless the node has a context. The record is no proof of membership,
        // because an interrupted join also leaves one.
        let token = plan.token.as_ref().filter(|_| self.context().is_none());
        // After a failure, delete the token file only if this run wrote it. If the user put it
        // there, it is needed for the next attempt.
        let is_copy = token.is_some_and(|token| *token != system::read(TOKEN_FILE));
        let result = self.configure_and_start(plan, token, installer, report);
        if result.is_err() && token.is_some() && !has_node() {
            // The join failed, and the service would retry the token forever, even after a reboot.
            // Disable the service before restoring the configuration: without `cluster.token_file`,
            // it would start a new cluster.
            if command::run(&["systemctl", "disable", "--now", UNIT]).is_ok() && !has_node() {
                let _ = match &self.text {
                    Some(text) => installer.replace_config(DEFAULT_PATH.as_ref(), text),
                    None => fs::remove_file(DEFAULT_PATH),
                };
            }
        }
        if result.is_err() && token.is_none() && self.record.is_some() {
            listen::resume_node();
        }
        if result.is_ok() || is_copy {
            let _ = fs::remove_file(TOKEN_FILE);
        }
        result
    }

    fn configure_and_start(
        &self,
        plan: &Plan,
        token: Option<&String>,
        installer: &dyn Installer,
        report: &mut Report,
    ) -> Result {
        let (config, text) = node_config::amend(plan, self, &system::addresses(), token.is_some())?;
        listen::stop()?;
        let is_started = is_started();
        if !is_started {
            check_ports_are_free(&config)?;
        }

        let restart = run_file(RESTART_FILE);
        if text.is_some() || token.is_some() {
            request_restart()?;
        }
        if let Some(text) = text {
            report.change(&format!("writing {DEFAULT_PATH}"));
            let path = Path::new(DEFAULT_PATH);
            installer.replace_config(path, &text).map_err(|err| cannot_write(path, err))?;
        }
        if let Some(token) = token {
            smr_pki::write_private(TOKEN_FILE.as_ref(), token.as_bytes())
                .map_err(|err| failed(err.into()))?;
        }

        // Enable the service only after writing the configuration. If it started without one, it
        // would create a new cluster.
        enable_service(installer, report)?;

        if restart.exists() || !is_started {
            report.change(match (token, is_started) {
                (Some(_), _) => "joining the cluster",
                (None, true) => "restarting the node; containers keep running",
                (None, false) => "starting the node",
            });
            // Stop and start separately, so that the old process has exited before the readiness
            // check and cannot answer it.
            command::run(&["systemctl", "stop", UNIT])?;
            let _ = command::run(&["systemctl", "reset-failed", UNIT]);
            command::run(&["systemctl", "start", "--no-block", UNIT])?;
            let _ = fs::remove_file(restart);
            listen::cancel_resume();
        } else if self.readiness().is_ok() {
            return Ok(());
        }
        wait_until_ready(report)
    }
}

fn check_ports_are_free(config: &Config) -> Result {
    for address in config.api.listen.iter().chain(&config.cluster.listen) {
        listen::bind_tcp(*address)?;
        if address.ip().is_unspecified() {
            listen::bind_tcp(SocketAddr::from(([0; 4], address.port())))?;
        }
    }
    Ok(())
}

fn enable_service(installer: &dyn Installer, report: &mut Report) -> Result {
    match command::unit_property(UNIT, "UnitFileState").as_str() {
        "enabled" => {}
        "" => {
            report.change(&format!("installing {UNIT}"));
            installer.install_service().map_err(failed)?;
        }
        _ => {
            report.change(&format!("enabling {UNIT}"));
            command::run(&["systemctl", "enable", UNIT])?;
        }
    }
    Ok(())
}

fn wait_until_ready(report: &mut Report) -> Result {
    report.send(Line::Step("waiting until the node is ready".to_owned()));
    let start = Instant::now();
    let restarts = command::unit_property(UNIT, "NRestarts");
    let problem = loop {
        let state = command::unit_property(UNIT, "SubState");
        let why = match state.as_str() {
            "running" => match Node::observe()?.readiness() {
                Ok(()) => return Ok(()),
                Err(why) => why,
            },
            _ => "it is still starting".to_owned(),
        };
        if matches!(state.as_str(), "auto-restart" | "failed")
            || command::unit_property(UNIT, "NRestarts") != restarts
        {
            break "the node exited".to_owned();
        }
        if start.elapsed() >= READY_TIMEOUT {
            break format!("the node is not ready after 3 minutes: {why}");
        }
        report.pause();
    };
    Err(Failure::new(
        Code::NotReady,
        problem + &command::unit_log(UNIT),
        "`journalctl -u smr` on the host has its log; fix the cause and run this command again",
    ))
}
