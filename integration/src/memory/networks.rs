//! Bridge networks. Containers get addresses on them, but no interfaces.

use std::net::Ipv4Addr;

use anyhow::anyhow;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    State, object,
    server::{Outcome, Refusal, Reply, Request},
    text,
};
use crate::in_namespace;

const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const DEFAULT_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

fn bridge_name(network: &Value) -> String {
    let named = network["Options"][BRIDGE_NAME].as_str().map(str::to_owned);
    named.unwrap_or_else(|| format!("br-{}", &text(&network["Id"])[..12]))
}

/// Returns the first address and the prefix length of `ADDRESS/LENGTH`.
fn parse_subnet(subnet: &str) -> Option<(u32, u32)> {
    let (address, length) = subnet.split_once('/')?;
    Some((address.parse::<Ipv4Addr>().ok()?.to_bits(), length.parse().ok()?))
}

fn subnet_of(network: &Value) -> &str {
    text(&network["IPAM"]["Config"][0]["Subnet"])
}

impl State {
    pub(super) fn create_default_networks(&mut self) -> anyhow::Result<()> {
        let bridge = json!({"Name": "bridge", "Options": {BRIDGE_NAME: "docker0"}});
        let others = [("host", "host"), ("none", "null")];
        let others = others.map(|(name, driver)| json!({"Name": name, "Driver": driver}));
        for network in [bridge].iter().chain(&others) {
            self.create_network(network).map_err(|refusal| anyhow!(refusal.1))?;
        }
        Ok(())
    }

    pub(super) fn network(&self, name: &str) -> Result<&Value, Refusal> {
        let found = self.networks.iter().find(|it| it["Name"] == name || it["Id"] == name);
        found.ok_or(Refusal(404, format!("network {name} not found")))
    }

    pub(super) fn list_networks(&self, request: &Request) -> Outcome {
        let (filters, mut rows) = (request.filters(), Vec::new());
        for network in &self.networks {
            let name = text(&network["Name"]);
            let matches = |filter: &str, value: &str| match filter {
                "name" => Some(name.contains(value)),
                "driver" => Some(network["Driver"] == value),
                "type" => Some(DEFAULT_NETWORKS.contains(&name) == (value == "builtin")),
                _ => None,
            };
            if filters.accept(&network["Labels"], matches)? {
                rows.push(network.clone());
            }
        }
        Ok(Reply::Json(200, rows.into()))
    }

    pub(super) fn create_network(&mut self, request: &Value) -> Outcome {
        let name = text(&request["Name"]);
        if self.network(name).is_ok() {
            return Err(Refusal(409, format!("network with name {name} already exists")));
        }
        let id = self.new_id();
        let mut network = json!({
            "Name": name, "Id": id, "Created": Timestamp::now(), "Scope": "local",
            "Driver": request["Driver"].as_str().unwrap_or("bridge"), "EnableIPv6": false,
            "Internal": request["Internal"] == true, "IPAM": {"Driver": "default", "Config": []},
            "Options": object(&request["Options"]), "Labels": object(&request["Labels"]),
        });
        if network["Driver"] == "bridge" {
            let is_free = |subnet: &String| self.networks.iter().all(|it| subnet_of(it) != subnet);
            let wanted = Some(subnet_of(request).to_owned()).filter(|it| !it.is_empty());
            let mut pool = (17..32).map(|number| format!("172.{number}.0.0/16"));
            let subnet = wanted.or_else(|| pool.find(is_free)).filter(is_free).unwrap_or_default();
            let overlaps = "Pool overlaps with other one on this address space";
            let (first, length) = parse_subnet(&subnet).ok_or(Refusal(403, overlaps.to_owned()))?;
            let (gateway, bridge) = (Ipv4Addr::from_bits(first + 1), bridge_name(&network));
            network["IPAM"]["Config"] = json!([{"Subnet": subnet, "Gateway": gateway}]);
            self.run_on_host(&format!(
                "ip link add {bridge} up type bridge && ip addr add {gateway}/{length} dev {bridge}"
            ))?;
        }
        self.networks.push(network);
        self.record("network", "create", &id, json!({"name": name}));
        Ok(Reply::Json(201, json!({"Id": id, "Warning": ""})))
    }

