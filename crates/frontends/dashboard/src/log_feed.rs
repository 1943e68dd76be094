//! Follows the logs of several replicas for one page, across restarts and with notes on how
//! containers exited.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use serde::Deserialize;
use smr_model::{
    ReplicaState, ReplicaStatus,
    pattern::{Pattern, PatternBudget},
};
use smr_wire::{ApiError, Code, LogQuery};
use tokio::{sync::Notify, task::JoinSet};

use crate::{
    logs::{Line, Origin, ReorderBuffer, Splitter},
    relay::Relay,
};

/// Maximum number of replicas followed at once.
const MAX_REPLICAS: usize = 50;
/// How long to wait for a status update after a log ends.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before retrying a log that could not be read.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// A page's request for logs.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct LogRequest {
    /// The id by which the page matches responses.
    pub(crate) id: u64,
    group: String,
    /// Generated replica names.
    replicas: Vec<String>,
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
    /// The job and number of a run, to read instead of the replica's own log.
    #[serde(default)]
    run: Option<(String, u64)>,
}

/// A batch of lines for a page.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) lines: Vec<Line>,
    /// Number of lines dropped before this batch.
    pub(crate) dropped: u64,
    /// Whether this is the last batch.
    pub(crate) done: bool,
}

/// The running log readers of a page. Dropping it stops them.
pub(crate) struct LogFeed {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    merge: Mutex<(ReorderBuffer, usize)>,
    wakeup: Notify,
}

impl LogFeed {
    pub(crate) fn start(relay: &Arc<Relay>, wanted: LogRequest) -> Self {
        let shared = Arc::<Shared>::default();
        let wanted = Arc::new(wanted);
        let mut tasks = JoinSet::new();
        let names = wanted.replicas.iter().take(MAX_REPLICAS);
        shared.lock().1 = names.len();
        let filter = wanted.find.as_deref().filter(|find| !find.is_empty()).map(Search::new);
        for name in names {
            let reader = Reader {
                relay: Arc::clone(relay),
                request: Arc::clone(&wanted),
                filter: filter.clone(),
                name: name.as_str().into(),
                shared: Arc::clone(&shared),
                last_time: String::new(),
                last_note: String::new(),
                unreported: None,
            };
            tasks.spawn(reader.run());
        }
        Self { shared, _tasks: tasks }
    }

    /// Returns the next batch. This is cancel-safe.
    pub(crate) async fn next(&self) -> Batch {
        loop {
            let (due, running) = {
                let state = self.shared.lock();
                (state.0.due(), state.1)
            };
            match due {
                Some(due) => tokio::time::sleep_until(due.into()).await,
                None if running == 0 => {
                    return Batch { lines: Vec::new(), dropped: 0, done: true };
                }
                None => {
                    self.shared.wakeup.notified().await;
                    continue;
                }
            }
            let (lines, dropped) = self.shared.lock().0.take(Instant::now());
            if !lines.is_empty() || dropped > 0 {
                return Batch { lines, dropped, done: false };
            }
        }
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, (ReorderBuffer, usize)> {
        self.merge.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A case-insensitive search.
#[derive(Clone)]
struct Search {
    /// The regular expression for the replica's node.
    expression: String,
    /// `None` if it is too complex. The node then refuses it, and says why.
    pattern: Option<Pattern>,
}

impl Search {
    /// Input that is not a usable regular expression is matched literally.
    fn new(text: &str) -> Self {
        let mut budget = PatternBudget::default();
        let mut build = |text: &str| {
            let expression = format!("(?i){text}");
            Self { pattern: budget.regex(&expression).ok(), expression }
        };
        let search = build(text);
        if search.pattern.is_some() { search } else { build(&regex::escape(text)) }
    }

    fn is_match(&self, line: &str) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(line))
    }
}

/// The reader of one replica's log.
struct Reader {
    relay: Arc<Relay>,
    request: Arc<LogRequest>,
    filter: Option<Search>,
    name: Arc<str>,
    shared: Arc<Shared>,
    /// Timestamp of the last line, from which to resume.
    last_time: String,
    /// The last note sent about the replica.
    last_note: String,
    /// The id of the container whose exit code is still to be sent.
    unreported: Option<String>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.shared.lock().1 -= 1;
        self.shared.wakeup.notify_one();
    }
}

/// Returns a value that identifies one run of a container.
fn run_id(status: Option<&ReplicaStatus>) -> Option<(Option<Timestamp>, String)> {
    status.map(|status| (status.started_at, status.container_id.clone()))
}

/// Returns whether a status has yet to tell that its container has ended.
fn may_be_running(status: &ReplicaStatus) -> bool {
    use ReplicaState::{ReadinessCheck, ReadinessReady, Running, Start};
    matches!(status.state, Start | ReadinessCheck | ReadinessReady | Running)
}

