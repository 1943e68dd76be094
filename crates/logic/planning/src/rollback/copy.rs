//! Builds the copy of a generation that a rollback stores, and checks that it can still start.

use std::collections::BTreeSet;

use smr_keyspace::{MEMBERS, OBJECTS};
use smr_model::{
    Definition, Kind, ObjectKey, Spec, keep_guards,
    spec::{Condition, Route},
};
use smr_placement::release::{Rollback, RollbackCause, differs_only_in_count, with_count_of};
use smr_wire::FieldChange;

use crate::{
    Actor, DecryptedObject, Error, Planner, credentials::route_credentials, diff, images,
    is_looked_up, rollback::targets::Target, stored::inputs::Versions,
};

/// The next generation of an object that is rolled back.
pub(crate) struct Copy {
    pub(crate) object: DecryptedObject,
    pub(crate) changes: Vec<FieldChange>,
    /// Networks of the original that have to be created again.
    pub(crate) removed_networks: Vec<Definition>,
    /// The routes that keep a guard which the original lacks.
    pub(crate) guarded: Vec<String>,
}

/// How the objects that a generation refers to differ from the stored ones.
#[derive(Default)]
struct References {
    /// The versions that it has to pin.
    pins: Versions,
    removed_networks: Vec<Definition>,
    /// Why it can no longer start.
    problem: Option<String>,
}

/// Gives a host that returns the guards of the host that it replaces. Returns the keys of the routes that changed.
fn guard_renamed(routes: &mut Vec<Route>, current: &[Route]) -> Vec<String> {
    let is_only_here = |it: &Route, others: &[Route]| {
        it.uses_replicas()
            && others.iter().all(|other| other.host != it.host || !other.uses_replicas())
    };
    let leaving: Vec<_> = current.iter().filter(|it| is_only_here(it, routes)).collect();
    let returning = routes.iter().filter(|it| is_only_here(it, current));
    let renamed: Vec<_> = returning
        .flat_map(|old| leaving.iter().map(|it| Route { host: old.host.clone(), ..(*it).clone() }))
        .collect();
    keep_guards(routes, &renamed)
}

/// Returns the services that a definition requires by name. Jobs that it only waits for do not count.
fn needed_services(definition: &Definition) -> BTreeSet<ObjectKey> {
    let Spec::Containers(spec, _) = &definition.spec else { return BTreeSet::new() };

    let needed = spec.dependencies.iter().filter(|dependency| {
        let names_replicas = dependency.name == "*"
            || dependency.name.starts_with(&format!("{}-", dependency.group));
        !names_replicas
            && dependency.required != Some(false)
            && dependency.condition != Condition::Completed
    });
    needed.map(|it| ObjectKey::new(Kind::Containers, &it.group, &it.name)).collect()
}

/// Lists how `object`, a copy of the generation `restores`, differs from the current one.
fn restored_changes(
    current: &DecryptedObject,
    object: &DecryptedObject,
    restores: u64,
) -> Vec<FieldChange> {
    let mut changes = diff::changes(&current.definition, &object.definition);
    changes.extend(images::changes(&current.inputs.images, &object.inputs.images));

    let change = |path: String, old: String, new: String| FieldChange {
        op: "replace".to_owned(),
        path,
        old: Some(old.into()),
        new: Some(new.into()),
    };
    let of_generation = |number: u64| format!("as in generation {number}");
    let mut restored = |path: String| {
        changes.push(change(path, of_generation(current.generation), of_generation(restores)));
    };

    // The restored generation may record an image that the current one pins.
    let is_unpinned = |tag: &String| current.inputs.images.contains_key(tag);
    if object.inputs.recorded.differs_from(&current.inputs.recorded)
        || object.unpinned_tags().iter().any(is_unpinned)
    {
        restored("image".to_owned());
    }

    let (old, new) = (&current.inputs.pins, &object.inputs.pins);
    let unpinned = old.keys().filter(|path| !new.contains_key(*path));
    let paths = new.keys().filter(|path| old.get(*path) != new.get(*path)).chain(unpinned);
    paths.filter_map(|path| OBJECTS.parse(path)).for_each(|it| restored(it.to_string()));

    if object.home != current.home {
        restored("node".to_owned());
    }
    changes
}

