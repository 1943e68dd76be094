//! Ties the jobs that `pre_start` has become to their service.
//!
//! Dependencies already order them. What is left is that an apply repeats a failed step, and that
//! steps go with their service. For rollbacks, see `rollback/jobs.rs`.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, Kind, ObjectKey, ReplicaState, Spec, is_scale_only, spec::Condition};
use smr_wire::ReleaseOutcome;

use crate::{DecryptedObject, Error, Planner, Replacement, stored::inputs::Skip};

/// Returns the objects that must complete before this one starts.
pub(crate) fn awaited_jobs(definition: &Definition) -> Vec<ObjectKey> {
    let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
    let awaited = spec.dependencies.iter().filter(|it| it.condition == Condition::Completed);
    awaited.map(|it| ObjectKey::new(Kind::Containers, &it.group, &it.name)).collect()
}

impl Planner<'_> {
    /// Returns the stored steps that a service waits for.
    pub fn stored_steps(&self, service: &Definition) -> Result<Vec<DecryptedObject>, Error> {
        let mut steps = Vec::new();
        for key in awaited_jobs(service).iter().collect::<BTreeSet<_>>() {
            steps.extend(
                self.stored_object(key)?
                    .filter(|it| it.definition.step_of() == Some(service.key())),
            );
        }
        Ok(steps)
    }

    /// Returns the state of a step's current generation, once its node has reported one.
    pub(crate) fn step_state(&self, step: &DecryptedObject) -> Result<Option<ReplicaState>, Error> {
        let key = step.key();
        let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
        let current =
            replicas.iter().find(|it| it.is_reported && it.status.generation == step.generation);
        Ok(current.map(|it| it.status.state))
    }

    /// Returns what starts again because a step has failed or was cancelled: the unfinished steps, and
    /// the service whose rollout they have paused. A source that applies by itself would repeat them
    /// without end, so unless `is_explicit`, only changes count.
    pub(crate) fn repeated_releases(
        &self,
        request: &[Replacement<'_>],
        is_explicit: bool,
    ) -> Result<BTreeSet<ObjectKey>, Error> {
        let is_changed = |it: &Replacement<'_>| {
            it.stored.is_none_or(|old| old != it.wanted && !is_scale_only(old, it.wanted))
        };
        let service_of = |it: &Replacement<'_>| {
            let own = || (!awaited_jobs(it.wanted).is_empty()).then(|| it.wanted.key());
            it.wanted.step_of().or_else(own).filter(|_| is_explicit || is_changed(it))
        };
        let wanted: BTreeMap<_, _> =
            request.iter().map(|it| (it.wanted.key(), it.wanted)).collect();
        let mut repeated = BTreeSet::new();
        for key in request.iter().filter_map(service_of).collect::<BTreeSet<_>>() {
            let Some(service) = self.stored_object(&key)? else { continue };
            let definition = wanted.get(&key).copied().unwrap_or(&service.definition);
            let (mut unfinished, mut has_ended) = (Vec::new(), false);

            // A migration that is written as a service is repeated only by an apply that has it.
            for job in awaited_jobs(definition).iter().filter(|job| wanted.contains_key(job)) {
                if let Some(stored) = self.stored_object(job)?
                    && self.step_state(&stored)? == Some(ReplicaState::Failed)
                {
                    repeated.insert(job.clone());
                }
            }

            for step in self.stored_steps(definition)? {
                let state = self.step_state(&step)?;
                let is_cancelled = step.inputs.skip == Some(Skip::Cancelled);
                has_ended |= is_cancelled || state == Some(ReplicaState::Failed);
                if is_cancelled
                    || (step.inputs.skip.is_none() && state != Some(ReplicaState::Completed))
                {
                    unfinished.push(step.key());
                }
            }
            if has_ended {
                repeated.extend(unfinished);
                repeated
                    .extend((self.outcome(&service)? != ReleaseOutcome::Completed).then_some(key));
            }
        }
        Ok(repeated)
    }

    fn service_of_step(&self, key: &ObjectKey) -> Option<ObjectKey> {
        self.stored_object(key).ok()??.definition.step_of()
    }

    /// Returns the orphans of a project that are no steps, and the steps that an `applied` service has dropped.
    pub(crate) fn separate_steps(
        &self,
        mut orphans: Vec<ObjectKey>,
        applied: &BTreeSet<ObjectKey>,
    ) -> (Vec<ObjectKey>, Vec<ObjectKey>) {
        let mut dropped = Vec::new();
        orphans.retain(|key| {
            let Some(service) = self.service_of_step(key) else { return true };
            dropped.extend(applied.contains(&service).then(|| key.clone()));
            false
        });
        (orphans, dropped)
    }

    /// Adds the steps of the Compose services among `keys`.
    pub fn with_steps(&self, mut keys: Vec<ObjectKey>) -> Result<Vec<ObjectKey>, Error> {
        let services: BTreeSet<_> =
            keys.iter().filter(|it| it.kind == Kind::Containers).cloned().collect();
        for group in services.iter().map(|it| &it.group).collect::<BTreeSet<_>>() {
            let listed = self.project(group)?.objects.into_iter();
            let others = listed.filter(|it| it.kind == Kind::Containers && !services.contains(it));
            keys.extend(
                others
                    .filter(|it| self.service_of_step(it).is_some_and(|it| services.contains(&it))),
            );
        }
        Ok(keys)
    }
}
