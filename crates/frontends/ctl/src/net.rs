//! `net`: the container network.

mod change;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{NetCommand, Output},
    error::exit,
    output::{CellColour, Table, age},
    settings::Settings,
};
use smr_wire::{
    NetworkPeer, NetworkPort, NetworkService, NetworkStatus, NetworkSubnet, PortServer,
};

use super::{DONE, Outcome};

/// The backend name that marks a subnet of virtual addresses.
const SERVICES_BACKEND: &str = "smr-services";

/// Runs a `net` subcommand.
pub(crate) async fn run(settings: &Settings, command: NetCommand) -> Outcome {
    match command {
        NetCommand::Status(output) => status(settings, output.output).await,
        NetCommand::Peers(output) => peers(settings, output.output).await,
        NetCommand::RotateKey(args) => change::rotate_key(settings, args).await,
        NetCommand::Set(args) => change::set(settings, args).await,
        NetCommand::Trace(args) => trace(settings, &args.host, args.output.output).await,
    }
}

async fn status(settings: &Settings, output: Output) -> Outcome {
    let status = settings.client()?.network().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&status)?,
        Output::Yaml => printer.yaml(&status)?,
        Output::Name => printer.line(&status.subnet)?,
        Output::Table | Output::Wide => {
            printer.lines(summary(&status))?;
            if !status.leases.is_empty() {
                printer.line("")?;
                printer.table(&lease_table(&status))?;
            }
            if !status.networks.is_empty() {
                printer.line("")?;
                printer.table(&network_table(&status.networks))?;
            }
            if !status.ports.is_empty() {
                printer.line("")?;
                printer.table(&port_table(&status.ports))?;
            }
            if output == Output::Wide && !status.services.is_empty() {
                printer.line("")?;
                printer.table(&service_table(&status.services))?;
            }
            for problem in &status.problems {
                printer.note(format_args!("warning: {problem}"));
            }
        }
    }
    Ok(DONE)
}

fn summary(status: &NetworkStatus) -> Vec<String> {
    let dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let list = |items: &[String]| dash(&items.join(", "));
    let overlay = match (status.enabled, status.carries, status.backend.as_str()) {
        (false, _, _) => "off".to_owned(),
        (true, false, backend) => format!("{backend}, not forwarding packets"),
        (true, true, "none") => "host-gw, NOT ENCRYPTED".to_owned(),
        (true, true, "vxlan") => "vxlan, NOT ENCRYPTED".to_owned(),
        (true, true, backend) => backend.to_owned(),
    };
    let mtu = if status.mtu == 0 { "-".to_owned() } else { status.mtu.to_string() };
    let mut lines = vec![
        format!("node:      {}", status.node),
        format!("overlay:   {overlay}, {} (MTU {mtu})", status.cidr),
        format!(
            "subnet:    {} on {}, gateway {}",
            dash(&status.subnet),
            status.bridge,
            dash(&status.gateway)
        ),
        match status.port {
            0 => format!("reached:   {}", dash(&status.public_address)),
            port => format!("reached:   {} port {port}", dash(&status.public_address)),
        },
        format!("key:       {}{}", dash(&status.public_key), key_age(status, Timestamp::now())),
        format!(
            "resolver:  {}",
            status.dns.as_ref().map_or("off".to_owned(), |dns| list(&dns.listening))
        ),
        format!(
            "upstreams: {}",
            status.dns.as_ref().map_or("-".to_owned(), |dns| list(&dns.upstreams))
        ),
        format!("etcd:      {}", list(&status.etcd)),
    ];
    if !status.services.is_empty() {
        let active = status.services.iter().filter(|it| it.active).count();
        let count = status.services.len();
        lines.push(format!("services:  {count} virtual IPs, {active} in use on this node"));
    }
    lines
}

/// Describes the age of the WireGuard key and its next rotation.
fn key_age(status: &NetworkStatus, now: Timestamp) -> String {
    let Some(created_at) = status.key_made else { return String::new() };
    let next = match (status.key_change.as_str(), status.key_due) {
        ("", Some(due)) if due > now => format!(", next rotation in {}", age(now, due)),
        ("", Some(_)) => ", rotation is due".to_owned(),
        ("", None) => String::new(),
        (change, _) => format!("; {change}"),
    };
    format!(" ({} old{next})", age(created_at, now))
}

