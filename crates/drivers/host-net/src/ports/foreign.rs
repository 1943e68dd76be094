//! The rules in other programs' tables that let connections to published ports pass.
//!
//! Docker drops forwarded packets for ports that it did not publish itself. One rule accepts our
//! connection mark: in `DOCKER-USER`, after the administrator's rules, or at the start of Docker's own
//! forward chain with `firewall-backend = nftables`. It also precedes the chains of ufw. Firewalld
//! and NixOS accept translated connections by themselves.

use super::CONNECTION_MARK;
use crate::{
    EnsureOutcome, HostError, Warning,
    firewall::{commit, nft_error},
    foreign::{self, Pair, RuleMatch, comment_prefix},
    input::FIREWALLD_TABLE,
    legacy,
    netlink::Netlink,
    nft::{self, Expressions, Family},
    raw::DOCKER_TABLE,
};

const DOCKER_FORWARD_CHAIN: &str = "filter-FORWARD";
const FIREWALLD_CONFIG: &str = "/etc/firewalld/firewalld.conf";

/// The traffic to accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Accepted {
    pub(super) v4: bool,
    pub(super) v6: bool,
    /// The device, if IPv6 packets are relayed through it. The overlay's own rule for relayed packets
    /// exists only for the IP versions of its ranges.
    pub(super) relay_v6: Option<String>,
}

impl Accepted {
    fn pairs(&self, is_v4: bool) -> Vec<Pair<'_>> {
        let is_used = if is_v4 { self.v4 } else { self.v6 };
        let marked = is_used.then_some((RuleMatch::Any, RuleMatch::PublishedPorts));
        let device = self.relay_v6.as_deref().filter(|_| !is_v4).map(RuleMatch::Interface);
        marked.into_iter().chain(device.map(|device| (device, device))).collect()
    }
}

/// Sets the rules whose comments start with `tag`, which must differ from the overlay's.
pub(super) async fn ensure(
    socket: &mut Netlink,
    tag: &str,
    accepted: &Accepted,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for (family, is_v4) in [(Family::V4, true), (Family::V6, false)] {
        let pairs = accepted.pairs(is_v4);
        foreign::ensure_family(socket, family, tag, &pairs, outcome)?;
        ensure_docker_chain(socket, family, tag, !pairs.is_empty(), outcome)?;
        legacy::ensure_filter(tag, is_v4, &pairs, outcome).await?;
    }
    Ok(())
}

fn ensure_docker_chain(
    socket: &mut Netlink,
    family: Family,
    tag: &str,
    is_wanted: bool,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let (table, chain) = (DOCKER_TABLE, DOCKER_FORWARD_CHAIN);
    let rules = nft::rules(socket, family, table, Some(chain))
        .map_err(|source| nft_error("list the rules in Docker's tables", source))?;
    let comment = format!("{}published ports", comment_prefix(tag));
    let is_ours = |rule: &nft::RuleInfo| rule.comment.as_ref() == Some(&comment);
    let is_wanted = is_wanted && !rules.iter().all(is_ours);
    let is_in_place = is_wanted && rules.first().is_some_and(is_ours);
    let outdated = rules.iter().skip(is_in_place.into()).filter(|rule| is_ours(rule));
    let mut changes: Vec<_> =
        outdated.map(|rule| nft::delete_rule(family, table, chain, rule.handle)).collect();
    if is_wanted && !is_in_place {
        let rule = Expressions::new().connection_mark(CONNECTION_MARK, true).counter().accept();
        changes.push(nft::insert_rule(family, table, chain, rule, None, &comment));
    }
    if changes.is_empty() {
        return Ok(());
    }
    outcome.changes.push(format!("{} rules changed in chain `{table} {chain}`", changes.len()));
    commit(socket, &format!("allow published ports in chain `{table} {chain}`"), changes)
}

/// Returns a warning if firewalld runs and rejects translated connections.
pub(super) fn firewalld_warning(socket: &mut Netlink) -> Option<Warning> {
    let config =
        smr_host::Host::get().read(FIREWALLD_CONFIG).ok().filter(|config| is_strict(config));
    let tables = config.and_then(|_| nft::tables(socket, Family::Inet).ok())?;
    tables.iter().any(|table| table == FIREWALLD_TABLE).then_some(Warning::StrictForwardPorts)
}

fn is_strict(config: &str) -> bool {
    config.lines().filter_map(|line| line.split_once('=')).any(|(key, value)| {
        key.trim() == "StrictForwardPorts"
            && ["yes", "true"].iter().any(|yes| value.trim().eq_ignore_ascii_case(yes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewalld_is_strict_only_if_the_setting_is_active() {
        assert!(is_strict("DefaultZone=public\nStrictForwardPorts = Yes\n"));
        assert!(!is_strict("# StrictForwardPorts=yes\nStrictForwardPorts=no\n"));
    }
}
