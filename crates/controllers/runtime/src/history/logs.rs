//! Opens the logs of this node and of the others, for the merger.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, future::ready, stream};
use jiff::Timestamp;
use smr_control::log_lines::{Lines, LogNodes, gap, merge_nodes, produce};
use smr_keyspace::HEALTH;
use smr_wire::{ApiError, Code, LineKind, LinesQuery, LogLine, LogScope};

use super::NodeHistory;

/// Each replica takes a stream of its engine.
const MAX_REPLICAS: usize = 1000;

impl LogNodes for NodeHistory {
    fn open(&self, node: u64, query: LinesQuery) -> Lines {
        let query = LinesQuery { local: true, resumable: true, ..query };

        let this = self.clone();
        let lines = async move {
            let opened = if node == this.others.control.node_id() {
                this.local.lines(query).map_err(|it| it.message)
            } else {
                this.remote_lines(node, query).await
            };
            opened.unwrap_or_else(|why| stream::iter([gap(why)]).boxed())
        };
        stream::once(lines).flatten().boxed()
    }

    fn writers(&self, query: &LinesQuery) -> Result<Option<BTreeMap<u64, String>>, ApiError> {
        let Some(ids) = self.others.control.replicas().logging_nodes(query)? else {
            return Ok(None);
        };

        let mut nodes = self.members()?;
        nodes.retain(|id, _| ids.contains(id));
        Ok(Some(nodes))
    }
}

impl NodeHistory {
    pub(super) fn merge_lines(&self, query: LinesQuery) -> Result<Lines, ApiError> {
        let replicas = self.others.control.replicas().logged_replicas(&query)?;
        if replicas.len() > MAX_REPLICAS {
            let message = format!("at most {MAX_REPLICAS} logs can be merged");
            return Err(
                ApiError::new(Code::BadRequest, message).hint("name a service or a replica")
            );
        }

        let mut nodes = self.members()?;
        if !matches!(query.containers, LogScope::Removed | LogScope::All) {
            nodes.retain(|id, _| replicas.iter().any(|it| it.node_id == *id));
        }

        let is_resumable = query.resumable;
        let lines = merge_nodes(self.clone(), nodes, query, Timestamp::now());
        Ok(lines.filter(move |line| ready(is_resumable || line.kind != LineKind::Live)).boxed())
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

/// Leaves out the containers, which are not part of a plain log's frames.
pub(super) fn without_containers(lines: Lines) -> Lines {
    lines.map(|line| LogLine { container: String::new(), ..line }).boxed()
}
