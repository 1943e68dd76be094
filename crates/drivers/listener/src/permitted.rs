//! A stream that counts against a connection limit while it is open, even after an upgrade.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Pass;

/// A stream with its pass. An empty write fails if the client has disconnected; a read cannot
/// distinguish that from a half-close.
pub struct Permitted<S> {
    inner: S,
    pending_error: fn(&S) -> Option<io::Error>,
    _pass: Pass,
}

impl<S> Permitted<S> {
    /// Wraps `inner`. `pending_error` returns the error that the next write would fail with.
    pub fn new(inner: S, pass: Pass, pending_error: fn(&S) -> Option<io::Error>) -> Self {
        Self { inner, pending_error, _pass: pass }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Permitted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Permitted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            let error = (self.pending_error)(&self.inner);
            let error = error.filter(|error| error.kind() != io::ErrorKind::WouldBlock);
            return Poll::Ready(error.map_or(Ok(0), Err));
        }
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
