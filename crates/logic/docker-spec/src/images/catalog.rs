//! Merges the image lists of all engines.
//!
//! Engines can disagree in two ways. First, a tag can point to different images on different
//! engines. The cluster's record of the tag then decides or, without a record, the node with the
//! lowest id. Second, Docker's classic and containerd image stores give the same image different
//! ids. A shared registry digest, or the internal tag of a copy, then identifies them as one image.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;
use smr_model::copied_digest;

use super::reference::{UNNAMED_REPOSITORY, familiar_name, id_prefix, repository};
use crate::InvalidRequest;

/// The fields of an image that only the containerd image store has.
pub(super) const MANIFEST_FIELDS: [&str; 2] = ["Descriptor", "Manifests"];

/// An image on one engine.
#[derive(Debug, Clone, PartialEq)]
pub struct EngineImage {
    /// The id of the engine's node.
    pub node: u64,
    /// The id on that engine.
    pub id: String,
    /// Its tags, without internal ones.
    pub tags: Vec<String>,
    /// The hidden tags that record the original id of an image copied from another node.
    pub internal_tags: Vec<String>,
    /// Its `repository@digest` references.
    pub repo_digests: Vec<String>,
    /// The engine's description, from a list or from `inspect`.
    pub json: Value,
}

impl EngineImage {
    /// Reads an engine's description of an image.
    pub fn new(node: u64, json: Value) -> Self {
        let names = |field: &str| {
            let names = json[field].as_array().into_iter().flatten().filter_map(Value::as_str);
            names.filter(|name| !name.starts_with("<none>")).map(str::to_owned).collect::<Vec<_>>()
        };
        // The containerd store lists the digest reference of an image without a tag as a tag.
        let tags = names("RepoTags").into_iter().filter(|name| !name.contains('@'));
        let (internal_tags, tags) = tags.partition(|name| copied_digest(name).is_some());
        let mut repo_digests = names("RepoDigests");
        repo_digests.retain(|name| repository(name) != UNNAMED_REPOSITORY);
        let id = json["Id"].as_str().unwrap_or_default().to_owned();
        Self { node, id, tags, internal_tags, repo_digests, json }
    }

    /// Returns the digest under which the image was copied to this engine, if it differs from the
    /// image's id here.
    fn original_id(&self) -> Option<String> {
        self.internal_tags
            .iter()
            .filter_map(|it| copied_digest(it))
            .filter(|it| *it != self.id)
            .min()
    }

    /// Returns whether the image was copied from an engine on which it has a different id.
    pub fn is_copy(&self) -> bool {
        self.original_id().is_some()
    }

    /// Returns the id that clients see if this engine's image is chosen to represent a tag.
    pub fn cluster_id(&self) -> String {
        self.original_id().unwrap_or_else(|| self.id.clone())
    }

    /// Returns the sort key that decides which engine's image an unrecorded tag refers to; the
    /// lowest wins. Copies sort last, so that copying an image never changes the id that clients
    /// see.
    pub fn rank(&self) -> (bool, u64) {
        (self.is_copy(), self.node)
    }

    /// Returns every digest that identifies the image.
    pub fn digests(&self) -> impl Iterator<Item = String> {
        let pulled =
            self.repo_digests.iter().filter_map(|it| Some(it.split_once('@')?.1.to_owned()));
        let copied = self.internal_tags.iter().filter_map(|it| copied_digest(it));
        std::iter::once(self.id.clone()).chain(pulled).chain(copied)
    }

    /// Removes the manifests from this engine's description of `image`, unless the image has its
    /// cluster-wide id here.
    ///
    /// Compose recreates a container when its image's manifest, or without one its id, has changed.
    /// That must not happen because a node with the other image store has fetched the image.
    pub fn hide_foreign_manifests(&self, image: &Image, json: &mut Value) {
        if let Some(fields) = json.as_object_mut().filter(|_| self.id != image.id) {
            fields.retain(|key, _| !MANIFEST_FIELDS.contains(&key.as_str()));
        }
    }

    /// Returns the image's labels.
    pub fn labels(&self) -> BTreeMap<String, String> {
        serde_json::from_value(self.json["Labels"].clone()).unwrap_or_default()
    }
}

/// The cluster's record of a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaggedImage {
    /// The id that clients see.
    pub id: String,
    /// The image's registry digest if the image was pulled, otherwise empty.
    pub registry_digest: String,
}

