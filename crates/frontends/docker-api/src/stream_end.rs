//! Ends streams when the caller loses access or the node stops.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared},
};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use smr_control::{RelayBody, RelayChunks, RelayError};

/// Resolves with the reason when the streams of a request must end.
pub(crate) type Ended = Shared<BoxFuture<'static, String>>;

/// Marks a response whose body ends by itself when [`Ended`] resolves.
#[derive(Clone, Copy)]
pub(crate) struct HandlesEnd;

/// Returns a body with these chunks.
pub(crate) fn body_from(chunks: RelayChunks) -> RelayBody {
    StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()
}

/// Returns whether a body is large or of unknown length. Other bodies are sent in full even when
/// the node stops.
pub(crate) fn is_long(body: &RelayBody) -> bool {
    body.size_hint().exact().is_none_or(|bytes| bytes > 16 << 20)
}

/// Wraps a body so that it fails with the reason once `ended` resolves.
pub(crate) fn until_ended(body: RelayBody, ended: Ended) -> RelayBody {
    UntilEnded { body, ended: Some(ended) }.boxed_unsync()
}

struct UntilEnded {
    body: RelayBody,
    /// `None` after the error.
    ended: Option<Ended>,
}

impl Body for UntilEnded {
    type Data = Bytes;
    type Error = RelayError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RelayError>>> {
        let Some(ended) = &mut self.ended else { return Poll::Ready(None) };
        if let Poll::Ready(reason) = ended.poll_unpin(context) {
            self.ended = None;
            return Poll::Ready(Some(Err(reason.into())));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
