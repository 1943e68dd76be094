//! What a wait has seen of its replicas, for its progress lines. The I/O is in `waiting`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_model::{
    Kind, ObjectKey, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus, Serving,
    spec::{Condition, Dependency},
    vocabulary,
};
use smr_wire::{AppliedRelease, AwaitedService, VerdictRequest, WatchEvent, WatchKind};

use crate::words::Words;

/// The state of a wait for readiness: its targets and the statuses seen so far.
#[derive(Debug, Default)]
pub(crate) struct ReadinessWait {
    pub(crate) wanted: BTreeMap<ObjectKey, ObjectTarget>,
    pub(crate) seen: BTreeMap<(String, String), ReplicaStatus>,
    reported: BTreeMap<(String, String), ReportedStates>,
    /// If set, all other replicas are ignored.
    only: Option<Vec<ReplicaKey>>,
    /// Overrides the monitor time of definitions.
    pub(crate) monitor: Option<Duration>,
    /// The dependencies of these objects with the condition `completed`.
    awaited_jobs: Vec<Dependency>,
    /// The releases that the objects belong to.
    releases: Vec<AppliedRelease>,
    /// Whether the objects are the services of a Compose project, which never remove themselves.
    is_project: bool,
    /// Whether the progress speaks of services and releases.
    pub(crate) has_project_words: bool,
    /// Whether it then shows the states of replicas too.
    pub(crate) is_verbose: bool,
    pub(crate) occasion: Occasion,
    /// The stopped replicas that the command has started. They must stay up, changed or not.
    pub(crate) started: Vec<ReplicaKey>,
    pub(crate) synced: bool,
}

/// What has changed the services of a project, and so what a user does about a failure.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// An apply or a rollback.
    #[default]
    Release,
    /// A commit in a repository.
    Sync,
    /// A command such as `scale` or `restart`, which is no release.
    Adjustment,
}

/// The progress already reported for a replica.
#[derive(Debug, Default)]
struct ReportedStates {
    generation: u64,
    /// The reported states, each with its reason code.
    states: BTreeSet<(&'static str, Option<ReasonCode>)>,
}

#[derive(Debug, Default)]
pub(crate) struct ObjectTarget {
    /// The generation that the command has stored; 0 if it has stored none.
    pub(crate) first_generation: u64,
    pub(crate) generation: u64,
    pub(crate) replicas: Option<u32>,
    /// Whether placement is global. The expected count is then the number of replicas seen.
    pub(crate) is_global: bool,
    /// Whether the containers are new, and so not yet known to stay up.
    pub(crate) is_changed: bool,
    is_step: bool,
}

impl ReadinessWait {
    /// Creates a wait for the replicas of these objects, at the given generation or later.
    pub(crate) fn new(objects: impl IntoIterator<Item = (ObjectKey, u64)>) -> Self {
        let wanted = objects.into_iter().filter(|(key, _)| key.kind == Kind::Containers).map(
            |(key, generation)| {
                (
                    key,
                    ObjectTarget {
                        first_generation: generation,
                        generation,
                        ..ObjectTarget::default()
                    },
                )
            },
        );
        Self { wanted: wanted.collect(), ..Self::default() }
    }

    /// Also waits until replicas of these objects have stayed up for their monitor time, or for `monitor`. Without a
    /// readiness check a container is ready the moment it starts, even if it exits a second later.
    pub(crate) fn monitoring<'k>(
        mut self,
        changed: impl IntoIterator<Item = &'k ObjectKey>,
        monitor: Option<Duration>,
    ) -> Self {
        for key in changed {
            if let Some(wanted) = self.wanted.get_mut(key) {
                wanted.is_changed = true;
            }
        }
        Self { monitor, ..self }
    }

    /// Also waits until these releases have removed their orphans.
    pub(crate) fn of_releases(self, releases: Vec<AppliedRelease>, is_project: bool) -> Self {
        Self { releases, is_project, ..self }
    }

    /// Has the progress speak of services and releases, if it has any.
    pub(crate) fn in_project_words(self) -> Self {
        Self { has_project_words: !self.releases.is_empty(), ..self }
    }

