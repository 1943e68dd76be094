//! Logs and commands of replicas, proxied for replicas on other nodes.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use smr_agent::LocalReplicas;
use smr_client::{Client, Error as ClientError, LogSource};
use smr_control::{ExecInput, ExecOutput, ExecSession, LogChunk, ReplicaStreams};
use smr_keyspace::STATUSES;
use smr_model::{ReplicaKey, ReplicaStatus};
use smr_wire::{ApiError, Code, ExecQuery, LogQuery};
use tokio::sync::mpsc;

use crate::other_nodes::{OtherNodes, forwarded_error};

/// The replicas of all nodes.
pub struct AllReplicas {
    /// The replicas of this node.
    pub local: LocalReplicas,
    /// Clients for other nodes.
    pub others: OtherNodes,
}

impl AllReplicas {
    /// Returns the node to forward to, if any. A forwarded request is never forwarded again.
    async fn node_of(
        &self,
        replica: &ReplicaKey,
        need: Need,
        is_forwarded: bool,
    ) -> Result<Option<Client>, ApiError> {
        if is_forwarded {
            return Ok(None);
        }
        node_of(&self.others, replica, need).await
    }
}

#[async_trait]
impl ReplicaStreams for AllReplicas {
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        is_forwarded: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
        let need = if query.previous { Need::Status } else { Need::Container };
        let control = &self.others.control;
        let node =
            match control.data().logged_run(replica, query)?.and_then(|run| run.progress.node_id) {
                // The replica may have moved since.
                Some(id) if id != control.node_id() && !is_forwarded => {
                    Some(self.others.client(id).await?.0)
                }
                Some(_) => None,
                None => self.node_of(replica, need, is_forwarded).await?,
            };
        match node {
            Some(node) => logs(&node, replica, query).await,
            None => self.local.logs(replica, query, true).await,
        }
    }

    async fn debug_log(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        is_forwarded: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError> {
        match self.node_of(replica, Need::Container, is_forwarded).await? {
            Some(node) => debug_log(&node, replica, query).await,
            None => self.local.debug_log(replica, query, true).await,
        }
    }

    async fn exec(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        is_forwarded: bool,
    ) -> Result<ExecSession, ApiError> {
        match self.node_of(replica, Need::Container, is_forwarded).await? {
            Some(node) => relay(node.exec(&replica.group, &replica.generated_name(), query).await),
            None => self.local.exec(replica, query, true).await,
        }
    }

    async fn run(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        is_forwarded: bool,
    ) -> Result<ExecSession, ApiError> {
        match self.node_of(replica, Need::Status, is_forwarded).await? {
            Some(node) => relay(node.run(&replica.group, &replica.generated_name(), query).await),
            None => self.local.run(replica, query, true).await,
        }
    }
}

/// The requirement for a node to serve a request about a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The replica must have a container there.
    Container,
    /// The replica only needs a status there.
    Status,
}

/// Returns a client for the node that has a container of `replica`, or `None` if that is this node
/// or no such node is known.
async fn node_of(
    others: &OtherNodes,
    replica: &ReplicaKey,
    need: Need,
) -> Result<Option<Client>, ApiError> {
    let internal = |what: String| ApiError::new(Code::Internal, what);
    let control = &others.control;
    let found = control
        .store()
        .range(&STATUSES.under(replica).query())
        .map_err(|error| internal(format!("statuses cannot be read: {error}")))?;
    let mut holders: Vec<ReplicaStatus> = STATUSES
        .readable(&found.kvs)
        .map(|(_, status, _)| status)
        .filter(|status| need == Need::Status || !status.container_id.is_empty())
        .collect();
    if holders.is_empty() || holders.iter().any(|status| status.node_id == control.node_id()) {
        // Serve locally if possible, so that a request never loops.
        return Ok(None);
    }
    // A moving replica has two statuses; use the newer one.
    holders.sort_by_key(|status| status.since);
    let Some(holder) = holders.pop() else { return Ok(None) };
    others.client(holder.node_id).await.map(|(client, _)| Some(client))
}

async fn logs(
    client: &Client,
    replica: &ReplicaKey,
    query: &LogQuery,
) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
    let chunks = client.logs(&replica.group, &replica.generated_name(), query).await;
    let chunk = |chunk: Result<smr_client::LogChunk, ClientError>| {
        let chunk = chunk.map_err(forwarded_error)?;
        Ok(LogChunk { stderr: chunk.source == LogSource::Stderr, data: chunk.bytes })
    };
    Ok(chunks.map_err(forwarded_error)?.map(chunk).boxed())
}

async fn debug_log(
    client: &Client,
    replica: &ReplicaKey,
    query: &LogQuery,
) -> Result<BoxStream<'static, Bytes>, ApiError> {
    let text = client.debug(&replica.group, &replica.generated_name(), query).await;
    // An error ends the text, like a lost connection.
    Ok(text.map_err(forwarded_error)?.filter_map(|chunk| std::future::ready(chunk.ok())).boxed())
}

/// Wraps an exec session on another node as a local one.
fn relay(exec: Result<smr_client::Exec, ClientError>) -> Result<ExecSession, ApiError> {
    let (mut remote, output) = exec.map_err(forwarded_error)?.split();
    let (input, mut inbox) = mpsc::channel(16);
    tokio::spawn(async move {
        while let Some(message) = inbox.recv().await {
            let sent = match message {
                ExecInput::Data(bytes) => remote.write(bytes).await,
                ExecInput::Eof => remote.end().await,
                ExecInput::Resize(size) => remote.resize(size.width, size.height).await,
            };
            if sent.is_err() {
                return;
            }
        }
    });
    let output = output.map(|item| match item {
        Ok(smr_client::ExecOutput::Bytes(LogSource::Stderr, data)) => ExecOutput::Stderr(data),
        Ok(smr_client::ExecOutput::Bytes(_, data)) => ExecOutput::Stdout(data),
        Ok(smr_client::ExecOutput::Exit(code)) => ExecOutput::Exit(code),
        Err(error) => ExecOutput::Error(forwarded_error(error)),
    });
    Ok(ExecSession { input, output: output.boxed() })
}
