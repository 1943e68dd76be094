//! Merges the logs of several nodes, and follows replicas from one node to the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::ready,
    stream::{self, FuturesUnordered},
};
use jiff::Timestamp;
use smr_control::log_lines::{Lines, gap, merge_by_time, produce};
use smr_keyspace::HEALTH;
use smr_wire::{ApiError, Code, LineKind, LinesQuery, LogLine, LogScope};
use tokio::sync::mpsc;

use super::NodeHistory;

/// Each replica takes a stream of its engine.
const MAX_REPLICAS: usize = 1000;
/// How often nodes without a stream are tried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl NodeHistory {
    pub(super) fn merge_lines(&self, query: LinesQuery) -> Result<Lines, ApiError> {
        let (control, start) = (&self.others.control, Timestamp::now());
        let replicas = control.logged_replicas(&query)?;
        if replicas.len() > MAX_REPLICAS {
            return Err(ApiError::new(
                Code::BadRequest,
                format!("at most {MAX_REPLICAS} logs can be merged"),
            )
            .hint("name a service or a replica"));
        }
        let mut nodes = self.members()?;
        if matches!(query.containers, LogScope::Current | LogScope::Both) {
            nodes.retain(|id, _| replicas.iter().any(|it| it.node_id == *id));
        }
        let this = self.clone();
        let query =
            LinesQuery { follow: query.follow && query.until.is_none_or(|it| it > start), ..query };
        let mut reported = BTreeSet::new();
        let lines = produce(async move |out| {
            let mut logs: Vec<_> = nodes
                .iter()
                .map(|(id, name)| this.node_lines(*id, name.clone(), query.clone()))
                .collect();
            merge_by_time(&mut logs, &out).await;
            if query.follow {
                let time_left =
                    query.until.map_or(Duration::MAX, |it| it.duration_since(start).unsigned_abs());
                let later = LinesQuery {
                    containers: LogScope::Both,
                    tail: None,
                    since: query.since.max(Some(start)),
                    ..query
                };
                let following = this.follow(&later, nodes.into_keys().zip(logs).collect(), &out);
                if let Ok(Err(error)) = tokio::time::timeout(time_left, following).await {
                    let _ = out.send(gap(error)).await;
                }
            }
        });
        // Each retry finds the same problem.
        Ok(lines
            .filter(move |it| {
                ready(
                    it.kind != LineKind::Gap
                        || (reported.len() < MAX_REPLICAS
                            && reported.insert((it.node.clone(), it.text.clone()))),
                )
            })
            .boxed())
    }

    async fn follow(
        &self,
        query: &LinesQuery,
        logs: Vec<(u64, Lines)>,
        out: &mpsc::Sender<LogLine>,
    ) -> Result<(), ApiError> {
        let copy = |node: u64, mut lines: Lines, mut position: Option<Timestamp>| async move {
            while let Some(line) = lines.next().await {
                position = position.max(Some(line.time));
                let _ = out.send(line).await;
            }
            (node, position)
        };
        let (mut open, mut positions): (BTreeSet<_>, _) =
            (logs.iter().map(|it| it.0).collect(), BTreeMap::new());
        let mut readers: FuturesUnordered<_> =
            logs.into_iter().map(|(node, lines)| copy(node, lines, query.since)).collect();
        let mut retries = tokio::time::interval(RETRY_INTERVAL);
        loop {
            tokio::select! {
                Some((node, position)) = readers.next() => {
                    open.remove(&node);
                    positions.insert(node, position);
                    continue;
                }
                _ = retries.tick() => {}
            }
            let wanted = self.others.control.logging_nodes(query)?;
            if wanted.is_none() && open.is_empty() {
                return Ok(());
            }
            for node in wanted.into_iter().flatten().filter(|it| open.insert(*it)) {
                let (since, name) = (
                    positions.remove(&node).unwrap_or(query.since),
                    self.members()?.remove(&node).unwrap_or_default(),
                );
                readers.push(copy(
                    node,
                    self.node_lines(node, name, LinesQuery { since, ..query.clone() }),
                    since,
                ));
            }
        }
    }

    /// Returns the lines of one node. Whatever it claims, they carry its name.
    fn node_lines(&self, node: u64, name: String, query: LinesQuery) -> Lines {
        let (this, query) = (self.clone(), LinesQuery { local: true, ..query });
        let lines = async move {
            let opened = if node == this.others.control.node_id() {
                this.local.lines(query).map_err(|it| it.message)
            } else {
                this.remote_lines(node, query).await
            };
            opened.unwrap_or_else(|why| stream::iter([gap(why)]).boxed())
        };
        stream::once(lines)
            .flatten()
            .map(move |line| LogLine { node: name.clone(), ..line })
            .fuse()
            .boxed()
    }

    async fn remote_lines(self, node: u64, query: LinesQuery) -> Result<Lines, String> {
        let sent = &query;
        let mut lines = self.ask(node, |client| async move { client.lines(sent).await }).await?;
        Ok(produce(async move |out| {
            let copy = async {
                while let Some(line) = lines.next().await {
                    let line = line.unwrap_or_else(gap);
                    if matches!(line.kind, LineKind::Gap | LineKind::Live)
                        || query.selects(&line.replica)
                    {
                        let _ = out.send(line).await;
                    }
                }
            };
            // A node that loses power closes no connection.
            let loss = async {
                let mut health = self.others.control.reflector([HEALTH.key(node).range()]);
                while !self.is_down(node) {
                    health.changed().await;
                }
            };
            tokio::select! {
                () = copy => {}
                () = loss => drop(out.send(gap("it is down")).await),
            }
        }))
    }
}
