//! The client's end of a tunnel: a connection that carries stdin and output after an upgrade.

use std::{convert::Infallible, io, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::future::pending;
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use smr_control::RelayBody;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::stream_end::Ended;

/// docker-py loses output that arrives together with the response headers.
const FIRST_OUTPUT_DELAY: Duration = Duration::from_millis(2);
/// How often an idle connection is probed. EOF on the input does not show whether the client has
/// disconnected or only half-closed the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the client has to read the remaining output and close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of the input buffer.
const READ_BYTES: usize = 32 << 10;

/// Waits for the upgrade, then copies bytes until the output ends or the client disconnects.
pub(crate) async fn serve(
    client: OnUpgrade,
    input: mpsc::Sender<Bytes>,
    output: RelayBody,
    ended: Ended,
) {
    if let Ok(client) = client.await {
        copy(TokioIo::new(client), input, output, ended).await;
    }
}

async fn copy(
    client: impl AsyncRead + AsyncWrite,
    input: mpsc::Sender<Bytes>,
    output: RelayBody,
    ended: Ended,
) {
    let (mut reader, mut writer) = tokio::io::split(client);
    {
        let mut writing = std::pin::pin!(write_output(output, &mut writer));
        tokio::select! {
            biased;
            // Allow time to write the final error frame, but read no more input.
            _ = ended => drop(timeout(CLOSE_TIMEOUT / 4, &mut writing).await),
            _ = &mut writing => {}
            never = read_input(&mut reader, input) => match never {},
        }
    }
    // Closing with unread input would reset the connection, and the client would lose output.
    let close = async {
        writer.shutdown().await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

/// Forwards the client's input, including EOF. Never returns, because output may continue after
/// EOF.
async fn read_input(
    reader: &mut (impl AsyncRead + Unpin),
    input: mpsc::Sender<Bytes>,
) -> Infallible {
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    while reader.read_buf(&mut buffer).await.is_ok_and(|length| length > 0) {
        // Discard the input if the process no longer reads it.
        let _ = input.send(buffer.split().freeze()).await;
        if buffer.capacity() < READ_BYTES / 4 {
            buffer.reserve(READ_BYTES);
        }
    }
    drop(input);
    pending().await
}

async fn write_output(
    mut output: RelayBody,
    writer: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    sleep(FIRST_OUTPUT_DELAY).await;
    loop {
        match timeout(CHECK_INTERVAL, output.frame()).await {
            Ok(Some(Ok(frame))) => {
                writer.write_all(&frame.into_data().unwrap_or_default()).await?;
                writer.flush().await?;
            }
            Ok(Some(Err(_)) | None) => return Ok(()),
            // An empty write sends nothing, and fails if the client has closed the connection.
            Err(_) => drop(writer.write(&[]).await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};
    use tokio::net::UnixStream;

    use super::*;
    use crate::stream_end::body_from;

    struct Session {
        client: UnixStream,
        input: mpsc::Receiver<Bytes>,
        output: mpsc::Sender<Bytes>,
        task: tokio::task::JoinHandle<()>,
    }

    fn session() -> Session {
        let (client, server) = UnixStream::pair().unwrap();
        let ((to_engine, input), (output, mut from_engine)) = (mpsc::channel(1), mpsc::channel(1));
        let body = stream::poll_fn(move |context| from_engine.poll_recv(context)).map(Ok);
        let ended = pending().boxed().shared();
        let task = tokio::spawn(copy(server, to_engine, body_from(body.boxed()), ended));
        Session { client, input, output, task }
    }

    #[tokio::test(start_paused = true)]
    async fn output_continues_after_the_input_and_a_client_that_never_closes_is_dropped() {
        let Session { mut client, mut input, output, task } = session();
        client.write_all(b"in").await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(input.recv().await.unwrap(), "in");
        assert_eq!(input.recv().await, None);
        sleep(3 * CHECK_INTERVAL).await;
        output.send("out".into()).await.unwrap();
        drop(output);
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "out");
        task.await.unwrap();

        let Session { client: _open, output, task, .. } = session();
        drop(output);
        timeout(2 * CLOSE_TIMEOUT, task).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_leaves_a_silent_container_releases_it() {
        let Session { client, output, .. } = session();
        drop(client);
        timeout(2 * CHECK_INTERVAL, output.closed()).await.unwrap();
    }
}
