//! Uploads definitions. A node rejects an oversized body based on its `Content-Length` alone.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use reqwest::{Body, RequestBuilder, header};

/// Bodies above this size are delayed so that a rejection can arrive first. A node reads for only a
/// limited time after rejecting, and a client that is disconnected while sending never sees the
/// response.
const LARGE_BODY_BYTES: usize = 16 << 20;

/// The delay for large bodies. It is fixed, because a node's acceptance cannot be observed here.
const LARGE_BODY_DELAY: Duration = Duration::from_secs(1);

/// Returns how long a body may take on the narrowest link that is supported, 256 kbit/s.
pub(crate) fn upload_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 / 32_000)
}

/// Sets `text` as the request body.
pub(crate) fn with_body(request: RequestBuilder, text: String) -> RequestBuilder {
    if text.len() <= LARGE_BODY_BYTES {
        return request.body(text);
    }
    let length = text.len();
    let delayed = async move {
        tokio::time::sleep(LARGE_BODY_DELAY).await;
        Ok::<_, Infallible>(Bytes::from(text))
    };
    request
        .header(header::EXPECT, "100-continue")
        .header(header::CONTENT_LENGTH, length)
        .body(Body::wrap_stream(stream::once(delayed)))
}
