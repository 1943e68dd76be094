//! The release that a generation belongs to: its outcome, and what is recorded when it is replaced.

use smr_keyspace::{ROLLOUTS, SERVICE_ADDRESSES, VERDICTS, service_of};
use smr_model::{GenerationStatus, ObjectKey, Rollout, RolloutState, Spec, spec::EndpointMode};
use smr_placement::release::{
    self, Generation, Lineage, Rollback, RollbackCause, differs_only_in_count,
};
use smr_state::Revision;
use smr_wire::ReleaseOutcome;

use crate::{DecryptedObject, Error, Planner};

impl DecryptedObject {
    /// Returns the rollback that stored this generation, if one did.
    pub fn rollback(&self) -> Option<Rollback> {
        self.lineage.rollback.filter(|it| it.generation == self.generation)
    }

    /// Returns the object as nodes run it. The copy that a rollback stores is rendered at the time
    /// of its original, and replaces containers in the order of its `rollback` policy.
    pub fn into_runnable(mut self) -> Self {
        if self.inputs.skip.is_some() {
            self.definition
                .meta
                .annotations
                .insert(smr_model::annotations::SKIPPED.to_owned(), String::new());
        }
        let Some(rollback) = self.rollback() else { return self };
        self.updated = rollback.rendered_at;
        if let Spec::Containers(spec, _) = &mut self.definition.spec
            && let Some(policy) = &spec.rollback
            && rollback.cause == RollbackCause::Request
        {
            let update = spec.update.get_or_insert_default();
            update.order = policy.order.or(update.order);
        }
        self
    }

    /// Returns whether this generation only scales or restarts the replicas of `before`.
    pub fn continues(&self, before: &Self) -> bool {
        let (inputs, old) = (&self.inputs, &before.inputs);
        let is_restart = inputs.changed_at == inputs.restart
            && inputs.restart > before.generation
            && inputs.pins == old.pins
            && inputs.has_images_of(old);
        (is_restart || inputs.changed_at == old.changed_at)
            && self.home == before.home
            && differs_only_in_count(&before.definition, &self.definition)
    }
}

fn endpoint(object: &DecryptedObject) -> Option<EndpointMode> {
    let Spec::Containers(spec, _) = &object.definition.spec else { return None };
    spec.endpoint.or(spec.members_endpoint())
}

impl Planner<'_> {
    /// Returns the outcome that the current generation of an object has if it is replaced now.
    pub(crate) fn outcome(&self, object: &DecryptedObject) -> Result<ReleaseOutcome, Error> {
        // An unreadable verdict must not prevent the change that repairs it.
        match self.generation_status(object).ok().flatten() {
            Some(verdict) => Ok(release::outcome(&verdict)),
            None => self.unjudged_outcome(object),
        }
    }

    /// Infers the outcome of a service that has no verdict from its rollout and its replicas.
    fn unjudged_outcome(&self, object: &DecryptedObject) -> Result<ReleaseOutcome, Error> {
        let key = object.key();
        // An unreadable rollout must not prevent the change that repairs it.
        let rollout = self.stored_rollout(&key).ok().flatten().map(|(it, _)| it);
        let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
        let is_up = replicas.iter().map(|it| {
            it.is_reported && it.status.generation == object.generation && it.status.state.is_done()
        });
        let rollout = rollout.filter(|it| it.uid == object.uid);
        Ok(inferred_outcome(object.generation, rollout.as_ref(), &is_up.collect::<Vec<_>>()))
    }

    /// Summarizes the kept generations of an object, which are oldest first.
    pub fn summarize(&self, kept: &[DecryptedObject]) -> Result<Vec<Generation>, Error> {
        let summary = |(index, object): (usize, &DecryptedObject)| {
            let outcome = match kept.get(index + 1) {
                Some(next) if next.generation == object.generation + 1 => {
                    next.lineage.previous_outcome
                }
                Some(_) => None,
                None => Some(self.outcome(object)?),
            };
            let replicas = match &object.definition.spec {
                Spec::Containers(spec, _) => spec.replica_count(),
                _ => 0,
            };
            let continues = index > 0 && object.continues(&kept[index - 1]);
            let never_started = kept.get(index + 1).is_some_and(|next| {
                next.generation == object.generation + 1 && next.lineage.previous_never_started
            });
            Ok(Generation {
                number: object.generation,
                outcome,
                never_started,
                continues,
                replicas,
            })
        };
        kept.iter().enumerate().map(summary).collect()
    }

    /// Returns the lineage of `next`, the generation that replaces `before`.
    pub(crate) fn next_lineage(
        &self,
        before: &DecryptedObject,
        next: &DecryptedObject,
    ) -> Result<Lineage, Error> {
        let continues = next.continues(before);
        let outcome = match (self.outcome(before)?, next.rollback()) {
            (outcome, Some(_)) if outcome != ReleaseOutcome::Failed && !continues => {
                ReleaseOutcome::RolledBack
            }
            (outcome, _) => outcome,
        };
        let is_still_rolled_back = next.inputs.pins == before.inputs.pins
            && differs_only_in_count(&before.definition, &next.definition);
        let verdict = self.generation_status(before).ok().flatten();
        let never_started = match verdict {
            Some(verdict) => verdict.last_started < verdict.generation,
            // The leader stores no verdict while a new service only waits, as for a step that has failed.
            None => outcome == ReleaseOutcome::Superseded,
        };
        let mut lineage = Lineage {
            previous_outcome: Some(outcome),
            previous_never_started: never_started,
            last_completed: before.lineage.last_completed,
            rollback: next.rollback().or(before.lineage.rollback.filter(|_| is_still_rolled_back)),
            ..Lineage::default()
        };
        if !continues && outcome == ReleaseOutcome::Completed {
            lineage.last_completed = Some(before.generation);
        }
        if endpoint(before) != endpoint(next) {
            let addresses = service_of(&before.key()).map(|it| SERVICE_ADDRESSES.key(it));
            let has_vip = addresses.map_or(Ok(false), |it| self.has_row(&it))?;
            lineage.previous_endpoint =
                Some(if has_vip { EndpointMode::Vip } else { EndpointMode::Dns });
        }
        if !continues {
            lineage.previous_versions = self.stored_references(before)?;
        }
        Ok(lineage)
    }

    /// Returns a service's rollout with the revision of its row.
    pub fn stored_rollout(&self, key: &ObjectKey) -> Result<Option<(Rollout, Revision)>, Error> {
        service_of(key).map_or(Ok(None), |service| self.row_with_revision(&ROLLOUTS.key(service)))
    }

    /// Returns the status of a service's current generation, unless the leader has stored nothing about that service.
    pub fn generation_status(
        &self,
        object: &DecryptedObject,
    ) -> Result<Option<GenerationStatus>, Error> {
        let key = object.key();
        let stored = self.row(&VERDICTS.key((&key.group, &key.name)))?;
        Ok(stored
            .map(|stored| GenerationStatus::implied(Some(&stored), &object.uid, object.generation)))
    }
}

