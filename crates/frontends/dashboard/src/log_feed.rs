//! Follows a log for one page, with notes on how containers exited and on what is missing.
//!
//! The page keeps the cursor that comes with each batch, and sends it back after a reconnect. So a
//! log also continues when this process has restarted.

mod merged;
mod run;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::pattern::PatternBudget;
use smr_wire::{ApiError, LineKind, LinesQuery, LogCursor, LogLine, LogScope};
use tokio::{sync::Notify, task::JoinSet, time::Instant};

use crate::{
    logs::{Line, Origin, line_text},
    relay::Relay,
};

/// Maximum number of services and replicas in a request.
const MAX_SOURCES: usize = 50;
/// How long lines are collected for one message to the page.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// With this many lines unsent, reading waits for the page.
const MAX_BATCH_LINES: usize = 2000;
/// Delay before retrying a log that could not be read.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The source of an outage of the whole log. The first line of each stream has this node too.
const ALL_NODES: &str = "*";

/// A page's request for logs.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct LogRequest {
    /// The id by which the page matches responses.
    pub(crate) id: u64,
    /// Services as `GROUP/NAME`, with their future replicas, and replicas as `GROUP/NAME/INDEX`.
    of: Vec<String>,
    /// Number of trailing lines to read per replica.
    #[serde(default)]
    tail: Option<u64>,
    /// Start time, in Unix seconds.
    #[serde(default)]
    since: Option<i64>,
    /// A pattern that lines must match.
    #[serde(default)]
    find: Option<String>,
    /// Whether to follow new output.
    #[serde(default)]
    follow: bool,
    /// The job and number of a run, to read instead of the first replica's own log.
    #[serde(default)]
    run: Option<(String, u64)>,
    /// The cursor of the last batch that the page has.
    #[serde(default)]
    cursor: Option<String>,
}

/// A batch of lines for a page.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) lines: Vec<Line>,
    /// The position after these lines.
    pub(crate) cursor: String,
    /// Whether this is the last batch.
    pub(crate) done: bool,
}

/// The running log reader of a page. Dropping it stops it.
pub(crate) struct LogFeed {
    feed: Arc<Feed>,
    _task: JoinSet<()>,
}

struct Feed {
    relay: Arc<Relay>,
    /// The query with which the log began.
    first: LinesQuery,
    outbox: Mutex<Outbox>,
    filled: Notify,
    emptied: Notify,
}

/// What a page has yet to get. One lock keeps the cursor in step with the lines.
#[derive(Default)]
struct Outbox {
    lines: Vec<Line>,
    cursor: Cursor,
    has_ended: bool,
    /// When the next batch is sent, if there is anything to send.
    due: Option<Instant>,
}

#[derive(Default, Serialize, Deserialize)]
struct Cursor {
    lines: LogCursor,
    /// The replicas that exist, each with the last reason for which it did not run.
    reasons: BTreeMap<String, String>,
}

impl LogFeed {
    pub(crate) fn start(relay: &Arc<Relay>, mut request: LogRequest) -> Self {
        request.of.truncate(MAX_SOURCES);
        let find = request.find.filter(|find| !find.is_empty());
        let looks_back = request.since.is_some() || find.is_some();
        let first = LinesQuery {
            of: request.of.join(","),
            containers: if looks_back { LogScope::All } else { LogScope::Current },
            follow: request.follow,
            tail: request.tail,
            since: request.since.and_then(|it| Timestamp::from_second(it).ok()),
            find: find.as_deref().map(search_expression),
            context: true,
            resumable: true,
            ..LinesQuery::default()
        };

        let mut outbox = Outbox::default();
        match request.cursor.map(|it| smr_model::parse_request_json(it.as_bytes())) {
            Some(Ok(cursor)) => outbox.cursor = cursor,
            // The page was opened with another version.
            Some(Err(_)) => outbox.note("", Origin::Gap, "the log begins anew; reload the page"),
            None => {}
        }

        let feed = Arc::new(Feed {
            relay: Arc::clone(relay),
            first,
            outbox: Mutex::new(outbox),
            filled: Notify::new(),
            emptied: Notify::new(),
        });
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&feed).run(request.run));
        Self { feed, _task: task }
    }

    /// Returns the next batch. This is cancel-safe.
    pub(crate) async fn next(&self) -> Batch {
        let feed = &self.feed;
        loop {
            let due = feed.lock().due;
            match due {
                Some(due) => break tokio::time::sleep_until(due).await,
                None => feed.filled.notified().await,
            }
        }

        let mut outbox = feed.lock();
        feed.emptied.notify_one();
        outbox.take()
    }
}

