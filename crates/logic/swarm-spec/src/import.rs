//! Converts the objects of a running Swarm to definition files.
//!
//! The objects keep their names and, except for networks, their ids, so `docker service` and
//! `docker stack` find them afterwards.

mod adapt;
mod data_location;
mod select;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use smr_docker_spec::{InvalidRequest, network, resource::string_map, volume};
use smr_model::{
    Definition, Kind, ObjectKey, Spec,
    annotations::{DOCKER_REQUEST, KEEPS_VOLUMES},
    docker_names::{GROUP, network_key, swarm_id},
    is_anonymous_volume, shell_word,
    spec::NetworkRef,
    spec::{ENCRYPTED_OPTION, MTU_OPTION},
    to_yaml,
};

pub use self::adapt::{Adapted, ClusterNode};
use crate::{
    identity::{self, DATA_KEY, STACK_LABEL},
    secret,
    service::{self, Names},
};

/// The maximum size of a secret in Swarm.
pub const MAX_SECRET_BYTES: u64 = 500 << 10;
/// The label in which `docker stack deploy` records the image before it resolves the tag.
const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

/// The lists that a Swarm manager returns.
#[derive(Default)]
pub struct Swarm {
    /// `GET /services`.
    pub services: Vec<Value>,
    /// `GET /tasks`.
    pub tasks: Vec<Value>,
    /// `GET /nodes`.
    pub nodes: Vec<Value>,
    /// `GET /networks`.
    pub networks: Vec<Value>,
    /// `GET /configs`.
    pub configs: Vec<Value>,
    /// `GET /secrets`.
    pub secrets: Vec<Value>,
    /// The value of each secret, by id. Swarm's API does not return these values.
    pub secret_values: BTreeMap<String, Vec<u8>>,
}

/// The result of a conversion.
#[derive(Default)]
pub struct Imported {
    /// The text of each file, by name.
    pub files: BTreeMap<String, String>,
    /// The text of each job's file, by name. Jobs are kept apart because applying a job runs it
    /// again.
    pub jobs: BTreeMap<String, String>,
    /// Instructions and warnings for the user.
    pub notes: Vec<String>,
    /// An error message for each object that could not be converted.
    pub errors: Vec<String>,
}

impl Swarm {
    /// Returns the ids of networks that services use but `GET /networks` did not list. In a swarm,
    /// `host` and `bridge` have a second id, which can only be resolved by inspecting it.
    pub fn unlisted_networks(&self) -> BTreeSet<String> {
        let attached =
            self.services.iter().flat_map(|it| items(&it["Spec"]["TaskTemplate"]["Networks"]));
        let unknown = attached
            .map(|it| text(&it["Target"]))
            .filter(|id| is_id(id) && self.network(id).is_none());
        unknown.map(str::to_owned).collect()
    }

    /// Returns the paths of the files in which an engine keeps the secrets of its running tasks, by
    /// secret id. `info` is that engine's response to `GET /info`.
    pub fn local_secret_files(&self, info: &Value) -> BTreeMap<String, String> {
        let root = text(&info["DockerRootDir"]);
        let mut files = BTreeMap::new();
        for task in &self.tasks {
            let container = text(&task["Status"]["ContainerStatus"]["ContainerID"]);
            if task["NodeID"] == info["Swarm"]["NodeID"] && task["Status"]["State"] == "running" {
                let ids = items(&task["Spec"]["ContainerSpec"]["Secrets"])
                    .iter()
                    .map(|it| text(&it["SecretID"]));
                for id in ids.filter(|id| is_id(id) && is_id(container)) {
                    files.insert(
                        id.to_owned(),
                        format!("{root}/containers/{container}/mounts/secrets/{id}"),
                    );
                }
            }
        }
        files
    }
}

impl Names for Swarm {
    fn network(&self, reference: &str) -> Option<(String, NetworkRef)> {
        let name = text(
            &self.networks.iter().find(|it| it["Id"] == reference || it["Name"] == reference)?["Name"],
        );
        let key = match name {
            "host" | "none" => ObjectKey::new(Kind::Network, "", name),
            network::BRIDGE => ObjectKey::new(Kind::Network, "", network::CLUSTER),
            _ => network_key(name),
        };
        Some((
            name.to_owned(),
            NetworkRef { group: key.group, name: key.name, ..NetworkRef::default() },
        ))
    }