fn lease_table(status: &NetworkStatus) -> Table {
    let mut table = Table::new(["SUBNET", "NODE", "ID", "ADDRESS", "BACKEND", "NETWORK"]);
    for lease in &status.leases {
        if lease.backend == SERVICES_BACKEND {
            let text = ["-", "-", "-", "-", "(virtual addresses)"].map(str::to_owned);
            table.plain_row(std::iter::once(lease.subnet.clone()).chain(text));
            continue;
        }
        table.plain_row([
            lease.subnet.clone(),
            if lease.name.is_empty() { "(external)".to_owned() } else { lease.name.clone() },
            lease.node.map_or_else(|| "-".to_owned(), |id| id.to_string()),
            lease.public_address.clone(),
            lease.backend.clone(),
            if lease.network.is_empty() { "(all)".to_owned() } else { lease.network.clone() },
        ]);
    }
    table
}

fn port_table(ports: &[NetworkPort]) -> Table {
    let mut table = Table::new(["PORT", "LEADS TO", "READY", "SERVED HERE BY"]);
    for port in ports {
        let server = match port.served_by {
            PortServer::Kernel => "kernel rules",
            PortServer::Relay => "relay",
            PortServer::Proxy => "HTTP proxy",
            PortServer::Container => "a local container with `mode: host`",
            PortServer::Nothing => "nothing",
        };
        table.plain_row([
            port.port.clone(),
            if port.object.is_empty() { "(routes)".to_owned() } else { port.object.clone() },
            port.ready.map_or_else(|| "-".to_owned(), |ready| ready.to_string()),
            server.to_owned(),
        ]);
    }
    table
}

fn service_table(services: &[NetworkService]) -> Table {
    let mut table = Table::new(["SERVICE", "NETWORK", "ADDRESS", "IN USE HERE"]);
    for service in services {
        table.plain_row([
            service.object.clone(),
            service.network.clone(),
            service.address.clone(),
            if service.active { "yes" } else { "no" }.to_owned(),
        ]);
    }
    table
}

fn network_table(networks: &[NetworkSubnet]) -> Table {
    let mut table = Table::new(["NETWORK", "SUBNET HERE", "BRIDGE", "MTU", "NODES", "OBJECT"]);
    for network in networks {
        let dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        table.plain_row([
            network.network.clone(),
            dash(&network.subnet),
            dash(&network.bridge),
            if network.mtu == 0 { "-".to_owned() } else { network.mtu.to_string() },
            network.nodes.to_string(),
            dash(&network.object),
        ]);
    }
    table
}

async fn peers(settings: &Settings, output: Output) -> Outcome {
    let status = settings.client()?.network().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&status.peers)?,
        Output::Yaml => printer.yaml(&status.peers)?,
        Output::Name => printer.lines(status.peers.iter().map(|peer| &peer.name))?,
        Output::Table | Output::Wide => {
            let wide = output == Output::Wide;
            printer.table(&peer_table(
                &status.peers,
                wide,
                printer.is_terminal(),
                Timestamp::now(),
            ))?;
        }
    }
    Ok(DONE)
}

fn peer_table(peers: &[NetworkPeer], wide: bool, is_terminal: bool, now: Timestamp) -> Table {
    let mut header =
        vec!["PEER", "STATE", "ENDPOINT", "HANDSHAKE", "RECEIVED", "SENT", "LOSS", "NETWORKS"];
    // Scripts rely on the columns in a pipe.
    let shows_round_trip = wide || is_terminal;
    header.extend(shows_round_trip.then_some("ROUND TRIP"));
    header.extend(wide.then_some("KEY"));

    let mut table = Table::new(header);
    for peer in peers {
        let state = match peer.alive {
            Some(true) => ("up".to_owned(), CellColour::Good),
            Some(false) => ("silent".to_owned(), CellColour::Bad),
            None => ("-".to_owned(), CellColour::Plain),
        };
        let plain = |text: String| (text, CellColour::Plain);
        let mut cells = vec![
            plain(if peer.name.is_empty() { "(external)".to_owned() } else { peer.name.clone() }),
            state,
            plain(peer.endpoint.clone()),
            plain(peer.latest_handshake.map_or_else(|| "-".to_owned(), |at| age(at, now))),
            plain(format_bytes(peer.rx_bytes)),
            plain(format_bytes(peer.tx_bytes)),
            plain(format!("{:.1} %", peer.loss_percent)),
            plain(peer.allowed_ips.join(",")),
        ];
        if shows_round_trip {
            let trip = |micros: u64| format!("{:.1} ms", micros as f64 / 1000.0);
            cells.push(plain(peer.round_trip_micros.map_or_else(|| "-".to_owned(), trip)));
        }
        cells.extend(wide.then(|| plain(peer.public_key.clone())));
        table.row(cells);
    }
    table
}

