//! Reads the logs of this node's replicas through all their containers, and follows their successors.

mod source;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::ready,
    stream::{self, FuturesUnordered},
};
use jiff::Timestamp;
use smr_control::log_lines::{Lines, gap, merge_by_time, produce};
use smr_keyspace::STATUSES;
use smr_model::{EngineState, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_wire::{ApiError, LineKind, LinesQuery, LogLine, LogScope};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use self::source::Source;
use crate::{LocalReplicas, log_filter::LogFilter, past_logs::MAX_BYTES};

/// The least time between two searches for new containers.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

impl LocalReplicas {
    /// Streams the lines that this node has.
    ///
    /// # Errors
    /// Fails if the pattern is invalid.
    pub fn lines(self: &Arc<Self>, query: LinesQuery) -> Result<Lines, ApiError> {
        let filter = query.find.as_deref().map(|it| LogFilter::new(it, false)).transpose()?;
        let this = Arc::clone(self);
        let lines = produce(async move |out| {
            if let Err(error) = this.read_lines(&query, &out).await {
                let _ = out.send(gap(error)).await;
            }
        });
        let is_wanted = move |it: &LogLine| {
            matches!(it.kind, LineKind::Gap | LineKind::Live)
                || filter
                    .as_ref()
                    .is_none_or(|filter| it.kind != LineKind::End && filter.is_match(&it.text))
        };
        Ok(lines.filter(move |it| ready(is_wanted(it))).boxed())
    }

    /// Returns the containers, oldest first, and whether more may follow.
    fn sources(&self, query: &LinesQuery) -> Result<(Vec<Source>, bool), smr_control::Error> {
        let mut statuses = self.control.replicas().logged_replicas(query)?;
        statuses.retain(|it| it.node_id == self.control.node_id());

        if query.containers == LogScope::Init {
            return Ok((statuses.iter().map(Source::init).collect(), false));
        }

        let mut sources: Vec<_> =
            self.past_logs.list(|it| query.selects(it)).into_iter().map(Source::from).collect();
        for status in &statuses {
            if query.context
                && matches!(status.state, ReplicaState::Init | ReplicaState::InitFailed)
            {
                sources.push(Source::init(status));
            }
            if !status.container_id.is_empty()
                && sources.iter().all(|it| it.container != status.container_id)
            {
                sources.push(Source::from(status));
            }
            mark_previous(&mut sources, status);
        }
        Ok((sources, statuses.iter().any(|it| !it.state.is_inactive())))
    }

    async fn read_lines(
        &self,
        query: &LinesQuery,
        out: &mpsc::Sender<LogLine>,
    ) -> Result<(), smr_control::Error> {
        let ((sources, _), start) = (self.sources(query)?, Timestamp::now());
        let past = LinesQuery {
            follow: false,
            until: query.until.into_iter().chain(query.follow.then_some(start)).min(),
            ..query.clone()
        };
        let mut replicas = BTreeMap::<&ReplicaKey, Vec<Lines>>::new();
        for source in &sources {
            let is_saved = source.saved.is_some();
            let is_wanted = match query.containers {
                LogScope::Current => !is_saved || (query.context && source.is_last_crash),
                LogScope::Removed => is_saved,
                LogScope::Previous => source.is_previous,
                LogScope::Both | LogScope::All | LogScope::Init => true,
            };

            if is_wanted {
                // The engine applies `tail` to a present container.
                let lines = keep_tail(source.read(self, &past), query.tail.filter(|_| is_saved));
                replicas.entry(&source.replica).or_default().push(lines);
            }
        }

        let tail = query.tail.filter(|_| query.containers != LogScope::Current);
        let concatenate = |logs: Vec<Lines>| keep_tail(stream::iter(logs).flatten().boxed(), tail);
        let mut logs: Vec<_> = replicas.into_values().map(concatenate).collect();
        merge_by_time(&mut logs, Duration::MAX, out).await;
        if !query.follow {
            return Ok(());
        }
        let _ = out.send(LogLine::notice(LineKind::Live, start, String::new())).await;
        let read = sources.iter().filter(|it| it.saved.is_some()).map(Source::state).collect();
        // A container may have started before its status was stored. Such a one is read from its beginning.
        let since = query.since.max(Some(start));
        let positions = sources.iter().map(|it| (it.container.clone(), since)).collect();
        self.follow(&LinesQuery { tail: None, ..query.clone() }, read, positions, out).await
    }

    /// A container may be removed before it is noticed, or before it is read to its end, so its file is read too.
    async fn follow(
        &self,
        query: &LinesQuery,
        mut read: BTreeSet<source::State>,
        mut positions: BTreeMap<String, Option<Timestamp>>,
        out: &mpsc::Sender<LogLine>,
    ) -> Result<(), smr_control::Error> {
        let mut changes = self.control.reflector([STATUSES.range()]);
        let (mut readers, mut reading) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let (sources, expects_more) = self.sources(query)?;
            for source in sources {
                if reading.contains(&source.container) || !read.insert(source.state()) {
                    continue;
                }
                reading.insert(source.container.clone());
                let mut since = positions.remove(&source.container).unwrap_or(query.since);
                let mut lines = source.read(self, &LinesQuery { since, ..query.clone() });
                readers.push(async move {
                    let mut has_ended = source.saved.is_some();
                    while let Some(line) = lines.next().await {
                        (since, has_ended) =
                            (since.max(Some(line.time)), has_ended || line.kind == LineKind::End);
                        let _ = out.send(line).await;
                    }
                    // The engine may be restarting.
                    let retries = !has_ended && source.is_running;
                    if retries {
                        tokio::time::sleep(SEARCH_INTERVAL * 8).await;
                    }
                    (source, since, retries)
                });
            }
            if readers.is_empty() && !expects_more {
                return Ok(());
            }
            let next_search = Instant::now() + SEARCH_INTERVAL;
            tokio::select! {
                Some((source, position, retries)) = readers.next() => {
                    reading.remove(&source.container);
                    if retries {
                        read.remove(&source.state());
                    }
                    positions.insert(source.container, position);
                }
                () = async { sleep_until(next_search).await; changes.changed().await } => {}
            }
        }
    }
}

/// Marks a replica's last container that has exited: one that awaits its replacement, or else the last saved one.
fn mark_previous(sources: &mut [Source], status: &ReplicaStatus) {
    let has_exited =
        status.engine_state == Some(EngineState::Exited) && !status.state.is_inactive();
    let is_previous = |source: &&mut Source| {
        source.replica == status.key
            && (source.saved.is_some() || (has_exited && source.container == status.container_id))
    };

    if let Some(previous) = sources.iter_mut().rfind(is_previous) {
        previous.is_previous = true;
        previous.is_last_crash = status.restarts > 0 || status.quick_deaths > 0;
    }
}

/// Keeps the last lines of a log. Only output counts towards `tail`.
fn keep_tail(mut lines: Lines, tail: Option<u64>) -> Lines {
    let Some(tail) = tail else { return lines };

    let last = async move {
        let (mut kept, mut bytes, mut count) = (VecDeque::new(), 0, 0);
        let output =
            |it: &LogLine| u64::from(matches!(it.kind, LineKind::Stdout | LineKind::Stderr));
        while let Some(line) = lines.next().await {
            bytes += size_of::<LogLine>() + line.text.len();
            count += output(&line);
            kept.push_back(line);
            while (count > tail || bytes > MAX_BYTES)
                && let Some(first) = kept.pop_front()
            {
                count -= output(&first);
                bytes -= size_of::<LogLine>() + first.text.len();
            }
        }
        stream::iter(kept)
    };
    stream::once(last).flatten().boxed()
}
