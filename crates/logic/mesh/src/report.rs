//! Link reports, and the maps that plans are built from.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};

use crate::{Lease, ParseError, PlanInput, SubnetKey};

/// All leases of the network.
pub type Leases = BTreeMap<SubnetKey, Lease>;

/// The link report of each node, by node ID.
pub type Reports = BTreeMap<u64, LinkReport>;

/// The state of one peer as seen by the local device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Observation {
    /// Whether the peer replies; `None` until that is known.
    pub alive: Option<bool>,
    /// The source of the peer's last authenticated packet.
    pub endpoint: Option<SocketAddr>,
}

/// One node's report on its links, stored in the table `LINK_REPORTS` and written only on change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkReport {
    /// Nodes that are up but do not reply.
    #[serde(default)]
    pub unreachable: BTreeSet<u64>,
    /// The observed endpoints of nodes that differ from their leases, because of NAT.
    #[serde(default)]
    pub endpoints: BTreeMap<u64, SocketAddr>,
    /// Whether the node has IPv6 targets for published ports, but does not forward IPv6 to them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_ipv6_forwarding: bool,
}

impl LinkReport {
    /// Builds this node's report from its device's observations.
    ///
    /// A node that is down is not reported as unreachable, because the link is not at fault. The
    /// previous entry is kept for a node whose state is not known yet. An endpoint is reported only
    /// if it differs from the lease.
    pub fn observe(view: &PlanInput<'_>, seen: &BTreeMap<u64, Observation>) -> Self {
        let previous = view.reports.get(&view.me);
        let mut report = Self::default();
        for lease in view.leases.values() {
            let Some(node) = lease.node().filter(|node| *node != view.me) else { continue };
            let observed = seen.get(&node).copied().unwrap_or_default();
            let was_unreachable =
                previous.is_some_and(|previous| previous.unreachable.contains(&node));
            if !view.down.contains(&node) && observed.alive.map_or(was_unreachable, |alive| !alive)
            {
                report.unreachable.insert(node);
            }
            let differs_from_lease =
                |endpoint: &SocketAddr| *endpoint != lease.endpoint(view.config);
            let endpoint = match observed.alive {
                Some(true) => observed.endpoint,
                _ => previous.and_then(|previous| previous.endpoints.get(&node).copied()),
            };
            if let Some(endpoint) = endpoint.filter(differs_from_lease) {
                report.endpoints.insert(node, endpoint);
            }
        }
        report
    }

    /// Parses the value at `key`.
    pub fn parse(key: &str, json: &[u8]) -> Result<Self, ParseError> {
        serde_json::from_slice(json)
            .map_err(|source| ParseError::Json { key: key.to_owned(), source })
    }

    /// Serializes the report for storage.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report always serializes to JSON")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NetworkConfig, PublicKey};

    #[test]
    fn a_report_contains_the_observations() {
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        let lease = |node: u8| {
            Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, PublicKey([node; 32]))
        };
        let leases: Leases = (1..=7)
            .map(|node| (SubnetKey::parse(&format!("10.10.{node}.0-24")).unwrap(), lease(node)))
            .collect();
        let seen = |alive, endpoint: &str| Observation { alive, endpoint: endpoint.parse().ok() };
        let seen: BTreeMap<u64, Observation> = [
            (2, seen(Some(true), "10.77.0.2:51820")),
            (3, seen(Some(true), "5.6.7.8:1000")),
            (4, seen(Some(false), "10.77.0.4:51820")),
            (5, seen(Some(false), "")),
            (6, seen(None, "")),
        ]
        .into();
        let before = LinkReport {
            unreachable: [2, 6, 9].into(),
            endpoints: [(4, "9.9.9.9:9".parse().unwrap())].into(),
            ..LinkReport::default()
        };
        let (reports, down) = ([(1, before)].into(), [5].into());
        let view = PlanInput {
            restricted: &Default::default(),
            me: 1,
            config: &config,
            leases: &leases,
            reports: &reports,
            down: &down,
        };
        let report = LinkReport::observe(&view, &seen);
        assert_eq!(
            report.to_json(),
            r#"{"unreachable":[4,6],"endpoints":{"3":"5.6.7.8:1000","4":"9.9.9.9:9"}}"#
        );
        let reports = [(1, report.clone())].into();
        assert_eq!(
            LinkReport::observe(&PlanInput { reports: &reports, ..view }, &seen),
            report,
            "it settles"
        );
    }

    #[test]
    fn a_report_survives_being_stored() {
        let report = LinkReport {
            unreachable: [3, 5].into(),
            endpoints: [(7, "1.2.3.4:5".parse().unwrap())].into(),
            ..LinkReport::default()
        };
        let json = report.to_json();
        assert_eq!(json, r#"{"unreachable":[3,5],"endpoints":{"7":"1.2.3.4:5"}}"#);
        assert_eq!(LinkReport::parse("/smr/mesh/1", json.as_bytes()).unwrap(), report);
        assert_eq!(LinkReport::parse("/smr/mesh/1", b"{}").unwrap(), LinkReport::default());
    }
}
