//! Nodes, and the swarm as a whole.
//!
//! A manager is a member that may vote. The cluster keeps an odd number of voters, so not every
//! manager votes at all times.

pub mod cluster;
pub mod membership;
mod tls_info;
pub mod token;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;
use smr_docker_spec::{Filters, InvalidRequest};
use smr_model::{
    Availability, Health, Member, NodeHealth, NodeRole, NodeSettings, NodeStatus,
    docker_names::swarm_node_id,
};
pub use tls_info::tls_info;

/// The keys that `docker node ls --filter` takes.
pub const FILTERS: &[&str] = &["id", "label", "membership", "name", "node.label", "role"];

/// The port reported in manager addresses. Nothing listens on it; the join token contains the real
/// port.
pub const SWARM_PORT: u16 = 2377;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The request is invalid.
    Invalid(String),
    /// Swarm would accept the request, but this cluster does not support it. The text suggests an
    /// alternative.
    Unsupported(String),
}

impl From<InvalidRequest> for Refusal {
    fn from(error: InvalidRequest) -> Self {
        Self::Invalid(error.0)
    }
}

/// The stored records of one cluster member.
#[derive(Debug, Clone)]
pub struct Node {
    /// The node's membership record.
    pub member: Member,
    /// The status that the node reports; `None` until it has started.
    pub status: Option<NodeStatus>,
    /// The settings made by administrators.
    pub settings: NodeSettings,
    /// The node's health as observed by the leader.
    pub health: Option<NodeHealth>,
    /// The revision of the last change to `member` or `settings`.
    pub version: u64,
    /// Whether the node is the leader.
    pub is_leader: bool,
}

/// The part of a node that clients can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSpec {
    /// All labels that administrators have set.
    pub labels: BTreeMap<String, String>,
    /// Whether the node is a manager or a worker.
    pub role: NodeRole,
    /// Whether the node accepts tasks.
    pub availability: Availability,
}

impl Node {
    /// Returns the id that Swarm clients see.
    pub fn id(&self) -> String {
        swarm_node_id(&self.member.name)
    }

    /// Returns whether the node is a manager.
    pub fn is_manager(&self) -> bool {
        self.member.role == NodeRole::Voter
    }

