//! The one rollback, which the leader, `rollout undo`, `smrctl rollback` and Swarm clients share.
//!
//! It stores a copy of a kept generation as the next one, with the images and the versions of
//! secrets that the original had, and resolves nothing again. The stored object is then what runs,
//! so no reader needs to know that there was a rollback.

mod copy;
mod jobs;
mod targets;

use smr_keyspace::{OBJECTS, ROLLOUTS};
use smr_model::{Kind, ObjectKey, Rollout, RolloutState, Spec};
use smr_placement::release::{RollbackCause, is_rollback_unstored};
use smr_state::Revision;
use smr_wire::{RollbackRequest, RollbackResponse, RollbackResult, RolloutResponse, Warning};

use self::targets::{Selection, Target};
use crate::{
    Actor, ApplyRequest, Control, Error,
    ingress::Replacement,
    steps::{Step, merge_linked},
};

impl Control {
    /// Returns objects and projects to their last good release, or one object to a given generation.
    pub async fn roll_back(
        &self,
        request: &RollbackRequest,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        let select = || self.select_requested(request);
        self.restore(&select, RollbackCause::Request, request.dry_run, actor).await
    }

    /// Returns an object to a generation, including its replica count. Fails with
    /// [`Error::Contended`] if the object has changed since `revision`.
    pub async fn roll_back_exactly(
        &self,
        key: &ObjectKey,
        generation: u64,
        revision: Revision,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        let select = || {
            let target = Target::new(key, self.generations(key)?, generation, false)?;
            Selection::from(target).unchanged_since(Some(revision))
        };
        self.restore(&select, RollbackCause::Request, false, actor).await
    }

    /// Returns to generation `to`, by default the previous one that did not fail.
    pub(crate) async fn undo(
        &self,
        key: &ObjectKey,
        to: Option<u64>,
        actor: &Actor,
    ) -> Result<RolloutResponse, Error> {
        let select = || self.select_undo(key, to);
        let RollbackResponse { revision, results, warnings } =
            self.restore(&select, RollbackCause::Undo, false, actor).await?;
        let generation = match results.first() {
            Some(result) => result.generation,
            None => self.require_object(key).await?.generation,
        };
        // A new definition clears a pause caused by failures, but not one requested by a user.
        let is_user_paused =
            |it: &Rollout| it.stopped_as() == Some(smr_model::ReleaseState::Paused);
        let rollout = self.stored_rollout(key)?.map(|(it, _)| it).filter(is_user_paused);
        Ok(RolloutResponse { revision, generation, rollout, warnings })
    }

    /// Stores the generation that a failed rollout returns to.
    pub async fn store_automatic_rollback(&self, key: &ObjectKey) -> Result<(), Error> {
        let select = || {
            let (kept, rollout) = (self.generations(key)?, self.stored_rollout(key)?);
            let is_due = |(it, _): &(Rollout, Revision)| {
                let is_stored =
                    kept.last().is_some_and(|last| last.uid == it.uid && last.generation == it.to);
                is_stored && is_rollback_unstored(it)
            };
            let Some((rollout, seen)) = rollout.filter(is_due) else {
                return Ok(Selection::default());
            };
            // A rollback that has already ended is from an older version. An upgrade must not
            // change the number of its containers.
            let keeps_count = rollout.state == RolloutState::RolledBack || self.is_scaled(&kept)?;
            let target = Target::new(key, kept, rollout.from, keeps_count)?;
            Ok(Target { rollout: Some((rollout, seen)), ..target }.into())
        };
        self.restore(&select, RollbackCause::Failure, false, &Actor::node(self.node_name()))
            .await?;
        Ok(())
    }

