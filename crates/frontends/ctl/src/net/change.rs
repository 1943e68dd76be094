//! `net rotate-key` and `net set`: rotate node keys and change the network range.

use std::{
    io::{self, IsTerminal as _},
    time::{Duration, Instant},
};

use smr_cli_runtime::{
    args::{NetRotateKeyArgs, NetSetArgs},
    error::Error,
    prompt,
    settings::Settings,
};
use smr_client::Client;
use smr_wire::{
    KeyRotation, KeyRotationRequest, NetworkChange, NetworkChanged, NetworkRange, NetworkStatus,
};

use super::super::{DONE, Outcome, with_progress_note};

/// Maximum time to wait for the nodes to move to a new range.
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `net rotate-key`.
pub(super) async fn rotate_key(settings: &Settings, args: NetRotateKeyArgs) -> Outcome {
    let client = settings.client()?;
    let request = KeyRotationRequest { nodes: args.nodes, all: args.all };
    let rotation = client.rotate_keys(&request);
    let rotation = with_progress_note(settings, "requesting key rotation", rotation).await?;
    settings.printer.lines(rotation_lines(&rotation))?;
    if !rotation.nodes.is_empty() {
        settings.printer.note("note: `smrctl net status` shows a node's progress");
    }
    Ok(DONE)
}

fn rotation_lines(rotation: &KeyRotation) -> Vec<String> {
    let rotating =
        rotation.nodes.iter().map(|name| format!("node {name} is rotating its WireGuard key"));
    let deferred = rotation.down.iter().map(|name| {
        format!("node {name} is down and will rotate its WireGuard key when it is back")
    });
    rotating.chain(deferred).collect()
}

/// Runs `net set`.
pub(super) async fn set(settings: &Settings, args: NetSetArgs) -> Outcome {
    let client = settings.client()?;
    let to = NetworkRange { cidr: args.cidr, subnet_len: args.subnet_len };
    let mut change = NetworkChange { to, dry_run: true };
    let printer = settings.printer;
    let preview = client.change_network(&change);
    let preview = with_progress_note(settings, "checking the nodes for conflicts", preview).await?;
    if !preview.refusals.is_empty() {
        let network = preview.from.cidr;
        return Err(Error::NetworkRangeInUse { network, reasons: preview.refusals });
    }
    printer.lines(summary(&preview))?;
    for warning in &preview.warnings {
        printer.note(format_args!("warning: {warning}"));
    }
    if args.dry_run {
        printer.note("nothing was changed");
        return Ok(DONE);
    }
    if !args.yes {
        confirm(settings, &preview)?;
    }
    change.dry_run = false;
    let changed = client.change_network(&change);
    let changed = with_progress_note(settings, "changing the network", changed).await?;
    printer.line(format_args!("the network is {} now", range(&changed.to)))?;
    wait_for_subnets(settings, &client, &changed).await
}

fn range(range: &NetworkRange) -> String {
    match range.subnet_len {
        Some(len) => format!("{} in subnets of /{len}", range.cidr),
        None => range.cidr.clone(),
    }
}

fn summary(preview: &NetworkChanged) -> Vec<String> {
    let moves = match preview.moves.as_slice() {
        [] => "no node gets a new subnet".to_owned(),
        moves => format!("nodes that get a new subnet: {}", moves.join(", ")),
    };
    vec![
        format!("the network changes from {} to {}", range(&preview.from), range(&preview.to)),
        moves,
    ]
}

fn confirm(settings: &Settings, preview: &NetworkChanged) -> Result<(), Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::usage(
            format!("the network was not changed from `{}`", preview.from.cidr),
            "add `--yes` to change it without confirmation",
        ));
    }
    prompt::confirm(settings.printer, "Change the network of the whole cluster?")
}

