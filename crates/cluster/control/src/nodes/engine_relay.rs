//! Access to the engine of any node, for requests that are forwarded without being interpreted.
//!
//! Attach and exec upgrade their connection, which HTTP/2 cannot do. They use a *tunnel* instead: a
//! request whose body is the input and whose response body is the output. Unlike a dedicated
//! connection, a tunnel needs no handshake, detects a lost node through HTTP/2 pings, and
//! distinguishes the end of the input from an abort.

use async_trait::async_trait;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{
    StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{HeaderName, Request, Response};
use http_body_util::{BodyExt as _, Collected, Limited, combinators::UnsyncBoxBody};
use smr_planning::Actor;
use smr_wire::ApiError;

/// The error of a relayed body.
pub type RelayError = Box<dyn std::error::Error + Send + Sync>;

/// The streaming body of a relayed request or response.
pub type RelayBody = UnsyncBoxBody<Bytes, RelayError>;

/// The bytes of a relayed body.
pub type RelayChunks = BoxStream<'static, Result<Bytes, RelayError>>;

/// The header that requests a tunnel; its value is that of the `Upgrade` header. A response with
/// this header has status 200, the headers of the engine's 101 response, and the tunnel's output as
/// its body.
pub const TUNNEL: HeaderName = HeaderName::from_static("smr-tunnel");

/// The header that gives the length of the engine request's body, which precedes a tunnel's input.
pub const TUNNEL_BODY_LENGTH: HeaderName = HeaderName::from_static("smr-tunnel-body-length");

/// The path prefix of a tunnel to a container's TCP port. `<engine id>/<port>` follows it.
pub const PORT_TUNNEL_PATH: &str = "/port/";

/// The size of a frame's header.
const HEADER_BYTES: usize = 8;

/// Engines write frames of at most about 1 MB, so a header with a length above this is invalid.
const MAX_FRAME_BYTES: usize = 4 << 20;

/// The engines of all nodes.
#[async_trait]
pub trait EngineRelay: Send + Sync {
    /// Sends a request of Docker's API to the engine of `node` and returns its response, including
    /// the engine's errors. Both bodies are streamed. For an upgrade, see [`TUNNEL`].
    ///
    /// The caller has authorized the request, and has checked that it concerns a container of the
    /// cluster. Fails if the node or its engine is unreachable.
    async fn send(
        &self,
        node: u64,
        actor: &Actor,
        request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, ApiError>;
}

/// Reads a whole body of at most `max_bytes`.
///
/// Inside an `async fn`, the compiler could not prove that this future is `Send`.
pub fn read_whole(
    body: RelayBody,
    max_bytes: usize,
) -> BoxFuture<'static, Result<Bytes, RelayError>> {
    Box::pin(Limited::new(body, max_bytes).collect().map_ok(Collected::to_bytes))
}

/// Returns a frame of Docker's multiplexed format. Stream 1 is stdout, 2 stderr and 3 an error.
pub fn multiplexed_frame(stream: u8, data: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEADER_BYTES + data.len());
    frame.put_slice(&[stream, 0, 0, 0]);
    frame.put_u32(u32::try_from(data.len()).unwrap_or(u32::MAX));
    frame.put_slice(data);
    frame.freeze()
}

/// Splits the stream at frame boundaries, so that an error frame can follow any chunk. After the
/// first invalid header, chunks pass through unchanged.
pub fn whole_frames(chunks: RelayChunks) -> RelayChunks {
    let state = (chunks, Some(BytesMut::new()));
    let frames = stream::try_unfold(state, |(mut chunks, mut partial)| async move {
        loop {
            let Some(mut chunk) = chunks.try_next().await? else {
                return match partial {
                    Some(rest) if !rest.is_empty() => Err("the stream ended inside a frame".into()),
                    _ => Ok(None),
                };
            };
            if let Some(held) = &mut partial {
                held.extend_from_slice(&chunk);
                let length = whole_frames_length(held);
                chunk = held.split_to(length.unwrap_or(held.len())).freeze();
                partial = partial.filter(|_| length.is_some());
            }
            if !chunk.is_empty() {
                return Ok(Some((chunk, (chunks, partial))));
            }
        }
    });
    frames.boxed()
}

/// Returns the length of the complete frames at the start, or `None` if a header is invalid.
fn whole_frames_length(bytes: &[u8]) -> Option<usize> {
    let mut length = 0;
    loop {
        let size = match bytes[length..] {
            [0..=3, 0, 0, 0, a, b, c, d, ..] => u32::from_be_bytes([a, b, c, d]) as usize,
            [] | [0..=3] | [0..=3, 0] | [0..=3, 0, 0] | [0..=3, 0, 0, 0, ..] => {
                return Some(length);
            }
            _ => return None,
        };
        if size > MAX_FRAME_BYTES {
            return None;
        }
        if bytes.len() < length + HEADER_BYTES + size {
            return Some(length);
        }
        length += HEADER_BYTES + size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn rechunk(bytes: &[u8], size: usize) -> Vec<Result<Bytes, RelayError>> {
        let chunks: Vec<_> = bytes.chunks(size).map(|it| Ok(Bytes::copy_from_slice(it))).collect();
        whole_frames(stream::iter(chunks).boxed()).collect().await
    }

    #[tokio::test]
    async fn a_stream_that_is_cut_anywhere_yields_only_whole_frames() {
        let frames =
            [(1, "one"), (2, ""), (1, "three")].map(|(n, it)| multiplexed_frame(n, it.as_bytes()));
        let (all, boundaries) = (frames.concat(), [0, 11, 19, 32]);
        for (cut, size) in (0..=all.len()).flat_map(|cut| (1..20).map(move |size| (cut, size))) {
            let chunks = rechunk(&all[..cut], size).await;
            assert_eq!(chunks.iter().all(Result::is_ok), boundaries.contains(&cut));
            let passed = chunks.into_iter().flatten().collect::<Vec<_>>().concat();
            let whole = boundaries.into_iter().rfind(|end| *end <= cut).unwrap();
            assert_eq!(passed, all[..whole], "cut at {cut}, chunks of {size}");
        }
    }

    #[tokio::test]
    async fn output_of_a_terminal_is_not_held_back() {
        let chunks: Vec<_> = rechunk(b"$ \x01", 1).await.into_iter().flatten().collect();
        assert_eq!(chunks, ["$", " ", "\x01"]);
    }
}
