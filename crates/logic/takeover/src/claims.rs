//! What a node's other containers keep from an apply, and which of them endanger a replica's data.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_model::{Creator, Neighbour, ObjectKey, PortBinding, Protocol, TroubleSubject};
use smr_wire::NodeNeighbours;

use crate::{Refusal, record::PARKED_SUFFIX};

/// What an apply newly asks for. What is stored already is never checked again.
#[derive(Debug, Clone, Default)]
pub struct Claims {
    /// The Compose projects that have no service in the cluster yet.
    pub projects: Vec<String>,
    /// The names of imported Swarm services.
    pub swarm_services: Vec<String>,
    /// The published ports.
    pub ports: Vec<PortClaim>,
    /// The service with the cluster's first route, and by node the ports that the proxy then opens.
    pub first_route: Option<(ObjectKey, BTreeMap<String, BTreeSet<u16>>)>,
}

/// A port that a service begins to publish.
#[derive(Debug, Clone)]
pub struct PortClaim {
    /// The service.
    pub service: ObjectKey,
    /// The port.
    pub binding: PortBinding,
    /// Whether every node opens it, and not only those of the replicas.
    pub is_on_every_node: bool,
}

/// The result of [`Claims::check`].
#[derive(Debug, Default)]
pub struct Findings {
    /// Why the apply must not be stored.
    pub refusals: Vec<Refusal>,
    /// What may go wrong.
    pub warnings: Vec<String>,
}

/// Returns each node's first neighbour of which something is true.
fn on_each_node(
    nodes: &[NodeNeighbours],
    is_match: impl Fn(&NodeNeighbours, &Neighbour) -> bool,
) -> Vec<(&str, &Neighbour)> {
    let found = nodes.iter().filter_map(|node| {
        Some((node.node.as_str(), node.containers.iter().find(|it| is_match(node, it))?))
    });
    found.collect()
}

impl Claims {
    /// Returns whether no node has to be asked.
    pub fn is_empty(&self) -> bool {
        self.projects.is_empty()
            && self.swarm_services.is_empty()
            && self.ports.is_empty()
            && self.first_route.is_none()
    }

    /// Compares the claims with the nodes' containers.
    pub fn check(&self, nodes: &[NodeNeighbours]) -> Findings {
        let mut findings = Findings::default();
        for project in &self.projects {
            check_project(project, nodes, &mut findings);
        }
        for name in &self.swarm_services {
            check_swarm_service(name, nodes, &mut findings);
        }

        // The ports of a project that still runs are taken too, which says nothing new.
        if findings.refusals.is_empty() {
            for claim in &self.ports {
                claim.check(nodes, &mut findings);
            }
            self.check_route(nodes, &mut findings);
        }

        for NodeNeighbours { node, error, .. } in nodes.iter().filter(|it| !it.error.is_empty()) {
            findings.warnings.push(format!(
                "the other containers of node `{node}` were not checked for the same project or port: {error}"
            ));
        }
        findings
    }

    fn check_route(&self, nodes: &[NodeNeighbours], findings: &mut Findings) {
        let Some((service, ports)) = &self.first_route else { return };
        let held = |node: &str, neighbour: &Neighbour| {
            let mut own = ports.get(node).into_iter().flatten().copied();
            own.find(|port| neighbour.publishes(*port, Protocol::Tcp, None))
        };

        for (node, holder) in on_each_node(nodes, |node, it| held(&node.node, it).is_some()) {
            let port = held(node, holder).unwrap_or_default();
            findings.refusals.push(Refusal::new(
                format!(
                    "the route of `{}` needs port {port} on every node, which {holder} publishes on `{node}`",
                    service.short()
                ),
                "let that proxy serve it without `x-routes`, stop the proxy, or give that node other ports in \
                 `http.listen` and `http.listen_tls`",
            ));
        }
    }
}