/// Waits for the nodes' new subnets and prints them.
async fn wait_for_subnets(
    settings: &Settings,
    client: &Client,
    changed: &NetworkChanged,
) -> Outcome {
    let started = Instant::now();
    let printer = settings.printer;
    loop {
        let status = client.network().await?;
        let (done, missing) = move_progress(&status, changed);
        if missing.is_empty() || started.elapsed() >= MOVE_TIMEOUT {
            printer.lines(done)?;
            if !missing.is_empty() {
                printer.note(format_args!(
                    "warning: no subnet in the new range yet on: {}; run `smrctl net status` there for the reason",
                    missing.join(", ")
                ));
            }
            return Ok(DONE);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a line for each node that has its new subnet, and the names of those that do not yet.
fn move_progress(status: &NetworkStatus, changed: &NetworkChanged) -> (Vec<String>, Vec<String>) {
    let (mut done, mut missing) = (Vec::new(), Vec::new());
    for name in &changed.moves {
        let subnet = status
            .leases
            .iter()
            .filter(|lease| lease.name == *name && lease.network.is_empty())
            .find(|lease| is_in_range(&lease.subnet, &changed.to));
        match subnet {
            Some(lease) => done.push(format!("node {name} has {}", lease.subnet)),
            None => missing.push(name.clone()),
        }
    }
    (done, missing)
}

/// Returns whether a subnet belongs to the range.
fn is_in_range(subnet: &str, range: &NetworkRange) -> bool {
    let read = |text: &str| {
        let (address, len) = text.split_once('/')?;
        let address: std::net::Ipv4Addr = address.parse().ok()?;
        Some((u32::from(address), len.parse::<u8>().ok()?))
    };
    let (Some((address, len)), Some((network, prefix))) = (read(subnet), read(&range.cidr)) else {
        return false;
    };
    let mask = u32::MAX.checked_shl(u32::from(32 - prefix.min(32))).unwrap_or(0);
    address & mask == network & mask && range.subnet_len.is_none_or(|wanted| wanted == len)
}

#[cfg(test)]
mod tests {
    use smr_wire::NetworkLease;

    use super::*;

    fn changed() -> NetworkChanged {
        let range = |cidr: &str, len| NetworkRange { cidr: cidr.into(), subnet_len: Some(len) };
        NetworkChanged {
            from: range("10.10.0.0/16", 24),
            to: range("10.20.0.0/16", 25),
            moves: vec!["n1".into(), "n2".into()],
            ..NetworkChanged::default()
        }
    }

    #[test]
    fn a_change_is_summarized() {
        assert_eq!(
            summary(&changed()),
            [
                "the network changes from 10.10.0.0/16 in subnets of /24 to 10.20.0.0/16 in subnets of /25",
                "nodes that get a new subnet: n1, n2"
            ]
        );
        let none = NetworkChanged { moves: Vec::new(), ..changed() };
        assert_eq!(summary(&none)[1], "no node gets a new subnet");
    }

    #[test]
    fn nodes_have_moved_when_their_subnets_are_of_the_new_range() {
        let lease = |name: &str, subnet: &str| NetworkLease {
            name: name.into(),
            subnet: subnet.into(),
            ..NetworkLease::default()
        };
        let leases = vec![
            lease("n1", "10.20.1.0/25"),
            lease("n2", "10.10.2.0/24"),
            NetworkLease { network: "back".into(), ..lease("n2", "10.20.3.0/25") },
        ];
        let status = NetworkStatus { leases, ..NetworkStatus::default() };
        let (there, missing) = move_progress(&status, &changed());
        assert_eq!(there, ["node n1 has 10.20.1.0/25"]);
        assert_eq!(missing, ["n2"]);
        assert!(!is_in_range("10.20.1.0/24", &changed().to) && !is_in_range("?", &changed().to));
    }

    #[test]
    fn rotating_and_down_nodes_are_listed() {
        let asked = KeyRotation { nodes: vec!["n1".into()], down: vec!["n3".into()] };
        assert_eq!(
            rotation_lines(&asked),
            [
                "node n1 is rotating its WireGuard key",
                "node n3 is down and will rotate its WireGuard key when it is back"
            ]
        );
    }
}
