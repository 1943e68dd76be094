//! Request and response bodies.

use std::io;

use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream::BoxStream};
use http_body_util::{BodyExt as _, Empty, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Body as HttpBody, Frame, Incoming};

/// Any error from sending or receiving a body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A streaming body.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Creates a body from bytes in memory.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Creates an empty body.
pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Creates a body from a stream of chunks.
pub(crate) fn from_stream(chunks: ImageStream) -> Body {
    StreamBody::new(chunks.map_ok(Frame::data).map_err(BoxError::from)).boxed_unsync()
}

/// Returns the chunks of an incoming body.
pub(crate) fn chunks(body: Incoming) -> ImageStream {
    Box::pin(http_body_util::BodyDataStream::new(body).map_err(io::Error::other))
}

/// Wraps an incoming body.
pub(crate) fn streamed(body: Incoming) -> Body {
    body.map_err(BoxError::from).boxed_unsync()
}

/// An error reading a body.
pub(crate) enum ReadError {
    /// The body exceeds the limit.
    TooLarge,
    /// The body ended prematurely.
    Broken(hyper::Error),
}

/// Reads a body of at most `limit` bytes.
pub(crate) async fn read(mut body: Incoming, limit: usize) -> Result<Vec<u8>, ReadError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > limit {
        return Err(ReadError::TooLarge);
    }
    let mut bytes = Vec::with_capacity(announced);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(ReadError::Broken)?;
        if let Some(data) = frame.data_ref() {
            if bytes.len() + data.len() > limit {
                return Err(ReadError::TooLarge);
            }
            bytes.extend_from_slice(data);
        }
    }
    Ok(bytes)
}

/// A stream of chunks, such as those of an image archive.
pub type ImageStream = BoxStream<'static, Result<Bytes, io::Error>>;
