//! `network_mode`: an engine network, or the network stack of another service.
//!
//! That other service is often a VPN client. Nothing here falls back to the project's network, and
//! no hint suggests removing the field, because traffic would then bypass the tunnel.

use super::{Converter, checks::explicit_replicas, service_object_name, unsupported::location_of};
use crate::{document::Map, location::Located, service::Service};

/// Returns the service whose network stack this one uses.
pub(super) fn network_owner(service: &Service) -> Option<&str> {
    service.network_mode.as_ref()?.strip_prefix("service:")
}

impl Converter<'_> {
    pub(super) fn network_mode(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let Some(mode) = &service.network_mode else { return };
        if let Some(owner) = network_owner(service) {
            self.check_shared_network(name, service, &mode.with(owner));
            let owner = service_object_name(&self.group, owner);
            spec.put("network_mode", format!("container:{}-{owner}-1", self.group), &mode.location);
        } else if let Some(container) = mode.strip_prefix("container:") {
            let message = format!("cannot determine which node runs container `{container}`");
            let hint = "run it as a service of this project and use `service:NAME`; without `network_mode`, traffic \
                would bypass it";
            self.error(name, "network_mode", &mode.location, &message, hint);
        } else {
            let network = if mode.value == "default" { "bridge" } else { mode.as_str() };
            spec.put("network_mode", network, &mode.location);
        }
    }

    fn check_shared_network(&mut self, name: &str, service: &Service, owner: &Located<&str>) {
        let (location, owner) = (&owner.location, owner.value);
        let is_single = self.project.services.get(owner).is_some_and(|it| {
            let mode = it.deploy.as_ref().and_then(|it| it.mode.as_ref());
            mode.is_none_or(|it| !it.starts_with("global"))
                && explicit_replicas(it).is_none_or(|it| it.0 <= 1)
        });
        if !is_single {
            let message = format!("`{owner}` must run as a single container to share its network");
            let hint = "give it one replica, and activate its profile if it has one";
            return self.error(name, "network_mode", location, &message, hint);
        }
        // The engine refuses to create the container if any of these is set.
        let conflicts = [
            ("ports", location_of(service.ports.as_ref().filter(|it| !it.0.is_empty()))),
            ("expose", location_of(service.expose.as_ref().filter(|it| !it.0.is_empty()))),
            ("dns", location_of(service.dns.as_ref().filter(|it| !it.0.is_empty()))),
            (
                "extra_hosts",
                location_of(service.extra_hosts.as_ref().filter(|it| !it.0.is_empty())),
            ),
        ];
        for (field, location) in conflicts {
            if let Some(location) = location {
                let message = format!("cannot be set when sharing the network of `{owner}`");
                self.error(name, field, location, &message, &format!("move it to `{owner}`"));
            }
        }
    }
}
