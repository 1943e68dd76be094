//! Translates engine events into cluster events, and drops any that do not concern the cluster's
//! containers.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

use smr_docker_spec::event::{Event, NODE_NAME, is_probe};
use smr_model::ReplicaKey;

use super::{objects::Subject, tasks::TaskContainer};
use crate::{DockerApi, call::Call, exec::exec_id, reply::Failure};

/// The attributes of an engine's container event that are not labels.
const DETAILS: [&str; 5] = ["exitCode", "signal", "execDuration", "height", "width"];
/// How long an event waits for its object to be replicated to this node.
const OBJECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of running probes to track.
const MAX_PROBES: usize = 1024;

/// Translates events for one client.
pub(super) struct Translator {
    api: DockerApi,
    cluster: String,
    /// Maps engine container ids to cluster ids. Network and volume events have no labels that
    /// identify the container.
    ids: HashMap<String, String>,
    /// The name and labels of tasks, by engine container id, for events after their status is gone.
    tasks: HashMap<String, BTreeMap<String, String>>,
    execs: Execs,
}

/// Filters and masks exec events.
struct Execs {
    may_see_commands: bool,
    /// The exec ids of running probes, because `exec_die` does not include the command.
    probes: VecDeque<String>,
}

impl Translator {
    pub(super) fn new(call: &Call) -> Result<Self, Failure> {
        Ok(Self {
            api: call.api.clone(),
            cluster: call.control().cluster_id()?.unwrap_or_default(),
            ids: HashMap::new(),
            tasks: HashMap::new(),
            execs: Execs {
                may_see_commands: call.projection().shows_values(),
                probes: VecDeque::new(),
            },
        })
    }

    /// Waits until this node knows the object that the event is about, and the task of a new
    /// container.
    pub(super) async fn await_object(&self, node: u64, event: &Event) {
        if let Some(replica) = replica(event, &self.cluster, node) {
            let key = replica.object();
            let _ =
                tokio::time::timeout(OBJECT_TIMEOUT, self.api.object_events.await_subject(&key))
                    .await;
            if matches!(event.verb(), "create" | "start")
                && let Some(subject) = self.api.object_events.subject(&key)
                && let Some(service) = &subject.service
            {
                let task = TaskContainer { service, replica: &replica, node, id: &event.id };
                task.await_status(&self.api.control).await;
            }
        }
    }

    /// Returns whether the client sees an event that comes from the keyspace.
    pub(super) fn shows(&self, event: &Event) -> bool {
        match event.kind.as_str() {
            // A mounted socket gets `create` and `destroy` from its node's engine.
            "container" if self.api.is_mounted => {
                event.action == "rename" && self.ids.values().any(|id| *id == event.id)
            }
            "container" | "network" | "volume" => true,
            _ => !self.api.acts_as_worker(),
        }
    }

    /// Returns the event as clients see it, or `None` if it is hidden from them.
    pub(super) async fn translate(&mut self, node: u64, event: Event) -> Option<Event> {
        let mut event = match (event.kind.as_str(), event.verb()) {
            ("container", _) => self.container_event(node, event)?,
            ("network", "connect" | "disconnect") | ("volume", "mount" | "unmount") => {
                self.attachment_event(event).await?
            }
            _ => return None,
        };
        let control = &self.api.control;
        let member = control.nodes().member(node).ok().flatten();
        let address = member.as_ref().map_or("", |it| it.peer.as_str());
        let host = address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        let name = member.as_ref().map_or(control.node_name(), |it| &it.name);
        let attributes = [
            (NODE_NAME, name),
            ("node.id", &node.to_string()),
            ("node.addr", address),
            ("node.ip", host),
        ];
        let known = attributes.into_iter().filter(|(_, value)| !value.is_empty());
        event.attributes.extend(known.map(|(key, value)| (key.to_owned(), value.to_owned())));
        Some(event)
    }

    fn container_event(&mut self, node: u64, mut event: Event) -> Option<Event> {
        let replica = replica(&event, &self.cluster, node)?;
        let subject = self.api.object_events.subject(&replica.object()).unwrap_or_default();
        let own_id = subject.id.as_ref().filter(|_| replica.index == 1);
        let id = own_id.unwrap_or(&event.id).clone();
        match event.verb() {
            "destroy" => self.ids.remove(&event.id),
            _ => self.ids.insert(event.id.clone(), id.clone()),
        };
        // A node renames and recreates containers for its own purposes.
        let is_internal = event.verb() == "rename"
            || (own_id.is_some()
                && !self.api.is_mounted
                && matches!(event.verb(), "create" | "destroy"));
        if is_internal || !self.execs.admit(&mut event, &subject) {
            return None;
        }
        let mut attributes: BTreeMap<_, _> =
            DETAILS.iter().filter_map(|key| event.attributes.remove_entry(*key)).collect();
        if let Some((key, id)) = event.attributes.remove_entry("execID") {
            attributes.insert(key, exec_id(&id, node));
        }
        attributes.extend(subject.attributes.clone());
        let name =
            if subject.name.is_empty() { replica.generated_name() } else { subject.name.clone() };
        attributes.insert("name".to_owned(), name);
        if let Some(service) = &subject.service {
            // In the definition, these are templates.
            attributes.retain(|key, value| {
                !(key.starts_with("com.docker.swarm.") && value.contains("(("))
            });
            let task = TaskContainer { service, replica: &replica, node, id: &event.id };
            attributes.extend(self.task_attributes(&task));
            if event.verb() == "destroy" {
                self.tasks.remove(&event.id);
            }
        }
        Some(Event { id, attributes, ..event })
    }

