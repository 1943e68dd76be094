//! Accepts overlay packets ahead of Docker's rules that protect containers.
//!
//! Since version 28, Docker drops packets in the `raw` table that reach a container through any
//! interface but its bridge. Our accept rules are inserted before those rules, in the same chain.
//!
//! With `firewall-backend = nftables` (since version 29), Docker instead uses its own table,
//! `docker-bridges`, which has no user chain. It has one chain like the above, and one per bridge
//! that drops traffic from elsewhere. An accept in another table would not help, so the same rules
//! are inserted there. Docker occasionally replaces its chains; this is detected like any other
//! change, and the rules are added again.
//!
//! Nothing is added to a chain that has no drop or reject rule.

use ipnet::IpNet;

use crate::{
    EnsureOutcome, HostError, HostPlan,
    firewall::{commit, nft_error},
    foreign::{RuleMatch, comment_prefix},
    netlink::Netlink,
    nft::{self, Change, Expressions, Family, RuleInfo, Side},
};

pub(crate) const TABLE: &str = "raw";
pub(crate) const CHAIN: &str = "PREROUTING";
/// The table of Docker with `firewall-backend = nftables`.
pub(crate) const DOCKER_TABLE: &str = "docker-bridges";
const DOCKER_RAW_CHAIN: &str = "raw-PREROUTING";
/// The name prefix of Docker's chain for packets to a bridge, followed by the bridge name.
const DOCKER_BRIDGE_CHAIN_PREFIX: &str = "filter-forward-in__";

/// An inbound path to accept, from the device or the overlay range to a subnet, with the comment of
/// its rule.
pub(crate) struct InboundPath<'a> {
    pub(crate) from: RuleMatch<'a>,
    pub(crate) subnet: IpNet,
    pub(crate) comment: String,
}

/// Returns the inbound paths for one IP version.
pub(crate) fn inbound_paths<'a>(tag: &str, plan: &'a HostPlan, v4: bool) -> Vec<InboundPath<'a>> {
    let subnets = plan
        .bridges
        .iter()
        .flat_map(|bridge| &bridge.subnets)
        .filter(|net| net.addr().is_ipv4() == v4);
    let device = (!plan.device.is_empty()).then_some(RuleMatch::Interface(plan.device.as_str()));
    let cidrs = plan.cidrs.iter().filter(|cidr| device.is_none() && cidr.addr().is_ipv4() == v4);
    let sources: Vec<RuleMatch<'a>> =
        device.into_iter().chain(cidrs.map(|cidr| RuleMatch::Network(*cidr))).collect();
    let pairs = subnets.flat_map(|subnet| sources.iter().map(move |from| (*subnet, *from)));
    let path = |(subnet, from): (IpNet, RuleMatch<'a>)| InboundPath {
        from,
        subnet,
        comment: format!("{}{from} to {subnet}", comment_prefix(tag)),
    };
    pairs.map(path).collect()
}

/// Returns the indexes of outdated rules in the chain, and the paths that lack a rule.
///
/// A rule is valid only if it precedes every denying rule. Each entry of `rules` is a comment and
/// whether that rule denies.
pub(crate) fn compare<'a, 'b>(
    rules: &[(Option<&str>, bool)],
    tag: &str,
    paths: &'b [InboundPath<'a>],
) -> (Vec<usize>, Vec<&'b InboundPath<'a>>) {
    let is_ours =
        |comment: Option<&str>| comment.is_some_and(|text| text.starts_with(&comment_prefix(tag)));
    let first_deny = rules.iter().position(|(comment, refuses)| *refuses && !is_ours(*comment));
    let is_valid = |index: usize, path: &InboundPath<'_>| {
        let found_at =
            rules.iter().position(|(comment, _)| *comment == Some(path.comment.as_str()));
        found_at == Some(index) && first_deny.is_some_and(|first_deny| index < first_deny)
    };
    let outdated = |index: &usize| {
        is_ours(rules[*index].0) && !paths.iter().any(|path| is_valid(*index, path))
    };
    let missing = paths.iter().filter(|path| {
        first_deny.is_some() && !(0..rules.len()).any(|index| is_valid(index, path))
    });
    ((0..rules.len()).filter(outdated).collect(), missing.collect())
}

