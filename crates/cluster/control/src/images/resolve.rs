//! Resolves image tags to digests. Tags can move, so each generation pins its digests and all its
//! replicas run the same image.
//!
//! The registry is queried when a user applies a definition with `pullPolicy: Always`, and when a
//! restart asks for new images. The digest then stays fixed even if the tag moves. Images pushed to
//! the cluster resolve without a registry, on every apply and restart. For all other tags, the
//! first container's image is recorded (`recorded.rs`).
//!
//! The same answers name the image's platforms. In a cluster of several architectures, placement
//! needs them for every image, so the registry is also asked about images that are not pinned.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use smr_model::{
    DEFAULT_PREFIX, Definition, Kind, ObjectKey, Owner, ReplicaKey, Spec, full_image_name,
    is_scale_only, spec::PullPolicy,
};
use smr_planning::{GenerationInputs, PushedImage, Resolved, images};
use smr_reconcile::{NodeFacts, Rendered, render};
use smr_scheduler::runs_natively;
use smr_wire::{BuiltImage, Warning};

use crate::{
    Error, ImagesHandle, Registries, declared_platforms,
    images::{
        pushed::{is_from_docker, resolve_pushed},
        queries::Query,
    },
    now,
};

/// Timeout for registry queries.
pub(crate) const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The resolved images by object, and warnings about those that could not be resolved.
type Resolution = (BTreeMap<ObjectKey, Resolved>, Vec<Warning>);

impl<'a> ImagesHandle<'a> {
    /// Sets the registry client. Without one, registries are never queried.
    pub fn set_registries(self, registries: Arc<dyn Registries>) {
        // Only the first call takes effect.
        let _ = self.control.inner.registries.set(registries);
    }

    /// Resolves the image digests and platforms of `definitions`. A failed lookup of a digest is an
    /// error, or with `ignores_failures` a warning.
    ///
    /// The future is boxed, because an `async fn` is compiled again in each crate that awaits it.
    pub(crate) fn resolve_digests(
        self,
        definitions: &'a [Definition],
        owner: Option<&'a Owner>,
        ask: ResolvePolicy,
        builds: &'a [BuiltImage],
        ignores_failures: bool,
    ) -> BoxFuture<'a, Result<Resolution, Error>> {
        Box::pin(async move {
            let (mut found, mut warnings) =
                self.resolve_pins(definitions, owner, ask, builds, ignores_failures).await?;
            let skips_unchanged = ask != ResolvePolicy::OnApply;
            warnings
                .extend(self.check_rebuilt_tags(definitions, skips_unchanged, &mut found).await?);
            Ok((found, warnings))
        })
    }

    async fn resolve_pins(
        self,
        definitions: &[Definition],
        owner: Option<&Owner>,
        ask: ResolvePolicy,
        builds: &[BuiltImage],
        ignores_failures: bool,
    ) -> Result<Resolution, Error> {
        let has_registries = self.control.inner.registries.get().is_some();
        let pushed = self.pushed_images()?;
        let mut machines = BTreeSet::new();
        if has_registries && definitions.iter().any(may_need_platforms) {
            machines = self.node_architectures()?;
        }
        let rules = QueryRules { ask, has_registries, machines, builds };

        // A Docker client pulls before it creates a container, so the registry is not asked again.
        let (from_docker, mut candidates): (Vec<&Definition>, Vec<&Definition>) =
            definitions.iter().partition(|it| is_from_docker(it) && ask != ResolvePolicy::Forced);
        let mut found = BTreeMap::<ObjectKey, Resolved>::new();
        for definition in
            from_docker.into_iter().filter(|it| matches!(it.spec, Spec::Containers(..)))
        {
            found.insert(definition.key(), self.new_docker_digests(definition).await?);
        }

        candidates.retain(|it| rules.is_candidate(it, &pushed));
        if candidates.is_empty() {
            return Ok((found, Vec::new()));
        }

        let objects = self.control.objects().snapshot().await?.objects;
        let stored = objects.iter().map(|object| (object.key(), object.definition.clone()));
        let stored: BTreeMap<ObjectKey, Definition> = stored.collect();
        let inputs: BTreeMap<_, _> = objects.iter().map(|it| (it.key(), &it.inputs)).collect();
        let mut known = stored.clone();
        known.extend(definitions.iter().map(|it| (it.key(), it.clone())));
        let node = NodeFacts { name: self.control.node_name().to_owned(), is_origin: false };

        let mut queries = Vec::<Query>::new();
        for definition in candidates {
            let mut definition = definition.clone();
            definition.meta.owner = owner.cloned();
            // Replace masked values, including credentials, with the stored ones.
            let definition = self.control.planner().normalized(&definition, owner)?;

            let key = definition.key();
            let before = stored.get(&key);
            let is_new =
                before.is_none_or(|it| *it != definition && !is_scale_only(it, &definition));
            if ask == ResolvePolicy::IfChanged && !is_new {
                continue;
            }

            let own = inputs.get(&key).copied();
            let resolved =
                found.entry(key.clone()).or_insert(resolve_pushed(&definition, own, &pushed));
            let replica = ReplicaKey::new(&key.group, &key.name, 1);
            // A definition that cannot be rendered yet is not pulled either, so skip it.
            let (Ok(rendered), _) = render(&replica, &definition, &known, &node, now()) else {
                continue;
            };
            rules.add_queries(&definition, rendered, own, is_new, resolved, &mut queries);
        }

        let warnings = self.ask_registries(queries, ignores_failures, &mut found).await?;
        for (key, resolved) in &mut found {
            if let Some(definition) = known.get(key) {
                self.allow_emulation(definition, inputs.get(key).copied(), resolved)?;
            }
        }
        Ok((found, warnings))
    }
}

