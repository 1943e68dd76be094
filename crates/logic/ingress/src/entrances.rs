//! Finds the nodes that visitors should be led to, and their public addresses.

use std::{collections::BTreeMap, net::IpAddr};

use smr_model::{
    Availability, Health, Member, NodeHealth, NodeSettings, NodeTroubles, PUBLIC_ADDRESS_LABEL,
    TroubleSubject, parse_public_addresses,
};

use crate::CLOSED_PORTS_SETTING;

/// The addresses of the nodes that take visitors, by node. Each has at least one.
pub type Entrances = BTreeMap<u64, Vec<IpAddr>>;

/// The records that decide whether a node takes visitors, each by node.
#[derive(Debug, Clone, Default)]
pub struct EntranceRecords {
    /// The members.
    pub members: BTreeMap<u64, Member>,
    /// What administrators have set.
    pub settings: BTreeMap<u64, NodeSettings>,
    /// What the leader has found.
    pub health: BTreeMap<u64, NodeHealth>,
    /// What the nodes report.
    pub troubles: BTreeMap<u64, NodeTroubles>,
    /// The addresses at which other nodes reach them.
    pub addresses: BTreeMap<u64, IpAddr>,
}

/// Returns the nodes that pass their health checks, as far as the records tell.
pub fn entrances(records: &EntranceRecords) -> Entrances {
    let members = || records.members.values();
    let is_known_in_public = |member: &Member| match records.label_of(member.id) {
        Some(addresses) => !addresses.is_empty(),
        None => records.own_address(member).is_some_and(|it| !is_private(it)),
    };
    // Visitors from the internet cannot reach a private address. Nodes that are down count here
    // too, so that their loss does not put the private addresses into a public zone.
    let is_public = members().any(is_known_in_public);

    let addresses_of = |member: &Member| {
        let own = records.own_address(member).filter(|it| !is_public || !is_private(*it));
        records.label_of(member.id).unwrap_or_else(|| Vec::from_iter(own))
    };
    let serving = members().filter(|member| records.serves(member));
    serving.map(|it| (it.id, addresses_of(it))).filter(|(_, all)| !all.is_empty()).collect()
}

impl EntranceRecords {
    fn label_of(&self, node: u64) -> Option<Vec<IpAddr>> {
        parse_public_addresses(self.settings.get(&node)?.labels.get(PUBLIC_ADDRESS_LABEL)?)
    }

    /// A worker reports its own address, and a host in a site's DNS records can obtain its certificates.
    /// Of all workers, only an edge worker's address is therefore used: it has the routes' keys anyway.
    fn own_address(&self, member: &Member) -> Option<IpAddr> {
        let is_edge = self.settings.get(&member.id).is_some_and(NodeSettings::is_edge);
        let address = self.addresses.get(&member.id).filter(|_| !member.restricted || is_edge)?;
        Some(*address).filter(|it| !it.is_loopback() && !it.is_unspecified())
    }

    fn serves(&self, member: &Member) -> bool {
        // A node without its engine still forwards to the others.
        let forwards = |it: &NodeHealth| it.state != Health::Down || it.is_down_by_engine();
        let is_up = self.health.get(&member.id).map_or(member.epoch > 0, forwards);
        let is_drained =
            self.settings.get(&member.id).is_some_and(|it| it.availability == Availability::Drain);

        let mut troubles = self.troubles.get(&member.id).into_iter().flat_map(|it| &it.items);
        let is_closed = troubles.any(|trouble| match &trouble.subject {
            TroubleSubject::NoVisitors => true,
            TroubleSubject::Host { setting } => setting == CLOSED_PORTS_SETTING,
            _ => false,
        });
        is_up && !is_drained && !is_closed
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => {
            // 100.64.0.0/10, of carriers' NAT and of VPNs.
            let is_shared = matches!(it.octets(), [100, 64..=127, ..]);
            it.is_private() || it.is_link_local() || is_shared
        }
        IpAddr::V6(it) => it.is_unique_local() || it.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::{from_value, json};
    use smr_model::Trouble;

    use super::*;

    fn cluster(addresses: &[&str]) -> EntranceRecords {
        let mut records = EntranceRecords::default();
        for (id, address) in (1..).zip(addresses) {
            let member = json!({"id": id, "name": "n", "peer": "", "epoch": 1, "joined": Timestamp::UNIX_EPOCH});
            records.members.insert(id, from_value(member).unwrap());
            records.addresses.insert(id, address.parse().unwrap());
        }
        records
    }

    impl EntranceRecords {
        fn listed(&self) -> Vec<String> {
            entrances(self).into_values().flatten().map(|it| it.to_string()).collect()
        }

        fn label(&mut self, node: u64, name: &str, value: &str) {
            self.settings.entry(node).or_default().labels.insert(name.into(), value.into());
        }

        fn set_down(&mut self, node: u64, cause: &str) {
            let health = json!({"state": "down", "since": Timestamp::UNIX_EPOCH, "cause": cause});
            self.health.insert(node, from_value(health).unwrap());
        }

        fn report(&mut self, node: u64, subject: TroubleSubject) {
            let trouble = Trouble { subject, since: Timestamp::UNIX_EPOCH, message: String::new() };
            self.troubles.insert(node, NodeTroubles { items: vec![trouble] });
        }
    }

    #[test]
    fn only_nodes_that_forward_visitors_are_listed() {
        let mut records = cluster(&["192.0.2.1"; 9]);
        records.set_down(1, "silence");
        records.set_down(2, "engine");
        records.settings.entry(3).or_default().availability = Availability::Drain;
        records.settings.entry(4).or_default().availability = Availability::Pause;
        records.report(5, TroubleSubject::NoVisitors);
        records.report(6, TroubleSubject::Host { setting: CLOSED_PORTS_SETTING.into() });
        records.report(7, TroubleSubject::Overlay { peer: 1 });
        records.members.get_mut(&8).unwrap().epoch = 0;
        records.label(9, PUBLIC_ADDRESS_LABEL, "none");

        assert_eq!(Vec::from_iter(entrances(&records).into_keys()), [2, 4, 7]);
    }

    #[test]
    fn private_addresses_are_listed_only_in_a_cluster_that_has_no_others() {
        let mut records = cluster(&["10.0.0.1", "100.64.0.2", "fd00::3", "127.0.0.1"]);
        assert_eq!(records.listed(), ["10.0.0.1", "100.64.0.2", "fd00::3"]);

        records.label(1, PUBLIC_ADDRESS_LABEL, "192.0.2.1,2001:db8::1");
        assert_eq!(records.listed(), ["192.0.2.1", "2001:db8::1"]);

        records.set_down(1, "silence");
        assert_eq!(records.listed(), [""; 0]);
    }

    #[test]
    fn a_worker_cannot_draw_visitors_to_an_address_of_its_choice() {
        let mut records = cluster(&["10.0.0.1", "192.0.2.2"]);
        records.members.get_mut(&2).unwrap().restricted = true;
        assert_eq!(records.listed(), ["10.0.0.1"]);

        records.label(2, NodeSettings::EDGE_LABEL, "true");
        assert_eq!(records.listed(), ["192.0.2.2"]);
    }
}
