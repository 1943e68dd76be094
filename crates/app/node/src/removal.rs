//! Membership errors that stop a node, and the cleanup after its removal.

use std::{fmt, time::Duration};

use futures_util::future::join_all;
use smr_cluster_admin::RegistrationRefused;
use smr_config::Config;
use smr_engine::{ContainerEngine, DockerEngine, Error, Owner};
use smr_peer::{Refusal, RemovalClaim};

use crate::uninstall::mark_removed;

/// Timeout for removing the containers of a removed node.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason this node must stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StopReason {
    text: String,
    /// Whether the node was deliberately removed, according to committed state on this node or
    /// another member.
    is_removed: bool,
}

impl StopReason {
    /// Converts another member's claim, received over a mutually authenticated connection.
    pub(crate) fn from_claim(removal: RemovalClaim) -> Self {
        Self { text: removal.text, is_removed: removal.refusal == Refusal::Removed }
    }
}

impl From<RegistrationRefused> for StopReason {
    fn from(rejection: RegistrationRefused) -> Self {
        let is_removed = matches!(rejection, RegistrationRefused::Removed { .. });
        Self { text: rejection.to_string(), is_removed }
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for StopReason {}

/// Returns whether the node stopped because it was removed from the cluster.
pub(crate) fn is_removed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<StopReason>().is_some_and(|reason| reason.is_removed)
}

/// Removes the node's containers if `result` shows that it was removed from the cluster, since its
/// replicas now run elsewhere. Volumes are kept. Returns whether the node was removed.
///
/// For any other exit reason nothing is touched: a node that was revoked, is a copy, or was left
/// out of a disaster recovery cannot know that its containers are no longer needed.
pub(crate) async fn clean_up_if_removed(
    config: &Config,
    owner: Owner,
    result: &anyhow::Result<()>,
) -> bool {
    if !result.as_ref().is_err_and(is_removed) {
        return false;
    }
    mark_removed(&config.data.dir);
    let limit = config.docker.request_timeout;
    let engine = DockerEngine::new(&config.docker.host, owner)
        .with_limits(limit, limit)
        .with_secrets_beside(&config.docker_api.socket);
    match tokio::time::timeout(CLEANUP_TIMEOUT, remove_all(&engine)).await {
        Ok(Ok(0)) => {}
        Ok(Ok(count)) => tracing::warn!(
            containers = count,
            "this node was removed from the cluster; its containers were removed and its volumes kept"
        ),
        Ok(Err(error)) => tracing::error!(
            error = &error as &dyn std::error::Error,
            "this node was removed from the cluster, but its containers could not be removed; retrying at the next \
             start"
        ),
        Err(_) => {
            tracing::error!("timed out waiting for the engine to remove this node's containers")
        }
    }
    true
}

/// Stops and removes all of the owner's containers and returns their number.
pub(crate) async fn remove_all(engine: &dyn ContainerEngine) -> Result<usize, Error> {
    let all = engine.list().await?;
    let removals = all.iter().map(|container| async {
        smr_agent::stop_with_hooks(engine, &container.id, None, Duration::from_secs(10)).await?;
        engine.remove(&container.id).await
    });
    let outcomes = join_all(removals).await;
    outcomes.into_iter().collect::<Result<Vec<()>, Error>>()?;
    Ok(all.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deliberately_removed_node_drops_its_state() {
        let removed = |refusal| {
            StopReason::from_claim(RemovalClaim { claimant: 1, refusal, text: "why".to_owned() })
                .is_removed
        };
        assert!(removed(Refusal::Removed));
        for other in [Refusal::Outlived, Refusal::Revoked, Refusal::Copy] {
            assert!(!removed(other), "{other:?}");
        }
        let copy = RegistrationRefused::Copy { id: 1, mine: 1, seen: 2 };
        assert!(!StopReason::from(copy).is_removed);
        let by = || "kim".to_owned();
        assert!(
            StopReason::from(RegistrationRefused::Removed { id: 1, name: by(), by: by() })
                .is_removed
        );
    }
}
