//! The body of a relayed response.
//!
//! An engine sends each log line as a separate chunk, and the overhead per chunk dominates the cost
//! of forwarding. The body therefore polls its connection itself, instead of waking another task
//! for each chunk, and merges chunks that arrive in quick succession.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, Fuse};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep};

/// How long to keep merging further chunks after one has been forwarded.
const MERGE_WINDOW: Duration = Duration::from_millis(1);
/// Merged data is forwarded immediately once it reaches this size.
const CHUNK_BYTES: usize = 128 << 10;

/// A response body that merges small chunks. Dropping it closes the connection.
pub(super) struct MergedBody {
    connection: Fuse<BoxFuture<'static, ()>>,
    body: Incoming,
    merged: BytesMut,
    window: Pin<Box<Sleep>>,
    has_ended: bool,
    /// The error to return after the merged bytes.
    error: Option<hyper::Error>,
}

impl MergedBody {
    pub(super) fn new(connection: Fuse<BoxFuture<'static, ()>>, body: Incoming) -> Self {
        let (merged, window) = (BytesMut::new(), Box::pin(tokio::time::sleep(Duration::ZERO)));
        Self { connection, has_ended: body.is_end_stream(), body, merged, window, error: None }
    }
}

impl Body for MergedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = &mut *self;
        while !this.has_ended && this.merged.len() < CHUNK_BYTES {
            let _ = Pin::new(&mut this.connection).poll(context);
            match Pin::new(&mut this.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) => {
                    this.merged.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                }
                Poll::Ready(end) => {
                    (this.has_ended, this.error) = (true, end.and_then(Result::err))
                }
                Poll::Pending if this.merged.is_empty() => return Poll::Pending,
                Poll::Pending => {
                    std::task::ready!(this.window.as_mut().poll(context));
                    break;
                }
            }
        }
        if this.merged.is_empty() {
            return Poll::Ready(this.error.take().map(Err));
        }
        this.window.as_mut().reset(Instant::now() + MERGE_WINDOW);
        Poll::Ready(Some(Ok(Frame::data(this.merged.split().freeze()))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended && self.merged.is_empty() && self.error.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.body.size_hint().exact();
        rest.map(|rest| SizeHint::with_exact(rest + self.merged.len() as u64)).unwrap_or_default()
    }
}