    /// Returns `ready`, `down`, or `unknown` for a node that was admitted but has not started.
    pub fn state(&self) -> &'static str {
        match &self.health {
            Some(health) if health.state == Health::Down => "down",
            _ if self.status.is_none() => "unknown",
            _ => "ready",
        }
    }

    /// Returns whether the node matches the filters of a list request.
    pub fn matches(&self, filters: &Filters) -> bool {
        let has_label = |filter: &String| match filter.split_once('=') {
            Some((key, value)) => self.settings.labels.get(key).is_some_and(|it| it == value),
            None => self.settings.labels.contains_key(filter),
        };
        filters.matches("id", |id| self.id().starts_with(id))
            && filters.matches("name", |name| self.member.name.starts_with(name))
            && filters.matches("role", |role| parse_role(role) == Ok(self.member.role))
            && filters.matches("membership", |it| it.eq_ignore_ascii_case("accepted"))
            && filters.matches_labels(&self.engine_labels())
            && filters.values("node.label").iter().all(has_label)
    }

    /// Returns the body of `docker node inspect`. `tls` is from [`tls_info`].
    pub fn to_json(&self, tls: &Value) -> Value {
        let host = host_of(&self.member.peer);
        let mut status = object(vec![("State", self.state().into()), ("Addr", host.into())]);
        let failure = self.health.as_ref().filter(|it| it.state == Health::Down);
        if let Some(failure) = failure {
            status["Message"] = failure.message.as_str().into();
        }
        let spec = object(vec![
            ("Labels", text_map(&self.settings.labels)),
            ("Role", if self.is_manager() { "manager" } else { "worker" }.into()),
            ("Availability", self.settings.availability.as_str().into()),
        ]);
        let started = self.status.as_ref().map(|it| it.started_at);
        let updated = started.max(self.health.as_ref().map(|it| it.since));
        let mut node = header(self.id(), self.version, self.member.joined, updated);
        node["Spec"] = spec;
        node["Description"] = self.description(tls);
        node["Status"] = status;
        if self.is_manager() {
            let is_reachable = failure.is_none_or(NodeHealth::is_down_by_engine);
            node["ManagerStatus"] = object(vec![
                ("Reachability", if is_reachable { "reachable" } else { "unreachable" }.into()),
                ("Addr", manager_address(&self.member).into()),
            ]);
            if self.is_leader {
                node["ManagerStatus"]["Leader"] = true.into();
            }
        }
        node
    }

    fn description(&self, tls: &Value) -> Value {
        let name = self.member.name.as_str();
        let mut description = object(vec![("Hostname", name.into()), ("TLSInfo", tls.clone())]);
        let Some(status) = &self.status else { return description };
        description["Platform"] =
            object(vec![("Architecture", status.arch.as_str().into()), ("OS", "linux".into())]);
        description["Resources"] = object(vec![
            ("NanoCPUs", status.cpus.saturating_mul(1_000_000_000).into()),
            ("MemoryBytes", status.memory.into()),
        ]);
        let version = status.engine.rsplit(' ').next().unwrap_or_default();
        description["Engine"] = object(vec![("EngineVersion", version.into())]);
        let labels = self.engine_labels();
        if !labels.is_empty() {
            description["Engine"]["Labels"] = text_map(&labels);
        }
        description
    }

    /// Returns the labels that are set on the host: those of the engine and of `smr.toml`.
    fn engine_labels(&self) -> BTreeMap<String, String> {
        let labels = self.status.iter().flat_map(|it| it.engine_labels.iter().chain(&it.labels));
        labels.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

impl NodeSpec {
    /// Parses the body of a node update request.
    pub fn parse(spec: &Value) -> Result<Self, Refusal> {
        Ok(Self {
            labels: parse_labels(&spec["Labels"])?,
            role: parse_role(text(&spec["Role"]))?,
            availability: parse_availability(text(&spec["Availability"]))?,
        })
    }
}

/// Finds a node by id, name or a unique prefix of its id.
pub fn find<'a>(nodes: &'a [Node], reference: &str) -> Result<Option<&'a Node>, InvalidRequest> {
    let by_id = nodes.iter().find(|it| it.id() == reference);
    if let Some(node) = by_id.or_else(|| nodes.iter().find(|it| it.member.name == reference)) {
        return Ok(Some(node));
    }
    let found: Vec<&Node> = nodes.iter().filter(|it| it.id().starts_with(reference)).collect();
    match found.len() {
        0 | 1 => Ok(found.first().copied()),
        count => {
            Err(InvalidRequest(format!("node {reference} is ambiguous ({count} matches found)")))
        }
    }
}

/// Reads `manager` or `worker`.
pub fn parse_role(role: &str) -> Result<NodeRole, InvalidRequest> {
    match role.to_ascii_lowercase().as_str() {
        "manager" => Ok(NodeRole::Voter),
        "worker" => Ok(NodeRole::Worker),
        _ => Err(InvalidRequest(format!("invalid Role: {role:?}"))),
    }
}

fn parse_availability(text: &str) -> Result<Availability, InvalidRequest> {
    let all = [Availability::Active, Availability::Pause, Availability::Drain];
    let found = all.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(text));
    found.ok_or_else(|| InvalidRequest(format!("invalid Availability: {text:?}")))
}

fn parse_labels(labels: &Value) -> Result<BTreeMap<String, String>, InvalidRequest> {
    if labels.is_null() {
        return Ok(BTreeMap::new());
    }
    serde_json::from_value(labels.clone())
        .map_err(|_| InvalidRequest("`Labels` must map names to strings".to_owned()))
}

