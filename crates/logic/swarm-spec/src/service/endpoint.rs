//! The networks, names and published ports of a service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    ops::RangeInclusive,
};

use serde_json::Value;
use smr_docker_spec::{
    network::{BRIDGE, CLUSTER, INGRESS},
    resource::string_map,
};
use smr_model::{
    Definition, Kind, MAX_INGRESS_PORTS, Protocol, is_host_name, port_ranges,
    spec::{ContainersSpec, EndpointMode, Port, PortMode},
};

use super::{Conversion, Names, Result, amount, containers, invalid, items, object, text};
use crate::identity::object_key;

/// The range from which a published port is assigned if a service does not specify one.
const DYNAMIC_PORTS: RangeInclusive<u16> = 30000..=32767;
/// The placeholder for a host port that has not been assigned yet.
const UNASSIGNED: &str = "0";
/// The maximum number of ports in a spec.
const MAX_PORTS: usize = 4096;

impl Conversion<'_> {
    pub(super) fn read_networks(&mut self) {
        let attachments = items(&self.task()["Networks"]);
        for attachment in attachments {
            let target = text(&attachment["Target"]);
            let Some((_, mut network)) = self.names.network(target) else {
                self.refuse(match target {
                    INGRESS => "a service cannot be attached to the ingress network; use --publish"
                        .to_owned(),
                    _ => format!("network {target} not found"),
                });
                continue;
            };
            if network.group.is_empty() && matches!(network.name.as_str(), "host" | "none") {
                self.spec.network_mode = network.name;
                continue;
            }
            for alias in items(&attachment["Aliases"]).iter().map(text) {
                if !is_host_name(alias) {
                    self.warnings
                        .push(format!("the alias {alias:?} has no effect: it is not a DNS name"));
                } else if !matches!(network.name.as_str(), BRIDGE | CLUSTER) {
                    network.aliases.push(alias.to_owned());
                }
            }
            let driver_options = string_map(&attachment["DriverOpts"]);
            if !driver_options.is_empty() {
                let options = object(&[("DriverOpts", driver_options.into_iter().collect())]);
                self.spec.engine.network_options.insert(network.name.clone(), options);
            }
            self.spec.networks.push(network);
        }
        // Only object-level aliases resolve to the virtual IP and get a `tasks.` name. They apply
        // to all of the object's networks, so only aliases common to every network qualify.
        let mut shared: Option<BTreeSet<&str>> = None;
        for network in &self.spec.networks {
            let names = network.aliases.iter().map(String::as_str);
            shared = Some(
                names.filter(|it| shared.as_ref().is_none_or(|all| all.contains(it))).collect(),
            );
        }
        let key = object_key(Kind::Containers, self.name(), &string_map(&self.request["Labels"]));
        let names =
            shared.map(|names| names.into_iter().chain([self.name()])).into_iter().flatten();
        let names: BTreeSet<String> =
            names.map(str::to_ascii_lowercase).filter(|it| *it != key.name).collect();
        self.spec.aliases = names.into_iter().collect();
    }

    pub(super) fn read_ports(&mut self) {
        let endpoint = &self.request["EndpointSpec"];
        let has_vip = match text(&endpoint["Mode"]) {
            "" | "vip" => true,
            "dnsrr" => false,
            other => return self.refuse(format!("invalid resolution mode: {other:?}")),
        };
        // Docker's clients send `vip` also where the user has written nothing.
        let has_own_addresses = self.spec.members_endpoint() == Some(EndpointMode::Dns);
        let mode = if has_vip && !has_own_addresses && !self.spec.networks.is_empty() {
            EndpointMode::Vip
        } else {
            EndpointMode::Dns
        };
        self.spec.endpoint = self.spec.has_addresses().then_some(mode);
        if items(&endpoint["Ports"]).len() > MAX_PORTS {
            return self.refuse(format!("a service can publish at most {MAX_PORTS} ports"));
        }
        for port in items(&endpoint["Ports"]) {
            let mode = match text(&port["PublishMode"]) {
                "host" => PortMode::Host,
                "ingress" if has_vip => PortMode::Ingress,
                "ingress" => {
                    self.refuse("EndpointSpec: port published with ingress mode can't be used with dnsrr mode");
                    PortMode::Ingress
                }
                other => return self.refuse(format!("invalid publish mode: {other:?}")),
            };
            let target = amount(&port["TargetPort"]).unwrap_or(0);
            self.spec.ports.push(Port {
                container: match text(&port["Protocol"]).to_ascii_lowercase().as_str() {
                    "tcp" => target.to_string(),
                    protocol => format!("{target}/{protocol}"),
                },
                host: amount(&port["PublishedPort"]).unwrap_or(0).to_string(),
                mode: Some(mode),
                ..Port::default()
            });
        }
    }
}

fn is_unassigned(port: &Port) -> bool {
    port.is_ingress() && port.host == UNASSIGNED
}

/// Returns the explicit host ports of a specification, each with whether it is an ingress port.
pub fn fixed_ports(spec: &ContainersSpec) -> BTreeMap<(u16, Protocol), bool> {
    let mut found = BTreeMap::new();
    for (port, range) in port_ranges(&spec.ports) {
        let hosts = range.fixed_host().into_iter().flatten();
        found.extend(hosts.map(|host| ((host, range.protocol), port.is_ingress())));
    }
    found
}