    /// Returns the name and the labels that `docker ps` shows for a task's container.
    fn task_attributes(&mut self, task: &TaskContainer<'_>) -> BTreeMap<String, String> {
        let is_known = self.tasks.contains_key(task.id);
        if let Some(container) = task.find(&self.api.control, is_known) {
            let mut attributes = container.labels();
            attributes.retain(|key, _| key.starts_with("com.docker.swarm."));
            attributes.insert("name".to_owned(), container.name);
            self.tasks.insert(task.id.to_owned(), attributes);
        }
        self.tasks.get(task.id).cloned().unwrap_or_default()
    }

    /// Translates a network `connect` or `disconnect`, or a volume `mount` or `unmount`.
    async fn attachment_event(&mut self, mut event: Event) -> Option<Event> {
        let engine_id = event.attributes.remove("container")?;
        let container = if let Some(id) = self.ids.get(&engine_id) {
            id.clone()
        } else {
            let containers = self.api.containers().await.ok()?;
            containers.into_iter().find(|it| it.status.container_id == engine_id)?.id
        };
        if event.kind == "network" {
            let networks = self.api.networks().await.ok()?;
            let network =
                networks.into_iter().find(|it| it.reference.name == event.attribute("name"))?;
            event.id = network.id;
            event.attributes =
                [("name".into(), network.name), ("type".into(), network.details.driver)].into();
        }
        event.attributes.insert("container".to_owned(), container);
        Some(event)
    }
}

impl Execs {
    /// Returns whether the event is shown. For a viewer it removes the command, which may contain a
    /// password.
    fn admit(&mut self, event: &mut Event, subject: &Subject) -> bool {
        let id = event.attribute("execID");
        match event.verb() {
            "exec_create" | "exec_start" => {
                if subject.probes.iter().any(|probe| is_probe(&event.action, probe)) {
                    self.probes.retain(|probe| probe != id);
                    self.probes.push_front(id.to_owned());
                    self.probes.truncate(MAX_PROBES);
                    return false;
                }
                if !self.may_see_commands {
                    event.action = event.verb().to_owned();
                }
                true
            }
            "exec_die" => {
                let probe = self.probes.iter().position(|probe| probe == id);
                probe.and_then(|index| self.probes.remove(index)).is_none()
            }
            _ => true,
        }
    }
}

/// Returns the replica if the event is about a main container that this node of the cluster owns.
fn replica(event: &Event, cluster: &str, node: u64) -> Option<ReplicaKey> {
    let label = |key| event.attribute(key);
    let is_ours = event.kind == "container"
        && label("smr.cluster") == cluster
        && label("smr.node").parse() == Ok(node)
        && label("smr.role") == "main";
    let index = label("smr.index").parse().ok().filter(|_| is_ours)?;
    Some(ReplicaKey::new(label("smr.group"), label("smr.name"), index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(action: &str, attributes: &[(&str, &str)]) -> Event {
        Event {
            kind: "container".to_owned(),
            action: action.to_owned(),
            id: "e".to_owned(),
            attributes: attributes
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect(),
            time: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn only_main_containers_of_this_cluster_and_node_count() {
        let ours =
            [("smr.cluster", "c"), ("smr.node", "2"), ("smr.role", "main"), ("smr.index", "1")];
        assert!(replica(&event("start", &ours), "c", 2).is_some());
        for index in 0..ours.len() {
            let mut labels = ours;
            labels[index].1 = "other";
            assert_eq!(replica(&event("start", &labels), "c", 2), None, "{labels:?}");
        }
    }

    #[test]
    fn probes_are_hidden_and_viewers_see_no_commands() {
        let subject = Subject { probes: vec![vec!["check".to_owned()]], ..Subject::default() };
        let mut execs = Execs { may_see_commands: false, probes: VecDeque::new() };
        let mut shown = |action, id| {
            let mut event = event(action, &[("execID", id)]);
            execs.admit(&mut event, &subject).then_some(event.action)
        };
        assert_eq!(shown("exec_create: check ", "1"), None);
        assert_eq!(shown("exec_start: check ", "1"), None);
        assert_eq!(shown("exec_start: login hunter2", "2").unwrap(), "exec_start");
        assert_eq!(shown("exec_die", "1"), None);
        assert_eq!(shown("exec_die", "2").unwrap(), "exec_die");
        assert!(execs.probes.is_empty());
    }
}
