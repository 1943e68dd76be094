//! Answers other nodes' queries for images.

use std::collections::BTreeSet;

use smr_engine::{Container, ContainerEngine, Error, Image};
use smr_model::{ImageOffer, ImageQuery, copied_digest, copy_name, full_image_name};

/// Returns the local images that match a query.
///
/// # Errors
/// Fails if an engine request fails.
pub async fn image_offers(
    engine: &dyn ContainerEngine,
    query: &ImageQuery,
) -> Result<Vec<ImageOffer>, Error> {
    let containers = if query.name.is_empty() { Vec::new() } else { engine.list().await? };
    let images = candidates(engine, query, &containers).await?;
    let mut offers = matching(query, &images, &containers);
    if !query.image.is_empty() {
        for offer in &mut offers {
            let content = engine.image_content(&offer.id).await?.unwrap_or_default();
            (offer.layers, offer.size, offer.arch) = (content.layers, content.size, content.arch);
        }
    }
    Ok(offers)
}

/// Returns the images that may match. They are looked up by name where the query has names, because
/// the containerd store takes about 50 ms for each image that it lists.
async fn candidates(
    engine: &dyn ContainerEngine,
    query: &ImageQuery,
    containers: &[Container],
) -> Result<Vec<Image>, Error> {
    let references = match query.image.as_str() {
        "" => &query.among[..],
        _ => std::slice::from_ref(&query.image),
    };
    // An image that is known only by its digest may be in any repository.
    if references.is_empty()
        || references.iter().any(|it| it.starts_with(super::UNNAMED_REPOSITORY))
    {
        return engine.images().await;
    }

    let mut names: BTreeSet<_> = references.iter().cloned().collect();
    for reference in references {
        names.extend(copy_name(reference));
        names.extend(reference.split_once('@').map(|(_, digest)| digest.to_owned()));
    }
    names.extend(
        containers.iter().filter(|it| is_of_object(it, query)).map(|it| it.image_id.clone()),
    );

    let mut images = Vec::<Image>::new();
    for name in names {
        let found = engine.image(&name).await?;
        images.extend(found.filter(|new| images.iter().all(|known| known.id != new.id)));
    }
    Ok(images)
}

fn is_of_object(container: &Container, query: &ImageQuery) -> bool {
    let owner = container.ownership.as_ref().map(|owner| &owner.replica);
    owner.is_some_and(|owner| owner.group == query.group && owner.name == query.name)
}

fn matching(query: &ImageQuery, images: &[Image], containers: &[Container]) -> Vec<ImageOffer> {
    let requested = &query.image;
    let count_replicas = |image: &Image| {
        let of_object = containers.iter().filter(|it| is_of_object(it, query));
        // Count only containers created from the requested tag; the object may have used another.
        of_object
            .filter(|it| it.image_id == image.id)
            .filter(|it| full_image_name(&it.image) == full_image_name(requested))
            .count()
    };
    let is_match = |image: &Image, replicas: usize| match requested.split_once('@') {
        _ if requested.is_empty() => true,
        Some((_, digest)) => {
            image.id == digest
                || image.digests.iter().any(|it| it.ends_with(&format!("@{digest}")))
                || image.references.iter().any(|it| copied_digest(it).as_deref() == Some(digest))
        }
        None => {
            let name = full_image_name(requested);
            replicas > 0 || image.references.iter().any(|it| full_image_name(it) == name)
        }
    };
    let offer = |image: &Image| {
        let replicas = count_replicas(image);
        is_match(image, replicas).then(|| ImageOffer {
            local: image.digests.is_empty() || image.is_loaded,
            id: image.id.clone(),
            digest: image
                .references
                .iter()
                .find_map(|reference| copied_digest(reference))
                .unwrap_or_else(|| image.id.clone()),
            references: image.references.clone(),
            layers: Vec::new(),
            size: image.size,
            arch: String::new(),
            created: image.created_at,
            replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
            removable: false,
        })
    };
    images.iter().filter_map(offer).collect()
}

#[cfg(test)]
mod tests {
    use smr_engine::{Ownership, Role};
    use smr_model::ReplicaKey;

    use super::*;

    fn image(id: &str, references: &[&str], digests: &[&str]) -> Image {
        let texts = |list: &[&str]| list.iter().map(|it| (*it).to_owned()).collect();
        let (references, digests) = (texts(references), texts(digests));
        Image { id: format!("sha256:{id}"), references, digests, ..Image::default() }
    }

    fn found(asked: &str, images: &[Image], containers: &[Container]) -> Vec<(String, u32)> {
        let query = ImageQuery {
            image: asked.into(),
            group: "shop".into(),
            name: "web".into(),
            among: Vec::new(),
        };
        let offers = matching(&query, images, containers);
        offers.into_iter().map(|it| (it.id.replace("sha256:", ""), it.replicas)).collect()
    }

    #[test]
    fn images_are_found_by_tag_by_digest_and_by_running_container() {
        let copy = format!("app:sha256-{}", "cd".repeat(32));
        let images = [
            image("a", &["web:dev"], &[]),
            image("b", &[], &["r.io/app@sha256:ee"]),
            image("c", &[&copy], &[]),
        ];
        assert_eq!(found("docker.io/library/web:dev", &images, &[]), [("a".into(), 0)]);
        assert_eq!(found("web:dev@sha256:a", &images, &[]), [("a".into(), 0)]);
        assert_eq!(found("r.io/app:1@sha256:ee", &images, &[]), [("b".into(), 0)]);
        let copied = format!("app:2@sha256:{}", "cd".repeat(32));
        assert_eq!(found(&copied, &images, &[]), [("c".into(), 0)]);
        assert_eq!(found("web:1", &images, &[]), []);
        assert_eq!(found("", &images, &[]).len(), 3);
        // The tag has moved, but a replica still runs the old image.
        let own = Ownership {
            cluster: "c".into(),
            node: "1".into(),
            replica: ReplicaKey::new("shop", "web", 1),
            role: Role::Main,
            spec_hash: String::new(),
            generation: 1,
        };
        let running = Container {
            image: "web:dev".into(),
            image_id: "sha256:b".into(),
            ownership: Some(own),
            ..Container::default()
        };
        assert_eq!(found("web:dev", &images, &[running]), [("a".into(), 0), ("b".into(), 1)]);
    }
}