/// An image as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The image's id, which is the same regardless of the node that a client connects to.
    pub id: String,
    /// The tags that refer to this image.
    pub tags: Vec<String>,
    /// The nodes that have this image, or a different image under one of its unrecorded tags.
    pub nodes: BTreeSet<u64>,
    /// A group number, shared by all images with the same content.
    pub(super) group: usize,
}

/// The images of the cluster.
#[derive(Debug, Clone)]
pub struct Catalog {
    pub(super) images: Vec<Image>,
    /// The images of the engines by group, each group in the order of [`EngineImage::rank`].
    pub(super) groups: BTreeMap<usize, Vec<EngineImage>>,
}

impl Catalog {
    /// Merges the images of all engines. `records` holds the recorded tags by familiar name. A
    /// recorded tag is omitted if no engine has its image.
    pub fn new(mut found: Vec<EngineImage>, records: &BTreeMap<String, TaggedImage>) -> Self {
        found.sort_by_key(EngineImage::rank);
        let group_of = group_by_digest(&found);
        let mut tags: BTreeMap<String, (String, usize, BTreeSet<u64>)> = BTreeMap::new();
        for (tag, record) in records {
            let group = group_of.get(&record.id).or_else(|| group_of.get(&record.registry_digest));
            tags.extend(group.map(|it| (tag.clone(), (record.id.clone(), *it, BTreeSet::new()))));
        }
        let mut groups: BTreeMap<usize, Vec<EngineImage>> = BTreeMap::new();
        for image in found {
            let group = group_of[&image.id];
            for tag in image.tags.iter().filter(|tag| !records.contains_key(*tag)) {
                let first = || (image.cluster_id(), group, BTreeSet::new());
                tags.entry(tag.clone()).or_insert_with(first).2.insert(image.node);
            }
            groups.entry(group).or_default().push(image);
        }
        let new_image = |id: &String, group: usize| {
            let nodes = groups[&group].iter().map(|it| it.node).collect();
            Image { id: id.clone(), tags: Vec::new(), nodes, group }
        };
        let mut images: BTreeMap<String, Image> = BTreeMap::new();
        let mut untagged: BTreeSet<usize> = groups.keys().copied().collect();
        for (tag, (id, group, nodes)) in tags {
            let image = images.entry(id).or_insert_with_key(|id| new_image(id, group));
            image.tags.push(tag);
            image.nodes.extend(nodes);
            untagged.remove(&group);
        }
        let untagged = untagged.into_iter().map(|it| new_image(&groups[&it][0].cluster_id(), it));
        let images = images.into_values().chain(untagged).collect();
        Self { images, groups }
    }

    /// Returns all images.
    pub fn images(&self) -> &[Image] {
        &self.images
    }

    /// Returns the image on each engine that has it. The list is never empty.
    pub fn holders(&self, image: &Image) -> &[EngineImage] {
        &self.groups[&image.group]
    }

    /// Returns the holders in the order in which they are asked about the image: first those on
    /// which it has its cluster-wide id.
    pub fn describers(&self, image: &Image) -> Vec<&EngineImage> {
        let holders = self.holders(image).iter();
        holders
            .clone()
            .filter(|it| it.id == image.id)
            .chain(holders.filter(|it| it.id != image.id))
            .collect()
    }

    /// Returns whether a digest or any engine's id identifies the image.
    pub fn has_digest(&self, image: &Image, digest: &str) -> bool {
        image.id == digest
            || self.holders(image).iter().any(|it| it.digests().any(|it| it == digest))
    }

    /// Returns the image's `repository@digest` references.
    pub fn repo_digests(&self, image: &Image) -> BTreeSet<&str> {
        self.holders(image).iter().flat_map(|it| &it.repo_digests).map(String::as_str).collect()
    }

    /// Returns the image with this tag.
    pub fn tagged(&self, reference: &str) -> Option<&Image> {
        let tag = familiar_name(reference);
        let is_tag = !reference.contains('@');
        self.images.iter().find(|image| is_tag && image.tags.contains(&tag))
    }

    /// Finds an image by tag, by digest, or by a unique prefix of its id on any engine.
    pub fn find(&self, reference: &str) -> Result<Option<&Image>, InvalidRequest> {
        if let Some((_, digest)) = reference.split_once('@') {
            return Ok(self.images.iter().find(|image| self.has_digest(image, digest)));
        }
        if let Some(image) = self.tagged(reference) {
            return Ok(Some(image));
        }
        let Some(digits) = id_prefix(reference) else { return Ok(None) };
        let prefix = format!("sha256:{digits}");
        let own = self.images.iter().filter(|image| image.id.starts_with(&prefix));
        let on_engine =
            |image: &&Image| self.holders(image).iter().any(|it| it.id.starts_with(&prefix));
        let mut matches = own.chain(self.images.iter().filter(on_engine));
        let first = matches.next();
        if first.is_some_and(|first| matches.any(|other| other.group != first.group)) {
            return Err(InvalidRequest(format!(
                "multiple IDs found with provided prefix: {reference}"
            )));
        }
        Ok(first)
    }
}