    fn data(&self, kind: Kind, id: &str) -> Option<(ObjectKey, String)> {
        let all = if kind == Kind::Secret { &self.secrets } else { &self.configs };
        let spec = &all.iter().find(|it| it["ID"] == id)?["Spec"];
        let key = identity::object_key(kind, text(&spec["Name"]), &string_map(&spec["Labels"]));
        Some((key, DATA_KEY.to_owned()))
    }

    fn node(&self, id: &str) -> Option<String> {
        let node = self.nodes.iter().find(|it| it["ID"] == id)?;
        Some(node_name(node))
    }
}

/// Returns the name that a node has by default when `smr` runs on that host.
fn node_name(node: &Value) -> String {
    text(&node["Description"]["Hostname"]).to_ascii_lowercase()
}

/// Converts all objects. If an object cannot be converted, records the error and continues.
pub fn convert(swarm: &Swarm) -> Imported {
    let mut imported = Imported::default();
    for node in &swarm.nodes {
        let labels = string_map(&node["Spec"]["Labels"]);
        let labels: Vec<String> = labels
            .iter()
            .map(|(key, value)| format!("{}={}", shell_word(key), shell_word(value)))
            .collect();
        if !labels.is_empty() {
            let (name, labels) = (shell_word(&node_name(node)).into_owned(), labels.join(" "));
            imported.notes.push(format!("label the node: smrctl node label {name} {labels}"));
        }
    }
    let is_shared = |it: &&Value| {
        it["Scope"] == "swarm"
            && it["Ingress"] != true
            && network::PREDEFINED.iter().all(|(name, _)| it["Name"] != *name)
    };
    for network in swarm.networks.iter().filter(is_shared) {
        let result = imported.add_network(network);
        imported.record("network", &network["Name"], result);
    }
    for (kind, all) in [(Kind::Resource, &swarm.configs), (Kind::Secret, &swarm.secrets)] {
        for object in all {
            let result = imported.add_data(kind, object, swarm);
            imported.record(secret::noun(kind), &object["Spec"]["Name"], result);
        }
    }
    for service in &swarm.services {
        let result = imported.add_service(service, swarm);
        imported.record("service", &service["Spec"]["Name"], result);
    }
    imported
}

/// The notes about one object, or the error that prevented its conversion.
type Outcome = Result<Vec<String>, InvalidRequest>;

impl Imported {
    fn record(&mut self, noun: &str, name: &Value, outcome: Outcome) {
        let name = text(name);
        match outcome {
            Ok(notes) => self.notes.extend(notes.iter().map(|it| format!("{noun} `{name}`: {it}"))),
            Err(error) => self.errors.push(format!("{noun} `{name}` was not imported: {error}")),
        }
    }

    fn append(&mut self, file: &str, definition: &Definition) {
        let (text, document) =
            (self.files.entry(file.to_owned()).or_default(), to_yaml(definition));
        // Several services can mount the same volume, so skip duplicate definitions.
        if !text.contains(&document) {
            text.push_str(if text.is_empty() { "" } else { "---\n" });
            text.push_str(&document);
        }
    }

    fn add_network(&mut self, network: &Value) -> Outcome {
        // Omit `IPAM`, which would cause a warning for every network. Most subnets were chosen by
        // Swarm, not by the user.
        let fields = ["Name", "Driver", "Internal", "Attachable", "EnableIPv6", "Labels"];
        let mut request = Value::Object(
            fields.map(|key| (key.to_owned(), network[key].clone())).into_iter().collect(),
        );
        let mut options = string_map(&network["Options"]);
        options.retain(|key, _| matches!(key.as_str(), MTU_OPTION | ENCRYPTED_OPTION));
        request["Options"] = options.into_iter().collect();
        let (definition, notes) =
            network::to_definition(&request, &docker_id(text(&network["Id"])), true)?;
        self.append("networks.yaml", &definition);
        Ok(notes)
    }

