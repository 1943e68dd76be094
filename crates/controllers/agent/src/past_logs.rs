//! The logs of removed containers, one file each. They outlive moves and scaling, but not their object.
//!
//! Keeping the container itself would tie up its name, image and volumes.

mod retention;

use std::{
    collections::VecDeque,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _};
use jiff::{SignedDuration, Timestamp};
use smr_control::Control;
use smr_engine::{Channel, Chunk, Container, ContainerEngine, LogRequest, Role};
use smr_keyspace::OBJECTS;
use smr_model::{DiskSpace, DiskState, EngineState, ReplicaKey};
use smr_wire::LineKind;
use tokio::sync::watch;

pub use self::retention::LogLimits;
pub(crate) use self::retention::SavedLog;
use crate::convert::error_chain;

/// How much of one container is kept.
const MAX_LINES: u64 = 50_000;
pub(crate) const MAX_BYTES: usize = 8 << 20;
/// The same for the run of a job, and while the disk is low.
const SHORT_LINES: u64 = 5000;
const SHORT_BYTES: usize = 1 << 20;
/// What precedes each chunk in a file: its [`LineKind`] and its length.
const HEADER_BYTES: usize = 5;
/// How long a removal waits for the next line of a log, and for all lines.
const STALL_TIMEOUT: Duration = Duration::from_millis(2500);
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The shortest and the longest time between two searches for outdated files.
const SWEEP_INTERVAL: [Duration; 2] = [Duration::from_secs(1), Duration::from_mins(10)];

/// The saved logs of a node's removed containers. Clones share them. The default stores nothing.
#[derive(Debug, Clone, Default)]
pub struct PastLogs {
    directory: Option<PathBuf>,
    /// The directory for the logs of scheduled runs.
    runs: Option<PathBuf>,
    limits: LogLimits,
    index: Arc<Mutex<Index>>,
}

#[derive(Debug, Default)]
struct Index {
    /// Oldest first.
    logs: Vec<SavedLog>,
    is_disk_low: bool,
}

impl PastLogs {
    /// Opens the log directory, creating it if needed.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(directory: PathBuf, limits: LogLimits) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        let mut logs: Vec<_> = std::fs::read_dir(&directory)?
            .flatten()
            .filter_map(|it| SavedLog::from_file(it.path()))
            .collect();
        logs.sort_by_key(|it| it.saved);
        let (runs, index) =
            (Some(directory.with_added_extension("runs")), Index { logs, is_disk_low: false });
        Ok(Self { directory: Some(directory), runs, limits, index: Arc::new(index.into()) })
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the logs of some replicas, oldest first.
    pub(crate) fn list(&self, is_wanted: impl Fn(&ReplicaKey) -> bool) -> Vec<SavedLog> {
        self.index().logs.iter().filter(|it| is_wanted(&it.replica)).cloned().collect()
    }

    /// Saves the log of a replica's main container if it has run. Errors are only logged, so that
    /// they do not block the removal. `stopped` is when the node began to stop it.
    pub(crate) async fn save(
        &self,
        engine: &dyn ContainerEngine,
        replica: &ReplicaKey,
        id: &str,
        stopped: Timestamp,
    ) {
        let Some(directory) = &self.directory else { return };
        let Ok(Some(container)) = engine.inspect(id).await else { return };
        let is_main = container.ownership.as_ref().is_some_and(|owner| owner.role == Role::Main);
        if !is_main || container.state == EngineState::Created {
            return;
        }
        let (lines, bytes) = if self.index().is_disk_low {
            (SHORT_LINES, SHORT_BYTES)
        } else {
            (MAX_LINES, MAX_BYTES)
        };
        let tail = Tail { limit: bytes.min(self.limits.max_size as usize / 2), ..Tail::default() };
        let Some(tail) = read_tail(engine, id, lines, tail).await else { return };
        let last = tail.chunks.back().and_then(|it| split_time(&it.bytes)).map(|it| it.0);
        let mut content = encode(&tail.chunks);
        put(
            &mut content,
            LineKind::End,
            ending(&container, last, container.finished_at >= Some(stopped), tail.is_cut)
                .as_bytes(),
        );
        let path = directory.join(SavedLog::file_name(replica, id));
        if let Err(error) = tokio::fs::write(&path, content).await {
            tracing::warn!(%error, container = id, "failed to save the container's log");
        }
        {
            let logs = &mut self.index().logs;
            logs.retain(|it| it.path != path);
            logs.extend(SavedLog::from_file(path));
        }
        self.sweep(&|_| true);
    }

    /// Deletes logs as objects are removed, time passes or the disk fills.
    pub(crate) async fn keep_tidy(
        self,
        control: Control,
        mut disk: watch::Receiver<Option<DiskSpace>>,
    ) {
        let mut objects = control.reflector([OBJECTS.range()]);
        loop {
            self.index().is_disk_low =
                disk.borrow_and_update().is_some_and(|it| it.state != DiskState::Ok);
            self.forget_removed(&control);
            tokio::time::sleep(SWEEP_INTERVAL[0]).await;
            tokio::select! {
                () = objects.changed() => {}
                Ok(()) = disk.changed() => {}
                () = tokio::time::sleep(SWEEP_INTERVAL[1]) => {}
            }
        }
    }

    /// Deletes the logs of removed objects. A restricted worker cannot tell those from objects that have left it.
    pub(crate) fn forget_removed(&self, control: &Control) {
        self.sweep(&|it| {
            control.is_restricted_worker()
                || control.has_row(&OBJECTS.key(it.object())).unwrap_or(true)
        });
    }