/// Formats a human-readable size with one decimal.
pub(super) fn format_bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

async fn trace(settings: &Settings, host: &str, output: Output) -> Outcome {
    let trace = settings.client()?.trace(host).await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&trace)?,
        Output::Yaml => printer.yaml(&trace)?,
        Output::Name => printer.lines(&trace.addresses)?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["STEP", "", "WHAT IS KNOWN"]);
            for step in &trace.steps {
                let status = match step.ok {
                    true => ("ok".to_owned(), CellColour::Good),
                    false => ("ends here".to_owned(), CellColour::Bad),
                };
                table.row([
                    (step.what.clone(), CellColour::Plain),
                    status,
                    (step.detail.clone(), CellColour::Plain),
                ]);
            }
            printer.table(&table)?;
            table.truncated("WHAT IS KNOWN").into_iter().for_each(|line| printer.note(line));
        }
    }
    Ok(if trace.steps.iter().all(|step| step.ok) { DONE } else { exit::REFUSED })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_the_key_is_shown() {
        let now = Timestamp::from_second(10_000_000).unwrap();
        let mut status = NetworkStatus::default();
        assert_eq!(key_age(&status, now), "");
        let days = |count: i64| now.checked_add(jiff::SignedDuration::from_hours(24 * count));
        status.key_made = days(-3).ok();
        assert_eq!(key_age(&status, now), " (3d old)");
        status.key_due = days(27).ok();
        assert_eq!(key_age(&status, now), " (3d old, next rotation in 27d)");
        status.key_change = "the new key has been announced".to_owned();
        assert_eq!(key_age(&status, now), " (3d old; the new key has been announced)");
    }

    #[test]
    fn sizes_are_short() {
        assert_eq!(format_bytes(0), "0 B");
        assert_eq!(format_bytes(1536), "1.5 KiB");
        assert_eq!(format_bytes(3 << 30), "3.0 GiB");
    }

    #[test]
    fn isolated_networks_are_shown_with_the_subnet_of_this_node() {
        let here = NetworkSubnet {
            network: "back".to_owned(),
            object: "network/shop/back".to_owned(),
            subnet: "10.10.130.0/24".to_owned(),
            bridge: "smr0-back".to_owned(),
            mtu: 1420,
            nodes: 2,
            ..NetworkSubnet::default()
        };
        let idle = NetworkSubnet { network: "idle".to_owned(), ..NetworkSubnet::default() };
        let text = network_table(&[here, idle]).render(false);
        assert!(text.contains("10.10.130.0/24") && text.contains("smr0-back"), "{text}");
        let last = text.lines().last().unwrap();
        assert!(last.starts_with("idle") && last.contains('-'), "{text}");
    }

    #[test]
    fn peers_and_missing_links_are_shown() {
        let peer = NetworkPeer {
            node: Some(2),
            name: "n2".to_owned(),
            endpoint: "192.0.2.2:51820".to_owned(),
            allowed_ips: vec!["10.10.2.0/24".to_owned()],
            alive: Some(false),
            ..NetworkPeer::default()
        };
        let text = peer_table(&[peer], false, false, Timestamp::UNIX_EPOCH).render(false);
        assert!(text.contains("silent") && text.contains("10.10.2.0/24"), "{text}");
        let status = NetworkStatus {
            enabled: true,
            backend: "wireguard".into(),
            ..NetworkStatus::default()
        };
        assert!(summary(&status)[1].contains("not forwarding packets"));
        let open = NetworkStatus { carries: true, backend: "vxlan".into(), ..status.clone() };
        assert!(summary(&open)[1].contains("vxlan, NOT ENCRYPTED"));
        let closed = NetworkStatus { carries: true, ..status };
        assert!(!summary(&closed)[1].contains("ENCRYPTED"));
    }
}
