//! Plans `docker rmi` and `docker image prune` for all engines.

use jiff::Timestamp;

use super::{Catalog, EngineImage, Image, familiar_name, internal_name, repository};
use crate::{
    InvalidRequest, Query,
    identity::short_id,
    resource::{flag_filter, until_filter},
};

/// A container or an object that needs an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUse {
    /// A digest or id if the exact image is known, otherwise a tag.
    pub image: String,
    /// Describes the container or object for error messages, such as `container 4f2a1b9c0d3e`.
    pub user: String,
    /// Whether the image is used by a running container.
    pub is_running: bool,
}

/// The changes on one engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineRemoval {
    /// The id of the engine's node.
    pub node: u64,
    /// The image's id on that engine.
    pub id: String,
    /// A tag to add first if the image must be kept, because an engine deletes an image when its
    /// last tag is removed.
    pub keep_as: Option<String>,
    /// The tags, digest references and id to delete, in this order.
    pub names: Vec<String>,
}

/// The removal of a tag or an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removal {
    /// The tags that are removed.
    pub untagged: Vec<String>,
    /// The id, if the image itself is deleted.
    pub deleted: Option<String>,
    /// The changes to make on each engine.
    pub engines: Vec<EngineRemoval>,
    /// The total size of the deleted image on all nodes, including layers shared with other images.
    pub bytes: u64,
}

fn short(id: &str) -> &str {
    short_id(id.trim_start_matches("sha256:"))
}

impl Catalog {
    /// Returns a use of the image, preferring a running container.
    fn user_of<'u>(&self, image: &Image, uses: &'u [ImageUse]) -> Option<&'u ImageUse> {
        let digests: Vec<String> =
            self.holders(image).iter().flat_map(EngineImage::digests).collect();
        let tags = image.tags.iter().chain(self.holders(image).iter().flat_map(|it| &it.tags));
        let names: Vec<&String> = digests.iter().chain(tags).chain([&image.id]).collect();
        uses.iter().filter(|it| names.contains(&&it.image)).max_by_key(|it| it.is_running)
    }

    /// Returns the tags of all images that have the same content as this one.
    fn tags_of_group(&self, group: usize) -> impl Iterator<Item = &String> {
        self.images().iter().filter(move |it| it.group == group).flat_map(|it| &it.tags)
    }

    /// Plans the removal of `reference`, which resolves to `image`. On a conflict, fails with
    /// Docker's error message.
    pub fn removal(
        &self,
        reference: &str,
        image: &Image,
        force: bool,
        uses: &[ImageUse],
    ) -> Result<Removal, String> {
        let (id, user) = (short(&image.id), self.user_of(image, uses));
        if self.tagged(reference).is_some() {
            let tag = familiar_name(reference);
            let is_last = self.tags_of_group(image.group).all(|other| *other == tag);
            if let Some(ImageUse { user, .. }) = user.filter(|_| is_last && !force) {
                return Err(format!(
                    "conflict: unable to remove repository reference \"{reference}\" (must force) - {user} is \
                     using its referenced image {id}"
                ));
            }
            return Ok(self.untagging(&tag, image, uses));
        }
        let tags: Vec<&String> = self.tags_of_group(image.group).collect();
        let refusal = match user {
            Some(ImageUse { user, is_running: true, .. }) => {
                format!("(cannot be forced) - image is being used by running {user}")
            }
            Some(ImageUse { user, .. }) if !force => {
                format!("(must be forced) - image is being used by stopped {user}")
            }
            _ if !force && tags.iter().any(|tag| repository(tag) != repository(tags[0])) => {
                "(must be forced) - image is referenced in multiple repositories".to_owned()
            }
            _ => return Ok(self.deletion(image, uses)),
        };
        Err(format!("conflict: unable to delete {id} {refusal}"))
    }

    /// Plans the removal of a tag from every engine. This includes engines on which the tag points
    /// to an older image; otherwise the tag would reappear with that image.
    fn untagging(&self, tag: &String, image: &Image, uses: &[ImageUse]) -> Removal {
        let mut removal = Removal { untagged: vec![tag.clone()], ..Removal::default() };
        for (group, holders) in &self.groups {
            let is_own = *group == image.group;
            if !is_own && !holders.iter().any(|it| it.tags.contains(tag)) {
                continue;
            }
            let Some(listed) = self.images().iter().find(|it| it.group == *group) else { continue };
            let remaining = self.tags_of_group(*group).find(|other| *other != tag);
            let is_kept = remaining.is_some() || self.user_of(listed, uses).is_some();
            if is_own && !is_kept {
                removal.deleted = Some(image.id.clone());
            }
            for holder in holders {
                let has_tag = holder.tags.contains(tag);
                let has_other = holder.tags.iter().any(|other| other != tag);
                if is_own && !is_kept && !has_other {
                    removal.engines.push(delete_all_names(holder));
                } else if has_tag {
                    let keep_as = (is_kept && !has_other).then(|| internal_name(&holder.id));
                    let (node, id) = (holder.node, holder.id.clone());
                    removal.engines.push(EngineRemoval {
                        node,
                        id,
                        keep_as,
                        names: vec![tag.clone()],
                    });
                }
            }
        }
        removal
    }

    fn deletion(&self, image: &Image, uses: &[ImageUse]) -> Removal {
        let holders = self.holders(image);
        let untagged: Vec<String> = self.tags_of_group(image.group).cloned().collect();
        let is_elsewhere = |it: &EngineRemoval| !holders.iter().any(|own| own.id == it.id);
        let earlier = untagged.iter().flat_map(|tag| self.untagging(tag, image, uses).engines);
        let engines =
            holders.iter().map(delete_all_names).chain(earlier.filter(is_elsewhere)).collect();
        let bytes = holders.iter().filter_map(|it| it.json["Size"].as_u64()).sum();
        Removal { untagged, deleted: Some(image.id.clone()), engines, bytes }
    }

    /// Plans `POST /images/prune`. `uses` must include containers that the cluster does not manage.
    pub fn pruning(
        &self,
        query: &Query,
        uses: &[ImageUse],
        now: Timestamp,
    ) -> Result<Vec<Removal>, InvalidRequest> {
        let filters = query.filters(&["dangling", "label", "label!", "until"])?;
        let (dangling, until) = (flag_filter(&filters, "dangling")?, until_filter(&filters, now)?);
        let mut images: Vec<&Image> = self.images().iter().collect();
        // Delete the newest first: an engine refuses to delete an image that still has child
        // images.
        images.sort_by_key(|image| (std::cmp::Reverse(self.created(image)), image.group));
        images.dedup_by_key(|image| image.group);
        images.retain(|image| {
            (dangling == Some(false) || self.is_dangling(image))
                && self.is_selected(image, &filters, until)
                && self.user_of(image, uses).is_none()
        });
        Ok(images.into_iter().map(|image| self.deletion(image, uses)).collect())
    }
}

