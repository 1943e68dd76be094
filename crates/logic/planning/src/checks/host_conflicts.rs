//! Admission checks that reject objects which would break a node's connectivity, take one of its
//! ports or mount its data directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use smr_keyspace::OBJECTS;
use smr_mesh::{EssentialAddress, occupied, overlaps};
use smr_model::{
    Definition, Kind, ObjectKey, PortBinding, Spec, port_ranges,
    spec::{ContainersSpec, NetworkSpec, VolumeType},
};

use crate::{Error, HostReservations, Listening, Planner};

/// The network driver that adds a route on the host.
const BRIDGE_DRIVER: &str = "bridge";

/// The cluster state that a request's definitions are checked against. Empty if none of them can
/// conflict.
#[derive(Debug, Default)]
pub(crate) struct ConflictCheck {
    essential: Vec<EssentialAddress>,
    /// The range of the cluster network.
    overlay: Option<IpNet>,
    /// Ranges of bridge networks, both stored and in this request.
    ranges: BTreeMap<ObjectKey, IpNet>,
    reservations: BTreeMap<String, Option<HostReservations>>,
}

/// Returns the range that a bridge network occupies on each host.
fn range(definition: &Definition) -> Option<IpNet> {
    let Spec::Network(spec) = &definition.spec else { return None };
    is_bridge(spec).then(|| spec.ipv4_address_pool.parse().ok()).flatten()
}

fn is_bridge(spec: &NetworkSpec) -> bool {
    spec.driver.is_empty() || spec.driver == BRIDGE_DRIVER
}

/// Returns whether `key` is the cluster network, from which nodes lease subnets regardless of its
/// definition.
fn is_cluster_network(key: &ObjectKey) -> bool {
    (key.group.as_str(), key.name.as_str()) == ("internal", "cluster")
}

/// Returns the host ports that the containers would use, each with whether it is through host
/// networking. Of a range, only the ports in `reserved` are returned.
fn host_ports(spec: &ContainersSpec, reserved: &BTreeSet<u16>) -> Vec<(PortBinding, bool)> {
    let is_host = spec.network_mode == "host";
    let mut found = Vec::new();
    for (_, range) in port_ranges(&spec.ports) {
        let used = if is_host { Some(range.container.clone()) } else { range.fixed_host() };
        for &port in used.into_iter().flat_map(|used| reserved.range(used)) {
            let (protocol, host_ip) = (range.protocol, range.host_ip.clone());
            let binding = PortBinding {
                container: port,
                protocol,
                host: Some(port),
                host_ip,
                host_range: None,
            };
            found.push((binding, is_host));
        }
    }
    found
}

/// Returns the host paths that the containers mount, each with its field path.
fn host_paths(spec: &ContainersSpec) -> Vec<(String, &str)> {
    let volumes = spec.volumes.iter().enumerate();
    let volumes = volumes
        .filter(|(_, volume)| matches!(volume.kind, VolumeType::Bind | VolumeType::Files))
        .map(|(index, volume)| (format!("spec.volumes[{index}]"), volume.host_path.as_str()));
    let files = spec.resources.iter().enumerate();
    let files =
        files.map(|(index, file)| (format!("spec.resources[{index}]"), file.host_path.as_str()));
    let all = volumes.chain(files).filter(|(_, path)| !path.is_empty());
    all.map(|(field, path)| (format!("{field}.hostPath"), path)).collect()
}

impl Planner<'_> {
    /// Reads the state needed to check `definitions`.
    pub(crate) fn conflict_check(
        &self,
        definitions: &[Definition],
    ) -> Result<ConflictCheck, Error> {
        let mut check = ConflictCheck::default();
        if definitions.iter().any(|it| range(it).is_some()) {
            check.essential = self.essential_addresses()?;
            check.overlay = self.network_state()?.config.map(|config| config.network.into());
            for kv in &self.scan(OBJECTS.of_kind(Kind::Network).query())?.kvs {
                // The agent reports unreadable objects.
                let Ok(object) = self.decode(kv) else { continue };
                let range = range(&object.definition);
                check.ranges.extend(range.map(|range| (object.key(), range)));
            }
            for definition in definitions {
                match range(definition) {
                    Some(range) => drop(check.ranges.insert(definition.key(), range)),
                    None => drop(check.ranges.remove(&definition.key())),
                }
            }
        }
        let needs_host = |definition: &Definition| match &definition.spec {
            Spec::Containers(spec, _) => !spec.ports.is_empty() || !host_paths(spec).is_empty(),
            _ => false,
        };
        if definitions.iter().any(needs_host) {
            check.reservations = self.host_reservations()?;
        }
        Ok(check)
    }
}

