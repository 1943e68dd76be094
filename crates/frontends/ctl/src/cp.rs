//! `cp`: copies files between this machine and a replica's container, as `docker cp` does.

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use smr_cli_runtime::{
    archive,
    args::{CopyLocation, CpArgs},
    error::Error,
    settings::Settings,
};
use smr_model::ObjectRef;
use smr_wire::Code;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{DONE, Outcome, replica::resolve_replica};

/// The size of the chunks of an upload.
const CHUNK_BYTES: usize = 128 << 10;
/// The number of chunks buffered between the network and the disk.
const QUEUE: usize = 4;

pub(crate) async fn run(settings: &Settings, args: CpArgs) -> Outcome {
    use CopyLocation::{Local, Replica, Stream};
    let ends = match (args.source, args.destination) {
        // `./web:/etc` is a local path, unless the copy would then have no replica.
        (source @ (Local(_) | Stream), destination @ (Local(_) | Stream)) => {
            (source.in_this_project(), destination.in_this_project())
        }
        ends => ends,
    };

    match ends {
        (Replica(replica, path), Local(local)) => {
            download(settings, &replica, &path, Some(local)).await
        }
        (Replica(replica, path), Stream) => download(settings, &replica, &path, None).await,
        (Local(local), Replica(replica, path)) => {
            upload(settings, &replica, &path, Some(local)).await
        }
        (Stream, Replica(replica, path)) => upload(settings, &replica, &path, None).await,
        _ => Err(Error::usage(
            "exactly one of the two paths must be in a replica",
            "write it as REPLICA:PATH, as in `shop/web-1:/etc/hosts`",
        )),
    }
}

/// Copies from the container to `local`, or to standard output.
async fn download(
    settings: &Settings,
    replica: &ObjectRef,
    path: &str,
    local: Option<PathBuf>,
) -> Outcome {
    let replica = resolve_replica(settings, replica).await?;
    let mut chunks =
        settings.client()?.get_files(&replica.group, &replica.generated_name(), path).await?;
    let Some(local) = local else {
        while let Some(chunk) = chunks.next().await {
            settings.printer.bytes(&chunk?)?;
        }
        return Ok(DONE);
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    let (destination, is_contents) = (local.clone(), names_contents(path));
    let unpacking = tokio::task::spawn_blocking(move || {
        archive::unpack(ChannelReader { receiver, rest: Bytes::new() }, &destination, is_contents)
    });
    let mut received = Ok(());
    while let Some(chunk) = chunks.next().await {
        let Ok(chunk) = chunk.map_err(|error| received = Err(error)) else { break };
        if sender.send(chunk).await.is_err() {
            break;
        }
    }
    drop(sender);
    let unpacked = finish(unpacking).await;
    received?;
    unpacked.map_err(|source| Error::Write { path: local, source })?;
    Ok(DONE)
}

/// Copies `local`, or the archive on standard input, to the container.
async fn upload(
    settings: &Settings,
    replica: &ObjectRef,
    path: &str,
    local: Option<PathBuf>,
) -> Outcome {
    let source_name = local.clone().unwrap_or_else(|| "-".into());
    let unreadable = |source| Error::Read { path: source_name.clone(), source };
    let metadata = local.as_ref().map(std::fs::symlink_metadata).transpose().map_err(unreadable)?;
    let (client, replica) = (settings.client()?, resolve_replica(settings, replica).await?);
    let put = async |directory: &str, archive| {
        client.put_files(&replica.group, &replica.generated_name(), directory, archive).await
    };
    let (mut directory, mut name) = (path, PathBuf::new());
    if let (Some(local), Some(metadata)) = (&local, metadata) {
        // Test whether the path is a directory: only a directory accepts an empty archive.
        match put(path, stream::iter([Ok(Bytes::from_static(&[0; 1024]))]).boxed()).await {
            Ok(()) if names_contents(&local.to_string_lossy()) => name = ".".into(),
            Ok(()) => name = local.file_name().unwrap_or_default().into(),
            // After any other error, the path may still be a directory, which must not be replaced.
            Err(error)
                if !matches!(
                    error.code(),
                    Some(Code::NotFound | Code::BadRequest | Code::Conflict)
                ) =>
            {
                return Err(error.into());
            }
            Err(error) if path.ends_with('/') && !metadata.is_dir() => return Err(error.into()),
            Err(error) => {
                let path = Path::new(path);
                name = path.file_name().ok_or(error)?.into();
                directory =
                    path.parent().and_then(Path::to_str).filter(|it| !it.is_empty()).unwrap_or("/");
            }
        }
    }
    let (archive, packing) = produce(move |writer| match local {
        Some(local) => archive::pack(writer, &local, &name),
        None => io::copy(&mut io::stdin(), writer).map(drop),
    });
    let sent = put(directory, archive).await;
    // If the cluster returned an error, do not join the thread: it may be blocked on stdin.
    if !sent.as_ref().is_err_and(|error| error.code().is_some()) {
        finish(packing).await.map_err(unreadable)?;
    }
    sent?;
    Ok(DONE)
}

/// Returns whether a path refers to the contents of a directory rather than the directory itself.
fn names_contents(path: &str) -> bool {
    path.ends_with("/.") || Path::new(path).file_name().is_none()
}

async fn finish(task: JoinHandle<io::Result<()>>) -> io::Result<()> {
    task.await.map_err(io::Error::other)?
}

/// Runs `write` on another thread and streams its output. If `write` fails, so does the stream.
fn produce(
    write: impl FnOnce(&mut dyn io::Write) -> io::Result<()> + Send + 'static,
) -> (BoxStream<'static, io::Result<Bytes>>, JoinHandle<io::Result<()>>) {
    let (sender, mut receiver) = mpsc::channel(QUEUE);
    let task = tokio::task::spawn_blocking(move || {
        let mut writer = io::BufWriter::with_capacity(CHUNK_BYTES, ChannelWriter(sender.clone()));
        match write(&mut writer).and_then(|()| writer.flush()) {
            // The request has failed and reports its own error.
            Err(_) if sender.is_closed() => Ok(()),
            Err(error) => {
                let _ = sender.blocking_send(Err(error.kind().into()));
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    });
    (stream::poll_fn(move |context| receiver.poll_recv(context)).boxed(), task)
}

struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl io::Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct ChannelReader {
    receiver: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl io::Read for ChannelReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.receiver.blocking_recv() else { return Ok(0) };
            self.rest = chunk;
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
