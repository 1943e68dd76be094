//! Controls whether traffic between containers on one bridge passes through the host's firewall.

use std::collections::BTreeSet;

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
        let message = LinkBridge::new(name).up().nf_call_iptables(is_on).build();
        let changed = self.handle.link().change(message).execute().await;
        changed.map_err(|error| {
            netlink_error(format!("configure packet filtering on bridge `{name}`"), error)
        })
    }

    /// Enables hairpin mode, so that the bridge can send packets back out of the port they arrived
    /// on.
    async fn enable_hairpin(&self, port: u32) -> Result<(), HostError> {
        let message = LinkBridgePort::new(port).hairpin(true).build();
        let changed = self.handle.link().set_port(message).execute().await;
        changed.map_err(|error| {
            netlink_error(format!("enable hairpin mode on bridge port {port}"), error)
        })
    }
}

/// The interface indexes of the bridge ports on which hairpin mode was enabled.
///
/// A filtered bridge forwards a translated packet directly to the replica's port, but never out of
/// the port it arrived on. A container that reaches itself therefore needs hairpin mode.
#[derive(Debug, Default)]
pub(crate) struct HairpinPorts(BTreeSet<u32>);

impl HairpinPorts {
    /// Enables hairpin mode on the new ports of these bridges. `links` are all links of the host.
    pub(crate) async fn enable(&mut self, ip: &RouteNetlink, links: &[Link], bridges: Vec<&Link>) {
        self.0.retain(|port| links.iter().any(|link| link.index == *port));
        for link in links {
            let is_port = bridges.iter().any(|bridge| link.master == Some(bridge.index));
            if !is_port || self.0.contains(&link.index) {
                continue;
            }
            match ip.enable_hairpin(link.index).await {
                Ok(()) => drop(self.0.insert(link.index)),
                Err(error) => tracing::debug!(
                    %error,
                    port = link.name,
                    "cannot enable hairpin mode; a container may be unable to reach itself"
                ),
            }
        }
    }
}
