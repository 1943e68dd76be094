//! Our rules in the tables created by `iptables-nft` and Docker.
//!
//! Docker's `FORWARD` chain drops by default, so overlay packets must be accepted earlier. The
//! rules go into `DOCKER-USER`, after the administrator's own rules, or at the start of `FORWARD`
//! if `DOCKER-USER` does not exist and `FORWARD` may drop. Each has the comment `TAG: IN to OUT`;
//! other rules are never changed or moved.

use std::{collections::BTreeSet, fmt, io};

use ipnet::IpNet;

use crate::{
    EnsureOutcome, HostError, HostPlan,
    firewall::{Warning, commit, nft_error},
    input::FIREWALLD_TABLE,
    netlink::Netlink,
    nft::{self, ChainInfo, Change, Expressions, Family, RuleInfo, Side},
    ports::CONNECTION_MARK,
};

const FILTER_TABLE: &str = "filter";
const DOCKER_USER: &str = "DOCKER-USER";
const FORWARD: &str = "FORWARD";

/// The netfilter hook number for forwarded packets.
const FORWARD_HOOK: u32 = 2;

/// The source or destination that an accept rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RuleMatch<'a> {
    /// An interface, by name.
    Interface(&'a str),
    /// An address range, on any interface.
    Network(IpNet),
    /// Connections that the rules for published ports have translated, in both directions.
    PublishedPorts,
    /// Every packet.
    Any,
}

impl fmt::Display for RuleMatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(name) => f.write_str(name),
            Self::Network(network) => network.fmt(f),
            Self::PublishedPorts => f.write_str("published ports"),
            Self::Any => f.write_str("any"),
        }
    }
}

impl RuleMatch<'_> {
    /// Adds the match in `iptables-nft` form.
    pub(crate) fn condition(self, side: Side, rule: Expressions) -> Expressions {
        match self {
            Self::Interface(name) => rule.interface_as_iptables(side, name),
            Self::Network(network) => rule.within_as_iptables(side, network),
            Self::PublishedPorts => rule.connection_mark_as_iptables(CONNECTION_MARK),
            Self::Any => rule,
        }
    }

    /// Returns the match as `iptables` arguments.
    pub(crate) fn iptables_args(self, side: Side) -> Vec<String> {
        match (self, side) {
            (Self::Interface(name), Side::From) => vec!["-i".to_owned(), name.to_owned()],
            (Self::Interface(name), Side::To) => vec!["-o".to_owned(), name.to_owned()],
            (Self::Network(network), Side::From) => vec!["-s".to_owned(), network.to_string()],
            (Self::Network(network), Side::To) => vec!["-d".to_owned(), network.to_string()],
            (Self::PublishedPorts, _) => {
                let mark = format!("{CONNECTION_MARK:#x}/{CONNECTION_MARK:#x}");
                ["-m", "connmark", "--mark", &mark].map(str::to_owned).to_vec()
            }
            (Self::Any, _) => Vec::new(),
        }
    }
}

/// A source and a destination.
pub(crate) type Pair<'a> = (RuleMatch<'a>, RuleMatch<'a>);

/// Returns the pairs to accept for one IP version; empty if the overlay does not use that version.
pub(crate) fn pairs(plan: &HostPlan, v4: bool) -> Vec<Pair<'_>> {
    let cidrs: Vec<RuleMatch<'_>> = plan
        .cidrs
        .iter()
        .filter(|cidr| cidr.addr().is_ipv4() == v4)
        .map(|cidr| RuleMatch::Network(*cidr))
        .collect();
    let device = (!plan.device.is_empty()).then_some(RuleMatch::Interface(plan.device.as_str()));
    // If there is a device, it is the remote end of every pair; our own table filters its traffic.
    let remote: Vec<RuleMatch<'_>> = match device {
        Some(device) => cidrs.first().map(|_| device).into_iter().collect(),
        None => cidrs,
    };
    let relayed = remote.iter().filter(|_| device.is_some()).map(|device| (*device, *device));
    let bridges = plan.bridges.iter().map(|bridge| RuleMatch::Interface(bridge.name.as_str()));
    let bridge_pairs = bridges.flat_map(|bridge| {
        remote.iter().flat_map(move |remote| [(*remote, bridge), (bridge, *remote)])
    });
    relayed.chain(bridge_pairs).collect()
}

/// Returns the comment that marks the rule for a pair.
pub(crate) fn comment(tag: &str, pair: Pair<'_>) -> String {
    format!("{}{} to {}", comment_prefix(tag), pair.0, pair.1)
}

/// Returns the comment prefix of all our rules.
pub(crate) fn comment_prefix(tag: &str) -> String {
    format!("{tag}: ")
}

pub(crate) fn ensure(
    socket: &mut Netlink,
    tag: &str,
    plan: &HostPlan,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for family in [Family::V4, Family::V6] {
        ensure_family(socket, family, tag, &pairs(plan, family == Family::V4), outcome)?;
    }
    warn_foreign_drops(socket, tag, &plan.device, outcome)
}

