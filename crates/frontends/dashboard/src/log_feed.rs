//! Follows the logs of several replicas for one page, across restarts and with notes on how
//! containers exited.

mod merged;
mod replica;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jiff::Timestamp;
use serde::Deserialize;
use smr_model::{
    Feature, NodeFeatures, ReplicaStatus,
    pattern::{Pattern, PatternBudget},
};
use smr_wire::NodeList;
use tokio::{sync::Notify, task::JoinSet};

use self::replica::Reader;
use crate::{
    logs::{Line, ReorderBuffer},
    relay::Relay,
    upstream,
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
    feed: Arc<Feed>,
    _task: JoinSet<()>,
}

/// What the readers of one request share.
struct Feed {
    relay: Arc<Relay>,
    request: LogRequest,
    filter: Option<Search>,
    /// The lines, and whether all logs have ended.
    output: Mutex<(ReorderBuffer, bool)>,
    wakeup: Notify,
}

impl LogFeed {
    pub(crate) fn start(relay: &Arc<Relay>, mut request: LogRequest) -> Self {
        request.replicas.truncate(MAX_REPLICAS);
        let feed = Arc::new(Feed {
            relay: Arc::clone(relay),
            filter: request.find.as_deref().filter(|find| !find.is_empty()).map(Search::new),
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
            let (due, has_ended) = {
                let state = self.feed.lock();
                (state.0.due(), state.1)
            };
            match due {
                Some(due) => tokio::time::sleep_until(due.into()).await,
                None if has_ended => {
                    return Batch { lines: Vec::new(), dropped: 0, done: true };
                }
                None => {
                    self.feed.wakeup.notified().await;
                    continue;
                }
            }
            let (lines, dropped) = self.feed.lock().0.take(Instant::now());
            if !lines.is_empty() || dropped > 0 {
                return Batch { lines, dropped, done: false };
            }
        }
    }
}

impl Feed {
    async fn run(self: Arc<Self>) {
        let names = &self.request.replicas;
        let known = join_all(names.iter().map(|name| self.wait(name, |it| it.is_some())));
        let _ = tokio::time::timeout(STATUS_TIMEOUT, known).await;
        let can_merge = self.request.run.is_none() && self.nodes_merge_logs().await;
        let (mut statuses, mut states, mut containers) = (Vec::new(), Vec::new(), Vec::new());
        for name in names {
            let reader = Reader::new(&self, name);
            if let Some(status) = self.status(name).filter(|_| can_merge) {
                statuses.push(status);
                states.push(reader.follow_states());
            } else {
                containers.push(reader.follow_containers());
            }
        }
        tokio::join!(merged::read(&self, statuses), join_all(states), join_all(containers));
        self.lock().1 = true;
        self.wakeup.notify_one();
    }

    async fn nodes_merge_logs(&self) -> bool {
        let nodes = upstream::get(&self.relay, "nodes?stale=true").await.unwrap_or_default();
        NodeList::deserialize(nodes).is_ok_and(|nodes| {
            let mut started = nodes.items.iter().filter(|it| !it.status.version.is_empty());
            started.all(|it| NodeFeatures::from(&it.status).has(Feature::History))
        })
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
        self.lock().0.push(line, Instant::now());
        self.wakeup.notify_one();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, (ReorderBuffer, bool)> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A case-insensitive search.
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

/// Returns a value that identifies one run of a container.
fn run_id(status: Option<&ReplicaStatus>) -> Option<(Option<Timestamp>, String)> {
    status.map(|status| (status.started_at, status.container_id.clone()))
}

/// Returns whether the previous container's last output is of interest.
fn has_crashed(status: &ReplicaStatus) -> bool {
    status.restarts > 0 || status.quick_deaths > 0
}

fn now() -> String {
    format!("{:.9}", Timestamp::now())
}
