//! Reads the builds that an apply names, and lists those that releases have pinned.

use std::collections::BTreeMap;

use smr_model::{ObjectKey, copied_digest, copy_name};
use smr_planning::Build;
use smr_wire::{BuildList, BuiltImage};

use crate::{Error, ImagesHandle};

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

impl ImagesHandle<'_> {
    /// Lists a group's builds: for each image name the current one, or else the latest in its history.
    pub async fn builds_of(self, group: &str) -> Result<BuildList, Error> {
        self.control.barrier().await?;

        let mut best = BTreeMap::<String, (bool, Build)>::new();
        for service in self.control.planner().services_in(Some(group), |it| !it.built.is_empty())? {
            let history = self.control.planner().generations(&service.key())?;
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

    /// Returns whether the current generation of a service has a build with this digest.
    pub fn is_released_build(self, digest: &str) -> Result<bool, Error> {
        let services = self.control.planner().services_in(None, |it| !it.built.is_empty())?;
        Ok(services.iter().any(|it| it.inputs.images.values().any(|pinned| pinned == digest)))
    }

    /// Returns whether `image`, a reference with a digest, is a build of this object.
    pub fn is_build(self, key: &ObjectKey, image: &str) -> bool {
        let Some((name, digest)) = image.split_once('@') else { return false };
        let kept = self.control.planner().generations(key).unwrap_or_default();
        kept.iter().filter_map(|it| it.inputs.build_of(name)).any(|it| it.digest == digest)
    }
}
