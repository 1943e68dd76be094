//! The images that a generation's tags meant when its first containers were created.
//!
//! Unlike a pinned digest, a recorded image is not part of a container's hash. It only decides which
//! image new containers get, so recording one never replaces a container.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::{ImageOffer, full_image_name};

/// The image of a tag on one architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedImage {
    /// The architecture of the nodes that run it, such as `amd64`.
    pub arch: String,
    /// Its digest in the registry; empty if it came from none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Its id on the engine that it was found on; empty if only the registry named it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The node on which the tag meant this image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// When the first container got it, or for a running container when that was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// The replicas that already ran it before anything was recorded. They keep it, even if other
    /// replicas run another image.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub replicas: BTreeSet<u32>,
    /// Whether a rollback returned to it. The tag is then likely to mean the rejected image.
    #[serde(rename = "restored", skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// Whether it replaces the previous generation's image on request. Not stored.
    #[serde(skip)]
    pub is_adopted: bool,
}

impl RecordedImage {
    /// Returns the digest by which other nodes find the image.
    pub fn identity(&self) -> &str {
        if self.digest.is_empty() { &self.id } else { &self.digest }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.arch == other.arch
            && (self.identity() == other.identity() || (!self.id.is_empty() && self.id == other.id))
    }
}

/// The recorded images of one tag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagImages(pub Vec<RecordedImage>);

/// A replica together with the images of its node.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaNode<'a> {
    /// The node's id.
    pub node: u64,
    /// The node's architecture.
    pub arch: &'a str,
    /// The image id of the replica's main container; empty if it has none.
    pub image_id: &'a str,
    /// All images of the node.
    pub images: &'a [ImageOffer],
}

impl TagImages {
    /// Returns the image for a replica: the one that it already ran, otherwise the one that was
    /// chosen for all, otherwise the most common one.
    pub fn for_replica(&self, arch: &str, index: u32) -> Option<&RecordedImage> {
        let usable = self.0.iter().rev().filter(|it| it.arch == arch);
        usable.max_by_key(|it| {
            (it.replicas.contains(&index), it.replicas.is_empty(), it.replicas.len())
        })
    }

    /// Returns a registry's digest from any architecture, which may cover other ones too.
    pub fn registry_digest(&self) -> Option<&str> {
        self.0.iter().map(|it| it.digest.as_str()).find(|it| !it.is_empty())
    }

    /// Adds the image for a new container, unless its architecture has one.
    pub fn add_first(&mut self, image: &RecordedImage) {
        if self.0.iter().all(|it| it.arch != image.arch) {
            self.0.push(image.clone());
        }
    }

    /// Adds the image that a replica already runs, unless the replica has one, or its container was
    /// created after an image was chosen for all.
    pub fn add_running(&mut self, image: &RecordedImage, index: u32) {
        let is_chosen = |it: &RecordedImage| {
            let is_earlier = it.replicas.is_empty() && (it.time <= image.time || it.is_same(image));
            it.arch == image.arch && (is_earlier || it.replicas.contains(&index))
        };
        if self.0.iter().any(is_chosen) {
            return;
        }
        match self.0.iter_mut().find(|it| it.is_same(image)) {
            Some(known) => known.replicas.extend([index]),
            None => self.0.push(RecordedImage { replicas: [index].into(), ..image.clone() }),
        }
    }

    fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().all(|one| other.0.iter().any(|it| it.is_same(one)))
    }

    /// Returns these images with those that were rebuilt under `tag` on the nodes of `replicas`, or
    /// `None` if there are none. The generations since `since` have used the present images, and
    /// `pinned` is their pinned digest, if any.
    ///
    /// A tag that merely differs must not count: a node may have pulled it long ago, or it may mean
    /// the image that a rollback rejected.
    pub fn rebuilt(
        &self,
        tag: &str,
        pinned: Option<&str>,
        since: Timestamp,
        replicas: &[ReplicaNode<'_>],
    ) -> Option<Self> {
        let tag = full_image_name(tag);
        let is_released = |image: &ImageOffer| {
            let known = self.0.iter().flat_map(|it| [it.id.as_str(), it.digest.as_str()]);
            known.chain(pinned).any(|it| it == image.id || it == image.digest)
        };
        let is_explicit = pinned.is_some() || self.0.iter().any(|it| it.is_restored);
        let mut found = Vec::new();
        for replica in replicas {
            let has_tag =
                |it: &&ImageOffer| it.references.iter().any(|it| full_image_name(it) == tag);
            let Some(tagged) = replica.images.iter().find(has_tag) else { continue };
            if is_released(tagged) || tagged.id == replica.image_id {
                continue;
            }
            let released = replica.images.iter().find(|it| !is_explicit && is_released(it));
            let is_newer = tagged.created > released.and_then(|it| it.created).or(Some(since));
            if is_newer || self.0.iter().any(|it| it.node == Some(replica.node)) {
                found.push((tagged, replica));
            }
        }
        found.sort_by_key(|(image, _)| image.created);
        let mut next = self.clone();
        for (image, replica) in &found {
            next.0.retain(|it| it.arch != replica.arch);
            next.0.push(RecordedImage {
                arch: replica.arch.to_owned(),
                id: image.digest.clone(),
                node: Some(replica.node),
                is_adopted: true,
                ..RecordedImage::default()
            });
        }
        (!found.is_empty()).then_some(next)
    }
}

