//! Asks registries for the digests and platforms of images, and decides what a missing answer means.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use smr_model::{ImageOffer, ObjectKey, RegistryAuth, full_image_name};
use smr_planning::Resolved;
use smr_wire::Warning;
use tokio::{sync::Semaphore, time::timeout};

use crate::{Error, ImagesHandle, LookupFailure, Registries, images::resolve::REGISTRY_TIMEOUT};

/// Timeout for a query that only asks for platforms, which an apply can do without.
const PLATFORMS_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of such queries that one request has in progress.
const MAX_PLATFORM_QUERIES: usize = 8;

/// Timeout for a `HEAD`. A node may reach a registry only through its engine's proxy or mirror.
const HEAD_TIMEOUT: Duration = Duration::from_secs(3);

/// A digest, and the platforms of its image.
type Answer = (String, Vec<String>);

/// A question to a registry about one image of an object.
pub(crate) struct Query {
    pub(super) key: ObjectKey,
    pub(super) image: String,
    /// The reference to ask for.
    pub(super) reference: String,
    pub(super) auth: Option<RegistryAuth>,
    /// Whether the generation pins the digest. Otherwise only the platforms are wanted.
    pub(super) pins: bool,
    /// The earlier answer that the stored generation pins, if this one may replace it.
    pub(super) pinned: Option<Answer>,
}

impl ImagesHandle<'_> {
    /// Sends the queries, equal ones only once, and adds the answers to `found`.
    pub(crate) async fn ask_registries(
        self,
        queries: Vec<Query>,
        ignores_failures: bool,
        found: &mut BTreeMap<ObjectKey, Resolved>,
    ) -> Result<Vec<Warning>, Error> {
        let Some(registries) = self.control.inner.registries.get() else { return Ok(Vec::new()) };
        let permits = &Semaphore::new(MAX_PLATFORM_QUERIES);
        let ask = |group: Vec<Query>| async move {
            let response = self.ask_registry(&**registries, &group, permits).await;
            group.into_iter().zip(std::iter::repeat(response))
        };
        let responses = join_all(group_equal(queries).into_iter().map(ask)).await;

        let mut failed = Vec::new();
        for (query, response) in responses.into_iter().flatten() {
            match response {
                Ok((digest, platforms)) => {
                    let resolved = found.entry(query.key).or_default();
                    resolved.set_platforms(&query.image, platforms);
                    resolved.digests.extend(query.pins.then_some((query.image, digest)));
                }
                Err(failure) if query.pins => failed.push((query, failure)),
                // Many images are in no registry.
                Err(why) => {
                    tracing::debug!(key = %query.key, image = query.image, %why, "failed to look up the image's platforms")
                }
            }
        }

        if !ignores_failures {
            self.require_local_images(&**registries, &failed).await?;
        }
        let warning = |(Query { key, image, .. }, why)| Warning {
            message: format!(
                "{key}: failed to resolve `{image}` in its registry, so no newer image is rolled out: {why}"
            ),
        };
        Ok(failed.into_iter().map(warning).collect())
    }

    /// Answers a group of equal queries.
    async fn ask_registry(
        self,
        registries: &dyn Registries,
        group: &[Query],
        permits: &Semaphore,
    ) -> Result<Answer, LookupFailure> {
        let query = &group[0];
        let auth = match query.auth.clone() {
            Some(auth) => Some(auth),
            None => self.registry_auth(&query.image).await,
        };

        // Docker Hub counts the engine's query against its pull limit, and most tags have not moved.
        let pinned: Vec<_> = group.iter().filter_map(|it| it.pinned.as_ref()).collect();
        if !pinned.is_empty() {
            let head = registries.head_digest(query.reference.clone(), auth.clone());
            if let Ok(Some(current)) = timeout(HEAD_TIMEOUT, head).await
                && let Some(answer) = pinned.into_iter().find(|(digest, _)| *digest == current)
            {
                return Ok(answer.clone());
            }
        }

        let limit = if query.pins { REGISTRY_TIMEOUT } else { PLATFORMS_TIMEOUT };
        let response = timeout(limit, async {
            let _permit = if query.pins { None } else { permits.acquire().await.ok() };
            registries.digest(query.reference.clone(), auth).await
        });
        let timed_out = || format!("timed out after {} s", limit.as_secs());
        response.await.unwrap_or_else(|_| Err(LookupFailure::unanswered(timed_out())))
    }

    /// Fails unless each of the images was built or loaded on a node, so that no registry has a newer one.
    async fn require_local_images(
        self,
        registries: &dyn Registries,
        failed: &[(Query, LookupFailure)],
    ) -> Result<(), Error> {
        let unpinned = failed.iter().filter(|(query, _)| query.pinned.is_none());
        let wanted: Vec<_> = unpinned.map(|(query, _)| query.image.clone()).collect();
        let nodes = self.control.nodes().node_names()?.into_keys().filter(|_| !wanted.is_empty());
        let ask = |node| timeout(REGISTRY_TIMEOUT, registries.node_images(node, wanted.clone()));
        let answers = join_all(nodes.map(ask)).await;
        let offers: Vec<_> = answers.into_iter().filter_map(|it| it.ok()?).flatten().collect();

        for (query, failure) in failed {
            if query.pinned.is_some() || !is_local(&query.image, failure, &offers) {
                let (key, image) = (Box::new(query.key.clone()), query.image.clone());
                return Err(Error::NoDigest { key, image, why: failure.message.clone() });
            }
        }
        Ok(())
    }
}

fn group_equal(queries: Vec<Query>) -> Vec<Vec<Query>> {
    let mut groups = Vec::<Vec<Query>>::new();
    for query in queries {
        let is_equal = |it: &Query| {
            it.reference == query.reference && it.auth == query.auth && it.pins == query.pins
        };
        match groups.iter_mut().find(|group| is_equal(&group[0])) {
            Some(group) => group.push(query),
            None => groups.push(vec![query]),
        }
    }
    groups
}

/// Returns whether nodes have the image, and their engines or its registry say that it is not from there.
fn is_local(image: &str, failure: &LookupFailure, offers: &[ImageOffer]) -> bool {
    let name = full_image_name(image);
    let has_tag =
        |offer: &&ImageOffer| offer.references.iter().any(|it| full_image_name(it) == name);

    let mut tagged = offers.iter().filter(has_tag).peekable();
    tagged.peek().is_some() && (failure.is_missing || tagged.all(|offer| offer.local))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_image_that_is_known_to_be_in_no_registry_is_local() {
        let offer = |tag: &str, local| ImageOffer {
            references: vec![tag.to_owned()],
            local,
            ..ImageOffer::default()
        };
        let (loaded, pulled) = (offer("web:latest", true), offer("web:latest", false));

        for (offers, is_missing, expected) in [
            (vec![loaded.clone()], false, true),
            (vec![pulled.clone()], true, true),
            (vec![pulled.clone()], false, false),
            // A copy from another node looks as if it was loaded.
            (vec![loaded, pulled], false, false),
            (vec![offer("other:latest", true)], true, false),
        ] {
            let failure = LookupFailure { message: String::new(), is_missing };
            assert_eq!(is_local("web", &failure, &offers), expected, "{offers:?} {is_missing}");
        }
    }
}
