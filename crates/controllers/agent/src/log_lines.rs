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
use smr_model::ReplicaKey;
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
        let mut statuses = self.control.logged_replicas(query)?;
        statuses.retain(|it| it.node_id == self.control.node_id());
        let mut sources: Vec<_> =
            self.past_logs.list(|it| query.selects(it)).into_iter().map(Source::from).collect();
        for status in &statuses {
            if !status.container_id.is_empty()
                && sources.iter().all(|it| it.container != status.container_id)
            {
                sources.push(Source::from(status));
            }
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
            if query.containers
                != if source.saved.is_some() { LogScope::Current } else { LogScope::Removed }
            {
                replicas.entry(&source.replica).or_default().push(source.read(self, &past));
            }
        }
        let mut logs: Vec<_> = replicas.into_values().map(|it| concatenate(it, query)).collect();
        merge_by_time(&mut logs, out).await;
        if !query.follow {
            return Ok(());
        }
        let _ = out.send(LogLine::notice(LineKind::Live, start, String::new())).await;
        let read = sources.iter().filter(|it| it.saved.is_some()).map(Source::state).collect();
        self.follow(
            &LinesQuery { tail: None, since: query.since.max(Some(start)), ..query.clone() },
            read,
            out,
        )
        .await
    }

    /// A container may be removed before it is noticed, or before it is read to its end, so its file is read too.
    async fn follow(
        &self,
        query: &LinesQuery,
        mut read: BTreeSet<source::State>,
        out: &mpsc::Sender<LogLine>,
    ) -> Result<(), smr_control::Error> {
        let mut changes = self.control.reflector([STATUSES.range()]);
        let (mut readers, mut reading, mut positions) =
            (FuturesUnordered::new(), BTreeSet::new(), BTreeMap::new());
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

/// Joins the logs of one replica, and applies `tail` to the whole. Only output counts towards it.
fn concatenate(logs: Vec<Lines>, query: &LinesQuery) -> Lines {
    let mut lines = stream::iter(logs).flatten().boxed();
    let Some(tail) = query.tail.filter(|_| query.containers != LogScope::Current) else {
        return lines;
    };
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
