//! Decides which routes and ports of an object are in force, and which replicas each one reaches.
//!
//! The stored definition describes only the newest release. During a rollout, older replicas may
//! still need a password that it has dropped, or a host name that it no longer has. Each replica
//! therefore reports the routes and ports of its own release, and is reached only by those.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use smr_mesh::HostPort;
use smr_model::{Exposure, IngressPort, ServiceKey, best_route, spec::Route};
use smr_state::Revision;

use crate::{
    exposures::{ExposedObject, Exposures},
    replica::{ReadyReplica, by_host_port},
};

/// A ready replica with the ports and routes of its release, if it reports them.
pub(crate) type Reported<'a> = (ReadyReplica, Option<&'a Exposure>);

/// Replicas with the container port that each is reached at.
pub(crate) type Targets<'a> = Vec<(&'a ReadyReplica, u16)>;

/// An object with its ready replicas, grouped by release.
pub(crate) struct Releases<'a> {
    pub(crate) name: &'a ServiceKey,
    pub(crate) created: Revision,
    /// The stored definition, if it has ports or routes.
    defined: Option<&'a ExposedObject>,
    serving: Vec<ServiceRelease<'a>>,
}

/// The ready replicas that have the same ports and routes.
struct ServiceRelease<'a> {
    /// `None` for replicas on nodes of older versions, which get those of the stored definition.
    exposure: Option<&'a Exposure>,
    ports: BTreeMap<HostPort, IngressPort>,
    replicas: Vec<&'a ReadyReplica>,
}

impl<'a> Releases<'a> {
    /// Returns the objects that define or still serve a port or route, sorted by name.
    pub(crate) fn collect(exposures: &'a Exposures, ready: &'a [Reported<'a>]) -> Vec<Self> {
        let new = |name, created, defined| Self { name, created, defined, serving: Vec::new() };
        let mut objects = BTreeMap::new();
        for (name, object) in &exposures.objects {
            objects.insert(name, new(name, object.created, Some(object)));
        }
        for (replica, exposure) in ready {
            let name = replica.key.service();
            if let Some((name, created)) = exposures.unexposed.get_key_value(&name) {
                objects.entry(name).or_insert_with(|| new(name, *created, None));
            }
            if let Some(object) = objects.get_mut(&name) {
                object.add(replica, *exposure);
            }
        }
        objects.into_values().collect()
    }

    fn add(&mut self, replica: &'a ReadyReplica, exposure: Option<&'a Exposure>) {
        if let Some(release) = self.serving.iter_mut().find(|it| it.exposure == exposure) {
            return release.replicas.push(replica);
        }
        let ports = match exposure {
            Some(exposure) => by_host_port(&exposure.ports).collect(),
            None => self.defined.map(|it| it.ports.clone()).unwrap_or_default(),
        };
        self.serving.push(ServiceRelease { exposure, ports, replicas: vec![replica] });
    }

    pub(crate) fn has_ready_replicas(&self) -> bool {
        !self.serving.is_empty()
    }

    /// Returns the routes of the stored definition.
    pub(crate) fn defined_routes(&self) -> impl Iterator<Item = &'a Route> + use<'a> {
        self.defined.into_iter().flat_map(|it| &it.routes).map(|(route, _)| route)
    }

    /// Returns the routes in force. A host and path occur once for each different set of options.
    pub(crate) fn routes(&self) -> Vec<(Route, Targets<'a>)> {
        let mut routes: Vec<(Route, Targets<'a>)> = Vec::new();
        for release in &self.serving {
            let own: Vec<(&Route, Option<u16>)> = match (release.exposure, self.defined) {
                (Some(it), _) => it.routes.iter().map(|route| (route, None)).collect(),
                (None, Some(it)) => it.routes.iter().map(|(route, port)| (route, *port)).collect(),
                (None, None) => Vec::new(),
            };
            for (route, port) in own {
                let key = route.key();
                let replicas = release.replicas.iter().filter(|_| route.uses_replicas());
                let targets = replicas.filter_map(|it| Some((*it, it.route_port(&key, port)?)));
                // Each target has its own port, so that is no reason to keep two routes apart.
                let route = Route { port: String::new(), ..route.clone() };
                match routes.iter_mut().find(|(known, _)| *known == route) {
                    Some((_, known)) => known.extend(targets),
                    None => routes.push((route, targets.collect())),
                }
            }
        }
        // A route without replicas makes its clients wait for one. It must not take them away
        // from a release that serves them now.
        let served = routes.len();
        for route in self.defined_routes() {
            let wider =
                best_route(routes[..served].iter().map(|(it, _)| it), &route.host, &route.path);
            match wider.and_then(|wider| routes.iter().find(|(it, _)| it == wider)).cloned() {
                Some((wider, _)) if wider.key() == route.key() || !route.is_guarded() => {}
                // A guard for a part of the site must not wait for a rollout, which may fail.
                Some((wider, targets)) if !wider.strip_path => {
                    routes.push((
                        Route { host: route.host.clone(), path: route.path.clone(), ..wider },
                        targets,
                    ));
                }
                _ => routes.push((route.clone(), Vec::new())),
            }
        }
        for (route, _) in &mut routes {
            if let Some(newest) = best_route(self.defined_routes(), &route.host, &route.path) {
                if newest.key() == route.key() {
                    route.update_guards(newest)
                } else {
                    route.inherit_guards(newest)
                }
            }
        }
        routes
    }

    /// Returns the port as the stored definition has it.
    pub(crate) fn defined_port(&self, host: HostPort) -> Option<&'a IngressPort> {
        self.defined?.ports.get(&host)
    }

    /// Returns the ports that the definition or a serving release publishes.
    pub(crate) fn host_ports(&self) -> BTreeSet<HostPort> {
        let defined = self.defined.into_iter().flat_map(|it| it.ports.keys());
        defined.chain(self.serving.iter().flat_map(|it| it.ports.keys())).copied().collect()
    }

    /// Returns the options in force for a port, and the replicas that accept clients with them.
    ///
    /// The kernel has one `allow` list for a port. So the options that reach the most replicas
    /// apply: the stricter list if one contains the other, and otherwise those of the majority.
    pub(crate) fn port(&self, host: HostPort) -> Option<(&IngressPort, Targets<'a>)> {
        let targets = |options: &IngressPort| {
            let accepts = |it: &&ServiceRelease<'a>| {
                it.ports.get(&host).is_some_and(|it| admits(it, options))
            };
            let replicas = self.serving.iter().filter(accepts).flat_map(|it| &it.replicas);
            let mut targets: Targets<'a> =
                replicas.filter_map(|it| Some((*it, *it.ports.published.get(&host)?))).collect();
            targets.sort();
            targets
        };
        let defined = self.defined_port(host);
        let served = self.serving.iter().filter_map(|it| it.ports.get(&host));
        let best = served
            .map(|options| (options, targets(options)))
            .max_by_key(|(options, targets)| (targets.len(), Some(*options) == defined));
        best.or_else(|| Some((defined?, Vec::new())))
    }
}

/// Returns whether a replica whose release has the port `own` may get every client of `offered`.
fn admits(own: &IngressPort, offered: &IngressPort) -> bool {
    let is_allowed = |network: &IpNet| own.allow.iter().any(|it| it.contains(network));
    let is_stricter = !offered.allow.is_empty() && offered.allow.iter().all(is_allowed);
    own.proxy_protocol == offered.proxy_protocol && (own.allow.is_empty() || is_stricter)
}
