//! Resolves image tags to digests. Tags can move, so each generation pins its digests and all its
//! replicas run the same image.
//!
//! The registry is queried when a user applies a definition with `pullPolicy: Always`, and when a
//! restart asks for new images. The digest then stays fixed even if the tag moves. Images pushed to
//! the cluster resolve without a registry, on every apply and restart.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use smr_model::{
    DEFAULT_PREFIX, Definition, ObjectKey, Owner, RegistryAuth, ReplicaKey, Spec, is_scale_only,
    spec::PullPolicy,
};
use smr_reconcile::{NodeFacts, render};
use smr_wire::{FieldChange, Warning};

use crate::{
    Control, Error,
    control::now,
    digests::Digests,
    pushed_images::{is_from_docker, pushed_digests_of},
    registries::Registries,
};

/// Timeout for registry queries.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// When registries are queried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResolvePolicy {
    /// A user's apply: for every image with `pullPolicy: Always`.
    OnApply,
    /// A source that reapplies its definitions repeatedly: only for new or changed definitions.
    IfChanged,
    /// An explicit request for new images: for every pull policy except `Never`.
    Forced,
}

/// Returns digest changes in the form of field changes.
pub(crate) fn changes(before: &Digests, after: &Digests) -> Vec<FieldChange> {
    let moved = after.iter().filter(|(image, digest)| before.get(*image) != Some(*digest));
    let change = |(image, digest): (&String, &String)| FieldChange {
        op: "replace".to_owned(),
        path: format!("image {image}"),
        old: before.get(image).cloned().map(Into::into),
        new: Some(digest.clone().into()),
    };
    moved.map(change).collect()
}

impl Control {
    /// Sets the registry client. Without one, registries are never queried.
    pub fn set_registries(&self, registries: Arc<dyn Registries>) {
        // Only the first call takes effect.
        let _ = self.inner.registries.set(registries);
    }

    /// Resolves the image digests of `definitions`. Failed lookups become warnings.
    pub(crate) async fn resolve_digests(
        &self,
        definitions: &[Definition],
        owner: Option<&Owner>,
        ask: ResolvePolicy,
    ) -> Result<(BTreeMap<ObjectKey, Digests>, Vec<Warning>), Error> {
        let registries = self.inner.registries.get();
        let pushed = self.pushed_images()?;
        let should_query = |policy: PullPolicy| match ask {
            _ if registries.is_none() => false,
            ResolvePolicy::Forced => policy != PullPolicy::Never,
            ResolvePolicy::OnApply | ResolvePolicy::IfChanged => policy == PullPolicy::Always,
        };
        let is_candidate = |definition: &&Definition| match &definition.spec {
            Spec::Containers(spec, init) => {
                let init = init.as_ref().is_some_and(|init| should_query(init.pull_policy));
                let has_pushed = || !pushed_digests_of(definition, &pushed).is_empty();
                definition.prefix == DEFAULT_PREFIX
                    && (should_query(spec.pull_policy) || init || has_pushed())
            }
            _ => false,
        };
        // A Docker client pulls before it creates a container, so the registry is not asked again.
        let (from_docker, others): (Vec<_>, Vec<_>) =
            definitions.iter().partition(|it| is_from_docker(it) && ask != ResolvePolicy::Forced);
        let mut found = BTreeMap::<ObjectKey, Digests>::new();
        for definition in
            from_docker.into_iter().filter(|it| matches!(it.spec, Spec::Containers(..)))
        {
            let digests = self.new_docker_digests(definition).await?;
            if !digests.is_empty() {
                found.insert(definition.key(), digests);
            }
        }
        let mut candidates = others.into_iter().filter(is_candidate).peekable();
        if candidates.peek().is_none() {
            return Ok((found, Vec::new()));
        }
        let objects = self.objects().await?.objects;
        let stored = objects.iter().map(|object| (object.key(), object.definition.clone()));
        let stored: BTreeMap<ObjectKey, Definition> = stored.collect();
        let mut known = stored.clone();
        known.extend(definitions.iter().map(|it| (it.key(), it.clone())));
        let node = NodeFacts { name: self.node_name().to_owned(), is_origin: false };
        let mut queries = BTreeMap::new();
        for definition in candidates {
            let mut definition = definition.clone();
            definition.meta.owner = owner.cloned();
            // Replace masked values, including credentials, with the stored ones.
            let definition = self.load_stored(&definition, owner)?.wanted;
            let key = definition.key();
            let before = stored.get(&key);
            let is_new =
                before.is_none_or(|it| *it != definition && !is_scale_only(it, &definition));
            if ask == ResolvePolicy::IfChanged && !is_new {
                continue;
            }
            let pushed_digests = pushed_digests_of(&definition, &pushed);
            if !pushed_digests.is_empty() {
                found.insert(key.clone(), pushed_digests.clone());
            }
            let replica = ReplicaKey::new(&key.group, &key.name, 1);
            // A definition that cannot be rendered yet is not pulled either, so skip it.
            let (Ok(rendered), _) = render(&replica, &definition, &known, &node, now()) else {
                continue;
            };
            let init =
                rendered.init.map(|init| (init.image, rendered.init_auth, rendered.init_pull));
            let main = (rendered.main.image, rendered.auth, rendered.pull);
            for (image, auth, policy) in std::iter::once(main).chain(init) {
                let is_unresolved = !image.contains('@') && !pushed_digests.contains_key(&image);
                if should_query(policy) && is_unresolved {
                    queries.insert((key.clone(), image), auth);
                }
            }
        }
        let Some(registries) = registries else { return Ok((found, Vec::new())) };
        let ask = |((key, image), auth): ((ObjectKey, String), Option<RegistryAuth>)| async move {
            let auth = match auth {
                Some(auth) => Some(auth),
                None => self.registry_auth(&image).await,
            };
            let response =
                tokio::time::timeout(REGISTRY_TIMEOUT, registries.digest(image.clone(), auth));
            let timed_out = || Err(format!("timed out after {} s", REGISTRY_TIMEOUT.as_secs()));
            (key, image, response.await.unwrap_or_else(|_| timed_out()))
        };
        let mut warnings = Vec::new();
        for (key, image, response) in join_all(queries.into_iter().map(ask)).await {
            match response {
                Ok(digest) => drop(found.entry(key).or_default().insert(image, digest)),
                Err(why) => {
                    let message = format!(
                        "{key}: failed to resolve `{image}` in its registry, so no newer image is rolled out: {why}"
                    );
                    warnings.push(Warning { message });
                }
            }
        }
        Ok((found, warnings))
    }
}
