//! Checks an apply against the containers that are not the cluster's.

use std::collections::BTreeSet;

use smr_keyspace::OBJECTS;
use smr_model::{
    DEFAULT_PREFIX, Definition, Kind, Spec, annotations::SWARM_NAME, project_group,
    published_ports, spec::ContainersSpec,
};
use smr_takeover::{Claims, PortClaim};
use smr_wire::Warning;

use crate::{ApplyRequest, Attempt, Error, Planner};

/// Returns the specification of a service that nodes run.
pub fn containers(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) if definition.prefix == DEFAULT_PREFIX => Some(spec),
        _ => None,
    }
}

impl Planner<'_> {
    /// Returns whether a group has a `containers` object.
    pub fn has_services(&self, group: &str) -> Result<bool, Error> {
        let services = OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(Kind::Containers), Some(group));
        Ok(!self.scan(services.query().keys_only())?.kvs.is_empty())
    }

    /// Returns what an apply newly asks for.
    pub fn claims(&self, request: &ApplyRequest) -> Result<Claims, Error> {
        let mut claims = Claims::default();
        for project in &request.compose.projects {
            if !self.has_services(&project_group(project))? {
                claims.projects.push(project.clone());
            }
        }

        let mut routed = None;
        for definition in &request.definitions {
            let Some(spec) = containers(definition) else { continue };
            let swarm_name = definition.meta.annotations.get(SWARM_NAME);
            if spec.ports.is_empty() && spec.routes.is_empty() && swarm_name.is_none() {
                continue;
            }

            // An unreadable object is about to be replaced.
            let stored = self.stored_object(&definition.key()).ok().flatten();
            let stored = stored.as_ref().and_then(|object| containers(&object.definition));

            claims.swarm_services.extend(swarm_name.filter(|_| stored.is_none()).cloned());
            claims.ports.extend(self.new_ports(definition, spec, stored)?);
            if !spec.routes.is_empty() && stored.is_none_or(|it| it.routes.is_empty()) {
                routed = Some(definition.key());
            }
        }

        if let Some(service) = routed
            && !self
                .stored_objects()?
                .objects
                .iter()
                .filter_map(|it| containers(&it.definition))
                .any(|it| !it.routes.is_empty())
        {
            let nodes = self.host_reservations()?.into_iter();
            let ports = nodes.filter_map(|(name, reserved)| Some((name, reserved?.route_ports)));
            claims.first_route = Some((service, ports.collect()));
        }
        Ok(claims)
    }

    fn new_ports(
        &self,
        definition: &Definition,
        spec: &ContainersSpec,
        stored: Option<&ContainersSpec>,
    ) -> Result<Vec<PortClaim>, Error> {
        let before = stored.into_iter().flat_map(|it| published_ports(&it.ports));
        let before: BTreeSet<_> = before.map(|binding| (binding.host, binding.protocol)).collect();

        let mut spec = spec.clone();
        self.resolve_port_modes(&definition.meta.group, &mut spec, stored)?;

        let mut claims = Vec::new();
        for port in &spec.ports {
            let bindings = published_ports(std::slice::from_ref(port));
            claims.extend(bindings.filter(|it| !before.contains(&(it.host, it.protocol))).map(
                |binding| PortClaim {
                    service: definition.key(),
                    binding,
                    is_on_every_node: port.is_ingress(),
                },
            ));
        }
        Ok(claims)
    }

    /// Refuses an apply that claims the project or a port of a running neighbour.
    pub(crate) fn check_neighbours(&self, attempt: Attempt<'_>) -> Result<Vec<Warning>, Error> {
        let Attempt { request, answers, .. } = attempt;
        let Some(mut nodes) = answers.neighbours.clone() else { return Ok(Vec::new()) };

        if let Some(taking_over) = &request.taking_over {
            for node in &mut nodes {
                node.containers.retain(|it| it.is_running && !taking_over.record.stops(it));
            }
        }

        let findings = self.claims(request)?.check(&nodes);
        if !findings.refusals.is_empty() {
            return Err(findings.refusals.into());
        }
        Ok(findings.warnings.into_iter().map(|message| Warning { message }).collect())
    }
}
