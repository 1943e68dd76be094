//! Compares an apply with what the cluster has, and says what it changes and takes away.
//!
//! A misspelt key or a missing file looks like any other change, and nobody reads a whole diff. So the
//! plan lists what somebody would miss. Only changed objects are read, so an unchanged apply pays nothing.

mod fields;
mod parts;
mod services;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{ChangeOp, Definition, Kind, ObjectKey};
use smr_wire::{
    ApplyAction, ApplyResponse, ApplyResult, ChangeSubject, ChangedService, Loss, ServiceChange,
};

use self::fields::{Entrances, Lost};
use crate::{ApplyRequest, DecryptedObject, Error, Planner, projects::membership::StoredProjects};

/// The confirmation of an apply that takes nothing away. An empty one would mean that nobody was asked.
const NOTHING: &str = "none";

/// What an apply has planned.
pub(crate) struct Planned<'a> {
    pub(crate) request: &'a ApplyRequest,
    pub(crate) projects: &'a StoredProjects,
    /// The definitions that it stores.
    pub(crate) definitions: &'a [Definition],
    /// The definitions of its source, also the unchanged ones.
    pub(crate) all: &'a [&'a Definition],
    pub(crate) results: &'a [(usize, ApplyResult)],
    /// The objects that it or its release removes.
    pub(crate) leaving: &'a BTreeSet<ObjectKey>,
}

impl Planner<'_> {
    /// Adds the changes and losses to the response. Fails if a user has confirmed less than that.
    pub(crate) fn report_losses(
        &self,
        planned: &Planned<'_>,
        response: &mut ApplyResponse,
    ) -> Result<(), Error> {
        let Planned { request, projects, definitions, all, results, leaving } = *planned;
        let entrances = Entrances::new(all);
        let mut services = Vec::new();

        for (index, result) in results {
            let stored = match result.action {
                ApplyAction::Unchanged => continue,
                ApplyAction::Created => None,
                ApplyAction::Updated => self.stored_object(&result.key)?,
            };
            let Some(stored) = stored else {
                services.push(whole_service(&result.key, ChangeOp::Add));
                continue;
            };

            // Higher indexes only look up a changed object, and keep their definition.
            let (old, owner) = (&stored.definition, request.owner.as_ref());
            let wanted =
                definitions.get(*index).map(|it| self.normalized(it, owner)).transpose()?;
            if let Some(wanted) = &wanted {
                let lost = fields::lost(old, wanted, &entrances);
                let edits = self.edits_since_release(&stored, projects)?;
                let changes =
                    if edits.is_empty() { Vec::new() } else { parts::changes(old, wanted) };
                response.losses.extend(with_edits(&result.key, lost, &changes, edits));
            }
            if result.key.kind == Kind::Containers
                && projects.by_group.contains_key(&result.key.group)
            {
                let new = wanted.as_ref().unwrap_or(old);
                services.push(self.changed_service(old, new, &result.changes, false));
            }
        }

        // The apply that dropped an orphan has listed it, however long its release takes.
        let listed = self.unremoved_orphans(projects)?;
        for key in leaving.iter().filter(|key| key.kind == Kind::Containers) {
            // An unreadable object serves nobody.
            let stored = self.stored_object(key).ok().flatten();
            let Some(stored) = stored.filter(|_| !listed.contains(key)) else { continue };

            response.losses.push(Loss {
                key: key.clone(),
                subject: ChangeSubject::Service,
                name: String::new(),
                edited_by: None,
                message: format!("`{key}` is removed"),
            });
            let lost = fields::lost_by_removal(&stored.definition, &entrances);
            response.losses.extend(lost.into_iter().map(|lost| loss(key, lost, None)));
            services.push(whole_service(key, ChangeOp::Remove));
        }

        services.retain(|it| {
            it.key.kind == Kind::Containers && projects.by_group.contains_key(&it.key.group)
        });
        response.services = services;
        self.add_variable_losses(request, all, results, &mut response.losses)?;
        self.check_confirmation(request, response)
    }

    /// Returns who last changed each part of a service since the last release of its project.
    fn edits_since_release(
        &self,
        stored: &DecryptedObject,
        projects: &StoredProjects,
    ) -> Result<Edits, Error> {
        let (key, mut edits) = (stored.key(), Edits::new());
        let release = projects.by_group.get(&key.group).and_then(|it| it.release.as_ref());
        let released = release.and_then(|it| it.services.get(&key.name)).copied();
        let is_edited = |it: &u64| key.kind == Kind::Containers && *it < stored.generation;
        let Some(released) = released.filter(is_edited) else { return Ok(edits) };

        // A damaged history must not keep a project from being applied.
        let mut kept = match self.generations(&key) {
            Err(Error::Damaged { .. }) => Vec::new(),
            kept => kept?,
        };
        kept.retain(|it| it.generation >= released && it.uid == stored.uid);

        for (before, after) in kept.iter().zip(kept.iter().skip(1)) {
            // A rollback is there to be replaced by the next apply.
            if after.rollback().is_some() {
                edits.clear();
                continue;
            }
            for change in parts::changes(&before.definition, &after.definition) {
                edits.insert((change.subject, change.name), after.updated_by.clone());
            }
        }
        Ok(edits)
    }

    /// Another change may come between a question and its answer. A dry run therefore returns a digest
    /// for each object that loses something, and the apply that sends those back may take nothing else.
    fn check_confirmation(
        &self,
        request: &ApplyRequest,
        response: &mut ApplyResponse,
    ) -> Result<(), Error> {
        if !request.dry_run && request.confirmed.is_empty() {
            return Ok(());
        }

        let mut by_object: BTreeMap<&ObjectKey, Vec<&str>> = BTreeMap::new();
        for loss in &response.losses {
            by_object.entry(&loss.key).or_default().push(&loss.message);
        }
        for key in &response.displaced {
            by_object.entry(key).or_default().push("displaced");
        }

        let mut digests = Vec::new();
        for (key, messages) in by_object {
            // The same words stand for another value once the object has changed.
            let generation = self.stored_object(key)?.map_or(0, |it| it.generation);
            let text = format!("{key} {generation} {}", messages.join("\n"));
            let mut digest = self.cipher.fingerprint("losses", text.as_bytes());
            digest.truncate(12);

            let is_confirmed = request.confirmed.split('.').any(|it| it == digest);
            if !request.confirmed.is_empty() && !is_confirmed {
                return Err(Error::Unconfirmed { key: key.clone() });
            }
            digests.push(digest);
        }

        if request.dry_run {
            response.confirmation =
                if digests.is_empty() { NOTHING.to_owned() } else { digests.join(".") };
        }
        Ok(())
    }
}

