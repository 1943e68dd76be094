//! A TLS stream that records the peer's closing alert and counts bytes.
//!
//! With TLS 1.3, a client learns that its certificate was rejected only after its handshake has
//! finished, and HTTP/2 does not report why a connection closed.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Connection details that are shared outside the stream.
#[derive(Debug, Default)]
pub(crate) struct ConnectionInfo {
    /// Serial number of the peer's certificate.
    pub(crate) serial: String,
    /// The peer's overlay address, if the connection goes there.
    pub(crate) overlay: Option<std::net::IpAddr>,
    /// The alert with which the peer closed the connection, if any.
    pub(crate) alert: OnceLock<rustls::AlertDescription>,
}

/// Bytes to and from a peer, over all its connections.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
}

/// A stream wrapper that updates a [`ConnectionInfo`] and [`Traffic`] counters.
pub(crate) struct InstrumentedStream<S> {
    inner: S,
    info: Arc<ConnectionInfo>,
    traffic: Arc<Traffic>,
    /// The error that ended writing.
    write_error: Option<io::ErrorKind>,
}

impl<S> InstrumentedStream<S> {
    pub(crate) fn new(inner: S, info: Arc<ConnectionInfo>, traffic: Arc<Traffic>) -> Self {
        Self { inner, info, traffic, write_error: None }
    }

    fn record_alert(&self, error: &io::Error) {
        let tls = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
        if let Some(rustls::Error::AlertReceived(alert)) = tls {
            let _ = self.info.alert.set(*alert);
        }
    }
}

impl<S: AsyncRead + Unpin> InstrumentedStream<S> {
    fn finish_write(
        &mut self,
        context: &mut Context<'_>,
        written: io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Ok(count) => {
                self.traffic.sent.fetch_add(count as u64, Relaxed);
                Poll::Ready(Ok(count))
            }
            Err(error) => {
                self.record_alert(&error);
                self.write_error = Some(error.kind());
                self.closing_alert(context).map(Err)
            }
        }
    }

    /// Drains the read side after a write error, to find the alert that the peer sent before
    /// closing. The read side is certain to end.
    fn closing_alert(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let kind = self.write_error.unwrap_or(io::ErrorKind::BrokenPipe);
        let mut scratch = [0; 1024];
        loop {
            let mut buffer = ReadBuf::new(&mut scratch);
            match ready!(Pin::new(&mut self.inner).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => {}
                Ok(()) => return Poll::Ready(kind.into()),
                Err(error) => {
                    self.record_alert(&error);
                    return Poll::Ready(kind.into());
                }
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InstrumentedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let poll = Pin::new(&mut self.inner).poll_read(context, buffer);
        if let Poll::Ready(result) = &poll {
            if let Err(error) = result {
                self.record_alert(error);
            }
            self.traffic.received.fetch_add((buffer.filled().len() - before) as u64, Relaxed);
        }
        poll
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for InstrumentedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.write_error.is_some() {
            return self.closing_alert(context).map(Err);
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes));
        self.finish_write(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.write_error.is_some() {
            return self.closing_alert(context).map(Err);
        }
        let flushed = ready!(Pin::new(&mut self.inner).poll_flush(context));
        self.finish_write(context, flushed.map(|()| 0)).map_ok(|_| ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.write_error.is_some() {
            return self.closing_alert(context).map(Err);
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, bufs));
        self.finish_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
