//! Responses: JSON, streams and the error envelope.

use std::convert::Infallible;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use smr_control::{LogChunk, multiplexed_frame as frame};
use smr_wire::{ApiError, Code, ErrorBody, StreamItem, routes};

use crate::{caller::StreamEnd, coalesce::coalesce};

/// An error that converts into a response.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) ApiError);

impl Failure {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self(ApiError::new(code, message))
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self(self.0.hint(hint))
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self(error)
    }
}

impl From<smr_control::Error> for Failure {
    /// Logs node-side errors with all their causes, which only the node's operator can act on.
    fn from(error: smr_control::Error) -> Self {
        if matches!(error.code(), Code::Internal | Code::Unavailable) {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "request failed with a server error"
            );
        }
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.0.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = json(status, &ErrorBody { error: self.0 });
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            // Close the connection, because part of the body may be unread.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// A response of a JSON endpoint that is not built from a value of the declared type.
pub(crate) struct Unchecked(pub(crate) Response);

impl IntoResponse for Unchecked {
    fn into_response(self) -> Response {
        self.0
    }
}

/// Builds a JSON response.
pub(crate) fn json<T: Serialize>(status: StatusCode, value: &T) -> Response {
    let body = serde_json::to_vec(value).expect("wire types always serialize to JSON");
    typed(status, "application/json", Body::from(body))
}

/// Builds a response of any media type, with caching disabled.
pub(crate) fn typed(status: StatusCode, media: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Yields the items until `end` fires. If it gives a reason, that is the last item.
fn until<T>(
    items: impl Stream<Item = T> + Send + 'static,
    end: impl Future<Output = Option<ApiError>> + Send + 'static,
    last: fn(ApiError) -> T,
) -> impl Stream<Item = T> + Send + 'static
where
    T: Send + 'static,
{
    let state = Some((items.boxed(), Box::pin(end)));
    stream::unfold(state, move |state| async move {
        let (mut items, mut end) = state?;
        tokio::select! {
            biased;
            reason = &mut end => reason.map(|reason| (last(reason), None)),
            item = items.next() => item.map(|item| (item, Some((items, end)))),
        }
    })
}

/// Streams one JSON document per line, until the stream ends or the caller loses access.
pub(crate) fn lines(
    items: impl Stream<Item = StreamItem> + Send + 'static,
    end: StreamEnd,
) -> Response {
    let lines = until(items, end.wait(), StreamItem::Error).map(|item| {
        let mut line = serde_json::to_vec(&item).expect("wire types always serialize to JSON");
        line.push(b'\n');
        Ok::<_, Infallible>(Bytes::from(line))
    });
    typed(StatusCode::OK, routes::NDJSON, Body::from_stream(lines))
}

/// Streams log frames until the stream ends or the caller loses access. An error is sent as the
/// last frame, as JSON with stream ID 3.
pub(crate) fn frames(
    chunks: impl Stream<Item = Result<LogChunk, ApiError>> + Send + 'static,
    end: StreamEnd,
) -> Response {
    let frames = chunks.map(|chunk| match chunk {
        Ok(chunk) => frame(if chunk.stderr { 2 } else { 1 }, &chunk.data),
        Err(error) => error_frame(error),
    });
    encoded_frames(coalesce(frames).map(Ok), end)
}

/// Works like [`frames`], for chunks that consist of whole frames already.
pub(crate) fn encoded_frames(
    chunks: impl Stream<Item = Result<Bytes, ApiError>> + Send + 'static,
    end: StreamEnd,
) -> Response {
    let frames = chunks.map(|chunk| chunk.unwrap_or_else(error_frame));
    // A log also ends with its container, and a reader must be able to tell the two apart.
    let frames = until(frames, end.wait_explained(), error_frame).map(Ok::<_, Infallible>);
    typed(StatusCode::OK, routes::MULTIPLEXED, Body::from_stream(frames))
}

/// Streams text until the stream ends or the caller loses access.
pub(crate) fn text(chunks: impl Stream<Item = Bytes> + Send + 'static, end: StreamEnd) -> Response {
    let last = |error: ApiError| Bytes::from(format!("({error})\n"));
    let chunks = until(chunks, end.wait(), last).map(Ok::<_, Infallible>);
    typed(StatusCode::OK, "text/plain; charset=utf-8", Body::from_stream(chunks))
}

fn error_frame(error: ApiError) -> Bytes {
    frame(3, &serde_json::to_vec(&error).expect("wire types always serialize to JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_have_the_shape_of_the_docker_api() {
        assert_eq!(&frame(2, b"abc")[..], b"\x02\0\0\0\0\0\0\x03abc");
    }
}
