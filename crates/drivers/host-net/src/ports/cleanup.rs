//! Deletes the conntrack entries that would keep a client at a target that cannot serve it.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
};

use smr_mesh::{HostPort, NodeNumber, Transit, Transport};

use super::{CONNECTION_MARK, plan::PortPlan, protocol_number};
use crate::{
    conntrack::{Connection, Connections, Filter, Handshakes},
    probe,
};

/// The way in which a connection arrived. Each has its own targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Arrival {
    /// At an address of this host, on this port.
    Entry(u16),
    /// From another node, for this port.
    Forwarded(u16),
    /// From another node's proxy, for this transit address.
    Replica(SocketAddr),
}

impl Arrival {
    fn new(destination: SocketAddr) -> Self {
        let transit = match destination.ip() {
            IpAddr::V4(address) => Transit::parse(address),
            IpAddr::V6(address) => Transit::parse_v6(address),
        };
        match transit {
            None => Self::Entry(destination.port()),
            Some(Transit::Port { .. }) => Self::Forwarded(destination.port()),
            Some(Transit::Replica { .. }) => Self::Replica(destination),
        }
    }
}

/// All translations that the rules make: protocol, arrival and target.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Translations(BTreeSet<(u8, Arrival, SocketAddr)>);

impl Translations {
    pub(super) fn new(plan: &PortPlan<'_>) -> Self {
        let mut all = BTreeSet::new();
        for (port, _) in plan.ports() {
            let HostPort { transport, number } = port;
            for is_v4 in [true, false] {
                for (arrival, slots) in [
                    (Arrival::Entry(number), plan.entry_slots(port, is_v4)),
                    (Arrival::Forwarded(number), plan.forwarded_slots(port, is_v4)),
                ] {
                    all.extend(
                        slots.into_iter().map(|to| (protocol_number(transport), arrival, to)),
                    );
                }
            }
        }
        all.extend(plan.replicas().map(|((transport, from), to)| {
            (protocol_number(*transport), Arrival::Replica((*from).into()), (*to).into())
        }));
        Self(all)
    }

    /// Returns whether `other` has all of these translations.
    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// Returns the UDP ports that lead somewhere, each with whether that is for IPv4.
    fn served_udp_ports(&self) -> BTreeSet<(u16, bool)> {
        let ports = self.0.iter().filter_map(|(protocol, arrival, target)| match arrival {
            Arrival::Entry(port) if *protocol == protocol_number(Transport::Udp) => {
                Some((*port, target.is_ipv4()))
            }
            _ => None,
        });
        ports.collect()
    }

    /// Deletes the UDP flows and `overdue` handshakes to targets that were removed since `before`,
    /// or to any unknown target if `before` is unknown. Returns the other unanswered handshakes.
    pub(super) fn delete_stale(
        &self,
        before: Option<&Self>,
        overdue: &Handshakes,
    ) -> io::Result<Handshakes> {
        let removed: Option<BTreeSet<IpAddr>> = before
            .map(|before| before.0.difference(&self.0).map(|(_, _, target)| target.ip()).collect());
        let is_removed = |it: &Connection| {
            it.mark & CONNECTION_MARK != 0
                && !self.0.contains(&(it.protocol, Arrival::new(it.address), it.replica))
        };
        let is_local = |replica: IpAddr| Transit::entry_of(replica).is_none();
        let all = Filter::Mark(CONNECTION_MARK);
        Connections::open()?.delete_stale(removed.as_ref(), all, is_removed, is_local, overdue)
    }

    /// Deletes the untranslated UDP flows to ports that have got their first target since `before`.
    /// A client that sent too early would otherwise bypass the rules for as long as it keeps sending.
    pub(super) fn delete_untranslated(
        &self,
        before: Option<&Self>,
        own_addresses: &BTreeSet<IpAddr>,
    ) -> io::Result<()> {
        let known = before.map(Self::served_udp_ports).unwrap_or_default();
        let new = &self.served_udp_ports() - &known;
        if new.is_empty() {
            return Ok(());
        }
        let mut connections = Connections::open()?;
        let mut flows = connections.list(Filter::All)?;
        flows.retain(|it| {
            it.protocol == protocol_number(Transport::Udp)
                && it.replica == it.address
                && new.contains(&(it.address.port(), it.address.is_ipv4()))
                && own_addresses.contains(&it.address.ip())
                && !it.address.ip().is_loopback()
        });
        connections.delete(&flows)
    }
}

/// Deletes all connections that were forwarded to `target`, and makes their TCP clients notice.
/// Returns the number of connections.
pub(super) fn reset_connections_to(target: NodeNumber) -> io::Result<usize> {
    let mut connections = Connections::open()?;
    let mut found = connections.list(Filter::Mark(CONNECTION_MARK))?;
    found.retain(|it| match it.replica.ip() {
        IpAddr::V4(address) => target.range().contains(&address),
        IpAddr::V6(address) => target.range_v6().contains(&address),
    });
    connections.delete(&found)?;
    for connection in found.iter().filter(|it| it.is_open_stream()) {
        if let Err(error) = probe::send_empty_ack(connection.address, connection.client) {
            tracing::debug!(%error, client = %connection.client, "cannot reset an idle connection");
        }
    }
    Ok(found.len())
}
