//! Connects releases to the controller's cache of services.

use std::{cell::OnceCell, collections::BTreeMap};

use smr_keyspace::Row;
use smr_model::{
    Assignment, ObjectKey, ProjectRelease, Reason, ReasonCode, ReleaseState, ReplicaKey,
    ReplicaState, ServiceKey, Spec,
};
use smr_state::Revision;

use super::advance::{GateState, Progress, ServiceFacts};
use crate::{AssignmentBatch, Controller, GenerationCause, controller::Scope, object::Object};

impl Controller {
    pub(crate) fn apply_release(
        &mut self,
        group: String,
        row: Row<ProjectRelease>,
        revision: Revision,
    ) {
        match row {
            Row::Present(release) => drop(self.releases.insert(group.clone(), (release, revision))),
            Row::Deleted => drop(self.releases.remove(&group)),
            // Keep the last known gates: without them, new code would start before its steps.
            Row::Unreadable(_) => return,
        }
        self.mark_shared_successions(&group);
        self.dirty_releases.insert(group);
    }

    /// Notes that a change of a service may advance a release.
    pub(crate) fn mark_release_of(&mut self, service: &ServiceKey) {
        // An orphan is in another group than its release if the project was renamed.
        let holder = self.gate_states.get(service).map(|(group, _)| group);

        for group in holder.into_iter().chain([&service.group]) {
            let is_active = self.releases.get(group).is_some_and(|(release, _)| {
                release.is_pending() || release.status.state != ReleaseState::Ready
            });
            if is_active {
                self.dirty_releases.insert(group.clone());
            }
        }
    }

    pub(crate) fn gate_state_of(&self, service: &ServiceKey) -> Option<&GateState> {
        self.gate_states.get(service).map(|(_, gate_state)| gate_state)
    }

    /// Returns all steps of the release that keeps a step from starting, if one does.
    pub(crate) fn steps_holding(&self, step: &ServiceKey) -> Vec<ServiceKey> {
        let release = self.releases.get(&step.group).map(|(release, _)| release);
        let holder =
            release.filter(|it| it.steps.contains(&step.name) && it.gates.contains_key(&step.name));

        let names = holder.into_iter().flat_map(|release| &release.steps);
        names.map(|name| ServiceKey::new(&step.group, name)).collect()
    }

    /// Returns whether a step of its release finds no node until a service has its new placement.
    pub(crate) fn is_followed_by_step(&self, service: &ServiceKey) -> bool {
        self.with_progress(&service.group, |progress| {
            progress.followed_services().any(|name| name == service.name)
        })
        .unwrap_or_default()
    }

    /// Returns whether a service must have no replica on any node.
    pub(crate) fn is_withheld(&self, service: &ServiceKey) -> bool {
        match self.gate_state_of(service) {
            None => false,
            Some(GateState::Withdrawn(_) | GateState::Displaced) => true,
            // It has no previous generation that could serve meanwhile.
            Some(GateState::Waiting(_) | GateState::Failed(_)) => {
                self.objects.get(service).is_some_and(|object| {
                    object.own_assignments().all(|(_, (assignment, _))| is_withheld(assignment))
                })
            }
        }
    }

    /// Takes the replicas of a withheld service off their nodes. Deleting the assignments would not
    /// do: a node keeps a running container that the leader has not assigned yet.
    pub(crate) fn withhold(&mut self, service: &ServiceKey, batch: &mut AssignmentBatch) {
        self.scheduler.remove_workload(&service.group, &service.name);
        self.searching.remove(service);
        self.objects_creating_volumes.remove(service);

        let (Some(gate_state), Some(object)) =
            (self.gate_state_of(service), self.objects.get(service))
        else {
            return;
        };
        let Some(current) = object.current() else { return };
        batch.require(&current.definition.key(), current.revision);

        // An orphan returns as it was. Any other service starts anew, with its current generation.
        let is_orphan = *gate_state == GateState::Displaced;
        if let Some((_, revision)) = object.rollout.as_ref().filter(|_| !is_orphan) {
            batch.delete_rollout(&service.group, &service.name, *revision);
        }

        for (index, (before, revision)) in object.own_assignments() {
            let after = Assignment {
                node: None,
                generation: if is_orphan { before.generation } else { current.generation },
                reason: Some(Reason::new(ReasonCode::NoNode, gate_state.message())),
                search: None,
                ..before.clone()
            };
            if after != *before {
                batch.put(
                    &ReplicaKey::new(&service.group, &service.name, *index),
                    &after,
                    *revision,
                );
            }
        }
    }