/// The recorded images of a generation, by reference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedImages(pub BTreeMap<String, TagImages>);

impl RecordedImages {
    /// Returns whether nothing is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a tag that both have means other images. One that was only recorded for more
    /// architectures or replicas does not count.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.0.iter().any(|(tag, own)| {
            other.0.get(tag).is_some_and(|other| !own.is_subset(other) && !other.is_subset(own))
        })
    }

    /// Returns what to store for a generation that uses `tags` and follows one with `previous`. Each
    /// tag inherits its images, unless `self` has others: adopted ones, or those of a rollback.
    #[must_use]
    pub fn following(&self, previous: &Self, tags: Vec<String>) -> Self {
        let images_of = |tag: String| {
            let mut own = self.0.get(&tag).cloned().unwrap_or_default();
            let previous = previous.0.get(&tag).cloned().unwrap_or_default();
            if own.0.iter().any(|it| it.is_adopted) {
                own.0.iter_mut().for_each(|it| it.is_adopted = false);
            } else if own.is_subset(&previous) {
                own = previous;
            } else {
                own.0.iter_mut().for_each(|it| (it.is_restored, it.node) = (true, None));
            }
            (!own.0.is_empty()).then_some((tag, own))
        };
        Self(tags.into_iter().filter_map(images_of).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(arch: &str, id: &str) -> RecordedImage {
        let (arch, id) = (arch.to_owned(), id.to_owned());
        RecordedImage { arch, id, node: Some(1), ..RecordedImage::default() }
    }

    fn id_for(images: &TagImages, arch: &str, index: u32) -> Option<String> {
        images.for_replica(arch, index).map(|it| it.id.clone())
    }

    #[test]
    fn the_first_image_of_each_architecture_stays() {
        let mut images = TagImages::default();
        for (arch, id) in [("amd64", "a"), ("amd64", "b"), ("arm64", "c")] {
            images.add_first(&image(arch, id));
        }
        images.add_running(&image("amd64", "d"), 2);
        assert_eq!(id_for(&images, "amd64", 2).unwrap(), "a");
        assert_eq!(id_for(&images, "arm64", 2).unwrap(), "c");
        assert_eq!(id_for(&images, "s390x", 2), None);
    }

    #[test]
    fn running_replicas_keep_their_images_and_new_ones_get_the_most_common() {
        let mut images = TagImages::default();
        for (index, id) in [(1, "a"), (2, "b"), (3, "b"), (1, "b")] {
            images.add_running(&image("amd64", id), index);
        }
        let ids = [1, 2, 3, 4].map(|index| id_for(&images, "amd64", index).unwrap());
        assert_eq!(ids, ["a", "b", "b", "b"]);
    }

    #[test]
    fn only_a_container_from_before_the_choice_keeps_another_image() {
        let at = |id, second| RecordedImage {
            time: Timestamp::from_second(second).ok(),
            ..image("amd64", id)
        };
        let mut images = TagImages(vec![at("a", 10)]);
        images.add_running(&at("b", 5), 2);
        images.add_running(&at("c", 15), 3);
        assert_eq!(
            [1, 2, 3].map(|index| id_for(&images, "amd64", index).unwrap()),
            ["a", "b", "a"]
        );
    }

    /// Returns the image that is adopted if `node` has the released image `a`, built at second 50 and
    /// released at 100, and its tag means `b`, built at `built`.
    fn adopted(recorded: RecordedImage, node: u64, built: i64) -> Option<String> {
        let offer = |id: &str, second, references: &[&str]| ImageOffer {
            id: id.to_owned(),
            digest: id.to_owned(),
            references: references.iter().map(|it| (*it).to_owned()).collect(),
            created: Timestamp::from_second(second).ok(),
            ..ImageOffer::default()
        };
        let images = [offer("a", 50, &[]), offer("b", built, &["web:latest"])];
        let replica = ReplicaNode { node, arch: "amd64", image_id: "a", images: &images };
        let since = Timestamp::from_second(100).unwrap();
        id_for(&TagImages(vec![recorded]).rebuilt("web", None, since, &[replica])?, "amd64", 1)
    }

    #[test]
    fn a_rebuilt_tag_is_adopted_and_a_stale_or_rejected_one_is_not() {
        let released = || image("amd64", "a");
        assert_eq!(adopted(released(), 2, 60).unwrap(), "b");
        assert_eq!(adopted(released(), 2, 40), None, "node 2 pulled the tag long ago");
        assert_eq!(adopted(released(), 1, 40).unwrap(), "b", "the tag has moved on node 1");
        let restored = || RecordedImage { is_restored: true, node: None, ..released() };
        assert_eq!(adopted(restored(), 1, 60), None);
        assert_eq!(adopted(restored(), 1, 110).unwrap(), "b");
    }
}
