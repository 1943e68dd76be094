//! Condenses the cluster's lists into the report of `smrctl status`. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;
use smr_model::{
    Event, Kind, ObjectKey, ProblemScope, ProblemSubject, ProjectRelease, ReplicaStatus,
    ServiceKey, docker_names::GROUP,
};
use smr_wire::{
    Alert, AppliedRelease, NodeView, Object, PastUsage, ProjectSurvival, ReadyCount, RouteView,
    Standing, Summary, SummaryInput, SummaryService, SurvivalRisk, VolumeView,
};

use crate::{
    events::{local_time, subject},
    projects::Projects,
    routes::url,
    selection::Selection,
};

/// The events, besides failures, that may explain one.
const CHANGES: [&str; 9] = [
    "changed",
    "deleted",
    "stop_requested",
    "start_requested",
    "restart_requested",
    "node_started",
    "node_ready",
    "node_changed",
    "node_removed",
];

pub(super) struct Facts {
    pub(super) now: Timestamp,
    /// Whether these are only what one node last knew.
    pub(super) lacks_quorum: bool,
    pub(super) problems: Vec<Alert>,
    pub(super) unreleased_variables: Vec<String>,
    pub(super) unnotified: Option<String>,
    pub(super) projects: Projects,
    pub(super) objects: Vec<Object>,
    pub(super) replicas: Vec<ReplicaStatus>,
    pub(super) nodes: Vec<NodeView>,
    pub(super) routes: Vec<RouteView>,
    pub(super) volumes: Vec<VolumeView>,
    pub(super) events: Vec<Event>,
    pub(super) errors: PastUsage,
    /// The newest release of each Compose project.
    pub(super) releases: Vec<AppliedRelease>,
    /// The releases of the selected project, newest first.
    pub(super) history: Vec<ProjectRelease>,
    pub(super) survival: Vec<ProjectSurvival>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    /// The newest release of each Compose project.
    #[serde(skip)]
    pub(super) releases: Vec<AppliedRelease>,
    pub(super) problems: Vec<Problem>,
    pub(super) recent: Vec<Incident>,
    /// The projects, or the services of one.
    pub(super) items: Vec<Item>,
    /// Their names by state.
    pub(super) nodes: BTreeMap<&'static str, Vec<String>>,
    pub(super) without_backup: Vec<String>,
    /// What the loss of a node would interrupt.
    pub(super) survival: Vec<ProjectSurvival>,
    /// Those of its services whose replicas all run on one node. Scripts for 0.6 read this.
    pub(super) on_one_node: Vec<String>,
    /// The projects whose stored variables have changed since their last apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unreleased_variables: Vec<String>,
    /// Which failures nobody would be notified of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unnotified: Option<String>,
    #[serde(skip)]
    pub(super) is_unknown: bool,
}

#[derive(Serialize)]
pub(super) struct Problem {
    pub(super) object: ProblemSubject,
    /// For a replica: `PROJECT/SERVICE-INDEX`.
    #[serde(skip)]
    pub(super) short_name: Option<String>,
    pub(super) state: String,
    pub(super) reason: String,
    pub(super) help: String,
    pub(super) since: Option<Timestamp>,
}

impl Problem {
    pub(super) fn new(object: ProblemSubject, state: &str, reason: String, help: &str) -> Self {
        Self {
            object,
            short_name: None,
            state: state.to_owned(),
            reason,
            help: help.to_owned(),
            since: None,
        }
    }
}

/// Something that has happened once or repeatedly.
#[derive(Serialize)]
pub(super) struct Incident {
    pub(super) subject: String,
    pub(super) text: String,
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    pub(super) count: usize,
    #[serde(rename = "failure")]
    pub(super) is_trouble: bool,
    #[serde(skip)]
    pub(super) is_of_step: bool,
}

#[derive(Default, Serialize)]
pub(super) struct Item {
    pub(super) name: String,
    /// Its worst problem, or else its state.
    pub(super) state: String,
    pub(super) ready: usize,
    pub(super) wanted: usize,
    /// Why no replica is wanted.
    #[serde(skip)]
    pub(super) idle: &'static str,
    pub(super) release: String,
    /// The release of its Compose project that has last changed it.
    #[serde(rename = "projectRelease", skip_serializing_if = "Option::is_none")]
    pub(super) project_release: Option<u64>,
    #[serde(skip)]
    pub(super) is_step: bool,
    pub(super) changed: Timestamp,
    pub(super) urls: Vec<String>,
}

