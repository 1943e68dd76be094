//! Requests to a control API in the same process, over an in-memory stream.

use std::sync::Arc;

use http::Uri;
use hyper_util::rt::TokioIo;
use reqwest::{Body, Request, Response, ResponseBuilderExt as _};
use tokio::io::DuplexStream;

use crate::error::Cause;

/// A function that connects to a control API in this process.
pub type Connect = Arc<dyn Fn() -> DuplexStream + Send + Sync>;

/// Sends one request over a stream, which is closed after the response.
pub(crate) async fn send(stream: DuplexStream, request: Request) -> Result<Response, Cause> {
    let url = request.url().clone();
    let mut request = http::Request::<Body>::try_from(request)?;
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map_or_else(Uri::default, Uri::from);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection task ends when the response is complete or dropped.
    tokio::spawn(async move { drop(connection.await) });
    let (parts, body) = sender.send_request(request).await?.into_parts();
    let response = http::Response::builder().status(parts.status).url(url);
    let mut response = response.body(Body::wrap(body))?;
    *response.headers_mut() = parts.headers;
    Ok(response.into())
}
