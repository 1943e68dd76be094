//! Names two nodes that keep each image which is in no registry, so that it outlives any one node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use smr_keyspace::{NODE_SETTINGS, NODES};
use smr_model::{
    Availability, DiskState, Health, Member, ObjectKey, copied_digest, full_image_name,
};
use smr_planning::{DecryptedObject, GenerationInputs};
use smr_wire::{KeptImage, KeptImageList};
use tokio::time::timeout;

use crate::{
    Error, ImagesHandle,
    images::{
        pushed::{PushedImages, is_from_docker},
        resolve::REGISTRY_TIMEOUT,
    },
};

const KEEPERS: usize = 2;

/// How long a node has to say which images it has.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// An image of a current or last completed release that is in no registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageToKeep {
    /// One of the objects that use it.
    pub object: ObjectKey,
    /// Its reference, with the digest.
    pub image: String,
    /// The ids of the nodes that keep it.
    pub keepers: Vec<u64>,
}

/// Chooses among nodes with the state of their disks. The images of a group share layers, and so their
/// keepers. With a hash per node, losing one changes no other.
fn keepers(group: &str, candidates: &[(u64, DiskState)]) -> Vec<u64> {
    let mut ranked = candidates.to_vec();
    ranked.sort_by_cached_key(|(id, disk)| {
        (*disk, smr_ingress::stable_hash([group.as_bytes(), &id.to_le_bytes()]))
    });
    ranked.into_iter().take(KEEPERS).map(|(id, _)| id).collect()
}

/// Returns the built and pushed images of a generation, each with its digest.
fn shipped(object: &DecryptedObject, pushed: &PushedImages) -> Vec<String> {
    let is_shipped = |name: &String| {
        object.inputs.built.contains_key(name) || pushed.contains_key(&full_image_name(name))
    };
    let pins = object
        .inputs
        .images
        .iter()
        .filter(|(name, _)| is_shipped(name) && !is_from_docker(&object.definition));
    pins.map(|(name, digest)| format!("{name}@{digest}")).collect()
}

/// Returns the images of a generation that came from no registry, and were found on one of `nodes`.
fn found_on(object: &DecryptedObject, nodes: &BTreeSet<u64>) -> Vec<String> {
    let mut found = Vec::new();
    for (tag, images) in &object.inputs.recorded.0 {
        // The containerd image store gives every image its id as a digest. Only a registry's answer at
        // the apply then tells a pulled one.
        let is_in_registry = object.inputs.platforms.contains_key(tag);
        let local = images.0.iter().filter(|it| {
            !it.id.is_empty()
                && (it.digest.is_empty() || (it.digest.ends_with(&it.id) && !is_in_registry))
        });
        let there = local.filter(|it| it.node.is_some_and(|node| nodes.contains(&node)));
        found.extend(there.map(|it| format!("{tag}@{}", it.id)));
    }
    found
}

fn digest_of(image: &str) -> &str {
    image.rsplit('@').next().unwrap_or(image)
}

