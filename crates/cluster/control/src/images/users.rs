//! Reads which image each service of a group runs, and has run before.

use std::{collections::BTreeSet, sync::Arc};

use smr_jobs::updates::ImageUser;
use smr_keyspace::{LOCATIONS, RELEASES, service_of};
use smr_model::{
    ProjectRelease, Spec,
    docker_names::is_container_key,
    full_image_name,
    spec::{AutoUpdate, ContainersSpec, PullPolicy},
};
use smr_planning::DecryptedObject;
use smr_reconcile::pinning_volumes;

use super::pushed::is_from_docker;
use crate::{Error, ImagesHandle};

/// The services and steps of a group.
pub(super) struct Services {
    pub(super) all: Vec<Service>,
    /// The current release, if the group is a Compose project.
    pub(super) release: Option<ProjectRelease>,
}

/// A service or step.
pub(super) struct Service {
    pub(super) object: Arc<DecryptedObject>,
    /// The reference of its main image.
    pub(super) image: String,
    pub(super) settings: Option<AutoUpdate>,
    pub(super) user: ImageUser,
    /// Whether the project's release lists it.
    pub(super) is_in_release: bool,
    /// Why its image does not follow a tag in a registry.
    obstacle: Option<&'static str>,
}

impl Service {
    /// Returns why no registry is asked about its image.
    pub(super) fn unchecked(&self) -> Option<&'static str> {
        self.obstacle
            .or_else(|| self.user.running.is_empty().then_some("the image has not run yet"))
    }

    /// Returns whether one apply can change both.
    fn has_source_of(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.object.definition, &other.object.definition);
        self.is_in_release == other.is_in_release
            && own.meta.owner == theirs.meta.owner
            && is_from_docker(own) == is_from_docker(theirs)
    }
}

impl Services {
    pub(super) fn named(&self, name: &str) -> Option<&Service> {
        self.all.iter().find(|it| it.user.name == name)
    }

    /// Returns a service, followed by those that are updated with it.
    pub(super) fn users_with(&self, own: &Service) -> Vec<ImageUser> {
        let image = full_image_name(&own.image);
        let others = self.all.iter().filter(|it| {
            it.user.name != own.user.name
                && it.obstacle.is_none()
                && it.has_source_of(own)
                && full_image_name(&it.image) == image
        });
        std::iter::once(own).chain(others).map(|it| it.user.clone()).collect()
    }
}

impl ImagesHandle<'_> {
    /// Reads the services of a group. The containers of `docker run` keep their image, and are left out.
    pub(super) fn services_of(
        self,
        group: &str,
        objects: &[Arc<DecryptedObject>],
    ) -> Result<Services, Error> {
        let release = self.control.row(&RELEASES.key(group))?;
        let mut specs = Vec::new();
        for object in objects.iter().filter(|it| it.definition.meta.group == group) {
            let (key, Spec::Containers(spec, _)) = (object.key(), &object.definition.spec) else {
                continue;
            };
            if service_of(&key).is_some() && !is_container_key(&key) {
                specs.push((object, &**spec));
            }
        }

        let mut all = Vec::new();
        for &(object, spec) in &specs {
            let key = object.key();
            // Agents record the images of tags only in the history.
            let (image, kept) = (spec.image_reference(), self.control.planner().generations(&key)?);
            let (current, earlier) = kept.split_last().unwrap_or((&**object, &[]));
            let user = ImageUser {
                name: key.name.clone(),
                generation: object.generation,
                running: object
                    .inputs
                    .images
                    .get(&image)
                    .map_or_else(|| digests(current, &image), |it| [it.clone()].into()),
                earlier: earlier.iter().flat_map(|it| digests(it, &image)).collect(),
                is_step: object.definition.step_of().is_some(),
                has_data: self.has_data(object, spec)?,
                has_backup: spec.backup.is_some() || is_saved_by_others(spec, &specs),
                released: None,
            };

            let is_local =
                user.running.is_empty() && current.inputs.recorded.0.contains_key(&image);
            let obstacles = [
                (image.contains("sha256:"), "the image is pinned to a digest"),
                (image.contains("(("), "the name of the image is a template"),
                (object.inputs.built.contains_key(&image), "the image is a build"),
                (self.pushed_image(&image)?.is_some(), "the image was pushed to the cluster"),
                (spec.pull_policy == PullPolicy::Never, "the image is never pulled"),
                (is_local, "the image is from no registry"),
            ];
            all.push(Service {
                object: Arc::clone(object),
                settings: spec.auto_update.as_deref().cloned(),
                is_in_release: release
                    .as_ref()
                    .is_some_and(|it| it.services.contains_key(&key.name)),
                obstacle: obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why)),
                image,
                user,
            });
        }
        Ok(Services { all, release })
    }

    /// The `VOLUME` of an image is in no definition, but in the records of the replicas.
    fn has_data(self, object: &DecryptedObject, spec: &ContainersSpec) -> Result<bool, Error> {
        let meta = &object.definition.meta;
        let rows = self.control.scan(LOCATIONS.of_service(&meta.group, &meta.name).query())?.kvs;
        let has_written = LOCATIONS.readable(&rows).any(|(_, known, _)| {
            pinning_volumes(&known, &object.definition).iter().any(|(_, is_written)| *is_written)
        });
        Ok(has_written || spec.writes_data())
    }
}

/// Of the services that share a volume, only one backs it up.
fn is_saved_by_others(
    spec: &ContainersSpec,
    group: &[(&Arc<DecryptedObject>, &ContainersSpec)],
) -> bool {
    let saved =
        || group.iter().filter(|(_, it)| it.backup.is_some()).flat_map(|(_, it)| &it.volumes);
    let mut written = spec.volumes.iter().filter(|it| !it.read_only && it.may_hold_data());

    spec.writes_data()
        && !spec.has_writable_files()
        && written.all(|own| {
            let source = (&own.name, &own.host_path);
            !(own.name.is_empty() && own.host_path.is_empty())
                && saved().any(|it| !it.read_only && (&it.name, &it.host_path) == source)
        })
}

/// Returns the digests that a generation has for an image: the pinned one, or those of its containers.
pub(super) fn digests(object: &DecryptedObject, image: &str) -> BTreeSet<String> {
    let recorded = object.inputs.recorded.0.get(image).into_iter().flat_map(|it| &it.0);
    let recorded = recorded.map(|it| &it.digest).filter(|it| !it.is_empty());
    match object.inputs.images.get(image) {
        Some(pinned) => [pinned.clone()].into(),
        None => recorded.cloned().collect(),
    }
}
