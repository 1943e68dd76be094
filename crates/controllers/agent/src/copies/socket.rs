//! The node's end of the socket that a copier offers in place of the engine's streams.

use std::{fs::File, future::ready, io, os::fd::AsRawFd as _};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use smr_copier::{CONNECTED, LISTENING};
use smr_engine::{Channel, Chunk, ExecSession};
use tokio::{io::AsyncWriteExt as _, net::UnixStream, sync::mpsc};
use tokio_util::io::ReaderStream;

const READ_BYTES: usize = 256 << 10;

/// Returns the session with its standard input and output on the socket `name` in `directory`. If that
/// is out of reach, they stay with the engine.
///
/// Also returns whether the copier has started. If not, the output says why, and is no stream.
pub(super) async fn attach(
    mut session: ExecSession,
    directory: &str,
    name: &str,
) -> (ExecSession, bool) {
    let first = session.output.next().await;
    if !matches!(&first, Some(Ok(chunk)) if *chunk.bytes == [LISTENING]) {
        let output = stream::iter(first).chain(session.output).boxed();
        return (ExecSession { output, ..session }, false);
    }
    let socket = connect(directory, name).await;
    let answer = if socket.is_ok() { CONNECTED } else { !CONNECTED };
    let _ = session.input.send(Bytes::from(vec![answer])).await;
    let (reader, mut writer) = match socket {
        Ok(socket) => socket.into_split(),
        Err(error) => {
            tracing::debug!(%error, "cannot reach the copier's socket; using the engine's streams");
            return (session, true);
        }
    };
    let (input, mut chunks) = mpsc::channel::<Bytes>(4);
    tokio::spawn(async move {
        while let Some(bytes) = chunks.recv().await
            && writer.write_all(&bytes).await.is_ok()
        {}
    });
    // An error ends the stream. The copier's exit code tells more.
    let data = ReaderStream::with_capacity(reader, READ_BYTES).filter_map(|read| {
        ready(read.ok().map(|bytes| Ok(Chunk { channel: Channel::Stdout, bytes })))
    });
    let output = stream::select(session.output, data).boxed();
    (ExecSession { input, output, control: session.control }, true)
}

async fn connect(directory: &str, name: &str) -> io::Result<UnixStream> {
    // The full path may be too long for the address of a socket.
    let directory = File::open(directory)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd())).await
}
