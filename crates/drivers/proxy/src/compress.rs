//! Streaming gzip for text responses.

use std::{
    io::Write as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode,
    header::{
        ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG,
        IF_MATCH, IF_NONE_MATCH, RANGE, VARY,
    },
    request::Parts,
};
use hyper::body::{Body as _, Frame, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    body::Content,
    headers::{has_token, tokens},
};

/// Each encoder takes about 350 KiB. Further responses are sent as they are.
pub(crate) const MAX_STREAMS: usize = 64;
const MIN_LENGTH: u64 = 1024;
const LEVEL: Compression = Compression::new(4);
/// The headers that are true only of the uncompressed bytes.
const OUTDATED: [&str; 6] =
    ["accept-ranges", "content-digest", "content-length", "content-md5", "digest", "repr-digest"];

/// The compressed bytes need an entity tag of their own. A weak one would fail every `If-Match`.
const TAG_SUFFIX: &str = "-smr-gzip\"";

/// What a request says about compression.
#[derive(Clone, Copy)]
pub(crate) struct Negotiation {
    wants_gzip: bool,
    is_head: bool,
    /// Whether the client asks if its compressed copy is current.
    has_compressed_copy: bool,
}

impl Negotiation {
    /// Reads a request, and restores the backend's entity tags in its conditions.
    pub(crate) fn begin(head: &mut Parts) -> Self {
        let has_compressed_copy = restore_tags(&mut head.headers, IF_NONE_MATCH);
        restore_tags(&mut head.headers, IF_MATCH);

        let headers = &head.headers;
        let accepts = |coding: &str| {
            tokens(headers, &ACCEPT_ENCODING).find_map(|token| {
                let mut parts = str::from_utf8(token).ok()?.split([';', '=']).map(str::trim);
                parts.next()?.eq_ignore_ascii_case(coding).then(|| {
                    parts.nth(1).is_none_or(|weight| weight.parse::<f32>().is_ok_and(|it| it > 0.0))
                })
            })
        };
        let is_whole = !headers.contains_key(RANGE);
        Self {
            wants_gzip: is_whole
                && accepts("gzip").or_else(|| accepts("*")) == Some(true)
                && !has_token(headers, &CACHE_CONTROL, "no-transform"),
            is_head: head.method == Method::HEAD,
            has_compressed_copy,
        }
    }

    /// Compresses a backend's response if that is wanted, worthwhile and within `limit`.
    pub(crate) fn apply(self, response: &mut Response<Content>, limit: &Arc<Semaphore>) {
        let (status, headers) = (response.status(), response.headers_mut());
        // The headers of a 304 replace those that the client has stored.
        let is_cached = status == StatusCode::NOT_MODIFIED;
        if is_cached && self.has_compressed_copy {
            mark_tag(headers);
        }
        let is_suitable = status == StatusCode::OK && is_compressible(headers) && is_long(headers);
        let is_part = status == StatusCode::PARTIAL_CONTENT && is_compressible(headers);
        if (is_suitable || is_part || (is_cached && headers.contains_key(VARY)))
            && !has_token(headers, &VARY, "accept-encoding")
        {
            headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        if !(is_suitable && self.wants_gzip) {
            return;
        }
        let Ok(permit) = Arc::clone(limit).try_acquire_owned() else { return };
        for name in OUTDATED {
            headers.remove(name);
        }
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        mark_tag(headers);
        if !self.is_head
            && let Content::Forwarded(body, lease) =
                std::mem::replace(response.body_mut(), Content::EMPTY)
        {
            let encoder = Some((GzEncoder::new(Vec::new(), LEVEL), permit));
            *response.body_mut() = Content::Compressed(
                Box::new(Gzip { body, encoder, needs_flush: false, trailers: None }),
                lease,
            );
        }
    }
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let media_type =
        text(CONTENT_TYPE).split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_text = media_type.starts_with("text/")
        || ["json", "javascript", "/xml", "+xml"].iter().any(|it| media_type.ends_with(it));
    is_text
        && media_type != "text/event-stream"
        && !media_type.starts_with("application/grpc")
        && !headers.contains_key(CONTENT_ENCODING)
        && !has_token(headers, &CACHE_CONTROL, "no-transform")
}

fn is_long(headers: &HeaderMap) -> bool {
    let length = headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    length.is_none_or(|length| length >= MIN_LENGTH)
}

fn mark_tag(headers: &mut HeaderMap) {
    if let Some(tag) = headers.get_mut(ETAG).filter(|it| !it.as_bytes().starts_with(b"W/"))
        && let Some(start) = tag.as_bytes().strip_suffix(b"\"")
        && let Ok(marked) = HeaderValue::from_bytes(&[start, TAG_SUFFIX.as_bytes()].concat())
    {
        *tag = marked;
    }
}

/// Removes the suffix from the tags in a condition, and returns whether any had it.
fn restore_tags(headers: &mut HeaderMap, name: http::HeaderName) -> bool {
    let http::header::Entry::Occupied(mut entry) = headers.entry(name) else { return false };
    let mut has_suffix = false;
    for value in entry.iter_mut() {
        if let Some(text) = value.to_str().ok().filter(|it| it.contains(TAG_SUFFIX))
            && let Ok(restored) = text.replace(TAG_SUFFIX, "\"").try_into()
        {
            (*value, has_suffix) = (restored, true);
        }
    }
    has_suffix
}

/// A backend's body, compressed.
pub(crate) struct Gzip {
    body: Incoming,
    /// Absent once the body has ended.
    encoder: Option<(GzEncoder<Vec<u8>>, OwnedSemaphorePermit)>,
    needs_flush: bool,
    trailers: Option<Frame<Bytes>>,
}

impl Gzip {
    /// Returns whether the backend has announced more bytes than it has sent.
    pub(crate) fn awaits_known_length(&self) -> bool {
        self.body.size_hint().lower() > 0
    }

    /// Whenever the backend pauses, the client gets all that it has sent.
    pub(crate) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        while let Some((encoder, _)) = &mut self.encoder {
            let mut has_ended = false;
            let written = match Pin::new(&mut self.body)
                .poll_frame(context)?
                .map(|it| it.map(Frame::into_data))
            {
                Poll::Ready(Some(Ok(data))) => {
                    self.needs_flush = true;
                    encoder.write_all(&data)
                }
                Poll::Ready(end) => {
                    (self.trailers, has_ended) = (end.and_then(Result::err), true);
                    encoder.try_finish()
                }
                Poll::Pending if std::mem::take(&mut self.needs_flush) => encoder.flush(),
                Poll::Pending => return Poll::Pending,
            };
            written.expect("writing to memory cannot fail");
            let output = std::mem::take(encoder.get_mut());
            if has_ended {
                self.encoder = None;
            }
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(self.trailers.take().map(Ok))
    }
}
