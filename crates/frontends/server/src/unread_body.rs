//! Drains the unread body of a rejected request.
//!
//! Most clients read the response only after sending the whole body, and miss it if the connection
//! or stream is closed first. The rest of the body is therefore read and discarded, up to a limit.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use axum::{body::Body, extract::Request, middleware::Next, response::Response};
use bytes::Bytes;
use http::{StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

/// Maximum number of bytes to discard.
const MAX_DRAIN_BYTES: usize = 64 * 1024 * 1024;
/// Maximum time to spend discarding.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Drains the body of a rejected request before returning the response.
pub(crate) async fn discard(request: Request, next: Next) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }
    // With `Expect`, the client sends nothing until the body is first read.
    let has_expect = request.headers().contains_key(header::EXPECT);
    let (parts, body) = request.into_parts();
    let shared = Arc::new(Mutex::new(Inner { body, was_polled: false }));
    let body = Body::new(SharedBody(shared.clone()));
    let response = next.run(Request::from_parts(parts, body)).await;
    let status = response.status();
    // Do not wait any longer for a request that has already timed out.
    let is_error = status.is_client_error() || status.is_server_error();
    if is_error && status != StatusCode::GATEWAY_TIMEOUT && (!has_expect || begun(&shared)) {
        drain(Body::new(SharedBody(shared))).await;
    }
    response
}

struct Inner {
    body: Body,
    /// Whether the body has been polled.
    was_polled: bool,
}

/// A body that can still be drained after its reader has dropped it.
struct SharedBody(Arc<Mutex<Inner>>);

impl HttpBody for SharedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        inner.was_polled = true;
        Pin::new(&mut inner.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).body.size_hint()
    }
}

fn begun(shared: &Mutex<Inner>) -> bool {
    shared.lock().unwrap_or_else(PoisonError::into_inner).was_polled
}

async fn drain(mut body: Body) {
    let read = async {
        let mut left = MAX_DRAIN_BYTES;
        while let Some(Ok(frame)) = body.frame().await {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            let Some(rest) = left.checked_sub(bytes) else { return };
            left = rest;
        }
    };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, read).await;
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{StreamExt as _, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn discarding_an_unread_body_is_bounded() {
        let piece = || Ok::<_, Infallible>(Bytes::from(vec![0; 64 * 1024]));
        drain(Body::from_stream(stream::repeat_with(piece))).await;
        let start = tokio::time::Instant::now();
        let trickle = stream::iter([piece()]).chain(stream::pending());
        drain(Body::from_stream(trickle)).await;
        assert_eq!(start.elapsed(), DRAIN_TIMEOUT);
    }
}
