//! The counts, states and times of projects, services, replicas and nodes.
//!
//! A client that counts for itself disagrees with the others sooner or later. `smrctl status` and the
//! dashboard therefore both show a [`Summary`], which only condenses the cluster's own answers.

mod nodes;
mod standing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;
use smr_model::{ReplicaState, ReplicaStatus, ServiceKey, Serving};

use self::standing::Problems;
pub use self::{
    nodes::NodeSummary,
    standing::{Level, Standing},
};
use crate::{Alert, NodeView};

/// What a summary needs to know of a stored service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SummaryService {
    /// The service.
    pub key: ServiceKey,
    /// Its group, or the project of `docker compose` that has created it.
    pub project: String,
    /// Whether it is a `pre_start` step.
    pub is_step: bool,
    /// Its generation.
    pub generation: u64,
    /// When its definition last changed.
    pub changed: Timestamp,
}

/// The cluster's answers.
#[derive(Debug, Clone)]
pub struct SummaryInput<'a> {
    /// The stored services.
    pub services: Vec<&'a SummaryService>,
    /// All replicas.
    pub replicas: Vec<&'a ReplicaStatus>,
    /// All nodes, in id order.
    pub nodes: Vec<&'a NodeView>,
    /// The list of problems.
    pub problems: Vec<&'a Alert>,
    /// Whether a quorum has confirmed all that. Otherwise nothing counts as healthy.
    pub is_current: bool,
    /// The present time.
    pub now: Timestamp,
}

/// How many replicas work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ReadyCount {
    /// Those that work now.
    pub ready: usize,
    /// Those that should. A replica that is stopped, has completed or waits for its schedule is not wanted.
    pub wanted: usize,
    /// Those that a user has stopped.
    pub stopped: usize,
    /// The state of a replica that is not wanted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle: Option<&'static str>,
}

impl ReadyCount {
    fn of(status: &ReplicaStatus, serving: &Serving) -> Self {
        match serving {
            Serving::Finished | Serving::Stopped => Self {
                stopped: usize::from(status.state == ReplicaState::Stopped),
                idle: Some(status.state.as_str()),
                ..Self::default()
            },
            Serving::Yes => Self { ready: 1, wanted: 1, ..Self::default() },
            Serving::Starting
            | Serving::Retrying { .. }
            | Serving::Impaired { .. }
            | Serving::Failed { .. }
            | Serving::Unknown => Self { wanted: 1, ..Self::default() },
        }
    }

    fn add(&mut self, other: Self) {
        self.ready += other.ready;
        self.wanted += other.wanted;
        self.stopped += other.stopped;
        self.idle = other.idle.or(self.idle);
    }

    /// Returns the state of replicas of which none is in trouble.
    fn calm_state(&self) -> &'static str {
        match (self.wanted, self.stopped) {
            (0, 0) => self.idle.unwrap_or("no replicas"),
            (0, _) => "stopped",
            (_, 0) => "healthy",
            (_, _) => "partly stopped",
        }
    }
}

/// A service with its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServiceSummary {
    /// The service.
    pub key: ServiceKey,
    /// The name of its project.
    pub project: String,
    /// Its worst problem, or else its state.
    pub standing: Standing,
    /// How many of its replicas work.
    pub count: ReadyCount,
    /// How many of its replicas have its present generation, or will start with it.
    pub updated: usize,
    /// The names of their nodes.
    pub nodes: BTreeSet<String>,
    /// Its replicas by their indexes.
    pub replicas: BTreeMap<u32, Standing>,
}

/// A project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProjectSummary {
    /// Its name.
    pub name: String,
    /// Its worst problem, or else its state.
    pub standing: Standing,
    /// How many replicas of its services work. Steps do not count.
    pub count: ReadyCount,
    /// The names of their nodes.
    pub nodes: BTreeSet<String>,
    /// When one of its services last changed.
    pub changed: Option<Timestamp>,
}

/// The figures of the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Totals {
    /// The sum of all projects.
    pub count: ReadyCount,
    /// The replicas that a problem keeps from working.
    pub failing: usize,
    /// The number of nodes.
    pub nodes: usize,
    /// Those that are ready; unknown without a quorum.
    pub ready_nodes: Option<usize>,
}

/// The state of a cluster, as users see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The projects by name.
    pub projects: Vec<ProjectSummary>,
    /// The services by key, also those whose replicas outlast their removal.
    pub services: Vec<ServiceSummary>,
    /// The nodes.
    pub nodes: Vec<NodeSummary>,
    /// The figures of the whole cluster.
    pub totals: Totals,
}

/// A service, unless it was removed, and its replicas.
type Members<'a> = (Option<&'a SummaryService>, Vec<&'a ReplicaStatus>);

