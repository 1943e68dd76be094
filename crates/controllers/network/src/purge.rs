//! Removes the overlay from this machine.

use std::{path::Path, sync::Arc};

use anyhow::Context as _;
use smr_agent::CLUSTER;
use smr_config::Config;
use smr_engine::{ContainerEngine, DockerEngine, Owner};
use smr_host_net::HostNet;
use smr_mesh::is_isolated_bridge;

/// The Docker bridge option that holds the interface name.
pub(crate) const BRIDGE_NAME_OPTION: &str = "com.docker.network.bridge.name";

/// Removes the overlay's rules, routes and links. With an `owner`, also removes that owner's
/// `cluster` and `overlay` networks from the engine, which fails while containers use them. The
/// node must be stopped.
///
/// # Errors
/// If anything could not be removed.
pub fn purge_network(config: &Config, owner: Option<Owner>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        remove_rules(config).await?;
        if let Some(owner) = owner {
            remove_bridge(config, owner).await?;
        }
        remove_socket(&config.overlay.interface);
        Ok(())
    })
}

/// Removes the overlay's rules, routes and links.
///
/// # Errors
/// If anything could not be removed.
pub async fn remove_rules(config: &Config) -> anyhow::Result<()> {
    let host = HostNet::new(&config.overlay.interface)?;
    host.remove().await.context("cannot remove the overlay's rules and routes")
}

async fn remove_bridge(config: &Config, owner: Owner) -> anyhow::Result<()> {
    let limit = config.docker.request_timeout;
    let engine: Arc<dyn ContainerEngine> =
        Arc::new(DockerEngine::new(&config.docker.host, owner).with_limits(limit, limit));
    let found = engine.network(CLUSTER).await.context("the engine is not responding")?;
    let owned = engine.list_networks().await.context("the engine is not responding")?;
    let is_isolated = |network: &&smr_engine::Network| {
        let bridge = network.options.get(BRIDGE_NAME_OPTION);
        bridge.is_some_and(|name| is_isolated_bridge(&config.overlay.interface, name))
    };
    for network in owned.iter().filter(is_isolated) {
        let name = &network.name;
        engine.remove_network(name).await.with_context(|| {
            format!(
                "cannot remove network `{name}` from the engine while containers are attached to it"
            )
        })?;
    }
    if found.is_some() && owned.iter().any(|network| network.name == CLUSTER) {
        engine.remove_network(CLUSTER).await.context(
            "cannot remove network `cluster` from the engine while containers are attached to it",
        )?;
    }
    Ok(())
}

/// Removes the socket for `wg show`, which is useless without a device.
fn remove_socket(interface: &str) {
    let _ = std::fs::remove_file(Path::new("/run/wireguard").join(format!("{interface}.sock")));
}
