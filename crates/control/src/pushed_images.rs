//! Image tags pushed directly to the cluster, and registry credentials.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::{
    Definition, ObjectKey, RegistryAuth, Spec, full_image_name, registry_login, registry_of,
};
use smr_state::{Op, RangeQuery, Txn};

use crate::{
    Actor, Control, Error, ReplicaView,
    cluster::encode,
    control::now,
    digests::{Digests, images},
    keyspace,
};

/// An image pushed to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PushedImage {
    /// Its name, as it was pushed.
    pub image: String,
    /// Its identity: the image id on the engine that it was pushed to.
    pub digest: String,
    /// Time of the push.
    pub time: Timestamp,
    /// Name of the node that it was pushed to.
    pub node: String,
    /// Name of the user who pushed it.
    pub by: String,
}

/// Pushed images by fully qualified name.
pub(crate) type PushedImages = BTreeMap<String, PushedImage>;

/// Returns the digests of those images of a definition that were pushed to the cluster.
pub(crate) fn pushed_digests_of(definition: &Definition, pushed: &PushedImages) -> Digests {
    let found = images(definition).into_iter().filter(|image| !image.contains('@'));
    let found = found.filter_map(|image| {
        let digest = pushed.get(&full_image_name(&image))?.digest.clone();
        Some((image, digest))
    });
    found.collect()
}

impl Control {
    /// Returns the pushed image for a tag, from the local copy.
    pub fn pushed_image(&self, image: &str) -> Result<Option<PushedImage>, Error> {
        let found = self.record(&keyspace::image(&full_image_name(image)))?;
        Ok(found.map(|(image, _)| image))
    }

    /// Returns all pushed images by fully qualified name.
    pub fn pushed_images(&self) -> Result<BTreeMap<String, PushedImage>, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::IMAGES))?;
        // Skip unreadable records; pushing again repairs them.
        let images = found.kvs.iter().filter_map(|kv| serde_json::from_slice(&kv.value).ok());
        Ok(images.map(|it: PushedImage| (full_image_name(&it.image), it)).collect())
    }

    /// Points a tag at `digest`, an image that this node has. Objects that use the tag pick it up
    /// on their next apply or restart.
    pub async fn record_pushed_image(
        &self,
        image: &str,
        digest: &str,
        actor: &Actor,
    ) -> Result<PushedImage, Error> {
        let pushed = PushedImage {
            image: image.to_owned(),
            digest: digest.to_owned(),
            time: now(),
            node: self.node_name().to_owned(),
            by: actor.name.clone(),
        };
        let put = Op::put(keyspace::image(&full_image_name(image)), encode(&pushed));
        self.inner.store.txn(Txn::new().then(put)).await?;
        Ok(pushed)
    }

    /// Returns the objects that use the pushed tag but keep running another image until they are
    /// applied or restarted.
    pub async fn outdated_by(&self, pushed: &PushedImage) -> Result<Vec<ObjectKey>, Error> {
        let all = [(full_image_name(&pushed.image), pushed.clone())].into();
        let mut outdated = Vec::new();
        for object in self.objects().await?.objects {
            let wanted = pushed_digests_of(&object.definition, &all);
            if wanted.iter().all(|(image, digest)| object.inputs.images.get(image) == Some(digest))
            {
                continue;
            }
            let key = object.key();
            let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
            let runs = |it: &ReplicaView| it.status.image_digest == pushed.digest;
            if replicas.is_empty() || !replicas.iter().all(runs) {
                outdated.push(key);
            }
        }
        Ok(outdated)
    }

    /// Deletes a pushed tag, so that it resolves through its registry again. Returns whether it
    /// existed.
    pub async fn forget_pushed_image(&self, image: &str) -> Result<bool, Error> {
        self.linearizable().await?;
        let is_known = self.pushed_image(image)?.is_some();
        let key = keyspace::image(&full_image_name(image));
        self.inner.store.txn(Txn::new().then(Op::delete(key))).await?;
        Ok(is_known)
    }

    /// Returns the stored credentials for an image's registry. Unreadable credentials yield `None`,
    /// so the registry is accessed anonymously.
    pub async fn registry_auth(&self, image: &str) -> Option<RegistryAuth> {
        let key = registry_login(registry_of(image))?;
        let found = self.object(&key).await;
        let found = found.inspect_err(|error| tracing::warn!(%error, "`{key}` cannot be read"));
        let Spec::Httpauth(auth) = found.ok()??.definition.spec else { return None };
        Some(RegistryAuth { username: auth.username, password: auth.password })
    }
}