fn delete_all_names(holder: &EngineImage) -> EngineRemoval {
    let names = holder.internal_tags.iter().chain(&holder.tags).chain(&holder.repo_digests);
    let names = names.chain([&holder.id]).cloned().collect();
    EngineRemoval { node: holder.node, id: holder.id.clone(), keep_as: None, names }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::catalog::tests::{catalog, id, on};

    fn used(image: &str, is_running: bool) -> Vec<ImageUse> {
        vec![ImageUse { image: image.to_owned(), user: "container c".to_owned(), is_running }]
    }

    /// Returns a catalog in which node 2 has only one of image `a`'s tags, and `web:1` on node 3 is
    /// an older image.
    fn example() -> Catalog {
        let images = [
            on(1, 'a', &["web:1", "other:1"]),
            on(2, 'a', &["web:1"]),
            on(3, 'b', &["web:1"]),
            on(1, 'c', &["db:1"]),
            on(1, 'd', &[]),
        ];
        catalog(&images, &[("web:1", 'a')])
    }

    /// Returns each engine's changes as `NODE [kept] NAMES`.
    fn plan(reference: &str, force: bool, uses: &[ImageUse]) -> Result<Vec<String>, String> {
        let catalog = example();
        let image = catalog.find(reference).unwrap().unwrap();
        let describe = |it: &EngineRemoval| {
            let names: Vec<&str> = it.names.iter().map(|name| &name[..name.len().min(8)]).collect();
            format!(
                "{}{} {}",
                it.node,
                if it.keep_as.is_some() { " kept" } else { "" },
                names.join(" ")
            )
        };
        Ok(catalog.removal(reference, image, force, uses)?.engines.iter().map(describe).collect())
    }

    #[test]
    fn removing_one_of_two_tags_keeps_every_copy() {
        assert_eq!(plan("web:1", false, &[]).unwrap(), ["1 web:1", "2 kept web:1", "3 web:1"]);
        assert_eq!(plan("web:1", false, &used(&id('b'), true)).unwrap()[2], "3 kept web:1");
    }

    #[test]
    fn an_image_in_use_is_refused_and_force_only_untags_it() {
        assert_eq!(plan("db:1", false, &[]).unwrap(), ["1 db:1 sha256:c"]);
        for uses in [used(&id('c'), true), used("db:1", true)] {
            assert!(plan("db:1", false, &uses).unwrap_err().contains("(must force) - container c"));
            assert_eq!(plan("db:1", true, &uses).unwrap(), ["1 kept db:1"]);
            assert!(plan("cc", true, &uses).unwrap_err().contains("cannot be forced"));
        }
        assert!(
            plan("cc", false, &used("db:1", false)).unwrap_err().contains("stopped container c")
        );
    }

    #[test]
    fn an_id_removes_all_tags_everywhere() {
        assert!(plan("aa", false, &[]).unwrap_err().contains("multiple repositories"));
        let expected = ["1 web:1 other:1 sha256:a", "2 web:1 sha256:a", "3 web:1"];
        assert_eq!(plan("aa", true, &[]).unwrap(), expected);
    }

    #[test]
    fn pruning_spares_what_is_needed_or_tagged_on_any_engine() {
        let pruned = |filters: &str, uses: &[ImageUse]| {
            let query = Query::default().with("filters", filters);
            let removals = example().pruning(&query, uses, Timestamp::UNIX_EPOCH).unwrap();
            removals.iter().map(|it| &it.deleted.as_ref().unwrap()[7..8]).collect::<String>()
        };
        assert_eq!(pruned("", &[]), "d");
        assert_eq!(pruned("", &used(&id('d'), false)), "");
        assert_eq!(pruned(r#"{"dangling":["false"]}"#, &[]), "dcba");
        assert_eq!(pruned(r#"{"dangling":["false"]}"#, &used("web:1", false)), "dc");
        assert_eq!(pruned(r#"{"dangling":["false"],"label!":["digit=c"]}"#, &[]), "dba");
    }
}
