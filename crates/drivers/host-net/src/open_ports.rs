//! Opens the node's own ports in firewalls that have no command for that, once the user has agreed.
//!
//! A port gets a rule only in a chain that closes it, just before the rule that does. So blocklists
//! still come first, and a port that the administrator has opened for some addresses is not widened.

use smr_mesh::{HostPort, Transport};
use tokio::sync::watch;

use crate::{
    HostError, Protocol,
    firewall::{self, commit},
    input::keep_rules,
    input_chain::{self, Firewall, InputChain},
    legacy,
    nft::{self, Expressions, Family, Position, RuleInfo},
};

/// One change of a chain.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Deletes one of our rules.
    Delete { handle: u64, comment: String },
    /// Accepts a port, before the rule with this handle or else at the end.
    Accept { port: HostPort, before: Option<u64> },
}

fn comment_prefix(tag: &str) -> String {
    format!("{tag} open: ")
}

/// Like [`open_ports`], again whenever the ports or the firewall change, until the sender is dropped.
/// `report` receives each change, each new error, and the recovery from an error.
pub async fn keep_ports_open(
    tag: &str,
    wanted: watch::Receiver<Vec<HostPort>>,
    report: impl FnMut(Result<Vec<String>, HostError>),
) -> Result<(), HostError> {
    keep_rules(wanted, |ports| async move { open_ports(tag, &ports).await }, report).await
}

/// Opens these ports until the firewall is reloaded, and deletes our rules for any others. Leaves
/// ufw, firewalld and NixOS alone. Returns descriptions of the changes.
pub async fn open_ports(tag: &str, ports: &[HostPort]) -> Result<Vec<String>, HostError> {
    let prefix = comment_prefix(tag);
    let mut changes = Vec::new();

    for mut chain in input_chain::read_all(tag).await? {
        let steps = plan(&mut chain, &prefix, ports);
        if steps.is_empty() {
            continue;
        }

        match chain.legacy_program {
            Some(program) => legacy::change_filter(program, &legacy_steps(&prefix, &steps)).await?,
            None => change_nft(&chain, &prefix, &steps)?,
        }
        changes.extend(steps.iter().map(|step| match step {
            Step::Delete { comment, .. } => format!("`{comment}` deleted from `{}`", chain.label()),
            Step::Accept { port, .. } => format!("{port} opened in `{}`", chain.label()),
        }));
    }
    Ok(changes)
}

/// Returns the deletions, and then the insertions. Takes our rules out of `chain`.
fn plan(chain: &mut InputChain, prefix: &str, ports: &[HostPort]) -> Vec<Step> {
    let order: Vec<u64> =
        chain.rules.iter().filter(|it| it.chain == chain.info.name).map(|it| it.handle).collect();
    let index = |handle: u64| order.iter().position(|it| *it == handle);
    let is_ours = |rule: &mut RuleInfo| {
        rule.chain == chain.info.name
            && rule.comment.as_ref().is_some_and(|it| it.starts_with(prefix))
    };
    let mut unneeded: Vec<RuleInfo> = chain.rules.extract_if(.., is_ours).collect();

    let mut insertions = Vec::new();
    let ports = ports.iter().filter(|_| chain.firewall == Firewall::Rules);
    for &port in ports.filter(|port| chain.is_closed(**port)) {
        let before = chain.denying_rule(port).map(|rule| rule.handle);
        let is_effective = |rule: &RuleInfo| {
            rule.comment == Some(format!("{prefix}{port}"))
                && before.is_none_or(|denying| index(rule.handle) < index(denying))
        };
        match unneeded.iter().position(is_effective) {
            Some(kept) => drop(unneeded.remove(kept)),
            None => insertions.push(Step::Accept { port, before }),
        }
    }

    let deletions = unneeded.into_iter().map(|rule| Step::Delete {
        handle: rule.handle,
        comment: rule.comment.unwrap_or_default(),
    });
    deletions.chain(insertions).collect()
}

fn protocol(port: HostPort) -> Protocol {
    if port.transport == Transport::Tcp { Protocol::Tcp } else { Protocol::Udp }
}

