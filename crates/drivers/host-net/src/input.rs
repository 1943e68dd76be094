//! Rules that let containers reach services on the host through default-deny firewalls.
//!
//! An accept in our own table would not help, because a packet must pass every chain on the hook.
//! So rules are inserted at the start of each denying chain, one per bridge, host address and port.
//! They are removed when the chain stops denying. Firewalld is skipped, because Docker already
//! tells it to trust its bridges.

use std::{collections::BTreeSet, fmt, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    HostError,
    firewall::{commit, nft_error},
    legacy,
    netlink::Netlink,
    nft::{self, ChainInfo, Change, Expressions, Family, RuleInfo, Side},
    reconcile::{self, POLL_INTERVAL, RETRY_DELAY},
};

/// The netfilter hook number for packets to the host itself.
pub(crate) const INPUT_HOOK: u32 = 1;
/// Firewalld's table. Docker registers its bridges there, and the table may be owned, so that only
/// firewalld can change it.
pub(crate) const FIREWALLD_TABLE: &str = "firewalld";

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// A port on the host that containers must be able to reach.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputRule {
    /// Addresses of the containers.
    pub from: Ipv4Net,
    /// The host address that the containers connect to.
    pub to: Ipv4Addr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port.
    pub port: u16,
}

impl Protocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Returns the IP protocol number.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

impl fmt::Display for InputRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, protocol, port } = self;
        write!(f, "{from} to {to} {} {port}", protocol.name())
    }
}

impl InputRule {
    fn rule(&self, as_iptables: bool) -> Expressions {
        let (from, to) = (IpNet::V4(self.from), IpNet::V4(self.to.into()));
        let rule = Expressions::new();
        let rule = if as_iptables {
            rule.within_as_iptables(Side::From, from)
                .within_as_iptables(Side::To, to)
                .port_as_iptables(self.protocol.name(), self.protocol.number(), self.port)
        } else {
            rule.within(Side::From, from)
                .within(Side::To, to)
                .port(self.protocol.number(), self.port)
        };
        rule.counter().accept()
    }

    /// Returns the match as `iptables` arguments.
    fn iptables_args(&self) -> Vec<String> {
        let (protocol, port) = (self.protocol.name(), self.port.to_string());
        let (from, to) = (self.from.to_string(), format!("{}/32", self.to));
        let words = ["-s", &from, "-d", &to, "-p", protocol, "-m", protocol, "--dport", &port];
        words.map(str::to_owned).to_vec()
    }
}

/// Returns the comment prefix of these rules.
pub(crate) fn comment_prefix(tag: &str) -> String {
    format!("{tag} input: ")
}

/// Installs the rules in `wanted` and reapplies them whenever the firewall changes, until the
/// sender is dropped. `report` receives each change, each new error, and the recovery from an
/// error. Run this as a separate task.
pub async fn keep_input_rules(
    tag: &str,
    wanted: watch::Receiver<Vec<InputRule>>,
    report: impl FnMut(Result<Vec<String>, HostError>),
) -> Result<(), HostError> {
    keep_rules(wanted, |rules| async move { ensure(tag, &rules).await }, report).await
}

/// Calls `ensure` whenever `wanted` or the firewall changes.
pub(crate) async fn keep_rules<T: Clone, F: Future<Output = Result<Vec<String>, HostError>>>(
    mut wanted: watch::Receiver<T>,
    ensure: impl Fn(T) -> F,
    mut report: impl FnMut(Result<Vec<String>, HostError>),
) -> Result<(), HostError> {
    let mut changes = crate::firewall_changes::listen_to_firewall()?;
    let mut last = None;
    loop {
        let all = wanted.borrow_and_update().clone();
        let outcome = ensure(all).await;
        let delay = if outcome.is_err() { RETRY_DELAY } else { POLL_INTERVAL };
        // Report an error once, and again when it clears.
        let problem = outcome.as_ref().err().map(ToString::to_string);
        if outcome.as_ref().is_ok_and(|changes| !changes.is_empty()) || last != problem {
            report(outcome);
        }
        last = problem;
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() {
                return Ok(());
            },
            heard = reconcile::wait_debounced(&mut changes) => heard?,
            () = sleep_until(Instant::now() + delay) => {}
        }
    }
}

/// Applies the rules. Returns descriptions of the changes.
pub(crate) async fn ensure(tag: &str, wanted: &[InputRule]) -> Result<Vec<String>, HostError> {
    let mut applied = ensure_nft(tag, wanted)?;
    if let Some(program) = legacy::filter_program().await {
        applied.extend(
            legacy::ensure_input(program, &comment_prefix(tag), &iptables_rules(wanted)).await?,
        );
    }
    Ok(applied)
}

/// Returns the `iptables` arguments and comment of each rule.
fn iptables_rules(wanted: &[InputRule]) -> Vec<(Vec<String>, String)> {
    wanted.iter().map(|it| (it.iptables_args(), it.to_string())).collect()
}

