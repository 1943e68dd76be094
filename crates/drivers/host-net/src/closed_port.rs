//! Detects host firewalls that block a port of this process.
//!
//! An accept in our own table would not help, because a packet must pass every chain on the hook.
//! This module changes nothing: it reports the likely chain and the command that opens the port.

use smr_mesh::{HostPort, Transport};

use crate::{
    HostError,
    firewall::nft_error,
    legacy,
    netlink::Netlink,
    nft::{self, Family, RuleInfo},
};

/// The netfilter hook number for packets to the host itself.
const INPUT_HOOK: u32 = 1;

/// A chain that denies the port, by a rule for it or by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPort {
    /// The chain, like `inet filter input` or `iptables INPUT`.
    pub chain: String,
    /// The command that opens the port, for the operator.
    pub command: String,
}

/// Returns the chains that probably block this port. Replies to the host's own UDP packets may still
/// pass, so report a UDP port only when no traffic arrives.
pub async fn closed_port(port: HostPort) -> Result<Vec<ClosedPort>, HostError> {
    let mut closed = closed_in_nft(port)?;
    if let Some(program) = legacy::filter_program().await
        && is_closed_in_iptables(&legacy::input_rules(program).await?, port)
    {
        let chain = format!("{program} INPUT");
        closed.push(ClosedPort { chain, command: iptables_command(program, port) });
    }
    Ok(closed)
}

fn protocol(port: HostPort) -> &'static str {
    if port.transport == Transport::Tcp { "tcp" } else { "udp" }
}

fn iptables_command(program: &str, port: HostPort) -> String {
    format!("{program} -I INPUT -p {} --dport {} -j ACCEPT", protocol(port), port.number)
}

fn closed_in_nft(port: HostPort) -> Result<Vec<ClosedPort>, HostError> {
    let list_error = |source| nft_error("list firewall rules", source);
    let mut socket =
        Netlink::netfilter().map_err(|source| HostError::Open { family: "netfilter", source })?;
    let mut closed = Vec::new();
    for (family, name) in [(Family::Inet, "inet"), (Family::V4, "ip")] {
        let chains = nft::chains(&mut socket, family).map_err(list_error)?;
        let is_input = |hook: Option<(u32, i32)>| hook.is_some_and(|(hook, _)| hook == INPUT_HOOK);
        for chain in chains.iter().filter(|chain| is_input(chain.hook)) {
            let mut rules =
                nft::rules(&mut socket, family, &chain.table, None).map_err(list_error)?;
            for rule in &mut rules {
                let Some(set) = rule.ports.set.take() else { continue };
                let members =
                    nft::members(&mut socket, family, &chain.table, &set).map_err(list_error)?;
                let ports = members
                    .iter()
                    .filter_map(|key| key.first_chunk().copied().map(u16::from_be_bytes));
                // A set with ranges starts at 0. They are not inspected: assume all ports.
                for port in ports {
                    rule.ports.ranges.push(if port == 0 { 0..=u16::MAX } else { port..=port });
                    rule.ports.has_other_conditions |= port == 0;
                }
            }
            if is_closed(&rules, &chain.name, chain.drops, port) {
                let has_ufw = chains.iter().any(|it| it.name.starts_with("ufw-"));
                closed.push(ClosedPort {
                    chain: format!("{name} {} {}", chain.table, chain.name),
                    command: open_port_command(name, &chain.table, &chain.name, has_ufw, port),
                });
            }
        }
    }
    Ok(closed)
}

/// Returns whether a chain denies the port to everybody: by a rule that comes before any that may
/// accept it, or by default while no rule in its table accepts it.
fn is_closed(rules: &[RuleInfo], chain: &str, drops: bool, port: HostPort) -> bool {
    let names_port = |rule: &RuleInfo| {
        rule.ports.allows_transport(port.transport)
            && rule.ports.ranges.iter().any(|range| range.contains(&port.number))
    };
    let opens = |rule: &RuleInfo| rule.accepts && names_port(rule);
    let closes =
        |rule: &RuleInfo| rule.denies && names_port(rule) && !rule.ports.has_other_conditions;

    match first_verdict(rules, chain, &|rule| opens(rule) || closes(rule)) {
        Some(rule) if closes(rule) => true,
        verdict => verdict.map_or(drops, |rule| rule.denies) && !rules.iter().any(opens),
    }
}

/// Returns the first rule that `decides`, or that accepts or denies every packet, in a chain and in
/// those that it always jumps to, as with NixOS and ufw. The kernel rejects loops of jumps.
fn first_verdict<'a>(
    rules: &'a [RuleInfo],
    chain: &str,
    decides: &dyn Fn(&RuleInfo) -> bool,
) -> Option<&'a RuleInfo> {
    rules.iter().filter(|rule| rule.chain == chain).find_map(|rule| match &rule.always_enters {
        Some(next) => first_verdict(rules, next, decides),
        None => {
            let decides_all = rule.unconditional && (rule.denies || rule.accepts);
            (decides_all || decides(rule)).then_some(rule)
        }
    })
}

fn open_port_command(
    family: &str,
    table: &str,
    chain: &str,
    has_ufw: bool,
    port: HostPort,
) -> String {
    match (family, table, chain) {
        (_, "firewalld", _) => {
            format!("firewall-cmd --permanent --add-port={port} && firewall-cmd --reload")
        }
        ("ip", "filter", "INPUT") if has_ufw => format!("ufw allow {port}"),
        ("ip", "filter", "INPUT") => iptables_command("iptables", port),
        _ => format!(
            "nft insert rule {family} {table} {chain} {} dport {} accept",
            protocol(port),
            port.number
        ),
    }
}

