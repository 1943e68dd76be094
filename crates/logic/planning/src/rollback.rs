//! The one rollback, which the leader, `rollout undo`, `smrctl rollback` and Swarm clients share.
//!
//! It stores a copy of a kept generation as the next one, with the images and the versions of
//! secrets that the original had, and resolves nothing again. The stored object is then what runs,
//! so no reader needs to know that there was a rollback.

pub(crate) mod copy;
pub(crate) mod jobs;
mod last_apply;
mod releases;
pub(crate) mod targets;

use std::collections::BTreeMap;

use smr_keyspace::{OBJECTS, ROLLOUTS};
use smr_model::{Definition, Kind, ObjectKey, Rollout, RolloutState, Spec};
use smr_placement::release::{RollbackCause, is_rollback_unstored};
use smr_state::Revision;
use smr_wire::{AppliedRelease, ChangedService, RollbackRequest, RollbackResult, Warning};

use crate::{
    Actor, DecryptedObject, Error, Planner, Replacement, TxnPart,
    checks::ingress::Admission,
    rollback::{
        copy::Copy,
        targets::{Selection, Target},
    },
    txn_part::merge_linked,
};

/// What a rollback is asked to return.
#[derive(Debug, Clone, Copy)]
pub enum RollbackScope<'a> {
    /// Objects and projects to their last good release, or one object to a given generation.
    Requested(&'a RollbackRequest),
    /// An object to a generation, including its replica count.
    Exactly {
        /// The object.
        key: &'a ObjectKey,
        /// The generation.
        generation: u64,
        /// The revision after which the object must not have changed.
        revision: Revision,
    },
    /// An object to a generation, as `rollout undo` does.
    Undo {
        /// The object.
        key: &'a ObjectKey,
        /// The generation; by default the previous one that did not fail.
        to: Option<u64>,
    },
    /// An object whose rollout has failed to the generation that it has replaced.
    Failed(&'a ObjectKey),
}

/// The result of [`Planner::select_rollback`].
pub struct SelectedRollback {
    selection: Selection,
    cause: RollbackCause,
}

impl SelectedRollback {
    /// Returns each generation whose images must still exist, with the one that it replaces. An automatic
    /// rollback is already in progress, so it needs none.
    pub fn needed_images(&self) -> Vec<(&DecryptedObject, &DecryptedObject)> {
        let targets = self.selection.targets.iter();
        let started =
            targets.filter(|it| it.skip.is_none() && self.cause != RollbackCause::Failure);
        started.map(|it| (&it.original, &it.current)).collect()
    }
}

/// The result of [`Planner::prepare_rollback`].
pub struct PreparedRollback {
    selection: Selection,
    cause: RollbackCause,
    /// One for each target.
    copies: Vec<Copy>,
    admission: Admission,
}

impl PreparedRollback {
    /// Returns the networks that have to be created again first.
    pub fn removed_networks(&self) -> Vec<Definition> {
        self.copies.iter().flat_map(|copy| copy.removed_networks.clone()).collect()
    }
}

/// The writes of a rollback, and what to tell its user.
pub struct RollbackPlan {
    /// One part, or none if nothing returns.
    pub parts: Vec<TxnPart>,
    /// The objects that return.
    pub results: Vec<RollbackResult>,
    /// The release that this makes in each Compose project.
    pub releases: Vec<AppliedRelease>,
    /// What changes in the services of those projects.
    pub services: Vec<ChangedService>,
    /// What the objects lose.
    pub losses: Vec<smr_wire::Loss>,
    /// What stays as it is.
    pub warnings: Vec<Warning>,
}

impl Planner<'_> {
    /// Selects the objects of a rollback with their steps, and the generation that each returns to.
    pub fn select_rollback(&self, scope: RollbackScope<'_>) -> Result<SelectedRollback, Error> {
        let (selection, cause) = match scope {
            RollbackScope::Requested(request) => {
                (self.select_requested(request)?, RollbackCause::Request)
            }
            RollbackScope::Exactly { key, generation, revision } => {
                let target = Target::new(key, self.generations(key)?, generation, false)?;
                (Selection::from(target).unchanged_since(Some(revision))?, RollbackCause::Request)
            }
            RollbackScope::Undo { key, to } => {
                // As a change, it would turn the canary into another one that waits for `promote`.
                let rollout = self.stored_rollout(key).ok().flatten();
                let ends_canary =
                    to.is_none() && rollout.is_some_and(|(it, _)| it.state == RolloutState::Canary);
                let cause = if ends_canary { RollbackCause::Request } else { RollbackCause::Undo };
                (self.select_undo(key, to)?, cause)
            }
            RollbackScope::Failed(key) => (self.select_failed(key)?, RollbackCause::Failure),
        };
        Ok(SelectedRollback { selection: self.skip_jobs(selection, cause)?, cause })
    }

    fn select_failed(&self, key: &ObjectKey) -> Result<Selection, Error> {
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
    }

    /// Builds the copies of the selected generations, and checks that they may return.
    pub fn prepare_rollback(
        &self,
        selected: SelectedRollback,
        actor: &Actor,
    ) -> Result<PreparedRollback, Error> {
        let SelectedRollback { selection, cause } = selected;
        let copies = selection.targets.iter().map(|target| self.copy(target, cause, actor));
        let copies = copies.collect::<Result<Vec<_>, _>>()?;

        // Another object may have taken a route of a generation that is restored.
        let replacements =
            selection.targets.iter().zip(&copies).map(|(target, copy)| Replacement {
                wanted: &copy.object.definition,
                stored: Some(&target.current.definition),
            });
        let replacements: Vec<_> = replacements.collect();
        if cause != RollbackCause::Failure {
            crate::checks::socket_roles::check_socket_roles(&replacements, actor)?;
        }
        let admission = self.admit_ingress(&replacements)?;
        Ok(PreparedRollback { selection, cause, copies, admission })
    }

    /// Plans the one transaction of a rollback, once its removed networks exist again.
    pub fn plan_rollback(
        &self,
        rollback: PreparedRollback,
        actor: &Actor,
    ) -> Result<RollbackPlan, Error> {
        let PreparedRollback { selection, cause, copies, admission } = rollback;
        let Selection { targets, mut notes, release } = selection;

        let results: Vec<_> = (targets.iter().zip(&copies))
            .map(|(target, copy)| RollbackResult {
                key: copy.object.key(),
                restores: target.original.generation,
                generation: copy.object.generation,
                changes: copy.changes.clone(),
            })
            .collect();
        let mut by_group: BTreeMap<&str, Vec<&RollbackResult>> = BTreeMap::new();
        for result in &results {
            by_group.entry(&result.key.group).or_default().push(result);
        }

        // A damaged record of a release must not prevent a rollback.
        let (mut parts, mut releases) = (Vec::new(), Vec::new());
        for (group, results) in by_group {
            let returns_to: Vec<_> =
                results.iter().map(|it| (it.key.name.clone(), it.restores)).collect();
            let records = self.release_records(group).ok();
            notes.extend(records.and_then(|it| it.backup_note(group, &returns_to)));

            if cause != RollbackCause::Failure
                && let Ok(Some((mut part, summary))) =
                    self.record_rollback(group, &results, release, actor)
            {
                part.links.insert(whole_rollback());
                parts.push(part);
                releases.push(summary);
            }
        }

        let mut services = Vec::new();
        for (target, Copy { object, changes, guarded, .. }) in targets.iter().zip(&copies) {
            self.check_overlay_network(&object.definition)?;
            let release = releases.iter().find(|it| it.group == object.definition.meta.group);
            let version = match release.and_then(|it| it.restores) {
                Some(number @ 1..) => format!("release {number}"),
                _ => format!("generation {}", target.original.generation),
            };

            parts.push(self.restore_part(target, object, &version, actor)?);
            notes.extend(guarded.iter().map(|route| {
                format!("route `{route}` keeps its guard, which {version} lacks; only an apply removes it")
            }));
            if release.is_some() {
                let (old, new) = (&target.current.definition, &object.definition);
                services.push(self.changed_service(
                    old,
                    new,
                    changes,
                    cause != RollbackCause::Undo,
                ));
            }
        }

        let started = targets.iter().zip(&copies).filter(|(target, _)| target.skip.is_none());
        let replaced: Vec<_> =
            started.map(|(it, copy)| (&it.current.definition, &copy.object.definition)).collect();
        let losses = crate::losses::losses_by_replacing(&replaced);

        let Some(mut parts) = merge_linked(parts) else {
            let problem = format!("{} objects do not fit in one transaction", results.len());
            let hint = "roll them back in several parts".to_owned();
            return Err(Error::Rollback { problem, hint });
        };
        admission.guard(&mut parts);

        let notes = notes.into_iter().map(|message| Warning { message });
        let warnings = notes.chain(admission.warnings).collect();
        Ok(RollbackPlan { parts, results, releases, services, losses, warnings })
    }

    fn restore_part(
        &self,
        target: &Target,
        copy: &crate::DecryptedObject,
        version: &str,
        actor: &Actor,
    ) -> Result<TxnPart, Error> {
        let key = copy.key();
        let kv = self.raw_row(&OBJECTS.key(&key))?;
        let stored = kv.as_ref().map(|kv| self.decode(kv)).transpose()?;
        if stored.is_none_or(|it| it.uid != copy.uid || it.generation + 1 != copy.generation) {
            return Err(Error::Contended { key: key.to_string() });
        }
        let verb = format!("rolled back to {version}");
        let event = self.event("changed", key.clone(), &verb, actor);
        let mut part = self.write_part(copy, kv.as_ref(), Some(event))?;
        let mut resolved = copy.definition.clone();
        if let Spec::Containers(spec, _) = &mut resolved.spec {
            spec.endpoint = spec.endpoint.or(target.endpoint);
        }
        self.decide_endpoint(&resolved, false, false, &mut part)?;
        part.links.insert(whole_rollback());
        if let Some((rollout, seen)) = &target.rollout {
            let path = ROLLOUTS.key((&key.group, &key.name));
            let rollout = Rollout { restored: Some(copy.generation), ..rollout.clone() };
            part.compares.push(path.unchanged(*seen));
            part.add([path.put(&rollout)]);
        }
        Ok(part)
    }
}

/// Returns the link that merges all parts. After a partial commit, a retry would take the objects that
/// were written back by another release.
fn whole_rollback() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "", "")
}
