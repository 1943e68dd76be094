//! The body of a request, which is read to its end even if its handler fails.
//!
//! Most clients read the response only after they have sent the whole body. If the connection is
//! closed first, they report a broken pipe instead of the error.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use smr_control::{RelayBody, RelayError};

use crate::stream_end::{Ended, is_long, until_ended};

/// The maximum time to spend draining an unread body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// A body that can still be read after its handler has dropped it.
#[derive(Clone)]
pub(crate) struct RequestBody {
    body: Arc<Mutex<RelayBody>>,
    /// With `Expect`, the client waits for `100 Continue` before it sends the body, and can handle
    /// an early error response.
    has_expect: bool,
}

impl RequestBody {
    pub(crate) fn new(mut body: RelayBody, headers: &HeaderMap, ended: &Ended) -> Self {
        if is_long(&body) {
            body = until_ended(body, ended.clone());
        }
        Self { body: Arc::new(Mutex::new(body)), has_expect: headers.contains_key(header::EXPECT) }
    }

    /// Returns the body for the handler.
    pub(crate) fn reader(&self) -> RelayBody {
        self.clone().boxed_unsync()
    }

    /// Drains the part of the body that the handler did not read.
    pub(crate) async fn discard(mut self) {
        if !self.has_expect {
            let rest = async { while let Some(Ok(_)) = self.frame().await {} };
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, rest).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, RelayBody> {
        self.body.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = RelayError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RelayError>>> {
        Pin::new(&mut *self.lock()).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.lock().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.lock().size_hint()
    }
}