impl ConflictCheck {
    /// Rejects a definition that conflicts with a node's resources. Conflicts already present in
    /// `stored` are tolerated.
    pub(crate) fn check(
        &self,
        wanted: &Definition,
        stored: Option<&Definition>,
    ) -> Result<(), Error> {
        let key = wanted.key();
        if let Spec::Containers(spec, _) = &wanted.spec {
            let stored = match stored.map(|stored| &stored.spec) {
                Some(Spec::Containers(spec, _)) => Some(spec),
                _ => None,
            };
            return self.check_containers(&key, spec, stored.map(|it| &**it));
        }
        let Some(wanted) = range(wanted) else { return Ok(()) };
        if stored.and_then(range) == Some(wanted)
            || (self.overlay.is_some() && is_cluster_network(&key))
        {
            return Ok(());
        }
        let reject = |message: String, hint: &str| {
            Err(Error::invalid(&key, "spec.ipv4AddressPool", message, hint))
        };
        if let Some(found) = occupied(wanted, &self.essential, &[]) {
            let hint = "choose a range that no host uses, or omit the field";
            return reject(found.to_string(), hint);
        }
        if let Some(overlay) = self.overlay.filter(|overlay| overlaps(*overlay, wanted)) {
            let message = format!("`{wanted}` overlaps the overlay network's range `{overlay}`");
            let hint = "choose another range; only networks with `driver: overlay` can use part of the overlay range";
            return reject(message, hint);
        }
        let mut others = self.ranges.iter().filter(|(other, _)| **other != key);
        if let Some((other, range)) = others.find(|(_, range)| overlaps(**range, wanted)) {
            let message = format!("`{wanted}` overlaps `{range}` of `{other}`");
            return reject(message, "choose another range, or omit the field");
        }
        Ok(())
    }

    fn check_containers(
        &self,
        key: &ObjectKey,
        spec: &ContainersSpec,
        stored: Option<&ContainersSpec>,
    ) -> Result<(), Error> {
        let listeners = self.reservations.values().flatten().flat_map(|it| &it.ports);
        let reserved = listeners.map(|it| it.port).collect();
        let before = stored.map(|it| host_ports(it, &reserved)).unwrap_or_default();
        for (binding, is_host) in host_ports(spec, &reserved) {
            if before.iter().any(|it| *it == (binding.clone(), is_host)) {
                continue;
            }
            let Some((port, listening)) = self.port_conflict(&binding, is_host) else { continue };
            let protocol = binding.protocol.as_str();
            let message = format!(
                "host port `{port}/{protocol}` is in use by the node itself (`{}`)",
                listening.key
            );
            let hint = match listening.address {
                // The node listens on one address only, so binding another address would work.
                Some(_) => {
                    format!("specify the host address to bind to, such as `192.0.2.7:{port}`")
                }
                None => "choose another port, or change the node's port in `smr.toml`".to_owned(),
            };
            return Err(Error::invalid(key, "spec.ports", message, hint));
        }
        let known = stored.map(host_paths).unwrap_or_default();
        for (field, host_path) in host_paths(spec) {
            if known.iter().any(|(_, known)| *known == host_path) {
                continue;
            }
            let is_data_dir = |host: &Option<HostReservations>| {
                host.as_ref().is_some_and(|host| host.is_in_data_dir(host_path))
            };
            if let Some((node, _)) = self.reservations.iter().find(|(_, host)| is_data_dir(host)) {
                let message = format!(
                    "`{host_path}` is where node `{node}` stores the cluster's data and keys"
                );
                let hint =
                    "mount another directory; use `smrctl backup` to back up the cluster's data";
                return Err(Error::invalid(key, field, message, hint));
            }
        }
        Ok(())
    }

    /// Returns the conflicting port and listener if every node uses the port itself. If any node
    /// does not, the container can run there.
    fn port_conflict(&self, binding: &PortBinding, is_host: bool) -> Option<(u16, &Listening)> {
        let port = if is_host { binding.container } else { binding.host? };
        let at: Option<IpAddr> = binding.host_ip.parse().ok();
        let mut key = None;
        for reserved in self.reservations.values() {
            let listener = reserved.as_ref()?.conflicting_listener(
                port,
                binding.protocol,
                at.filter(|ip| !ip.is_unspecified()),
            )?;
            // With host networking the process may bind only a different address, so a conflict is
            // not certain.
            if is_host && listener.address.is_some() {
                return None;
            }
            key.get_or_insert(listener);
        }
        Some((port, key?))
    }
}
