//! Tracks whether a client connection is busy, idle or in the middle of a request's headers.
//!
//! hyper has one timeout for both the headers and the idle time before them, and none for HTTP/2.
//! Here they are separate, and a request sets no timer.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::Limits;

#[derive(Debug, Clone, Copy)]
enum State {
    /// The last request ended at this instant.
    Idle(Instant),
    /// The connection was opened, or the first byte of a request arrived, at this instant.
    AwaitingHeaders(Instant),
    /// This many requests are in flight.
    Busy(usize),
}

pub(crate) struct Activity(Mutex<State>);

impl Activity {
    pub(crate) fn new(now: Instant) -> Self {
        Self(Mutex::new(State::AwaitingHeaders(now)))
    }

    pub(crate) fn begin_request(&self) {
        let mut state = self.0.lock();
        *state = State::Busy(if let State::Busy(count) = *state { count + 1 } else { 1 });
    }

    pub(crate) fn end_request(&self, now: Instant) {
        let mut state = self.0.lock();
        *state = match *state {
            State::Busy(count) if count > 1 => State::Busy(count - 1),
            _ => State::Idle(now),
        };
    }

    /// Starts the idle time. HTTP/2 clients open connections before they need them.
    pub(crate) fn set_idle(&self, now: Instant) {
        *self.0.lock() = State::Idle(now);
    }

    /// Returns since when no request has been in flight.
    pub(crate) fn quiet_since(&self) -> Option<Instant> {
        match *self.0.lock() {
            State::Idle(since) | State::AwaitingHeaders(since) => Some(since),
            State::Busy(_) => None,
        }
    }

    /// Returns when the connection times out, unless it is busy.
    pub(crate) fn deadline(&self, limits: &Limits) -> Option<Instant> {
        match *self.0.lock() {
            State::Idle(since) => Some(since + limits.idle_timeout),
            State::AwaitingHeaders(since) => Some(since + limits.header_timeout),
            State::Busy(_) => None,
        }
    }
}

/// An HTTP/1 stream that reports the first byte of each request.
pub(crate) struct Observed<S> {
    pub(crate) stream: S,
    pub(crate) activity: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            let mut state = self.activity.0.lock();
            if let State::Idle(_) = *state {
                *state = State::AwaitingHeaders(Instant::now());
            }
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Observed<S> {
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

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
