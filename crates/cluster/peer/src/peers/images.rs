//! Lists and streams the images of other nodes, and sends them volumes.

use std::time::Duration;

use http::{HeaderValue, Response, StatusCode};
use hyper::body::Incoming;
use smr_model::{ImageOffer, ImageQuery, ImageRequest};

use super::{Peers, decode, encode, uri};
use crate::{
    PeerError,
    body::{self, ImageStream},
    protocol,
};

/// Timeout for listing images; the engine may be busy or have many.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first byte; the engine builds the whole archive before sending it.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_mins(15);

impl Peers {
    /// Returns the images on node `target` that match the query.
    pub async fn images(
        &self,
        target: u64,
        query: &ImageQuery,
    ) -> Result<Vec<ImageOffer>, PeerError> {
        let peer = self.inner.book.find(target)?;
        let (path, body) = (uri(protocol::IMAGES), encode(query));
        let bytes = self.inner.exchange(&peer, &peer.api, path, body, LIST_TIMEOUT, false).await?;
        decode(target, &bytes, "a list of images")
    }

    /// Streams an image from node `target` as an archive.
    pub async fn image(
        &self,
        target: u64,
        request: &ImageRequest,
    ) -> Result<ImageStream, PeerError> {
        self.open_stream(target, protocol::IMAGE, encode(request), FIRST_BYTE_TIMEOUT).await
    }

    /// Sends a request whose response is a stream, and waits up to `limit` for it to begin.
    pub(super) async fn open_stream(
        &self,
        target: u64,
        path: &str,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<ImageStream, PeerError> {
        let peer = self.inner.book.find(target)?;
        let request = self.inner.request(target, uri(path), body::full(body));
        let connection = if path == protocol::IMAGE { &peer.downloads } else { &peer.api };

        let sending = connection.send(&peer.target, request);
        let sent = tokio::time::timeout(limit + peer.counters.allowance(), sending).await;
        let response = match sent {
            Ok(response) => response,
            Err(_) => Err(PeerError::TimedOut { target, after: limit }),
        };
        match &response {
            Ok(_) => peer.counters.record_response(None),
            Err(error) => peer.counters.record_failure(error),
        }
        self.stream_of(target, response?).await
    }

    /// Sends a pass of a copy of volumes, without a time limit. It uses the connection of users' requests,
    /// because a worker's heartbeats would wait behind it on the other.
    pub async fn send_pass(
        &self,
        target: u64,
        pass: &str,
        chunks: ImageStream,
    ) -> Result<ImageStream, PeerError> {
        let peer = self.inner.book.find(target)?;
        let mut request =
            self.inner.request(target, uri(protocol::VOLUME), body::from_stream(chunks));
        request.headers_mut().extend(HeaderValue::try_from(pass).map(|it| (protocol::PASS, it)));
        self.stream_of(target, peer.proxied.send(&peer.target, request).await?).await
    }

    async fn stream_of(
        &self,
        target: u64,
        response: Response<Incoming>,
    ) -> Result<ImageStream, PeerError> {
        if response.status() != StatusCode::OK {
            self.inner.receive(target, response).await?;
            return Err(PeerError::BadResponse { target, expected: "a stream" });
        }
        Ok(body::chunks(response.into_body()))
    }
}
