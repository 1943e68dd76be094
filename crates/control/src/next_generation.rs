//! New generations from an existing definition: rolling restarts and rollbacks.

use smr_model::{Definition, Kind, ObjectKey, ReplicaKey, Rollout, RolloutState};
use smr_state::{KeyValue, RangeQuery, Revision};
use smr_wire::{ApplyAction, RestartResponse, RolloutResponse};

use crate::{
    Actor, Control, DecryptedObject, Error,
    control::now,
    documents::Documents,
    images::ResolvePolicy,
    ingress::Replacement,
    keyspace,
    propose::{HomePolicy, MAX_ATTEMPTS},
    pushed_images::resolve_pushed,
    runs::is_kept,
};

impl Control {
    /// Returns whether every node supports restart-only generations.
    pub(crate) fn all_support_rolling_restarts(&self) -> Result<bool, Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Able {
            #[serde(default)]
            rolls_restarts: bool,
        }
        let nodes = self.scan(RangeQuery::prefix(keyspace::NODES))?;
        let is_supported =
            |kv: &KeyValue| serde_json::from_slice(&kv.value).map(|it: Able| it.rolls_restarts);
        Ok(nodes.kvs.iter().all(|kv| is_supported(kv).unwrap_or(false)))
    }

    /// Starts a generation that restarts the replicas of an object.
    pub(crate) async fn restart_object(
        &self,
        key: &ObjectKey,
        replicas: &[ReplicaKey],
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let pushed = self.pushed_images()?;
        let restart = |stored: &DecryptedObject| {
            let generation = stored.generation + 1;
            let mut inputs = stored.inputs.restarted(generation);
            // Another image would need another container.
            if !is_kept(stored) {
                let mut resolved = resolve_pushed(&stored.definition, &pushed);
                self.allow_emulation(&stored.definition, Some(&stored.inputs), &mut resolved)?;
                inputs.learn(&resolved);
            }
            Ok(DecryptedObject { generation, inputs, ..stored.clone() })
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
        &self,
        seen: &DecryptedObject,
        definition: Definition,
        actor: &Actor,
    ) -> Result<u64, Error> {
        let (key, definitions) = (seen.key(), [definition]);
        Documents::check(&definitions)?;
        self.check_new_fields(&definitions)?;
        let [definition] = definitions;
        let replace = |stored: &DecryptedObject| {
            if stored.revision != seen.revision {
                return Err(Error::Contended { key: key.to_string() });
            }
            let generation = stored.generation + 1;
            let inputs =
                stored.inputs.next(generation, (&stored.definition, &definition), None, None);
            Ok(DecryptedObject {
                definition: definition.clone(),
                generation,
                inputs,
                ..stored.clone()
            })
        };
        Ok(self.next_generation(&key, "changed", "changed", actor, replace).await?.1)
    }

    /// Resolves an object's image tags again and starts a rollout if they differ from the running
    /// images.
    pub async fn restart_with_new_images(
        &self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        self.strict_barrier().await?;
        let key = ObjectKey::new(Kind::Containers, group, name);
        let stored = self.require_object(&key).await?;
        let owner = stored.definition.meta.owner.clone();
        let definitions = vec![stored.definition];
        let (digests, warnings) =
            self.resolve_digests(&definitions, owner.as_ref(), ResolvePolicy::Forced).await?;
        let replicas = self.replicas_of(&key, &definitions[0].spec)?;
        let done = self
            .propose(definitions, owner.as_ref(), false, HomePolicy::Kept, actor, digests)
            .await?;
        let changed = done.results.first().filter(|it| it.action != ApplyAction::Unchanged);
        let generation = changed.map(|result| result.generation);
        let replicas = match generation {
            Some(_) => replicas.iter().map(ReplicaKey::generated_name).collect(),
            None => Vec::new(),
        };
        Ok(RestartResponse { revision: done.revision, replicas, generation, warnings })
    }

    /// Rolls back to generation `to`, by default the previous one. Its definition and lookup
    /// versions become the next generation.
    pub(crate) async fn undo(
        &self,
        key: &ObjectKey,
        to: Option<u64>,
        actor: &Actor,
    ) -> Result<RolloutResponse, Error> {
        let roll_back = |stored: &DecryptedObject| {
            let kept = self.generations(key)?;
            let target = match to {
                Some(to) => kept.iter().find(|target| target.generation == to),
                None => kept.iter().rev().find(|target| target.generation < stored.generation),
            };
            let Some(target) = target else {
                let kept = kept.iter().map(|target| target.generation).collect();
                let generation = to.unwrap_or(0);
                return Err(Error::NoGeneration { key: key.clone(), generation, kept });
            };
            let generation = stored.generation + 1;
            let inputs = stored.inputs.rolled_back_to(
                generation,
                &target.inputs,
                self.versions_kept(target)?,
            );
            let is_same = target.definition == stored.definition && inputs.changed_at != generation;
            if is_same || target.generation == stored.generation {
                let generation = target.generation;
                return Err(Error::SameDefinition { key: key.clone(), generation });
            }
            self.check_overlay_network(&target.definition)?;
            let mut definition = target.definition.clone();
            definition.meta.owner.clone_from(&stored.definition.meta.owner);
            Ok(DecryptedObject { definition, generation, inputs, ..stored.clone() })
        };
        let (revision, generation) =
            self.next_generation(key, "changed", "changed", actor, roll_back).await?;
        let stored = self.stored_rollout(key)?.map(|(rollout, _)| rollout);
        // A new definition clears a pause caused by failures, but not one requested by a user.
        let is_user_paused =
            |rollout: &Rollout| rollout.state == RolloutState::Paused && rollout.failed.is_empty();
        Ok(RolloutResponse { revision, generation, rollout: stored.filter(is_user_paused) })
    }

    /// Returns a generation's lookup versions that are still in the history and differ from the
    /// stored objects.
    fn versions_kept(
        &self,
        object: &DecryptedObject,
    ) -> Result<crate::generation_inputs::Versions, Error> {
        let mut kept = crate::generation_inputs::Versions::new();
        for (path, version) in self.versions_at(object)? {
            let Some(key) = keyspace::parse_object(&path) else { continue };
            let Some(previous) = self.version(&key, version)? else { continue };
            let current = self.inner.store.get(&path)?.map(|kv| self.decode(&kv)).transpose()?;
            if current.is_none_or(|current| current.definition.spec != previous.definition.spec) {
                kept.insert(path, version);
            }
        }
        Ok(kept)
    }

    /// Writes the next generation of an object, computed from the current one by `next`.
    async fn next_generation(
        &self,
        key: &ObjectKey,
        event: &str,
        verb: &str,
        actor: &Actor,
        next: impl Fn(&DecryptedObject) -> Result<DecryptedObject, Error>,
    ) -> Result<(Revision, u64), Error> {
        for _ in 0..MAX_ATTEMPTS {
            self.strict_barrier().await?;
            let kv = self.inner.store.get(&keyspace::object(key))?;
            let kv = kv.ok_or_else(|| Error::NoObject { key: key.clone() })?;
            let stored = self.decode(&kv)?;
            let next = next(&stored)?;
            // Another object may have taken a route of the generation that is restored.
            let change = Replacement { wanted: &next.definition, stored: Some(&stored.definition) };
            let admission = self.admit_ingress(&[change]).await?;
            let next = DecryptedObject { updated: now(), updated_by: actor.name.clone(), ..next };
            let event = self.event(event, key.clone(), verb, actor);
            let mut steps = vec![self.write_step(&next, Some(&kv), Some(event))?];
            admission.guard(&mut steps);
            let committed = self.commit(steps, None).await?;
            if let Some(revision) = committed.revision {
                return Ok((revision, next.generation));
            }
        }
        Err(Error::Contended { key: key.to_string() })
    }
}
