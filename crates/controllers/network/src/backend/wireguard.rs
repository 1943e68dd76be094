//! The userspace and kernel WireGuard backends.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use smr_host_net::HostNet;
use smr_mesh::{DEFAULT_PORT, Lease, NetworkConfig};
use smr_overlay::device::{Device, DeviceOptions, PrivateKey};

use super::{Backend, LeaseInput};
use crate::{
    NetworkContext, error_chain::error_chain, node_subnet::NodeSubnet, tunnel::TunnelDevice,
};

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

    fn keeps_client_address(&self) -> bool {
        !self.in_kernel
    }

    fn set_port(&self, network: &mut NetworkConfig, port: u16) {
        if port != DEFAULT_PORT {
            network.backend.listen_port = Some(port);
        }
    }

    fn port(&self, own: u16, _: Option<&NetworkConfig>) -> u16 {
        own
    }

    fn lease(&self, input: &LeaseInput<'_>) -> Lease {
        let mut lease = Lease::wireguard(input.node, input.public, input.port, input.keys.in_use);
        lease.backend_data.is_kernel = self.in_kernel;
        lease.with_keys(&input.keys)
    }

    async fn create_device(
        &self,
        context: &NetworkContext,
        host: Option<&HostNet>,
        subnet: &NodeSubnet,
        key: &PrivateKey,
    ) -> Option<Arc<TunnelDevice>> {
        if self.in_kernel {
            start_kernel_device(context, host, key).await
        } else {
            start_userspace_device(context, host, subnet, key).await
        }
    }
}

async fn start_userspace_device(
    context: &NetworkContext,
    host: Option<&HostNet>,
    subnet: &NodeSubnet,
    key: &PrivateKey,
) -> Option<Arc<TunnelDevice>> {
    let overlay = &context.config.overlay;
    // Another backend may have left an interface with this name.
    if let Some(host) = host
        && let Err(error) = host.remove_device(&overlay.interface).await
    {
        tracing::warn!(error = %error_chain(&error), "cannot remove interface `{}`", overlay.interface);
    }
    let mut options = DeviceOptions::new(overlay.interface.clone(), key.clone());
    options.port = overlay.port;
    options.mtu = subnet.mtu;
    options.offload = overlay.offload;
    let mut without_uapi = options.clone();
    without_uapi.uapi = None;
    let started = Device::start(options).or_else(|error| {
        let device = Device::start(without_uapi)?;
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
            context.shared.set_problems("device", Vec::new());
            Some(Arc::new(TunnelDevice::Userspace(device)))
        }
        Err(error) => {
            let text = format!(
                "{}; containers on this node cannot reach containers on other nodes",
                error_chain(&error)
            );
            context.shared.set_problems("device", vec![text]);
            None
        }
    }
}

async fn start_kernel_device(
    context: &NetworkContext,
    host: Option<&HostNet>,
    key: &PrivateKey,
) -> Option<Arc<TunnelDevice>> {
    let created = async {
        let host = host.ok_or_else(|| anyhow::anyhow!("cannot configure the host network"))?;
        let mut kernel = host.kernel_device(&context.config.overlay.interface).await?;
        kernel.configure(key.bytes(), context.config.overlay.port)?;
        Ok::<_, anyhow::Error>(kernel)
    };
    match created.await {
        Ok(kernel) => {
            context.shared.set_problems("device", Vec::new());
            Some(Arc::new(TunnelDevice::Kernel(Mutex::new(kernel))))
        }
        Err(error) => {
            let text = format!(
                "{error:#}; containers on this node cannot reach containers on other nodes"
            );
            context.shared.set_problems("device", vec![text]);
            None
        }
    }
}
