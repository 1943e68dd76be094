//! Keeps the ports of a project that came from Compose on their server.
//!
//! The firewall of that server may close a port, and those of the other nodes know nothing of it. So a
//! port answers on every node only if the file says so. Earlier releases opened it without asking.

use jiff::Timestamp;
use smr_model::{Definition, Kind, ObjectKey, Spec, project_group, spec::PortMode};
use smr_takeover::TakeOver;

use crate::{ApplyRequest, Error, Planner};

/// The ports of a service that its take-over has opened on every node without being asked to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedPorts {
    /// The service.
    pub service: ObjectKey,
    /// The published ports, as its definition has them.
    pub ports: Vec<String>,
    /// When the service was created.
    pub since: Timestamp,
}

impl Planner<'_> {
    /// Returns whether the project of a group was taken over from Compose.
    pub(crate) fn is_from_compose_host(&self, group: &str) -> Result<bool, Error> {
        Ok(self.take_over(group)?.is_some_and(|(record, _)| record.services.is_empty()))
    }

    /// Lists the ports of a take-over that answer on every node although no file said so.
    pub fn opened_by(&self, record: &TakeOver) -> Result<Vec<OpenedPorts>, Error> {
        let mut all = Vec::new();
        for (name, _) in record.kept.services.iter().filter(|(_, it)| !it.has_chosen_ports) {
            let service = ObjectKey::new(Kind::Containers, &record.name, name);
            let Some(stored) = self.stored_object(&service)? else { continue };
            let Spec::Containers(spec, _) = &stored.definition.spec else { continue };

            let ports = spec.ports.iter().filter(|port| port.is_ingress());
            let ports: Vec<_> = ports.map(|port| port.host.clone()).collect();
            if !ports.is_empty() {
                all.push(OpenedPorts { service, ports, since: stored.created });
            }
        }
        Ok(all)
    }

    /// Returns the services with opened ports to each of which the files of an apply give a `mode`.
    /// A stored port does not show who chose its mode.
    pub fn services_choosing_ports(&self, request: &ApplyRequest) -> Result<Vec<ObjectKey>, Error> {
        let mut services = Vec::new();
        for group in request.compose.projects.iter().map(|name| project_group(name)) {
            let Some((record, _)) = self.take_over(&group)? else { continue };

            for OpenedPorts { service, ports, .. } in self.opened_by(&record)? {
                let unchanged = request.unchanged.iter().map(|it| &**it);
                let mut written = request.definitions.iter().chain(unchanged);
                if written.any(|it| it.key() == service && has_modes(it, &ports)) {
                    services.push(service);
                }
            }
        }
        Ok(services)
    }
}

fn has_modes(definition: &Definition, ports: &[String]) -> bool {
    let Spec::Containers(spec, _) = &definition.spec else { return false };
    spec.ports.iter().all(|it| it.mode != Some(PortMode::Auto) || !ports.contains(&it.host))
}
