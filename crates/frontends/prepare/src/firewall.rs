//! Finds the node's ports that the host's firewall closes, and opens them with the user's consent.

use std::{net::Ipv4Addr, path::Path};

use smr_cli_runtime::outcome::block_on;
use smr_config::{Config, DEFAULT_PATH, NodePort, PortUse};
use smr_host_net::{ClosedPort, Firewall};
use smr_mesh::{HostPort, Transport};

use crate::{
    Installer, Result, cannot_write, command, describe, listen,
    node::{self, Node},
    node_config,
    protocol::{Code, Failure},
    report::Report,
};

fn host_port(port: &NodePort) -> HostPort {
    let transport = if port.purpose == PortUse::Overlay { Transport::Udp } else { Transport::Tcp };
    HostPort { transport, number: port.number }
}

/// Returns the closed ones of the node's ports. Another program that has port 80 may rely on the
/// firewall, so such a port is not the node's.
fn closed_ports(config: &Config, node: &Node) -> Vec<ClosedPort> {
    let find = |ports: &[HostPort]| {
        let tag = &config.overlay.interface;
        let closed = block_on(async { Ok(smr_host_net::closed_ports(tag, ports).await.ok()) });
        closed.ok().flatten().unwrap_or_default()
    };
    let (for_routes, for_cluster): (Vec<_>, Vec<_>) =
        config.node_ports().into_iter().partition(|port| port.purpose.is_for_routes());

    let mut closed = find(&for_routes.iter().map(host_port).collect::<Vec<_>>());
    closed.retain(|ClosedPort { port, .. }| {
        listen::bind_tcp((Ipv4Addr::UNSPECIFIED, port.number).into()).is_ok()
            || node.serves_routes_on(*port)
    });
    [find(&for_cluster.iter().map(host_port).collect::<Vec<_>>()), closed].concat()
}

/// Returns the commands that open the node's ports for good.
pub(crate) fn commands(config: &Config, node: &Node) -> Vec<String> {
    let mut closed = closed_ports(config, node);
    let is_opening = config.node.opens_firewall && !node::awaits_restart();
    closed.retain(|it| !(is_opening && it.firewall == Firewall::Rules));
    distinct_commands(&closed)
}

fn distinct_commands(closed: &[ClosedPort]) -> Vec<String> {
    let mut commands = Vec::new();
    for command in closed.iter().filter_map(ClosedPort::command) {
        if !commands.contains(&command) {
            commands.push(command);
        }
    }
    commands
}

/// Opens the ports in ufw and firewalld, and returns whether other rules close any.
pub(crate) fn open_managed(config: &Config, node: &Node, report: &mut Report) -> Result<bool> {
    let (in_rules, managed): (Vec<_>, Vec<_>) =
        closed_ports(config, node).into_iter().partition(|it| it.firewall == Firewall::Rules);

    for line in distinct_commands(&managed) {
        report.change(&format!("opening the firewall: {line}"));
        command::run(&["sh", "-c", &line])?;
    }
    Ok(!in_rules.is_empty())
}

/// Sets `node.open_firewall`, with which the node opens its ports after every boot and reload.
pub(crate) fn record_consent(
    node: &Node,
    installer: &dyn Installer,
    report: &mut Report,
) -> Result {
    if node.config.node.opens_firewall {
        return Ok(());
    }

    // An installed program that is older would refuse to start with a key that it does not know.
    let program = node::program().display().to_string();
    let keys = command::run(&[&program, "config", "init", "-"]);
    if keys.is_ok_and(|keys| !keys.contains("open_firewall")) {
        let message = format!("`{program}` is too old to keep its ports open in the firewall");
        return Err(Failure::new(Code::Unsupported, message, "run `smrctl upgrade` first"));
    }

    let text = node_config::with_open_firewall(node)?;
    report.change(&format!("setting `node.open_firewall` in {DEFAULT_PATH}"));
    node::request_restart()?;
    let path = Path::new(DEFAULT_PATH);
    installer.replace_config(path, &text).map_err(|err| cannot_write(path, err))
}

/// Opens the ports that a join needs, until the node takes over. One that runs with the consent has its own rules.
pub(crate) fn open_until_start(config: &Config, report: &mut Report) -> Result {
    if node::is_started() && !node::awaits_restart() {
        return Ok(());
    }

    let for_cluster = config.node_ports().into_iter().filter(|it| !it.purpose.is_for_routes());
    let ports: Vec<HostPort> = for_cluster.map(|port| host_port(&port)).collect();
    let failed = |err: &dyn std::error::Error| Failure::new(Code::Other, describe(err), "");
    let opened =
        block_on(async { Ok(smr_host_net::open_ports(&config.overlay.interface, &ports).await) });

    for change in opened.map_err(|err| failed(&err))?.map_err(|err| failed(&err))? {
        report.change(&format!("opening the firewall: {change}"));
    }
    Ok(())
}