/// Returns the host of `host:port`, `[host]:port`, or of an address without a port.
pub fn host_of(address: &str) -> &str {
    if let Some(rest) = address.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    match address.split_once(':') {
        Some((host, port)) if !port.contains(':') => host,
        _ => address,
    }
}

/// Returns `host:port`, with brackets around an IPv6 address.
pub fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn manager_address(member: &Member) -> String {
    with_port(host_of(&member.peer), SWARM_PORT)
}

/// Returns the fields common to all Swarm objects.
fn header(id: String, version: u64, created: Timestamp, updated: Option<Timestamp>) -> Value {
    object(vec![
        ("ID", id.into()),
        ("Version", object(vec![("Index", version.into())])),
        ("CreatedAt", created.to_string().into()),
        ("UpdatedAt", updated.map_or(created, |it| it.max(created)).to_string().into()),
    ])
}

fn object(fields: Vec<(&str, Value)>) -> Value {
    Value::Object(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

fn text_map(map: &BTreeMap<String, String>) -> Value {
    object(map.iter().map(|(key, value)| (key.as_str(), value.as_str().into())).collect())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::DownCause;

    use super::*;

    fn node(name: &str, role: NodeRole) -> Node {
        let member = json!({"id": 1, "name": name, "peer": "[fd00::1]:9212", "role": role,
            "joined": "2026-01-01T00:00:00Z"});
        let labels = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        Node {
            member: serde_json::from_value(member).unwrap(),
            status: None,
            settings: NodeSettings { labels, ..NodeSettings::default() },
            health: None,
            version: 7,
            is_leader: false,
        }
    }

    #[test]
    fn a_manager_whose_engine_is_down_is_still_reachable() {
        let mut node = node("a", NodeRole::Voter);
        for (cause, expected) in
            [(DownCause::Engine, "reachable"), (DownCause::Silence, "unreachable")]
        {
            let (state, since, message) = (Health::Down, Timestamp::UNIX_EPOCH, String::new());
            node.health = Some(NodeHealth { state, since, cause: Some(cause), message });
            let shown = node.to_json(&Value::Null);
            assert_eq!(shown["Status"]["State"], "down");
            let status = json!({"Reachability": expected, "Addr": "[fd00::1]:2377"});
            assert_eq!(shown["ManagerStatus"], status);
        }
    }

    #[test]
    fn the_spec_that_is_shown_changes_nothing_when_sent_back() {
        let node = node("a", NodeRole::Worker);
        let mut spec = node.to_json(&Value::Null)["Spec"].take();
        let (labels, availability) = (node.settings.labels, Availability::Active);
        let expected = NodeSpec { labels, role: NodeRole::Worker, availability };
        assert_eq!(NodeSpec::parse(&spec), Ok(expected));
        spec["Role"] = "".into();
        assert!(matches!(NodeSpec::parse(&spec), Err(Refusal::Invalid(_))));
    }

    #[test]
    fn node_labels_and_engine_labels_are_filtered_separately() {
        let matches =
            |text| node("a", NodeRole::Worker).matches(&Filters::parse(text, FILTERS).unwrap());
        assert!(matches(r#"{"node.label":["disk=ssd"],"role":["worker"]}"#));
        assert!(!matches(r#"{"label":["disk=ssd"]}"#));
        assert!(!matches(r#"{"role":["manager"]}"#));
    }

    #[test]
    fn a_name_wins_over_the_prefix_of_an_id() {
        let first = node("a", NodeRole::Voter);
        let id = first.id();
        let nodes = [first, node(&id[..3], NodeRole::Voter)];
        assert_eq!(find(&nodes, &id[..3]).unwrap().unwrap().member.name, id[..3]);
        assert_eq!(find(&nodes, &id[..9]).unwrap().unwrap().member.name, "a");
        assert!(find(&nodes, "no-such").unwrap().is_none());
    }
}