    pub(super) fn remove_network(&mut self, name: &str) -> Outcome {
        let network = self.network(name)?.clone();
        let name = text(&network["Name"]);
        if self.containers.values().any(|it| it.is_running && it.networks.contains_key(name)) {
            return Err(Refusal(403, format!("network {name} has active endpoints")));
        }
        self.run_on_host(&format!("ip link delete {}", bridge_name(&network)))?;
        self.networks.retain(|it| *it != network);
        self.record("network", "destroy", text(&network["Id"]), json!({"name": name}));
        Ok(Reply::Empty(204))
    }

    fn run_on_host(&self, line: &str) -> Result<(), Refusal> {
        let output = in_namespace(self.namespace, "sh").args(["-c", line]).output()?;
        let failure = || Refusal(500, String::from_utf8_lossy(&output.stderr).into_owned());
        output.status.success().then_some(()).ok_or_else(failure)
    }

    pub(super) fn connect(&mut self, network: &str, request: &Value) -> Outcome {
        let network = text(&self.network(network)?["Name"]).to_owned();
        let id = self.container_id(text(&request["Container"]))?;
        self.set_endpoint(&id, &network, Some(object(&request["EndpointConfig"])));
        if self.containers[&id].is_running {
            self.attach(&id, &network)?;
        }
        Ok(Reply::Empty(200))
    }

    pub(super) fn disconnect(&mut self, network: &str, request: &Value) -> Outcome {
        let network = text(&self.network(network)?["Name"]).to_owned();
        let id = self.container_id(text(&request["Container"]))?;
        self.set_endpoint(&id, &network, None);
        self.record("network", "disconnect", &network, json!({"container": id, "name": network}));
        Ok(Reply::Empty(200))
    }

    fn set_endpoint(&mut self, id: &str, network: &str, endpoint: Option<Value>) {
        let Some(container) = self.containers.get_mut(id) else { return };
        container.networks.remove(network);
        container.networks.extend(endpoint.map(|it| (network.to_owned(), it)));
    }

    /// Gives a container that starts an address on each of its networks.
    pub(super) fn attach_networks(&mut self, id: &str) -> Result<(), Refusal> {
        let networks: Vec<String> = self.containers[id].networks.keys().cloned().collect();
        networks.iter().try_for_each(|name| self.network(name).map(drop))?;
        networks.iter().try_for_each(|name| self.attach(id, name))
    }

    fn attach(&mut self, id: &str, name: &str) -> Result<(), Refusal> {
        let network = self.network(name)?.clone();
        let Some((first, length)) = parse_subnet(subnet_of(&network)) else { return Ok(()) };
        let is_free = |address: &String| {
            let mut endpoints = self.containers.values().filter_map(|it| it.networks.get(name));
            endpoints.all(|it| it["IPAddress"] != *address)
        };
        let address = (first + 2..first + (1 << (32 - length)) - 1)
            .map(|it| Ipv4Addr::from_bits(it).to_string())
            .find(is_free);
        let mut endpoint = self.containers[id].networks[name].clone();
        endpoint["IPAddress"] = address.into();
        endpoint["IPPrefixLen"] = length.into();
        endpoint["Gateway"] = network["IPAM"]["Config"][0]["Gateway"].clone();
        endpoint["NetworkID"] = network["Id"].clone();
        endpoint["EndpointID"] = self.new_id().into();
        self.set_endpoint(id, name, Some(endpoint));
        self.record("network", "connect", name, json!({"container": id, "name": name}));
        Ok(())
    }

    /// Takes the addresses from a container that has exited.
    pub(super) fn detach_networks(&mut self, id: &str) {
        for (name, mut endpoint) in self.containers[id].networks.clone() {
            for field in ["IPAddress", "Gateway", "EndpointID"] {
                endpoint[field] = "".into();
            }
            self.set_endpoint(id, &name, Some(endpoint));
            self.record("network", "disconnect", &name, json!({"container": id, "name": name}));
        }
    }
}