    /// Has the progress of a command that makes no release speak of its project's service, if it has one.
    pub(crate) fn adjusting(self, words: &Words) -> Self {
        let releases = words.release().cloned().into_iter().collect();
        Self { releases, occasion: Occasion::Adjustment, ..self }.in_project_words()
    }

    pub(crate) fn with_replica_lines(self, is_verbose: bool) -> Self {
        Self { is_verbose, ..self }
    }

    pub(crate) fn releases(&self) -> &[AppliedRelease] {
        &self.releases
    }

    pub(crate) fn release_of(&self, group: &str) -> Option<&AppliedRelease> {
        self.releases.iter().find(|it| it.group == group)
    }

    pub(crate) fn is_step(&self, key: &ObjectKey) -> bool {
        self.wanted.get(key).is_some_and(|it| it.is_step)
            || self.release_of(&key.group).is_some_and(|it| it.steps.contains(&key.name))
    }

    /// Returns what the progress of a project calls a service or a step.
    pub(crate) fn label(&self, key: &ObjectKey) -> String {
        let is_known = matches!(&self.releases[..], [only] if only.group == key.group);
        let name = if is_known { key.name.clone() } else { key.service().to_string() };
        if self.is_step(key) { vocabulary::step(&name) } else { name }
    }

    /// Puts a message into the words of the progress.
    pub(crate) fn reword(&self, message: &str) -> String {
        let releases = if self.has_project_words { &self.releases[..] } else { &[] };
        crate::release_plan::reword(message, releases)
    }

    /// Formats a replica with its state and reason, in the words of the progress.
    pub(crate) fn describe(&self, replica: &ReplicaStatus) -> String {
        if !self.has_project_words {
            return line(replica);
        }
        let service = replica.key.object();
        let label = self.label(&service);
        let name =
            if self.is_step(&service) { label } else { format!("{label}-{}", replica.key.index) };
        self.reword(&line_of(&name, &vocabulary::state(replica.shown_state()), replica))
    }

    /// Returns what to ask the server. `changed` may name earlier generations than the wait began with.
    pub(crate) fn verdict_request(&self, changed: &[(ObjectKey, u64)]) -> VerdictRequest {
        if let Some(replicas) = &self.only {
            return VerdictRequest { replicas: replicas.clone(), ..VerdictRequest::default() };
        }

        let changed: BTreeMap<_, _> = changed.iter().cloned().collect();
        let service = |(key, target): (&ObjectKey, &ObjectTarget)| AwaitedService {
            key: key.clone(),
            is_required: self.is_project,
            generation: changed.get(key).copied().unwrap_or(target.first_generation),
        };
        let services = self.wanted.iter().map(service).collect();
        // The rest of a release can be large, and the server has it.
        let awaited = self.releases.iter().filter(|_| self.occasion != Occasion::Adjustment);
        let releases = awaited.map(|AppliedRelease { group, number, .. }| AppliedRelease {
            group: group.clone(),
            number: *number,
            ..AppliedRelease::default()
        });
        let (releases, replicas) = (releases.collect(), self.started.clone());
        VerdictRequest { services, replicas, releases, ..VerdictRequest::default() }
    }

    /// Returns whether a replica is the run of a step that the command has started.
    pub(crate) fn is_new_step(&self, replica: &ReplicaStatus) -> bool {
        self.wanted(replica)
            .is_some_and(|it| it.is_step && it.is_changed && replica.generation == it.generation)
    }

    /// Returns a line for each replica that a user has to act on.
    pub(crate) fn failed(&self) -> Vec<String> {
        let has_failed =
            |replica: &&ReplicaStatus| matches!(serving(replica), Serving::Failed { .. });
        self.current().filter(has_failed).map(|it| self.describe(it)).collect()
    }

    /// Restricts the wait to these replicas of one object.
    pub(crate) fn only(self, replicas: &[ReplicaKey]) -> Self {
        Self { only: Some(replicas.to_vec()), ..self }
    }