impl Feed {
    async fn run(self: Arc<Self>, run: Option<(String, u64)>) {
        match run {
            Some((job, number)) => run::read(&self, &job, number).await,
            None => merged::read(&self).await,
        }
        self.write(|outbox| outbox.has_ended = true);
    }

    /// Sends a line unless the page has it, and waits while the page is behind.
    async fn send(&self, line: &LogLine) {
        self.write(|outbox| outbox.push(line, self.first.tail.is_some()));
        while self.lock().lines.len() >= MAX_BATCH_LINES {
            self.emptied.notified().await;
        }
    }

    fn report_outage(&self, error: &ApiError) {
        let text = format!("lines are missing: {}", error.message);
        self.write(|outbox| outbox.note(ALL_NODES, Origin::Outage, &text));
    }

    fn write(&self, change: impl FnOnce(&mut Outbox)) {
        let mut outbox = self.lock();
        change(&mut outbox);
        if outbox.due.is_none() && (outbox.has_ended || !outbox.lines.is_empty()) {
            outbox.due = Some(Instant::now() + BATCH_DELAY);
            self.filled.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Outbox {
    fn push(&mut self, line: &LogLine, began_with_tail: bool) {
        if let Some(gap) = self.cursor.lines.gap_before(line) {
            self.push(&gap, began_with_tail);
        }
        if !self.cursor.lines.accept(line) {
            return;
        }

        let (replica, text) = (line.replica.generated_name(), line_text(&line.text));
        let own = |origin, text| Line::new(line.time, &replica, origin, text);
        match line.kind {
            LineKind::Stdout => self.lines.push(own(Origin::Stdout, text)),
            LineKind::Stderr => self.lines.push(own(Origin::Stderr, text)),
            LineKind::End => {
                self.lines.push(own(Origin::Note, text));
                if began_with_tail && self.cursor.lines.is_backfill(line) {
                    let text = "the first lines of its successor may be missing; Since loads them";
                    self.lines.push(own(Origin::Gap, text.to_owned()));
                }
            }
            LineKind::Live => self.note(&line.node, Origin::CaughtUp, ""),
            LineKind::Gap if line.is_outage() => {
                let (source, whose) = match line.node.as_str() {
                    "" => (ALL_NODES, String::new()),
                    node => (node, format!(" of node `{node}`")),
                };
                self.note(source, Origin::Outage, &format!("lines{whose} are missing: {text}"));
            }
            LineKind::Gap => {
                let has_time = line.time != Timestamp::UNIX_EPOCH;
                let time = if has_time { line.time } else { Timestamp::now() };
                let text = format!("lines may be missing: {text}");
                self.lines.push(Line::new(time, &replica, Origin::Gap, text));
            }
        }
    }

    fn note(&mut self, source: &str, origin: Origin, text: &str) {
        self.lines.push(Line::new(Timestamp::now(), source, origin, text.to_owned()));
    }

    fn take(&mut self) -> Batch {
        self.due = None;
        let cursor = serde_json::to_string(&self.cursor).expect("all keys of a cursor are strings");
        Batch { lines: std::mem::take(&mut self.lines), cursor, done: self.has_ended }
    }
}

/// Returns the expression of a case-insensitive search for the text itself, and for what it matches if it is a
/// regular expression.
fn search_expression(text: &str) -> String {
    let literal = format!("(?i){}", regex::escape(text));
    let either = format!("{literal}|{text}");
    if PatternBudget::default().regex(&either).is_ok() { either } else { literal }
}
