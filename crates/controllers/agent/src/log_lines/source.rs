//! The lines of one container, from the engine or from its saved log.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use smr_control::log_lines::{Lines, gap, produce};
use smr_engine::{ContainerEngine, ErrorClass, LogRequest};
use smr_model::{EngineState, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_wire::{LineKind, LinesQuery, LogLine};
use tokio::{
    io::{AsyncReadExt as _, BufReader},
    sync::mpsc,
};

use crate::{
    LocalReplicas,
    convert::error_chain,
    past_logs::{MAX_BYTES, SavedLog, ending, line_kind, split_time},
};

/// Longer lines are passed on in parts.
const MAX_LINE_BYTES: usize = 64 << 10;
/// The times of files and of the engine's filters are less exact than those of lines.
const MARGIN: Duration = Duration::from_secs(1);
/// The engine gives each part of this size of a long line its own time.
const PART_BYTES: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct Source {
    pub(super) replica: ReplicaKey,
    /// Its id, or the name of an init container.
    pub(super) container: String,
    /// Its file, and when that was written.
    pub(super) saved: Option<(PathBuf, Timestamp)>,
    started: Option<Timestamp>,
    pub(super) is_running: bool,
    /// Whether it is its replica's last container that has exited, and whether that was a crash.
    pub(super) is_previous: bool,
    pub(super) is_last_crash: bool,
}

/// Changes when a container has to be read again.
pub(super) type State = (String, Option<Timestamp>, bool, bool);

impl From<SavedLog> for Source {
    fn from(log: SavedLog) -> Self {
        Self {
            replica: log.replica,
            container: log.container,
            saved: Some((log.path, log.saved)),
            started: None,
            is_running: false,
            is_previous: false,
            is_last_crash: false,
        }
    }
}

impl From<&ReplicaStatus> for Source {
    fn from(status: &ReplicaStatus) -> Self {
        Self {
            replica: status.key.clone(),
            container: status.container_id.clone(),
            saved: None,
            started: status.started_at,
            is_running: status.ready,
            is_previous: false,
            is_last_crash: false,
        }
    }
}

impl Source {
    pub(super) fn init(status: &ReplicaStatus) -> Self {
        Self {
            container: status.key.init_name(),
            started: Some(status.since),
            is_running: status.state == ReplicaState::Init,
            ..Self::from(status)
        }
    }

    pub(super) fn state(&self) -> State {
        (self.container.clone(), self.started, self.is_running, self.saved.is_some())
    }

    /// Returns its lines. Nothing is opened or allocated until they are read.
    pub(super) fn read(&self, local: &LocalReplicas, query: &LinesQuery) -> Lines {
        if self.saved.as_ref().is_some_and(|(_, time)| Some(*time + MARGIN) < query.since) {
            return stream::empty().boxed();
        }
        let LinesQuery { follow, tail, since, until, .. } = *query;
        let (source, engine) = (self.clone(), Arc::clone(&local.engine));
        let writer = async move |out| {
            let mut lines = Splitter {
                replica: source.replica,
                container: source.container.chars().take(12).collect(),
                since,
                until,
                pending: Default::default(),
                last: None,
                out,
            };
            if let Some((path, _)) = &source.saved {
                // It ends with the file, which may also have been deleted meanwhile.
                let _ = lines.read_file(path).await;
            } else {
                let request = LogRequest {
                    follow,
                    tail,
                    since,
                    until: until.and_then(|it| it.checked_add(MARGIN).ok()),
                    timestamps: true,
                };
                let result = lines.read_container(&*engine, &source.container, request).await;
                if let Some(error) = result
                    .err()
                    .filter(|it| !matches!(it.class(), ErrorClass::NotFound | ErrorClass::Conflict))
                    // The engine breaks the stream of a container that is being removed, whose saved log follows.
                    && !(follow && engine.inspect(&source.container).await.is_ok_and(|it| it.is_none_or(|it| it.state != EngineState::Running)))
                {
                    let why = gap(format!("{}: {}", lines.replica, error_chain(&error)));
                    let _ = lines.out.send(LogLine { replica: lines.replica.clone(), ..why }).await;
                }
            }
            lines.finish().await;
        };
        stream::once(async { produce(writer) }).flatten().boxed()
    }
}

/// Turns chunks into whole lines.
struct Splitter {
    replica: ReplicaKey,
    container: String,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    /// The incomplete line of standard output, and that of the others.
    pending: [Option<LogLine>; 2],
    last: Option<Timestamp>,
    out: mpsc::Sender<LogLine>,
}

impl Splitter {
    async fn read_file(&mut self, path: &Path) -> std::io::Result<()> {
        let mut file = BufReader::with_capacity(32 << 10, tokio::fs::File::open(path).await?);
        while let Some(kind) = LineKind::from_number(file.read_u8().await?) {
            let mut chunk = vec![0; (file.read_u32().await? as usize).min(MAX_BYTES)];
            file.read_exact(&mut chunk).await?;
            self.push(kind, &chunk).await;
        }
        Ok(())
    }

    async fn read_container(
        &mut self,
        engine: &dyn ContainerEngine,
        id: &str,
        request: LogRequest,
    ) -> Result<(), smr_engine::Error> {
        // Anybody can give a container the name of an init container.
        let container = engine.inspect(id).await?.filter(|it| engine.owner().owns(&it.labels));
        let Some(container) = container else { return Ok(()) };

        if container.log_driver == "none" {
            let note = format!("{} the logging driver `none` keeps no log\n", Timestamp::now());
            self.push(LineKind::End, note.as_bytes()).await;
            return Ok(());
        }

        let mut chunks = engine.logs(&container.id, request).await?;
        while let Some(chunk) = chunks.next().await.transpose()? {
            self.push(line_kind(&chunk), &chunk.bytes).await;
        }
        if let Some(ended) = engine.inspect(id).await?.filter(|it| it.state == EngineState::Exited)
        {
            self.push(LineKind::End, ending(&ended, self.last, false, false).as_bytes()).await;
        }
        Ok(())
    }

    async fn push(&mut self, kind: LineKind, chunk: &[u8]) {
        if kind == LineKind::End {
            self.finish().await;
        }
        let index = usize::from(kind != LineKind::Stdout);
        for part in chunk.split_inclusive(|it| *it == b'\n') {
            // The engine splits long lines, and gives each part a time.
            let (time, text) = split_time(part).unwrap_or((self.last.unwrap_or_default(), part));
            self.last = Some(time);
            let line = self.pending[index].get_or_insert_with(|| LogLine {
                time,
                kind,
                node: String::new(),
                replica: self.replica.clone(),
                container: self.container.clone(),
                text: Vec::new(),
            });
            append_parts(&mut line.text, text, time);
            if text.ends_with(b"\n") || line.text.len() >= MAX_LINE_BYTES {
                self.send(index).await;
            }
        }
    }

    async fn send(&mut self, index: usize) {
        if let Some(line) = self.pending[index].take()
            && Some(line.time) > self.since
            && self.until.is_none_or(|it| line.time <= it)
        {
            let _ = self.out.send(line).await;
        }
    }

    async fn finish(&mut self) {
        self.send(0).await;
        self.send(1).await;
    }
}

/// Appends a line's text. With a terminal, the parts of a long line come as one, with their times between them.
fn append_parts(line: &mut Vec<u8>, mut text: &[u8], time: Timestamp) {
    while let Some((part, rest)) = text.split_at_checked(PART_BYTES)
        && let Some((_, rest)) = split_time(rest).filter(|(next, _)| *next == time)
    {
        line.extend_from_slice(part);
        text = rest;
    }
    line.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_engine_s_times_are_removed_from_a_long_line() {
        let (time, part) = ("2027-01-01T00:00:00.000000001Z", "x".repeat(PART_BYTES));
        let other = "2020-01-01T00:00:00Z end\n";

        let (mut line, text) = (Vec::new(), format!("{part}{time} {part}{other}"));
        append_parts(&mut line, text.as_bytes(), time.parse().unwrap());
        assert!(line == format!("{part}{part}{other}").as_bytes());
    }
}