/// Returns the outcome that `generation` has if it is replaced now. `is_up` says for each replica
/// whether it is ready, finished or stopped at that generation.
fn inferred_outcome(generation: u64, rollout: Option<&Rollout>, is_up: &[bool]) -> ReleaseOutcome {
    use {ReleaseOutcome as O, RolloutState as S};
    let any_is_up = is_up.is_empty() || is_up.contains(&true);
    match rollout {
        Some(it) if it.restored == Some(generation) && it.state != S::Paused => O::Completed,
        Some(it) if it.to == generation => match it.state {
            S::RollingBack | S::RolledBack => O::Failed,
            S::Paused if !it.failed.is_empty() => O::Failed,
            // With `onFailure: continue`, a rollout completes even if no replica works.
            S::Completed if !it.failed.is_empty() && !any_is_up => O::Failed,
            S::Completed => O::Completed,
            // Only the monitor time was left.
            _ if !is_up.contains(&false) => O::Completed,
            _ => O::Superseded,
        },
        // A first generation has no rollout. If it is down, it may still have worked for months.
        _ if any_is_up => O::Completed,
        _ => O::Superseded,
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn the_outcome_follows_the_rollout_and_otherwise_the_replicas() {
        use {ReleaseOutcome as O, RolloutState as S};
        let record = |state: S, failed: &[u32]| {
            let at = Timestamp::UNIX_EPOCH;
            let record = serde_json::json!({
                "uid": "u", "from": 1, "to": 2, "state": state, "failed": failed, "started": at, "since": at,
            });
            serde_json::from_value::<Rollout>(record).unwrap()
        };
        for (state, failed, is_up, expected) in [
            (S::Completed, &[][..], &[false][..], O::Completed),
            (S::Completed, &[1], &[false, true], O::Completed),
            (S::Completed, &[1], &[false], O::Failed),
            (S::Paused, &[1], &[false, true], O::Failed),
            (S::Paused, &[], &[false, true], O::Superseded),
            (S::Updating, &[], &[true, true], O::Completed),
            (S::RollingBack, &[1], &[true], O::Failed),
        ] {
            assert_eq!(
                inferred_outcome(2, Some(&record(state, failed)), is_up),
                expected,
                "{state:?}"
            );
        }
        let restored = Rollout { restored: Some(3), ..record(S::RollingBack, &[1]) };
        assert_eq!(inferred_outcome(3, Some(&restored), &[false]), O::Completed);
        assert_eq!(inferred_outcome(1, None, &[false, true]), O::Completed);
        assert_eq!(inferred_outcome(1, None, &[false]), O::Superseded);
    }
}
