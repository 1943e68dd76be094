//! Tracks the host ports that local replicas publish, so that the node's own listeners can release
//! them.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{PortMapping, Protocol, ReplicaKey, ReplicaStatus};
use tokio::sync::watch;

/// Host ports with their protocol.
pub type HostPorts = BTreeSet<(u16, Protocol)>;

/// The published ports, derived from local statuses. A status lists its ports from before the
/// container is created until it is removed.
#[derive(Default)]
pub(crate) struct PublishedPorts {
    by_replica: BTreeMap<ReplicaKey, HostPorts>,
    all: watch::Sender<HostPorts>,
}

impl PublishedPorts {
    pub(crate) fn new<'a>(
        statuses: impl Iterator<Item = (&'a ReplicaKey, &'a ReplicaStatus)>,
    ) -> Self {
        let mut ports = Self::default();
        statuses.for_each(|(key, status)| ports.update(key, Some(status)));
        ports
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<HostPorts> {
        self.all.subscribe()
    }

    /// Applies a replica's status; `None` if the replica was removed.
    pub(crate) fn update(&mut self, key: &ReplicaKey, status: Option<&ReplicaStatus>) {
        // Docker does not bind ingress ports; the node itself does.
        let bound = status.iter().flat_map(|it| &it.ports).filter(|port| !port.is_ingress());
        let ports: HostPorts = bound.flat_map(host_ports).collect();
        if self.by_replica.get(key).map_or(ports.is_empty(), |known| *known == ports) {
            return;
        }
        self.by_replica.insert(key.clone(), ports);
        self.by_replica.retain(|_, ports| !ports.is_empty());
        self.all.send_replace(self.by_replica.values().flatten().copied().collect());
    }
}

fn host_ports(mapping: &PortMapping) -> Vec<(u16, Protocol)> {
    let protocol = match mapping.container.rsplit_once('/') {
        Some((_, "udp")) => Protocol::Udp,
        Some((_, "sctp")) => Protocol::Sctp,
        _ => Protocol::Tcp,
    };
    let ports = mapping.host.rsplit(':').next().unwrap_or_default();
    let ports = ports.split('/').next().unwrap_or_default();
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    match (first.parse::<u16>(), last.parse()) {
        (Ok(first), Ok(last)) => (first..=last).map(|port| (port, protocol)).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_ranges_count_and_ports_are_released_with_their_replica() {
        let key = ReplicaKey::new("g", "media", 1);
        let mut status = ReplicaStatus::new(key.clone(), "n", 1, jiff::Timestamp::UNIX_EPOCH);
        let mapping = |(container, host): (&str, &str)| PortMapping {
            container: container.into(),
            host: host.into(),
            mode: None,
        };
        status.ports = [("1-2/udp", "[::]:11-12"), ("80", "8080"), ("81", "")].map(mapping).into();
        let mut ports = PublishedPorts::new([(&key, &status)].into_iter());
        let all = ports.subscribe();
        assert_eq!(
            *all.borrow(),
            [(11, Protocol::Udp), (12, Protocol::Udp), (8080, Protocol::Tcp)].into()
        );
        ports.update(&key, None);
        assert!(all.borrow().is_empty());
    }
}
