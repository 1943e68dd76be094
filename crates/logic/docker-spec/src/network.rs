//! Docker networks as `network` objects.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_model::{
    Definition, Spec, docker_names,
    spec::{ENCRYPTED_OPTION, MTU_OPTION, NetworkSpec, OVERLAY, network_restriction},
};

use crate::{
    Filters, InvalidRequest,
    identity::docker_request,
    request::{MAX_WARNINGS, excerpt, is_zero},
    resource::{self, string_map},
};

/// The name of Docker's default network, which maps to the cluster's default network.
pub const BRIDGE: &str = "bridge";

/// The networks that every engine has, with their drivers.
pub const PREDEFINED: [(&str, &str); 3] = [(BRIDGE, "bridge"), ("host", "host"), ("none", "null")];

/// The network through which Swarm routes published ports. In this cluster it appears in listings
/// but carries no traffic.
pub const INGRESS: &str = "ingress";

/// The name of the cluster's default network in definitions.
pub const CLUSTER: &str = "cluster";

/// A network as Docker clients see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkDetails {
    /// The requested driver.
    pub driver: String,
    /// The requested driver options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Whether the network is isolated from external networks (`--internal`).
    pub is_internal: bool,
    /// Whether it connects containers on different nodes.
    pub spans_nodes: bool,
    /// Whether the client asked for the scope `local`.
    pub wants_local_scope: bool,
    /// Whether it is reported with the scope `local`, although nodes that join would share it.
    pub has_local_scope: bool,
    /// Whether it is reported as `Attachable`, meaning that standalone containers may join it.
    pub is_attachable: bool,
    /// Whether every engine has it.
    pub is_predefined: bool,
    /// The request that created it; null if no Docker client did.
    pub request: Value,
    /// When it was created.
    pub created: Timestamp,
}

/// Returns the name by which Docker clients know a `network` object.
pub fn docker_name(definition: &Definition) -> String {
    let request = docker_request(definition).unwrap_or_default();
    let key = definition.key();
    let name = request["Name"].as_str().filter(|name| docker_names::network_key(name) == key);
    name.unwrap_or(&key.name).to_owned()
}

/// Converts the body of `POST /networks/create`. Also returns a warning for each setting that has
/// no effect. Without an overlay, the network is a bridge on each node.
pub fn to_definition(
    request: &Value,
    id: &str,
    has_overlay: bool,
) -> Result<(Definition, Vec<String>), InvalidRequest> {
    let name = request["Name"].as_str().unwrap_or_default();
    resource::check_name("network", name)?;
    resource::check_labels(&request["Labels"], smr_model::NamePlace::Network)?;
    let driver = request["Driver"].as_str().unwrap_or_default();
    let is_set = |field: &str| request[field] == true;
    if matches!(driver, "host" | "null") {
        return Err(InvalidRequest(format!(
            "only one instance of \"{driver}\" network is allowed"
        )));
    }
    let has_source = request["ConfigFrom"]["Network"].as_str().is_some_and(|it| !it.is_empty());
    if is_set("Ingress") || is_set("ConfigOnly") || has_source {
        return Err(InvalidRequest(
            "--config-only and --config-from are not supported, and --ingress only in a swarm; create an ordinary network".to_owned(),
        ));
    }
    if !matches!(driver, "" | "default" | BRIDGE | OVERLAY) {
        return Err(InvalidRequest(format!(
            "a network that spans nodes cannot have the driver `{}`; define a `network` object with `smrctl apply`, or \
             use the node's own engine",
            excerpt(driver)
        )));
    }
    if let Some(text) = pools(request).find_map(invalid_address) {
        return Err(InvalidRequest(format!(
            "invalid network config: `{}` is not an address or a subnet; write it like 192.0.2.1 or 192.0.2.0/24",
            excerpt(text)
        )));
    }
    let mut warnings = address_warnings(request);
    if has_overlay && request["Scope"] == "local" {
        warnings.push("--scope local has no effect: the network spans all nodes".to_owned());
    }
    let options = driver_options(request, has_overlay, &mut warnings)?;
    let spec = NetworkSpec {
        driver: if has_overlay { OVERLAY } else { BRIDGE }.to_owned(),
        options,
        internal: is_set("Internal"),
        ..NetworkSpec::default()
    };
    let key = docker_names::network_key(name);
    Ok((resource::definition(key, Spec::Network(spec), id, request)?, warnings))
}