fn check_project(project: &str, nodes: &[NodeNeighbours], findings: &mut Findings) {
    // A take-over has looked at the containers that it left parked.
    let is_own = |neighbour: &Neighbour| {
        neighbour.creator.project() == Some(project)
            && (neighbour.is_running || !neighbour.name.ends_with(PARKED_SUFFIX))
    };
    let running = on_each_node(nodes, |_, it| is_own(it) && it.is_running);
    let all = on_each_node(nodes, |_, it| is_own(it));
    let Some((node, neighbour)) = running.first().or(all.first()) else { return };

    let place = match &neighbour.creator {
        Creator::Compose { directory, .. } if directory.is_empty() => {
            format!("Docker Compose on `{node}`")
        }
        Creator::Compose { directory, .. } => format!("Docker Compose on `{node}`, in {directory}"),
        _ => format!("Docker Swarm on `{node}`"),
    };
    let command = neighbour.creator.take_over_command().unwrap_or_default();

    if neighbour.is_running {
        findings.refusals.push(Refusal::new(
            format!("`{project}` already runs with {place}"),
            format!("`{command}` replaces those containers and keeps their data; `-p NAME` deploys a separate copy"),
        ));
    } else {
        findings.refusals.push(Refusal::new(
            format!("`{project}` has stopped containers of {place}, and would start without some of their data"),
            format!(
                "`{command}` replaces those containers and keeps their data; `-p NAME` deploys a separate copy; \
                 to start without it, remove those containers first"
            ),
        ));
    }
}

fn check_swarm_service(name: &str, nodes: &[NodeNeighbours], findings: &mut Findings) {
    let is_task = |neighbour: &Neighbour| {
        neighbour.is_running
            && matches!(&neighbour.creator, Creator::Swarm { service, .. } if service == name)
    };

    if let Some((node, task)) = on_each_node(nodes, |_, it| is_task(it)).first() {
        let command = task.creator.take_over_command().unwrap_or_default();
        findings.refusals.push(Refusal::new(
            format!("`{name}` still runs with Docker Swarm on `{node}`"),
            format!("`{command}` replaces its tasks and keeps their data"),
        ));
    }
}

impl PortClaim {
    fn check(&self, nodes: &[NodeNeighbours], findings: &mut Findings) {
        let PortBinding { host, protocol, host_ip, .. } = &self.binding;
        let number = host.unwrap_or_default();

        let holders =
            on_each_node(nodes, |_, it| it.publishes(number, *protocol, host_ip.parse().ok()));
        let Some((node, holder)) = holders.first() else { return };
        let message = format!(
            "`{}` publishes port `{number}/{}`, which {holder} has on `{node}`",
            self.service.short(),
            protocol.as_str()
        );

        if self.is_on_every_node || holders.len() == nodes.len() {
            let hint = format!("choose another port, or {}", holder.way_out());
            findings.refusals.push(Refusal::new(message, hint));
        } else {
            findings.warnings.push(format!("{message}; keep it off that node with a constraint"));
        }
    }
}

/// Finds the neighbours that run the image of a replica on its data, in an engine's list of running containers.
/// An old unit or script that runs `docker compose up` makes one.
pub fn second_writers(containers: &Value) -> Vec<(TroubleSubject, String)> {
    let neighbours = Neighbour::list(containers);
    let mut found = Vec::new();

    for summary in containers.as_array().into_iter().flatten() {
        let label = |name: &str| summary["Labels"][name].as_str();
        let (Some("main"), Some(group), Some(name)) =
            (label("smr.role"), label("smr.group"), label("smr.name"))
        else {
            continue;
        };

        let replica = Neighbour::from_summary(summary);
        let twins = neighbours
            .iter()
            .filter(|it| it.has_image(&replica.image) || it.has_image(&replica.image_id));
        for twin in twins {
            let shared =
                replica.mounts.iter().find(|it| it.is_data() && twin.writes_to(&it.source));
            found.extend(shared.map(|mount| {
                let message = format!(
                    "{twin} writes to the data of `{group}/{name}` too, with the same image; run `docker stop {}` there, \
                     and disable what starts it. Both use `{}`",
                    twin.name, mount.source
                );
                (TroubleSubject::SecondWriter { service: format!("{group}/{name}") }, message)
            }));
        }
    }
    found
}
