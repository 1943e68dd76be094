//! Steps and migrations that may still run on a node that is down.
//!
//! Such a node may only be cut off, and its container may still reach the database. Two migrations must not
//! run at once, so the replica keeps its node, and the steps after it wait. Its assignment is the only
//! record of that. The wait ends when the node returns or is removed, or when a user cancels the run.

use smr_model::{Reason, ReasonCode, ReplicaState, ServiceKey};

use crate::{Controller, controller::Scope, object::Object};

/// A run whose end nobody can report.
#[derive(Debug, Clone)]
pub(crate) struct LostRun {
    job: ServiceKey,
    node: String,
    has_left_project: bool,
}

impl LostRun {
    /// Says what is awaited, and how to end the wait.
    pub(crate) fn message(&self) -> String {
        let (job, node) = (format!("{}/{}", self.job.group, self.job.name), &self.node);
        let verb = if self.has_left_project { "stop" } else { "restart" };
        format!(
            "waiting for `{job}`, which may still run on node `{node}`, which is down; if it cannot be \
             running, `smrctl {verb} {job}` or `smrctl node rm {node}` ends the wait"
        )
    }
}

/// What has become of the run that a replica was assigned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Run {
    /// It has ended, or has not begun.
    Idle,
    /// It runs, or is about to.
    Active,
    /// It may still run on this node, which is down.
    Lost(u64),
    /// Its node was removed, and a later release does not need it any more.
    Abandoned,
}

impl Controller {
    /// Returns whether a service is a step, or a service of a project whose completion others await.
    fn is_migration(&self, name: &ServiceKey, object: &Object) -> bool {
        let Some((release, _)) = self.releases.get(&name.group) else { return false };
        (self.job_awaiters.contains_key(name) && release.services.contains_key(&name.name))
            || object.current().is_some_and(|it| it.definition.step_of().is_some())
    }

    fn has_left_project(&self, name: &ServiceKey) -> bool {
        self.releases.get(&name.group).is_some_and(|(it, _)| !it.services.contains_key(&name.name))
    }

    /// Returns the run of a migration's replica. Other services have none.
    fn run_of(&self, name: &ServiceKey, object: &Object, index: u32) -> Run {
        let assignment = object.assignments.get(&index).filter(|_| self.is_migration(name, object));
        let Some((assignment, node)) = assignment.and_then(|(it, _)| Some((it, it.node?))) else {
            return Run::Idle;
        };
        let status = object.assigned_status(index).map(|status| &status.rollout);
        let reported = status.filter(|status| status.generation == assignment.generation);

        if self.nodes.is_reachable(node) {
            let is_running = status.is_some_and(|status| {
                matches!(status.state, ReplicaState::Start | ReplicaState::Running)
                    || status.state.awaits_readiness()
            });
            return if is_running || reported.is_none() { Run::Active } else { Run::Idle };
        }

        // No node confirms a stop here, so the request counts.
        if object.stops.contains(index) || reported.is_some_and(|it| it.state.is_inactive()) {
            return Run::Idle;
        }
        if self.nodes.is_removed(node) {
            let is_replaced =
                object.current().is_some_and(|it| it.generation > assignment.generation);
            let is_needed = !is_replaced && !self.has_left_project(name);
            return if is_needed { Run::Active } else { Run::Abandoned };
        }
        // It may have started since the last report, unless it was assigned after the node was lost.
        let is_received =
            reported.is_some() || assignment.since <= self.nodes.available_since(node);
        if is_received { Run::Lost(node) } else { Run::Idle }
    }

    /// Returns whether a migration's replica runs, or may do so without a report.
    pub(super) fn may_run(&self, name: &ServiceKey, object: &Object, index: u32) -> bool {
        matches!(self.run_of(name, object, index), Run::Active | Run::Lost(_))
    }

    /// Returns a lost run of a service.
    pub(crate) fn lost_run(&self, name: &ServiceKey, object: &Object) -> Option<LostRun> {
        object.own_assignments().find_map(|(index, _)| {
            let Run::Lost(node) = self.run_of(name, object, *index) else { return None };
            let (node, has_left_project) = (self.nodes.name_of(node), self.has_left_project(name));
            Some(LostRun { job: name.clone(), node, has_left_project })
        })
    }

    /// Returns why a replica must not start on another node. `generation` is the one that it is about to
    /// get: the gates give it a new one only once the wait is over.
    pub(crate) fn reason_to_stay(
        &self,
        name: &ServiceKey,
        object: &Object,
        index: u32,
        generation: u64,
    ) -> Option<Reason> {
        let run = self.run_of(name, object, index);
        let message = match run {
            Run::Idle => return None,
            Run::Active => return self.reason_to_end_here(object, index, generation),
            Run::Lost(_) => self.lost_run(name, object)?.message(),
            Run::Abandoned => "its node was removed, and a later release replaces it".to_owned(),
        };
        let assigned = object.assignments.get(&index)?.0.generation;
        let is_same_run = generation == assigned
            || (matches!(run, Run::Lost(_)) && object.retained_generations().0.contains(&assigned));

        is_same_run.then(|| Reason::new(ReasonCode::NodeUnavailable, message))
    }

    /// Keeps a run on its drained node. The assignment would otherwise forget that node, and with it a
    /// container that still runs if the node is then lost.
    fn reason_to_end_here(&self, object: &Object, index: u32, generation: u64) -> Option<Reason> {
        let (assignment, _) = object.assignments.get(&index)?;
        let node = assignment
            .node
            .filter(|it| self.nodes.is_drained(*it) && self.nodes.is_reachable(*it))?;
        let must_end = assignment.generation == generation && !self.nodes.settings(node).forced;

        must_end.then(|| {
            let node = self.nodes.name_of(node);
            let message = format!(
                "the drain waits for its end; `smrctl node drain {node} --force` interrupts it"
            );
            Reason::new(ReasonCode::StepRunning, message)
        })
    }

    /// Has the migrations on a node placed again, because its health decides whether they may leave it.
    pub(crate) fn mark_migrations_on(&mut self, node: u64) {
        let migrations = self.objects.iter().filter(|(name, object)| {
            self.is_migration(name, object)
                && object.assignments.values().any(|(it, _)| it.node == Some(node))
        });
        for name in migrations.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.mark(name, Scope::Placement);
        }
    }
}
