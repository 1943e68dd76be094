//! Policy routing rules that look up overlay addresses in the main table first. Programs such as
//! Tailscale have their own tables, which take precedence and may divert whole ranges.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use rtnetlink::packet_route::{
    AddressFamily,
    route::{RouteHeader, RouteProtocol},
    rule::{RuleAction, RuleAttribute, RuleMessage},
};

use super::{EnsureOutcome, HostError, ROUTE_PROTOCOL, RouteNetlink, netlink_error};
use crate::dump;

/// The rule priority: ahead of Tailscale's rules, which start at 5210.
const PRIORITY: u32 = 5153;

impl RouteNetlink {
    /// Adds a rule for each range and deletes our other rules. The rules ignore the main table's
    /// default route.
    pub(in super::super) async fn ensure_rules(
        &self,
        cidrs: &[IpNet],
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let is_v4 = family == AddressFamily::Inet;
            // A kernel without policy routing needs no rules and rejects them.
            let Some(existing) = self.our_rules(family, PRIORITY).await? else { continue };
            let wanted = cidrs.iter().filter(|range| range.addr().is_ipv4() == is_v4);
            self.change_rules(existing, wanted.copied().collect(), outcome).await?;
        }
        Ok(())
    }

    async fn change_rules(
        &self,
        existing: Vec<RuleMessage>,
        mut missing: BTreeSet<IpNet>,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        for message in existing {
            let range = destination(&message);
            if range.is_some_and(|range| missing.remove(&range)) {
                continue;
            }
            self.delete_rule(message).await?;
            let range = range.map(|range| range.to_string()).unwrap_or_default();
            outcome.changes.push(format!("routing rule for `{range}` deleted"));
        }
        for range in missing {
            let added = self.handle.rule().add(rule(range)).execute().await;
            added.map_err(|error| {
                netlink_error(format!("add a routing rule for `{range}`"), error)
            })?;
            outcome.changes.push(format!("routing rule for `{range}` added"));
        }
        Ok(())
    }

    /// Deletes the rules for all ranges.
    pub(super) async fn remove_rules(&self) -> Result<(), HostError> {
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            for message in self.our_rules(family, PRIORITY).await?.unwrap_or_default() {
                self.delete_rule(message).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn delete_rule(&self, message: RuleMessage) -> Result<(), HostError> {
        let deleted = self.handle.rule().del(message).execute().await;
        deleted.map_err(|error| netlink_error("delete a routing rule", error))
    }

    /// Lists our rules with this priority. Returns `None` if the kernel lacks policy routing or this IP version.
    pub(super) async fn our_rules(
        &self,
        family: AddressFamily,
        priority: u32,
    ) -> Result<Option<Vec<RuleMessage>>, HostError> {
        let is_wanted = |it: &RuleMessage| {
            is_ours(it) && it.attributes.contains(&RuleAttribute::Priority(priority))
        };
        let found =
            dump::collect(|| self.handle.rule().dump().match_family(family).execute()).await;
        match found.map_err(|error| netlink_error("list routing rules", error)) {
            Ok(found) => Ok(Some(found.into_iter().filter(is_wanted).collect())),
            // EOPNOTSUPP, EAFNOSUPPORT
            Err(HostError::Route { source, .. })
                if matches!(source.raw_os_error(), Some(95 | 97)) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn rule(range: IpNet) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = match range.addr() {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    };
    message.header.dst_len = range.prefix_len();
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Destination(range.network()),
        RuleAttribute::Priority(PRIORITY),
        RuleAttribute::SuppressPrefixLen(0),
        RuleAttribute::Protocol(RouteProtocol::from(ROUTE_PROTOCOL)),
    ];
    message
}

fn is_ours(message: &RuleMessage) -> bool {
    let marker = RuleAttribute::Protocol(RouteProtocol::from(ROUTE_PROTOCOL));
    message.attributes.contains(&marker)
}

pub(super) fn destination(message: &RuleMessage) -> Option<IpNet> {
    let address = message.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::Destination(address) => Some(*address),
        _ => None,
    });
    IpNet::new(address?, message.header.dst_len).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_read_as_written() {
        for range in ["10.10.0.0/16", "fd00:10::/48"].map(|it| it.parse().unwrap()) {
            let message = rule(range);
            assert!(is_ours(&message));
            assert_eq!(destination(&message), Some(range));
        }
        assert!(!is_ours(&RuleMessage::default()));
    }
}
