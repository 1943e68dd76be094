//! Distinguishes the host's bridges from its other interfaces in firewall rules, so that isolated
//! networks can be separated from all bridges.
//!
//! A bridge that carries a default route is an uplink, as on many hypervisors, and counts as an
//! ordinary interface. Route changes are watched, so this holds exactly while the route exists.
//!
//! Linux can match on the interface kind since 5.5, or earlier with backports. Older kernels reject
//! such a rule and with it the whole table. There, the rules use a set of interfaces known not to
//! be bridges and treat all others as bridges. This fails closed: a new uplink is unusable for
//! isolated networks until the node has seen it. A list of bridge names or prefixes would fail open
//! for a bridge that has another name, is new, or is created while the node is stopped.

use std::collections::BTreeSet;

use crate::{
    HostError, HostPlan,
    firewall::nft_error,
    ip::RouteNetlink,
    netlink::Netlink,
    nft::{self, Chain, Expressions, Family, Hook, Interfaces, Side},
};

/// The way a rule recognizes a bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BridgeMatcher {
    /// By interface kind, excluding these uplinks.
    ByKind(BTreeSet<String>),
    /// By not being in this set of interfaces.
    ByName(Interfaces),
}

impl BridgeMatcher {
    /// Inspects the host's interfaces and routes if the plan has isolated networks. Kernel support
    /// is probed once and cached in `supports_kinds`.
    pub(crate) async fn detect(
        socket: &mut Netlink,
        ip: &RouteNetlink,
        plan: &HostPlan,
        supports_kinds: &mut Option<bool>,
    ) -> Result<Self, HostError> {
        if plan.bridges.iter().all(|bridge| bridge.allowed_subnets.is_empty()) {
            return Ok(Self::ByKind(BTreeSet::new())); // no rule uses it
        }
        let is_supported = match *supports_kinds {
            Some(is_supported) => is_supported,
            None => *supports_kinds.insert(supports_kind_match(socket)?),
        };
        let mut uplinks = ip.bridged_uplinks().await?;
        uplinks.retain(|name| plan.bridges.iter().all(|planned| planned.name != *name));
        if is_supported {
            return Ok(Self::ByKind(uplinks));
        }
        let mut members: BTreeSet<String> = ip.non_bridge_interfaces().await?;
        members.extend(uplinks);
        // Include the device even if it does not exist yet, so that traffic from other nodes is
        // accepted.
        members.extend(Some(plan.device.clone()).filter(|device| !device.is_empty()));
        Ok(Self::ByName(Interfaces { name: "no-bridges", id: u32::MAX, members }))
    }

    /// Matches packets from or to a bridge that is not an uplink.
    pub(crate) fn match_bridge(&self, side: Side, rule: Expressions) -> Expressions {
        match self {
            Self::ByKind(uplinks) => uplinks
                .iter()
                .fold(rule.kind(side, "bridge"), |rule, name| rule.not_interface(side, name)),
            Self::ByName(others) => rule.interface_not_in_set(side, others),
        }
    }

    /// Returns the set that the rules refer to, if any.
    pub(crate) fn set(&self) -> Option<&Interfaces> {
        match self {
            Self::ByKind(_) => None,
            Self::ByName(others) => Some(others),
        }
    }
}

/// Returns whether the kernel accepts a rule that matches on the interface kind. This is a dry run.
fn supports_kind_match(socket: &mut Netlink) -> Result<bool, HostError> {
    const TABLE: &str = "smr-question";
    const CHAIN: Chain =
        Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: 0 };
    let rule = Expressions::new().kind(Side::From, "bridge");
    let changes = vec![
        nft::add_table(Family::Inet, TABLE),
        nft::add_chain(Family::Inet, TABLE, &CHAIN),
        nft::append_rule(Family::Inet, TABLE, CHAIN.name, rule, ""),
    ];
    match nft::check(socket, changes) {
        Ok(()) => Ok(true),
        // The rule was rejected, normally with EOPNOTSUPP. Whatever the reason, matching by name
        // works on every kernel.
        Err((2, _)) => Ok(false),
        Err((_, source)) => Err(nft_error("detect the kernel's nf_tables features", source)),
    }
}