/// The facts, as far as they concern the selection.
struct View<'a> {
    facts: &'a Facts,
    selection: Option<&'a Selection>,
    /// `PROJECT/SERVICE` by the group and name of objects and replicas.
    services: BTreeMap<(&'a str, String), String>,
}

impl Report {
    /// `only` is the command's argument, and what it selects.
    pub(super) fn new(facts: &Facts, only: Option<(&str, &Selection)>) -> Self {
        let (project, selection) = only.unzip();
        let mut view = View { facts, selection, services: BTreeMap::new() };
        for ReplicaStatus { key, docker_name, .. } in &facts.replicas {
            let name = if key.group == GROUP && !docker_name.is_empty() {
                docker_name.clone()
            } else {
                key.service().to_string()
            };
            view.services.extend(
                [key.name.clone(), key.generated_name()]
                    .map(|it| ((&*key.group, it), name.clone())),
            );
        }
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        let summary = view.summary();
        for node in &summary.nodes {
            nodes.entry(node.state).or_default().push(node.name.clone());
        }
        let unprotected = facts.volumes.iter().filter(|it| {
            view.includes(&it.group, &it.replica)
                && !view.is_step(&it.group, &it.replica)
                && it.backup.as_ref().is_none_or(|it| it.last.is_none())
        });
        let without_backup: BTreeSet<_> =
            unprotected.map(|it| view.service(&it.group, &it.replica)).collect();
        let items = view.items(&summary);
        let is_unknown = items.is_empty()
            && facts.events.iter().all(|it| !view.includes(&it.object.group, &it.object.name));
        let mut problems = view.problems();
        if let Some(project) = project.filter(|_| items.is_empty()) {
            let reason = "they were removed, or never applied".to_owned();
            problems.push(Problem::new(
                ProblemSubject::Other(project.to_owned()),
                "no services",
                reason,
                &format!("smrctl audit {project}"),
            ));
        }
        Self {
            releases: facts.releases.clone(),
            problems,
            recent: view.recent(),
            items,
            nodes,
            without_backup: without_backup.into_iter().collect(),
            survival: view.survival(),
            on_one_node: view.on_one_node(),
            unreleased_variables: (facts.unreleased_variables.iter())
                .filter(|group| project.is_none_or(|it| crate::selection::is_named(group, it)))
                .cloned()
                .collect(),
            unnotified: facts.unnotified.clone(),
            is_unknown,
        }
    }

    /// Returns the newest release of the Compose project that a problem is about.
    pub(super) fn release_of(&self, subject: &ProblemSubject) -> Option<&AppliedRelease> {
        let (ProblemScope::Object { group, .. } | ProblemScope::Project(group)) = subject.scope()
        else {
            return None;
        };
        self.releases.iter().find(|it| it.group == group)
    }
}

