//! An SSH session with a machine, and access to its node's control API.
//!
//! A node may have joined or left clusters since it was set up, so the local record cannot tell
//! which cluster it is in. Instead, this module exports the local administrator's context from the
//! host and queries the node.

use std::{
    net::{Ipv4Addr, TcpListener},
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use smr_cli_runtime::{args::MachineNames, error::Error, settings::Settings};
use smr_pki::ExportedContext;
use smr_wire::ClusterStatus;

use crate::{
    node_api::{API_PORT, Api, api_address, first_answer, has_node, is_restricted, managing_api},
    qemu,
    quorum::Survey,
    record::{Machine, Machines},
    ssh::{Connection, SHORT_TIMEOUT, process, quote, with_output},
};

/// How often to poll a booting machine or a starting node. Neither can send a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A machine with an open SSH connection.
pub(crate) struct Host {
    pub(crate) connection: Connection,
    /// The local port that is forwarded to the node's control API.
    tunnel: OnceLock<u16>,
}

/// Those machines on the command line that belong to the same cluster.
pub(crate) struct Group<'a> {
    /// The control API of the first host's node, or of a manager if all are restricted workers.
    pub(crate) api: Api,
    pub(crate) survey: Survey,
    pub(crate) hosts: Vec<&'a Host>,
    /// The ids of the hosts' nodes, in the same order as `hosts`.
    pub(crate) ids: Vec<u64>,
}

impl Host {
    /// Logs in.
    pub(crate) fn open(
        settings: &Settings,
        machine: &Machine,
        args: &MachineNames,
    ) -> Result<Self, Error> {
        let file = args.sudo.sudo_password_file.as_deref();
        Ok(Self::new(Connection::open(settings, machine)?.with_password_file(file)))
    }

    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, tunnel: OnceLock::new() }
    }

    /// Logs in. For a virtual machine, which may still be booting, first waits until SSH is
    /// available.
    pub(crate) fn open_when_booted(
        settings: &Settings,
        machine: &Machine,
        args: &MachineNames,
    ) -> Result<Self, Error> {
        if qemu::is_virtual(machine) {
            qemu::wait_for_ssh(settings, machine, args.timeout.0)?;
        }
        Self::open(settings, machine, args)
    }

    pub(crate) fn machine(&self) -> &Machine {
        self.connection.machine()
    }

    pub(crate) fn name(&self) -> &str {
        &self.machine().name
    }

    /// Runs a short script as root and returns its output. `action` is for the error message.
    pub(crate) fn as_root(&self, action: &str, script: &str) -> Result<String, Error> {
        self.connection.check(action, self.connection.run_as_root(script, SHORT_TIMEOUT)?)
    }

    /// Returns whether the node's systemd unit is neither inactive nor failed.
    pub(crate) fn runs_node(&self) -> Result<bool, Error> {
        let script = "systemctl show --value -p ActiveState smr";
        let state = self.connection.run(script, None, SHORT_TIMEOUT)?;
        let state = self.connection.check("read the state of the node", state)?;
        Ok(!matches!(state.trim(), "inactive" | "failed"))
    }

    /// Starts the node without waiting for it.
    pub(crate) fn start_node(&self) -> Result<(), Error> {
        self.as_root("start the node", "systemctl start --no-block smr").map(drop)
    }

    /// Returns the credentials of the host's local administrator, with the API address as seen from
    /// the host. The cluster revokes them when the node is removed.
    pub(crate) fn credentials(&self) -> Result<Api, Error> {
        let script = format!("smrctl context export {}", quote(self.name()));
        let text = self.as_root("read the node's context", &script)?;
        Ok(Api(ExportedContext::from_parts([text.trim()])?.decrypt()?))
    }

    /// Connects to the node through an SSH tunnel, because a firewall may open its port only to
    /// other nodes. Falls back to a direct connection if the host forbids forwarding.
    pub(crate) fn connect(&self, credentials: &Api) -> Result<(Api, ClusterStatus), Error> {
        if self.tunnel.get().is_none() {
            let _ = self.tunnel.set(self.forward(credentials.0.api_url())?);
        }
        let tunnel = self.tunnel.get().map(|port| format!("localhost:{port}"));
        let addresses = tunnel.into_iter().chain(api_address(self.machine()));
        first_answer(addresses.filter_map(|it| credentials.at(&it).ok()).collect(), self.name())
    }

    /// Returns a copy of the credentials for each address at which this computer may reach the node
    /// without a tunnel.
    pub(crate) fn direct(&self, credentials: &Api) -> Vec<Api> {
        let by_name = match self.connection.host_name() {
            _ if qemu::is_virtual(self.machine()) => None,
            name if name.contains(':') => Some(format!("[{name}]:{API_PORT}")),
            name => Some(format!("{name}:{API_PORT}")),
        };
        let mut addresses: Vec<_> =
            by_name.into_iter().chain(api_address(self.machine())).collect();
        addresses.dedup();
        addresses.iter().filter_map(|address| credentials.at(address).ok()).collect()
    }

    /// Forwards a local port to `url`, as resolved on the host, until the SSH connection closes.
    pub(crate) fn forward(&self, url: &str) -> Result<u16, Error> {
        let (port, target) = (free_port(0)?, url.trim_start_matches("https://"));
        // The address comes from the host. If it were a path, `ssh` would forward to a Unix socket.
        if !target.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c)) {
            return Err(Error::machine(
                format!("`{}` reports an invalid address", self.name()),
                "",
            ));
        }
        let rule = format!("localhost:{port}:{target}");
        let mut command = self.connection.ssh(&["-O", "forward", "-L", &rule]);
        // If forwarding fails, nothing listens on the port, and the caller falls back to a direct
        // connection.
        let _ = process::run(&mut command, None, SHORT_TIMEOUT, &mut |_| {});
        Ok(port)
    }

    /// Waits until the node answers, with or without a quorum. Gives up early if it keeps exiting.
    pub(crate) fn wait_for_node(&self, timeout: Duration) -> Result<(Api, ClusterStatus), Error> {
        self.connection.become_root()?;
        let script =
            "systemctl is-failed -q smr || [ $(systemctl show --value -p NRestarts smr) -ge 3 ]";
        poll(timeout, &mut || {
            let answer = self.credentials().and_then(|it| self.connect(&it));
            if answer.is_err() && self.connection.run(script, None, SHORT_TIMEOUT)?.code == 0 {
                let log = self.as_root("read the log", "journalctl -u smr -n 8 -o cat");
                let message = format!("the node of `{}` exits after starting", self.name());
                return Err(with_output(message, &log.unwrap_or_default(), ""));
            }
            Ok(answer)
        })
    }
}