pub(crate) fn ensure_family(
    socket: &mut Netlink,
    family: Family,
    tag: &str,
    pairs: &[Pair<'_>],
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let chains = or_list_error(nft::chains(socket, family))?;
    let rules = if chains.iter().any(|chain| chain.table == FILTER_TABLE) {
        or_list_error(nft::rules(socket, family, FILTER_TABLE, None))?
    } else {
        Vec::new()
    };

    let target = target_chain(&chains, &rules, tag);
    let is_ours = |rule: &&RuleInfo| {
        rule.comment.as_deref().is_some_and(|text| text.starts_with(&comment_prefix(tag)))
    };
    let comments: Vec<String> = pairs.iter().map(|pair| comment(tag, *pair)).collect();

    let mut kept = BTreeSet::new();
    let mut changes: Vec<Change> = Vec::new();
    let mut past_terminal = false; // whether an earlier rule is terminal
    let mut terminal_handle = None; // the handle of the first terminal rule
    for rule in &rules {
        let in_target = target == Some(rule.chain.as_str());
        if in_target && rule.unconditional && !past_terminal {
            (past_terminal, terminal_handle) = (true, Some(rule.handle));
        }
        if !is_ours(&rule) {
            continue;
        }
        let text = rule.comment.as_deref().unwrap_or_default();
        let wanted = comments.iter().any(|comment| comment == text);
        let is_kept = in_target && !past_terminal && wanted && kept.insert(text.to_owned());
        if !is_kept {
            changes.push(nft::delete_rule(family, FILTER_TABLE, &rule.chain, rule.handle));
        }
    }

    let Some(target) = target else { return delete_outdated(socket, family, changes, outcome) };
    let missing: Vec<_> =
        pairs.iter().zip(&comments).filter(|(_, comment)| !kept.contains(*comment)).collect();
    if missing.is_empty() {
        return delete_outdated(socket, family, changes, outcome);
    }

    // Both `nft` and `iptables` print a comment stored in the rule's user data.
    let add = |((from, to), text): (&Pair<'_>, &String)| {
        let rule = to.condition(Side::To, from.condition(Side::From, Expressions::new()));
        let rule = rule.counter().accept();
        // The administrator's rules come first, except in `FORWARD`, where ours must precede
        // Docker's drop.
        match terminal_handle {
            Some(_) => nft::insert_rule(family, FILTER_TABLE, target, rule, terminal_handle, text),
            None if target == FORWARD => {
                nft::insert_rule(family, FILTER_TABLE, target, rule, None, text)
            }
            None => nft::append_rule(family, FILTER_TABLE, target, rule, text),
        }
    };
    let (action, count) = (format!("allow overlay traffic in chain `{target}`"), missing.len());
    commit(socket, &action, missing.into_iter().map(add).collect())?;
    outcome.changes.push(format!("{} rules added to chain `{target}`", count));
    delete_outdated(socket, family, changes, outcome)
}

fn delete_outdated(
    socket: &mut Netlink,
    family: Family,
    changes: Vec<Change>,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    if changes.is_empty() {
        return Ok(());
    }
    outcome.changes.push(format!(
        "{} outdated rules deleted from `{FILTER_TABLE}` ({family:?})",
        changes.len()
    ));
    commit(socket, "delete smr's outdated rules", changes)
}

/// Returns the chain for our rules, or `None` if no rules are needed.
fn target_chain<'a>(chains: &'a [ChainInfo], rules: &[RuleInfo], tag: &str) -> Option<&'a str> {
    let chain =
        |name: &str| chains.iter().find(|chain| chain.table == FILTER_TABLE && chain.name == name);
    let used = rules.iter().any(|rule| {
        rule.chain == FORWARD
            && rule.comment.as_deref().is_none_or(|text| !text.starts_with(&comment_prefix(tag)))
    });
    match (chain(DOCKER_USER), chain(FORWARD)) {
        (Some(user), _) => Some(&user.name),
        (None, Some(forward)) if forward.drops || used => Some(&forward.name),
        _ => None,
    }
}

/// Warns about forward chains of unknown firewalls that drop by default, through their policy or
/// their last rule.
fn warn_foreign_drops(
    socket: &mut Netlink,
    tag: &str,
    device: &str,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for (family, name) in [(Family::Inet, "inet"), (Family::V4, "ip"), (Family::V6, "ip6")] {
        for chain in or_list_error(nft::chains(socket, family))? {
            let known =
                chain.table == tag || (family != Family::Inet && chain.table == FILTER_TABLE);
            if known || chain.hook.is_none_or(|(hook, _)| hook != FORWARD_HOOK) {
                continue;
            }
            let ends_with_drop = |rules: Vec<RuleInfo>| {
                rules.last().is_some_and(|rule| rule.unconditional && rule.denies)
            };
            if chain.drops
                || ends_with_drop(or_list_error(nft::rules(
                    socket,
                    family,
                    &chain.table,
                    Some(&chain.name),
                ))?)
            {
                // Firewalld has several such chains and tables; report them as one warning.
                let warning = if chain.table.starts_with(FIREWALLD_TABLE) && !device.is_empty() {
                    Warning::Firewalld(device.to_owned())
                } else {
                    Warning::ForeignDrop(format!("{name} {} {}", chain.table, chain.name))
                };
                if !outcome.warnings.contains(&warning) {
                    outcome.warnings.push(warning);
                }
            }
        }
    }
    Ok(())
}

pub(crate) fn remove(socket: &mut Netlink, tag: &str) -> Result<(), HostError> {
    let mut ignored = EnsureOutcome::default();
    for family in [Family::V4, Family::V6] {
        ensure_family(socket, family, tag, &[], &mut ignored)?;
    }
    Ok(())
}

fn or_list_error<T>(result: io::Result<T>) -> Result<T, HostError> {
    result.map_err(|source| nft_error("list firewall rules", source))
}