/// Maps each digest to a group number. Images that share a digest, directly or transitively, are in
/// the same group.
fn group_by_digest(images: &[EngineImage]) -> HashMap<String, usize> {
    let mut parents: Vec<usize> = (0..images.len()).collect();
    let root = |parents: &[usize], mut index: usize| {
        while parents[index] != index {
            index = parents[index];
        }
        index
    };
    let mut groups = HashMap::new();
    for (index, image) in images.iter().enumerate() {
        for digest in image.digests() {
            let other = root(&parents, *groups.entry(digest).or_insert(index));
            let own = root(&parents, index);
            parents[own.max(other)] = own.min(other);
        }
    }
    groups.into_iter().map(|(digest, index)| (digest, root(&parents, index))).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;
    use crate::images::internal_name;

    /// Returns an id that repeats one digit.
    pub(crate) fn id(digit: char) -> String {
        format!("sha256:{}", digit.to_string().repeat(64))
    }

    /// Returns an image with these tags and digest references.
    pub(crate) fn on(node: u64, digit: char, names: &[&str]) -> EngineImage {
        let (digests, tags): (Vec<&str>, Vec<&str>) = names.iter().partition(|it| it.contains('@'));
        let json = json!({"Id": id(digit), "RepoTags": tags, "RepoDigests": digests,
            "Created": u32::from(digit), "Size": 10, "Labels": {"digit": digit}});
        EngineImage::new(node, json)
    }

    pub(crate) fn catalog(images: &[EngineImage], records: &[(&str, char)]) -> Catalog {
        let record = |digit| TaggedImage { id: id(digit), registry_digest: String::new() };
        let records = records.iter().map(|(tag, digit)| ((*tag).to_owned(), record(*digit)));
        Catalog::new(images.to_vec(), &records.collect())
    }

    fn lookup(catalog: &Catalog, reference: &str) -> Option<(String, Vec<u64>)> {
        let image = catalog.find(reference).unwrap()?;
        Some((image.id.clone(), image.nodes.iter().copied().collect()))
    }

    #[test]
    fn a_record_decides_what_a_tag_means_or_else_the_lowest_node() {
        let images = [on(2, 'b', &["web:latest"]), on(1, 'a', &["web:latest"])];
        assert_eq!(lookup(&catalog(&images, &[]), "web"), Some((id('a'), vec![1, 2])));
        let recorded = catalog(&images, &[("web:latest", 'b')]);
        assert_eq!(lookup(&recorded, "docker.io/library/web"), Some((id('b'), vec![2])));
        assert_eq!(lookup(&recorded, "aaaa"), Some((id('a'), vec![1])));
        assert_eq!(lookup(&catalog(&images, &[("web:latest", 'c')]), "web"), None);
    }

    #[test]
    fn an_image_is_one_in_both_stores() {
        let (pulled, copy) = (format!("web@{}", id('d')), internal_name(&id('a')));
        let images = [
            on(1, 'c', &["web:1", &copy]),
            on(2, 'a', &["web:1", &pulled]),
            on(3, 'd', &[&pulled]),
        ];
        let catalog = catalog(&images, &[]);
        assert_eq!(catalog.images().len(), 1);
        assert_eq!(catalog.images()[0].tags, ["web:1"]);
        for reference in ["web:1", "cc", "sha256:dd", &pulled, &id('a')] {
            assert_eq!(lookup(&catalog, reference), Some((id('a'), vec![1, 2, 3])), "{reference}");
        }
    }

    #[test]
    fn a_tag_wins_over_an_id_and_an_ambiguous_prefix_is_refused() {
        let mut similar = on(1, 'b', &[]);
        similar.id = format!("sha256:a{}", "b".repeat(63));
        let catalog = catalog(&[on(1, 'a', &[]), similar, on(1, 'c', &["aa:latest"])], &[]);
        assert_eq!(lookup(&catalog, "aa"), Some((id('c'), vec![1])));
        assert!(catalog.find("a").is_err());
    }
}
