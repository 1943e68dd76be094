//! Image tags that mean one image on all nodes, and registry credentials.
//!
//! A tag that was pushed to the cluster applies to every object. One that a Docker client pulled
//! applies only to the containers of Docker clients, so other objects still follow the registry.

use std::collections::BTreeMap;

use smr_keyspace::{ImageName, RowKey, Table};
use smr_model::{
    Definition, ObjectKey, RegistryAuth, Spec, annotations, full_image_name, registry_logins,
};
use smr_planning::{
    Actor, GenerationInputs, IMAGES, PushedImage, ReplicaView, Resolved, images, pushed_key,
};

use crate::{Error, ImagesHandle, now};

const PULLED_IMAGES: Table<ImageName, PushedImage> = smr_keyspace::PULLED_IMAGES.view();

/// Returns whether a Docker client created the object.
pub(crate) fn is_from_docker(definition: &Definition) -> bool {
    definition.meta.annotations.contains_key(annotations::DOCKER_ID)
}

fn pulled_key(image: &str) -> RowKey<PushedImage> {
    PULLED_IMAGES.key(full_image_name(image))
}

/// Pushed images by fully qualified name.
pub(crate) type PushedImages = BTreeMap<String, PushedImage>;

/// Resolves those images of a definition that were pushed to the cluster after its `stored` build. The
/// container of a Docker client has none, because it keeps the image that it was created from.
pub(crate) fn resolve_pushed(
    definition: &Definition,
    stored: Option<&GenerationInputs>,
    pushed: &PushedImages,
) -> Resolved {
    let mut resolved = Resolved::default();
    if is_from_docker(definition) {
        return resolved;
    }
    for image in images(definition).into_iter().filter(|image| !image.contains('@')) {
        let built = stored.and_then(|it| it.built.get(&image));
        if let Some(found) =
            pushed.get(&full_image_name(&image)).filter(|it| Some(&it.time) > built)
        {
            found.resolve(image, &mut resolved);
        }
    }
    resolved
}

impl ImagesHandle<'_> {
    /// Returns the pushed image for a tag, from the local copy.
    pub fn pushed_image(self, image: &str) -> Result<Option<PushedImage>, Error> {
        Ok(self.control.planner().pushed_image(image)?)
    }

    /// Returns the pushed or pulled image for a tag, from the local copy.
    pub fn tagged_image(self, image: &str) -> Result<Option<PushedImage>, Error> {
        match self.pushed_image(image)? {
            None => self.control.row(&pulled_key(image)),
            pushed => Ok(pushed),
        }
    }

    /// Returns all pushed and pulled images by fully qualified name.
    pub fn tagged_images(self) -> Result<BTreeMap<String, PushedImage>, Error> {
        let mut images = self.images_in(&PULLED_IMAGES)?;
        images.extend(self.pushed_images()?);
        Ok(images)
    }

    /// Resolves the images that a Docker client's container does not have yet.
    pub(crate) async fn new_docker_digests(
        self,
        definition: &Definition,
    ) -> Result<Resolved, Error> {
        let stored = self.control.object(&definition.key()).await?;
        let known = stored.map(|stored| images(&stored.definition)).unwrap_or_default();
        let mut resolved = Resolved::default();
        for image in images(definition) {
            let is_new_tag = !image.contains('@') && !known.contains(&image);
            if is_new_tag && let Some(tagged) = self.tagged_image(&image)? {
                tagged.resolve(image, &mut resolved);
            }
        }
        self.allow_emulation(definition, None, &mut resolved)?;
        Ok(resolved)
    }

    /// Returns all pushed images by fully qualified name.
    pub fn pushed_images(self) -> Result<BTreeMap<String, PushedImage>, Error> {
        self.images_in(&IMAGES)
    }

    fn images_in(self, table: &Table<ImageName, PushedImage>) -> Result<PushedImages, Error> {
        let found = self.control.scan(table.query())?;
        // Skip unreadable records; pushing again repairs them.
        Ok(table.readable(&found.kvs).map(|(_, it, _)| (full_image_name(&it.image), it)).collect())
    }

    /// Points a tag at `digest`, an image that this node has. Objects that use the tag pick it up
    /// on their next apply or restart.
    pub async fn record_pushed_image(
        self,
        image: &str,
        digest: &str,
        arch: &str,
        actor: &Actor,
    ) -> Result<PushedImage, Error> {
        let pushed = PushedImage {
            image: image.to_owned(),
            digest: digest.to_owned(),
            registry_digest: String::new(),
            arch: arch.to_owned(),
            time: now(),
            node: self.control.node_name().to_owned(),
            by: actor.name.clone(),
        };
        self.record_tagged_image(&pushed).await?;
        Ok(pushed)
    }

    /// Points a tag at an image, replacing any earlier push or pull of that tag.
    pub async fn record_tagged_image(self, image: &PushedImage) -> Result<(), Error> {
        let (pushed, pulled) = (pushed_key(&image.image), pulled_key(&image.image));
        let (key, other) =
            if image.registry_digest.is_empty() { (pushed, pulled) } else { (pulled, pushed) };
        self.control.write(vec![key.put(image), other.delete()]).await.map(drop)
    }

    /// Returns the objects that use the pushed tag but keep running another image until they are
    /// applied or restarted.
    pub async fn outdated_by(self, pushed: &PushedImage) -> Result<Vec<ObjectKey>, Error> {
        let all = [(full_image_name(&pushed.image), pushed.clone())].into();
        let mut outdated = Vec::new();
        for object in self.control.objects().snapshot().await?.objects {
            let wanted = resolve_pushed(&object.definition, None, &all).digests;
            if object.definition.step_of().is_some()
                || wanted
                    .iter()
                    .all(|(image, digest)| object.inputs.images.get(image) == Some(digest))
            {
                continue;
            }
            let key = object.key();
            let (_, replicas) =
                self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
            let runs = |it: &ReplicaView| it.status.image_digest == pushed.digest;
            if replicas.is_empty() || !replicas.iter().all(runs) {
                outdated.push(key);
            }
        }
        Ok(outdated)
    }

    /// Deletes a pushed or pulled tag, so that it resolves through its registry again. Returns whether it
    /// existed.
    pub async fn forget_pushed_image(self, image: &str) -> Result<bool, Error> {
        self.control.strict_barrier().await?;
        let is_known = self.tagged_image(image)?.is_some();
        self.control.write(vec![pushed_key(image).delete(), pulled_key(image).delete()]).await?;
        Ok(is_known)
    }

    /// Returns the stored credentials for an image's registry. Unreadable credentials yield `None`,
    /// so the registry is accessed anonymously.
    pub async fn registry_auth(self, image: &str) -> Option<RegistryAuth> {
        let key = registry_logins(image)
            .into_iter()
            .find(|it| self.control.has_row(&smr_keyspace::OBJECTS.key(it)).unwrap_or(true))?;
        let found = self.control.object(&key).await;
        let found = found.inspect_err(|error| tracing::warn!(%error, "`{key}` cannot be read"));
        let Spec::Httpauth(auth) = found.ok()??.definition.spec else { return None };
        Some(RegistryAuth { username: auth.username, password: auth.password })
    }
}