impl View<'_> {
    fn includes(&self, group: &str, name: &str) -> bool {
        self.selection.is_none_or(|it| it.includes(&self.facts.projects, group, name))
    }

    fn service(&self, group: &str, name: &str) -> String {
        self.services
            .get(&(group, name.to_owned()))
            .cloned()
            .unwrap_or_else(|| format!("{group}/{name}"))
    }

    /// Returns whether an object, or a replica by its generated name, is a step.
    fn is_step(&self, group: &str, name: &str) -> bool {
        let service = self.service(group, name);
        let name = service.split_once('/').map_or(name, |(_, name)| name);
        self.facts.releases.iter().any(|it| it.group == group && it.steps.contains(name))
    }

    /// Returns the release of its project that has last changed a service, or without a selection any.
    fn project_release(&self, key: &ObjectKey) -> Option<u64> {
        let newest = self.facts.releases.iter().find(|it| it.group == key.group)?;
        let history = &self.facts.history;
        let last = history.iter().find(|it| it.changed.contains(&key.name)).or(history.last());
        Some(last.map_or(newest.number, |it| it.number))
    }

    fn survival(&self) -> Vec<ProjectSurvival> {
        let is_selected = |it: &SurvivalRisk| self.includes(&it.service.group, &it.service.name);
        self.facts.survival.iter().filter(|it| it.risks.iter().any(is_selected)).cloned().collect()
    }

    fn on_one_node(&self) -> Vec<String> {
        let risks = self.facts.survival.iter().flat_map(|it| &it.risks);
        let services = risks.filter(|it| it.has_replicas_together()).map(|it| &it.service);
        let selected = services.filter(|it| self.includes(&it.group, &it.name));
        selected.map(|it| self.service(&it.group, &it.name)).collect()
    }

    fn problems(&self) -> Vec<Problem> {
        let names = crate::names::by_resource(&self.facts.replicas);

        let problems = self.facts.problems.iter().filter(|it| self.concerns(it)).map(|it| {
            let name = names.get(&it.object.to_string());
            let name = name.map(|name| format!("`{name}`: ")).unwrap_or_default();
            let short_name = match &it.object {
                ProblemSubject::Replica(key) if key.group != GROUP => {
                    Some(format!("{}-{}", key.service(), key.index))
                }
                _ => None,
            };
            Problem {
                short_name,
                since: Some(it.since),
                ..Problem::new(it.object.clone(), &it.state, name + &it.reason, &it.help)
            }
        });
        problems.collect()
    }

    fn concerns(&self, problem: &Alert) -> bool {
        let Facts { routes, replicas, .. } = self.facts;
        let is_affected = problem.services.iter().any(|it| self.includes(&it.group, &it.name));
        if self.selection.is_none() || is_affected {
            return true;
        }

        match problem.object.scope() {
            ProblemScope::Everything => true,
            ProblemScope::Administration => false,
            ProblemScope::Node(node) => replicas
                .iter()
                .any(|it| it.node == node && self.includes(&it.key.group, &it.key.name)),
            ProblemScope::Project(group) => {
                matches!(self.selection, Some(Selection::Project(project)) if project == group)
            }
            ProblemScope::Object { group, name } => self.includes(group, name),
            ProblemScope::Host(host) => routes
                .iter()
                .any(|it| it.host == host && self.includes(&it.object.group, &it.object.name)),
        }
    }

    fn recent(&self) -> Vec<Incident> {
        let mut all = BTreeMap::new();
        for (index, event @ Event { object, kind, message, time, .. }) in
            self.facts.events.iter().enumerate()
        {
            // `backoff` and `failed` repeat the `dead` before them. A replica is `deleted` without a message when it moves.
            let is_trouble = event.is_trouble() && !matches!(&**kind, "backoff" | "failed");
            if !(is_trouble || (CHANGES.contains(&&**kind) && !message.is_empty()))
                || !(object.is_of_cluster() || self.includes(&object.group, &object.name))
            {
                continue;
            }
            // For one project, only the start of one of its nodes may explain something.
            let hosts_selection = || {
                let mut replicas = self.facts.replicas.iter();
                replicas
                    .any(|it| it.node == object.name && self.includes(&it.key.group, &it.key.name))
            };
            if self.selection.is_some()
                && matches!(&**kind, "node_started" | "node_ready")
                && !hosts_selection()
            {
                continue;
            }

            let subject = if object.kind == Kind::Containers {
                self.service(&object.group, &object.name)
            } else {
                subject(object)
            };
            let text = incident_text(event);
            // The time of each change matters. The messages of runs differ in their numbers.
            let key = (
                subject.clone(),
                kind,
                (kind == "dead").then_some(message),
                (!is_trouble).then_some(index),
            );
            let known = all.entry(key).or_insert(Incident {
                subject,
                text: String::new(),
                first: *time,
                last: *time,
                count: 0,
                is_trouble,
                is_of_step: self.is_step(&object.group, &object.name),
            });
            (known.text, known.last, known.count) = (text, *time, known.count + 1);
        }

        let mut all: Vec<_> = all.into_values().chain(self.server_errors()).collect();
        all.sort_by_key(|it| it.first);
        all
    }

    /// Returns one incident for each service that answered requests with a 5xx status.
    fn server_errors(&self) -> Vec<Incident> {
        let errors = self.facts.errors.series.iter().filter_map(|(name, periods)| {
            let service = name.parse::<ServiceKey>().ok();
            let ServiceKey { group, name } =
                service.filter(|it| self.includes(&it.group, &it.name))?;
            let [first, last] = [periods.first()?.time, periods.last()?.time.saturating_add(300)]
                .map(|it| Timestamp::from_second(it).unwrap_or_default());
            let (errors, requests) = periods.iter().fold((0, 0), |sum, it| {
                (sum.0 + u64::from(it.errors), sum.1 + u64::from(it.requests))
            });
            let text = format!(
                "{errors} of {requests} requests got a 5xx status, between {} and {}",
                local_time(first),
                local_time(last.min(self.facts.now))
            );

            // Listed at the end of their first period, errors follow the release that caused them.
            let first =
                first.checked_add(jiff::SignedDuration::from_mins(5)).ok()?.min(self.facts.now);
            Some(Incident {
                subject: self.service(&group, &name),
                text,
                first,
                last,
                count: 1,
                is_trouble: true,
                is_of_step: false,
            })
        });
        errors.collect()
    }

    fn summary(&self) -> Summary {
        let Facts { objects, projects, replicas, nodes, problems, .. } = self.facts;
        let service = |Object { key, generation, updated, .. }: &Object| SummaryService {
            key: key.service(),
            project: projects.containing_object(key).to_owned(),
            is_step: self.is_step(&key.group, &key.name),
            generation: *generation,
            changed: *updated,
        };
        let services: Vec<_> = objects.iter().map(service).collect();

        Summary::new(&SummaryInput {
            services: services.iter().collect(),
            replicas: replicas.iter().collect(),
            nodes: nodes.iter().collect(),
            problems: problems.iter().collect(),
            is_current: !self.facts.lacks_quorum,
            now: self.facts.now,
        })
    }

    fn items(&self, summary: &Summary) -> Vec<Item> {
        let name_of = |key: &ObjectKey| {
            if self.selection.is_some() {
                self.service(&key.group, &key.name)
            } else {
                self.facts.projects.containing_object(key).to_owned()
            }
        };
        let mut items = BTreeMap::<String, Item>::new();
        for Object { key, updated, generation, .. } in
            self.facts.objects.iter().filter(|it| self.includes(&it.key.group, &it.key.name))
        {
            let item = items.entry(name_of(key)).or_insert_with_key(|name| Item {
                name: name.clone(),
                project_release: self.project_release(key),
                is_step: self.selection.is_some() && self.is_step(&key.group, &key.name),
                ..Item::default()
            });
            // Of those that changed together, a service comes before its steps.
            if item.release.is_empty() || *updated > item.changed {
                let service = if self.selection.is_some() {
                    String::new()
                } else {
                    self.service(&key.group, &key.name) + " "
                };
                (item.changed, item.release) =
                    (*updated, format!("{service}generation {generation}"));
            }
        }

        let mut fill = |name: &str, standing: &Standing, count: &ReadyCount| {
            let Some(item) = items.get_mut(name) else { return };
            (item.ready, item.wanted) = (count.ready, count.wanted);
            item.idle = count.idle.unwrap_or("0/0");
            item.state.clone_from(&standing.state);
        };
        if self.selection.is_some() {
            for it in &summary.services {
                fill(&name_of(&it.key.object()), &it.standing, &it.count);
            }
        } else {
            for it in &summary.projects {
                fill(&it.name, &it.standing, &it.count);
            }
        }

        for route in self.facts.routes.iter().filter(|it| it.redirect.is_empty()) {
            items.entry(name_of(&route.object)).and_modify(|it| it.urls.push(url(route)));
        }
        let mut items: Vec<_> = items.into_values().collect();
        items.sort_by_key(|it| it.ready >= it.wanted);
        items
    }
}

fn incident_text(Event { kind, message, .. }: &Event) -> String {
    let word = kind.trim_start_matches("node_").replace('_', " ");
    if kind == "node_started" {
        "smr started".to_owned()
    } else if message.is_empty() {
        word
    } else if message.contains(&word) || kind == "dead" {
        message.clone()
    } else {
        format!("{word}: {message}")
    }
}