impl Summary {
    /// Condenses the cluster's answers.
    pub fn new(input: &SummaryInput<'_>) -> Self {
        let problems = Problems::new(&input.problems);
        let mut members: BTreeMap<ServiceKey, Members<'_>> =
            input.services.iter().map(|it| (it.key.clone(), (Some(*it), Vec::new()))).collect();
        for &status in &input.replicas {
            members.entry(status.key.service()).or_default().1.push(status);
        }

        let mut summary = Self::default();
        let mut projects = BTreeMap::<String, ProjectSummary>::new();
        for (key, (stored, replicas)) in members {
            let service = service(key, stored, &replicas, &problems, input);
            let project = projects.entry(service.project.clone()).or_insert_with_key(|name| {
                let own = problems.of_project(name);
                ProjectSummary {
                    name: name.clone(),
                    standing: own.unwrap_or_else(|| Standing::new(Level::Good, "")),
                    count: ReadyCount::default(),
                    nodes: BTreeSet::new(),
                    changed: None,
                }
            });
            project.add(&service, stored);
            summary.services.push(service);
        }

        for mut project in projects.into_values() {
            if project.standing.level == Level::Good {
                project.standing = Standing::calm(project.count.calm_state(), input.is_current);
            }
            summary.totals.count.add(project.count);
            summary.projects.push(project);
        }

        let replicas = summary.services.iter().flat_map(|it| it.replicas.values());
        summary.totals.failing = replicas.filter(|it| it.level == Level::Bad).count();
        summary.nodes = nodes::summarize(input, &problems);
        summary.totals.nodes = summary.nodes.len();
        summary.totals.ready_nodes =
            input.is_current.then(|| summary.nodes.iter().filter(|it| it.state == "ready").count());
        summary
    }
}

impl ProjectSummary {
    fn add(&mut self, service: &ServiceSummary, stored: Option<&SummaryService>) {
        if service.standing.is_worse_than(&self.standing) {
            self.standing = service.standing.clone();
        }
        if !stored.is_some_and(|it| it.is_step) {
            self.count.add(service.count);
            self.nodes.extend(service.nodes.iter().cloned());
        }
        self.changed = self.changed.max(stored.map(|it| it.changed));
    }
}

fn service(
    key: ServiceKey,
    stored: Option<&SummaryService>,
    statuses: &[&ReplicaStatus],
    problems: &Problems,
    input: &SummaryInput<'_>,
) -> ServiceSummary {
    let mut count = ReadyCount::default();
    let mut replicas = BTreeMap::new();
    for status in statuses {
        let serving = status.reported_serving_state(input.now);
        count.add(ReadyCount::of(status, &serving));
        replicas.insert(status.key.index, replica(status, &serving, problems, input));
    }

    let unsettled = || replicas.values().find(|it| it.level != Level::Good).cloned();
    let standing = problems.of_service(&key).or_else(unsettled).unwrap_or_else(|| match stored {
        Some(_) => Standing::calm(count.calm_state(), input.is_current),
        None => Standing::new(Level::Busy, "removing"),
    });

    // A replica without a generation has yet to start, and gets the newest.
    let generation = stored.map_or(0, |it| it.generation);
    let updated = statuses.iter().filter(|it| it.generation == 0 || it.generation >= generation);
    ServiceSummary {
        project: stored.map_or(&key.group, |it| &it.project).clone(),
        key,
        standing,
        count,
        updated: updated.count(),
        nodes: statuses.iter().map(|it| it.node.clone()).filter(|it| !it.is_empty()).collect(),
        replicas,
    }
}

fn replica(
    status: &ReplicaStatus,
    serving: &Serving,
    problems: &Problems,
    input: &SummaryInput<'_>,
) -> Standing {
    let own_level = if serving.is_as_wanted() { Level::Good } else { Level::Busy };
    let level = problems.level_of_replica(&status.key).unwrap_or(own_level);

    // Its status is the last one that the node has sent, and so is the time in it.
    if status.node_down {
        let node = input.nodes.iter().find(|it| it.status.id == status.node_id);
        let since = node.and_then(|it| it.health.as_ref()).map(|it| it.since);
        return Standing { since, text: reason(status), ..Standing::new(level, "node_down") };
    }
    Standing {
        since: Some(status.since),
        text: reason(status),
        ..Standing::new(level, status.state.as_str())
    }
}

fn reason(status: &ReplicaStatus) -> String {
    let message = status.reason.as_ref().map(|it| it.message.clone()).filter(|it| !it.is_empty());
    let exit_code = status.exit_code.filter(|_| status.state != ReplicaState::Running);
    message
        .or_else(|| exit_code.map(|code| format!("exited with code {code}")))
        .or_else(|| status.warnings.first().map(ToString::to_string))
        .unwrap_or_default()
}
