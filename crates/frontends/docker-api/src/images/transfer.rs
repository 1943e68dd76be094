//! Image archives: `docker save`, `docker load`, and copies from one engine to another.

use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, header};
use http_body_util::BodyExt as _;
use smr_control::RelayBody;
use smr_docker_spec::{
    ApiVersion,
    images::{
        Catalog, Image, Progress, check_reference, familiar_name, internal_name, is_tag, repository,
    },
};

use super::{no_such_image, registry::successful, tags::after_success};
use crate::{
    call::Call,
    reply::{Failure, Reply},
};

/// Exports images from a single engine, after copying any missing ones to it.
pub(super) async fn save(call: Call, _: RelayBody) -> Reply {
    let names = call.query.all("names").chain([call.name.as_str()]).filter(|it| !it.is_empty());
    let names: Vec<&str> = names.collect();
    let catalog = call.catalog(!names.iter().all(|name| is_tag(name))).await?;
    let mut wanted: Vec<(Option<String>, &Image)> = Vec::new();
    for name in names {
        check_reference(name)?;
        let tags = tags_named(&catalog, name);
        if tags.is_empty() {
            let missing = || no_such_image(name);
            wanted.push((None, catalog.find(name)?.ok_or_else(missing)?));
        }
        wanted.extend(tags.into_iter().map(|(tag, image)| (Some(tag), image)));
    }
    let images: Vec<&Image> = wanted.iter().map(|(_, image)| *image).collect();
    let node = call.best_node(&catalog, &images);
    let mut query = call.engine_options(node, &["platform"], ApiVersion::ARCHIVE_PLATFORM).await?;
    let mut provided = Vec::<(&str, String)>::new();
    for (tag, image) in wanted {
        let earlier =
            provided.iter().find(|(id, _)| *id == image.id).map(|(_, local)| local.clone());
        let id = match earlier {
            Some(id) => id,
            None => call.provide(&catalog, image, None, node).await?,
        };
        if let Some(tag) = &tag {
            call.tag_on(node, &id, tag).await?;
        }
        query.push("names", tag.as_ref().unwrap_or(&id));
        provided.push((&image.id, id));
    }
    call.send(
        node,
        Method::GET,
        &format!("/images/get?{query}"),
        HeaderMap::new(),
        RelayBody::default(),
    )
    .await
}

pub(super) async fn load(call: Call, body: RelayBody) -> Reply {
    let node = call.control().node_id();
    call.engine_options(node, &["platform"], ApiVersion::ARCHIVE_PLATFORM).await?;
    let response = call.relay(node, "/images/load", body).await?;
    Ok(after_success(response, async move |progress| {
        call.record_tags(node, &progress.loaded, false).await
    }))
}

/// Returns the tag in `reference`, or all tags if it is a bare repository, with their images.
pub(super) fn tags_named<'c>(catalog: &'c Catalog, reference: &str) -> Vec<(String, &'c Image)> {
    let (name, has_tag) = (familiar_name(reference), repository(reference) != reference);
    let tags =
        catalog.images().iter().flat_map(|image| image.tags.iter().map(move |tag| (tag, image)));
    let named =
        tags.filter(
            |(tag, _)| if has_tag { **tag == name } else { repository(tag) == repository(&name) },
        );
    named.filter(|_| !reference.contains('@')).map(|(tag, image)| (tag.clone(), image)).collect()
}

impl Call {
    /// Returns the node that has the most of these images, preferring the local node in a tie.
    pub(super) fn best_node(&self, catalog: &Catalog, images: &[&Image]) -> u64 {
        let own = self.control().node_id();
        let nodes = images.iter().flat_map(|image| catalog.holders(image)).map(|it| it.node);
        let count = |node: u64| {
            images
                .iter()
                .filter(|image| catalog.holders(image).iter().any(|it| it.node == node))
                .count()
        };
        nodes.max_by_key(|node| (count(*node), *node == own)).unwrap_or(own)
    }

    /// Makes sure that the engine of `node` has an image, under `tag` if there is one. Returns the
    /// image's id on that engine.
    pub(super) async fn provide(
        &self,
        catalog: &Catalog,
        image: &Image,
        tag: Option<&str>,
        node: u64,
    ) -> Result<String, Failure> {
        let holders = catalog.holders(image);
        let has_tag = |tags: &[String]| tag.is_none_or(|tag| tags.iter().any(|it| it == tag));
        let id =
            match holders.iter().filter(|it| it.node == node).max_by_key(|it| has_tag(&it.tags)) {
                Some(present) if has_tag(&present.tags) => return Ok(present.id.clone()),
                Some(present) => present.id.clone(),
                None => {
                    let source = &holders[0];
                    let id =
                        self.copy_image(source.node, &source.id, node).await.map_err(|error| {
                            let (name, from) =
                                (tag.unwrap_or(&image.id), self.member_name(source.node));
                            Failure::internal(format!(
                                "cannot copy image {name} from node `{from}`: {}",
                                error.message
                            ))
                        })?;
                    if id != source.cluster_id() {
                        self.tag_on(node, &id, &internal_name(&source.cluster_id())).await?;
                    }
                    id
                }
            };
        if let Some(tag) = tag {
            self.tag_on(node, &id, tag).await?;
        }
        Ok(id)
    }

    /// Streams an image from one engine into another, and returns its id there.
    async fn copy_image(&self, from: u64, id: &str, to: u64) -> Result<String, Failure> {
        let target = format!("/images/{id}/get");
        let archive =
            self.send(from, Method::GET, &target, HeaderMap::new(), RelayBody::default()).await?;
        let archive = successful(archive).await?.into_body();
        let headers = HeaderMap::from_iter([(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/x-tar"),
        )]);
        let response =
            self.send(to, Method::POST, "/images/load?quiet=1", headers, archive).await?;
        let mut chunks = successful(response).await?.into_body().into_data_stream();
        let mut progress = Progress::default();
        while let Some(chunk) = chunks.next().await {
            progress.read(&chunk.map_err(|error| Failure::internal(error.to_string()))?);
        }
        progress.end_line();
        let loaded = progress.loaded_id.filter(|_| !progress.has_failed);
        let loaded = loaded.ok_or_else(|| Failure::internal("the engine did not load it"))?;
        Ok(self.inspect_on(to, &loaded).await?.id)
    }
}
