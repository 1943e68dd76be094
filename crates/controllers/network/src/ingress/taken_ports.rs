//! Tracks the host ports that users publish on this node, in host or ingress mode, so that the
//! overlay and the resolver can switch to other ports.

use smr_agent::HostPorts;
use smr_control::Control;
use smr_ingress::Exposures;
use smr_mesh::{HostPort, Transport};
use smr_model::Protocol;
use tokio::sync::watch;

/// The union of the ports that Docker binds and the ingress ports.
pub(crate) struct TakenPorts(watch::Sender<HostPorts>);

impl TakenPorts {
    /// Reads the ports immediately, so that the overlay does not start on a port that it must
    /// vacate.
    pub(crate) fn new(control: &Control, docker_ports: &HostPorts) -> Self {
        let mut exposures = Exposures::default();
        // If this read fails, the first update adds the ingress ports.
        let _ = smr_control::read(control.store(), &mut exposures);
        let taken = Self(watch::Sender::default());
        taken.update(&exposures, docker_ports);
        taken
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<HostPorts> {
        self.0.subscribe()
    }

    pub(super) fn update(&self, exposures: &Exposures, docker_ports: &HostPorts) {
        let all: HostPorts =
            exposures.ports().map(with_protocol).chain(docker_ports.clone()).collect();
        self.0.send_if_modified(|known| std::mem::replace(known, all) != *known);
    }
}

/// Converts a port to an element of [`HostPorts`].
pub(super) fn with_protocol(port: HostPort) -> (u16, Protocol) {
    match port.transport {
        Transport::Tcp => (port.number, Protocol::Tcp),
        Transport::Udp => (port.number, Protocol::Udp),
    }
}