fn change_nft(chain: &InputChain, prefix: &str, steps: &[Step]) -> Result<(), HostError> {
    let (family, table, name) = (chain.family, chain.info.table.as_str(), chain.info.name.as_str());
    // These names identify a chain of `iptables`, which can only parse rules in its own form.
    let as_iptables = family != Family::Inet && (table, name) == ("filter", "INPUT");

    let changes = steps.iter().map(|step| match *step {
        Step::Delete { handle, .. } => nft::delete_rule(family, table, name, handle),
        Step::Accept { port, before } => {
            let protocol = protocol(port);
            let rule = if as_iptables {
                Expressions::new().port_as_iptables(protocol.name(), protocol.number(), port.number)
            } else {
                Expressions::new().port(protocol.number(), port.number)
            };
            nft::add_rule_at(
                (family, table, name),
                before.map_or(Position::Last, Position::Before),
                rule.counter().accept(),
                as_iptables.then(|| protocol.number()),
                &format!("{prefix}{port}"),
            )
        }
    });
    let action = format!("open the node's ports in chain `{}`", chain.label());
    commit(&mut firewall::open()?, &action, changes.collect())
}

/// Returns the arguments of each call of `iptables`, where a handle is a rule's number. Insertions go
/// from the end, so that the numbers stay valid. Deletions name their rule, since a number could hit
/// another program's.
fn legacy_steps(prefix: &str, steps: &[Step]) -> Vec<Vec<String>> {
    let words = |start: &[&str], port: &str| {
        let (number, protocol) = port.split_once('/').unwrap_or_default();
        let comment = format!("{prefix}{port}");
        let ports = ["-p", protocol, "-m", protocol, "--dport", number];
        let all =
            [start, &ports, &["-m", "comment", "--comment", &comment, "-j", "ACCEPT"]].concat();
        all.into_iter().map(str::to_owned).collect::<Vec<_>>()
    };

    let (mut calls, mut deleted, mut insertions) = (Vec::new(), Vec::new(), Vec::new());
    for step in steps {
        match step {
            Step::Delete { handle, comment } => {
                calls.push(words(&["-D", "INPUT"], &comment[prefix.len()..]));
                deleted.push(*handle);
            }
            Step::Accept { port, before } => insertions.push((*before, port.to_string())),
        }
    }

    insertions.sort_by_key(|(before, _)| std::cmp::Reverse(*before));
    calls.extend(insertions.iter().map(|(before, port)| match before {
        Some(number) => {
            let number = number - deleted.iter().filter(|it| *it < number).count() as u64;
            words(&["-I", "INPUT", &number.to_string()], port)
        }
        None => words(&["-A", "INPUT"], port),
    }));
    calls
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input_chain::tests::{HTTP, chain};

    const OURS: &str =
        "-A INPUT -p tcp --dport 80 -m comment --comment \"smr0 open: 80/tcp\" -j ACCEPT";

    fn steps(rules: &str, ports: &[HostPort]) -> Vec<Step> {
        plan(&mut chain(&format!("-P INPUT DROP; {rules}")), "smr0 open: ", ports)
    }

    #[test]
    fn a_port_is_opened_behind_blocklists_and_only_where_it_is_closed() {
        let accept = |before| [Step::Accept { port: HTTP, before }];
        let blocklist = "-A INPUT -s 192.0.2.1/32 -j DROP";

        assert_eq!(steps(blocklist, &[HTTP]), accept(None));
        assert_eq!(steps(&format!("{blocklist}; -A INPUT -j REJECT"), &[HTTP]), accept(Some(2)));
        assert_eq!(steps("-A INPUT -s 192.0.2.2/32 -p tcp --dport 80 -j ACCEPT", &[HTTP]), []);
        assert_eq!(steps("-N ufw-user-input", &[HTTP]), []);
    }

    #[test]
    fn our_rule_stays_while_it_is_wanted_and_reached() {
        let delete = |handle| Step::Delete { handle, comment: "smr0 open: 80/tcp".to_owned() };

        assert_eq!(steps(&format!("{OURS}; -A INPUT -j REJECT"), &[HTTP]), []);
        assert_eq!(steps(OURS, &[]), [delete(1)]);
        assert_eq!(
            steps(&format!("-A INPUT -j REJECT; {OURS}"), &[HTTP]),
            [delete(2), Step::Accept { port: HTTP, before: Some(1) }]
        );
    }
}
