//! Presents replicas as Docker containers, and the cluster's nodes as a single Docker engine.
//!
//! The variables and labels of an engine's container contain rendered templates, so they may
//! contain secrets. Responses therefore take variables and labels from the stored request or the
//! definition, and from the image, never from the engine's container.

mod as_sent;
mod filter;
mod info;
mod inspect;
mod list;
mod state;
#[cfg(test)]
mod tests;
mod viewer;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use smr_model::{
    Definition, PublishedPort, ReplicaStatus, annotations,
    spec::{ContainersSpec, is_emptied},
};

pub use self::{
    filter::{ListFilter, Position},
    info::{NodeSummary, cluster_info, cluster_version},
    inspect::{full_command, inspect},
    list::{NODE_LABEL, list_row},
    state::{ContainerState, status_text},
    viewer::{login_labels, mask_for_viewer},
};
use crate::identity::docker_id;

/// A replica and all the data needed to build API responses about it.
pub struct ContainerView<'a> {
    /// The id that clients see.
    pub id: &'a str,
    /// The name, without a leading slash.
    pub name: &'a str,
    /// The definition, not masked.
    pub definition: &'a Definition,
    /// The specification in that definition.
    pub spec: &'a ContainersSpec,
    /// The replica's status.
    pub status: &'a ReplicaStatus,
    /// The image id that clients see; empty while the replica has no container.
    pub image_id: &'a str,
    /// When it was created.
    pub created: Timestamp,
    /// Its node, if it has one.
    pub node: Option<&'a NodeSummary>,
    /// The networks that it is a member of.
    pub networks: Vec<JoinedNetwork<'a>>,
    /// The request that created it.
    pub request: RequestSummary,
}

/// A network of the cluster that a container is a member of.
#[derive(Debug, Clone, Copy)]
pub struct JoinedNetwork<'a> {
    /// The id that clients see.
    pub id: &'a str,
    /// The name that clients see.
    pub name: &'a str,
    /// The network's name on the container's engine.
    pub engine_name: &'a str,
    /// The container's aliases on this network.
    pub aliases: &'a [String],
}

/// The fields of a stored `docker create` request that `docker ps` shows. Parsing only these fields
/// keeps listing thousands of containers fast.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestSummary {
    image: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    host_config: Option<HostSummary>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostSummary {
    network_mode: Option<String>,
}

impl RequestSummary {
    /// Reads the stored request; the result is empty if no Docker client created the object.
    pub fn new(definition: &Definition) -> Self {
        let text = definition.meta.annotations.get(annotations::DOCKER_REQUEST);
        let text = text.filter(|_| docker_id(definition).is_some());
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Replaces the labels, unless `labels` is `None`.
    pub fn with_labels(self, labels: Option<BTreeMap<String, String>>) -> Self {
        Self { labels: labels.or(self.labels), ..self }
    }

    /// Returns the image as the user wrote it.
    pub fn image(&self, spec: &ContainersSpec) -> String {
        self.image.clone().unwrap_or_else(|| spec.image_reference())
    }

    /// Returns the user's labels, with templates left unrendered.
    pub fn labels(
        &self,
        definition: &Definition,
        spec: &ContainersSpec,
    ) -> BTreeMap<String, String> {
        self.labels.clone().unwrap_or_else(|| {
            let all = definition.meta.labels.iter().chain(&spec.labels);
            all.map(|(key, value)| (key.clone(), unescape(value))).collect()
        })
    }
}

impl ContainerView<'_> {
    /// Returns the state that clients see.
    pub fn state(&self) -> ContainerState {
        ContainerState::new(self.status)
    }

    fn image(&self) -> String {
        self.request.image(self.spec)
    }

    fn labels(&self) -> BTreeMap<String, String> {
        self.request.labels(self.definition, self.spec)
    }

    /// Returns the program and its arguments.
    fn command_line(&self) -> Vec<String> {
        let mut words = arguments(&self.spec.entrypoint);
        words.extend_from_slice(&self.status.container.image_command);
        words.extend(arguments(&self.spec.args));
        words
    }

    fn network_mode(&self) -> &str {
        let is_stored = self.request.image.is_some();
        let sent = self.request.host_config.as_ref().and_then(|it| it.network_mode.as_deref());
        match if is_stored { sent.unwrap_or_default() } else { self.spec.network_mode.as_str() } {
            "" | "default" | "bridge" if is_stored => "bridge",
            "" | "default" | "bridge" => self.networks.first().map_or("bridge", |it| it.name),
            mode => mode,
        }
    }

    /// Returns the address at which clients reach a port that is bound to `bound`.
    fn reachable_address<'a>(&'a self, bound: &'a str) -> &'a str {
        match (bound, self.node.map(|node| node.address.as_str())) {
            ("" | "0.0.0.0" | "::", Some("") | None) => "0.0.0.0",
            ("" | "0.0.0.0" | "::", Some(address)) => address,
            (bound, _) => bound,
        }
    }

    /// Adds the ingress ports. Every node publishes them, but the engine sees them only as exposed.
    fn with_ingress_ports(&self, mut ports: Vec<PublishedPort>) -> Vec<PublishedPort> {
        if !self.state().is_running() {
            return ports;
        }
        for port in smr_model::ingress_ports(&self.spec.ports) {
            let (container, protocol) = (port.container, port.protocol.as_str().to_owned());
            ports
                .retain(|it| (it.container, &it.protocol, it.host) != (container, &protocol, None));
            ports.push(PublishedPort {
                container,
                protocol,
                address: String::new(),
                host: Some(port.host),
            });
        }
        ports
    }
}

/// Returns the definition's entrypoint or command for display.
fn arguments(list: &[String]) -> Vec<String> {
    if is_emptied(list) { Vec::new() } else { list.to_vec() }
}

/// Reverts the escaping of text that would be read as a template: `(( "((" ))` becomes `((`.
fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("(( \"") {
        plain.push_str(before);
        let (literal, tail) =
            after.split_at(after.len() - after.trim_start_matches(['$', '(']).len());
        match tail.strip_prefix("\" ))").filter(|_| !literal.is_empty()) {
            Some(tail) => {
                plain.push_str(literal);
                rest = tail;
            }
            None => {
                plain.push_str("(( \"");
                rest = after;
            }
        }
    }
    plain + rest
}

/// Builds a JSON object with less generated code than `json!` needs.
fn object(fields: Vec<(&str, Value)>) -> Value {
    Value::Object(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

/// Sets fields of a JSON object. If `target` is not an object, replaces it with an empty object
/// first.
fn set(target: &mut Value, fields: Vec<(&str, Value)>) {
    if !target.is_object() {
        *target = object(Vec::new());
    }
    for (key, value) in fields {
        target[key] = value;
    }
}

/// Sets those fields of an object that are missing or null.
fn set_defaults(target: &mut Value, mut fields: Vec<(&str, Value)>) {
    fields.retain(|(key, _)| target[*key].is_null());
    set(target, fields);
}

fn text_map(map: BTreeMap<String, String>) -> Value {
    Value::Object(map.into_iter().map(|(key, value)| (key, value.into())).collect())
}

/// Returns the strings of a JSON list.
fn texts(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

/// Returns a list, or `null` if it is empty, as Docker does.
fn list_or_null(list: Vec<String>) -> Value {
    if list.is_empty() { Value::Null } else { list.into() }
}
