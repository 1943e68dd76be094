//! Adapts a Swarm's services to the cluster on its hosts, so that a take-over needs no step by hand.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_docker_spec::resource::string_map;
use smr_model::{Creator, Neighbour, is_anonymous_volume};

use super::{Swarm, items, text};
use crate::service::{self, Names as _};

/// The label that stands in for `node.role`, where a node has another role in the cluster.
const ROLE_LABEL: &str = "swarm-role";

/// A node of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterNode<'a> {
    /// Its name.
    pub name: &'a str,
    /// The id of its engine in the Swarm.
    pub swarm_id: &'a str,
    /// Whether it is a worker in the cluster.
    pub is_worker: bool,
    /// The containers on its engine.
    pub containers: &'a [Neighbour],
}

/// The result of [`Swarm::adapt_to`].
#[derive(Debug, Default)]
pub struct Adapted {
    /// The specs that create the services in Swarm again, each where its data is.
    pub specs: Vec<Value>,
    /// The names of the jobs.
    pub jobs: Vec<String>,
    /// The labels to set, by the name of the node.
    pub labels: BTreeMap<String, BTreeMap<String, String>>,
    /// What was changed, for the user.
    pub lines: Vec<String>,
}

fn push(list: &mut Value, item: Value) {
    *list = items(list).iter().cloned().chain([item]).collect();
}

