//! Explains for `net trace` how a name or virtual address resolves. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use smr_endpoints::{Endpoint, Endpoints, LocalEndpoints};
use smr_wire::TraceStep;

use crate::dns_clients::in_search_order;

/// The result of resolving a host, before tracing the paths to its addresses.
#[derive(Debug, Default)]
pub(crate) struct Resolution {
    pub(crate) steps: Vec<TraceStep>,
    /// The virtual address that the name resolves to on this node.
    pub(crate) virtual_address: Option<Ipv4Addr>,
    /// The final destinations: the replicas, or the requested address itself.
    pub(crate) targets: Vec<IpAddr>,
}

impl Resolution {
    pub(crate) fn step(&mut self, what: &str, detail: String, ok: bool) {
        self.steps.push(TraceStep { what: what.to_owned(), detail, ok });
    }
}

/// The data that names are resolved against.
pub(crate) struct NameTracer<'a> {
    pub(crate) endpoints: &'a Endpoints,
    pub(crate) local: &'a LocalEndpoints,
    /// The virtual addresses that this node routes to replicas.
    pub(crate) routed: &'a BTreeSet<Ipv4Addr>,
    pub(crate) domain: &'a str,
}

impl NameTracer<'_> {
    /// Resolves a host name or virtual address and records the steps.
    pub(crate) fn explain(&self, host: &str) -> Resolution {
        let mut resolution = Resolution::default();
        if let Ok(address) = host.parse::<IpAddr>() {
            self.resolve_address(address, &mut resolution);
            return resolution;
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let relative = host.strip_suffix(&format!(".{}", self.domain));
        let path = relative.unwrap_or(&host);
        if let Some(rest) = path.strip_suffix(".svc") {
            // `<name>.<group>.<network>`; names may have dots.
            let mut labels = rest.rsplitn(3, '.');
            if let (Some(network), Some(group), Some(name)) =
                (labels.next(), labels.next(), labels.next())
            {
                let found = self.endpoints.objects_named(name).filter(|(it, _)| *it == group);
                for (group, object) in found {
                    self.resolve_service(&host, (group, object), Some(network), &mut resolution);
                }
            }
        } else if relative.is_none() {
            self.resolve_short_name(&host, &mut resolution);
        }
        if resolution.steps.is_empty() {
            resolution.targets = self.replicas(path);
        }
        resolution
    }

    /// Resolves a short name, whose meaning depends on the querying container.
    fn resolve_short_name(&self, host: &str, resolution: &mut Resolution) {
        let mut objects: Vec<(&str, &str)> = self.endpoints.objects_named(host).collect();
        if objects.is_empty()
            && let Some((name, group)) = host.rsplit_once('.')
        {
            objects = self.endpoints.objects_named(name).filter(|(it, _)| *it == group).collect();
        }
        let mut is_replicas = false;
        if objects.is_empty()
            && let Some(name) = host.strip_prefix("tasks.")
        {
            objects = self.endpoints.objects_named(name).collect();
            is_replicas = true;
        }
        let groups: BTreeSet<&str> = objects.iter().map(|(group, _)| *group).collect();
        if groups.len() > 1 {
            let candidates: Vec<String> = objects
                .iter()
                .map(|(group, object)| format!("`containers/{group}/{object}`"))
                .collect();
            let name = host.strip_prefix("tasks.").filter(|_| is_replicas).unwrap_or(host);
            let detail = format!(
                "`{host}` resolves within the caller's group: {}. Other groups must include the group, as in \
                 `{name}.{}`",
                candidates.join(", "),
                objects[0].0
            );
            return resolution.step("name", detail, false);
        }
        for object in objects {
            if is_replicas {
                let (group, name) = object;
                let detail = format!(
                    "`{host}` resolves to all ready replicas of `containers/{group}/{name}`"
                );
                resolution.step("name", detail, true);
                self.add_replicas(object, self.default_network(object), resolution);
            } else {
                self.resolve_service(host, object, None, resolution);
            }
        }
    }

    /// Resolves an object to its virtual address and replicas.
    fn resolve_service(
        &self,
        host: &str,
        (group, name): (&str, &str),
        network: Option<&str>,
        resolution: &mut Resolution,
    ) {
        let network = network.or_else(|| self.default_network((group, name)));
        let mut addresses = self.endpoints.service_addresses(group, name);
        let address = addresses.find(|(it, _)| Some(*it) == network).map(|(_, address)| address);
        let object = format!("`containers/{group}/{name}`");
        match address {
            None => resolution.step("name", format!("`{host}` is {object}"), true),
            Some(address) => {
                let detail = format!("`{host}` is {object}, with virtual IP {address}");
                resolution.step("name", detail, true);
                self.explain_routing(address, resolution);
            }
        }
        self.add_replicas((group, name), network, resolution);
    }

    /// Resolves an address, which may be virtual.
    fn resolve_address(&self, address: IpAddr, resolution: &mut Resolution) {
        for (group, name) in self.endpoints.objects_with_vips() {
            for (network, vip) in self.endpoints.service_addresses(group, name) {
                if IpAddr::from(vip) == address {
                    let detail = format!(
                        "{address} is the virtual IP of `containers/{group}/{name}` on `{network}`"
                    );
                    resolution.step("name", detail, true);
                    self.explain_routing(vip, resolution);
                    self.add_replicas((group, name), Some(network), resolution);
                }
            }
        }
        if resolution.steps.is_empty() {
            resolution.targets.push(address);
        }
    }

    fn explain_routing(&self, address: Ipv4Addr, resolution: &mut Resolution) {
        if self.routed.contains(&address) {
            resolution.virtual_address = Some(address);
            let detail = "this node forwards connections to ready replicas".to_owned();
            resolution.step("service", detail, true);
        } else {
            let detail = format!(
                "this node does not forward {address} to replicas, so DNS returns their addresses instead; see \
                 `smrctl net status`"
            );
            resolution.step("service", detail, true);
        }
    }

    /// Returns the network that is tried first for a name that specifies none.
    fn default_network(&self, (group, name): (&str, &str)) -> Option<&str> {
        in_search_order(self.endpoints.networks(group, name)).into_iter().next()
    }

    fn add_replicas(
        &self,
        (group, name): (&str, &str),
        network: Option<&str>,
        resolution: &mut Resolution,
    ) {
        let found = self.endpoints.for_object(self.local, group, name);
        let found = found.filter(|it| Some(it.network) == network);
        resolution.targets.extend(found.map(|it| it.address));
    }

    /// Returns the addresses for the name of one replica or of all replicas of an object.
    fn replicas(&self, path: &str) -> Vec<IpAddr> {
        let found =
            self.endpoints.all(self.local).filter(|Endpoint { replica: key, network, .. }| {
                let replica = key.generated_name();
                path == format!("{network}.{replica}")
                    || path == format!("{network}.{}.{}", key.group, key.name)
                    || path == replica
            });
        found.map(|it| it.address).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use smr_keyspace::{OBJECTS, SERVICE_ADDRESSES, STATUSES};
    use smr_model::{Kind, ObjectKey, ReplicaKey};
    use smr_state::{Cache as _, KeyValue};

    use super::*;

    const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 10, 200, 3);

    /// Returns endpoints with `app` (alias `api`) in group `shop`, `app` in `blog`, and `db` with a
    /// virtual address in `blog`.
    fn endpoints() -> Endpoints {
        let kv = |key: String, value: Value| KeyValue {
            key,
            value: value.to_string().into_bytes(),
            ..KeyValue::default()
        };
        let mut kvs = Vec::new();
        for (net, (group, name, alias)) in
            (1_u8..).zip([("blog", "app", "x"), ("blog", "db", "y"), ("shop", "app", "api")])
        {
            let spec = json!({"networks": [{"name": "cluster"}], "aliases": [alias]});
            let object = OBJECTS.path(ObjectKey::new(Kind::Containers, group, name));
            kvs.push(kv(object, json!({"definition": {"spec": spec}})));
            let serving = json!({"cluster": format!("10.10.{net}.2"), "bridge": "172.17.0.2"});
            let status = STATUSES.path((ReplicaKey::new(group, name, 1), 2));
            kvs.push(kv(status, json!({"serving": serving})));
        }
        let record = json!({"addresses": {"cluster": VIRTUAL}});
        kvs.push(kv(SERVICE_ADDRESSES.path(("blog", "db")), record));
        let mut endpoints = Endpoints::new(1);
        endpoints.replace(1, &kvs);
        endpoints
    }

    /// Returns whether all steps succeed, their text, and the targets.
    fn explain(host: &str, led: &BTreeSet<Ipv4Addr>) -> (bool, String, Vec<String>) {
        let (endpoints, own) = (endpoints(), LocalEndpoints::default());
        let names =
            NameTracer { endpoints: &endpoints, local: &own, routed: led, domain: "private" };
        let Resolution { steps, targets, .. } = names.explain(host);
        let text: Vec<&str> = steps.iter().map(|step| step.detail.as_str()).collect();
        let targets = targets.iter().map(ToString::to_string).collect();
        (steps.iter().all(|step| step.ok), text.join("; "), targets)
    }

    #[test]
    fn a_name_is_traced_to_its_object() {
        let none = BTreeSet::new();
        for (host, object, target) in [
            ("api", "containers/shop/app", "10.10.3.2"),
            ("APP.shop.", "containers/shop/app", "10.10.3.2"),
            ("app.blog.cluster.svc.private", "containers/blog/app", "10.10.1.2"),
            ("tasks.db", "containers/blog/db", "10.10.2.2"),
            ("cluster.shop.app.private", "", "10.10.3.2"),
            ("cluster.shop-app-1.private", "", "10.10.3.2"),
            ("192.0.2.1", "", "192.0.2.1"),
        ] {
            let (is_ok, text, targets) = explain(host, &none);
            assert!(is_ok && text.contains(object), "{host}: {text}");
            assert_eq!(targets, [target], "{host}");
        }
        let (is_ok, text, targets) = explain("app", &none);
        assert!(!is_ok && targets.is_empty());
        assert!(text.contains("`containers/blog/app`, `containers/shop/app`"), "{text}");
        assert_eq!(explain("nobody", &none), (true, String::new(), Vec::new()));
    }

    #[test]
    fn a_virtual_address_is_traced_along_with_its_local_route() {
        let led = BTreeSet::from([VIRTUAL]);
        for host in ["db", "db.blog", "10.10.200.3"] {
            let (_, text, targets) = explain(host, &led);
            assert!(text.contains("virtual IP") && text.contains("this node forwards"), "{text}");
            assert_eq!(targets, ["10.10.2.2"]);
            let (_, text, _) = explain(host, &BTreeSet::new());
            assert!(text.contains("does not forward 10.10.200.3"), "{text}");
        }
    }
}
