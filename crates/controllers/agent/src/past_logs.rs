//! Logs of each replica's previous container, saved to a file on removal and kept until the replica
//! is deleted.
//!
//! Keeping the container itself would tie up its name, image and volumes.

use std::{collections::VecDeque, io, path::PathBuf, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_engine::{Channel, Chunk, ContainerEngine, LogRequest, Role};
use smr_model::{EngineState, ReplicaKey};

use crate::{convert::error_chain, replica_files::ReplicaFiles};

/// Maximum number of lines and bytes kept.
const MAX_LINES: u64 = 5000;
const MAX_BYTES: usize = 1 << 20;
/// How long a removal waits for the log.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The saved logs of a node's removed containers. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct PastLogs {
    files: ReplicaFiles,
    /// The directory for the logs of scheduled runs.
    runs: Option<PathBuf>,
}

impl PastLogs {
    /// Opens the log directory, creating it if needed.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(directory: PathBuf) -> io::Result<Self> {
        let runs = Some(directory.with_added_extension("runs"));
        Ok(Self { files: ReplicaFiles::open(directory)?, runs })
    }

    /// Saves the log of a replica's main container if it has run. Errors are only logged, so that
    /// they do not block the removal.
    pub(crate) async fn save(&self, engine: &dyn ContainerEngine, replica: &ReplicaKey, id: &str) {
        let Some(path) = self.files.path(replica) else { return };
        let Ok(Some(container)) = engine.inspect(id).await else { return };
        let is_main = container.ownership.as_ref().is_some_and(|owner| owner.role == Role::Main);
        if !is_main || container.state == EngineState::Created {
            return;
        }
        save_container(engine, id, &path).await;
    }

    /// Returns the file for the log of a scheduled run.
    pub(crate) fn run_path(&self, name: &str) -> Option<PathBuf> {
        Some(self.runs.as_ref()?.join(name))
    }

    /// Deletes the logs of all runs except these.
    pub(crate) fn retain_runs(&self, names: &std::collections::BTreeSet<String>) {
        for entry in self.runs.iter().flat_map(std::fs::read_dir).flatten().flatten() {
            if !entry.file_name().to_str().is_some_and(|it| names.contains(it)) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
    }

    /// Reads the log of the previous container, or returns `None` if there is none. Ignores
    /// `follow`.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub async fn read(
        &self,
        replica: &ReplicaKey,
        request: &LogRequest,
    ) -> io::Result<Option<Vec<Chunk>>> {
        read(self.files.path(replica), request).await
    }

    /// Deletes a replica's saved log.
    pub(crate) fn forget(&self, replica: &ReplicaKey) {
        self.files.forget(replica);
    }

    /// Deletes the saved logs of all replicas except these.
    pub(crate) fn retain<'a>(&self, replicas: impl Iterator<Item = &'a ReplicaKey>) {
        self.files.retain(replicas);
    }
}

/// The end of a log, up to the limit.
#[derive(Default)]
pub(crate) struct Tail {
    chunks: VecDeque<Chunk>,
    bytes: usize,
}

impl Tail {
    /// Adds a line that starts with its time.
    pub(crate) fn push(&mut self, chunk: Chunk) {
        self.bytes += chunk.bytes.len();
        self.chunks.push_back(chunk);
        while self.bytes > MAX_BYTES
            && let Some(first) = self.chunks.pop_front()
        {
            self.bytes -= first.bytes.len();
        }
    }

    pub(crate) async fn save(&self, path: &std::path::Path) -> io::Result<()> {
        tokio::fs::create_dir_all(path.parent().unwrap_or(path)).await?;
        tokio::fs::write(path, encode(&self.chunks)).await
    }
}

/// Saves the log of a container. Errors are only logged, so that they do not block its removal.
pub(crate) async fn save_container(engine: &dyn ContainerEngine, id: &str, path: &std::path::Path) {
    let request = LogRequest { tail: Some(MAX_LINES), timestamps: true, ..LogRequest::default() };
    let read = async {
        let (mut chunks, mut tail) = (engine.logs(id, request).await?, Tail::default());
        while let Some(chunk) = chunks.next().await {
            tail.push(chunk?);
        }
        Ok::<_, smr_engine::Error>(tail)
    };
    let why = match tokio::time::timeout(READ_TIMEOUT, read).await {
        Ok(Ok(tail)) => match tail.save(path).await {
            Ok(()) => return,
            Err(error) => error.to_string(),
        },
        Ok(Err(error)) => error_chain(&error),
        Err(_) => "the engine timed out".to_owned(),
    };
    tracing::debug!(container = id, why, "failed to save the container's logs");
}