    /// Returns a replica whose container has run, and has not become ready.
    pub(crate) fn first_failing(&self) -> Option<&ReplicaStatus> {
        use ReplicaState::{Failed, InitFailed, ReadinessCheck, ReadinessFailed};
        let is_failing = |replica: &&ReplicaStatus| {
            replica.quick_deaths > 0
                || matches!(replica.state, Failed | InitFailed | ReadinessCheck | ReadinessFailed)
        };
        self.current().filter(is_failing).min_by_key(|it| (it.ready, it.state == ReadinessCheck))
    }

    /// Returns whether a replica counts in the progress. A job that another service needs completed, like a migration,
    /// must have ended.
    pub(crate) fn is_done(&self, replica: &ReplicaStatus) -> bool {
        let key = &replica.key;
        let names_it = |it: &Dependency| {
            it.group == key.group && (it.name == key.name || it.name == key.generated_name())
        };

        match serving(replica) {
            Serving::Finished | Serving::Stopped => true,
            Serving::Yes => !self.awaited_jobs.iter().any(names_it),
            Serving::Starting
            | Serving::Retrying { .. }
            | Serving::Impaired { .. }
            | Serving::Failed { .. }
            | Serving::Unknown => false,
        }
    }

    /// Returns the objects with replicas that a user has stopped, which a wait passes over.
    pub(crate) fn stopped(&self) -> BTreeSet<ObjectKey> {
        self.current()
            .filter(|it| it.state == ReplicaState::Stopped)
            .map(|it| it.key.object())
            .collect()
    }

    /// Returns whether there is nothing to wait for.
    pub(crate) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Clears the observed state when the watch restarts.
    pub(crate) fn restart(&mut self) {
        self.seen.clear();
        self.synced = false;
        for wanted in self.wanted.values_mut() {
            wanted.replicas = None;
        }
    }

    /// Applies a watch event. Returns the status of an awaited replica if its state or reason is
    /// new for its generation, so that repeated retries are reported only once.
    pub(crate) fn observe(&mut self, event: WatchEvent) -> Option<ReplicaStatus> {
        if event.kind == WatchKind::Synced {
            self.synced = true;
        }
        if let Some(object) = &event.object
            && let Some(wanted) = self.wanted.get_mut(&object.key)
        {
            let replicas = object.definition.pointer("/spec/replicas").and_then(|n| n.as_u64());
            let only = self.only.as_ref().map(|only| only.len() as u64);
            wanted.replicas = Some(only.or(replicas).unwrap_or(1) as u32);
            let strategy = object.definition.pointer("/spec/placement/strategy");
            wanted.is_global = strategy.is_some_and(|strategy| strategy == "global");
            // Individually awaited replicas run their assigned generation, even in a paused
            // rollout.
            if only.is_none() {
                wanted.generation = wanted.generation.max(object.generation);
            }
            wanted.is_step = object.definition["meta"]["annotations"]
                [smr_model::annotations::STEP_OF]
                .is_string();
            let dependencies =
                object.definition.pointer("/spec/dependencies").cloned().unwrap_or_default();
            let dependencies: Vec<Dependency> =
                serde_json::from_value(dependencies).unwrap_or_default();
            self.awaited_jobs
                .extend(dependencies.into_iter().filter(|it| it.condition == Condition::Completed));
        } else if event.kind == WatchKind::Delete
            && let Some(key) = &event.key
            && self.wanted.remove(key).is_none()
        {
            self.seen.remove(&(key.group.clone(), key.name.clone()));
        }
        let replica = event.replica.filter(|_| event.kind == WatchKind::Put)?;
        self.wanted(&replica)?;
        if self.only.as_ref().is_some_and(|only| !only.contains(&replica.key)) {
            return None;
        }
        let id = (replica.key.group.clone(), replica.key.generated_name());
        self.seen.insert(id.clone(), replica.clone());
        let messages = self.reported.entry(id).or_default();
        if messages.generation != replica.generation {
            *messages =
                ReportedStates { generation: replica.generation, ..ReportedStates::default() };
        }
        let code = replica.reason.as_ref().map(|reason| reason.code.clone());
        messages.states.insert((replica.state.as_str(), code)).then_some(replica)
    }