fn ensure_nft(tag: &str, wanted: &[InputRule]) -> Result<Vec<String>, HostError> {
    let list_error = |source| nft_error("list firewall rules", source);
    let mut socket =
        Netlink::netfilter().map_err(|source| HostError::Open { family: "netfilter", source })?;
    let mut applied = Vec::new();
    for family in [Family::Inet, Family::V4] {
        let chains = nft::chains(&mut socket, family).map_err(list_error)?;
        let is_input = |chain: &&ChainInfo| chain.hook.is_some_and(|(hook, _)| hook == INPUT_HOOK);
        // The `allow` lists of published ports look like a default-deny firewall, but are none.
        let skipped = [FIREWALLD_TABLE.to_owned(), crate::ports::table_name(tag)];
        for chain in chains.iter().filter(is_input).filter(|chain| !skipped.contains(&chain.table))
        {
            let rules = nft::rules(&mut socket, family, &chain.table, None).map_err(list_error)?;
            let wanted = if denies_by_default(chain, &chains, &rules) { wanted } else { &[] };
            let changes = changes(family, &comment_prefix(tag), chain, &rules, wanted);
            if !changes.is_empty() {
                let action =
                    format!("allow container traffic in chain `{} {}`", chain.table, chain.name);
                applied.push(format!("{} rules changed in `{}`", changes.len(), chain.name));
                commit(&mut socket, &action, changes)?;
            }
        }
    }
    Ok(applied)
}

/// Returns whether a chain, or one that it may jump to, denies by default.
fn denies_by_default(chain: &ChainInfo, chains: &[ChainInfo], rules: &[RuleInfo]) -> bool {
    let is_jump_target = |name: &str| {
        let others = chains.iter().filter(|it| it.table == chain.table && it.name != chain.name);
        !others.into_iter().any(|it| it.name == name && it.hook.is_some())
    };
    chain.drops
        || rules.iter().any(|rule| rule.denies && rule.unconditional && is_jump_target(&rule.chain))
}

/// Returns the changes that insert missing rules at the start and delete outdated or unreachable
/// ones.
fn changes(
    family: Family,
    prefix: &str,
    chain: &ChainInfo,
    rules: &[RuleInfo],
    wanted: &[InputRule],
) -> Vec<Change> {
    let (table, name) = (chain.table.as_str(), chain.name.as_str());
    let (mut kept, mut changes, mut past_terminal) = (BTreeSet::new(), Vec::new(), false);
    for rule in rules.iter().filter(|rule| rule.chain == name) {
        past_terminal |= rule.unconditional && (rule.denies || rule.accepts);
        let Some(text) = rule.comment.as_deref().and_then(|text| text.strip_prefix(prefix)) else {
            continue;
        };
        let is_wanted = !past_terminal && wanted.iter().any(|it| it.to_string() == text);
        if !(is_wanted && kept.insert(text.to_owned())) {
            changes.push(nft::delete_rule(family, table, name, rule.handle));
        }
    }
    // These names identify a chain of `iptables`, which can only parse rules in its own form.
    let as_iptables = (family, table, name) == (Family::V4, "filter", "INPUT");
    for it in wanted.iter().filter(|it| !kept.contains(&it.to_string())) {
        let comment = format!("{prefix}{it}");
        let protocol = as_iptables.then(|| it.protocol.number());
        changes.push(nft::add_rule_at(
            (family, table, name),
            nft::Position::First,
            it.rule(as_iptables),
            protocol,
            &comment,
        ));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(name: &str, hook: Option<u32>, drops: bool) -> ChainInfo {
        let (table, name) = ("filter".to_owned(), name.to_owned());
        ChainInfo { table, name, hook: hook.map(|hook| (hook, 0)), drops }
    }

    fn rule(chain: &str, refuses: bool, unconditional: bool) -> RuleInfo {
        RuleInfo {
            table: "filter".to_owned(),
            chain: chain.to_owned(),
            handle: 1,
            comment: None,
            unconditional,
            always_enters: None,
            enters: None,
            returns: false,
            counters: None,
            denies: refuses,
            accepts: !refuses,
            ports: nft::MatchedPorts::default(),
            body: Vec::new(),
        }
    }

    #[test]
    fn only_rejecting_chains_get_rules() {
        let input = chain("INPUT", Some(INPUT_HOOK), false);
        let chains =
            [input.clone(), chain("FORWARD", Some(2), true), chain("nixos-fw", None, false)];
        let refuses =
            |chain: &ChainInfo, rules: &[RuleInfo]| denies_by_default(chain, &chains, rules);
        assert!(!refuses(&input, &[rule("INPUT", true, false), rule("FORWARD", true, true)]));
        assert!(refuses(&input, &[rule("nixos-fw", true, true)]), "it may jump there");
        assert!(refuses(&chain("INPUT", Some(INPUT_HOOK), true), &[]));
    }

    #[test]
    fn correct_rules_are_kept() {
        let from = "172.18.0.0/16".parse().unwrap();
        let to = Ipv4Addr::new(172, 18, 0, 1);
        let ask = InputRule { from, to, protocol: Protocol::Udp, port: 53 };
        assert_eq!(ask.to_string(), "172.18.0.0/16 to 172.18.0.1 udp 53");
        let input = chain("INPUT", Some(INPUT_HOOK), true);
        let comment = Some(format!("smr0 input: {ask}"));
        let ours = RuleInfo { comment, ..rule("INPUT", false, false) };
        let all = [ours.clone(), rule("INPUT", true, true)];
        let wanted = [ask];
        let count = |rules: &[RuleInfo], wanted: &[InputRule]| {
            changes(Family::V4, "smr0 input: ", &input, rules, wanted).len()
        };
        assert_eq!(count(&all, &wanted), 0);
        assert_eq!(count(&all, &[]), 1);
        assert_eq!(count(&[], &wanted), 1);
        assert_eq!(count(&[rule("INPUT", true, true), ours], &wanted), 2, "behind a refusal");
    }
}
