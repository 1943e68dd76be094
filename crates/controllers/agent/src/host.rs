//! The agent's interface to the host's network configuration.

use ipnet::IpNet;

/// Access to the host's addresses, routes and interfaces.
#[async_trait::async_trait]
pub trait Host: Send + Sync {
    /// Returns the reason that containers cannot use `range`, if it would cut the host off from an
    /// address it needs. The interface `except` is ignored because it belongs to the same network.
    async fn range_conflict(&self, range: IpNet, except: Option<&str>) -> Option<String>;

    /// Recreates a deleted bridge whose network still exists in the engine. `gateway` is the host's
    /// address on it. An existing bridge is left unchanged.
    async fn restore_bridge(&self, name: &str, gateway: IpNet) -> Result<(), String>;
}
