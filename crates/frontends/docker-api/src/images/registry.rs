//! Requests that reach a registry: pull, push, login and the lookup of a digest.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::BodyExt as _;
use smr_control::RelayBody;
use smr_docker_spec::{
    ApiVersion,
    images::{
        auth_header, check_reference, error_line, familiar_name, join_tag, registry_auth,
        repository,
    },
};

use super::{tags::after_success, transfer::tags_named};
use crate::{
    call::{Call, read_body, read_json},
    reply::{Failure, Reply, json},
    stream_end::body_from,
};

const AUTH_HEADER: &str = "x-registry-auth";
/// The timeout of a digest lookup. Clients block on the lookup, but continue if it fails.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of an engine's error response.
const MAX_ERROR_BYTES: usize = 64 << 10;

pub(super) async fn pull_or_import(mut call: Call, body: RelayBody) -> Reply {
    let own = call.control().node_id();
    if call.query.text("fromImage").is_empty() {
        let tags = Vec::from_iter(call.new_tag()?);
        let response = call.relay(own, "/images/create", body).await?;
        return Ok(after_success(response, async move |_| {
            call.record_tags(own, &tags, false).await
        }));
    }
    let reference = join_tag(call.query.text("fromImage"), call.query.text("tag"));
    check_reference(&reference)?;
    let credentials = call.sent_credentials().filter(|it| !it.is_empty());
    call.use_stored_login(&reference).await;
    let live = call.live_nodes()?;
    let node = call.take_expected_node(&reference).filter(|it| live.contains(it)).unwrap_or(own);
    let response = call.relay(node, "/images/create", RelayBody::default()).await?;
    Ok(after_success(response, async move |progress| {
        // Without a tag, the engine pulls all tags of the repository.
        let tags = if repository(&reference) == reference {
            progress.pulled.iter().map(|tag| join_tag(&reference, tag)).collect()
        } else {
            vec![reference]
        };
        for (tag, credentials) in tags.iter().zip(credentials.iter().cycle()) {
            call.remember_credentials(tag, credentials.clone());
        }
        call.record_tags(node, &tags, true).await
    }))
}

/// Pushes from a node that has the image. A repository's tags are pushed one by one, because they
/// may be on different nodes, and because an engine would also push internal tags.
pub(super) async fn push(call: Call, _: RelayBody) -> Reply {
    let reference = join_tag(&call.name, call.query.text("tag"));
    check_reference(&reference)?;
    let catalog = call.catalog(false).await?;
    let mut pushes = Vec::new();
    for (tag, image) in tags_named(&catalog, &reference) {
        let node = call.best_node(&catalog, &[image]);
        call.engine_options(node, &["platform"], ApiVersion::PUSH_PLATFORM).await?;
        call.provide(&catalog, image, Some(&tag), node).await?;
        pushes.push((node, tag));
    }
    let mut pushes = pushes.into_iter();
    let Some((node, tag)) = pushes.next() else {
        let name = familiar_name(&reference);
        let name = repository(&name);
        return Err(Failure::not_found(format!(
            "An image does not exist locally with the tag: {name}"
        )));
    };
    let mut response = call.push_from(node, &tag).await?;
    response.headers_mut().remove(header::CONTENT_LENGTH);
    let others = stream::iter(pushes).then(move |(node, tag)| {
        let call = call.clone();
        async move {
            match call.push_from(node, &tag).await {
                Ok(response) => response.into_body().into_data_stream().boxed(),
                Err(error) => stream::iter([Ok(Bytes::from(error_line(&error.message)))]).boxed(),
            }
        }
    });
    Ok(response.map(|first| body_from(first.into_data_stream().chain(others.flatten()).boxed())))
}

pub(super) async fn distribution(mut call: Call, _: RelayBody) -> Reply {
    let reference = call.name.clone();
    check_reference(&reference)?;
    call.use_stored_login(&reference).await;
    let path = format!("/distribution/{reference}/json");
    let lookup = call.relay(call.control().node_id(), &path, RelayBody::default());
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_else(|_| {
        let message =
            format!("the registry of {reference} did not answer in {} s", LOOKUP_TIMEOUT.as_secs());
        Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, message))
    })
}

/// Checks credentials for `docker login`, which then stores them on the client's machine.
pub(super) async fn auth(call: Call, body: RelayBody) -> Reply {
    let credentials = read_json(body).await?;
    let node = call.control().node_id();
    Ok(json(
        StatusCode::OK,
        &call.engine_json(node, Method::POST, "/auth", Some(&credentials)).await?,
    ))
}

impl Call {
    fn sent_credentials(&self) -> Option<String> {
        registry_auth(self.headers.get(AUTH_HEADER)?.to_str().ok()?)
    }

    /// Adds the credentials of `smrctl registry login` if the client sent none.
    async fn use_stored_login(&mut self, reference: &str) {
        if self.sent_credentials().is_none()
            && let Some(auth) = self.control().images().registry_auth(reference).await
            && let Ok(value) = HeaderValue::try_from(auth_header(&auth))
        {
            self.headers.insert(AUTH_HEADER, value);
        }
    }

    async fn push_from(&self, node: u64, tag: &str) -> Reply {
        let (repo, tag) = tag.rsplit_once(':').unwrap_or((tag, ""));
        let target = format!("/images/{repo}/push?{}", self.query.clone().with("tag", tag));
        let mut headers = self.headers.clone();
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::TRANSFER_ENCODING);
        // Older engines fail without this header. The value is `{}` in base64.
        headers.entry(AUTH_HEADER).or_insert(HeaderValue::from_static("e30="));
        successful(self.send(node, Method::POST, &target, headers, RelayBody::default()).await?)
            .await
    }
}

/// Turns an engine's error response into a failure.
pub(super) async fn successful(response: http::Response<RelayBody>) -> Reply {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let bytes = read_body(response.into_body(), MAX_ERROR_BYTES).await?;
    let error: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    Err(Failure::new(status, error["message"].as_str().unwrap_or(&String::from_utf8_lossy(&bytes))))
}