/// Returns the chains that may deny packets to containers, each with the plan for the bridges it
/// covers.
fn target_chains(plan: Option<&HostPlan>) -> Vec<(&'static str, String, Option<HostPlan>)> {
    let mut chains = vec![
        (TABLE, CHAIN.to_owned(), plan.cloned()),
        (DOCKER_TABLE, DOCKER_RAW_CHAIN.to_owned(), plan.cloned()),
    ];
    for bridge in plan.map(|plan| plan.bridges.as_slice()).unwrap_or_default() {
        let bridge_plan =
            plan.map(|plan| HostPlan { bridges: vec![bridge.clone()], ..plan.clone() });
        chains.push((
            DOCKER_TABLE,
            format!("{DOCKER_BRIDGE_CHAIN_PREFIX}{}", bridge.name),
            bridge_plan,
        ));
    }
    chains
}

pub(crate) fn ensure(
    socket: &mut Netlink,
    tag: &str,
    plan: Option<&HostPlan>,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for family in [Family::V4, Family::V6] {
        let mut places = target_chains(plan);
        let read = |source| nft_error("list the rules in Docker's tables", source);
        // Chains of bridges that are no longer in the plan may still contain our rules.
        let chains = nft::chains(socket, family).map_err(read)?.into_iter();
        let others = chains.filter(|chain| {
            chain.table == DOCKER_TABLE && places.iter().all(|(_, name, _)| *name != chain.name)
        });
        let others: Vec<String> = others.map(|chain| chain.name).collect();
        places.extend(others.into_iter().map(|chain| (DOCKER_TABLE, chain, None)));
        for (table, chain, plan) in places {
            ensure_chain(socket, tag, family, (table, &chain), plan.as_ref(), outcome)?;
        }
    }
    Ok(())
}

fn ensure_chain(
    socket: &mut Netlink,
    tag: &str,
    family: Family,
    (table, chain): (&str, &str),
    plan: Option<&HostPlan>,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let ways = plan.map(|plan| inbound_paths(tag, plan, family == Family::V4)).unwrap_or_default();
    let read = |source| nft_error("list the rules in Docker's tables", source);
    let rules: Vec<RuleInfo> = nft::rules(socket, family, table, Some(chain)).map_err(read)?;
    let plain: Vec<_> = rules.iter().map(|rule| (rule.comment.as_deref(), rule.denies)).collect();
    let (outdated, missing) = compare(&plain, tag, &ways);
    let add = missing.iter().map(|path| {
        let rule = path.from.condition(Side::From, Expressions::new());
        let rule = rule.within_as_iptables(Side::To, path.subnet).counter().accept();
        nft::insert_rule(family, table, chain, rule, None, &path.comment)
    });
    let delete =
        outdated.iter().map(|index| nft::delete_rule(family, table, chain, rules[*index].handle));
    let changes: Vec<Change> = add.chain(delete).collect();
    if !changes.is_empty() {
        outcome.changes.push(format!("{} rules changed in chain `{table} {chain}`", changes.len()));
        commit(socket, &format!("allow overlay traffic in chain `{table} {chain}`"), changes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rules: &[(Option<&str>, bool)]) -> (Vec<usize>, usize) {
        let subnet = "10.10.1.0/24".parse().unwrap();
        let from = RuleMatch::Interface("smr0");
        let ways = [InboundPath { from, subnet, comment: "smr: smr0 to 10.10.1.0/24".to_owned() }];
        let (outdated, missing) = compare(rules, "smr", &ways);
        (outdated, missing.len())
    }

    #[test]
    fn a_rule_exists_only_in_front_of_a_drop_rule() {
        let (ours, old) =
            ((Some("smr: smr0 to 10.10.1.0/24"), false), (Some("smr: smr0 to 10.9.0.0/24"), false));
        let (drop, other) = ((None, true), (Some("mine"), false));
        assert_eq!(check(&[]), (vec![], 0));
        assert_eq!(check(&[other]), (vec![], 0));
        assert_eq!(check(&[other, drop]), (vec![], 1));
        assert_eq!(check(&[other, ours, drop]), (vec![], 0));
        assert_eq!(check(&[drop, ours]), (vec![1], 1));
        assert_eq!(check(&[ours, old, drop, ours]), (vec![1, 3], 0));
        assert_eq!(check(&[ours]), (vec![0], 0));
    }
}
