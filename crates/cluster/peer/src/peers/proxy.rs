//! Proxies user requests to another node. Both bodies are streamed, and upgraded connections
//! (websockets) are tunneled.

use std::sync::Arc;

use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;

use super::{Peer, Peers};
use crate::{Body, OnBehalfOf, PeerError, body, protocol};

/// Hop-by-hop headers.
const HOP_BY_HOP_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::TE,
    header::TRAILER,
    header::PROXY_AUTHORIZATION,
];

/// A request extension for a download that is read as fast as it arrives. It gets a large window, which a
/// far node needs to fill its link. The caller limits their number.
#[derive(Debug, Clone, Copy)]
pub struct Download;

impl Peers {
    /// Proxies a user's request to node `target`. The path and query (`/api/...`) and the response,
    /// including API errors, pass through unchanged. There is no timeout other than the
    /// connection's; the caller must set its own.
    ///
    /// A request with an `Upgrade` header gets a dedicated connection. If the request came from a
    /// server and can itself be upgraded, the two connections are spliced; otherwise the caller can
    /// upgrade the response.
    pub async fn proxy(
        &self,
        target: u64,
        user: &OnBehalfOf,
        request: Request<Body>,
    ) -> Result<Response<Body>, PeerError> {
        let peer = self.inner.book.find(target)?;
        let result = if request.headers().contains_key(header::UPGRADE) {
            self.proxy_upgrade(&peer, user, request).await
        } else {
            self.proxy_plain(&peer, user, request).await
        };
        match &result {
            Ok(_) => peer.counters.record_response(None),
            Err(error) => peer.counters.record_failure(error),
        }
        result
    }

    async fn proxy_plain(
        &self,
        peer: &Peer,
        user: &OnBehalfOf,
        request: Request<Body>,
    ) -> Result<Response<Body>, PeerError> {
        let (mut parts, body) = request.into_parts();
        for name in HOP_BY_HOP_HEADERS {
            parts.headers.remove(name);
        }
        parts.headers.remove(header::HOST);
        self.add_user_headers(peer, user, &mut parts.headers);
        let is_download = parts.extensions.get::<Download>().is_some();
        parts.extensions.clear();
        parts.version = Version::HTTP_2;
        let mut uri = parts.uri.into_parts();
        uri.scheme = Some(http::uri::Scheme::HTTPS);
        uri.authority = Some(http::uri::Authority::from_static("node"));
        parts.uri = Uri::from_parts(uri).unwrap_or_default();

        let connection = if is_download { &peer.downloads } else { &peer.proxied };
        let response = connection.send(&peer.target, Request::from_parts(parts, body)).await?;
        self.relay_response(peer, response).await
    }

    async fn proxy_upgrade(
        &self,
        peer: &Peer,
        user: &OnBehalfOf,
        request: Request<Body>,
    ) -> Result<Response<Body>, PeerError> {
        let target = peer.target.id;
        let (mut parts, body) = request.into_parts();
        let downstream = parts.extensions.remove::<OnUpgrade>();
        parts.headers.insert(header::HOST, HeaderValue::from_static("node"));
        self.add_user_headers(peer, user, &mut parts.headers);
        parts.extensions.clear();
        parts.version = Version::HTTP_11;
        let mut uri = parts.uri.into_parts();
        (uri.scheme, uri.authority) = (None, None);
        parts.uri = Uri::from_parts(uri).unwrap_or_default();

        let (stream, info) = peer.target.dial(&[protocol::H1]).await?;
        let to_peer_error = |error| crate::connection::failure(&info, target, error);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(to_peer_error)?;
        tokio::spawn(connection.with_upgrades());
        let response = sender.send_request(Request::from_parts(parts, body)).await;
        let mut response = response.map_err(to_peer_error)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return self.relay_response(peer, response).await;
        }
        if let Some(downstream) = downstream {
            let upstream = hyper::upgrade::on(&mut response);
            tokio::spawn(splice(downstream, upstream));
        }
        Ok(response.map(|_| body::empty()))
    }

    /// Sets the sender and user headers, dropping any values that the user supplied for them.
    fn add_user_headers(&self, peer: &Peer, user: &OnBehalfOf, headers: &mut http::HeaderMap) {
        for name in protocol::PEER_HEADERS {
            headers.remove(name);
        }
        self.inner.add_peer_headers(peer.target.id, headers);
        if let Ok(name) = HeaderValue::try_from(&user.user) {
            headers.insert(protocol::USER, name);
        }
        headers.insert(protocol::ROLE, HeaderValue::from_static(user.role.as_str()));
    }

    /// Returns the API's response, or an error if the peer listener rejected the request.
    async fn relay_response(
        &self,
        peer: &Peer,
        response: Response<hyper::body::Incoming>,
    ) -> Result<Response<Body>, PeerError> {
        let Some(refusal) = super::refusal(&response) else {
            return Ok(response.map(body::streamed));
        };
        let target = peer.target.id;
        let text = match body::read(response.into_body(), super::MAX_RESPONSE_BYTES).await {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(body::ReadError::Broken(error)) => {
                return Err(PeerError::Broken { target, source: Arc::new(error) });
            }
            Err(body::ReadError::TooLarge) => String::new(),
        };
        Err(self.inner.refused(target, Some(refusal), text))
    }
}

/// Copies bytes in both directions until one side closes.
async fn splice(downstream: OnUpgrade, upstream: OnUpgrade) {
    let (downstream, upstream) = match futures_util::future::try_join(downstream, upstream).await {
        Ok(both) => both,
        Err(error) => {
            tracing::debug!(%error, "connection upgrade failed");
            return;
        }
    };
    let (mut downstream, mut upstream) = (TokioIo::new(downstream), TokioIo::new(upstream));
    if let Err(error) = copy_bidirectional(&mut downstream, &mut upstream).await {
        tracing::debug!(%error, "an upgraded connection closed early");
    }
}
