//! The device that a backend creates.

use std::sync::Mutex;

use smr_host_net::KernelWireGuard;
use smr_overlay::device::Device;

/// The transport that carries packets to other nodes.
pub(crate) enum TunnelDevice {
    /// Userspace WireGuard.
    Userspace(Device),
    /// Kernel WireGuard.
    Kernel(Mutex<KernelWireGuard>),
    /// Kernel routes, with or without a VXLAN device.
    Routes,
}
