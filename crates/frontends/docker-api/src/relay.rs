//! Requests to the engines of the nodes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use smr_control::{RelayBody, TUNNEL, TUNNEL_BODY_LENGTH, multiplexed_frame, whole_frames};
use tokio::sync::mpsc;

use crate::{
    call::{Call, read_body},
    hijack,
    reply::{Failure, Reply, full},
    stream_end::{HandlesEnd, body_from, until_ended},
};

/// The maximum size of an engine's JSON response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The maximum size of the body of a request that upgrades its connection.
const MAX_UPGRADE_BODY_BYTES: usize = 64 << 10;
/// The time that a client has to send the body of an upgrade request.
const UPGRADE_BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The format of a relayed response, which decides how the client learns that it ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Frames of stdout and stderr. A final error frame reports the reason.
    Multiplexed,
    /// Anything else. The connection is closed.
    Opaque,
}

/// Wraps the two directions of a relayed call, to inspect or delay their data.
pub(crate) struct Observer<'a> {
    pub(crate) input: &'a (dyn Fn(RelayBody) -> RelayBody + Sync),
    pub(crate) output: &'a (dyn Fn(RelayBody) -> RelayBody + Sync),
}

impl Call {
    /// Forwards this call to the engine of `node` at `path`, which has no version and no query, and
    /// returns the engine's response. After an upgrade, bytes are tunneled in both directions.
    pub(crate) async fn relay(&self, node: u64, path: &str, body: RelayBody) -> Reply {
        self.relay_as(Format::Opaque, node, path, body).await
    }

    /// Like [`relay`](Self::relay), but specifies the format of a successful response.
    pub(crate) async fn relay_as(
        &self,
        format: Format,
        node: u64,
        path: &str,
        body: RelayBody,
    ) -> Reply {
        let observer = Observer { input: &|body| body, output: &|body| body };
        self.relay_observed(&observer, format, node, path, body).await
    }

    /// Like [`relay_as`](Self::relay_as), but passes both directions through `observer`, even after
    /// an upgrade.
    pub(crate) async fn relay_observed(
        &self,
        observer: &Observer<'_>,
        format: Format,
        node: u64,
        path: &str,
        mut body: RelayBody,
    ) -> Reply {
        let (target, mut headers) = (format!("{path}?{}", self.query), self.headers.clone());
        let mut client = None;
        if let (Some(upgrade), Some(protocol)) = (&self.upgrade, headers.remove(header::UPGRADE)) {
            let head = read_body(body, MAX_UPGRADE_BODY_BYTES);
            let head = tokio::time::timeout(UPGRADE_BODY_TIMEOUT, head).await;
            let head = head.map_err(|_| Failure::invalid("the request body is incomplete"))??;
            headers.remove(header::CONTENT_LENGTH);
            headers.remove(header::TRANSFER_ENCODING);
            headers.insert(TUNNEL, protocol);
            headers.insert(TUNNEL_BODY_LENGTH, head.len().into());
            let (sender, mut receiver) = mpsc::channel::<Bytes>(1);
            let input = stream::poll_fn(move |context| receiver.poll_recv(context));
            let head = Some(head).filter(|head| !head.is_empty());
            body = body_from(stream::iter(head).chain(input).map(Ok).boxed());
            client = Some((upgrade.clone(), sender));
        }
        let body = (observer.input)(body);
        let response = self.send(node, self.method.clone(), &target, headers, body).await?;
        let (mut parts, mut body) = response.map(observer.output).into_parts();
        if format == Format::Multiplexed && parts.status == StatusCode::OK {
            body = self.with_error_frame(body);
            parts.headers.remove(header::CONTENT_LENGTH);
            parts.extensions.insert(HandlesEnd);
        }
        if let (Some((client, input)), Some(protocol)) = (client, parts.headers.remove(TUNNEL)) {
            let output = std::mem::take(&mut body);
            tokio::spawn(hijack::serve(client, input, output, self.ended.clone()));
            parts.status = StatusCode::SWITCHING_PROTOCOLS;
            // Some clients compare the whole status line.
            parts.extensions.insert(hyper::ext::ReasonPhrase::from_static(b"UPGRADED"));
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            parts.headers.insert(header::UPGRADE, protocol);
        }
        Ok(Response::from_parts(parts, body))
    }

    /// Appends an error frame with the reason if a multiplexed stream ends early.
    fn with_error_frame(&self, body: RelayBody) -> RelayBody {
        let frames = whole_frames(body.into_data_stream().boxed());
        let frames = until_ended(body_from(frames), self.ended.clone());
        let frames = stream::unfold(Some(frames.into_data_stream()), |frames| async move {
            let mut frames = frames?;
            Some(match frames.next().await? {
                Ok(chunk) => (Ok(chunk), Some(frames)),
                Err(error) => (Ok(multiplexed_frame(3, error.to_string().as_bytes())), None),
            })
        });
        body_from(frames.boxed())
    }

    /// Calls the engine of `node` and parses its response. An empty response is `null`. An engine
    /// error keeps its status and message.
    pub(crate) async fn engine_json(
        &self,
        node: u64,
        method: Method,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        let headers = HeaderMap::from_iter([(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        )]);
        let body = body.map(|body| full(body.to_string())).unwrap_or_default();
        let response = self.send(node, method, target, headers, body).await?;
        let status = response.status();
        let bytes = read_body(response.into_body(), MAX_RESPONSE_BYTES).await?;
        let value: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status.is_success() {
            return Ok(value);
        }
        let text = String::from_utf8_lossy(&bytes);
        Err(Failure::new(status, value["message"].as_str().unwrap_or(text.trim())))
    }

    /// Sends a request to the engine of `node`. `target` is an encoded path without a version.
    pub(crate) async fn send(
        &self,
        node: u64,
        method: Method,
        target: &str,
        headers: HeaderMap,
        body: RelayBody,
    ) -> Result<Response<RelayBody>, Failure> {
        let mut request = Request::new(body);
        let uri = format!("/v{}{target}", self.version).parse();
        *request.uri_mut() =
            uri.map_err(|_| Failure::invalid("the path has invalid characters"))?;
        (*request.method_mut(), *request.headers_mut()) = (method, headers);
        Ok(self.api.engines.send(node, &self.actor, request).await?)
    }
}
