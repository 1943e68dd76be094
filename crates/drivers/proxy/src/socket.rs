//! Streams that keep hyper and rustls from buffering more than the proxy intends.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A plain or TLS stream. With a type for each, the binary would contain hyper twice as often.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// The stream of an HTTP/1 connection to a backend.
///
/// Its reads have a maximum size that can change. hyper's own is fixed when a connection opens, but
/// a pooled connection serves fast and slow clients in turn.
///
/// A backend that refuses an upload answers and closes, which makes the next write fail. hyper would
/// then give up without reading that answer, so such writes are discarded until the reads end too.
pub(crate) struct BackendStream<S> {
    stream: S,
    read_size: Arc<AtomicUsize>,
    have_reads_ended: bool,
}

impl<S> BackendStream<S> {
    pub(crate) fn new(stream: S, read_size: Arc<AtomicUsize>) -> Self {
        Self { stream, read_size, have_reads_ended: false }
    }

    fn unless_refused<T>(
        &self,
        written: io::Result<T>,
        discarded: impl FnOnce() -> T,
    ) -> Poll<io::Result<T>> {
        let is_closed = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
        };
        Poll::Ready(match written {
            Err(error) if is_closed(&error) && !self.have_reads_ended => Ok(discarded()),
            other => other,
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BackendStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (size, space) = (self.read_size.load(Relaxed), buffer.remaining());
        let limited = tokio::io::AsyncReadExt::take(&mut self.stream, size as u64);
        let read = ready!(std::pin::pin!(limited).poll_read(context, buffer));

        self.have_reads_ended |= read.is_err() || (space > 0 && buffer.remaining() == space);
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BackendStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.unless_refused(written, || bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, buffers));
        self.unless_refused(written, || buffers.iter().map(|it| it.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.unless_refused(flushed, || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A TLS stream that accepts a write only once the socket has taken the previous one. A slow client
/// then leaves one small write in the TLS buffer, and a fast one still gets large writes.
pub(crate) struct SingleWrite<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for SingleWrite<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SingleWrite<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.0).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