    fn add_data(&mut self, kind: Kind, object: &Value, swarm: &Swarm) -> Outcome {
        let (id, mut spec) = (text(&object["ID"]), object["Spec"].clone());
        if kind == Kind::Secret {
            // Write no definition if the value is unknown, because a placeholder value could be
            // applied by mistake. Services that need the secret wait until the user creates it.
            let Some(value) = swarm.secret_values.get(id) else {
                let labels = string_map(&spec["Labels"]);
                let label = |(key, value): (&String, &String)| {
                    format!("--label {}={} ", shell_word(key), shell_word(value))
                };
                let labels: Vec<String> = labels.iter().map(label).collect();
                let (labels, name) = (labels.concat(), shell_word(text(&spec["Name"])));
                return Ok(vec![format!(
                    "Swarm does not return its value; create it in the cluster: \
                     docker secret create {labels}{name} FILE"
                )]);
            };
            spec["Data"] = STANDARD.encode(value).into();
        }
        let mut definition = secret::to_definition(kind, &spec, id)?;
        drop_plain_request(&mut definition);
        self.append(&format!("{}s.yaml", secret::noun(kind)), &definition);
        Ok(Vec::new())
    }

    fn add_service(&mut self, service: &Value, swarm: &Swarm) -> Outcome {
        let (id, mut spec) = (text(&service["ID"]), service["Spec"].clone());
        // Keep the ports that Swarm assigned, because the service's clients already use them.
        if !items(&spec["EndpointSpec"]["Ports"]).is_empty()
            && !items(&service["Endpoint"]["Ports"]).is_empty()
        {
            spec["EndpointSpec"]["Ports"] = service["Endpoint"]["Ports"].clone();
        }
        let (mut definition, mut notes) = service::to_definition(&spec, id, swarm)?;
        let (mut objects, mut volumes) = (Vec::new(), service::volumes(&spec, id)?);
        volumes.retain(|it| !matches!(it.driver.as_str(), "" | "local") || !it.options.is_empty());
        for it in &volumes {
            let mut object = volume::to_definition(
                &it.name,
                &it.driver,
                it.options.clone(),
                &it.labels,
                &docker_id(&it.name),
            )?;
            // A replica looks for its volume's driver only in `volume` objects of its own group.
            if definition.meta.group != GROUP {
                (object.meta.group, object.meta.name) =
                    (definition.meta.group.clone(), it.name.clone());
            }
            if let Some(problem) = smr_model::validate(&object).first() {
                return Err(InvalidRequest(format!("volume `{}`: {problem}", it.name)));
            }
            objects.push(object);
        }
        if let Spec::Containers(containers, _) = &mut definition.spec {
            let slots = data_location::nodes_by_slot(swarm, id);
            notes.extend(data_location::keep_with_data(containers, &volumes, &slots)?);
        }
        // Keep the stored spec if there are mounts, secrets or configs. The definition lacks mount
        // options and the original names of secrets, which later `docker service update` calls
        // need.
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        if ["Mounts", "Secrets", "Configs"].iter().all(|it| items(&container[it]).is_empty()) {
            drop_plain_request(&mut definition);
        }
        if items(&container["Mounts"])
            .iter()
            .any(|mount| is_anonymous_volume(text(&mount["Source"])))
        {
            definition.meta.annotations.insert(KEEPS_VOLUMES.to_owned(), "true".to_owned());
        }

        for object in &objects {
            self.append("volumes.yaml", object);
        }
        let file = format!("service-{}.yaml", identity::name(&definition));
        if service::is_job(&spec) {
            notes.push(format!("it is a job, so applying jobs/{file} runs it again"));
            self.jobs.insert(file, to_yaml(&definition));
        } else {
            self.append(&file, &definition);
        }
        Ok(notes)
    }
}

/// Removes the annotation that stores the Swarm spec, unless the spec has labels that the
/// definition cannot hold.
fn drop_plain_request(definition: &mut Definition) {
    let is_implied = |(key, value): (&String, &String)| {
        key == STACK_IMAGE_LABEL || (key == STACK_LABEL && *value == definition.meta.group)
    };
    if identity::labels(definition).iter().all(is_implied) {
        definition.meta.annotations.remove(DOCKER_REQUEST);
    }
}

/// Derives a Docker id of 64 hex digits from `key`.
fn docker_id(key: &str) -> String {
    let digits = |part: u8| swarm_id(&format!("{part}/{key}")).into_bytes();
    let digits =
        (0..3).flat_map(digits).filter_map(|byte| char::from_digit(u32::from(byte % 16), 16));
    digits.take(64).collect()
}

/// Returns whether an id is safe to use in a path.
fn is_id(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
