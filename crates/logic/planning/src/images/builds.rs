//! The images of `apply --build`.
//!
//! A build moves no tag. It is pinned in the generations that its apply writes, so it reaches no other
//! group, concurrent applies each release their own, and a rollback takes it back.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::OBJECTS;
use smr_model::{DEFAULT_PREFIX, Definition, Kind, ObjectKey, full_image_name};

use crate::{
    ComposeInput, DecryptedObject, Error, GenerationInputs, Planner, Resolved, StoredRecord, images,
};

/// A build that a generation has pinned.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Build {
    time: Timestamp,
    /// The digest of its image.
    pub digest: String,
    /// What it runs on, such as `linux/amd64`.
    pub platforms: Vec<String>,
}

impl GenerationInputs {
    /// Returns the build that an image reference means in this generation.
    pub fn build_of(&self, image: &str) -> Option<Build> {
        let platforms = self.platforms.get(image).cloned().unwrap_or_default();
        Some(Build {
            time: *self.built.get(image)?,
            digest: self.images.get(image)?.clone(),
            platforms,
        })
    }
}

impl Planner<'_> {
    /// Adds the builds of an apply to `found`. A Compose service that begins to use an image gets its
    /// group's latest build of it. All others keep the build that they have.
    pub(crate) fn resolve_builds(
        &self,
        definitions: &[Definition],
        compose: &ComposeInput,
        found: &mut BTreeMap<ObjectKey, Resolved>,
    ) -> Result<(), Error> {
        let builds = &compose.builds;
        if builds.is_empty() && compose.projects.is_empty() {
            return Ok(());
        }

        let builds: BTreeMap<_, _> =
            builds.iter().map(|it| ((&it.group, full_image_name(&it.image)), it)).collect();
        let mut with_builds = BTreeMap::new();
        for group in definitions.iter().map(|it| &it.meta.group).collect::<BTreeSet<_>>() {
            with_builds.insert(group, self.services_in(Some(group), |it| !it.built.is_empty())?);
        }

        for definition in definitions {
            let (key, group) = (definition.key(), &definition.meta.group);
            for image in images(definition).into_iter().filter(|it| !it.contains('@')) {
                let new = builds.get(&(group, full_image_name(&image)));
                let latest =
                    with_builds[group].iter().filter_map(|it| it.inputs.build_of(&image)).max();
                let latest = latest.or_else(|| self.earlier_build(definition, &image));
                if new.is_none() && latest.is_none() {
                    continue;
                }

                let stored = self.stored_object(&key)?;
                let pushed = self.pushed_image(&image)?.map_or(Timestamp::MIN, |it| it.time);
                let build = match new {
                    Some(new) => {
                        let same = stored
                            .and_then(|it| it.inputs.build_of(&image))
                            .filter(|it| it.digest == new.digest);
                        let time = same.map_or(self.now, |it| it.time).max(pushed);
                        Some(Build {
                            time,
                            digest: new.digest.clone(),
                            platforms: vec![format!("linux/{}", new.arch)],
                        })
                    }
                    None if stored.is_some_and(|it| images(&it.definition).contains(&image)) => {
                        None
                    }
                    // A new step must run the code of its service, which may have been rolled back.
                    None => {
                        let service = with_builds[group]
                            .iter()
                            .find(|it| Some(it.key()) == definition.step_of());
                        service
                            .and_then(|it| it.inputs.build_of(&image))
                            .or(latest)
                            .filter(|it| it.time >= pushed)
                    }
                };

                let Some(Build { time, digest, platforms }) = build else { continue };
                let resolved = found.entry(key.clone()).or_default();
                resolved.set_platforms(&image, platforms);
                resolved.digests.insert(image.clone(), digest);
                resolved.built.insert(image, time);
            }
        }
        Ok(())
    }

    /// Returns the latest build of `image` in the history of a service, or of a step's service. A tag
    /// for each commit is in no current generation after a rollback.
    fn earlier_build(&self, definition: &Definition, image: &str) -> Option<Build> {
        let key = definition.step_of().unwrap_or_else(|| definition.key());
        let current = self.stored_object(&key).ok()??;
        if current.inputs.built.is_empty() {
            return None;
        }
        self.generations(&key).ok()?.iter().filter_map(|it| it.inputs.build_of(image)).max()
    }

    /// Returns the readable `containers` objects of one group or of all. Only those that `is_wanted` are decrypted.
    pub fn services_in(
        &self,
        group: Option<&str>,
        is_wanted: fn(&GenerationInputs) -> bool,
    ) -> Result<Vec<DecryptedObject>, Error> {
        let found = self
            .scan(OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(Kind::Containers), group).query())?
            .kvs;
        let wanted = found
            .iter()
            .filter(|kv| StoredRecord::decode(kv).is_ok_and(|it| is_wanted(&it.inputs)));
        Ok(wanted.filter_map(|kv| self.decode(kv).ok()).collect())
    }
}
