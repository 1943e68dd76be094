//! Follows the logs of several replicas for one page, across restarts and with notes on how
//! containers exited.

mod merged;
mod run;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use jiff::Timestamp;
use serde::Deserialize;
use smr_model::{ReplicaState, ReplicaStatus, pattern::PatternBudget};
use tokio::{sync::Notify, task::JoinSet};

use crate::{
    logs::{Line, Origin, Outbox},
    relay::Relay,
};

/// Maximum number of replicas followed at once.
const MAX_REPLICAS: usize = 50;
/// How long to wait for a status update after a log ends.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long lines are collected for one message to the page.
const BATCH_DELAY: Duration = Duration::from_millis(100);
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
    feed: Arc<Feed>,
    _task: JoinSet<()>,
}

/// What the readers of one request share.
struct Feed {
    relay: Arc<Relay>,
    request: LogRequest,
    /// The regular expression for the replicas' nodes.
    filter: Option<String>,
    /// The lines, and whether all logs have ended.
    output: Mutex<(Outbox, bool)>,
    wakeup: Notify,
}

impl LogFeed {
    pub(crate) fn start(relay: &Arc<Relay>, mut request: LogRequest) -> Self {
        request.replicas.truncate(MAX_REPLICAS);
        let feed = Arc::new(Feed {
            relay: Arc::clone(relay),
            filter: request.find.as_deref().filter(|find| !find.is_empty()).map(search_expression),
            request,
            output: Mutex::default(),
            wakeup: Notify::new(),
        });
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&feed).run());
        Self { feed, _task: task }
    }

    /// Returns the next batch. This is cancel-safe.
    pub(crate) async fn next(&self) -> Batch {
        loop {
            let (is_empty, has_ended) = {
                let state = self.feed.lock();
                (state.0.is_empty(), state.1)
            };

            if !is_empty {
                tokio::time::sleep(BATCH_DELAY).await;
                let (lines, dropped) = self.feed.lock().0.take();
                return Batch { lines, dropped, done: false };
            }
            if has_ended {
                return Batch { lines: Vec::new(), dropped: 0, done: true };
            }
            self.feed.wakeup.notified().await;
        }
    }
}

impl Feed {
    async fn run(self: Arc<Self>) {
        let names = &self.request.replicas;
        let known = join_all(names.iter().map(|name| self.wait(name, |it| it.is_some())));
        let _ = tokio::time::timeout(STATUS_TIMEOUT, known).await;

        if let Some(((job, number), replica)) = self.request.run.as_ref().zip(names.first()) {
            if let Err(error) = run::read(&self, replica, job, *number).await {
                self.note(replica, error.message);
            }
        } else {
            merged::read(&self).await;
        }

        self.lock().1 = true;
        self.wakeup.notify_one();
    }

    /// Returns whether the request covers all earlier containers.
    fn looks_back(&self) -> bool {
        self.request.since.is_some() || self.filter.is_some()
    }

    fn status(&self, name: &str) -> Option<ReplicaStatus> {
        self.relay.replica(&self.request.group, name)
    }

    async fn wait(&self, name: &str, predicate: impl Fn(Option<&ReplicaStatus>) -> bool) {
        self.relay.wait(&self.request.group, name, predicate).await;
    }

    fn send(&self, line: Line) {
        self.lock().0.push(line);
        self.wakeup.notify_one();
    }

    /// Sends a note about a replica, or with an empty name about the whole log.
    fn note(&self, replica: &str, text: String) {
        self.send(Line { time: now(), replica: replica.into(), origin: Origin::Note, text });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, (Outbox, bool)> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the regular expression of a case-insensitive search. Input that is not a usable one is
/// matched literally.
fn search_expression(text: &str) -> String {
    let expression = format!("(?i){text}");
    let is_usable = PatternBudget::default().regex(&expression).is_ok();
    if is_usable { expression } else { format!("(?i){}", regex::escape(text)) }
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

fn now() -> String {
    format!("{:.9}", Timestamp::now())
}