/// Repeats `attempt` until it succeeds. An error in the inner `Result` is retried, and the last one
/// is returned after `timeout`. An error in the outer `Result` is returned immediately.
pub(crate) fn poll<T>(
    timeout: Duration,
    attempt: &mut dyn FnMut() -> Result<Result<T, Error>, Error>,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        let result = attempt()?;
        if result.is_ok() || began.elapsed() >= timeout {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns `preferred` if that port is free on loopback, or else another free port.
pub(crate) fn free_port(preferred: u16) -> Result<u16, Error> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port))?.local_addr();
    let address = bind(preferred).or_else(|_| bind(0));
    Ok(address.map_err(|source| Error::Terminal { what: "a local port", source })?.port())
}

/// Resolves all machine names up front, so that an unknown name fails before anything is changed.
/// Duplicates are ignored.
pub(crate) fn resolve_all(settings: &Settings, names: &[String]) -> Result<Vec<Machine>, Error> {
    let mut machines: Vec<Machine> = Vec::new();
    for name in names {
        if machines.iter().all(|machine| machine.name != *name) {
            machines.push(resolve(settings, name)?);
        }
    }
    Ok(machines)
}

/// Resolves a machine name. Fails for a virtual machine that has no local record, because its SSH
/// address is a loopback port on the computer that created it.
pub(crate) fn resolve(settings: &Settings, name: &str) -> Result<Machine, Error> {
    let machine = Machines::open(settings).resolve(settings, name)?;
    if qemu::is_virtual(&machine) && machine.driver_data.is_empty() {
        let message = format!("`{name}` is a virtual machine of another computer or user");
        return Err(Error::machine(message, "run the command where it was created"));
    }
    Ok(machine)
}

/// Saves a local record for each host that has none. Their names are otherwise resolved through the
/// cluster, which may be about to stop.
pub(crate) fn keep_records(settings: &Settings, hosts: &[Host]) -> Result<(), Error> {
    let machines = Machines::open(settings);
    for host in hosts {
        if machines.load(host.name())?.is_none() {
            machines.save(host.machine())?;
        }
    }
    Ok(())
}

/// Groups running nodes by cluster, and surveys each cluster.
pub(crate) fn group<'h>(
    settings: &Settings,
    mut nodes: Vec<(&'h Host, (Api, ClusterStatus))>,
) -> Result<Vec<Group<'h>>, Error> {
    nodes.sort_by_key(|(_, (_, status))| is_restricted(status));

    let mut groups: Vec<Group<'_>> = Vec::new();
    for (host, (api, status)) in nodes {
        match groups.iter_mut().find(|it| has_node(&it.survey.status, host.name(), &status)) {
            Some(group) => {
                group.hosts.push(host);
                group.ids.push(status.node);
            }
            None => {
                let api = managing_api(settings, host.name(), api, &status);
                let survey = api.survey()?;
                groups.push(Group { api, survey, hosts: vec![host], ids: vec![status.node] });
            }
        }
    }
    Ok(groups)
}

/// Stops nodes in parallel. If they stopped one at a time, the leader would move the replicas of
/// the first nodes to nodes that are about to stop too.
pub(crate) fn stop_nodes(hosts: &[&Host]) -> Result<(), Error> {
    thread::scope(|scope| {
        let stop = |host: &Host| host.as_root("stop the node", "systemctl stop smr").map(drop);
        let threads: Vec<_> = hosts.iter().map(|host| scope.spawn(move || stop(host))).collect();
        threads.into_iter().try_for_each(|it| it.join().expect("stopping does not panic"))
    })
}

/// Wraps an error in a new message, and replaces its hint.
pub(crate) fn explain(err: &Error, message: String, hint: &str) -> Error {
    let report = err.report();
    let lines = report.lines().filter(|line| !line.starts_with("hint: "));
    let cause: Vec<_> = lines.map(|line| line.trim_start_matches("error: ")).collect();
    with_output(message, &cause.join("\n"), hint)
}