impl Planner<'_> {
    pub(crate) fn copy(
        &self,
        target: &Target,
        cause: RollbackCause,
        actor: &Actor,
    ) -> Result<Copy, Error> {
        let Target { current, original, keeps_count, .. } = target;
        let (key, restores) = (current.key(), original.generation);
        let References { pins, removed_networks, problem } = self.references(original)?;
        let problem =
            problem.or(self.removed_dependency(&original.definition, &current.definition)?);

        // An automatic rollback is already in progress, so refusing it would only leave the
        // failed definition in force.
        if let Some(problem) = problem.filter(|_| cause != RollbackCause::Failure) {
            let problem = format!("generation {restores} of `{key}` cannot be restored: {problem}");
            let hint = "nothing was changed; apply a working definition, or select another generation with `--to`";
            return Err(Error::Rollback { problem, hint: hint.to_owned() });
        }

        let mut definition = match keeps_count {
            true => with_count_of(&original.definition, &current.definition),
            false => original.definition.clone(),
        };
        definition.meta.owner.clone_from(&current.definition.meta.owner);
        let guarded = match (&mut definition.spec, &current.definition.spec) {
            (Spec::Containers(old, _), Spec::Containers(new, _)) => {
                let mut kept = keep_guards(&mut old.routes, &new.routes);
                // After a failed release, the old host has never stopped serving.
                if cause != RollbackCause::Failure {
                    kept.extend(guard_renamed(&mut old.routes, &new.routes));
                }
                kept
            }
            _ => Vec::new(),
        };
        if !guarded.is_empty() {
            smr_model::show_routes_in_label(&mut definition);
        }

        let generation = current.generation + 1;
        let is_member = self.has_row(&MEMBERS.key(original.home))?;
        let mut object = DecryptedObject {
            definition,
            generation,
            updated: self.now,
            updated_by: actor.name.clone(),
            home: if is_member || original.home == 0 { original.home } else { current.home },
            inputs: current.inputs.rolled_back_to(generation, &original.inputs, pins),
            ..current.clone()
        };
        object.inputs.skip = target.skip;
        let rendered_at = original.rollback().map_or(original.updated, |it| it.rendered_at);
        object.lineage.rollback = Some(Rollback { generation, restores, cause, rendered_at });

        let changes = restored_changes(current, &object, restores);
        let is_same = changes.is_empty() && object.inputs.restart == current.inputs.restart;
        if is_same && guarded.is_empty() && target.skip.is_none() && cause != RollbackCause::Failure
        {
            return Err(Error::SameDefinition { key, generation: restores });
        }
        Ok(Copy { object, changes, removed_networks, guarded })
    }

    /// Describes a service that only the original depends on, if it no longer exists. A rollback
    /// waits for no dependency, so the old code would be ready and could not reach it.
    fn removed_dependency(
        &self,
        original: &Definition,
        current: &Definition,
    ) -> Result<Option<String>, Error> {
        let still_needed = needed_services(current);

        for key in needed_services(original).difference(&still_needed) {
            if !self.has_row(&OBJECTS.key(key))? {
                return Ok(Some(format!("it depends on `{}`, which was removed", key.short())));
            }
        }
        Ok(None)
    }

    /// Returns whether two generations differ at most by a scale or a restart.
    pub(crate) fn is_same_release(&self, one: &DecryptedObject, other: &DecryptedObject) -> bool {
        let pins = |object| self.references(object).ok().map(|it| it.pins);
        differs_only_in_count(&one.definition, &other.definition)
            && one.home == other.home
            && one.inputs.has_images_of(&other.inputs)
            && pins(one) == pins(other)
    }

    fn references(&self, object: &DecryptedObject) -> Result<References, Error> {
        let mut found = References::default();
        let stored = |key: &ObjectKey| self.stored_object(key);
        let mut lookups = self.lookups_at(object)?;
        let (rendered, used) = self.render_replicas(object, &lookups)?;
        for (path, version) in self.versions_at(object)? {
            let Some(key) = OBJECTS.parse(&path).filter(|it| used.contains(it)) else {
                continue;
            };
            match (self.version(&key, version)?, stored(&key)?) {
                (Some(own), None) if key.kind == Kind::Network => {
                    found.removed_networks.push(own.definition)
                }
                (_, None) if key.kind == Kind::Volume => {
                    found.problem = Some(format!("`{key}` was removed with its data"));
                }
                _ if !is_looked_up(key.kind) => {}
                (None, _) => {
                    found.problem = Some(format!("its version of `{key}` is no longer kept"))
                }
                (Some(_), _) => {
                    // The stored version applies unless the containers would differ. An old
                    // password of a registry, for example, would no longer work.
                    let own = lookups.remove(&key);
                    if own.is_some()
                        && !crate::lookups::same_replicas(
                            &rendered,
                            &self.render_replicas(object, &lookups)?.0,
                        )
                    {
                        lookups.extend(own.map(|own| (key, own)));
                        found.pins.insert(path, version);
                    }
                }
            }
        }
        for key in route_credentials(&object.definition) {
            if stored(&key)?.is_none() {
                found.problem = Some(format!("a route needs `{key}`, which was removed"));
            }
        }
        let unrendered = rendered.into_iter().find_map(Result::err).map(|reason| reason.message);
        found.problem = found.problem.or(unrendered);
        Ok(found)
    }
}
