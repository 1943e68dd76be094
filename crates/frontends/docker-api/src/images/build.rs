//! `docker build`, with the classic builder or BuildKit.
//!
//! A build uses several connections that must reach the same engine, so it runs on the node that
//! received the request, unless the classic builder needs another for `--network`. The connections
//! are relayed unchanged, but paused at two points: before the engine reads a `FROM` whose image is
//! on another node, and before the client reads the result.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use smr_control::{RelayBody, RelayError};
use smr_docker_spec::{
    ApiVersion,
    images::{BaseImages, BuildkitCalls, Catalog, EngineImage, familiar_name},
};

use super::tags::after_success;
use crate::{
    call::Call,
    relay::{Format, Observer},
    reply::{Failure, Reply},
    stream_end::body_from,
};

pub(super) async fn build(mut call: Call, body: RelayBody) -> Reply {
    let (node, query) = call.place_build().await?;
    call.query = query;
    call.refresh_moved_tags(node).await;
    let response = call.relay(node, "/build", with_base_images(&call, node, body)).await?;
    // With `--output`, no image is stored, so any matching tags belong to an earlier build.
    let is_stored = ["", "null", "[]"].contains(&call.query.text("outputs"));
    let tags: Vec<String> =
        call.query.all("t").filter(|it| is_stored && !it.is_empty()).map(str::to_owned).collect();
    Ok(after_success(response, async move |_| call.record_tags(node, &tags, false).await))
}

pub(super) async fn prune(mut call: Call, body: RelayBody) -> Reply {
    let node = call.control().node_id();
    // An engine that ignored a limit would delete the whole cache.
    call.engine_options(node, &["max-used-space", "min-free-space"], ApiVersion::PRUNE_LIMITS)
        .await?;
    let reserved = call.query.text("reserved-space").to_owned();
    if !reserved.is_empty() {
        call.query = call.query.with("keep-storage", reserved);
    }
    call.relay(node, "/build/prune", body).await
}

pub(super) async fn cancel(call: Call, body: RelayBody) -> Reply {
    call.relay(call.control().node_id(), "/build/cancel", body).await
}

/// The connection over which BuildKit reads the client's files and credentials.
pub(super) async fn session(call: Call, body: RelayBody) -> Reply {
    let node = call.control().node_id();
    call.refresh_moved_tags(node).await;
    let observer =
        Observer { input: &|input| with_base_images(&call, node, input), output: &|output| output };
    call.relay_observed(&observer, Format::Opaque, node, "/session", body).await
}

/// The connection over which buildx controls BuildKit.
pub(super) async fn grpc(call: Call, body: RelayBody) -> Reply {
    let node = call.control().node_id();
    let calls = Arc::new(Mutex::new(BuildkitCalls::default()));
    let input = |input: RelayBody| {
        let calls = Arc::clone(&calls);
        let read = move |chunk: &Bytes| {
            calls.lock().unwrap_or_else(PoisonError::into_inner).read_client(chunk)
        };
        body_from(input.into_data_stream().inspect_ok(read).boxed())
    };
    let output = |output: RelayBody| {
        let (calls, call) = (Arc::clone(&calls), Arc::new(call.clone()));
        let chunks = output.into_data_stream().and_then(move |chunk| {
            let tags = calls.lock().unwrap_or_else(PoisonError::into_inner).read_engine(&chunk);
            let call = Arc::clone(&call);
            async move {
                // Closing the connection is the only way left to make the build fail.
                call.record_tags(node, &tags, false).await.map_err(|error| {
                    tracing::warn!(error = error.message, "failed to record the tags of a build");
                    RelayError::from(error.message)
                })?;
                Ok(chunk)
            }
        });
        body_from(chunks.boxed())
    };
    call.relay_observed(
        &Observer { input: &input, output: &output },
        Format::Opaque,
        node,
        "/grpc",
        body,
    )
    .await
}

/// Wraps the upload so that it pauses at each `FROM` until `node` has that image.
fn with_base_images(call: &Call, node: u64, upload: RelayBody) -> RelayBody {
    let state = (upload.into_data_stream(), BaseImages::default(), None, call.clone());
    let chunks =
        stream::unfold(state, move |(mut chunks, mut images, mut catalog, call)| async move {
            let chunk = chunks.next().await?;
            for name in chunk.as_ref().map(|bytes| images.read(bytes)).unwrap_or_default() {
                if catalog.is_none() {
                    catalog = call.catalog(false).await.ok();
                }
                if let Some(catalog) = &catalog {
                    call.fetch_for_build(catalog, &name, node).await;
                }
            }
            Some((chunk, (chunks, images, catalog, call)))
        });
    body_from(chunks.boxed())
}

impl Call {
    /// Copies a tagged image to `node` if another node has it. If that fails, the engine falls
    /// back to the registry.
    async fn fetch_for_build(&self, catalog: &Catalog, tag: &str, node: u64) {
        let Some(image) = catalog.tagged(tag) else { return };
        // If the tag is not recorded cluster-wide, keep the node's own image for it.
        let is_recorded =
            self.control().images().tagged_image(tag).is_ok_and(|record| record.is_some());
        let has_own = !is_recorded && self.inspect_on(node, tag).await.is_ok();
        if !has_own && let Err(error) = self.provide(catalog, image, Some(tag), node).await {
            tracing::warn!(
                image = tag,
                error = error.message,
                "failed to fetch an image for a build"
            );
        }
    }

    /// Updates an engine's tags that were reassigned on another node, so that a build does not
    /// use a stale image. Watching for `FROM` is not enough, because BuildKit does not upload an
    /// unchanged Dockerfile again.
    async fn refresh_moved_tags(&self, node: u64) {
        let refresh = async {
            self.api.catch_up().await;
            let mut list = self.engine_json(node, Method::GET, "/images/json", None).await?;
            let list = list.as_array_mut().map(std::mem::take).unwrap_or_default();
            let own: Vec<EngineImage> =
                list.into_iter().map(|it| EngineImage::new(node, it)).collect();
            let mut moved = Vec::new();
            for record in self.control().images().tagged_images()?.into_values() {
                let tag = familiar_name(&record.image);
                let is_recorded =
                    |digest: String| digest == record.digest || digest == record.registry_digest;
                if own.iter().any(|it| it.tags.contains(&tag) && !it.digests().any(is_recorded)) {
                    moved.push(tag);
                }
            }
            if !moved.is_empty() {
                let catalog = self.catalog(false).await?;
                for tag in moved {
                    self.fetch_for_build(&catalog, &tag, node).await;
                }
            }
            Ok::<(), Failure>(())
        };
        if let Err(error) = refresh.await {
            tracing::warn!(error = error.message, "failed to update the images for a build");
        }
    }
}
