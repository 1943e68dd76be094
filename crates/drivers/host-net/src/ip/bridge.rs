//! Container bridges. The engine creates them; this module restores what other programs remove.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use rtnetlink::{LinkBridge, LinkUnspec};

use super::{Link, RouteNetlink, netlink_error};
use crate::{Bridge, EnsureOutcome, HostError};

/// The last seen state of each bridge, by name.
#[derive(Debug, Default)]
pub(crate) struct BridgeSnapshots(BTreeMap<String, BridgeSnapshot>);

#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct BridgeSnapshot {
    index: u32,
    /// The MAC address, by which containers know their gateway.
    mac: Vec<u8>,
    addresses: Vec<IpNet>,
    /// The interface indexes of the ports that lead to containers.
    ports: BTreeSet<u32>,
}

/// Returns the addresses to restore on a bridge that has none: its previous ones, or the gateway
/// addresses if containers are attached. Returns nothing for a bridge that the engine is still
/// setting up.
fn missing_addresses(
    current: &BridgeSnapshot,
    previous: Option<&BridgeSnapshot>,
    bridge: &Bridge,
) -> Vec<IpNet> {
    if !current.addresses.is_empty() {
        return Vec::new();
    }
    match previous
        .filter(|previous| previous.index == current.index && !previous.addresses.is_empty())
    {
        Some(previous) => previous.addresses.clone(),
        None if current.ports.is_empty() => Vec::new(),
        None => bridge.subnets.iter().filter_map(gateway).collect(),
    }
}

/// Returns the address that the engine gives the host: the first in the subnet.
fn gateway(subnet: &IpNet) -> Option<IpNet> {
    IpNet::new(subnet.hosts().next()?, subnet.prefix_len()).ok()
}

impl RouteNetlink {
    /// Sets the MTU of an existing bridge and restores its address.
    pub(crate) async fn ensure_bridge(
        &self,
        links: &[Link],
        link: &Link,
        bridge: &Bridge,
        mtu: u16,
        snapshots: &mut BridgeSnapshots,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        if link.mtu != u32::from(mtu) || !link.up {
            self.ensure_link(link, mtu, outcome).await?;
        }
        let is_v4 = |address: &IpNet| address.addr().is_ipv4();
        let addresses = self.addresses().await?.into_iter();
        let mut current = BridgeSnapshot {
            index: link.index,
            mac: link.mac.clone(),
            addresses: addresses
                .filter(|(message, _)| message.header.index == link.index)
                .map(|(_, address)| address)
                .filter(is_v4)
                .collect(),
            ports: links
                .iter()
                .filter(|port| port.master == Some(link.index))
                .map(|port| port.index)
                .collect(),
        };
        let lacking = missing_addresses(&current, snapshots.0.get(&bridge.name), bridge);
        for address in &lacking {
            self.add_address(link, *address).await?;
            outcome.changes.push(format!("address `{address}` added to `{}`", link.name));
        }
        current.addresses.extend(lacking);
        snapshots.0.insert(bridge.name.clone(), current);
        Ok(())
    }

    async fn add_address(&self, link: &Link, address: IpNet) -> Result<(), HostError> {
        let broadcast = match address.broadcast() {
            IpAddr::V4(broadcast) => Some(broadcast),
            IpAddr::V6(_) => None,
        };
        let mut request =
            self.handle.address().add_ip(link.index, address.addr(), address.prefix_len());
        if let Some(broadcast) = broadcast {
            use rtnetlink::packet_route::address::AddressAttribute;
            request.message_mut().attributes.push(AddressAttribute::Broadcast(broadcast));
        }
        match request.execute().await {
            Ok(()) => Ok(()),
            Err(error) => {
                match netlink_error(format!("add address `{address}` to `{}`", link.name), error) {
                    // EEXIST: the engine added it first.
                    HostError::Route { source, .. } if source.raw_os_error() == Some(17) => Ok(()),
                    error => Err(error),
                }
            }
        }
    }

    /// Recreates a deleted bridge with the gateway address and its previous ports. Returns the
    /// number of reattached ports, or `None` if the bridge exists.
    pub(crate) async fn restore_bridge(
        &self,
        name: &str,
        gateway: IpNet,
        snapshots: &BridgeSnapshots,
    ) -> Result<Option<usize>, HostError> {
        if self.link(name).await?.is_some() {
            return Ok(None);
        }
        let previous = snapshots.0.get(name).cloned().unwrap_or_default();
        let mut message = LinkBridge::new(name).up();
        if !previous.mac.is_empty() {
            message = message.address(previous.mac);
        }
        let created = self.handle.link().add(message.build()).execute().await;
        created.map_err(|error| netlink_error(format!("create bridge `{name}`"), error))?;
        let link = self
            .link(name)
            .await?
            .ok_or(HostError::InvalidResponse { request: "new interface" })?;
        self.add_address(&link, gateway).await?;
        let mut ports = 0;
        for port in previous.ports {
            let message = LinkUnspec::new_with_ifindex(port).controller(link.index).up().build();
            // The port is gone if its container has exited.
            if self.handle.link().change(message).execute().await.is_ok() {
                ports += 1;
            }
        }
        Ok(Some(ports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bridge_that_had_an_address_gets_one() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let bridge = Bridge { subnets: vec![net("10.10.3.0/24")], ..Bridge::default() };
        let seen = |index, addresses: &[&str], ports: &[u32]| BridgeSnapshot {
            index,
            mac: Vec::new(),
            addresses: addresses.iter().map(|it| net(it)).collect(),
            ports: ports.iter().copied().collect(),
        };
        let flushed = seen(7, &[], &[]);
        let before = seen(7, &["10.10.2.1/24"], &[9]);
        assert_eq!(missing_addresses(&flushed, None, &bridge), [], "the engine is making it");
        assert_eq!(missing_addresses(&flushed, Some(&before), &bridge), [net("10.10.2.1/24")]);
        assert_eq!(
            missing_addresses(&seen(8, &[], &[]), Some(&before), &bridge),
            [],
            "another one"
        );
        assert_eq!(missing_addresses(&seen(8, &[], &[9]), None, &bridge), [net("10.10.3.1/24")]);
        assert_eq!(
            missing_addresses(&seen(7, &["10.10.9.1/24"], &[9]), Some(&before), &bridge),
            []
        );
    }
}
