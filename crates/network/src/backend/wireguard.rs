//! The userspace and kernel WireGuard backends.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use smr_mesh::{DEFAULT_PORT, Lease, NetworkConfig};
use smr_overlay::{
    device::{Device, DeviceOptions, PrivateKey},
    host::HostNet,
};

use super::{Backend, LeaseInput};
use crate::{NetworkContext, lease::NodeSubnet, overlay::error_chain, status::TunnelDevice};

pub(super) struct Wireguard {
    /// Whether to use the kernel's device instead of the userspace one, which needs only TUN
    /// support.
    pub(super) in_kernel: bool,
}

#[async_trait]
impl Backend for Wireguard {
    fn kind(&self) -> &'static str {
        "wireguard"
    }

    fn is_encrypted(&self) -> bool {
        true
    }

    fn set_port(&self, network: &mut NetworkConfig, port: u16) {
        if port != DEFAULT_PORT {
            network.backend.listen_port = Some(port);
        }
    }

    fn port(&self, own: u16, _: Option<&NetworkConfig>) -> u16 {
        own
    }

    fn lease(&self, said: &LeaseInput<'_>) -> Lease {
        Lease::wireguard(said.node, said.public, said.port, said.keys.in_use).announcing(&said.keys)
    }

    async fn create_device(
        &self,
        part: &NetworkContext,
        host: Option<&HostNet>,
        place: &NodeSubnet,
        key: &PrivateKey,
    ) -> Option<Arc<TunnelDevice>> {
        if self.in_kernel {
            kernel(part, host, key).await
        } else {
            device(part, host, place, key).await
        }
    }
}

async fn device(
    part: &NetworkContext,
    host: Option<&HostNet>,
    place: &NodeSubnet,
    key: &PrivateKey,
) -> Option<Arc<TunnelDevice>> {
    let overlay = &part.config.overlay;
    // Another backend may have left an interface with this name.
    if let Some(host) = host
        && let Err(error) = host.remove_device(&overlay.interface).await
    {
        tracing::warn!(error = %error_chain(&error), "cannot remove interface `{}`", overlay.interface);
    }
    let mut options = DeviceOptions::new(overlay.interface.clone(), key.clone());
    options.port = overlay.port;
    options.mtu = place.mtu;
    options.offload = overlay.offload;
    let mut plain = options.clone();
    plain.uapi = None;
    let started = Device::start(options).or_else(|error| {
        let device = Device::start(plain)?;
        tracing::warn!(error = %error_chain(&error), "`wg show` will not list the overlay interface");
        Ok::<_, smr_overlay::device::Error>(device)
    });
    match started {
        Ok(device) => {
            tracing::info!(
                interface = device.interface(),
                port = device.port(),
                "the overlay interface is up"
            );
            part.shared.set_problems("device", Vec::new());
            Some(Arc::new(TunnelDevice::Device(device)))
        }
        Err(error) => {
            let text = format!(
                "{}; containers on this node cannot reach containers on other nodes",
                error_chain(&error)
            );
            part.shared.set_problems("device", vec![text]);
            None
        }
    }
}

async fn kernel(
    part: &NetworkContext,
    host: Option<&HostNet>,
    key: &PrivateKey,
) -> Option<Arc<TunnelDevice>> {
    let made = async {
        let host = host.ok_or_else(|| anyhow::anyhow!("cannot configure the host network"))?;
        let mut kernel = host.kernel_device(&part.config.overlay.interface).await?;
        kernel.configure(key, part.config.overlay.port)?;
        Ok::<_, anyhow::Error>(kernel)
    };
    match made.await {
        Ok(kernel) => {
            part.shared.set_problems("device", Vec::new());
            Some(Arc::new(TunnelDevice::Kernel(Mutex::new(kernel))))
        }
        Err(error) => {
            let text = format!(
                "{error:#}; containers on this node cannot reach containers on other nodes"
            );
            part.shared.set_problems("device", vec![text]);
            None
        }
    }
}
