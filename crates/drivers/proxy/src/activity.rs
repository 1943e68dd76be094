//! Tracks whether a client connection is busy, idle or in the middle of a request's headers.
//!
//! hyper has one timeout for both the headers and the idle time before them, and none for HTTP/2.
//! Here they are separate, and a request sets no timer.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

use crate::Limits;

/// How long the rest of a rejected request body is discarded before the connection is closed.
const LINGER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
enum State {
    /// The last request ended at this instant.
    Idle(Instant),
    /// The connection was opened, or the first byte of a request arrived, at this instant.
    AwaitingHeaders(Instant),
    /// This many requests are in flight.
    Busy(usize),
}

pub(crate) struct Activity {
    state: Mutex<State>,
    /// Whether the client may still be sending the body of a request that was rejected.
    is_body_rejected: AtomicBool,
}

impl Activity {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            state: Mutex::new(State::AwaitingHeaders(now)),
            is_body_rejected: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_body_rejected(&self, is_rejected: bool) {
        self.is_body_rejected.store(is_rejected, Relaxed);
    }

    pub(crate) fn begin_request(&self) {
        let mut state = self.state.lock();
        *state = State::Busy(if let State::Busy(count) = *state { count + 1 } else { 1 });
    }

    pub(crate) fn end_request(&self, now: Instant) {
        let mut state = self.state.lock();
        *state = match *state {
            State::Busy(count) if count > 1 => State::Busy(count - 1),
            _ => State::Idle(now),
        };
    }

    /// Starts the idle time. HTTP/2 clients open connections before they need them.
    pub(crate) fn set_idle(&self, now: Instant) {
        *self.state.lock() = State::Idle(now);
    }

    /// Returns since when no request has been in flight.
    pub(crate) fn quiet_since(&self) -> Option<Instant> {
        match *self.state.lock() {
            State::Idle(since) | State::AwaitingHeaders(since) => Some(since),
            State::Busy(_) => None,
        }
    }

    /// Returns when the connection times out, unless it is busy.
    pub(crate) fn deadline(&self, limits: &Limits, is_trusted: bool) -> Option<Instant> {
        match *self.state.lock() {
            State::Idle(since) if is_trusted => Some(since + limits.trusted_idle_timeout),
            State::Idle(since) => Some(since + limits.idle_timeout),
            State::AwaitingHeaders(since) => Some(since + limits.header_timeout),
            State::Busy(_) => None,
        }
    }
}

/// An HTTP/1 stream that reports the first byte of each request.
pub(crate) struct Observed<S> {
    stream: S,
    activity: Arc<Activity>,
    linger: Option<Pin<Box<Sleep>>>,
}

impl<S> Observed<S> {
    pub(crate) fn new(stream: S, activity: Arc<Activity>) -> Self {
        Self { stream, activity, linger: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            let mut state = self.activity.state.lock();
            if let State::Idle(_) = *state {
                *state = State::AwaitingHeaders(Instant::now());
            }
        }
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Closing a socket with unread data resets the connection, and a client that is still
    /// uploading would never see the response. So the rest of a rejected body is read first.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, activity, linger } = &mut *self;
        if linger.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
            if !activity.is_body_rejected.load(Relaxed) {
                return Poll::Ready(Ok(()));
            }
        }
        let linger = linger.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        let mut discarded = [0; 8192];
        while linger.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            let read = ready!(Pin::new(&mut *stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