/// Gives unassigned ports the dynamic port numbers that they already have in `stored`.
pub(super) fn keep_dynamic_ports(spec: &mut ContainersSpec, stored: &ContainersSpec) {
    let is_dynamic =
        |it: &&Port| it.is_ingress() && it.host.parse().is_ok_and(|it| DYNAMIC_PORTS.contains(&it));
    for former in stored.ports.iter().filter(is_dynamic) {
        let protocol = |port: &Port| port.container.ends_with("/udp");
        if !spec.ports.iter().any(|it| it.host == former.host && protocol(it) == protocol(former))
            && let Some(port) = spec
                .ports
                .iter_mut()
                .find(|it| is_unassigned(it) && it.container == former.container)
        {
            port.host.clone_from(&former.host);
        }
    }
}

/// Rejects ports that are new since `stored` and conflict with another service's ports. Then
/// assigns a free dynamic port to each unassigned port.
pub(super) fn claim_ports(
    spec: &mut ContainersSpec,
    stored: &ContainersSpec,
    names: &dyn Names,
) -> Result {
    if spec.ports == stored.ports {
        return Ok(());
    }
    let (own, before, others) = (fixed_ports(spec), fixed_ports(stored), names.published_ports());
    for (port, is_ingress) in own.iter().filter(|(port, mode)| before.get(port) != Some(mode)) {
        // Two services can publish the same port in host mode, on different nodes.
        if let Some(owner) = others.get(port).filter(|owner| *is_ingress || owner.is_ingress) {
            let how = if owner.is_ingress { "an ingress" } else { "a host-published" };
            let (port, name, id) = (port.0, &owner.name, &owner.id);
            return invalid(format!(
                "port '{port}' is already in use by service '{name}' ({id}) as {how} port"
            ));
        }
    }
    let taken: BTreeSet<u16> = own.keys().chain(others.keys()).map(|(number, _)| *number).collect();
    let mut free = DYNAMIC_PORTS.filter(|number| !taken.contains(number));
    for port in spec.ports.iter_mut().filter(|port| is_unassigned(port)) {
        let Some(number) = free.next() else {
            return invalid("all ports from 30000 to 32767 are in use; name a published port");
        };
        port.host = number.to_string();
    }
    Ok(())
}

/// Describes the published ports. Swarm has no ranges, so each port is an entry. Large ranges in
/// host mode would make a response of megabytes, and are shown by their first and last port.
pub(super) fn describe_ports(spec: &ContainersSpec) -> Vec<Value> {
    let fixed =
        || port_ranges(&spec.ports).filter_map(|(port, it)| Some((port, it.fixed_host()?, it)));
    let fits = fixed().map(|(_, hosts, _)| hosts.len()).sum::<usize>() <= MAX_INGRESS_PORTS;
    let mut described = Vec::new();
    for (port, hosts, range) in fixed() {
        let last = *hosts.end();
        let step = if fits || port.is_ingress() { 1 } else { (hosts.len() - 1).max(1) };
        described.extend(hosts.step_by(step).map(|host| {
            object(&[
                ("Protocol", range.protocol.as_str().into()),
                ("TargetPort", (range.container.end() - (last - host)).into()),
                ("PublishedPort", host.into()),
                ("PublishMode", if port.is_ingress() { "ingress" } else { "host" }.into()),
            ])
        }));
    }
    described
}

/// Returns the `Endpoint` of a service. `addresses` holds its virtual IPs by network name.
pub fn endpoint(
    definition: &Definition,
    spec: &Value,
    addresses: &BTreeMap<String, Ipv4Addr>,
    names: &dyn Names,
) -> Value {
    let ports = containers(definition).map(describe_ports).unwrap_or_default();
    let address = |(network, address): (&String, &Ipv4Addr)| {
        let id = names.network(network)?.0;
        Some(object(&[("NetworkID", id.into()), ("Addr", format!("{address}/32").into())]))
    };
    let addresses: Vec<Value> = addresses.iter().filter_map(address).collect();
    let is_allocated = !ports.is_empty() || !items(&spec["TaskTemplate"]["Networks"]).is_empty();
    let asked = Some(&spec["EndpointSpec"]).filter(|it| is_allocated && it.is_object());
    object(&[
        ("Spec", asked.cloned().unwrap_or_else(|| object(&[]))),
        ("Ports", ports.into()),
        ("VirtualIPs", addresses.into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_range_is_described_by_its_ends() {
        let described = |container: &str, host: &str| {
            let port = Port { container: container.into(), host: host.into(), ..Port::default() };
            let ports = describe_ports(&ContainersSpec { ports: vec![port], ..Default::default() });
            ports
                .iter()
                .map(|it| format!("{}:{}", it["PublishedPort"], it["TargetPort"]))
                .collect::<Vec<_>>()
        };
        assert_eq!(described("80-82", "90-92"), ["90:80", "91:81", "92:82"]);
        assert_eq!(described("1-65535/udp", "1-65535"), ["1:1", "65535:65535"]);
    }
}
