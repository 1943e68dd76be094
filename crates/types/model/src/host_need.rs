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
    /// A connection to the host by `host-gateway`, as to a database there.
    HostGateway,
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

        match bound.filter(|it| !it.is_unspecified()).min_by_key(IpAddr::is_loopback) {
            Some(address) if address.is_loopback() => Some(HostNeed::LoopbackPort),
            Some(address) => Some(HostNeed::Address(address)),
            None => self.calls_its_host().then_some(HostNeed::HostGateway),
        }
    }

    fn calls_its_host(&self) -> bool {
        let mut addresses = self.extra_hosts.values().flat_map(|addresses| addresses.split(','));
        addresses.any(|address| address == "host-gateway")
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
