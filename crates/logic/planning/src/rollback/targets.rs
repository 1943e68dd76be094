//! Selects the generations that a rollback returns to.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{STOPS, VARIABLES};
use smr_model::{Kind, ObjectKey, Rollout, spec::EndpointMode};
use smr_placement::release::{self, RollbackCause};
use smr_state::Revision;
use smr_wire::RollbackRequest;

use crate::{DecryptedObject, Error, Planner, stored::inputs::Skip};

/// What the generations of one apply have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ApplyMark {
    /// The group and the number of its recorded release.
    Release(String, u64),
    /// Its transaction, which is all that is known of a generation without a record.
    Revision(Revision),
}

/// One object and the generation that it returns to.
pub(crate) struct Target {
    pub(crate) current: DecryptedObject,
    pub(crate) original: DecryptedObject,
    /// What the name of the original resolved to, if that has changed since.
    pub(crate) endpoint: Option<EndpointMode>,
    /// Whether the current replica count stays.
    pub(crate) keeps_count: bool,
    /// The failed rollout that the rollback belongs to, with its revision.
    pub(crate) rollout: Option<(Rollout, Revision)>,
    pub(crate) skip: Option<Skip>,
}

/// The targets of a request, and notes on the objects that stay as they are.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) targets: Vec<Target>,
    pub(crate) notes: Vec<String>,
    /// The release of a project that the request names.
    pub(crate) release: Option<u64>,
}

impl Target {
    pub(crate) fn new(
        key: &ObjectKey,
        mut kept: Vec<DecryptedObject>,
        generation: u64,
        keeps_count: bool,
    ) -> Result<Self, Error> {
        let numbers = kept.iter().map(|it| it.generation).collect();
        let mut later = kept.iter().filter(|it| it.generation > generation);
        let endpoint = later.find_map(|it| it.lineage.previous_endpoint);
        let current = kept.pop().ok_or_else(|| Error::NoObject { key: key.clone() })?;
        match kept.into_iter().find(|it| it.generation == generation) {
            Some(original) => {
                Ok(Self { current, original, endpoint, keeps_count, rollout: None, skip: None })
            }
            None if generation == current.generation => {
                Err(Error::SameDefinition { key: key.clone(), generation })
            }
            None => Err(Error::NoGeneration { key: key.clone(), generation, kept: numbers }),
        }
    }
}

impl From<Target> for Selection {
    fn from(target: Target) -> Self {
        Self { targets: vec![target], ..Self::default() }
    }
}

impl Selection {
    pub(crate) fn unchanged_since(self, revision: Option<Revision>) -> Result<Self, Error> {
        let is_newer =
            |it: &&Target| revision.is_some_and(|at| it.current.generation_revision() > at);
        match self.targets.iter().find(is_newer) {
            Some(target) => Err(Error::Contended { key: target.current.key().to_string() }),
            None => Ok(self),
        }
    }
}

/// Returns a note if the leader or an image update has just rolled the object back. Scripts roll back
/// after a failed deploy, and must not go back by a second release when the leader was first.
fn already_rolled_back(kept: &[DecryptedObject]) -> Option<String> {
    let current = kept.last()?;
    let is_of_update = current.updated_by == smr_model::UPDATE_JOB;
    let rollback =
        current.rollback().filter(|it| it.cause == RollbackCause::Failure || is_of_update)?;
    Some(format!(
        "`{}` was already rolled back to generation {} automatically; `--to` selects another one",
        current.key(),
        rollback.restores
    ))
}