impl Reader {
    async fn run(mut self) {
        let known = self.wait(|status| status.is_some());
        let _ = tokio::time::timeout(STATUS_TIMEOUT, known).await;
        let status = self.status();
        if let Some((job, run)) = self.request.run.clone() {
            if let Err(error) = self
                .read(LogQuery { job: Some(job), run: Some(run), ..self.query(true, None) })
                .await
            {
                self.note(&error.message);
            }
            return;
        }
        let looks_back = self.request.since.is_some() || self.filter.is_some();
        let has_all = looks_back
            && self.read(LogQuery { removed: true, ..self.query(true, None) }).await.is_ok();
        // The previous container's last output is often the interesting part.
        if !has_all
            && status.as_ref().is_some_and(|status| status.restarts > 0 || status.quick_deaths > 0)
        {
            let previous = LogQuery { previous: true, ..self.query(true, None) };
            let _ = self.read(previous).await;
        }
        // In a start-first update, the present container began before the previous one ended.
        if has_all {
            self.last_time.clear();
        }
        let mut first = true;
        loop {
            let status = self.status();
            if let Some(status) = &status {
                self.note_missed_exit(status);
                self.unreported = Some(status.container_id.clone());
            }
            let run = run_id(status.as_ref());
            let outcome = self.read(self.query(first, status.as_ref())).await;
            if !self.request.follow {
                return;
            }
            first = false;
            match outcome {
                Ok(()) => {
                    let ended = self.wait(|status| {
                        status.is_none_or(|it| !may_be_running(it)) || run_id(status) != run
                    });
                    if tokio::time::timeout(STATUS_TIMEOUT, ended).await.is_err() {
                        // The container is still running; only the stream was interrupted.
                        continue;
                    }
                    let Some(status) = self.status() else { return self.note("removed") };
                    self.note_exit(&status);
                }
                Err(error) if error.code == Code::NotFound => match self.status() {
                    Some(status) => self.note_exit(&status),
                    None => return self.note("replica not found"),
                },
                Err(error) => {
                    self.note(&error.message);
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            let next = self.wait(|status| status.is_none() || run_id(status) != run);
            next.await;
            if self.status().is_none() {
                return self.note("removed");
            }
        }
    }

    fn status(&self) -> Option<ReplicaStatus> {
        self.relay.replica(&self.request.group, &self.name)
    }

    async fn wait(&self, predicate: impl Fn(Option<&ReplicaStatus>) -> bool) {
        self.relay.wait(&self.request.group, &self.name, predicate).await;
    }

    fn query(&self, first: bool, status: Option<&ReplicaStatus>) -> LogQuery {
        let inits = |status: &&ReplicaStatus| {
            matches!(status.state, ReplicaState::Init | ReplicaState::InitFailed)
        };
        let last = self.last_time.parse::<Timestamp>().ok().map(Timestamp::as_second);
        LogQuery {
            container: status.filter(inits).map(|_| "init".to_owned()),
            previous: false,
            follow: self.request.follow,
            tail: self.request.tail.filter(|_| first),
            since: last.or(self.request.since),
            until: None,
            find: self.filter.as_ref().map(|find| find.expression.clone()),
            timestamps: true,
            ..LogQuery::default()
        }
    }

    /// Reads until the log ends.
    async fn read(&mut self, query: LogQuery) -> Result<(), ApiError> {
        let cluster = self.relay.cluster();
        let mut log = match cluster.logs(&self.request.group, &self.name, query.clone()).await {
            // An older node cannot filter, so request all lines and filter here.
            Err(error) if error.code == Code::BadRequest && query.find.is_some() => {
                let all = LogQuery { find: None, ..query };
                cluster.logs(&self.request.group, &self.name, all).await?
            }
            log => log?,
        };
        let mut splitter = Splitter::default();
        // `since` has one-second resolution, so skip the lines of that second that were already
        // sent.
        let before = std::mem::take(&mut self.last_time);
        self.last_time.clone_from(&before);
        while let Some(chunk) = log.next().await {
            let chunk = chunk?;
            for line in splitter.push(chunk.stderr, &chunk.data) {
                self.line(chunk.stderr, line, &before);
            }
        }
        for (stderr, line) in splitter.finish() {
            self.line(stderr, line, &before);
        }
        Ok(())
    }

    fn line(&mut self, stderr: bool, (time, text): (Option<String>, String), before: &str) {
        let time = time.unwrap_or_else(now);
        if *time <= *before {
            return;
        }
        self.last_time.clone_from(&time);
        if self.filter.as_ref().is_none_or(|find| find.is_match(&text)) {
            self.send(time, if stderr { Origin::Stderr } else { Origin::Stdout }, text);
        }
    }

    fn note_exit(&mut self, status: &ReplicaStatus) {
        self.note_missed_exit(status);
        self.unreported.take_if(|_| status.exit_code.is_some());
        self.note(&describe_exit(status));
    }

    /// A first crash is followed by a restart at once, so the status with its exit code may never be seen.
    fn note_missed_exit(&mut self, status: &ReplicaStatus) {
        let past = status.past.iter().find(|it| Some(&it.container_id) == self.unreported.as_ref());
        if let Some(code) = past.and_then(|it| it.exit_code) {
            self.unreported = None;
            self.note(&format!("ended with exit code {code}"));
        }
    }

    /// Sends a note about the replica, unless it repeats the last one.
    fn note(&mut self, text: &str) {
        if self.last_note != text {
            text.clone_into(&mut self.last_note);
            self.send(now(), Origin::Note, text.to_owned());
        }
    }

    fn send(&self, time: String, origin: Origin, text: String) {
        let line = Line { time, replica: Arc::clone(&self.name), origin, text };
        self.shared.lock().0.push(line, Instant::now());
        self.shared.wakeup.notify_one();
    }
}

/// Describes the state of a container whose log has ended.
fn describe_exit(status: &ReplicaStatus) -> String {
    let exit = status.exit_code.map(|code| format!("ended with exit code {code}"));
    let why = status.reason.as_ref().map(|reason| format!("{}: {}", status.state, reason.message));
    match (exit, why) {
        (Some(_), Some(why)) if why.contains("exit code") => why,
        (Some(exit), Some(why)) => format!("{exit}; {why}"),
        (Some(text), None) | (None, Some(text)) => text,
        (None, None) => status.state.to_string(),
    }
}

fn now() -> String {
    format!("{:.9}", Timestamp::now())
}
