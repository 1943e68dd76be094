//! Keeps a second project, such as a preview, off the data of the first.
//!
//! Of two that share data, the younger one is refused, so that the first can always be applied.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, Kind, ObjectKey, Spec, annotations::DOCKER_REQUEST};
use smr_reconcile::{SHARED_LABEL, Writer, may_be_twins};
use smr_state::Revision;

use crate::{ApplyRequest, Error, Planner};

/// Returns the Docker volume that an object declares. One of `docker volume create` belongs to no project.
fn declared_volume(definition: &Definition) -> Option<String> {
    let Definition { meta, spec: Spec::Volume(spec), .. } = definition else { return None };
    (!meta.annotations.contains_key(DOCKER_REQUEST))
        .then(|| spec.name_on_engine(&meta.group, &meta.name))
}

impl Planner<'_> {
    /// Refuses definitions that would write to the data of another project, unless that is `leaving`.
    pub(crate) fn check_second_project(
        &self,
        apply: &ApplyRequest,
        definitions: &[Definition],
        leaving: &BTreeSet<ObjectKey>,
    ) -> Result<(), Error> {
        // A patch, such as a scale, names no project, and must work for what is stored.
        let is_service = |it: &Definition| {
            !apply.compose.projects.is_empty()
                && it.kind() == Kind::Containers
                && apply.is_compose_service(&it.key())
        };
        if !definitions.iter().any(|it| is_service(it) || declared_volume(it).is_some()) {
            return Ok(());
        }

        let stored = self.stored_objects()?.objects;
        let applied: BTreeSet<_> = definitions.iter().map(Definition::key).collect();
        let others = stored.iter().map(|it| &it.definition);
        let others =
            others.filter(|it| !applied.contains(&it.key()) && !leaving.contains(&it.key()));
        let all: Vec<&Definition> = others.chain(definitions).collect();
        let volumes = all.iter().copied().filter(|it| it.kind() == Kind::Volume);
        let volumes: BTreeMap<_, _> = volumes.map(|it| (it.key(), it.clone())).collect();

        for definition in definitions {
            let foreign = all.iter().copied().filter(|it| it.meta.group != definition.meta.group);
            if is_service(definition) {
                self.check_directories(definition, foreign, &volumes)?;
            } else {
                self.check_declared_volume(definition, foreign)?;
            }
        }
        Ok(())
    }

    fn check_declared_volume<'d>(
        &self,
        definition: &Definition,
        foreign: impl Iterator<Item = &'d Definition>,
    ) -> Result<(), Error> {
        let Some(name) = declared_volume(definition) else { return Ok(()) };
        let has_it = |it: &Definition| declared_volume(it).as_ref() == Some(&name);
        // Two generated names that collide are an error of their own.
        let is_named =
            |it: &Definition| matches!(&it.spec, Spec::Volume(it) if !it.engine_name.is_empty());

        for other in foreign.filter(|it| has_it(it) && (is_named(it) || is_named(definition))) {
            if self.used_since(other, has_it)? > self.used_since(definition, has_it)? {
                continue;
            }
            let (key, owner) = (definition.key(), other.key());
            let message = format!(
                "the Docker volume `{name}` has the data of `{}`, which declares it as `{}`",
                owner.group,
                owner.short()
            );
            let hint = "for separate data, remove its `name` (`engineName` in a definition) or put \
                `${COMPOSE_PROJECT_NAME}` into that; to share the data, give it `external: true`";
            return Err(Error::invalid(&key, "spec.engineName", message, hint));
        }
        Ok(())
    }

    fn check_directories<'d>(
        &self,
        definition: &Definition,
        foreign: impl Iterator<Item = &'d Definition>,
        volumes: &BTreeMap<ObjectKey, Definition>,
    ) -> Result<(), Error> {
        let Some(writer) = Writer::new(definition, volumes) else { return Ok(()) };

        for other in foreign.filter(|it| may_be_twins(it, definition)) {
            let Some(twin) = Writer::new(other, volumes) else { continue };
            let Some((index, path)) = writer.directory_of_twin(&twin) else { continue };

            let has_it = |it: &Definition| {
                Writer::new(it, volumes).is_some_and(|it| it.writes_to_directory(path))
            };
            let is_on_node = path.starts_with('/') && !path.starts_with("//");
            if !self.project(&other.meta.group)?.objects.contains(&other.key())
                || self.used_since(other, has_it)? > self.used_since(definition, has_it)?
                || (is_on_node && self.run_apart(definition, other)?)
            {
                continue;
            }

            let (key, twin) = (definition.key(), other.key().short());
            let message =
                format!("`{path}` has the data of `{twin}`, the same service in another project");
            let hint = format!(
                "mount a named volume without a `device`, or put `${{COMPOSE_PROJECT_NAME}}` into the path; after a rename, run `smrctl \
                 remove {}` first; to share the data, add `labels: {{{SHARED_LABEL}: \"true\"}}`",
                other.meta.group
            );
            return Err(Error::invalid(&key, format!("spec.volumes[{index}]"), message, hint));
        }
        Ok(())
    }

    /// Returns when an object was created, if it uses the data as it is stored. Otherwise that begins now.
    fn used_since(
        &self,
        definition: &Definition,
        has_data: impl Fn(&Definition) -> bool,
    ) -> Result<Revision, Error> {
        let row = self.raw_row(&smr_keyspace::OBJECTS.key(definition.key()))?;
        let row = row.filter(|kv| self.decode(kv).is_ok_and(|it| has_data(&it.definition)));
        Ok(row.map_or(Revision::MAX, |kv| kv.create_revision))
    }

    /// Returns whether their constraints give two services different nodes, and so different directories.
    fn run_apart(&self, one: &Definition, other: &Definition) -> Result<bool, Error> {
        let (one, other) = (self.allowed_nodes(one)?, self.allowed_nodes(other)?);
        Ok(!one.is_empty() && !other.is_empty() && one.is_disjoint(&other))
    }
}