impl Swarm {
    /// Gives the nodes their names in the cluster, and each single task its anonymous volumes by name.
    ///
    /// # Errors
    /// A message and a hint, if a task runs on a host that is no node, or a job has not ended.
    pub fn adapt_to(&mut self, nodes: &[ClusterNode<'_>]) -> Result<Adapted, (String, String)> {
        self.check_tasks(nodes)?;
        let mut adapted = Adapted::default();

        let mut services = std::mem::take(&mut self.services);
        for service in &mut services {
            if service::is_job(&service["Spec"]) {
                adapted.jobs.push(text(&service["Spec"]["Name"]).to_owned());
            } else {
                adapted.specs.push(self.keep_data(service, nodes));
            }
        }

        let node_of = |node: &Value| nodes.iter().find(|it| node["ID"] == it.swarm_id);
        let has_other_roles = self.nodes.iter().any(|it| {
            node_of(it).is_some_and(|node| node.is_worker != (it["Spec"]["Role"] == "worker"))
        });
        let names: BTreeMap<String, &str> = self
            .nodes
            .iter()
            .filter_map(|it| Some((super::node_name(it), node_of(it)?.name)))
            .collect();

        let mut needs_roles = false;
        for service in &mut services {
            let name = text(&service["Spec"]["Name"]).to_owned();
            let rules = service
                .pointer_mut("/Spec/TaskTemplate/Placement/Constraints")
                .and_then(Value::as_array_mut);

            for rule in rules.into_iter().flatten() {
                let Some(changed) = adapt_constraint(text(rule), &names, has_other_roles) else {
                    continue;
                };
                adapted.lines.push(format!(
                    "{name}: `{}` becomes `{changed}`; write that in its stack file too",
                    text(rule)
                ));
                needs_roles |= changed.contains(ROLE_LABEL);
                *rule = changed.into();
            }
        }
        self.services = services;

        for node in &mut self.nodes {
            let Some(ClusterNode { name, .. }) = node_of(node) else { continue };
            let mut labels = string_map(&node["Spec"]["Labels"].take());
            labels.extend(
                needs_roles
                    .then(|| (ROLE_LABEL.to_owned(), text(&node["Spec"]["Role"]).to_owned())),
            );

            node["Description"]["Hostname"] = (*name).into();
            adapted.lines.extend(
                labels
                    .iter()
                    .map(|(key, value)| format!("node `{name}` gets the label `{key}={value}`")),
            );
            adapted.labels.extend((!labels.is_empty()).then(|| ((*name).to_owned(), labels)));
        }
        Ok(adapted)
    }

    fn check_tasks(&self, nodes: &[ClusterNode<'_>]) -> Result<(), (String, String)> {
        for service in &self.services {
            let name = text(&service["Spec"]["Name"]);
            let running = self.tasks.iter().filter(|it| {
                it["ServiceID"] == service["ID"] && it["Status"]["State"] == "running"
            });

            for task in running {
                if service::is_job(&service["Spec"]) {
                    return Err((
                        format!("the job `{name}` is running"),
                        "wait until it has ended".to_owned(),
                    ));
                }
                if nodes.iter().all(|node| task["NodeID"] != node.swarm_id) {
                    let host = self.node(text(&task["NodeID"])).unwrap_or_default();
                    let message = format!(
                        "`{name}` has a task on `{host}`, which is no node of the cluster, or does not answer"
                    );
                    return Err((message, "add that host with `smrctl machine add`".to_owned()));
                }
            }
        }
        Ok(())
    }

    /// Mounts the anonymous volumes of a service's only task by name. Returns the spec for the way back.
    fn keep_data(&self, service: &mut Value, nodes: &[ClusterNode<'_>]) -> Value {
        let name = text(&service["Spec"]["Name"]).to_owned();
        let is_task = |it: &&Neighbour| {
            it.is_running
                && matches!(&it.creator, Creator::Swarm { service, .. } if *service == name)
        };
        let tasks: Vec<_> = nodes
            .iter()
            .flat_map(|node| node.containers.iter().filter(is_task).map(move |it| (node, it)))
            .collect();

        let is_single = service["Spec"]["Mode"]["Replicated"]["Replicas"] == 1;
        if let ([(_, task)], true) = (&tasks[..], is_single) {
            for mount in task.mounts.iter().filter(|mount| is_anonymous_volume(&mount.source)) {
                let mounts = &mut service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"];
                *mounts = items(mounts)
                    .iter()
                    .filter(|it| it["Target"] != mount.target)
                    .cloned()
                    .collect();
                push(
                    mounts,
                    json!({"Type": "volume", "Source": mount.source, "Target": mount.target, "ReadOnly": mount.read_only}),
                );
            }
        }

        let mut spec = service["Spec"].clone();
        if !items(&spec["EndpointSpec"]["Ports"]).is_empty()
            && !items(&service["Endpoint"]["Ports"]).is_empty()
        {
            spec["EndpointSpec"]["Ports"] = service["Endpoint"]["Ports"].clone();
        }
        // The networks are created again too, with new ids.
        for attachment in spec
            .pointer_mut("/TaskTemplate/Networks")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if let Some((network, _)) = self.network(text(&attachment["Target"])) {
                attachment["Target"] = network.into();
            }
        }

        // Swarm would start it on any node, with an empty volume.
        let has_data = tasks
            .iter()
            .any(|(_, task)| task.mounts.iter().any(smr_model::NeighbourMount::is_data));
        if let Some((node, _)) =
            tasks.first().filter(|(first, _)| tasks.iter().all(|(it, _)| it.name == first.name))
            && has_data
            && spec["Mode"]["Global"].is_null()
        {
            let rule = json!(format!("node.id=={}", node.swarm_id));
            let rules = &mut spec["TaskTemplate"]["Placement"]["Constraints"];
            if !items(rules).contains(&rule) {
                push(rules, rule);
            }
        }
        spec
    }
}

/// Returns the constraint that selects the same hosts in the cluster, if that is another one.
fn adapt_constraint(
    rule: &str,
    names: &BTreeMap<String, &str>,
    has_other_roles: bool,
) -> Option<String> {
    let operator = ["==", "!="].into_iter().find(|operator| rule.contains(operator))?;
    let (key, value) = rule.split_once(operator)?;
    let value = value.trim().to_ascii_lowercase();

    match &*key.trim().to_ascii_lowercase() {
        "node.hostname" => names
            .get(&value)
            .filter(|name| **name != value)
            .map(|name| format!("node.hostname{operator}{name}")),
        "node.role" if has_other_roles => {
            Some(format!("node.labels.{ROLE_LABEL}{operator}{value}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use smr_model::NeighbourMount;

    use super::*;

    fn swarm() -> Swarm {
        let service = |id: &str, network: &str| {
            json!({"ID": id, "Spec": {"Name": format!("{id}_db"), "Labels": {smr_model::STACK_LABEL: id}, "Mode": {"Replicated": {"Replicas": 1}},
                "TaskTemplate": {"ContainerSpec": {}, "Networks": [{"Target": network}],
                    "Placement": {"Constraints": ["node.role == worker", "node.hostname==Host-B"]}}}})
        };
        Swarm {
            services: vec![service("shop", "n1"), service("blog", "n2"), service("wiki", "n2")],
            tasks: vec![
                json!({"ServiceID": "shop", "NodeID": "b", "Status": {"State": "running"}}),
            ],
            nodes: vec![
                json!({"ID": "b", "Description": {"Hostname": "host-b"}, "Spec": {"Role": "worker", "Labels": {"disk": "ssd"}}}),
            ],
            networks: ["n1", "n2"]
                .map(|id| json!({"Id": id, "Name": format!("net-{id}"), "Driver": "overlay"}))
                .into(),
            ..Swarm::default()
        }
    }

    #[test]
    fn a_stack_is_selected_unless_another_one_shares_its_network() {
        let select = |stack: &str| {
            let mut swarm = swarm();
            swarm
                .select_stacks(&[stack.to_owned()])
                .map(|()| (swarm.services.len(), swarm.networks.len()))
                .map_err(|it| it.0)
        };

        assert_eq!(select("shop"), Ok((1, 1)));
        assert_eq!(select("blog").unwrap_err(), "`wiki_db` uses the network `net-n2` too");
        assert_eq!(select("typo").unwrap_err(), "the Swarm has no stack `typo`");
    }

    #[test]
    fn constraints_labels_and_anonymous_volumes_follow_the_hosts_and_the_way_back_keeps_swarms_own()
    {
        assert!(swarm().adapt_to(&[]).unwrap_err().0.contains("has a task on `host-b`"));

        let volume = "9d".repeat(32);
        let task = Neighbour {
            is_running: true,
            creator: Creator::Swarm { stack: "shop".to_owned(), service: "shop_db".to_owned() },
            mounts: vec![NeighbourMount {
                source: volume.clone(),
                target: "/data".to_owned(),
                read_only: false,
            }],
            ..Neighbour::default()
        };
        let mut swarm = swarm();
        let adapted = swarm
            .adapt_to(&[ClusterNode {
                name: "node-2",
                swarm_id: "b",
                is_worker: false,
                containers: &[task],
            }])
            .unwrap();

        let (new, back) =
            (&swarm.services[0]["Spec"]["TaskTemplate"], &adapted.specs[0]["TaskTemplate"]);
        assert_eq!(
            new["Placement"]["Constraints"],
            json!(["node.labels.swarm-role==worker", "node.hostname==node-2"])
        );
        assert_eq!(
            json!(adapted.labels),
            json!({"node-2": {"disk": "ssd", "swarm-role": "worker"}})
        );
        assert_eq!(
            back["Placement"]["Constraints"],
            json!(["node.role == worker", "node.hostname==Host-B", "node.id==b"])
        );
        assert_eq!(back["Networks"][0]["Target"], "net-n1");
        assert!([new, back].iter().all(|it| it["ContainerSpec"]["Mounts"][0]["Source"] == volume));
    }
}