    /// Stores a copy of each target that `select` returns, in one transaction.
    async fn restore(
        &self,
        select: &(dyn Fn() -> Result<Selection, Error> + Sync),
        cause: RollbackCause,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        self.update("rollback", async |tx| {
            let Selection { targets, mut notes } = self.skip_jobs(select()?, cause)?;
            for target in
                targets.iter().filter(|it| it.skip.is_none() && cause != RollbackCause::Failure)
            {
                self.check_restorable_images(&target.original, &target.current).await?;
            }
            let copies = targets.iter().map(|target| self.copy(target, cause, actor));
            let copies = copies.collect::<Result<Vec<_>, _>>()?;
            // Another object may have taken a route of a generation that is restored.
            let replacements = targets.iter().zip(&copies).map(|(target, copy)| Replacement {
                wanted: &copy.object.definition,
                stored: Some(&target.current.definition),
            });
            let replacements: Vec<_> = replacements.collect();
            if cause != RollbackCause::Failure {
                crate::socket_roles::check_socket_roles(&replacements, actor)?;
            }
            let admission = self.admit_ingress(&replacements)?;
            let (mut steps, mut results) = (Vec::new(), Vec::new());
            for (target, copy) in targets.iter().zip(copies) {
                for network in copy.removed_networks {
                    let owner = network.meta.owner.clone();
                    let request = ApplyRequest { owner, dry_run, ..ApplyRequest::new(vec![network]) };
                    self.propose(request, Default::default(), actor).await?;
                }
                self.check_overlay_network(&copy.object.definition)?;
                steps.push(self.restore_step(target, &copy.object, actor)?);
                let (key, restores) = (copy.object.key(), target.original.generation);
                let generation = copy.object.generation;
                notes.extend(copy.guarded.iter().map(|route| {
                    format!("route `{route}` keeps its guard, which generation {restores} lacks; only an apply removes it")
                }));
                results.push(RollbackResult { key, restores, generation, changes: copy.changes });
            }
            let Some(mut steps) = merge_linked(steps) else {
                let problem = format!("{} objects do not fit in one transaction", results.len());
                let hint = "roll them back in several parts".to_owned();
                return Err(Error::Rollback { problem, hint });
            };
            admission.guard(&mut steps);
            let written = tx.commit_steps(if dry_run { Vec::new() } else { steps }).await?;
            let notes = notes.into_iter().map(|message| Warning { message });
            let warnings = notes.chain(admission.warnings).collect();
            Ok(RollbackResponse {
                revision: written.unwrap_or(tx.start_revision()),
                results,
                warnings,
            })
        })
        .await
    }

    fn restore_step(
        &self,
        target: &Target,
        copy: &crate::DecryptedObject,
        actor: &Actor,
    ) -> Result<Step, Error> {
        let key = copy.key();
        let kv = self.raw_row(&OBJECTS.key(&key))?;
        let stored = kv.as_ref().map(|kv| self.decode(kv)).transpose()?;
        if stored.is_none_or(|it| it.uid != copy.uid || it.generation + 1 != copy.generation) {
            return Err(Error::Contended { key: key.to_string() });
        }
        let verb = format!("rolled back to generation {}", target.original.generation);
        let event = self.event("changed", key.clone(), &verb, actor);
        let mut step = self.write_step(copy, kv.as_ref(), Some(event))?;
        let mut resolved = copy.definition.clone();
        if let Spec::Containers(spec, _) = &mut resolved.spec {
            spec.endpoint = spec.endpoint.or(target.endpoint);
        }
        self.decide_endpoint(&resolved, false, false, &mut step)?;
        // A shared link merges the steps. After a partial commit, a retry would take the objects
        // that were written back by another release.
        step.links.insert(ObjectKey::new(Kind::Containers, "", ""));
        if let Some((rollout, seen)) = &target.rollout {
            let path = ROLLOUTS.key((&key.group, &key.name));
            let rollout = Rollout { restored: Some(copy.generation), ..rollout.clone() };
            step.compares.push(path.unchanged(*seen));
            step.add([path.put(&rollout)]);
        }
        Ok(step)
    }
}
