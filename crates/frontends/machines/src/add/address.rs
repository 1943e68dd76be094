//! Chooses a host's node address, based on the results of probes by cluster members.

use std::net::IpAddr;

use smr_cli_runtime::error::Error;
use smr_wire::{ReachOutcome, ReachResponse};

use crate::ssh::printable;

/// The most addresses that one request may probe.
const MAX_CANDIDATES: usize = 16;

const BEHIND_NAT: &str = "behind a home router, forward those ports, or add the host with `--role worker`, which needs none";

/// Orders a host's addresses by preference. Those of the same kind as a member's address (IPv4 or
/// IPv6, private or public) come first, so that a cluster on a private network stays on it. Within
/// each group, the addresses that `ssh` connects to come first.
pub(super) fn candidates(ssh: &[IpAddr], interfaces: &[IpAddr], members: &[IpAddr]) -> Vec<IpAddr> {
    let mut all = Vec::new();
    for address in ssh.iter().chain(interfaces) {
        if is_usable(*address) && !all.contains(address) {
            all.push(*address);
        }
    }
    let kind = |address: &IpAddr| (address.is_ipv4(), is_private(*address));
    let (mut first, rest): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|address| members.iter().any(|it| kind(it) == kind(address)));
    first.extend(rest);
    first.truncate(MAX_CANDIDATES);
    first
}

