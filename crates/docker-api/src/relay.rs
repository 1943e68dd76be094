//! Requests to the engines of the nodes.

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use smr_control::RelayBody;

use crate::{
    call::{Call, read_body},
    reply::{Failure, Reply, full},
};

/// The maximum size of an engine's JSON response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

impl Call {
    /// Passes this call to the engine of `node` at `path`, which has no version and no query, and
    /// returns the engine's response. An upgraded connection is joined with the client's.
    pub(crate) async fn relay(&self, node: u64, path: &str, body: RelayBody) -> Reply {
        let target = format!("{path}?{}", self.query);
        let mut response =
            self.send(node, self.method.clone(), &target, self.headers.clone(), body).await?;
        if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), &self.upgrade)
        {
            tokio::spawn(splice(client.clone(), hyper::upgrade::on(&mut response)));
        }
        Ok(response)
    }

    /// Calls the engine of `node` and parses its response; an empty one is `null`. An error of the
    /// engine keeps its status and message.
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

/// Copies bytes between two upgraded connections until both have ended.
async fn splice(client: OnUpgrade, engine: OnUpgrade) {
    let Ok((client, engine)) = futures_util::future::try_join(client, engine).await else { return };
    let (mut client, mut engine) = (TokioIo::new(client), TokioIo::new(engine));
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut engine).await {
        tracing::debug!(%error, "a relayed connection closed early");
    }
}
