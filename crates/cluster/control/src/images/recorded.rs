//! Stores the images that agents record for tags without a pinned digest, and finds rebuilt tags.
//!
//! Agents write only history entries. Rewriting the object would change its revision, which clients
//! use to detect concurrent changes.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use smr_keyspace::HISTORY;
use smr_model::{
    Definition, ImageOffer, ObjectKey, Spec, annotations::FORCE_LABEL, spec::PullPolicy,
};
use smr_placement::{ReplicaNode, TagImages};
use smr_planning::{DecryptedObject, ReplicaView, Resolved, images};
use smr_scheduler::platform_arch;
use smr_wire::Warning;

use crate::{Error, ImagesHandle, images::pushed::resolve_pushed};

/// How long a restart waits for a node's list of images.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an apply waits for it, which needs it only for a warning.
const WARNING_TIMEOUT: Duration = Duration::from_secs(1);

/// What nodes have of the images of one apply. Each node is asked once.
#[derive(Default)]
struct NodeImages {
    /// The references to ask for.
    wanted: Vec<String>,
    /// The answers by node id; `None` for a node that did not respond.
    answers: BTreeMap<u64, Option<Vec<ImageOffer>>>,
}

impl ImagesHandle<'_> {
    /// Changes the images that are recorded for `tag` at a generation, and returns them. Later
    /// generations that inherit the tag get them too. Writes nothing if nothing changes.
    pub async fn record_image(
        self,
        key: &ObjectKey,
        generation: u64,
        tag: &str,
        change: impl Fn(&mut TagImages),
    ) -> Result<TagImages, Error> {
        self.control
            .update_optimistically(&key.to_string(), async |tx| {
                let kept = self.control.planner().generations(key)?;
                let (earlier, later) =
                    kept.split_at(kept.partition_point(|it| it.generation < generation));
                let has_tag = |it: &&DecryptedObject| it.unpinned_tags().iter().any(|it| it == tag);
                let recorded = |it: &DecryptedObject| it.inputs.recorded.0.get(tag).cloned();
                let later: Vec<_> = later.iter().take_while(has_tag).collect();
                let Some(first) = later.first() else { return Ok(TagImages::default()) };
                // Generations that follow each other quickly may start their containers in any order.
                let earlier = earlier.iter().rev().take_while(has_tag);
                let mut nearest = [*first].into_iter().chain(earlier).chain(later.iter().copied());
                let before = nearest.find_map(recorded).unwrap_or_default();
                let mut after = before.clone();
                change(&mut after);

                let heirs =
                    later.iter().take_while(|it| recorded(it).is_none_or(|it| it == before));
                for object in heirs.filter(|it| recorded(it).unwrap_or_default() != after) {
                    let path = HISTORY.key((key, object.generation));
                    let seen = if self.control.has_row(&path)? { object.revision } else { 0 };
                    let mut object = (*object).clone();
                    object.inputs.recorded.0.insert(tag.to_owned(), after.clone());
                    tx.require(path.unchanged(seen));
                    tx.push(path.put_raw(object.encode(self.control.cipher())?));
                }
                let next = kept.last().map_or(0, |it| it.generation + 1);
                tx.require(HISTORY.key((key, next)).unchanged(0));
                Ok(after)
            })
            .await
    }

    /// Resolves the images that a restart adopts: pushed ones, and those rebuilt on a replica's node.
    pub(crate) async fn resolve_for_restart(self, key: &ObjectKey) -> Result<Resolved, Error> {
        let stored = self.control.releases().require_object(key).await?;
        // New code must not start without its migration, nor a migration without its code.
        if stored.definition.step_of().is_some()
            || !self.control.planner().stored_steps(&stored.definition)?.is_empty()
        {
            return Ok(Resolved::default());
        }
        let mut resolved =
            resolve_pushed(&stored.definition, Some(&stored.inputs), &self.pushed_images()?);
        resolved.rebuilt = self
            .rebuilt_tags(
                &stored,
                &mut NodeImages {
                    wanted: self.unbuilt_images(std::slice::from_ref(&stored.definition))?,
                    ..NodeImages::default()
                },
                RESTART_TIMEOUT,
            )
            .await?;
        resolved.rebuilt.retain(|tag, _| !resolved.digests.contains_key(tag));
        self.allow_emulation(&stored.definition, Some(&stored.inputs), &mut resolved)?;
        Ok(resolved)
    }

    /// Warns about rebuilt tags that `definitions` will not roll out. Swarm's forced update is its
    /// restart, so it adopts them in `found`. With `skips_unchanged`, only changes are looked at.
    pub(crate) async fn check_rebuilt_tags(
        self,
        definitions: &[Definition],
        skips_unchanged: bool,
        found: &mut BTreeMap<ObjectKey, Resolved>,
    ) -> Result<Vec<Warning>, Error> {
        let mut nodes =
            NodeImages { wanted: self.unbuilt_images(definitions)?, ..NodeImages::default() };
        let mut warnings = Vec::new();
        for definition in definitions {
            let (key, Spec::Containers(spec, _)) = (definition.key(), &definition.spec) else {
                continue;
            };
            let Some(stored) = self.control.object(&key).await? else { continue };
            let Spec::Containers(before, _) = &stored.definition.spec else { continue };
            let tags = images(definition);
            let is_inherited = images(&stored.definition).iter().any(|it| tags.contains(it));
            if !is_inherited || (skips_unchanged && stored.definition.spec == definition.spec) {
                continue;
            }
            let is_forced = spec
                .labels
                .get(FORCE_LABEL)
                .is_some_and(|it| before.labels.get(FORCE_LABEL) != Some(it));
            let limit = if is_forced { RESTART_TIMEOUT } else { WARNING_TIMEOUT };
            for (tag, images) in self.rebuilt_tags(&stored, &mut nodes, limit).await? {
                let resolved = found.entry(key.clone()).or_default();
                let pinned = resolved.digests.get(&tag);
                if !tags.contains(&tag)
                    || pinned.is_some_and(|it| stored.inputs.images.get(&tag) != Some(it))
                {
                    continue;
                }
                let command = match self.pushed_image(&tag)? {
                    Some(_) => format!("smrctl image push {tag}` there and apply again"),
                    None if !is_forced => format!("smrctl restart {key}` to roll it out"),
                    None => {
                        resolved.rebuilt.insert(tag, images);
                        continue;
                    }
                };
                let node = images.0.last().and_then(|it| it.node).unwrap_or_default();
                let node = self
                    .control
                    .nodes()
                    .node_names()?
                    .remove(&node)
                    .unwrap_or_else(|| node.to_string());
                let message = format!(
                    "{key}: keeps its image, although `{tag}` is now another image on node `{node}`; run `{command}"
                );
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
    }

    /// Returns the tags that these objects run, except builds, and the images recorded for those tags.
    fn unbuilt_images(self, definitions: &[Definition]) -> Result<Vec<String>, Error> {
        let mut references = std::collections::BTreeSet::new();
        for key in definitions
            .iter()
            .filter(|it| matches!(it.spec, Spec::Containers(..)))
            .map(Definition::key)
        {
            let Ok(Some(stored)) = self.control.stored_object(&key) else { continue };
            let current =
                self.control.objects().generation(&key, stored.generation)?.unwrap_or(stored);

            for tag in images(&current.definition) {
                if !tag.contains('@') && !current.inputs.built.contains_key(&tag) {
                    let recorded =
                        current.inputs.recorded.0.get(&tag).into_iter().flat_map(|it| &it.0);
                    references.extend(recorded.map(|image| format!("{tag}@{}", image.id)));
                    references.insert(tag);
                }
            }
        }
        Ok(references.into_iter().collect())
    }

    /// Returns the tags of an object that were rebuilt on the nodes of its replicas, each with the
    /// images to record. Nodes that are not in `nodes` yet are asked for their images and added.
    async fn rebuilt_tags(
        self,
        stored: &DecryptedObject,
        nodes: &mut NodeImages,
        limit: Duration,
    ) -> Result<BTreeMap<String, TagImages>, Error> {
        let (mut rebuilt, key) = (BTreeMap::new(), &stored.key());
        let current = self
            .control
            .objects()
            .object_at(key, stored.generation)
            .await?
            .filter(|it| !it.is_kept());
        let (Some(registries), Some(current)) = (self.control.inner.registries.get(), current)
        else {
            return Ok(rebuilt);
        };
        let Spec::Containers(main, init) = &current.definition.spec else { return Ok(rebuilt) };

        let (_, mut replicas) =
            self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
        replicas.retain(|it| it.is_reported && !it.status.node_down);

        let mut new: Vec<u64> = replicas.iter().map(|it| it.status.node_id).collect();
        let NodeImages { wanted, answers: nodes } = nodes;
        new.retain(|id| {
            !wanted.is_empty() && !nodes.contains_key(id) && nodes.insert(*id, None).is_none()
        });
        let ask = async |id| {
            let answer = tokio::time::timeout(limit, registries.node_images(id, wanted.clone()));
            (id, answer.await.ok().flatten())
        };
        nodes.extend(futures_util::future::join_all(new.into_iter().map(ask)).await);

        let machines = self.control.planner().node_machines()?;
        let replicas = replicas.iter().filter_map(|ReplicaView { status, .. }| {
            let (node, image_id) = (status.node_id, status.container.image_id.as_str());
            let (arch, images) = (platform_arch(machines.get(&node)?), nodes.get(&node)?.as_ref()?);
            Some(ReplicaNode { node, arch, image_id, images })
        });
        let replicas: Vec<_> = replicas.collect();

        for spec in init.iter().chain([main]) {
            let (tag, inputs) = (spec.image_reference(), &current.inputs);
            let pinned = inputs.images.get(&tag);
            // With `Always`, the registry decides.
            if tag.contains('@')
                || inputs.built.contains_key(&tag)
                || (pinned.is_some() && spec.pull_policy == PullPolicy::Always)
            {
                continue;
            }

            let has_same_image = |it: &&DecryptedObject| {
                images(&it.definition).contains(&tag)
                    && it.inputs.images.get(&tag) == pinned
                    && !it.inputs.recorded.differs_from(&inputs.recorded)
            };
            let recorded = inputs.recorded.0.get(&tag).cloned().unwrap_or_default();
            let find = |since| recorded.rebuilt(&tag, pinned.map(String::as_str), since, &replicas);
            // Most tags have not moved, and need no look at the history.
            if find(Timestamp::MIN).is_some() {
                let kept = self.control.planner().generations(key)?;
                let first = kept.iter().rev().take_while(has_same_image).last().unwrap_or(&current);
                rebuilt.extend(find(first.updated).map(|images| (tag.clone(), images)));
            }
        }
        Ok(rebuilt)
    }
}