/// The user who changed each part of a service.
type Edits = BTreeMap<(ChangeSubject, String), String>;

/// Returns what objects lose if each first definition is replaced by the second.
pub(crate) fn losses_by_replacing(pairs: &[(&Definition, &Definition)]) -> Vec<Loss> {
    let new: Vec<&Definition> = pairs.iter().map(|(_, new)| *new).collect();
    let entrances = Entrances::new(&new);

    let mut losses = Vec::new();
    for (old, new) in pairs {
        let lost = fields::lost(old, new, &entrances).into_iter();
        losses.extend(lost.map(|lost| loss(&old.key(), lost, None)));
    }
    losses
}

fn whole_service(key: &ObjectKey, op: ChangeOp) -> ChangedService {
    let changes = vec![ServiceChange { subject: ChangeSubject::Service, name: String::new(), op }];
    ChangedService { key: key.clone(), changes, rollout: String::new() }
}

/// Returns the losses of an object, followed by the other `edits` that its `changes` overwrite.
fn with_edits(
    key: &ObjectKey,
    lost: Vec<Lost>,
    changes: &[ServiceChange],
    mut edits: Edits,
) -> Vec<Loss> {
    let mut losses = Vec::new();

    for lost in lost {
        let editor = edits.remove(&(lost.subject, lost.name.clone()));
        losses.push(loss(key, lost, editor));
    }
    for ServiceChange { subject, name, .. } in changes {
        let Some(editor) = edits.remove(&(*subject, name.clone())) else { continue };
        let what = format!("an edit of its {}", subject.describe(name));
        losses.push(loss(key, Lost { subject: *subject, name: name.clone(), what }, Some(editor)));
    }
    losses
}

fn loss(key: &ObjectKey, lost: Lost, edited_by: Option<String>) -> Loss {
    let Lost { subject, name, what } = lost;
    let mut message = format!("`{key}` loses {what}");
    if let Some(editor) = &edited_by {
        message += &format!(" (changed by {editor} since the last apply)");
    }
    Loss { key: key.clone(), subject, name, edited_by, message }
}