/// Like `is_closed`, for the output of `iptables -S INPUT`.
fn is_closed_in_iptables(rules: &[Vec<String>], port: HostPort) -> bool {
    let option_value = |rule: &[String], option: &str| {
        rule.windows(2).find(|words| words[0] == option).map(|words| words[1].clone())
    };
    let names_port = |rule: &Vec<String>| {
        let ports = option_value(rule, "--dport").or_else(|| option_value(rule, "--dports"));
        let contains = |ports: &str| {
            ports.split(',').any(|part| {
                let (first, last) = part.split_once(':').unwrap_or((part, part));
                let number = |text: &str| text.parse::<u16>().ok();
                number(first).zip(number(last)).is_some_and(|(a, b)| (a..=b).contains(&port.number))
            })
        };
        option_value(rule, "-p").is_none_or(|name| name == protocol(port) || name == "all")
            && ports.as_deref().is_some_and(contains)
    };
    let opens = |rule: &Vec<String>| {
        option_value(rule, "-j").as_deref() == Some("ACCEPT") && names_port(rule)
    };
    let closes = |rule: &Vec<String>| {
        const HARMLESS: [&str; 8] =
            ["-A", "-p", "-m", "--dport", "--dports", "-j", "--reject-with", "--comment"];
        let is_condition =
            |word: &String| word.starts_with(['-', '!']) && !HARMLESS.contains(&word.as_str());

        matches!(option_value(rule, "-j").as_deref(), Some("DROP" | "REJECT"))
            && names_port(rule)
            && !rule.iter().any(is_condition)
    };
    if rules.iter().find(|rule| opens(rule) || closes(rule)).is_some_and(closes) {
        return true;
    }

    let policy = rules.iter().find(|rule| rule.first().is_some_and(|word| word == "-P"));
    let terminal_denies = rules.iter().find_map(|rule| match rule.as_slice() {
        [command, _, jump, verdict, ..] if command == "-A" && jump == "-j" => {
            match verdict.as_str() {
                "DROP" | "REJECT" => Some(true),
                "ACCEPT" => Some(false),
                _ => None,
            }
        }
        _ => None,
    });
    let drops = policy.and_then(|rule| rule.last()).is_some_and(|verdict| verdict == "DROP");
    terminal_denies.unwrap_or(drops) && !rules.iter().any(opens)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIREGUARD: HostPort = HostPort { transport: Transport::Udp, number: 51820 };

    fn rule(accepts: bool, unconditional: bool, udp: Option<u16>) -> RuleInfo {
        RuleInfo {
            table: "t".to_owned(),
            chain: "input".to_owned(),
            handle: 1,
            comment: None,
            unconditional,
            always_enters: None,
            counters: None,
            denies: !accepts,
            accepts,
            ports: nft::MatchedPorts {
                ranges: udp.map(|port| port..=port).into_iter().collect(),
                ..Default::default()
            },
            body: Vec::new(),
        }
    }

    #[test]
    fn a_chain_is_closed_if_nothing_opens_the_port() {
        let closed = |rules: &[RuleInfo], drops| is_closed(rules, "input", drops, WIREGUARD);
        let (ssh, ours) = (rule(true, false, Some(22)), rule(true, false, Some(51820)));
        let (all, none) = (rule(true, true, None), rule(false, true, None));
        assert!(closed(&[], true) && !closed(&[], false));
        assert!(closed(std::slice::from_ref(&ssh), true));
        assert!(!closed(&[ssh.clone(), ours.clone()], true));
        assert!(closed(&[ssh.clone(), none.clone()], false), "the last rule refuses");
        assert!(!closed(&[all, none], true), "nothing comes to the last rule");
        let elsewhere = RuleInfo { chain: "allowed".to_owned(), ..ours };
        assert!(!closed(&[ssh, elsewhere], true), "in a chain that is jumped to");
    }

    #[test]
    fn legacy_iptables_gives_the_same_result() {
        let refuses = |text: &str| {
            let lines = text.lines().map(|line| line.split(' ').map(str::to_owned).collect());
            is_closed_in_iptables(&lines.collect::<Vec<Vec<String>>>(), WIREGUARD)
        };
        assert!(!refuses("-P INPUT ACCEPT"));
        assert!(refuses("-P INPUT DROP\n-A INPUT -i lo -j ACCEPT"));
        assert!(refuses("-P INPUT ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited"));
        assert!(!refuses("-P INPUT DROP\n-A INPUT -p udp -m udp --dport 51820 -j ACCEPT"));
        assert!(!refuses(
            "-P INPUT DROP\n-A INPUT -p udp -m multiport --dports 53,51000:52000 -j ACCEPT"
        ));
        assert!(refuses("-P INPUT DROP\n-A INPUT -p tcp -m tcp --dport 51820 -j ACCEPT"));
    }

    #[test]
    fn the_command_fits_the_firewall() {
        let command =
            |family, table, chain, ufw| open_port_command(family, table, chain, ufw, WIREGUARD);
        assert_eq!(
            command("inet", "filter", "input", false),
            "nft insert rule inet filter input udp dport 51820 accept"
        );
        assert_eq!(
            command("ip", "filter", "INPUT", false),
            "iptables -I INPUT -p udp --dport 51820 -j ACCEPT"
        );
        assert_eq!(command("ip", "filter", "INPUT", true), "ufw allow 51820/udp");
        assert!(command("inet", "firewalld", "filter_INPUT", false).starts_with("firewall-cmd "));
    }
}