    fn sweep(&self, exists: &dyn Fn(&ReplicaKey) -> bool) {
        let outdated = {
            let Index { logs, is_disk_low } = &mut *self.index();
            self.limits.take_outdated(logs, *is_disk_low, exists, Timestamp::now())
        };
        for log in outdated {
            let _ = std::fs::remove_file(log.path);
        }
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
        read(self.list(|it| it == replica).pop().map(|it| it.path), request).await
    }
}

/// Returns the line that tells how a container ended. It sorts after the `last` line of its log.
pub(crate) fn ending(
    container: &Container,
    last: Option<Timestamp>,
    was_stopped: bool,
    is_cut: bool,
) -> String {
    let time = container.finished_at.max(last).unwrap_or_else(Timestamp::now)
        + SignedDuration::from_nanos(1);
    let how = if was_stopped {
        "was stopped".to_owned()
    } else {
        format!("ended with exit code {}", container.exit_code.unwrap_or(-1))
    };
    let memory = if container.oom_killed { "; a process was killed (out of memory)" } else { "" };
    let cut = if is_cut { "; only the end of its log is kept" } else { "" };
    let is_init = container.ownership.as_ref().is_some_and(|it| it.role == Role::Init);
    let what = if is_init { "init container" } else { "container" };
    format!("{time:.9} the {what} {how}{memory}{cut}\n")
}

/// Splits the engine's timestamp off a line.
pub(crate) fn split_time(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let end = line.iter().take(40).position(|byte| *byte == b' ')?;
    Some((str::from_utf8(&line[..end]).ok()?.parse().ok()?, &line[end + 1..]))
}

/// The end of a log, up to the limit.
pub(crate) struct Tail {
    chunks: VecDeque<Chunk>,
    bytes: usize,
    limit: usize,
    is_cut: bool,
}

impl Default for Tail {
    fn default() -> Self {
        Self { chunks: VecDeque::new(), bytes: 0, limit: SHORT_BYTES, is_cut: false }
    }
}

impl Tail {
    /// Adds a line that starts with its time.
    pub(crate) fn push(&mut self, chunk: Chunk) {
        self.bytes += HEADER_BYTES + chunk.bytes.len();
        self.chunks.push_back(chunk);
        while self.bytes > self.limit
            && let Some(first) = self.chunks.pop_front()
        {
            self.bytes -= HEADER_BYTES + first.bytes.len();
            self.is_cut = true;
        }
    }

    pub(crate) async fn save(&self, path: &std::path::Path) -> io::Result<()> {
        tokio::fs::create_dir_all(path.parent().unwrap_or(path)).await?;
        tokio::fs::write(path, encode(&self.chunks)).await
    }
}

/// Saves the log of a container. Errors are only logged, so that they do not block its removal.
pub(crate) async fn save_container(engine: &dyn ContainerEngine, id: &str, path: &std::path::Path) {
    if let Some(tail) = read_tail(engine, id, SHORT_LINES, Tail::default()).await
        && let Err(error) = tail.save(path).await
    {
        tracing::debug!(container = id, %error, "failed to save the container's log");
    }
}

/// Reads the end of a log. The last lines matter most, so a slow engine is asked again for fewer.
async fn read_tail(
    engine: &dyn ContainerEngine,
    id: &str,
    lines: u64,
    mut tail: Tail,
) -> Option<Tail> {
    for lines in [lines, lines / 50] {
        let request = LogRequest { tail: Some(lines), timestamps: true, ..LogRequest::default() };
        let read = async {
            let opening = futures_util::stream::once(engine.logs(id, request));
            let mut chunks = std::pin::pin!(opening.try_flatten());

            while let Some(chunk) = tokio::time::timeout(STALL_TIMEOUT, chunks.next()).await? {
                match chunk {
                    Ok(chunk) => tail.push(chunk),
                    Err(error) => return Ok(Err(error)),
                }
            }
            Ok(Ok(()))
        };
        match tokio::time::timeout(READ_TIMEOUT, read).await.flatten() {
            Ok(Ok(())) => {
                return Some(Tail {
                    is_cut: tail.is_cut || tail.chunks.len() as u64 >= lines,
                    ..tail
                });
            }
            Ok(Err(error)) => {
                tracing::debug!(container = id, error = error_chain(&error), "cannot read the log")
            }
            Err(_) => tracing::debug!(container = id, "reading the log timed out"),
        }
        tail = Tail { limit: tail.limit, ..Tail::default() };
    }
    None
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
        put(&mut bytes, line_kind(chunk), &chunk.bytes);
    }
    bytes
}

pub(crate) fn line_kind(chunk: &Chunk) -> LineKind {
    if chunk.channel == Channel::Stderr { LineKind::Stderr } else { LineKind::Stdout }
}

fn put(file: &mut BytesMut, kind: LineKind, text: &[u8]) {
    file.put_u8(kind as u8);
    file.put_u32(u32::try_from(text.len()).unwrap_or(u32::MAX));
    file.put_slice(text);
}

/// Decodes the container's own output, tolerating a truncated file.
fn decode(mut bytes: Bytes) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    while bytes.remaining() > HEADER_BYTES
        && let Some(&channel) = [Channel::Stdout, Channel::Stderr].get(usize::from(bytes.get_u8()))
    {
        let length = usize::try_from(bytes.get_u32()).unwrap_or(usize::MAX);
        chunks.push(Chunk { channel, bytes: bytes.split_to(length.min(bytes.remaining())) });
    }
    chunks
}

/// Selects the requested lines. Every stored line starts with a timestamp.
fn select(mut chunks: Vec<Chunk>, request: &LogRequest) -> Vec<Chunk> {
    let time_of = |chunk: &Chunk| {
        split_time(&chunk.bytes).map(|(time, rest)| (time, chunk.bytes.len() - rest.len()))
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
