//! Creates tags, and records them for the whole cluster.

use std::future::Future;

use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use http::{Method, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use smr_control::{PushedImage, RelayBody};
use smr_docker_spec::{
    Query,
    images::{
        EngineImage, Progress, check_reference, error_line, familiar_name, has_rendered_values,
        join_tag, repository, without_ownership,
    },
};

use crate::{
    call::{Call, read_json},
    reply::{Failure, Reply, empty, json},
    stream_end::body_from,
};

pub(super) async fn tag(call: Call, _: RelayBody) -> Reply {
    let tag = call
        .new_tag()?
        .ok_or_else(|| Failure::invalid("repository name must have at least one component"))?;
    let (catalog, image) = call.named_image().await?;
    let holder = &catalog.holders(&image)[0];
    call.tag_on(holder.node, &holder.id, &tag).await?;
    // Nodes look for a pinned image by this id, so some engine must know it.
    let is_known = catalog.holders(&image).iter().any(|it| it.digests().any(|it| it == image.id));
    call.record(holder.node, &tag, if is_known { &image.id } else { &holder.id }, "").await?;
    Ok(empty(StatusCode::CREATED))
}

pub(super) async fn commit(call: Call, body: RelayBody) -> Reply {
    let (config, tag) = (read_json(body).await?, call.new_tag()?);
    let container = call.api.find_container(call.query.text("container")).await?;
    if has_rendered_values(container.spec(), &container.object.definition.meta.labels) {
        return Err(Failure::conflict(format!(
            "container {0} has variables or labels that may come from secrets, and a commit would store them in \
             the image; use `docker export {0} | docker import - IMAGE` to keep only its files",
            container.name
        )));
    }
    let (node, id) = container.location()?;
    let found =
        call.engine_json(node, Method::GET, &format!("/containers/{id}/json"), None).await?;
    let config = without_ownership(config, &found["Config"]["Labels"]);
    let target = format!("/commit?{}", call.query.clone().with("container", id));
    let committed = call.engine_json(node, Method::POST, &target, Some(&config)).await?;
    if let (Some(tag), Some(id)) = (tag, committed["Id"].as_str()) {
        call.record(node, &tag, id, "").await?;
    }
    Ok(json(StatusCode::CREATED, &committed))
}

impl Call {
    /// Returns the tag in the parameters `repo` and `tag`, if there is one.
    pub(super) fn new_tag(&self) -> Result<Option<String>, Failure> {
        if self.query.text("repo").is_empty() {
            return Ok(None);
        }
        let tag = join_tag(self.query.text("repo"), self.query.text("tag"));
        check_reference(&tag)?;
        if tag.contains('@') {
            return Err(Failure::invalid("refusing to create a tag with a digest reference"));
        }
        Ok(Some(familiar_name(&tag)))
    }

    /// Tags an image on one engine. `tag` must be complete, such as `web:latest`.
    pub(super) async fn tag_on(&self, node: u64, id: &str, tag: &str) -> Result<(), Failure> {
        let (repo, tag) = tag.rsplit_once(':').unwrap_or((tag, ""));
        let query = Query::default().with("repo", repo).with("tag", tag);
        self.engine_json(node, Method::POST, &format!("/images/{id}/tag?{query}"), None)
            .await
            .map(drop)
    }

    pub(super) async fn inspect_on(
        &self,
        node: u64,
        reference: &str,
    ) -> Result<EngineImage, Failure> {
        check_reference(reference)?;
        let found =
            self.engine_json(node, Method::GET, &format!("/images/{reference}/json"), None).await?;
        Ok(EngineImage::new(node, found))
    }

    /// Records each tag cluster-wide as pointing to the image that it currently refers to on
    /// `node`.
    pub(super) async fn record_tags(
        &self,
        node: u64,
        tags: &[String],
        is_pulled: bool,
    ) -> Result<(), Failure> {
        for tag in
            tags.iter().filter(|tag| !tag.contains('@') && smr_model::copied_digest(tag).is_none())
        {
            let tag = familiar_name(tag);
            let image = match self.inspect_on(node, &tag).await {
                // A build may export its image elsewhere.
                Err(error) if error.status == StatusCode::NOT_FOUND => continue,
                found => found?,
            };
            let digests = image.repo_digests.iter().filter_map(|it| it.split_once('@'));
            let mut own = digests.filter(|(name, _)| is_pulled && *name == repository(&tag));
            self.record(node, &tag, &image.id, own.next().map_or("", |(_, digest)| digest)).await?;
        }
        Ok(())
    }

    async fn record(
        &self,
        node: u64,
        tag: &str,
        id: &str,
        registry_digest: &str,
    ) -> Result<(), Failure> {
        // A registry's digest may cover more architectures than the one that was pulled.
        let mut arch = String::new();
        if registry_digest.is_empty()
            && let Ok(found) = self.inspect_on(node, tag).await
        {
            arch.push_str(found.json["Architecture"].as_str().unwrap_or_default());
        }
        let image = PushedImage {
            arch,
            image: tag.to_owned(),
            digest: id.to_owned(),
            registry_digest: registry_digest.to_owned(),
            time: jiff::Timestamp::now(),
            node: self.member_name(node),
            by: self.actor.name.clone(),
        };
        self.control().images().record_tagged_image(&image).await.map_err(|error| {
            let (Failure { status, message }, node) = (error.into(), &image.node);
            Failure::new(
                status,
                format!(
                    "image {tag} is on node `{node}`, but other nodes will not use it: {message}"
                ),
            )
        })?;
        tracing::info!(image = tag, digest = id, by = %self.actor.name, "an image was tagged");
        Ok(())
    }
}

type Finish = Box<dyn FnOnce(Progress) -> BoxFuture<'static, Result<(), Failure>> + Send>;

/// Runs `finish` after the last progress message of a successful operation. The response ends only
/// after that, so the client's next command sees its effect.
pub(super) fn after_success<F: Future<Output = Result<(), Failure>> + Send + 'static>(
    response: Response<RelayBody>,
    finish: impl FnOnce(Progress) -> F + Send + 'static,
) -> Response<RelayBody> {
    with_finish(response, Box::new(|progress| Box::pin(finish(progress))))
}

fn with_finish(mut response: Response<RelayBody>, finish: Finish) -> Response<RelayBody> {
    if !response.status().is_success() {
        return response;
    }
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response.map(|body| {
        let state = Some((body.into_data_stream(), Progress::default(), finish));
        let chunks = stream::unfold(state, |state| async move {
            let (mut chunks, mut progress, finish) = state?;
            let problem = match chunks.next().await {
                Some(Ok(chunk)) => {
                    progress.read(&chunk);
                    return Some((Ok(chunk), Some((chunks, progress, finish))));
                }
                Some(Err(error)) => format!("lost the connection to the engine: {error}"),
                None => {
                    progress.end_line();
                    if progress.has_failed {
                        return None;
                    }
                    finish(progress).await.err()?.message
                }
            };
            Some((Ok(Bytes::from(error_line(&problem))), None))
        });
        body_from(chunks.boxed())
    })
}