    /// Replaces the statuses of the replicas that were seen.
    pub(crate) fn refresh(&mut self, statuses: impl Iterator<Item = ReplicaStatus>) {
        for status in statuses {
            let id = (status.key.group.clone(), status.key.generated_name());
            self.seen.entry(id).and_modify(|seen| *seen = status);
        }
    }

    pub(crate) fn wanted(&self, replica: &ReplicaStatus) -> Option<&ObjectTarget> {
        self.wanted.get(&replica.key.object()).or_else(|| {
            // Its object may have another prefix.
            let is_own =
                |key: &ObjectKey| key.group == replica.key.group && key.name == replica.key.name;
            self.wanted.iter().find(|(key, _)| is_own(key)).map(|(_, wanted)| wanted)
        })
    }

    /// Counts the observed replicas of an object.
    pub(crate) fn replica_count(&self, key: &ObjectKey) -> u32 {
        let belongs = |r: &&ReplicaStatus| r.key.group == key.group && r.key.name == key.name;
        self.seen.values().filter(belongs).count() as u32
    }

    /// Returns the replicas at the wanted generation or later.
    pub(crate) fn current(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.seen.values().filter(|replica| {
            self.wanted(replica).is_some_and(|wanted| replica.generation >= wanted.generation)
        })
    }

    /// Returns a line for each replica and object that is not ready.
    pub(crate) fn missing(&self) -> Vec<String> {
        let mut replicas: Vec<ReplicaStatus> = self.seen.values().cloned().collect();
        smr_cli_runtime::output::sort_replicas(&mut replicas);
        let old = |replica: &ReplicaStatus| {
            self.wanted(replica).is_some_and(|wanted| replica.generation < wanted.generation)
        };
        let mut lines: Vec<String> = replicas
            .iter()
            .filter(|replica| !self.is_done(replica) || old(replica))
            .map(|replica| match old(replica) {
                true => self.reword(&format!("{}: still has the previous definition", replica.key)),
                false => self.describe(replica),
            })
            .collect();
        for key in self.wanted.keys() {
            let seen = replicas.iter().any(|r| r.key.group == key.group && r.key.name == key.name);
            if !seen {
                lines.push(self.reword(&format!("{key}: no replica yet")));
            }
        }
        lines
    }

    /// Returns the number of ready replicas and the number wanted.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let ready = self.current().filter(|replica| self.is_done(replica)).count();
        let wanted = self.wanted.keys().map(|key| self.wanted_count(key)).sum();
        (ready.min(wanted), wanted)
    }

    /// Returns how many replicas an object should have.
    pub(crate) fn wanted_count(&self, key: &ObjectKey) -> usize {
        match self.wanted.get(key) {
            Some(wanted) if wanted.is_global => self.replica_count(key).max(1) as usize,
            wanted => wanted.and_then(|it| it.replicas).unwrap_or(1) as usize,
        }
    }

    /// Returns the [`current`](Self::current) replicas of each object.
    pub(crate) fn current_by_service(&self) -> BTreeMap<ObjectKey, Vec<&ReplicaStatus>> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for replica in self.current() {
            services.entry(replica.key.object()).or_default().push(replica);
        }
        services
    }
}

/// Returns whether a replica works, as its node has said.
pub(crate) fn serving(replica: &ReplicaStatus) -> Serving {
    replica.reported_serving_state(Timestamp::now())
}

/// Formats a replica with its state and reason.
pub(crate) fn line(replica: &ReplicaStatus) -> String {
    line_of(&replica.key.to_string(), replica.shown_state(), replica)
}

fn line_of(name: &str, state: &str, replica: &ReplicaStatus) -> String {
    let mut line = format!("{name}: {state}");
    if let Some(reason) = &replica.reason {
        line.push_str(": ");
        line.push_str(&reason.message);
    }
    if replica.state == ReplicaState::Failed
        && replica.reason.as_ref().is_none_or(|it| it.code != ReasonCode::Exited)
        && let Some(code) = replica.exit_code
    {
        line.push_str(&format!(" (exit code {code})"));
    }
    line
}

#[cfg(test)]
mod tests;
