//! Logs and commands of replicas: of those on other nodes asked there and handed through here.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use smr_agent::LocalReplicas;
use smr_client::{Client, Error as ClientError, LogSource};
use smr_control::{ExecInput, ExecOutput, ExecSession, LogChunk, ReplicaStreams, keyspace};
use smr_model::{ReplicaKey, ReplicaStatus};
use smr_wire::{ApiError, Code, ExecQuery, LogQuery};
use tokio::sync::mpsc;

use crate::other_nodes::{OtherNodes, passed_on};

/// The replicas of all nodes.
pub struct AllReplicas {
    /// Those of this node.
    pub local: LocalReplicas,
    /// The way to other nodes.
    pub others: OtherNodes,
}

impl AllReplicas {
    /// The other node to ask; nobody is asked for one who was asked himself.
    fn node_of(
        &self,
        replica: &ReplicaKey,
        need: Need,
        handed_on: bool,
    ) -> Result<Option<Client>, ApiError> {
        if handed_on {
            return Ok(None);
        }
        node_of(&self.others, replica, need)
    }
}

#[async_trait]
impl ReplicaStreams for AllReplicas {
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
        let need = if query.previous { Need::Nothing } else { Need::Container };
        match self.node_of(replica, need, handed_on)? {
            Some(node) => logs(&node, replica, query).await,
            None => self.local.logs(replica, query, true).await,
        }
    }

    async fn debug_log(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        handed_on: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError> {
        match self.node_of(replica, Need::Container, handed_on)? {
            Some(node) => debug_log(&node, replica, query).await,
            None => self.local.debug_log(replica, query, true).await,
        }
    }

    async fn exec(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError> {
        match self.node_of(replica, Need::Container, handed_on)? {
            Some(node) => relay(node.exec(&replica.group, &replica.generated_name(), query).await),
            None => self.local.exec(replica, query, true).await,
        }
    }

    async fn run(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        handed_on: bool,
    ) -> Result<ExecSession, ApiError> {
        match self.node_of(replica, Need::Nothing, handed_on)? {
            Some(node) => relay(node.run(&replica.group, &replica.generated_name(), query).await),
            None => self.local.run(replica, query, true).await,
        }
    }
}

/// What a node has to have of a replica to be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// A container.
    Container,
    /// It is enough that the replica is there.
    Nothing,
}

/// The control API of the node that has a container of `replica`; `None` when that is this one, or when
/// no node is known to have one.
fn node_of(
    others: &OtherNodes,
    replica: &ReplicaKey,
    need: Need,
) -> Result<Option<Client>, ApiError> {
    let internal = |what: String| ApiError::new(Code::Internal, what);
    let control = &others.control;
    let found = control
        .store()
        .list(&keyspace::statuses_of(replica))
        .map_err(|error| internal(format!("statuses cannot be read: {error}")))?;
    let statuses = found.kvs.iter();
    let mut holders: Vec<ReplicaStatus> = statuses
        .filter_map(|kv| serde_json::from_slice::<ReplicaStatus>(&kv.value).ok())
        .filter(|status| need == Need::Nothing || !status.container_id.is_empty())
        .collect();
    if holders.is_empty() || holders.iter().any(|status| status.node_id == control.node_id()) {
        // A node that has one answers itself, so that a request never goes round in circles.
        return Ok(None);
    }
    // While a replica moves there are two: the newer one is the one that is meant.
    holders.sort_by_key(|status| status.since);
    let Some(holder) = holders.pop() else { return Ok(None) };
    others.client(holder.node_id).map(|(client, _)| Some(client))
}

async fn logs(
    client: &Client,
    replica: &ReplicaKey,
    query: &LogQuery,
) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
    let chunks = client.logs(&replica.group, &replica.generated_name(), query).await;
    let chunk = |chunk: Result<smr_client::LogChunk, ClientError>| {
        let chunk = chunk.map_err(passed_on)?;
        Ok(LogChunk { stderr: chunk.source == LogSource::Stderr, data: chunk.bytes })
    };
    Ok(chunks.map_err(passed_on)?.map(chunk).boxed())
}

async fn debug_log(
    client: &Client,
    replica: &ReplicaKey,
    query: &LogQuery,
) -> Result<BoxStream<'static, Bytes>, ApiError> {
    let text = client.debug(&replica.group, &replica.generated_name(), query).await;
    // An error in the middle ends the text, as a lost connection does.
    Ok(text.map_err(passed_on)?.filter_map(|part| std::future::ready(part.ok())).boxed())
}

/// A session with another node, as one of this node.
fn relay(exec: Result<smr_client::Exec, ClientError>) -> Result<ExecSession, ApiError> {
    let (mut remote, output) = exec.map_err(passed_on)?.split();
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
        Err(error) => ExecOutput::Error(passed_on(error)),
    });
    Ok(ExecSession { input, output: output.boxed() })
}