/// Returns whether an address is usable as a node address.
pub(super) fn is_usable(address: IpAddr) -> bool {
    let is_local = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

fn is_private(address: IpAddr) -> bool {
    match address {
        // 100.64.0.0/10 is the range for carrier-grade NAT, which Tailscale also uses.
        IpAddr::V4(v4) => v4.is_private() || v4.to_bits() >> 22 == 0x6440_0000 >> 22,
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Returns the first address at which every probing member got an answer on every TCP port.
pub(super) fn choose(candidates: &[IpAddr], probes: &[ReachResponse]) -> Option<IpAddr> {
    candidates.iter().copied().find(|address| {
        probes.iter().all(|probe| {
            let mut tcp =
                probe.results.iter().filter(|it| it.address == *address && !it.udp).peekable();
            tcp.peek().is_some() && tcp.all(|it| it.outcome == ReachOutcome::Answered)
        })
    })
}

/// Returns a warning if a member's UDP probe got no answer. This is not an error, because other
/// nodes can relay the overlay traffic.
pub(super) fn udp_warning(address: IpAddr, probes: &[ReachResponse]) -> Option<String> {
    probes.iter().find_map(|probe| {
        let mut udp = probe.results.iter().filter(|it| it.address == address && it.udp);
        let closed = udp.find(|it| it.outcome != ReachOutcome::Answered)?;
        Some(format!(
            "warning: `{}` got no answer on UDP port {}; open it, or traffic between containers has to be relayed",
            probe.node, closed.port
        ))
    })
}

/// Returns the error for a host that is unreachable at all of its addresses. `firewall` lists the
/// commands that open the ports in the host's own firewall.
pub(super) fn ports_closed(name: &str, probes: &[ReachResponse], firewall: &[String]) -> Error {
    let mut lines = Vec::new();
    for probe in probes {
        for result in probe.results.iter().filter(|it| !it.udp) {
            let outcome = match result.outcome {
                ReachOutcome::Answered => continue,
                ReachOutcome::Other => "another host or program answers",
                ReachOutcome::Refused => "refused",
                ReachOutcome::Unreachable => "unreachable",
                ReachOutcome::Silent => "no answer",
            };
            let target = std::net::SocketAddr::new(result.address, result.port);
            lines.push(printable(&format!("{target} from {}: {outcome}", probe.node)));
        }
    }
    let message = format!("the cluster cannot reach `{name}`, so it has not joined");
    Error::Machine {
        message,
        lines,
        hint: Some(format!("{}\n{BEHIND_NAT}", firewall_hint(firewall))),
    }
}

pub(super) fn firewall_hint(commands: &[String]) -> String {
    if commands.is_empty() {
        return "open 1443 and 9212 (TCP) and 51820 (UDP) in the provider's firewall, and 80 and 443 (TCP) for routes, or \
            specify another address with `--address IP`; then run the same command again"
            .to_owned();
    }
    let intro = "the host's firewall closes the node's ports; repeat the command with `--fix`, or after running this there:";
    with_commands(intro, commands)
}

/// Appends the commands that a host has reported, each on a line.
pub(super) fn with_commands(intro: &str, commands: &[String]) -> String {
    let mut hint = intro.to_owned();
    for command in commands.iter().take(20) {
        hint += &format!("\n  {}", printable(command));
    }
    hint
}

#[cfg(test)]
mod tests {
    use smr_wire::{ReachOutcome::*, ReachResult};

    use super::*;

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split(' ').map(|it| it.parse().unwrap()).collect()
    }

    fn probe(node: &str, outcomes: &[(&str, [ReachOutcome; 3])]) -> ReachResponse {
        let mut results = Vec::new();
        for (address, outcomes) in outcomes {
            for (port, outcome) in [1443, 9212, 51820].into_iter().zip(*outcomes) {
                results.push(ReachResult {
                    address: ips(address)[0],
                    port,
                    udp: port == 51820,
                    outcome,
                });
            }
        }
        ReachResponse { node: node.into(), results }
    }

    #[test]
    fn addresses_like_those_of_the_members_come_first() {
        let order = |members| {
            candidates(
                &ips("127.0.0.1 192.0.2.7"),
                &ips("10.0.0.7 192.0.2.7 2001:db8::7"),
                &ips(members),
            )
        };
        assert_eq!(order("10.0.0.1"), ips("10.0.0.7 192.0.2.7 2001:db8::7"));
        assert_eq!(order("100.127.0.1")[0], ips("10.0.0.7")[0]);
        assert_eq!(order("198.51.100.1"), ips("192.0.2.7 10.0.0.7 2001:db8::7"));
        assert_eq!(order("2001:db8::1"), ips("2001:db8::7 192.0.2.7 10.0.0.7"));
    }

    #[test]
    fn every_member_must_get_an_answer_on_both_tcp_ports() {
        let both = ips("10.0.0.7 192.0.2.7");
        let a = probe("a", &[("10.0.0.7", [Answered; 3]), ("192.0.2.7", [Answered; 3])]);
        let b = probe(
            "b",
            &[
                ("10.0.0.7", [Answered, Other, Answered]),
                ("192.0.2.7", [Answered, Answered, Silent]),
            ],
        );
        let probes = [a, b];
        assert_eq!(choose(&both, &probes[..1]), Some(both[0]));
        assert_eq!(choose(&both, &probes), Some(both[1]));
        assert_eq!(choose(&both, &[probe("c", &[])]), None);
        assert_eq!(udp_warning(both[0], &probes), None);
        assert!(
            udp_warning(both[1], &probes).unwrap().contains("`b` got no answer on UDP port 51820")
        );
    }

    #[test]
    fn a_closed_port_is_blamed_on_the_host_or_on_the_provider() {
        let probes = [probe("a", &[("192.0.2.7", [Answered, Silent, Silent])])];
        let head = "error: the cluster cannot reach `n`, so it has not joined\n  192.0.2.7:9212 from a: no answer\n";
        assert_eq!(
            ports_closed("n", &probes, &[]).report(),
            format!(
                "{head}hint: open 1443 and 9212 (TCP) and 51820 (UDP) in the provider's firewall, and 80 and 443 (TCP) \
                 for routes, or specify another address with `--address IP`; then run the same command again\n{BEHIND_NAT}\n"
            )
        );
        assert_eq!(
            ports_closed("n", &probes, &["ufw allow 9212/tcp".into()]).report(),
            format!(
                "{head}hint: the host's firewall closes the node's ports; repeat the command with `--fix`, or after \
                 running this there:\n  \
                 ufw allow 9212/tcp\n{BEHIND_NAT}\n"
            )
        );
    }
}
