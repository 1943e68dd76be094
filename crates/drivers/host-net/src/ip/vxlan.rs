//! The kernel's VXLAN device with its neighbours and forwarding entries.

use std::{collections::BTreeSet, net::IpAddr};

use rtnetlink::{
    LinkVxlan, NeighbourMessageBuilder,
    packet_route::{
        AddressFamily,
        neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage},
    },
};

use super::{Link, RouteNetlink, alias, is_tagged, is_unfinished, netlink_error};
use crate::{EnsureOutcome, HostError, Vxlan, dump};

impl RouteNetlink {
    /// Creates the VXLAN device, or recreates it if its parameters differ.
    pub(crate) async fn ensure_vxlan(
        &self,
        tag: &str,
        name: &str,
        mtu: u16,
        vxlan: &Vxlan,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let wanted = alias(tag, &vxlan.description());
        if let Some(link) = self.link(name).await? {
            if link.alias.as_deref() == Some(&wanted) && link.mac == vxlan.mac {
                return Ok(());
            }
            if !is_tagged(&link, tag) && !is_unfinished(&link) {
                return Err(HostError::ForeignLink { name: name.to_owned() });
            }
            self.delete_link(&link).await?;
        }
        let mut message = LinkVxlan::new(name, vxlan.vni).port(vxlan.port).learning(false);
        message = match vxlan.local {
            IpAddr::V4(local) => message.local(local),
            IpAddr::V6(local) => message.local6(local),
        };
        if let Some(underlay) = vxlan.interface {
            message = message.dev(underlay);
        }
        let message = message.address(vxlan.mac.to_vec()).mtu(mtu.into()).build();
        let action = || format!("create VXLAN interface `{name}`");
        let created = self.handle.link().add(message).execute().await;
        created.map_err(|error| match netlink_error(action(), error) {
            // EEXIST: the name was checked above, so the VNI and port are in use.
            HostError::Route { source, .. } if source.raw_os_error() == Some(17) => {
                HostError::VxlanInUse { vni: vxlan.vni, port: vxlan.port }
            }
            error => error,
        })?;
        let link = self
            .link(name)
            .await?
            .ok_or(HostError::InvalidResponse { request: "new interface" })?;
        self.set_alias(&link, &wanted).await?;
        outcome.changes.push(format!("VXLAN interface `{name}` created"));
        Ok(())
    }

    /// Synchronizes the neighbour and forwarding entries of the VXLAN device, all of which we own.
    pub(super) async fn ensure_vxlan_peers(
        &self,
        link: &Link,
        vxlan: &Vxlan,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let mut neighbours: BTreeSet<(IpAddr, Vec<u8>)> =
            vxlan.peers.iter().map(|peer| (peer.gateway, peer.mac.to_vec())).collect();
        let mut forwards: BTreeSet<(IpAddr, Vec<u8>)> =
            vxlan.peers.iter().map(|peer| (peer.remote, peer.mac.to_vec())).collect();

        for bridge in [false, true] {
            let family = if bridge { AddressFamily::Bridge } else { AddressFamily::Unspec };
            let found =
                dump::collect(|| self.handle.neighbour().dump().match_family(family).execute())
                    .await
                    .map_err(|error| netlink_error("list neighbours", error))?;

            let set = if bridge { &mut forwards } else { &mut neighbours };
            for message in found.into_iter().filter(|message| message.header.ifindex == link.index)
            {
                let Some((address, mac)) = read_neighbour(&message) else { continue };
                if set.remove(&(address, mac.clone())) || (!bridge && !Vxlan::covers(address)) {
                    continue;
                }
                let action = || format!("delete neighbour `{address}` of `{}`", link.name);
                self.handle
                    .neighbour()
                    .del(message)
                    .execute()
                    .await
                    .map_err(|error| netlink_error(action(), error))?;
                outcome.changes.push(format!("neighbour `{address}` deleted"));
            }
        }

        for (gateway, mac) in neighbours {
            let message = NeighbourMessageBuilder::new()
                .ifindex(link.index)
                .destination(gateway)
                .link_layer_address(&mac)
                .build();
            let request = self.handle.neighbour().replace(message);
            request
                .execute()
                .await
                .map_err(|error| netlink_error(format!("add neighbour `{gateway}`"), error))?;
            outcome.changes.push(format!("neighbour `{gateway}` added"));
        }

        for (remote, mac) in forwards {
            let message = NeighbourMessageBuilder::new()
                .family(AddressFamily::Bridge)
                .ifindex(link.index)
                .link_layer_address(&mac)
                .destination(remote)
                .flags(NeighbourFlags::Own)
                .build();
            let request = self.handle.neighbour().replace(message);
            request.execute().await.map_err(|error| {
                netlink_error(format!("add forwarding entry to `{remote}`"), error)
            })?;
            outcome.changes.push(format!("forwarding entry to `{remote}` added"));
        }
        Ok(())
    }
}

fn read_neighbour(message: &NeighbourMessage) -> Option<(IpAddr, Vec<u8>)> {
    let (mut address, mut mac) = (None, Vec::new());
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => {
                address = Some(IpAddr::V4(*ip))
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => {
                address = Some(IpAddr::V6(*ip))
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.clone(),
            _ => {}
        }
    }
    Some((address?, mac))
}