/// Decides which images of a request the registries are asked about.
struct QueryRules<'a> {
    ask: ResolvePolicy,
    has_registries: bool,
    /// The architectures of the nodes. Empty if no platforms can be needed or asked for.
    machines: BTreeSet<String>,
    builds: &'a [BuiltImage],
}

impl QueryRules<'_> {
    fn should_query(&self, policy: PullPolicy) -> bool {
        match self.ask {
            _ if !self.has_registries => false,
            ResolvePolicy::Forced => policy != PullPolicy::Never,
            ResolvePolicy::OnApply | ResolvePolicy::IfChanged => policy == PullPolicy::Always,
        }
    }

    fn needs_platforms(&self, definition: &Definition) -> bool {
        self.machines.len() > 1 && may_need_platforms(definition)
    }

    fn is_for_all_nodes(&self, platforms: &[String]) -> bool {
        self.machines.iter().all(|machine| platforms.iter().any(|it| runs_natively(machine, it)))
    }

    fn is_new_build(&self, key: &ObjectKey, image: &str) -> bool {
        self.builds
            .iter()
            .any(|it| it.group == key.group && full_image_name(&it.image) == full_image_name(image))
    }

    /// Returns whether a definition may have an image to resolve.
    fn is_candidate(
        &self,
        definition: &Definition,
        pushed: &BTreeMap<String, PushedImage>,
    ) -> bool {
        let Spec::Containers(spec, init) = &definition.spec else { return false };
        let init = init.as_ref().is_some_and(|init| self.should_query(init.pull_policy));
        let has_pushed = || !resolve_pushed(definition, None, pushed).digests.is_empty();
        definition.prefix == DEFAULT_PREFIX
            && (self.should_query(spec.pull_policy)
                || init
                || has_pushed()
                || self.needs_platforms(definition))
    }

    /// Adds the queries for those images of a definition that are neither built nor `resolved` yet.
    fn add_queries(
        &self,
        definition: &Definition,
        rendered: Rendered,
        stored: Option<&GenerationInputs>,
        is_new: bool,
        resolved: &mut Resolved,
        queries: &mut Vec<Query>,
    ) {
        let key = definition.key();
        let init = rendered.init.map(|init| (init.image, rendered.init_auth, rendered.init_pull));
        let main = (rendered.main.image, rendered.auth, rendered.pull);

        for (image, auth, policy) in std::iter::once(main).chain(init) {
            let is_asked = queries.last().is_some_and(|it| it.key == key && it.image == image);
            let is_built = policy != PullPolicy::Always
                && stored.is_some_and(|it| it.built.contains_key(&image));
            let is_new_build = self.is_new_build(&key, &image);
            if is_asked || is_built || is_new_build || resolved.digests.contains_key(&image) {
                continue;
            }

            let previous = stored.and_then(|it| it.platforms.get(&image));
            // Registries limit requests, so ask again only if the tag may have gained a node.
            let is_known = !is_new && previous.is_some_and(|it| self.is_for_all_nodes(it));
            let pins = self.should_query(policy) && !image.contains('@');
            // The platforms of an image whose name is a template could change with any lookup.
            let wants_platforms = self.needs_platforms(definition)
                && policy != PullPolicy::Never
                && !is_known
                && images(definition).contains(&image);

            let pinned = stored.and_then(|it| it.images.get(&image));
            let reference = match pinned {
                Some(digest) if !pins => format!("{image}@{digest}"),
                _ => image.clone(),
            };
            if wants_platforms
                && !pins
                && let Some(previous) = previous
            {
                // These stay if the registry does not answer.
                resolved.set_platforms(&image, previous.clone());
            }
            if pins || wants_platforms {
                let platforms = previous.cloned().unwrap_or_default();
                let pinned = pinned.filter(|_| pins).map(|it| (it.clone(), platforms));
                queries.push(Query { key: key.clone(), image, reference, auth, pins, pinned });
            }
        }
    }
}

fn may_need_platforms(definition: &Definition) -> bool {
    definition.kind() == Kind::Containers
        && !is_from_docker(definition)
        && declared_platforms(definition).is_empty()
}
