//! The images of `apply --build`.
//!
//! A build moves no tag. It is pinned in the generations that its apply writes, so it reaches no other
//! group, concurrent applies each release their own, and a rollback takes it back.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::OBJECTS;
use smr_model::{
    DEFAULT_PREFIX, Definition, Kind, ObjectKey, copied_digest, copy_name, full_image_name,
};
use smr_wire::{BuildList, BuiltImage};

use crate::{
    ComposeInput, Control, DecryptedObject, Error, GenerationInputs,
    control::now,
    digests::{Resolved, images},
    record::StoredRecord,
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Build {
    time: Timestamp,
    digest: String,
    platforms: Vec<String>,
}

impl GenerationInputs {
    fn build_of(&self, image: &str) -> Option<Build> {
        let platforms = self.platforms.get(image).cloned().unwrap_or_default();
        Some(Build {
            time: *self.built.get(image)?,
            digest: self.images.get(image)?.clone(),
            platforms,
        })
    }
}

/// Parses the `builds` parameter of an apply.
pub(crate) fn parse(text: &str) -> Result<Vec<BuiltImage>, Error> {
    let has_digest = |it: &BuiltImage| {
        copy_name(&format!("{}@{}", it.image, it.digest))
            .is_some_and(|it| copied_digest(&it).is_some())
    };
    match serde_json::from_str::<Vec<BuiltImage>>(text) {
        Ok(builds) if builds.iter().all(has_digest) => Ok(builds),
        _ if text.is_empty() => Ok(Vec::new()),
        _ => Err(Error::Parameter {
            name: "builds",
            value: text.to_owned(),
            allowed: "a JSON list of builds".to_owned(),
        }),
    }
}

impl Control {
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
                        let time = same.map_or_else(now, |it| it.time).max(pushed);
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

    /// Lists a group's builds: for each image name the current one, or else the latest in its history.
    pub async fn builds_of(&self, group: &str) -> Result<BuildList, Error> {
        self.barrier().await?;

        let mut best = BTreeMap::<String, (bool, Build)>::new();
        for service in self.services_in(Some(group), |it| !it.built.is_empty())? {
            let history = self.generations(&service.key())?;
            let earlier = history.iter().map(|it| (false, &it.inputs));

            for (is_current, inputs) in earlier.chain([(true, &service.inputs)]) {
                for image in inputs.built.keys() {
                    let found = inputs.build_of(image).map(|build| (is_current, build));
                    let better = best.remove(image).max(found);
                    best.extend(better.map(|it| (image.clone(), it)));
                }
            }
        }

        let item = |(image, (_, build)): (String, (bool, Build))| {
            let arch = build.platforms.first()?.strip_prefix("linux/")?.to_owned();
            Some(BuiltImage { group: group.to_owned(), image, digest: build.digest, arch })
        };
        Ok(BuildList { items: best.into_iter().filter_map(item).collect() })
    }

    /// Returns the readable `containers` objects of one group or of all. Only those that `is_wanted` are decrypted.
    pub(crate) fn services_in(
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

    /// Returns whether the current generation of a service has a build with this digest.
    pub fn is_released_build(&self, digest: &str) -> Result<bool, Error> {
        let services = self.services_in(None, |it| !it.built.is_empty())?;
        Ok(services.iter().any(|it| it.inputs.images.values().any(|pinned| pinned == digest)))
    }

    /// Returns whether `image`, a reference with a digest, is a build of this object.
    pub fn is_build(&self, key: &ObjectKey, image: &str) -> bool {
        let Some((name, digest)) = image.split_once('@') else { return false };
        let kept = self.generations(key).unwrap_or_default();
        kept.iter().filter_map(|it| it.inputs.build_of(name)).any(|it| it.digest == digest)
    }
}
