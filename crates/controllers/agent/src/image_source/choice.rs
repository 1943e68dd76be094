//! Chooses an image when nodes have different images under the same tag.

use jiff::Timestamp;
use smr_model::ImageOffer;

use super::ImageHolder;

/// An image, and the nodes that have it.
#[derive(Debug, PartialEq)]
pub(super) struct Choice {
    pub(super) holders: Vec<(ImageHolder, ImageOffer)>,
    /// A warning for the user if the tag is ambiguous.
    pub(super) warning: Option<String>,
}

/// The nodes that have the same image.
struct Group<'a> {
    holders: Vec<(&'a ImageHolder, &'a ImageOffer)>,
}

impl Group<'_> {
    fn matches(&self, offer: &ImageOffer) -> bool {
        // Different kinds of engine assign different ids to the same image.
        self.holders.iter().any(|(_, it)| it.id == offer.id || it.digest == offer.digest)
    }

    fn replicas(&self) -> u32 {
        self.holders.iter().map(|(_, offer)| offer.replicas).sum()
    }

    fn has_digest(&self, digest: &str) -> bool {
        self.holders.iter().any(|(_, it)| it.id == digest || it.digest == digest)
    }

    fn created(&self) -> Option<Timestamp> {
        self.holders.iter().filter_map(|(_, offer)| offer.created).max()
    }

    fn describe(&self) -> String {
        let nodes: Vec<_> =
            self.holders.iter().map(|(node, _)| format!("`{}`", node.name)).collect();
        let digest = self.holders.first().map_or("", |(_, offer)| offer.digest.as_str());
        let short_digest: String = digest.trim_start_matches("sha256:").chars().take(12).collect();
        format!("{short_digest} on {}", nodes.join(", "))
    }
}

/// Chooses the image that most of the object's replicas already run, then the last pushed, then the
/// last built.
pub(super) fn choose(
    image: &str,
    found: &[(ImageHolder, Vec<ImageOffer>)],
    pushed: Option<&str>,
) -> Option<Choice> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for (holder, offer) in found.iter().flat_map(|(node, all)| all.iter().map(move |it| (node, it)))
    {
        match groups.iter_mut().find(|group| group.matches(offer)) {
            Some(group) => group.holders.push((holder, offer)),
            None => groups.push(Group { holders: vec![(holder, offer)] }),
        }
    }
    let is_pushed = |group: &Group<'_>| pushed.is_some_and(|digest| group.has_digest(digest));
    let digest = |group: &Group<'_>| group.holders.first().map(|(_, it)| it.digest.clone());
    let rank = |it: &Group<'_>| (it.replicas(), is_pushed(it), it.created(), digest(it));
    groups.sort_by_key(rank);
    let chosen = groups.pop()?;
    let warning = (!groups.is_empty() && !image.contains('@')).then(|| {
        let why = match () {
            () if chosen.replicas() > 0 => "other replicas already run",
            () if is_pushed(&chosen) => "was pushed last",
            () => "was built last",
        };
        let others: Vec<String> = groups.iter().rev().map(Group::describe).collect();
        format!(
            "image `{image}` differs between nodes: this replica uses the one that {why} ({}), but there is also {}; \
             run `smrctl image push {image}` to choose one for all nodes",
            chosen.describe(),
            others.join(" and ")
        )
    });
    let holders = chosen.holders.into_iter().map(|(node, offer)| (node.clone(), offer.clone()));
    Some(Choice { holders: holders.collect(), warning })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(id: &str, replicas: u32, second: i64) -> ImageOffer {
        let created = Timestamp::from_second(second).ok();
        let (id, digest) = (format!("sha256:{id}"), format!("sha256:{id}"));
        ImageOffer { id, digest, replicas, created, ..ImageOffer::default() }
    }

    /// Returns the first holder of the chosen image, the number of holders, and the warning.
    fn chosen(offers: &[ImageOffer], pushed: Option<&str>) -> (String, usize, String) {
        let found: Vec<_> = offers
            .iter()
            .zip(1..)
            .map(|(offer, id)| (ImageHolder { id, name: format!("n{id}") }, vec![offer.clone()]))
            .collect();
        let Choice { holders, warning } = choose("web:dev", &found, pushed).unwrap();
        (holders[0].0.name.clone(), holders.len(), warning.unwrap_or_default())
    }

    #[test]
    fn an_identical_image_is_copied_from_any_node_that_has_it() {
        assert_eq!(
            chosen(&[offer("a", 0, 1), offer("a", 0, 1)], None),
            ("n1".into(), 2, String::new())
        );
        assert_eq!(choose("web:dev", &[], None), None);
        // Another kind of engine, with another id.
        let other = ImageOffer { id: "sha256:x".into(), ..offer("a", 0, 1) };
        assert_eq!(chosen(&[offer("a", 0, 1), other], None).1, 2);
    }

    #[test]
    fn the_running_image_is_preferred_then_the_pushed_then_the_newest() {
        let (old, new) = (offer("a", 0, 1), offer("b", 0, 9));
        let (node, _, warning) = chosen(&[new.clone(), offer("a", 2, 1)], Some("sha256:b"));
        assert_eq!(node, "n2");
        assert!(
            warning.contains("other replicas already run (a on `n2`), but there is also b on `n1`"),
            "{warning}"
        );
        let (node, _, warning) = chosen(&[old.clone(), new.clone()], Some("sha256:a"));
        assert!(node == "n1" && warning.contains("was pushed last"), "{warning}");
        let (node, _, warning) = chosen(&[old, new], None);
        assert!(node == "n2" && warning.contains("was built last"), "{warning}");
    }
}
