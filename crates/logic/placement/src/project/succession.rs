//! Judges a service that starts in the place of a stopped orphan.
//!
//! Elsewhere a node may retry a start for ever, because the previous release serves meanwhile, or
//! there was none. Here each retry prolongs an outage that the orphan could end.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{
    Assignment, Definition, ObjectKey, Orphan, ReasonCode, ReleaseState, ReleaseStatus,
    ReplicaState, ServiceKey,
};

use super::{
    advance::{Claim, is_newcomer},
    driver::is_withheld,
    plan::{collide, spec},
};
use crate::{
    Controller, GenerationCause,
    controller::Scope,
    object::{CurrentGeneration, Object},
    rollout::after,
};

impl Controller {
    fn orphan(&self, key: &ObjectKey) -> Option<&Object> {
        self.objects.get(&key.service())
    }

    /// Returns the orphans that have stopped for a service.
    fn displaced_by(
        &self,
        ServiceKey { group, name }: &ServiceKey,
    ) -> impl Iterator<Item = &Orphan> {
        let orphans = self.releases.get(group).into_iter().flat_map(|(it, _)| &it.orphans);
        orphans.filter(move |orphan| orphan.is_displaced && orphan.successors.contains(name))
    }

    fn collides_with(&self, orphan: &ObjectKey, other: &Definition) -> bool {
        let orphan = self.orphan(orphan).and_then(Object::current);
        orphan.is_some_and(|orphan| collide(&orphan.definition, other, &self.volumes.objects))
    }

    pub(super) fn claim(&self, service: &ServiceKey, orphan: &ObjectKey) -> Claim {
        let Some(object) = self.objects.get(service) else { return Claim::default() };

        let placed = object.assignments.values().filter(|(it, _)| it.node.is_some());
        let reported = object.statuses.values().flat_map(BTreeMap::values);
        let mut generations =
            placed.map(|(it, _)| it.generation).chain(reported.map(|it| it.rollout.generation));

        // Two servers on one volume would destroy it, so an unknown generation counts as well.
        let (_, known) = object.retained_generations();
        let is_held = generations.any(|generation| {
            let definition = object.definition(generation).filter(|_| known.contains(&generation));
            definition.is_none_or(|it| self.collides_with(orphan, it))
        });

        let is_wanted =
            object.current().is_some_and(|it| self.collides_with(orphan, &it.definition));
        Claim { is_wanted, is_held }
    }

    /// Returns whether the last generation of a service that has succeeded depends on another service.
    pub(super) fn relies_on(&self, service: &ServiceKey, other: &ObjectKey) -> bool {
        let definition = self.objects.get(service).and_then(Object::last_ready_definition);
        let mut dependencies =
            definition.and_then(spec).into_iter().flat_map(|it| &it.dependencies);

        dependencies.any(|it| it.group == other.group && it.name == other.name)
    }

    /// Returns whether an orphan is kept away by a generation that has yet to succeed.
    pub(crate) fn is_succeeding(&self, service: &ServiceKey) -> bool {
        let Some(object) = self.objects.get(service) else { return false };
        if object.current().is_none_or(|it| it.cause == GenerationCause::Rollback) {
            return false;
        }

        self.displaced_by(service).any(|orphan| {
            // Once it has succeeded in the orphan's place, its further releases are ordinary ones.
            let succeeded = object.last_ready_definition();
            if succeeded.is_some_and(|it| self.collides_with(&orphan.key, it)) {
                return false;
            }

            // While a later generation is held back, an earlier attempt may keep the place.
            let claim = self.claim(service, &orphan.key);
            claim.is_held || (claim.is_wanted && self.gate_state_of(service).is_none())
        })
    }

    /// Returns the verdict on a succession that a rollback could undo. A new service is withdrawn instead.
    pub(crate) fn undoable_succession(&self, service: &ServiceKey) -> Option<ReleaseStatus> {
        let ServiceKey { group, name } = service;
        let (release, _) = self.releases.get(group)?;
        let verdict = &self.objects.get(service)?.verdict;

        if is_newcomer(release, name, verdict.last_ready > 0) || !self.is_succeeding(service) {
            return None;
        }
        if verdict.status.state == ReleaseState::Failed {
            return Some(verdict.status.clone());
        }

        let partners = self.with_progress(group, |progress| progress.verdict_of_partners(name))?;
        Some(partners.unwrap_or_else(|| verdict.status.clone()))
    }

    /// Marks the services of a project whose rollouts depend on each other, because they share an orphan's place.
    pub(crate) fn mark_shared_successions(&mut self, group: &str) {
        let orphans = self.releases.get(group).into_iter().flat_map(|(it, _)| &it.orphans);
        let shared = orphans.filter(|orphan| orphan.is_displaced && orphan.successors.len() > 1);
        let names: Vec<String> = shared.flat_map(|orphan| orphan.successors.clone()).collect();

        for name in names {
            self.mark(ServiceKey::new(group, name), Scope::Rollout);
        }
    }

    /// Returns the verdict on a successor that is not ready, and its deadline if that is still to come.
    pub(crate) fn judge_succession(
        &self,
        name: &ServiceKey,
        object: &Object,
        current: &CurrentGeneration,
        now: Timestamp,
    ) -> (ReleaseStatus, Option<Timestamp>) {
        let failed = |why| (ReleaseStatus::new(ReleaseState::Failed, why), None);
        let mut started = None;

        for (index, (assignment, _)) in object.own_assignments() {
            if assignment.generation != current.generation || is_withheld(assignment) {
                continue;
            }

            let is_excused =
                assignment.node.is_none() && self.was_data_away(name, assignment.since);
            if let Some(why) = obstacle(object, *index, assignment).filter(|_| !is_excused) {
                return failed(format!("replica {index} cannot start: {why}"));
            }

            // The time in which its node or the leader was away does not count.
            let available = assignment.node.map(|node| self.nodes.available_since(node));
            started = started.max(available).max(Some(assignment.since.max(self.loaded_at)));
        }

        let limit = self.ready_within.saturating_add(current.readiness_timeout);
        match started.map(|started| after(started, limit)) {
            Some(deadline) if deadline <= now => {
                failed(format!("it was not ready within {} s", limit.as_secs()))
            }
            deadline => (ReleaseState::Progressing.into(), deadline),
        }
    }

    /// Returns whether a node with an orphan's data has been down since `time`. That keeps the
    /// orphan from running as well, so it says nothing against its successor.
    fn was_data_away(&self, successor: &ServiceKey, time: Timestamp) -> bool {
        let orphans = self.displaced_by(successor).filter_map(|orphan| self.orphan(&orphan.key));
        let locations = orphans.flat_map(|orphan| orphan.locations.values());

        locations.flat_map(|location| &location.volumes).any(|volume| {
            !self.nodes.is_reachable(volume.node) || self.nodes.available_since(volume.node) > time
        })
    }
}

/// Returns why an attempt to place or start a replica has failed, if one has.
fn obstacle(object: &Object, index: u32, assignment: &Assignment) -> Option<String> {
    if assignment.node.is_none() {
        let reason = assignment.reason.as_ref()?;
        return (reason.code == ReasonCode::Unschedulable).then(|| reason.message.clone());
    }

    let status = object.assigned_status(index)?;
    match status.rollout.state {
        _ if status.rollout.generation != assignment.generation => None,
        state @ (ReplicaState::ReadinessFailed | ReplicaState::InitFailed) => {
            Some(status.rollout.reason.clone().unwrap_or_else(|| state.to_string()))
        }
        _ => status.refusal.clone(),
    }
}