/// Returns the options that have an effect. One that would restrict traffic is refused.
fn driver_options(
    request: &Value,
    has_overlay: bool,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, String>, InvalidRequest> {
    let mut options = BTreeMap::new();
    for (option, value) in string_map(&request["Options"]) {
        if let Some(effect) = network_restriction(&option, &value) {
            return Err(InvalidRequest(format!(
                "the option `{option}` {effect}, which a cluster network does not; omit it, and use --internal, \
                 separate networks, or an address in --publish"
            )));
        }

        match option.as_str() {
            MTU_OPTION => drop(options.insert(option, value)),
            // The node knows whether the overlay encrypts. Without one, no packet leaves its host.
            ENCRYPTED_OPTION if has_overlay && value != "false" => {
                options.insert(option, "true".to_owned());
            }
            ENCRYPTED_OPTION => {}
            _ if warnings.len() >= 2 * MAX_WARNINGS => {}
            _ => warnings.push(format!(
                "the option `{}` has no effect: the only options are `{ENCRYPTED_OPTION}` and `{MTU_OPTION}`",
                excerpt(&option)
            )),
        }
    }
    Ok(options)
}

fn pools(request: &Value) -> impl Iterator<Item = &Value> {
    request["IPAM"]["Config"].as_array().into_iter().flatten()
}

/// Returns a malformed address of a pool. Newer clients could list no network if one had it.
fn invalid_address(pool: &Value) -> Option<&str> {
    let is_address = |text: &&str| text.parse::<IpAddr>().is_ok();
    let is_subnet = |text: &&str| {
        let Some((address, length)) = text.split_once('/') else { return false };
        let bits = if address.contains(':') { 128 } else { 32 };
        is_address(&address) && (0..=bits).any(|it: u8| it.to_string() == length)
    };

    let subnets = ["Subnet", "IPRange"].into_iter().filter_map(|key| pool[key].as_str());
    let others = pool["AuxiliaryAddresses"].as_object().into_iter().flat_map(|it| it.values());
    let addresses = others.chain([&pool["Gateway"]]).filter_map(Value::as_str);
    let mut invalid =
        subnets.filter(|it| !is_subnet(it)).chain(addresses.filter(|it| !is_address(it)));
    invalid.find(|it| !it.is_empty())
}

/// Returns a warning for each setting of a new network's addresses, which the cluster assigns.
fn address_warnings(request: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for pool in pools(request).take(MAX_WARNINGS) {
        let subnet = excerpt(pool["Subnet"].as_str().unwrap_or_default());
        warnings.push(format!(
            "the subnet `{subnet}` and its settings have no effect: the cluster assigns addresses"
        ));
    }
    if request["IPAM"]["Driver"].as_str().is_some_and(|it| !matches!(it, "" | "default")) {
        warnings.push("--ipam-driver has no effect: the cluster assigns addresses".to_owned());
    }
    for (is_set, flag) in [
        (request["EnableIPv6"] == true, "--ipv6"),
        (request["EnableIPv4"] == false, "--ipv4=false"),
    ] {
        warnings.extend(
            is_set.then(|| format!("{flag} has no effect: the network has IPv4 addresses only")),
        );
    }
    warnings
}

impl NetworkDetails {
    /// Describes a `network` object. Returns `None` for any other kind.
    pub fn new(definition: &Definition, created: Timestamp) -> Option<Self> {
        let Spec::Network(spec) = &definition.spec else { return None };
        let request = docker_request(definition).unwrap_or_default();
        let (driver, options, is_attachable) = if request.is_object() {
            let driver = request["Driver"].as_str().unwrap_or_default().to_owned();
            (driver, string_map(&request["Options"]), request["Attachable"] == true)
        } else {
            (spec.driver.clone(), spec.options.clone(), spec.is_overlay())
        };
        Some(Self {
            driver: if driver.is_empty() { BRIDGE.to_owned() } else { driver },
            options,
            labels: resource::labels(definition),
            is_internal: spec.internal,
            spans_nodes: spec.is_overlay(),
            wants_local_scope: request["Scope"] == "local",
            has_local_scope: false,
            is_attachable,
            is_predefined: false,
            request,
            created,
        })
    }

    /// Returns `swarm` for a network that spans nodes, otherwise `local`. Stacks accept only
    /// `swarm` scope, so a network with the `overlay` driver reports it even if the cluster has no
    /// overlay.
    pub fn scope(&self) -> &'static str {
        if (self.spans_nodes && !self.has_local_scope) || self.driver == OVERLAY {
            "swarm"
        } else {
            "local"
        }
    }

    /// Adjusts the scope for a cluster of one node, where no network reaches further than its host.
    /// In a swarm that needs the client's request, because stacks accept no local network.
    pub fn narrow_scope(&mut self, is_swarm_active: bool) {
        self.has_local_scope = self.wants_local_scope || !is_swarm_active;
    }

    /// Returns whether the network passes the filters other than `dangling` and `until`.
    pub fn matches(&self, id: &str, name: &str, filters: &Filters) -> bool {
        let kind = if self.is_predefined { "builtin" } else { "custom" };
        filters.matches_text("name", name)
            && filters.matches_text("id", id)
            && filters.matches("driver", |it| it == self.driver)
            && filters.matches("scope", |it| it == self.scope())
            && filters.matches("type", |it| it == kind)
            && filters.matches_labels(&self.labels)
    }

    /// Returns the `IPAM` field. It has the requested pools although they have no effect, or Ansible and
    /// Terraform would replace the network at every run. Without one for IPv4, it has the real `subnets`.
    fn address_settings(&self, subnets: &[(String, String)]) -> Value {
        let requested = pools(&self.request)
            .filter(|pool| !is_zero(&pool["Subnet"]) && invalid_address(pool).is_none());
        let without_unset = |pool: &Value| -> Value {
            let keys = ["Subnet", "IPRange", "Gateway", "AuxiliaryAddresses"].into_iter();
            keys.filter(|key| !is_zero(&pool[*key])).map(|key| (key, pool[key].clone())).collect()
        };
        let mut pools: Vec<Value> = requested.map(without_unset).collect();

        let is_ipv6 = |pool: &Value| pool["Subnet"].as_str().is_some_and(|it| it.contains(':'));
        if pools.iter().all(is_ipv6) && self.request["EnableIPv4"] != false {
            let real = subnets
                .iter()
                .map(|(subnet, gateway)| json!({ "Subnet": subnet, "Gateway": gateway }));
            pools.splice(..0, real.map(|pool| without_unset(&pool)));
        }

        let sent = &self.request["IPAM"];
        let driver = sent["Driver"].as_str().filter(|it| !it.is_empty()).unwrap_or("default");
        json!({ "Driver": driver, "Options": string_map(&sent["Options"]), "Config": pools })
    }

    /// Returns Docker's description of the network, without containers. `subnets` has each range
    /// with its gateway, which may be empty.
    pub fn to_json(&self, id: &str, name: &str, subnets: &[(String, String)]) -> Value {
        json!({
            "Name": name, "Id": id, "Created": self.created, "Scope": self.scope(), "Driver": self.driver,
            "EnableIPv4": self.request["EnableIPv4"] != false, "EnableIPv6": self.request["EnableIPv6"] == true,
            "IPAM": self.address_settings(subnets),
            "Internal": self.is_internal, "Attachable": self.is_attachable,
            "Ingress": self.is_predefined && self.driver == OVERLAY,
            "ConfigFrom": { "Network": "" }, "ConfigOnly": false, "Containers": {},
            "Options": self.options, "Labels": self.labels,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_asked_comes_back_from_a_network_that_spans_nodes() {
        let request = json!({"Name": "My.Net", "Driver": "bridge", "Internal": true, "Labels": {"managed": "me"},
            "Options": {"a": "b", MTU_OPTION: "1300"}, "IPAM": {"Config": [{"Subnet": "10.5.0.0/24"}]}});
        let (definition, warnings) = to_definition(&request, &"a".repeat(64), true).unwrap();
        let Spec::Network(spec) = &definition.spec else { panic!() };
        assert!(spec.is_overlay() && spec.internal && spec.options.len() == 1);
        assert_eq!((docker_name(&definition).as_str(), warnings.len()), ("My.Net", 2));
        assert!(warnings[0].contains("10.5.0.0/24") && warnings[1].contains("option `a`"));
        let details = NetworkDetails::new(&definition, Timestamp::UNIX_EPOCH).unwrap();
        let shown = details.to_json("id", "My.Net", &[("10.10.7.0/24".to_owned(), String::new())]);
        assert_eq!(shown["IPAM"]["Config"], request["IPAM"]["Config"]);
        assert_eq!(shown["Attachable"], false);
        for field in ["Name", "Driver", "Internal", "Labels", "Options"] {
            assert_eq!(shown[field], request[field]);
        }
        let matches = |text| {
            details.matches("id", "My.Net", &Filters::parse(text, &["name", "type"]).unwrap())
        };
        assert!(
            matches(r#"{"name":["^My"],"type":["custom"]}"#) && !matches(r#"{"name":["^Net"]}"#)
        );
    }

    #[test]
    fn the_scope_is_local_only_on_a_single_node_where_no_stack_needs_the_network() {
        for (request, is_swarm_active, expected) in [
            (json!({"Name": "a"}), false, "local"),
            (json!({"Name": "a"}), true, "swarm"),
            (json!({"Name": "a", "Scope": "local"}), true, "local"),
            (json!({"Name": "a", "Driver": "overlay"}), false, "swarm"),
        ] {
            let (definition, _) = to_definition(&request, &"a".repeat(64), true).unwrap();
            let mut details = NetworkDetails::new(&definition, Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(details.scope(), "swarm");
            details.narrow_scope(is_swarm_active);
            assert_eq!(details.scope(), expected, "{request}");
        }
    }

    #[test]
    fn unsupported_requests_are_refused() {
        for request in [
            json!({}),
            json!({"Name": "a", "Driver": "host"}),
            json!({"Name": "a", "Ingress": true}),
            json!({"Name": "a", "Labels": {"io.smr.routes": "shop.test"}}),
            json!({"Name": "a", "Labels": {"io.smr.route": "shop.test"}}),
            json!({"Name": "a", "Driver": "macvlan"}),
            json!({"Name": "a", "IPAM": {"Config": [{"Subnet": "10.5.0.0/33"}]}}),
            json!({"Name": "a", "IPAM": {"Config": [{"Subnet": "10.5.0.0/24", "Gateway": "first"}]}}),
            json!({"Name": "a", "Options": {"com.docker.network.bridge.enable_icc": "false"}}),
            json!({"Name": "a", "Options": {smr_model::spec::HOST_BINDING_OPTION: "127.0.0.1"}}),
        ] {
            assert!(to_definition(&request, "id", true).is_err(), "{request}");
        }
    }
}
