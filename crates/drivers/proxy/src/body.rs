//! Request and response bodies. Both pass each frame on as it arrives.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, StatusCode, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{
    backlog::Chunk, compress::Gzip, exchange::Exchange, forward_auth::IdentityHeaders,
    pacing::Pacer, table::Entry, upstream::Lease,
};

/// The progress of a request body, which decides who is to blame for a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upload {
    /// Since this instant, it is the backend's turn to read or respond.
    AwaitingBackend(Instant),
    /// Since this instant, it is the client's turn to send.
    AwaitingClient(Instant),
    /// The body exceeded the route's limit.
    TooLarge,
    /// The client aborted the body, or encoded it incorrectly.
    Broken,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("the request body exceeds the limit of the route")]
    TooLarge,
    #[error("cannot read the request body")]
    Read(#[source] hyper::Error),
    #[error("the client reset the stream before the end of the request body")]
    Reset,
}

/// A request body that is streamed to a backend; empty by default.
#[derive(Default)]
pub(crate) struct RequestBody(Option<Streaming>);

struct Streaming {
    body: Incoming,
    is_http2: bool,
    allowance: u64,
    identity_headers: Option<Arc<IdentityHeaders>>,
    upload: Arc<Mutex<Upload>>,
    /// Ends when the backend wants the body. Reading it makes hyper send `100 Continue` to the client.
    permission: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl RequestBody {
    pub(crate) fn new(body: Incoming, version: Version, route: &Entry, now: Instant) -> Self {
        Self((!body.is_end_stream()).then(|| Streaming {
            body,
            is_http2: version == Version::HTTP_2,
            allowance: route.max_body.unwrap_or(u64::MAX),
            identity_headers: route.identity_headers.clone(),
            upload: Arc::new(Mutex::new(Upload::AwaitingBackend(now))),
            permission: None,
        }))
    }

    /// Holds the body of a request back until the backend sends `100 Continue`.
    pub(crate) fn hold_until_continue(request: &mut Request<Self>) {
        /// Some servers never send it. Clients wait about as long for them.
        const MAX_WAIT: Duration = Duration::from_secs(1);

        let wanted = Arc::new(Notify::new());
        let signal = Arc::clone(&wanted);
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                signal.notify_one();
            }
        });
        if let Some(streaming) = &mut request.body_mut().0 {
            streaming.permission = Some(Box::pin(async move {
                let _ = tokio::time::timeout(MAX_WAIT, wanted.notified()).await;
            }));
        }
    }

    /// Returns the progress, unless the body is empty.
    pub(crate) fn upload(&self) -> Option<Arc<Mutex<Upload>>> {
        self.0.as_ref().map(|streaming| Arc::clone(&streaming.upload))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let Some(this) = &mut self.0 else { return Poll::Ready(None) };
        if let Some(permission) = &mut this.permission {
            ready!(permission.as_mut().poll(context));
            this.permission = None;
        }

        let polled = Pin::new(&mut this.body).poll_frame(context);
        let mut upload = this.upload.lock();
        let Poll::Ready(frame) = polled else {
            if let Upload::AwaitingBackend(_) = *upload {
                *upload = Upload::AwaitingClient(Instant::now());
            }
            return Poll::Pending;
        };
        let mut frame = match frame.transpose() {
            // hyper reports a reset with `NO_ERROR` as the end, but the backend must not take a part
            // of the body for the whole.
            Ok(None) if this.is_http2 && !this.body.is_end_stream() => {
                *upload = Upload::Broken;
                return Poll::Ready(Some(Err(UploadError::Reset)));
            }
            Ok(frame) => frame,
            Err(error) => {
                *upload = Upload::Broken;
                return Poll::Ready(Some(Err(UploadError::Read(error))));
            }
        };
        if let Some((identity, trailers)) =
            this.identity_headers.as_ref().zip(frame.as_mut().and_then(Frame::trailers_mut))
        {
            identity.remove_from(trailers);
        }
        let length = frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        let Some(allowance) = this.allowance.checked_sub(length as u64) else {
            *upload = Upload::TooLarge;
            return Poll::Ready(Some(Err(UploadError::TooLarge)));
        };
        this.allowance = allowance;
        *upload = Upload::AwaitingBackend(Instant::now());
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|streaming| streaming.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |streaming| streaming.body.size_hint())
    }
}

