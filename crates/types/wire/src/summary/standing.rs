//! One state for each thing, and which problem provides it if there are several.

use std::collections::{BTreeMap, btree_map::Entry};

use jiff::Timestamp;
use serde::Serialize;
use smr_model::{DataJob, ProblemScope, ProblemSubject, ReplicaKey, ServiceKey};

use crate::Alert;

/// How bad a state is, the worst first. Only a problem of the cluster's list, or a node, is `Bad`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// It does not work.
    Bad,
    /// It works, but needs attention.
    Warn,
    /// It is changing, or its state is not known.
    Busy,
    /// It is as its user wants it.
    Good,
}

/// What a problem means for visitors, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Impact {
    Outage,
    Other,
    Job,
}

/// The state of a project, service, replica, node or problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Standing {
    /// How bad it is.
    pub level: Level,
    /// The state in a word or two.
    pub state: String,
    /// Its cause; may be empty.
    pub text: String,
    /// When it began, if that is known.
    pub since: Option<Timestamp>,
    #[serde(skip)]
    pub(super) impact: Impact,
}

impl Standing {
    pub(super) fn new(level: Level, state: &str) -> Self {
        Self {
            level,
            state: state.to_owned(),
            text: String::new(),
            since: None,
            impact: Impact::Other,
        }
    }

    /// Returns the standing of something without a problem, which proves nothing without a quorum.
    pub(super) fn calm(state: &str, is_current: bool) -> Self {
        if is_current { Self::new(Level::Good, state) } else { Self::new(Level::Busy, "unknown") }
    }

    /// Returns the standing of a problem or an alert itself.
    pub fn of_problem(problem: &Alert) -> Self {
        // A plain "failed" would read as if the service were down.
        let part = match &problem.object {
            ProblemSubject::Job(key) => {
                let operation = DataJob::named(&key.job).map(|it| it.name());
                Some(operation.and_then(|it| it.strip_prefix("volume.")).unwrap_or("job"))
            }
            ProblemSubject::Disk(_) => Some("disk"),
            _ => None,
        };
        let (level, state) = match (part, problem.state.as_str()) {
            _ if problem.recovering => (Level::Busy, "recovering".to_owned()),
            (_, "ends") => (level_of(problem), "expiring".to_owned()),
            (Some(part), state) => (level_of(problem), format!("{part} {state}")),
            (None, state) => (level_of(problem), state.to_owned()),
        };

        let impact = match problem.object {
            ProblemSubject::Job(_) => Impact::Job,
            ProblemSubject::Replica(_) | ProblemSubject::Site(_) => Impact::Outage,
            _ if !problem.replicas.is_empty() => Impact::Outage,
            _ => Impact::Other,
        };
        let (text, since) = (problem.reason.clone(), Some(problem.since));
        Self { level, state, text, since, impact }
    }

    pub(super) fn is_worse_than(&self, other: &Self) -> bool {
        (self.level, self.impact) < (other.level, other.impact)
    }
}

fn level_of(problem: &Alert) -> Level {
    if problem.warning { Level::Warn } else { Level::Bad }
}

/// The worst problem of each thing that has one.
#[derive(Default)]
pub(super) struct Problems {
    projects: BTreeMap<String, Standing>,
    nodes: BTreeMap<String, Standing>,
    services: BTreeMap<ServiceKey, Standing>,
    replicas: BTreeMap<ReplicaKey, Standing>,
}

impl Problems {
    pub(super) fn new(all: &[&Alert]) -> Self {
        let mut found = Self::default();
        for problem in all {
            let mut standing = Standing::of_problem(problem);

            // An alert that has yet to resolve, and a problem from a node of 0.6, name only their subject.
            let mut services = problem.services.clone();
            let mut replicas = problem.replicas.clone();
            if let ProblemSubject::Replica(key) = &problem.object {
                replicas.push(key.clone());
            }
            match problem.object.scope() {
                ProblemScope::Project(group) => {
                    keep_worst(&mut found.projects, group.to_owned(), &standing);
                }
                ProblemScope::Node(node) => {
                    keep_worst(&mut found.nodes, node.to_owned(), &standing);
                    standing.text = format!("{node}: {}", standing.text);
                    if matches!(problem.object, ProblemSubject::Node(_)) && standing.state == "down"
                    {
                        "node_down".clone_into(&mut standing.state);
                    }
                }
                ProblemScope::Object { group, name } => {
                    let is_repository = matches!(problem.object, ProblemSubject::Repository(_));
                    if services.is_empty() && !is_repository {
                        services.push(ServiceKey::new(group, name));
                    }
                }
                ProblemScope::Host(host) => standing.text = format!("{host}: {}", standing.text),
                ProblemScope::Everything | ProblemScope::Administration => {}
            }

            for service in services {
                keep_worst(&mut found.services, service, &standing);
            }
            for replica in replicas {
                keep_worst(&mut found.replicas, replica, &standing);
            }
        }
        found
    }

    pub(super) fn of_project(&self, name: &str) -> Option<Standing> {
        self.projects.get(name).cloned()
    }

    pub(super) fn of_node(&self, name: &str) -> Option<Standing> {
        self.nodes.get(name).cloned()
    }

    pub(super) fn of_service(&self, key: &ServiceKey) -> Option<Standing> {
        self.services.get(key).cloned()
    }

    pub(super) fn level_of_replica(&self, key: &ReplicaKey) -> Option<Level> {
        self.replicas.get(key).map(|it| it.level)
    }
}

fn keep_worst<K: Ord>(all: &mut BTreeMap<K, Standing>, key: K, standing: &Standing) {
    match all.entry(key) {
        Entry::Vacant(place) => {
            place.insert(standing.clone());
        }
        Entry::Occupied(mut known) if standing.is_worse_than(known.get()) => {
            known.insert(standing.clone());
        }
        Entry::Occupied(_) => {}
    }
}
