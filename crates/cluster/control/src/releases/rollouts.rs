//! Rollout status and user actions on rollouts. The leader advances them.

use std::collections::BTreeMap;

use smr_keyspace::ROLLOUTS;
use smr_model::{Kind, ObjectKey, Rollout, RolloutState, ServiceKey};
use smr_planning::{Actor, DecryptedObject, ReplicaView};
use smr_state::Revision;
use smr_wire::{RolloutAction, RolloutReplica, RolloutResponse, RolloutView};

use crate::{Error, ReleasesHandle, now};

/// All rollouts with their modification revisions, by group and name.
pub type Rollouts = BTreeMap<ServiceKey, (Rollout, Revision)>;

impl ReleasesHandle<'_> {
    /// Returns all rollouts and the read revision, from the local copy. Unreadable ones are logged
    /// and skipped.
    pub async fn rollouts(self) -> Result<(Revision, Rollouts), Error> {
        let found = self.control.scan(ROLLOUTS.query())?;
        let rows = ROLLOUTS.readable(&found.kvs).map(|(key, it, seen)| (key, (it, seen)));
        Ok((found.revision, rows.collect()))
    }

    /// Returns the rollout status and history of a `containers` object.
    pub async fn rollout(self, group: &str, name: &str) -> Result<RolloutView, Error> {
        self.control.barrier().await?;
        let key = ObjectKey::new(Kind::Containers, group, name);
        let revision = self.control.revision();
        let object = self.require_object(&key).await?;
        let (_, replicas) = self.control.replicas().replica_views(Some(group), Some(name))?;
        let replica = |view: ReplicaView| RolloutReplica {
            name: view.status.key.generated_name(),
            index: view.status.key.index,
            wanted: view.wanted_generation(),
            generation: if view.is_reported { view.status.generation } else { 0 },
            state: view.status.state,
            ready: view.status.ready,
            node: view.status.node,
        };
        Ok(RolloutView {
            revision,
            stale: self.control.is_stale(),
            generation: object.generation,
            rollout: self.control.planner().stored_rollout(&key)?.map(|(rollout, _)| rollout),
            verdict: Some(self.current_verdict(&object)?),
            replicas: replicas.into_iter().map(replica).collect(),
            history: self.control.objects().history_entries(&key)?,
            key,
        })
    }

    /// Pauses, resumes, promotes or undoes a rollout. For [`RolloutAction::Undo`], `to` is the
    /// target generation, by default the previous one.
    pub async fn change_rollout(
        self,
        group: &str,
        name: &str,
        action: RolloutAction,
        to: Option<u64>,
        actor: &Actor,
    ) -> Result<RolloutResponse, Error> {
        let key = ObjectKey::new(Kind::Containers, group, name);
        if action == RolloutAction::Undo {
            return self.undo(&key, to, actor).await;
        }
        self.control
            .update(&key.to_string(), async |tx| {
                let object = self.require_object(&key).await?;
                let path = ROLLOUTS.key((group, name));
                let mut rollout =
                    tx.get(&path)?.ok_or_else(|| Error::NoRollout { key: key.clone() })?;
                if apply_action(&mut rollout, &key, action, &actor.name)? {
                    rollout.since = now();

                    let verb = match action {
                        RolloutAction::Pause => "paused",
                        RolloutAction::Resume | RolloutAction::Force => "resumed",
                        _ => "promoted",
                    };
                    tx.put(&path, &rollout);
                    tx.event(self.control.event(
                        &format!("rollout_{verb}"),
                        key.clone(),
                        verb,
                        actor,
                    ));
                }
                let (revision, generation) = (tx.commit().await?, object.generation);
                Ok(RolloutResponse {
                    revision,
                    generation,
                    rollout: Some(rollout),
                    warnings: Vec::new(),
                })
            })
            .await
    }

    pub(crate) async fn require_object(self, key: &ObjectKey) -> Result<DecryptedObject, Error> {
        self.control.object(key).await?.ok_or_else(|| Error::NoObject { key: key.clone() })
    }
}

/// Applies `action` to the rollout and returns whether it changed.
fn apply_action(
    rollout: &mut Rollout,
    key: &ObjectKey,
    action: RolloutAction,
    user: &str,
) -> Result<bool, Error> {
    use RolloutState as S;
    let (action, changed) = match (action, rollout.state) {
        (RolloutAction::Force, _) => {
            let is_resumed = apply_action(rollout, key, RolloutAction::Resume, user)?;
            return Ok(!std::mem::replace(&mut rollout.forced, true) || is_resumed);
        }
        (RolloutAction::Pause, S::Paused)
        | (RolloutAction::Resume, S::Updating | S::RollingBack) => return Ok(false),
        (RolloutAction::Pause, S::Updating | S::Canary) => {
            rollout.state = S::Paused;
            rollout.message = format!("paused by {user}");
            ("pause", true)
        }
        // The failed definition is no longer stored, so only the rollback can continue.
        (RolloutAction::Resume | RolloutAction::Promote, S::Paused)
            if rollout.restored.is_some() =>
        {
            rollout.state = S::RollingBack;
            rollout.changed.clear();
            rollout.message = format!("resumed by {user}");
            ("resume", true)
        }
        (RolloutAction::Resume, S::Paused) => {
            rollout.state = S::Updating;
            // Resuming acknowledges the failures so far.
            rollout.failed.clear();
            rollout.message = format!("resumed by {user}");
            ("resume", true)
        }
        (RolloutAction::Promote, S::Canary | S::Updating | S::Paused) => {
            if rollout.promoted && rollout.state == S::Updating {
                return Ok(false);
            }
            rollout.promoted = true;
            rollout.state = S::Updating;
            rollout.failed.clear();
            rollout.message = format!("promoted by {user}");
            ("promote", true)
        }
        (RolloutAction::Pause, _) => ("pause", false),
        (RolloutAction::Promote, _) => ("be promoted", false),
        (RolloutAction::Resume | RolloutAction::Undo, _) => ("resume", false),
    };
    if changed {
        return Ok(true);
    }
    Err(Error::RolloutState { key: key.clone(), state: rollout.state, action })
}
