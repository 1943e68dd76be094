//! Copies bytes between two streams, for upgraded HTTP connections and the TCP relay.
//!
//! `tokio::io::copy_bidirectional` keeps two buffers for each connection, although most WebSockets
//! are idle. Here, data passes through the stack, and only what cannot be written at once is kept.

use std::{
    future::poll_fn,
    io,
    mem::MaybeUninit,
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, sleep},
};

use crate::upstream::Load;

/// The size of a TLS record.
const CHUNK_SIZE: usize = 16 * 1024;

/// How long a client may be idle after the backend has closed its side.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);

/// Tunnels and streams have no idle timeout, so only keepalive probes detect a lost peer.
pub(crate) fn enable_keepalive(socket: &impl AsFd) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(60))
        .with_interval(Duration::from_secs(15))
        .with_retries(4);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// An upgraded connection to a backend, and the client connection that is about to be upgraded.
pub(crate) struct Tunnel {
    client: OnUpgrade,
    backend: Upgraded,
    _load: Load,
}

impl Tunnel {
    pub(crate) fn new(client: OnUpgrade, backend: Upgraded, load: Load) -> Self {
        Self { client, backend, _load: load }
    }

    pub(crate) async fn run(self) {
        let Ok(client) = self.client.await else { return };
        if let Err(error) = join(&mut TokioIo::new(client), &mut TokioIo::new(self.backend)).await {
            tracing::debug!(%error, "an upgraded connection failed");
        }
    }
}

/// Copies in both directions until both have ended or one fails. The end of one direction is passed
/// on as a half-close. After the backend's end, an idle client cannot keep the connection open.
pub(crate) async fn join<C, B>(client: &mut C, backend: &mut B) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let (mut forward, mut backward) = (Direction::default(), Direction::default());
    let mut idle_timer = None;
    poll_fn(|context| {
        let mut has_progressed = false;
        let sent = forward.poll_copy(context, client, backend, &mut has_progressed)?;
        ready!(backward.poll_copy(context, backend, client, &mut has_progressed))?;
        if sent.is_ready() {
            return Poll::Ready(Ok(()));
        }
        let timer = idle_timer.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSED_TIMEOUT)));
        if has_progressed {
            timer.as_mut().reset(Instant::now() + HALF_CLOSED_TIMEOUT);
        }
        ready!(timer.as_mut().poll(context));
        // An error resets the connection, which discards what a slow client has not received yet.
        Poll::Ready(match forward {
            Direction::Writing(_) => Err(io::ErrorKind::TimedOut.into()),
            _ => Ok(()),
        })
    })
    .await
}

#[derive(Default)]
enum Direction {
    /// Everything that was read has been written.
    #[default]
    Reading,
    /// These bytes wait for the writer.
    Writing(Bytes),
    /// The reader has ended, and the writer is being shut down.
    Closing,
    Closed,
}

impl Direction {
    fn poll_copy(
        &mut self,
        context: &mut Context<'_>,
        reader: &mut (impl AsyncRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
        has_progressed: &mut bool,
    ) -> Poll<io::Result<()>> {
        let mut storage = [MaybeUninit::uninit(); CHUNK_SIZE];
        let mut writer = Pin::new(writer);
        loop {
            match self {
                Self::Reading => {
                    let mut buffer = ReadBuf::uninit(&mut storage);
                    if Pin::new(&mut *reader).poll_read(context, &mut buffer)?.is_pending() {
                        // TLS holds back records that the socket did not take.
                        ready!(writer.poll_flush(context))?;
                        return Poll::Pending;
                    }
                    let data = buffer.filled();
                    if data.is_empty() {
                        *self = Self::Closing;
                        continue;
                    }
                    let written = match writer.as_mut().poll_write(context, data)? {
                        Poll::Ready(written) => written,
                        Poll::Pending => 0,
                    };
                    if written < data.len() {
                        *self = Self::Writing(Bytes::copy_from_slice(&data[written..]));
                    }
                }
                Self::Writing(rest) => match ready!(writer.as_mut().poll_write(context, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written if written < rest.len() => rest.advance(written),
                    _ => *self = Self::Reading,
                },
                Self::Closing => {
                    ready!(writer.as_mut().poll_shutdown(context))?;
                    *self = Self::Closed;
                }
                Self::Closed => return Poll::Ready(Ok(())),
            }
            *has_progressed = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_the_end_of_the_backend_only_an_active_client_stays_connected() {
        let ((mut client, mut front), (mut backend, mut back)) = (duplex(8), duplex(8));
        let joined = tokio::spawn(async move { join(&mut front, &mut back).await });
        backend.shutdown().await.unwrap();
        for byte in 0..3 {
            sleep(HALF_CLOSED_TIMEOUT * 2 / 3).await;
            client.write_u8(byte).await.unwrap();
            assert_eq!(backend.read_u8().await.unwrap(), byte);
        }
        tokio::time::timeout(HALF_CLOSED_TIMEOUT * 2, joined).await.unwrap().unwrap().unwrap();
    }
}
