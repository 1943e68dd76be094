//! New generations from an existing definition: rolling restarts, also with newer images, and changes in place.

use smr_keyspace::OBJECTS;
use smr_model::{Definition, Kind, ObjectKey, ReplicaKey};
use smr_placement::release::RollbackCause;
use smr_planning::{Actor, Answers, ApplyRequest, DecryptedObject, Precondition};
use smr_state::Revision;
use smr_wire::{ApplyAction, RestartResponse};

use crate::{Error, ReleasesHandle, images::resolve::ResolvePolicy, objects::documents::Documents};

impl ReleasesHandle<'_> {
    /// Starts a generation that restarts the replicas of an object.
    pub(crate) async fn restart_object(
        self,
        key: &ObjectKey,
        replicas: &[ReplicaKey],
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let resolved = self.control.images().resolve_for_restart(key).await?;
        let restart = |stored: &DecryptedObject| {
            let generation = stored.generation + 1;
            // A restart restarts what runs, except that it ends the versions that `rollout undo`
            // restored.
            let is_rolled_back =
                stored.lineage.rollback.is_some_and(|it| it.cause != RollbackCause::Undo);
            let is_removed = |path: &str| {
                OBJECTS
                    .parse(path)
                    .is_none_or(|key| matches!(self.control.has_row(&OBJECTS.key(key)), Ok(false)))
            };
            let mut inputs =
                stored.inputs.restarted(generation, |path| is_rolled_back || is_removed(path));
            // Another image would need another container.
            if !stored.is_kept() {
                inputs.learn(&resolved);
            }

            let mut next = stored.clone();
            (next.generation, next.inputs) = (generation, inputs);
            Ok(next)
        };
        let (revision, generation) =
            self.next_generation(key, "restart", "restart requested", actor, restart).await?;
        let replicas = replicas.iter().map(ReplicaKey::generated_name).collect();
        let generation = Some(generation);
        Ok(RestartResponse { revision, replicas, generation, warnings: Vec::new() })
    }

    /// Replaces the definition of `seen` and returns the new generation. Unlike an apply, it keeps
    /// the image digests, and fails with [`Error::Contended`] if the object has changed meanwhile.
    pub async fn replace_definition(
        self,
        seen: &DecryptedObject,
        definition: Definition,
        actor: &Actor,
    ) -> Result<u64, Error> {
        let (key, definitions) = (seen.key(), [definition]);
        Documents::check(&definitions)?;
        self.control.planner().check_new_fields(&definitions)?;
        let [definition] = definitions;
        let replace = |stored: &DecryptedObject| {
            if stored.revision != seen.revision {
                return Err(Error::Contended { key: key.to_string() });
            }
            Ok(self.control.planner().edited(stored, &definition)?)
        };
        Ok(self.next_generation(&key, "changed", "changed", actor, replace).await?.1)
    }

    /// Resolves an object's image tags again and starts a rollout if they differ from the running
    /// images.
    pub async fn restart_with_new_images(
        self,
        group: &str,
        name: &str,
        ignores_pull_failures: bool,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let key = ObjectKey::new(Kind::Containers, group, name);
        self.control
            .update(&key.to_string(), async |tx| {
                match self.try_new_images(&key, ignores_pull_failures, actor).await {
                    Err(Error::Contended { .. }) => Err(tx.retry()),
                    result => result,
                }
            })
            .await
    }

    /// One attempt of [`restart_with_new_images`](Self::restart_with_new_images). A registry can take
    /// seconds, and the definitions that were read before must not undo an apply of that time.
    async fn try_new_images(
        self,
        key: &ObjectKey,
        ignores_pull_failures: bool,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let stored = self.require_object(key).await?;
        let owner = stored.definition.meta.owner.clone();
        let steps = self.control.planner().stored_steps(&stored.definition)?;
        let (preconditions, definitions): (Vec<_>, Vec<_>) = [stored]
            .into_iter()
            .chain(steps)
            .map(|it| (Precondition::Revision(it.key(), it.revision), it.definition))
            .unzip();
        let (digests, warnings) = self
            .control
            .images()
            .resolve_digests(
                &definitions,
                owner.as_ref(),
                ResolvePolicy::Forced,
                &[],
                ignores_pull_failures,
            )
            .await?;
        let replicas = self.control.replicas().replicas_of(key, &definitions[0].spec)?;
        let request = ApplyRequest { owner, preconditions, ..ApplyRequest::new(definitions) };
        let done = self
            .control
            .objects()
            .propose(request, Answers { digests, neighbours: None }, actor)
            .await?;
        let changed = done.results.first().filter(|it| it.action != ApplyAction::Unchanged);
        let generation = changed.map(|result| result.generation);
        let replicas = match generation {
            Some(_) => replicas.iter().map(ReplicaKey::generated_name).collect(),
            None => Vec::new(),
        };
        Ok(RestartResponse { revision: done.revision, replicas, generation, warnings })
    }

    /// Writes the next generation of an object, computed from the current one by `next`.
    async fn next_generation(
        self,
        key: &ObjectKey,
        event: &str,
        verb: &str,
        actor: &Actor,
        next: impl Fn(&DecryptedObject) -> Result<DecryptedObject, Error>,
    ) -> Result<(Revision, u64), Error> {
        self.control
            .update(&key.to_string(), async |tx| {
                let kv = self.control.raw_row(&OBJECTS.key(key))?;
                let kv = kv.ok_or_else(|| Error::NoObject { key: key.clone() })?;
                let stored = self.control.decode(&kv)?;
                let next = next(&stored)?;
                let generation = next.generation;

                let event = self.control.planner().event(event, key.clone(), verb, actor);
                let parts = self.control.planner().plan_generation(&kv, next, event, actor)?;
                Ok((tx.commit_parts(parts).await?.unwrap_or_default(), generation))
            })
            .await
    }
}
