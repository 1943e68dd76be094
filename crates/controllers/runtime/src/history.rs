//! What a node remembers outside the keyspace, and how the parts of all nodes are put together.

mod audit_log;
mod day;
mod logs;
mod recorder;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use smr_agent::LocalReplicas;
use smr_client::Client;
use smr_control::{History, ReplicaSample, log_lines::Lines};
use smr_keyspace::HEALTH;
use smr_model::Health;
use smr_wire::{
    ApiError, AuditEntry, AuditList, AuditQuery, Code, LinesQuery, PastUsage, PastUsageQuery,
    SilentNode,
};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{audit_log::AuditLog, recorder::Recorder};
use crate::OtherNodes;

const NODE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_NODES: usize = 32;

/// The history of all nodes. This node records its usage until the last clone is dropped.
#[derive(Clone)]
pub struct NodeHistory {
    local: Arc<LocalReplicas>,
    others: OtherNodes,
    recorder: Arc<Recorder>,
    audit: Arc<AuditLog>,
    _recording: Arc<DropGuard>,
}

impl NodeHistory {
    /// Starts to record. `take_responses` returns the proxy's good and failed responses by object.
    pub fn start(
        local: LocalReplicas,
        others: OtherNodes,
        audit_dir: PathBuf,
        take_responses: impl Fn() -> Vec<(String, [u32; 2])> + Send + Sync + 'static,
    ) -> Self {
        let (local, stop) = (Arc::new(local), CancellationToken::new());
        let recorder = Arc::new(Recorder::new(Arc::clone(&local), Box::new(take_responses)));
        tokio::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&recorder).run()));
        Self {
            local,
            others,
            recorder,
            audit: Arc::new(AuditLog::start(audit_dir)),
            _recording: Arc::new(stop.drop_guard()),
        }
    }

    /// Returns the names of the members by id.
    fn members(&self) -> Result<BTreeMap<u64, String>, ApiError> {
        let control = &self.others.control;
        let others = control.nodes().members()?.into_iter().map(|it| (it.id, it.name));
        Ok(others.chain([(control.node_id(), control.node_name().to_owned())]).collect())
    }

    fn is_down(&self, node: u64) -> bool {
        let health = self.others.control.row(&HEALTH.key(node)).ok().flatten();
        health.is_some_and(|it| it.state == Health::Down && !it.is_down_by_engine())
    }

    /// Sends a request to another node, and returns why that has failed.
    async fn ask<T, F: Future<Output = Result<T, smr_client::Error>>>(
        &self,
        node: u64,
        request: impl FnOnce(Client) -> F,
    ) -> Result<T, String> {
        if self.is_down(node) {
            return Err("it is down".to_owned());
        }
        let (client, _) = self.others.client(node).await.map_err(|it| it.message)?;
        timeout(NODE_TIMEOUT, request(client))
            .await
            .map_err(|_| "it is not responding")?
            .map_err(|it| it.to_string())
    }

    /// Passes the response of each other node, with its name, to `add`. Returns those without one.
    async fn ask_all<T, F: Future<Output = Result<T, smr_client::Error>>>(
        &self,
        request: impl Fn(Client) -> F,
        mut add: impl FnMut(&str, T),
    ) -> Result<Vec<SilentNode>, ApiError> {
        let (mut members, request) = (self.members()?, &request);
        members.remove(&self.others.control.node_id());
        let requests = stream::iter(members)
            .map(|(id, node)| async move { (node, self.ask(id, request).await) });
        let (mut responses, mut silent) =
            (requests.buffer_unordered(MAX_CONCURRENT_NODES), Vec::new());
        while let Some((node, response)) = responses.next().await {
            match response {
                Ok(response) => add(&node, response),
                Err(message) => silent.push(SilentNode { node, message }),
            }
        }
        Ok(silent)
    }
}

/// Refuses a selection that would be slow to match.
fn check_selection(of: &str) -> Result<(), ApiError> {
    if of.split(',').count() <= 200 {
        return Ok(());
    }
    Err(ApiError::new(Code::BadRequest, "parameter `of` has more than 200 entries"))
}

#[async_trait]
impl History for NodeHistory {
    fn lines(&self, query: LinesQuery) -> Result<Lines, ApiError> {
        check_selection(&query.of)?;
        // Nothing is read yet, but the pattern is checked.
        let own = self.local.lines(query.clone())?;

        let is_resumable = query.resumable;
        let lines = if query.local { own } else { self.merge_lines(query)? };
        Ok(if is_resumable { lines } else { logs::without_containers(lines) })
    }

    async fn usage(&self, query: &PastUsageQuery) -> Result<PastUsage, ApiError> {
        check_selection(&query.of)?;
        let mut all = PastUsage { series: self.recorder.read(query).await, silent: Vec::new() };
        if !query.local {
            let query = &PastUsageQuery { local: true, ..query.clone() };
            let add = |node: &str, part: PastUsage| {
                day::add_node(&mut all.series, part.series, query.nodes.then_some(node))
            };
            all.silent =
                self.ask_all(|client| async move { client.past_usage(query).await }, add).await?;
        }
        Ok(all)
    }

    fn latest_samples(&self) -> Vec<ReplicaSample> {
        self.recorder.latest.borrow().clone()
    }

    async fn audit(&self, query: &AuditQuery) -> Result<AuditList, ApiError> {
        let mut all = self.audit.read(query).await.map_err(|error| {
            ApiError::new(Code::Internal, format!("cannot read the audit log: {error}"))
        })?;
        if !query.local {
            let query = &AuditQuery { local: true, ..query.clone() };
            let add = |node: &str, part: AuditList| {
                all.truncated |= part.truncated;
                all.items.extend(
                    part.items.into_iter().map(|it| AuditEntry { node: node.to_owned(), ..it }),
                );
                audit_log::keep_latest(&mut all);
            };
            all.silent =
                self.ask_all(|client| async move { client.audit(query).await }, add).await?;
        }
        Ok(all)
    }

    fn record(&self, entry: AuditEntry) {
        let entry = AuditEntry { node: self.others.control.node_name().to_owned(), ..entry };
        self.audit.append(entry);
    }
}
