//! Git repository and pack operations for the API frontends.

use async_trait::async_trait;
use smr_control::{Actor, Repositories};
use smr_gitops::Gitops;
use smr_wire::{ApiError, ApplyQuery, ApplyResponse, GitopsCommit, GitopsCommitted, PackApply};

/// An adapter from the API to the GitOps controller.
pub struct NodeRepositories(pub Gitops);

#[async_trait]
impl Repositories for NodeRepositories {
    async fn commit(
        &self,
        group: &str,
        name: &str,
        change: &GitopsCommit,
        actor: &Actor,
    ) -> Result<GitopsCommitted, ApiError> {
        self.0.commit(group, name, change, actor).await
    }

    async fn apply_packs(
        &self,
        packs: PackApply,
        query: &ApplyQuery,
        actor: &Actor,
    ) -> Result<ApplyResponse, ApiError> {
        self.0.apply_packs(packs, query, actor).await
    }
}
