//! Carries out the rollbacks that the leader, `rollout undo`, `smrctl rollback` and Swarm clients ask for.

use smr_keyspace::OBJECTS;
use smr_model::{Definition, Kind, ObjectKey, Owner, Rollout};
use smr_placement::release::differs_only_in_count;
use smr_planning::{Actor, ApplyRequest, RollbackPlan, RollbackScope};
use smr_state::Revision;
use smr_wire::{RollbackRequest, RollbackResponse, RolloutResponse};

use crate::{Error, ReleasesHandle};

impl ReleasesHandle<'_> {
    /// Returns the generation that was rolled back, if applying `definition` would release it
    /// again. Sources that apply by themselves would otherwise do so after every rollback.
    pub async fn rolled_back_generation(
        self,
        definition: &Definition,
        owner: Option<&Owner>,
    ) -> Result<Option<u64>, Error> {
        let key = definition.key();
        let kv = self.control.raw_row(&OBJECTS.key(&key))?;
        let Some(kv) = kv.filter(|_| key.kind == Kind::Containers) else { return Ok(None) };
        let stored = self.control.decode(&kv)?;
        let Some(rollback) = stored.lineage.rollback else { return Ok(None) };
        let Some(left) = self.control.objects().object_at(&key, rollback.generation - 1).await?
        else {
            return Ok(None);
        };
        let mut definition = definition.clone();
        definition.meta.owner = owner.cloned();
        let wanted = self.control.planner().normalized(&definition, owner)?;
        let is_change =
            !stored.inputs.pins.is_empty() || !differs_only_in_count(&stored.definition, &wanted);
        let is_left = differs_only_in_count(&left.definition, &wanted);
        Ok((is_change && is_left).then_some(left.generation))
    }

    /// Returns objects and projects to their last good release, or one object to a given generation.
    pub async fn roll_back(
        self,
        request: &RollbackRequest,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        crate::events::audit::note_preview(request.dry_run);
        self.restore(RollbackScope::Requested(request), request.dry_run, actor).await
    }

    /// Returns an object to a generation, including its replica count. Fails with
    /// [`Error::Contended`] if the object has changed since `revision`.
    pub async fn roll_back_exactly(
        self,
        key: &ObjectKey,
        generation: u64,
        revision: Revision,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        self.restore(RollbackScope::Exactly { key, generation, revision }, false, actor).await
    }

    /// Returns to generation `to`, by default the previous one that did not fail.
    pub(crate) async fn undo(
        self,
        key: &ObjectKey,
        to: Option<u64>,
        actor: &Actor,
    ) -> Result<RolloutResponse, Error> {
        let RollbackResponse { revision, results, warnings, .. } =
            self.restore(RollbackScope::Undo { key, to }, false, actor).await?;
        let generation = match results.first() {
            Some(result) => result.generation,
            None => self.require_object(key).await?.generation,
        };
        // A new definition clears a pause caused by failures, but not one requested by a user.
        let is_user_paused =
            |it: &Rollout| it.stopped_as() == Some(smr_model::ReleaseState::Paused);
        let rollout =
            self.control.planner().stored_rollout(key)?.map(|(it, _)| it).filter(is_user_paused);
        Ok(RolloutResponse { revision, generation, rollout, warnings })
    }

    /// Stores the generation that a failed rollout returns to.
    pub async fn store_automatic_rollback(self, key: &ObjectKey) -> Result<(), Error> {
        self.restore(RollbackScope::Failed(key), false, &Actor::node(self.control.node_name()))
            .await?;
        Ok(())
    }

    /// Stores a copy of each generation that is returned to, in one transaction.
    async fn restore(
        self,
        scope: RollbackScope<'_>,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<RollbackResponse, Error> {
        self.control
            .update("rollback", async |tx| {
                let selection = self.control.planner().select_rollback(scope)?;
                for (original, current) in selection.needed_images() {
                    self.control.images().check_restorable_images(original, current).await?;
                }

                let rollback = self.control.planner().prepare_rollback(selection, actor)?;
                for network in rollback.removed_networks() {
                    let owner = network.meta.owner.clone();
                    let request =
                        ApplyRequest { owner, dry_run, ..ApplyRequest::new(vec![network]) };
                    self.control.objects().propose(request, Default::default(), actor).await?;
                }

                let RollbackPlan { parts, results, releases, services, losses, mut warnings } =
                    self.control.planner().plan_rollback(rollback, actor)?;
                warnings.extend(self.control.projects().variables_after(&results));
                crate::events::audit::note_parts(&parts);
                let written = tx.commit_parts(if dry_run { Vec::new() } else { parts }).await?;
                Ok(RollbackResponse {
                    revision: written.unwrap_or(tx.start_revision()),
                    results,
                    releases,
                    services,
                    losses,
                    warnings,
                })
            })
            .await
    }
}
