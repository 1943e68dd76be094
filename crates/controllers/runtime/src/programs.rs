//! Node binaries and upgrades: local for this node, forwarded for others.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use smr_control::{Control, Programs};
use smr_upgrade::Program;
use smr_wire::{ApiError, ProgramInfo, ProgramQuery, TrialEnd};

use crate::other_nodes::{OtherNodes, forwarded_error};

/// The upgrade operations for all nodes.
pub struct NodePrograms {
    /// The cluster state.
    pub control: Control,
    /// This node's binary.
    pub program: Arc<Program>,
    /// Clients for other nodes.
    pub others: OtherNodes,
}

#[async_trait]
impl Programs for NodePrograms {
    async fn program(&self, node: u64) -> Result<ProgramInfo, ApiError> {
        if node == self.control.node_id() {
            return self.program.info(self.control.node_name()).await;
        }
        let (client, member) = self.others.client(node).await?;
        client.program(&member.name).await.map_err(forwarded_error)
    }

    async fn put_program(
        &self,
        node: u64,
        query: &ProgramQuery,
        body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ProgramInfo, ApiError> {
        if node == self.control.node_id() {
            return self.program.upgrade(self.control.node_name(), query, body).await;
        }
        let (client, member) = self.others.client(node).await?;
        client.put_program(&member.name, query, body).await.map_err(forwarded_error)
    }

    async fn end_trial(&self, node: u64, end: TrialEnd) -> Result<ProgramInfo, ApiError> {
        if node == self.control.node_id() {
            return self.program.end_trial(self.control.node_name(), end).await;
        }
        let (client, member) = self.others.client(node).await?;
        client.end_trial(&member.name, end).await.map_err(forwarded_error)
    }
}
