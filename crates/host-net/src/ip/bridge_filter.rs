//! Controls whether traffic between containers on one bridge passes through the host's firewall.

use rtnetlink::{LinkBridge, LinkBridgePort};

use super::{Link, RouteNetlink, netlink_error};
use crate::HostError;

impl RouteNetlink {
    /// Passes traffic within a bridge through the firewall. Fails if the kernel has no
    /// `br_netfilter`.
    pub(crate) async fn filter_bridge(&self, name: &str) -> Result<(), HostError> {
        self.set_filter(name, true).await
    }

    /// Reverts `filter_bridge`.
    pub(crate) async fn unfilter_bridge(&self, name: &str) -> Result<(), HostError> {
        self.set_filter(name, false).await
    }

    async fn set_filter(&self, name: &str, is_on: bool) -> Result<(), HostError> {
        let message = LinkBridge::new(name).nf_call_iptables(is_on).build();
        let changed = self.handle.link().change(message).execute().await;
        changed.map_err(|error| {
            netlink_error(format!("configure packet filtering on bridge `{name}`"), error)
        })
    }

    /// Returns the interface indexes of a bridge's ports.
    pub(crate) fn ports(links: &[Link], bridge: &Link) -> Vec<u32> {
        let ports = links.iter().filter(|link| link.master == Some(bridge.index));
        ports.map(|link| link.index).collect()
    }

    /// Enables hairpin mode, so that the bridge can send packets back out of the port they arrived
    /// on.
    pub(crate) async fn enable_hairpin(&self, port: u32) -> Result<(), HostError> {
        let message = LinkBridgePort::new(port).hairpin(true).build();
        let changed = self.handle.link().set_port(message).execute().await;
        changed.map_err(|error| {
            netlink_error(format!("enable hairpin mode on bridge port {port}"), error)
        })
    }
}
