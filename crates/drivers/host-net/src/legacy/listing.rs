//! Reads the output of `iptables -S` into the types that describe nftables, so that one analysis
//! serves both.

use super::{ListedRule, parse_rule};
use crate::{
    Protocol,
    input::INPUT_HOOK,
    nft::{ChainInfo, MatchedPorts, RuleInfo, is_local_interface},
};

const TABLE: &str = "filter";

/// Returns the chains and rules of the table `filter`. A rule's handle is its number in its chain.
pub(crate) fn parse_table(listing: &str) -> (Vec<ChainInfo>, Vec<RuleInfo>) {
    let chains: Vec<ChainInfo> = listing.lines().filter_map(parse_chain).collect();

    let mut rules: Vec<RuleInfo> = Vec::new();
    for rule in listing.lines().filter_map(parse_rule) {
        let previous = rules.iter().rfind(|it| it.chain == rule.chain).map_or(0, |it| it.handle);
        rules.push(describe(&rule, previous + 1, &chains));
    }
    (chains, rules)
}

fn parse_chain(line: &str) -> Option<ChainInfo> {
    let (name, hook, drops) = match line.split(' ').collect::<Vec<_>>()[..] {
        // Only whether a hook is the one for input matters.
        ["-P", name, policy] => {
            (name, Some((if name == "INPUT" { INPUT_HOOK } else { 0 }, 0)), policy == "DROP")
        }
        ["-N", name] => (name, None, false),
        _ => return None,
    };
    Some(ChainInfo { table: TABLE.to_owned(), name: name.to_owned(), hook, drops })
}

fn describe(listed: &ListedRule, handle: u64, chains: &[ChainInfo]) -> RuleInfo {
    const NO_CONDITIONS: [&str; 5] = ["-m", "-j", "-g", "--reject-with", "--comment"];
    const PORT_CONDITIONS: [&str; 3] = ["-p", "--dport", "--dports"];

    let words = &listed.rule;
    let value = |option: &str| words.windows(2).find(|it| it[0] == option).map(|it| it[1].as_str());
    let conditions = || {
        let options = words.iter().map(String::as_str).filter(|it| it.starts_with(['-', '!']));
        options.filter(|it| !NO_CONDITIONS.contains(it))
    };
    let is_unconditional = conditions().next().is_none();

    let range = |text: &str| {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    let listed_ports = value("--dport").or_else(|| value("--dports")).unwrap_or_default();
    let is_inverted = words.windows(2).any(|it| it[0] == "!" && it[1].starts_with("--dport"));
    let ports = MatchedPorts {
        protocol: value("-p").filter(|name| *name != "all").map(|name| match name {
            "tcp" => Protocol::Tcp.number(),
            "udp" => Protocol::Udp.number(),
            _ => 0,
        }),
        ranges: if is_inverted {
            vec![0..=u16::MAX]
        } else {
            listed_ports.split(',').filter_map(range).collect()
        },
        has_other_conditions: conditions().any(|it| !PORT_CONDITIONS.contains(&it)),
        selects_clients: value("-s").is_some_and(|it| !it.starts_with("127."))
            || value("-i").is_some_and(|it| !is_local_interface(it))
            || value("--match-set").is_some(),
        ..MatchedPorts::default()
    };

    let target = value("-j").or_else(|| value("-g")).unwrap_or_default();
    let enters = chains.iter().any(|chain| chain.name == target).then(|| target.to_owned());
    RuleInfo {
        table: TABLE.to_owned(),
        chain: listed.chain.clone(),
        handle,
        comment: listed.comment.clone(),
        unconditional: is_unconditional && enters.is_none(),
        always_enters: enters.clone().filter(|_| is_unconditional),
        enters,
        returns: target == "RETURN",
        counters: None,
        denies: listed.denies(),
        accepts: target == "ACCEPT",
        ports,
        body: Vec::new(),
    }
}