/// Reads a saved log, or returns `None` if there is none.
pub(crate) async fn read(
    path: Option<PathBuf>,
    request: &LogRequest,
) -> io::Result<Option<Vec<Chunk>>> {
    let Some(path) = path else { return Ok(None) };
    match tokio::fs::read(&path).await {
        Ok(bytes) => Ok(Some(select(decode(bytes.into()), request))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Encodes each chunk with a channel and length prefix.
fn encode(chunks: &VecDeque<Chunk>) -> BytesMut {
    let mut bytes = BytesMut::new();
    for chunk in chunks {
        bytes.put_u8(u8::from(chunk.channel == Channel::Stderr));
        bytes.put_u32(u32::try_from(chunk.bytes.len()).unwrap_or(u32::MAX));
        bytes.put_slice(&chunk.bytes);
    }
    bytes
}

/// Decodes chunks, tolerating a truncated file.
fn decode(mut bytes: Bytes) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    while bytes.remaining() > 5 {
        let channel = if bytes.get_u8() == 1 { Channel::Stderr } else { Channel::Stdout };
        let length = usize::try_from(bytes.get_u32()).unwrap_or(usize::MAX);
        chunks.push(Chunk { channel, bytes: bytes.split_to(length.min(bytes.remaining())) });
    }
    chunks
}

/// Selects the requested lines. Every stored line starts with a timestamp.
fn select(mut chunks: Vec<Chunk>, request: &LogRequest) -> Vec<Chunk> {
    let time_of = |chunk: &Chunk| {
        let end = chunk.bytes.iter().position(|byte| *byte == b' ')?;
        let time = std::str::from_utf8(&chunk.bytes[..end]).ok()?;
        Some((time.parse::<Timestamp>().ok()?, end + 1))
    };
    if let Some(since) = request.since {
        chunks.retain(|chunk| time_of(chunk).is_none_or(|(time, _)| time >= since));
    }
    if let Some(until) = request.until {
        chunks.retain(|chunk| time_of(chunk).is_none_or(|(time, _)| time <= until));
    }
    if let Some(tail) = request.tail {
        let tail = usize::try_from(tail).unwrap_or(usize::MAX);
        chunks.drain(..chunks.len().saturating_sub(tail));
    }
    if !request.timestamps {
        for chunk in &mut chunks {
            if let Some((_, end)) = time_of(chunk) {
                chunk.bytes.advance(end);
            }
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(channel: Channel, text: &str) -> Chunk {
        Chunk { channel, bytes: Bytes::copy_from_slice(text.as_bytes()) }
    }

    #[test]
    fn saved_logs_are_read_back_in_the_requested_range() {
        let all = VecDeque::from([
            chunk(Channel::Stdout, "2026-01-01T00:00:00.5Z begins\n"),
            chunk(Channel::Stderr, "2026-01-01T00:00:02Z cannot add the column\n"),
        ]);
        let bytes = encode(&all).freeze();
        let texts = |request| -> Vec<String> {
            let selected = select(decode(bytes.clone()), &request);
            selected.iter().map(|it| String::from_utf8_lossy(&it.bytes).into_owned()).collect()
        };
        let whole = LogRequest::default();
        assert_eq!(texts(whole), ["begins\n", "cannot add the column\n"]);
        assert_eq!(decode(bytes.clone())[1].channel, Channel::Stderr);
        let since = "2026-01-01T00:00:01Z".parse().ok();
        assert_eq!(texts(LogRequest { since, ..whole }), ["cannot add the column\n"]);
        assert_eq!(texts(LogRequest { until: since, ..whole }), ["begins\n"]);
        let last = LogRequest { tail: Some(1), timestamps: true, ..whole };
        assert_eq!(texts(last), ["2026-01-01T00:00:02Z cannot add the column\n"]);
        assert_eq!(decode(bytes.slice(..bytes.len() - 3)).len(), 2, "cut short");
    }
}
