//! The filters of `docker ps`.

use std::ops::RangeInclusive;

use jiff::Timestamp;
use smr_model::{PublishedPort, full_image_name};

use super::{ContainerState, ContainerView, NODE_LABEL};
use crate::{Filters, InvalidRequest, Query, identity::docker_id};

const KEYS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "node",
    "publish",
    "since",
    "status",
    "volume",
];

/// A container's sort key in the list: its creation time and its id.
pub type Position = (Timestamp, String);

/// The parameters of a list request.
pub struct ListFilter {
    filters: Filters,
    includes_stopped: bool,
    /// The maximum number of containers.
    pub limit: usize,
    /// The positions of the containers in the `before` filter. The caller fills this in.
    pub before: Vec<Position>,
    /// The positions of the containers in the `since` filter. The caller fills this in.
    pub since: Vec<Position>,
}

impl ListFilter {
    /// Reads and checks the parameters.
    pub fn new(query: &Query) -> Result<Self, InvalidRequest> {
        let filters = query.filters(KEYS)?;
        for key in KEYS {
            if let Some(value) = filters.values(key).iter().find(|value| !is_valid(key, value)) {
                return Err(InvalidRequest(format!("invalid filter '{key}={value}'")));
            }
        }
        let limit = match query.text("limit") {
            "" => 0,
            text => {
                text.parse::<i64>().map_err(|_| InvalidRequest(format!("invalid limit: {text}")))?
            }
        };
        Ok(Self {
            includes_stopped: query.flag("all")
                || limit > 0
                || !filters.values("status").is_empty(),
            limit: usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            before: Vec::new(),
            since: Vec::new(),
            filters,
        })
    }

    /// Returns the values of a filter.
    pub fn values(&self, key: &str) -> &[String] {
        self.filters.values(key)
    }

    /// Returns whether containers in this state can match. This is a cheap check to run before
    /// building a `ContainerView`.
    pub fn matches_state(&self, state: ContainerState) -> bool {
        (self.includes_stopped || state.is_running())
            && self.filters.matches("status", |value| value == state.as_str())
    }

    /// Returns whether the container is listed.
    pub fn matches(&self, view: &ContainerView<'_>) -> bool {
        let (filters, status, facts) = (&self.filters, view.status, &view.status.container);
        let position = (view.created, view.id);
        let health = if facts.health.is_empty() { "none" } else { &facts.health };
        let has_exited = view.state() == ContainerState::Exited;
        let is_task = docker_id(view.definition).is_none();
        let has_port = |value: &str, number: fn(&PublishedPort) -> Option<u16>| {
            let Some((range, protocol)) = port_range(value) else { return false };
            let ports = view.listed_ports();
            let ports = ports.iter().filter(|port| port.protocol == protocol);
            ports.filter_map(number).any(|port| range.contains(&port))
        };
        self.matches_state(view.state())
            && self.before.iter().all(|(time, id)| position < (*time, id))
            && self.since.iter().all(|(time, id)| position > (*time, id))
            && self.matches_name(view.name)
            && self.matches_labels(view)
            && filters.matches("id", |value| view.id.starts_with(value))
            && filters.matches("node", |it| it == status.node || it == status.node_id.to_string())
            && filters.matches("health", |value| value == health)
            && filters.matches("exited", |it| has_exited && it.parse().ok() == status.exit_code)
            && filters.matches("is-task", |value| is_task == matches!(value, "true" | "1"))
            && filters.matches("ancestor", |value| has_image(view, value))
            && filters.matches("expose", |value| has_port(value, |port| Some(port.container)))
            && filters.matches("publish", |value| has_port(value, |port| port.host))
            && filters.matches("network", |value| {
                view.networks.iter().any(|it| it.name == value || it.id.starts_with(value))
            })
            && filters.matches("volume", |value| {
                facts.mounts.iter().any(|it| {
                    let source = if it.volume.is_empty() { &it.source } else { &it.volume };
                    source == value || it.destination == value
                })
            })
    }

    fn matches_name(&self, name: &str) -> bool {
        let filters = &self.filters;
        filters.matches("name", |it| {
            filters.is_match(it, name) || filters.is_match(it, &format!("/{name}"))
        })
    }

    fn matches_labels(&self, view: &ContainerView<'_>) -> bool {
        if self.values("label").is_empty() {
            return true;
        }
        let mut labels = view.labels();
        if !view.status.node.is_empty() {
            labels.insert(NODE_LABEL.to_owned(), view.status.node.clone());
        }
        self.filters.matches_labels(&labels)
    }
}

fn is_valid(key: &str, value: &str) -> bool {
    match key {
        "status" => ContainerState::ALL.iter().any(|state| state.as_str() == value),
        "exited" => value.parse::<i64>().is_ok(),
        "health" => matches!(value, "starting" | "healthy" | "unhealthy" | "none"),
        "is-task" => matches!(value, "true" | "1" | "false" | "0"),
        "expose" | "publish" => port_range(value).is_some(),
        _ => true,
    }
}

/// Parses `80`, `53/udp` or `8000-8010/tcp`.
fn port_range(text: &str) -> Option<(RangeInclusive<u16>, &str)> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Some((first.parse().ok()?..=last.parse().ok()?, protocol))
}

/// Returns whether the container was created from the image with this name, digest or id.
fn has_image(view: &ContainerView<'_>, image: &str) -> bool {
    let digits = |id: &'_ str| id.trim_start_matches("sha256:").to_owned();
    let status = view.status;
    match image.split_once('@') {
        Some((_, digest)) => digest == status.image_digest,
        None => {
            full_image_name(image) == full_image_name(&view.spec.image_reference())
                || (image.len() >= 4 && digits(view.image_id).starts_with(&digits(image)))
        }
    }
}
