//! Plans the take-over of Swarm services. The client has converted them; this finds what their tasks hold.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_model::{Creator, Neighbour, is_anonymous_volume};
use smr_wire::NodeNeighbours;

use crate::{OldNetwork, OldService, Plan, Refusal, TakeOver, VolumeHolder};

/// Swarm services as their manager and the nodes' engines show them.
#[derive(Debug, Clone, Copy)]
pub struct SwarmServices<'a> {
    /// What the client has selected.
    pub request: &'a smr_wire::SwarmServices,
    /// The neighbours of all nodes.
    pub nodes: &'a [NodeNeighbours],
    /// The manager's description of each network that has the name of one in the definitions.
    pub networks: &'a [Value],
}

impl SwarmServices<'_> {
    /// Lists what to remove, and what to protect before that.
    pub fn plan(self) -> Plan {
        let services = self.request.specs.iter().map(|spec| OldService {
            name: spec["Name"].as_str().unwrap_or_default().to_owned(),
            spec: Some(spec.clone()),
        });
        let jobs =
            self.request.jobs.iter().map(|name| OldService { name: name.clone(), spec: None });

        let services: Vec<_> = services.chain(jobs).collect();
        let first = services.iter().map(|service| &*service.name).min().unwrap_or_default();
        let record = TakeOver {
            name: format!("swarm.{first}"),
            node: self.request.manager,
            networks: self.networks.iter().map(OldNetwork::from_inspection).collect(),
            services,
            ..TakeOver::default()
        };
        let mut plan = Plan { record, ..Plan::default() };

        let mut volume_nodes = BTreeMap::<&str, BTreeSet<u64>>::new();
        for node in self.nodes {
            for container in &node.containers {
                if !plan.record.has_task(container) {
                    refuse_shared_network(container, &node.node, &mut plan);
                    continue;
                }

                plan.record.task_nodes.insert(node.node_id);
                if container.is_running {
                    add_task(container, node, &mut plan);
                    for mount in container.mounts.iter().filter(|it| it.is_volume()) {
                        volume_nodes.entry(&mount.source).or_default().insert(node.node_id);
                    }
                }
            }
        }

        // Where tasks on several nodes have a volume of one name, each replica uses that of its node.
        let unique = volume_nodes.into_iter().filter(|(_, nodes)| nodes.len() == 1);
        plan.record.volume_nodes =
            unique.filter_map(|(name, nodes)| Some((name.to_owned(), *nodes.first()?))).collect();

        plan.lines.sort();
        plan.lines.dedup();
        plan.lines.extend(plan.record.networks.iter().filter_map(OldNetwork::address_change));
        plan
    }
}

impl TakeOver {
    /// Returns whether a container is a task of one of the Swarm services.
    pub fn has_task(&self, container: &Neighbour) -> bool {
        matches!(&container.creator, Creator::Swarm { service, .. } if self.services.iter().any(|it| it.name == *service))
    }

    /// Returns the kind, id and name of what Swarm must still have to create the services again.
    pub fn needs_in_swarm(&self) -> BTreeSet<(&'static str, &str, &str)> {
        let mut needs = BTreeSet::new();

        for spec in self.services.iter().filter_map(|service| service.spec.as_ref()) {
            let task = &spec["TaskTemplate"];
            for (kind, list, id, name) in [
                ("network", &task["Networks"], "Target", "Target"),
                ("secret", &task["ContainerSpec"]["Secrets"], "SecretID", "SecretName"),
                ("config", &task["ContainerSpec"]["Configs"], "ConfigID", "ConfigName"),
            ] {
                let items = list.as_array().into_iter().flatten();
                needs.extend(
                    items.filter_map(|it| Some((kind, it[id].as_str()?, it[name].as_str()?))),
                );
            }
        }

        // The way back creates those that the take-over has removed.
        needs.retain(|(kind, _, name)| {
            *kind != "network" || self.networks.iter().all(|it| it.name != *name)
        });
        needs
    }

    /// Returns whether it stops a container, which then holds nothing against the new replicas.
    pub fn stops(&self, container: &Neighbour) -> bool {
        self.has_task(container) || self.containers.iter().any(|old| old.id == container.id)
    }
}

fn add_task(task: &Neighbour, node: &NodeNeighbours, plan: &mut Plan) {
    let Creator::Swarm { service, .. } = &task.creator else { return };
    plan.lines.push(format!("{service}: runs with Swarm on `{}`", node.node));

    for mount in task.mounts.iter().filter(|mount| mount.is_data()) {
        plan.lines
            .push(format!("{service}: {} is `{}` on `{}`", mount.target, mount.source, node.node));
    }

    let sources = task.mounts.iter().map(|mount| mount.source.clone());
    let volumes: Vec<_> = sources.filter(|source| is_anonymous_volume(source)).collect();
    if !volumes.is_empty() {
        let (name, image) = (format!("{}.keeps-volumes", task.name), task.image_id.clone());
        plan.record.holders.push(VolumeHolder { node: node.node_id, name, image, volumes });
    }
}

fn refuse_shared_network(other: &Neighbour, node: &str, plan: &mut Plan) {
    let is_attached =
        |network: &&OldNetwork| other.is_running && other.networks.contains(&network.name);

    if let Some(OldNetwork { name, .. }) = plan.record.networks.iter().find(is_attached) {
        plan.refusals.push(Refusal::new(
            format!("the cluster needs the name of the network `{name}`, which {other} on `{node}` uses too"),
            "move both together, or disconnect that container",
        ));
    }
}
