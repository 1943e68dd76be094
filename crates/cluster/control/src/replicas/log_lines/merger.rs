//! Merges the logs of several nodes, and follows replicas from one node to the next.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::ready,
    stream::{self, FuturesUnordered},
};
use jiff::Timestamp;
use smr_wire::{ApiError, LineKind, LinesQuery, LogCursor, LogLine, LogScope};
use tokio::sync::mpsc;

use crate::replicas::log_lines::{Lines, gap, merge_by_time, produce};

/// How often nodes without a stream are tried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long the new lines of a followed log wait for a node that is slow to begin. A log that ends
/// waits for all nodes, to stay in order.
const PATIENCE: Duration = Duration::from_secs(3);

/// The most gaps that one log reports.
const MAX_GAPS: usize = 1000;

/// The nodes whose logs are merged.
pub trait LogNodes: Send + Sync + 'static {
    /// Returns the lines of one node.
    fn open(&self, node: u64, query: LinesQuery) -> Lines;

    /// Returns the nodes on which the selected replicas may write more, with their names, or `None` if
    /// none ever will.
    fn writers(&self, query: &LinesQuery) -> Result<Option<BTreeMap<u64, String>>, ApiError>;
}

struct Merger<N> {
    nodes: N,
    query: LinesQuery,
    cursor: Arc<Mutex<LogCursor>>,
}

/// Returns the merged log, which begins with the nodes in `first`.
pub fn merge_nodes(
    nodes: impl LogNodes,
    first: BTreeMap<u64, String>,
    query: LinesQuery,
    now: Timestamp,
) -> Lines {
    let follow = query.follow
        && query.containers != LogScope::Previous
        && query.until.is_none_or(|until| until > now);
    let merger = Merger { nodes, query: LinesQuery { follow, ..query }, cursor: Arc::default() };
    let lines = produce(async move |out| merger.run(first, now, &out).await);

    // Each retry finds the same problem. Once a node has caught up, its next outage is news again.
    let mut reported = BTreeSet::new();
    let mut is_new = move |line: &LogLine| match line.kind {
        LineKind::Gap => {
            let gap = (line.node.clone(), line.is_outage(), line.time, line.text.clone());
            reported.len() < MAX_GAPS && reported.insert(gap)
        }
        LineKind::Live => {
            reported.retain(|(node, is_outage, ..)| !(*is_outage && *node == line.node));
            true
        }
        _ => true,
    };
    lines.filter(move |line| ready(is_new(line))).boxed()
}

impl<N: LogNodes> Merger<N> {
    async fn run(&self, first: BTreeMap<u64, String>, now: Timestamp, out: &mpsc::Sender<LogLine>) {
        let opening = LogCursor::opening(now, first.values().map(String::as_str));
        lock(&self.cursor).accept(&opening);
        let _ = out.send(opening).await;

        let mut logs: Vec<_> = first.iter().map(|(id, name)| self.open(*id, name)).collect();
        if !self.query.follow {
            return merge_by_time(&mut logs, Duration::MAX, out).await;
        }
        merge_by_time(&mut logs, PATIENCE, out).await;

        let time_left = self.query.until.map(|until| until.duration_since(now).unsigned_abs());
        let following = self.follow(first.into_keys().zip(logs).collect(), out);
        let ended = tokio::time::timeout(time_left.unwrap_or(Duration::MAX), following).await;
        if let Ok(Err(error)) = ended {
            let _ = out.send(gap(error)).await;
        }
    }

    /// Returns the lines of a node that have yet to be read. Whatever it claims, they carry its name.
    fn open(&self, node: u64, name: &str) -> Lines {
        let query = lock(&self.cursor).resume_node(name, &self.query);
        let (name, cursor) = (name.to_owned(), Arc::clone(&self.cursor));

        let named =
            self.nodes.open(node, query).map(move |it| LogLine { node: name.clone(), ..it });
        let unread = named.flat_map(move |line| {
            let mut cursor = lock(&cursor);
            let gap = cursor.gap_before(&line);
            stream::iter(gap.into_iter().chain(cursor.accept(&line).then_some(line)))
        });
        unread.fuse().boxed()
    }

    async fn follow(
        &self,
        logs: BTreeMap<u64, Lines>,
        out: &mpsc::Sender<LogLine>,
    ) -> Result<(), ApiError> {
        let copy = |(node, mut lines): (u64, Lines)| async move {
            while let Some(line) = lines.next().await {
                let _ = out.send(line).await;
            }
            node
        };
        let mut open: BTreeSet<_> = logs.keys().copied().collect();
        let mut readers: FuturesUnordered<_> = logs.into_iter().map(copy).collect();
        let mut retries = tokio::time::interval(RETRY_INTERVAL);

        loop {
            tokio::select! {
                Some(node) = readers.next() => {
                    open.remove(&node);
                    continue;
                }
                _ = retries.tick() => {}
            }

            // The log of an init container ends with it.
            let is_init = self.query.containers == LogScope::Init;
            let writers = self.nodes.writers(&self.query)?.filter(|_| !is_init);
            if writers.is_none() && open.is_empty() {
                return Ok(());
            }
            for (node, name) in writers.into_iter().flatten().filter(|it| open.insert(it.0)) {
                readers.push(copy((node, self.open(node, &name))));
            }
        }
    }
}

fn lock(cursor: &Mutex<LogCursor>) -> MutexGuard<'_, LogCursor> {
    cursor.lock().unwrap_or_else(PoisonError::into_inner)
}
