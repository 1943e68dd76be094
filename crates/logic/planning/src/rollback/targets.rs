//! Selects the generations that a rollback returns to.

use std::collections::BTreeSet;

use smr_keyspace::OBJECTS;
use smr_model::{
    DEFAULT_PREFIX, Kind, ObjectKey, Rollout, annotations::SWARM_ID, spec::EndpointMode,
};
use smr_placement::release::{self, RollbackCause};
use smr_state::Revision;
use smr_wire::RollbackRequest;

use crate::{DecryptedObject, Error, Planner, stored::inputs::Skip};

/// Why a service that the last apply created is not rolled back.
const IS_NEW: &str = "has no earlier release, and stays";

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
        Self { targets: vec![target], notes: Vec::new() }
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

/// Returns a note if the leader has just rolled the object back. Scripts roll back after a failed
/// deploy, and must not go back by a second release when the leader was first.
fn already_rolled_back(kept: &[DecryptedObject]) -> Option<String> {
    let current = kept.last()?;
    let rollback = current.rollback().filter(|it| it.cause == RollbackCause::Failure)?;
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
            return Ok(Selection { targets: Vec::new(), notes: vec![note] });
        }
        let generation = to.or(release::previous(&self.summarize(&kept)?)).unwrap_or(0);
        let target = Target::new(key, kept, generation, false)?;
        let note = (to.is_none() && target.current.continues(&target.original)).then(|| {
            format!("this only undoes a scale or a restart; `smrctl rollback {key}` returns to the last good release")
        });
        Ok(Selection { targets: vec![target], notes: note.into_iter().collect() })
    }

    pub(crate) fn select_requested(&self, request: &RollbackRequest) -> Result<Selection, Error> {
        let invalid = |name, value: String, allowed: &str| {
            Err(Error::Parameter { name, value, allowed: allowed.to_owned() })
        };
        if let Some(to) =
            request.to.filter(|_| request.objects.len() != 1 || !request.projects.is_empty())
        {
            return invalid("to", to.to_string(), "it only with a single object");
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
        selection.unchanged_since(request.revision)
    }

    /// If one service goes back past several applies because it failed in them, the others must not stop
    /// at one of those, or the project would run a mix of versions.
    fn align(&self, targets: &mut [Target]) -> Result<(), Error> {
        let mut rejected = BTreeSet::new();
        for target in &*targets {
            let kept = self.generations(&target.current.key())?.into_iter();
            let left = kept
                .filter(|it| it.generation > target.original.generation && it.rollback().is_none());
            rejected.extend(left.map(|it| it.generation_revision()));
        }
        for target in targets {
            let key = target.current.key();
            let kept = self.generations(&key)?;
            let releases = kept.chunk_by(|before, next| next.continues(before));
            let passed =
                releases.filter(|it| rejected.contains(&it[0].generation_revision())).flatten();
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

    /// Returns the objects of a group that its last apply gave a new release. An apply writes its
    /// objects in one transaction, so these are the releases that began at the newest revision.
    fn changed_by_last_apply(
        &self,
        group: &str,
        notes: &mut Vec<String>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let objects = OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(Kind::Containers), Some(group));
        let found = self.scan(objects.query().keys_only())?.kvs;
        // The revision of each object's last release, and why it stays, if it does.
        let mut releases = Vec::new();
        for key in OBJECTS.keys(&found) {
            let kept = self.generations(&key)?;
            if kept.iter().any(|it| it.definition.meta.annotations.contains_key(SWARM_ID)) {
                let problem =
                    format!("`{group}` is a stack, whose services are deployed one by one");
                let hint = format!("name the services, as in `smrctl rollback {key}`");
                return Err(Error::Rollback { problem, hint });
            }
            let is_release = |at: &usize| {
                kept[*at].rollback().is_none() && (*at == 0 || !kept[*at].continues(&kept[at - 1]))
            };
            let Some(at) = (0..kept.len()).rev().find(is_release) else { continue };
            // A step returns with its service, unless it has changed alone.
            if let Some(service) = kept[at].definition.step_of()
                && self
                    .stored_object(&service)?
                    .is_some_and(|it| it.generation_revision() >= kept[at].generation_revision())
            {
                continue;
            }
            let stays = if kept[at..].iter().any(|it| it.rollback().is_some()) {
                Some("was already rolled back")
            } else {
                (at == 0).then_some(IS_NEW)
            };
            releases.push((kept[at].generation_revision(), key, stays));
        }
        let Some(last) = releases.iter().map(|(revision, ..)| *revision).max() else {
            let problem = format!("project `{group}` has no services");
            let hint = "`smrctl ps` lists them as GROUP/NAME; for a single one, use `containers/GROUP/NAME`";
            return Err(Error::Rollback { problem, hint: hint.to_owned() });
        };
        releases.retain(|(revision, ..)| *revision == last);
        if releases.iter().all(|(.., stays)| *stays == Some(IS_NEW)) {
            let problem = format!(
                "the last apply of `{group}` only created services, which have no earlier release"
            );
            return Err(Error::Rollback {
                problem,
                hint: "remove them, or apply a working file".to_owned(),
            });
        }
        // Orphans stay on the project's list until its next apply.
        let listed = self.project(group)?.objects;
        for key in listed.iter().filter(|it| it.kind == Kind::Containers) {
            if !self.has_row(&OBJECTS.key(key))? {
                notes.push(format!("`{key}` was removed, and is not restored; apply the earlier file to get it back"));
            }
        }
        let mut keys = Vec::new();
        for (_, key, stays) in releases {
            match stays {
                Some(why) => notes.push(format!("`{key}` {why}")),
                None => keys.push(key),
            }
        }
        Ok(keys)
    }
}
