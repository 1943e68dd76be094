//! A socket that is read at most once per millisecond, unless a read fills its buffer.
//!
//! An engine writes each log line separately. Waking a reader for every line slows it down by half,
//! and `epoll` wakes a thread even if no task waits. During a pause, the socket is not registered.

use std::{
    io::{self, Read as _},
    os::unix::net,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::UnixStream,
    time::{Instant, Sleep, sleep},
};

/// Timers round this up to their next millisecond. In two, the engine would fill the socket.
const PAUSE: Duration = Duration::from_micros(1);

/// Has one of the two forms of its socket, except after an error.
pub(super) struct PacedSocket {
    registered: Option<UnixStream>,
    paused: Option<net::UnixStream>,
    pause: Pin<Box<Sleep>>,
}

impl PacedSocket {
    pub(super) fn new(socket: UnixStream) -> Self {
        Self { registered: Some(socket), paused: None, pause: Box::pin(sleep(Duration::ZERO)) }
    }

    /// Waits for the end of a pause, and returns the registered socket.
    fn poll_registered(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut UnixStream>>> {
        if self.paused.is_some() {
            ready!(self.pause.as_mut().poll(context));
            self.registered = self.paused.take().map(UnixStream::from_std).transpose()?;
        }
        Poll::Ready(
            self.registered.as_mut().map(Pin::new).ok_or(io::ErrorKind::NotConnected.into()),
        )
    }
}

impl AsyncRead for PacedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let mut read = Err(io::ErrorKind::WouldBlock.into());
        if let Some(socket) = &mut this.paused {
            ready!(this.pause.as_mut().poll(context));
            read = socket.read(buffer.initialize_unfilled()).map(|count| buffer.advance(count));
        }
        if read.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock) {
            read = ready!(ready!(this.poll_registered(context))?.poll_read(context, buffer));
        }
        if buffer.remaining() > 0 {
            this.pause.as_mut().reset(Instant::now() + PAUSE);
            if let Some(socket) = this.registered.take() {
                this.paused = Some(socket.into_std()?);
            }
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for PacedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_registered(context))?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_registered(context))?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn everything_arrives_across_pauses_silence_and_writes() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let mut paced = PacedSocket::new(near);
        let engine = tokio::spawn(async move {
            for line in 0..200_u8 {
                far.write_all(&[line; 100]).await.unwrap();
                sleep(Duration::from_millis(u64::from(line % 50 == 0) * 5)).await;
            }
            far.read_u8().await.unwrap()
        });
        let mut all = vec![0; 1000];
        let count = paced.read(&mut all).await.unwrap();
        all.truncate(count);
        paced.write_u8(7).await.unwrap();
        paced.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, (0..200).flat_map(|line| [line; 100]).collect::<Vec<u8>>());
        assert_eq!(engine.await.unwrap(), 7);
    }
}