    /// Recomputes which services their releases hold back, and marks those for which that changes.
    pub(crate) fn update_holds(&mut self) {
        for group in self.dirty_releases.clone() {
            let gate_states =
                self.with_progress(&group, |progress| progress.gate_states()).unwrap_or_default();
            let mut before: BTreeMap<_, _> =
                self.gate_states.extract_if(.., |_, (holder, _)| *holder == group).collect();

            for (service, gate_state) in gate_states {
                if before.remove(&service).is_none_or(|(_, known)| known != gate_state) {
                    self.mark(service.clone(), Scope::Placement);
                }
                self.gate_states.insert(service, (group.clone(), gate_state));
            }
            for service in before.into_keys() {
                self.mark(service, Scope::Placement);
            }
        }
    }

    /// Writes the next state of each release whose services have changed.
    pub(crate) fn advance_releases(&mut self, batch: &mut AssignmentBatch) {
        for group in std::mem::take(&mut self.dirty_releases) {
            let next = self.with_progress(&group, |progress| progress.advance());

            if let Some((next, (stored, revision))) = next.zip(self.releases.get(&group))
                && next != *stored
            {
                batch.put_release(&group, &next, *revision);
            }
        }
    }

    pub(super) fn with_progress<T>(
        &self,
        group: &str,
        read: impl FnOnce(&Progress<'_>) -> T,
    ) -> Option<T> {
        let (release, _) = self.releases.get(group)?;
        let facts =
            |group: &str, name: &str| self.facts(self.objects.get(&ServiceKey::new(group, name))?);
        let claim =
            |name: &str, orphan: &ObjectKey| self.claim(&ServiceKey::new(group, name), orphan);
        let relies_on =
            |name: &str, other: &ObjectKey| self.relies_on(&ServiceKey::new(group, name), other);
        let running_former_step = || {
            let from_group = self.objects.range(ServiceKey::new(group, "")..);
            from_group.take_while(|(key, _)| key.group == group).find_map(|(key, object)| {
                let is_former = object.current()?.definition.step_of().is_some()
                    && !release.services.contains_key(&key.name);
                (is_former && self.facts(object)?.is_running).then(|| key.name.clone())
            })
        };
        Some(read(&Progress {
            group,
            release,
            facts: &facts,
            claim: &claim,
            relies_on: &relies_on,
            running_former_step: &running_former_step,
            lost_step: OnceCell::new(),
        }))
    }

    fn facts(&self, object: &Object) -> Option<ServiceFacts> {
        let current = object.current()?;
        let Spec::Containers(spec, _) = &current.definition.spec else { return None };
        let name = current.definition.key().service();

        let statuses = || {
            object.own_assignments().map(|(index, (assignment, _))| {
                (assignment, object.assigned_status(*index).map(|status| &status.rollout))
            })
        };
        let has_completed = statuses().all(|(_, status)| {
            status.is_some_and(|status| {
                status.generation == current.generation && status.state == ReplicaState::Completed
            })
        });
        let running =
            object.own_assignments().filter(|(index, _)| self.may_run(&name, object, **index));
        let running = running.map(|(_, (assignment, _))| assignment.generation);
        let oldest_running = running.min();

        let is_placed =
            object.assignments.values().any(|(assignment, _)| assignment.node.is_some());
        let mut reporting_nodes = object.statuses.values().flat_map(BTreeMap::keys);
        let is_reported = reporting_nodes.any(|node| self.nodes.is_reachable(*node));

        let lacks_node = statuses().any(|(assignment, _)| assignment.node.is_none());
        let followed = (spec.placement.as_ref())
            .filter(|_| lacks_node && current.definition.step_of().is_some())
            .and_then(|placement| placement.affinity.first()?.rsplit('/').next());

        let is_monitored = self.monitored.contains_key(&name);

        Some(ServiceFacts {
            is_settled: object.verdict.status.state.is_up() && !is_monitored,
            generation: current.generation,
            status: object.verdict.status.clone(),
            has_been_ready: object.verdict.last_ready > 0,
            is_rollback: current.cause == GenerationCause::Rollback,
            is_restart: current.cause == GenerationCause::Restart,
            is_checked: spec.has_readiness_signal(),
            has_completed: has_completed && statuses().next().is_some(),
            runs_previous: oldest_running.is_some_and(|it| it < current.generation),
            is_running: oldest_running.is_some(),
            lost_run: self.lost_run(&name, object),
            has_reachable_replicas: is_placed || is_reported,
            awaits_placement_of: followed.map(str::to_owned),
        })
    }
}

/// Returns whether [`Controller::withhold`] wrote an assignment. The scheduler has other reasons.
pub(super) fn is_withheld(assignment: &Assignment) -> bool {
    assignment.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::NoNode)
}
