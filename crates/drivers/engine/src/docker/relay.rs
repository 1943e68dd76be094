//! Forwards raw requests to the engine. Each request gets its own connection, because many are
//! streams or upgrades whose connection could not be returned to a pool.

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{Either, select},
    stream,
};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

use super::{
    client::{Api, ApiVersion, Connection, Endpoint},
    paced_socket::PacedSocket,
    relay_body::MergedBody,
};
use crate::{Error, RelayBody};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The size of each buffer of a relayed connection. A stream whose reader has paused keeps a few.
const BUFFER_BYTES: usize = 64 << 10;

impl Connection {
    pub(super) async fn relay(
        &self,
        request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, Error> {
        let api = self.api().await?;
        self.send(&api, request).await.map_err(|source| {
            self.invalidate(&api);
            Error::Unavailable { endpoint: self.endpoint.to_string(), source }
        })
    }

    async fn send(
        &self,
        api: &Api,
        mut request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, BoxError> {
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        *request.uri_mut() =
            with_supported_version(target, api.min_version, api.version).parse()?;
        // With HTTP/1.1, every log line is a separate chunk, and the overhead per chunk dominates
        // on both sides. HTTP/1.0 has no chunked encoding.
        let is_plain =
            matches!(self.endpoint, Endpoint::Unix(_)) && request.uri().path().ends_with("/logs");
        *request.version_mut() = if is_plain { Version::HTTP_10 } else { Version::HTTP_11 };
        request.headers_mut().insert(header::HOST, HeaderValue::from_static("docker"));
        request.extensions_mut().clear();
        let stream: Box<dyn Stream> = match &self.endpoint {
            Endpoint::Unix(path) => {
                self.activation_guard.check(path)?;
                let socket = UnixStream::connect(path).await?;
                if is_plain { Box::new(PacedSocket::new(socket)) } else { Box::new(socket) }
            }
            Endpoint::Tcp(address) => Box::new(TcpStream::connect(address).await?),
        };
        let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
            .max_buf_size(BUFFER_BYTES)
            .handshake(TokioIo::new(stream))
            .await?;
        let mut connection = connection.with_upgrades().map(drop).boxed().fuse();
        let response = std::pin::pin!(sender.send_request(request));
        let response = match select(response, &mut connection).await {
            Either::Left((response, _)) => response?,
            Either::Right(((), response)) => response.await?,
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // Drive the connection to completion, which passes its socket to the upgrade.
            if !futures_util::future::FusedFuture::is_terminated(&connection) {
                connection.await;
            }
            return Ok(response.map(|_| RelayBody::default()));
        }
        let merged = |body| MergedBody::new(connection, body).map_err(BoxError::from);
        let mut response = response.map(|body| merged(body).boxed_unsync());
        if is_plain && response.status() == StatusCode::OK {
            response = response.map(|body| self.failing_if_engine_ends(body));
        }
        *response.version_mut() = Version::HTTP_11;
        Ok(response)
    }

    /// Appends an error if the engine is unreachable when the body ends. Without chunked encoding, an
    /// engine crash is indistinguishable from the normal end of the stream.
    fn failing_if_engine_ends(&self, body: RelayBody) -> RelayBody {
        let probe = self.probe_socket();
        let error = stream::once(probe).filter_map(|result| {
            std::future::ready(result.err().map(|_| Err("the container engine has stopped".into())))
        });
        StreamBody::new(BodyStream::new(body).chain(error)).boxed_unsync()
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Replaces the version at the start of a path with the nearest one that the engine supports.
fn with_supported_version(target: &str, oldest: ApiVersion, newest: ApiVersion) -> String {
    let versioned = target.strip_prefix("/v").and_then(|rest| rest.split_once('/'));
    match versioned.and_then(|(version, rest)| Some((ApiVersion::parse(version)?, rest))) {
        Some((version, rest)) => format!("/v{}/{rest}", version.max(oldest).min(newest)),
        None => target.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_moved_into_the_range_of_the_engine() {
        let adjust = |target| with_supported_version(target, ApiVersion(1, 40), ApiVersion(1, 43));
        assert_eq!(adjust("/v1.44/info?a=/v1.2/"), "/v1.43/info?a=/v1.2/");
        assert_eq!(adjust("/v1.24/info"), "/v1.40/info");
        assert_eq!(adjust("/v1.41/info"), "/v1.41/info");
        assert_eq!(adjust("/volumes/data"), "/volumes/data");
    }
}
