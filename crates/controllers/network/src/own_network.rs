//! Detects whether this process runs in a container with its own network, where the overlay and DNS
//! are unavailable.

use std::time::Duration;

use smr_config::Config;
use smr_engine::NodeContainer;

/// The message that explains the limitation and its remedy.
pub(crate) const NO_HOST_NETWORK_MESSAGE: &str = "smr runs in a container without host networking, so containers get neither the \
    `cluster` network nor cluster DNS; recreate it with `docker run --network host --pid host --privileged ...`";
/// The timeout for asking the engine. A working engine replies at once, and without one no
/// containers can run anyway.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether this process runs in a container that does not use the host's network.
pub async fn has_own_network(config: &Config) -> bool {
    let Some(container) = NodeContainer::own(&config.docker.host) else { return false };
    let response = tokio::time::timeout(ENGINE_TIMEOUT, container.network_mode()).await;
    matches!(response, Ok(Ok(Some(mode))) if mode != "host")
}
