//! Removes containers left over from this host's previous membership in the same cluster.
//!
//! A node that lost its data directory, or was dropped in a disaster recovery, rejoins with a new
//! ID. Its old containers keep running unmanaged and hold names, ports, networks and volumes that
//! their replacements need.
//!
//! They are identified by their labels: this cluster, and a node that is no longer a member or whose id a
//! restore has given to another machine. They are removed like those of any removed node; volumes and their data are kept. Containers of
//! another cluster, or of a member that shares the engine, are never touched.

use std::time::Duration;

use futures_util::future::join_all;
use smr_cluster_admin::{ControlExt as _, MemberFacts};
use smr_config::Config;
use smr_control::Control;
use smr_engine::{ContainerEngine as _, DockerEngine, Owner};
use smr_keyspace::STATUSES;
use smr_model::Member;
use tokio_util::sync::CancellationToken;

/// Timeout for asking the engine whether there are leftovers.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long startup waits for the cleanup, which then continues in the background.
const STARTUP_WAIT: Duration = Duration::from_secs(20);
/// Delay before retrying, when the engine is unreachable or the cluster has no quorum.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Grace period for stopping a container.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The cleanup of former members' containers and networks on this node's engine.
#[derive(Clone)]
pub(crate) struct FormerMembership {
    pub(crate) config: Config,
    pub(crate) control: Control,
    pub(crate) facts: MemberFacts,
    pub(crate) owner: Owner,
}

impl FormerMembership {
    /// Cleans up before the node creates anything. Returns whether the cleanup is complete.
    pub(crate) async fn clear_early(&self) -> bool {
        let engine = self.engine(&self.owner.node);
        match tokio::time::timeout(LIST_TIMEOUT, engine.other_nodes()).await {
            Ok(Ok(others)) if others.is_empty() => true,
            // Do not delay startup for an unreachable engine.
            Ok(Err(_)) | Err(_) => false,
            Ok(Ok(_)) => {
                matches!(tokio::time::timeout(STARTUP_WAIT, self.clear()).await, Ok(Ok(())))
            }
        }
    }

    /// Retries the cleanup until it succeeds or `stop` is cancelled.
    pub(crate) async fn clear_later(self, stop: CancellationToken) {
        while let Err(error) = self.clear().await {
            // Log at debug level: engine and quorum outages are reported elsewhere, and most hosts
            // have no leftovers.
            tracing::debug!(
                error = format!("{error:#}"),
                "cannot clean up after a previous cluster membership yet"
            );
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn clear(&self) -> anyhow::Result<()> {
        let others = self.engine(&self.owner.node).other_nodes().await?;
        if others.is_empty() {
            return Ok(());
        }
        // Confirm with a quorum first: a stale local copy may lack a member that joined since.
        if let Some(rejection) = self.control.admin().confirm_membership(&self.facts).await? {
            anyhow::bail!(rejection);
        }
        let members = self.control.nodes().members()?;
        for node in &others {
            if let Some(member) = members.iter().find(|member| member.id.to_string() == *node)
                && !self.is_restored_elsewhere(member).await?
            {
                continue;
            }
            let removed = remove(&self.engine(node)).await?;
            if !removed.is_empty() {
                let names = removed.join(", ");
                tracing::warn!(
                    former = node,
                    removed = names,
                    "removed leftovers of a previous cluster membership; volumes are kept"
                );
                self.control.admin().report_leftover_cleanup(node, &names).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a member has taken its id from a backup, on another host, and reports no container of this engine.
    async fn is_restored_elsewhere(&self, member: &Member) -> anyhow::Result<bool> {
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        if member.joined.to_string() != self.control.nodes().last_recovery()?
            || host(&member.peer) == host(&self.facts.peer)
        {
            return Ok(false);
        }
        let containers = self.engine(&member.id.to_string()).list().await?;
        // The former manager may have come back for a while, so the age of its containers proves nothing.
        let statuses = self.control.scan(STATUSES.query())?.kvs;
        let is_in_use = |id: &str| {
            STATUSES
                .readable(&statuses)
                .any(|((_, node), it, _)| node == member.id && it.container_id == id)
        };
        Ok(!containers.iter().any(|it| is_in_use(&it.id)))
    }

    fn engine(&self, node: &str) -> DockerEngine {
        let owner = Owner { node: node.to_owned(), ..self.owner.clone() };
        let limit = self.config.docker.request_timeout;
        DockerEngine::new(&self.config.docker.host, owner)
            .with_limits(limit, limit)
            .with_secrets_beside(&self.config.docker_api.socket)
    }
}

/// Removes the containers and networks of the engine's owner and returns their names.
pub(crate) async fn remove(engine: &DockerEngine) -> anyhow::Result<Vec<String>> {
    let containers = engine.list().await?;
    let removals = containers.iter().map(|container| async {
        smr_agent::stop_with_hooks(engine, &container.id, None, STOP_TIMEOUT).await?;
        engine.remove(&container.id).await
    });
    join_all(removals).await.into_iter().collect::<Result<Vec<()>, _>>()?;
    let mut names: Vec<String> = containers.into_iter().map(|container| container.name).collect();
    for network in engine.list_networks().await? {
        // A network that unmanaged containers still use is kept.
        let users = engine.remove_foreign_network(&network.name).await?;
        if users.is_empty() {
            names.push(network.name);
        } else {
            tracing::warn!(
                network = network.name,
                containers = users.join(", "),
                "keeping a network from a previous cluster membership: it is in use by containers that smr did not \
                 create"
            );
        }
    }
    Ok(names)
}