impl ImagesHandle<'_> {
    /// Returns the images that need keepers, from the local copy.
    pub fn images_to_keep(self) -> Result<Vec<ImageToKeep>, Error> {
        let (pushed, mut images) = (self.pushed_images()?, BTreeMap::new());
        // These are about to be restricted, and no node takes an image from them afterwards.
        let workers = self.control.nodes().members()?.into_iter().filter(Member::is_trusted_worker);
        let workers: BTreeSet<u64> = workers.map(|it| it.id).collect();
        let is_wanted: fn(&GenerationInputs) -> bool =
            if workers.is_empty() { |it| !it.images.is_empty() } else { |_| true };
        for current in self.control.planner().services_in(None, is_wanted)? {
            let key = current.key();
            let completed = current
                .lineage
                .last_completed
                .and_then(|it| self.control.objects().generation(&key, it).ok()?);
            // Agents record images in the history only.
            let recorded =
                self.control.objects().generation(&key, current.generation).ok().flatten();
            for object in completed.iter().chain(&recorded).chain([&current]) {
                for image in shipped(object, &pushed).into_iter().chain(found_on(object, &workers))
                {
                    images.entry((key.group.clone(), image)).or_insert_with(|| key.clone());
                }
            }
        }
        images.extend(self.large_images_to_keep()?);
        if images.is_empty() {
            return Ok(Vec::new());
        }
        let mut candidates = Vec::new();
        for id in self.live_managers()?.difference(&workers).copied() {
            let is_drained = self
                .control
                .row(&NODE_SETTINGS.key(id))?
                .is_some_and(|it| it.availability == Availability::Drain);
            let status = self.control.row(&NODES.key(id))?.filter(|_| !is_drained);
            candidates
                .extend(status.map(|it| (id, it.disk.map(|it| it.state).unwrap_or_default())));
        }
        let assign = |((group, image), object): ((String, _), _)| ImageToKeep {
            object,
            image,
            keepers: keepers(&group, &candidates),
        };
        Ok(images.into_iter().map(assign).collect())
    }

    /// Returns the images with the large files of current and last completed releases, each with its group.
    fn large_images_to_keep(self) -> Result<BTreeMap<(String, String), ObjectKey>, Error> {
        let (planner, mut images) = (self.control.planner(), BTreeMap::new());
        for group in planner.all_large_images()?.into_keys() {
            for current in planner.services_in(Some(group.as_str()), |_| true)? {
                let key = current.key();
                let completed = current.lineage.last_completed;
                let completed =
                    completed.and_then(|it| self.control.objects().generation(&key, it).ok()?);
                for object in completed.iter().chain([&current]) {
                    for image in planner.large_images(object).unwrap_or_default() {
                        images.insert((group.clone(), image), key.clone());
                    }
                }
            }
        }
        Ok(images)
    }

    /// Returns the images with the large files of a service's current generation, from the local copy.
    pub fn large_images_of(self, key: &ObjectKey) -> Result<BTreeSet<String>, Error> {
        Ok(self.control.planner().current_large_images(key)?)
    }

    /// Returns the digests of the images with large files that a release or a rollback may need.
    pub fn large_image_digests(self) -> Result<Vec<String>, Error> {
        let all = self.control.planner().all_large_images()?;
        Ok(all.values().flatten().map(|it| digest_of(it).to_owned()).collect())
    }

    /// Asks the keepers which of their images they have.
    pub async fn kept_images(self) -> Result<KeptImageList, Error> {
        self.control.barrier().await?;
        let (wanted, names) = (self.images_to_keep()?, self.control.nodes().node_names()?);
        let images: Vec<_> = wanted.iter().map(|it| it.image.clone()).collect();
        let keepers = wanted.iter().flat_map(|it| it.keepers.clone()).collect();
        let mut present = self.digests_on(keepers, &images).await;

        let is_seen = |it: &ImageToKeep, present: &Digests| {
            present.values().flatten().any(|all| all.contains(digest_of(&it.image)))
        };
        if !wanted.iter().all(|it| is_seen(it, &present)) {
            let others =
                self.live_managers()?.into_iter().filter(|id| !present.contains_key(id)).collect();
            present.extend(self.digests_on(others, &images).await);
        }
        // A busy node that has not answered may well have the image.
        let have_all_answered = present.values().all(Option::is_some);

        let item = |it: &ImageToKeep| {
            let lacks = |id: &&u64| {
                present
                    .get(id)
                    .and_then(Option::as_ref)
                    .is_none_or(|all| !all.contains(digest_of(&it.image)))
            };
            let pending =
                it.keepers.iter().filter(lacks).filter_map(|id| names.get(id).cloned()).collect();
            KeptImage {
                group: it.object.group.clone(),
                image: it.image.clone(),
                pending,
                lost: have_all_answered && !is_seen(it, &present),
            }
        };
        Ok(KeptImageList { items: wanted.iter().map(item).collect() })
    }

    /// Returns whether an image that some node has is on none of its keepers yet.
    pub async fn has_images_to_copy(self) -> Result<bool, Error> {
        let wanted = self.images_to_keep()?;
        if wanted.is_empty() {
            return Ok(false);
        }
        let images: Vec<_> = wanted.iter().map(|it| it.image.clone()).collect();
        let present = self.digests_on(self.live_managers()?, &images).await;

        let is_waiting = |kept: &ImageToKeep| {
            let has = |all: &BTreeSet<String>| all.contains(digest_of(&kept.image));
            // A node that is up and has not answered may well have it.
            let may_exist = present.values().any(|all| all.as_ref().is_none_or(has));
            let mut keepers = kept.keepers.iter().filter_map(|id| present.get(id)?.as_ref());
            may_exist && !kept.keepers.is_empty() && !keepers.any(has)
        };
        Ok(wanted.iter().any(is_waiting))
    }

    /// Refuses a rollback that would wait for ever for an image.
    pub(crate) async fn check_restorable_images(
        self,
        original: &DecryptedObject,
        current: &DecryptedObject,
    ) -> Result<(), Error> {
        self.check_pulled_image(original, current).await?;

        let mut needed = shipped(original, &self.pushed_images()?);
        needed.retain(|image| current.inputs.images.values().all(|it| it != digest_of(image)));
        let large = self.control.planner().large_images(original)?;
        let large_in_use = self.control.planner().large_images(current)?;
        needed.extend(large.difference(&large_in_use).cloned());
        let Some(registries) = self.control.inner.registries.get().filter(|_| !needed.is_empty())
        else {
            return Ok(());
        };
        let answers = self.digests_on(self.live_managers()?, &needed).await;
        // Without any answer, nothing is known.
        let is_known = answers.values().any(Option::is_some);
        let present: BTreeSet<_> = answers.into_values().flatten().flatten().collect();

        let key = original.key();
        for image in needed.into_iter().filter(|it| is_known && !present.contains(digest_of(it))) {
            // The tag may have come from its registry until it was first pushed.
            if !self.is_build(&key, &image) && !large.contains(&image) {
                let query = registries.digest(image.clone(), self.registry_auth(&image).await);
                if let Ok(Ok(_)) = timeout(REGISTRY_TIMEOUT, query).await {
                    continue;
                }
            }
            return Err(Error::Rollback {
                problem: format!(
                    "generation {} of `{key}` cannot be restored: no reachable node has `{image}`",
                    original.generation
                ),
                hint: "nothing was changed; check out that version, and build or push it again"
                    .to_owned(),
            });
        }
        Ok(())
    }

    /// Other nodes take no image from a restricted worker.
    fn live_managers(self) -> Result<BTreeSet<u64>, Error> {
        let health = self.control.nodes().node_health()?;
        let managers =
            self.control.nodes().members()?.into_iter().filter(|it| !it.restricted).map(|it| it.id);
        Ok(managers.filter(|id| health.get(id).is_none_or(|it| it.state != Health::Down)).collect())
    }

    /// Asks `nodes` which of these images they have.
    async fn digests_on(self, nodes: BTreeSet<u64>, images: &[String]) -> Digests {
        let Some(registries) = self.control.inner.registries.get() else { return Digests::new() };
        let ask = async |id: u64| {
            let offers = timeout(LIST_TIMEOUT, registries.node_images(id, images.to_vec()));
            let digests = offers.await.ok()??.into_iter().flat_map(|offer| {
                let copies = offer.references.into_iter().filter_map(|name| copied_digest(&name));
                copies.chain([offer.id])
            });
            Some(digests.collect())
        };
        let answers = join_all(nodes.iter().copied().map(ask)).await;
        nodes.into_iter().zip(answers).collect()
    }
}

/// The digests of the images on each node; `None` for a node that did not respond.
type Digests = BTreeMap<u64, Option<BTreeSet<String>>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keeper_stays_when_another_node_goes_and_a_low_disk_comes_last() {
        let nodes: Vec<_> =
            (1..=5).map(|id| (id, if id == 5 { DiskState::Low } else { DiskState::Ok })).collect();
        let mut used = BTreeSet::new();
        for group in (0..50).map(|it| format!("shop-{it}")) {
            let before = keepers(&group, &nodes);
            for lost in 1..=5 {
                let after = keepers(
                    &group,
                    &nodes.iter().copied().filter(|it| it.0 != lost).collect::<Vec<_>>(),
                );
                assert!(
                    after.len() == 2 && before.iter().all(|it| *it == lost || after.contains(it))
                );
            }
            used.extend(before);
        }
        assert_eq!(used, [1, 2, 3, 4].into());
        assert_eq!(keepers("shop", &nodes[3..]), [4, 5]);
    }
}
