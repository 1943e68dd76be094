//! What a container needs from one particular host, apart from its data. Docker's API and Compose
//! projects both derive their placement from this.

use std::net::IpAddr;

use crate::{
    SocketAccess, is_docker_socket, port_ranges,
    spec::{ContainersSpec, VolumeType},
};

/// Something that differs between hosts, although the definition names no host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostNeed {
    /// A device or a GPU.
    Device,
    /// A port on this address.
    Address(IpAddr),
    /// A port that only programs on the same host reach.
    LoopbackPort,
}

impl ContainersSpec {
    /// Returns the container's strongest need.
    pub fn host_need(&self) -> Option<HostNeed> {
        let engine = &self.engine;
        if !self.devices.is_empty()
            || !engine.gpus.is_empty()
            || engine.host_config.contains_key("DeviceRequests")
        {
            return Some(HostNeed::Device);
        }
        let bound =
            port_ranges(&self.ports).filter_map(|(_, range)| range.host_ip.parse::<IpAddr>().ok());
        let address = bound.filter(|it| !it.is_unspecified()).min_by_key(IpAddr::is_loopback)?;
        Some(if address.is_loopback() {
            HostNeed::LoopbackPort
        } else {
            HostNeed::Address(address)
        })
    }

    /// Returns whether it mounts a Docker socket that shows only the containers of its own node.
    pub fn has_engine_socket(&self) -> bool {
        let mut binds = self.volumes.iter().filter(|it| it.kind == VolumeType::Bind);
        SocketAccess::from_labels(&self.labels).is_none()
            && binds.any(|it| {
                is_docker_socket(&it.host_path)
                    && !crate::socket_access::is_node_socket(&it.host_path)
            })
    }
}