impl Planner<'_> {
    pub(crate) fn is_scaled(&self, kept: &[DecryptedObject]) -> Result<bool, Error> {
        Ok(release::is_scaled(&self.summarize(kept)?))
    }

    pub(crate) fn select_undo(&self, key: &ObjectKey, to: Option<u64>) -> Result<Selection, Error> {
        let kept = self.generations(key)?;
        if let Some(note) = already_rolled_back(&kept).filter(|_| to.is_none()) {
            return Ok(Selection { notes: vec![note], ..Selection::default() });
        }
        let generation = to.or(release::previous(&self.summarize(&kept)?)).unwrap_or(0);
        let target = Target::new(key, kept, generation, false)?;
        let note = (to.is_none() && target.current.continues(&target.original)).then(|| {
            format!("this only undoes a scale or a restart; `smrctl rollback {key}` returns to the last good release")
        });
        Ok(Selection { notes: note.into_iter().collect(), ..target.into() })
    }

    pub(crate) fn select_requested(&self, request: &RollbackRequest) -> Result<Selection, Error> {
        let invalid = |name, value: String, allowed: &str| {
            Err(Error::Parameter { name, value, allowed: allowed.to_owned() })
        };
        if let (Some(to), [project], []) = (request.to, &request.projects[..], &request.objects[..])
        {
            return self.as_planned(self.select_release(project, to)?, request.revision);
        }
        if let Some(to) =
            request.to.filter(|_| request.objects.len() != 1 || !request.projects.is_empty())
        {
            return invalid("to", to.to_string(), "it only with a single object or project");
        }
        let mut selection = Selection::default();
        let mut keys: BTreeSet<ObjectKey> = request.objects.iter().cloned().collect();
        for project in request.projects.iter().collect::<BTreeSet<_>>() {
            keys.extend(self.changed_by_last_apply(project, &mut selection.notes)?);
        }
        for key in keys {
            if key.kind != Kind::Containers || key.group.contains('/') || key.name.contains('/') {
                return invalid("objects", key.to_string(), "`containers` objects");
            }
            let kept = self.generations(&key)?;
            if let Some(note) = already_rolled_back(&kept).filter(|_| request.to.is_none()) {
                selection.notes.push(note);
                continue;
            }
            let history = self.summarize(&kept)?;
            let is_current = |number| {
                let original = kept.iter().find(|it| it.generation == number);
                original
                    .zip(kept.last())
                    .is_some_and(|(it, current)| self.is_same_release(it, current))
            };
            // The command in a message must also work for a user who has rolled back already.
            let has_returned = kept.last().is_some_and(|it| it.rollback().is_some());
            if let Some(to) = request.to.filter(|to| has_returned && is_current(*to)) {
                selection.notes.push(format!("`{key}` was already rolled back to generation {to}"));
                continue;
            }

            let generation = request.to.or_else(|| release::last_good(&history, is_current));
            if generation.is_none() && !kept.is_empty() {
                let problem = format!("`{key}` has no earlier release that worked");
                let hint = format!(
                    "`smrctl rollout history {key}` lists its generations, and `--to` selects one"
                );
                return Err(Error::Rollback { problem, hint });
            }
            let keeps_count = release::is_scaled(&history);
            selection.targets.push(Target::new(&key, kept, generation.unwrap_or(0), keeps_count)?);
        }
        if !request.projects.is_empty() {
            self.align(&mut selection.targets)?;
        }
        self.as_planned(selection, request.revision)
    }

    /// Refuses a selection whose services, stops or variables are newer than the plan at `revision`.
    fn as_planned(
        &self,
        selection: Selection,
        revision: Option<Revision>,
    ) -> Result<Selection, Error> {
        let Some(planned) = revision else { return Ok(selection) };
        for key in selection.targets.iter().map(|it| it.current.key()) {
            let stopped = self.revision_of(&STOPS.key((&key.group, &key.name)))?;
            if stopped.max(self.revision_of(&VARIABLES.key(key.group.as_str()))?) > planned {
                return Err(Error::Contended { key: key.to_string() });
            }
        }
        selection.unchanged_since(revision)
    }

    /// If one service goes back past several applies because it failed in them, the others must not stop
    /// at one of those, or the project would run a mix of versions.
    fn align(&self, targets: &mut [Target]) -> Result<(), Error> {
        let groups: BTreeSet<_> = targets.iter().map(|it| it.current.key().group).collect();
        let mut records = BTreeMap::new();
        for group in groups {
            records.insert(group.clone(), self.release_records(&group)?);
        }
        let marks = |object: &DecryptedObject| {
            let ObjectKey { group, name, .. } = object.key();
            let number = records.get(&group).and_then(|it| it.release_of(&name, object.generation));
            let release = number.map(|number| ApplyMark::Release(group, number));
            [release, Some(ApplyMark::Revision(object.generation_revision()))].into_iter().flatten()
        };

        let mut rejected = BTreeSet::new();
        for target in &*targets {
            let kept = self.generations(&target.current.key())?.into_iter();
            let left = kept
                .filter(|it| it.generation > target.original.generation && it.rollback().is_none());
            rejected.extend(left.flat_map(|it| marks(&it)));
        }

        for target in targets {
            let key = target.current.key();
            let kept = self.generations(&key)?;
            let releases = kept.chunk_by(|before, next| next.continues(before));
            let passed =
                releases.filter(|it| marks(&it[0]).any(|mark| rejected.contains(&mark))).flatten();
            let passed: BTreeSet<u64> = passed.map(|it| it.generation).collect();
            let is_unfit = |number| {
                passed.contains(&number)
                    || kept.iter().any(|it| {
                        it.generation == number && self.is_same_release(it, &target.current)
                    })
            };
            if let Some(generation) = release::last_good(&self.summarize(&kept)?, is_unfit) {
                *target = Target::new(&key, kept, generation, target.keeps_count)?;
            }
        }
        Ok(())
    }
}