/// The source of a response body.
pub(crate) enum Content {
    /// The proxy itself; empty once it is sent.
    Local(Bytes),
    /// A backend.
    Forwarded(Incoming, Lease),
    /// A backend, through gzip.
    Compressed(Box<Gzip>, Lease),
}

impl Content {
    pub(crate) const EMPTY: Self = Self::Local(Bytes::new());
}

/// A response body that is streamed to a client. Dropping it ends the exchange.
pub(crate) struct ResponseBody {
    content: Content,
    has_ended: bool,
    /// Since when the client has had all that the backend sent.
    waiting_since: Option<Instant>,
    exchange: Exchange,
    /// Absent until a chunk is followed by more, which most responses never need.
    pacer: Option<Pacer>,
}

impl ResponseBody {
    pub(crate) fn new(content: Content, exchange: Exchange) -> Self {
        Self { content, has_ended: false, waiting_since: None, exchange, pacer: None }
    }

    fn queue(&mut self, data: Bytes) -> Chunk {
        match &self.content {
            Content::Forwarded(body, lease) if self.pacer.is_some() || !body.is_end_stream() => {
                let pacer = self.pacer.get_or_insert_default();
                let chunk = self.exchange.queue(data, Some(&mut *pacer));
                lease.set_read_size(pacer.read_size());
                chunk
            }
            // Reads stay small, so that compressing one does not hold up other requests.
            Content::Compressed(..) => {
                self.exchange.queue(data, Some(self.pacer.get_or_insert_default()))
            }
            _ => self.exchange.queue(data, None),
        }
    }
}

impl Body for ResponseBody {
    type Data = Chunk;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, hyper::Error>>> {
        if let Some(pacer) = &self.pacer {
            ready!(pacer.poll_ready(context));
        }
        let polled = match &mut self.content {
            Content::Local(bytes) if bytes.is_empty() => Poll::Ready(None),
            Content::Local(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Content::Forwarded(body, _) => Pin::new(body).poll_frame(context),
            Content::Compressed(body, _) => body.poll_frame(context),
        };
        let Poll::Ready(frame) = polled else {
            self.waiting_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };

        self.waiting_since = None;
        self.has_ended |= match &frame {
            Some(Ok(frame)) => frame.is_trailers(),
            Some(Err(_)) => {
                self.exchange.record_broken_body();
                false
            }
            None => true,
        };
        Poll::Ready(frame).map_ok(|frame| frame.map_data(|data| self.queue(data)))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Local(bytes) => bytes.is_empty(),
            Content::Forwarded(body, _) => body.is_end_stream(),
            Content::Compressed(..) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Local(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::Forwarded(body, _) => body.size_hint(),
            Content::Compressed(..) => SizeHint::default(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // A stream may pause for ever, but a body of known length has no reason to.
        let is_finite = || match &self.content {
            Content::Local(_) => false,
            Content::Forwarded(body, _) => body.size_hint().lower() > 0,
            Content::Compressed(gzip, _) => gzip.awaits_known_length(),
        };
        if let Some(since) = self.waiting_since.filter(|_| is_finite()) {
            self.exchange.record_departure_from_body(since.elapsed());
        }

        if (self.has_ended || self.is_end_stream())
            && let Content::Forwarded(_, lease) | Content::Compressed(_, lease) =
                std::mem::replace(&mut self.content, Content::EMPTY)
        {
            lease.release(Instant::now());
        }
    }
}
