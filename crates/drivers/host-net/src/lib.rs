//! Host configuration for the overlay: addresses, routes, firewall rules and kernel devices.
//!
//! Start reading at [`HostNet`]: [`HostNet::ensure`] applies a [`HostPlan`], [`HostNet::maintain`]
//! reapplies it whenever another program changes the host, and [`HostNet::remove`] removes
//! everything we created. [`ServiceRules`] forwards virtual addresses to replicas, and [`PortRules`]
//! published ports.
//!
//! Links and routes are configured through rtnetlink and firewall rules through the nf_tables
//! netlink protocol, so no external tools are needed. The exception is a host where Docker uses
//! legacy iptables, which has no netlink protocol. There, `iptables-legacy` is run to let packets
//! pass Docker's `FORWARD` policy.
//!
//! Everything we create is marked: the tag names our table, prefixes our rule comments and is the
//! alias of our links, and our routes have protocol [`ROUTE_PROTOCOL`]. Unmarked objects are never
//! touched.

mod bridges;
mod closed_port;
mod conntrack;
pub mod container_routes;
mod dump;
mod echo;
mod error;
mod fence;
mod firewall;
mod firewall_changes;
mod foreign;
mod input;
mod input_chain;
mod ip;
mod legacy;
mod netlink;
mod nft;
mod open_ports;
mod owned_table;
mod ports;
mod probe;
mod raw;
mod reconcile;
mod redirect;
mod reset;
mod route_changes;
mod services;
mod sysctl;
mod uplink;
mod vxlan;
mod wireguard;

use std::{
    net::IpAddr,
    sync::atomic::{AtomicU32, AtomicU64, Ordering},
};

use ipnet::IpNet;
use tokio::sync::Mutex;

pub use closed_port::{ClosedPort, closed_ports};
pub use conntrack::{Activity, connection_activity};
pub use echo::{Echo, echo};
pub use error::HostError;
pub use fence::Fence;
pub use firewall::{DropCounter, Warning, has_docker_rules};
pub use input::{InputRule, Protocol, keep_input_rules};
pub use input_chain::Firewall;
pub use ip::ROUTE_PROTOCOL;
pub(crate) use ip::read_address;
pub use open_ports::{keep_ports_open, open_ports};
pub use ports::PortRules;
pub use redirect::{Fallback, Redirect, Redirects};
pub use reset::{reset_connections_through, reset_connections_to};
pub use services::{Service, ServiceBridge, ServiceRouting, ServiceRules};
pub use sysctl::is_forwarding;
pub use uplink::Uplink;
pub use vxlan::Vxlan;
pub use wireguard::{KernelPeerStatus, KernelWireGuard, kernel_wireguard};

/// The desired network state of the host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostPlan {
    /// The overlay device: TUN, kernel WireGuard or VXLAN. It need not exist yet. Empty for a
    /// backend that sends unencapsulated packets over the ordinary interfaces.
    pub device: String,
    /// Addresses of the device ([`SubnetKey::device_addresses`](smr_mesh::SubnetKey::device_addresses)).
    pub addresses: Vec<IpNet>,
    /// The MTU of the device, in bytes.
    pub mtu: u16,
    /// The largest TCP segment through the device, if its MTU allows more than fits the link.
    pub max_segment: Option<u16>,
    /// Networks that are routed into the device ([`Plan::routes`](smr_mesh::Plan::routes)).
    pub routes: Vec<IpNet>,
    /// The address ranges of the whole overlay.
    pub cidrs: Vec<IpNet>,
    /// Bridges of containers that are part of the overlay. They need not exist yet.
    pub bridges: Vec<Bridge>,
    /// Whether overlay packets are prevented from leaving or entering through other interfaces.
    /// True for backends with a device; false for `host-gw`, which uses the ordinary interfaces.
    pub device_only: bool,
    /// Whether to masquerade traffic from the bridges to external addresses. False if Docker does
    /// so, which is the default for its networks.
    pub masquerade: bool,
    /// The kernel VXLAN device to create, with its peers.
    pub vxlan: Option<Vxlan>,
    /// For a backend without a device: the subnets of the other nodes with those nodes' addresses
    /// ([`smr_mesh::gateways`]). A route is added if the node is on-link; otherwise routing is up
    /// to the administrator.
    pub gateways: Vec<(IpNet, IpAddr)>,
}

/// A container bridge.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bridge {
    /// Name of the interface.
    pub name: String,
    /// The subnets that the containers' addresses come from.
    pub subnets: Vec<IpNet>,
    /// The subnets that the containers may communicate with through the overlay; empty means no
    /// restriction.
    ///
    /// An isolated network lists its subnets on all nodes ([`smr_mesh::subnets_of`]), plus the
    /// nodes' device addresses if the hosts should reach its containers. It is also isolated from
    /// the host's other bridges, except those that carry a default route.
    pub allowed_subnets: Vec<IpNet>,
    /// Whether an isolated network is also cut off from everything outside the overlay, in both
    /// directions.
    pub internal: bool,
}

/// The result of [`HostNet::ensure`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EnsureOutcome {
    /// Descriptions of the changes made; empty if the host already matched the plan.
    pub changes: Vec<String>,
    /// Problems that can only be resolved later or by the administrator.
    pub warnings: Vec<Warning>,
}

/// The manager of one overlay's links, routes and firewall rules on this host.
///
/// There can be only one per network namespace, because routes are marked by a protocol number and
/// not by the tag. Existing objects are found by their marks, so a new instance adopts them after a
/// restart.
#[derive(Debug)]
pub struct HostNet {
    tag: String,
    ip: ip::RouteNetlink,
    repairs: AtomicU64,
    /// The interface index of the device, or 0.
    device: AtomicU32,
    /// The installed rules. The lock also serializes netlink requests: the kernel rejects a second
    /// dump on a socket while one is in progress (`EBUSY`).
    firewall: Mutex<firewall::InstalledFirewall>,
    /// The last seen state of the bridges, for restoring one that is deleted.
    bridges: Mutex<ip::BridgeSnapshots>,
}

impl HostNet {
    /// Opens netlink in the network namespace of the calling thread. Requires a tokio runtime and
    /// `CAP_NET_ADMIN`; a missing capability is only detected on the first change.
    ///
    /// `tag` names the nftables table and marks our objects: 1 to 15 letters, digits, `-` and `_`.
    pub fn new(tag: &str) -> Result<Self, HostError> {
        if tag.is_empty()
            || tag.len() > 15
            || !tag.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return Err(HostError::Tag { tag: tag.to_owned() });
        }
        let firewall = Mutex::new(firewall::InstalledFirewall::default());
        Ok(Self {
            tag: tag.to_owned(),
            ip: ip::RouteNetlink::open()?,
            repairs: AtomicU64::new(0),
            device: AtomicU32::new(0),
            firewall,
            bridges: Mutex::default(),
        })
    }

    /// Assumes, without probing, that the kernel cannot match on interface kinds. For tests.
    #[doc(hidden)]
    #[must_use]
    pub fn without_kinds(mut self) -> Self {
        self.firewall.get_mut().without_kinds();
        self
    }

    /// Applies the plan. Objects that are already correct are not touched.
    ///
    /// The firewall and a blackhole route are installed first, so that no overlay packet leaves
    /// unencrypted while the device is missing. A device or bridge that does not exist yet results
    /// in a warning; [`reconcile`](Self::keep) detects when it appears.
    pub async fn ensure(&self, plan: &HostPlan) -> Result<EnsureOutcome, HostError> {
        let mut outcome = EnsureOutcome::default();
        let mut guard = self.firewall.lock().await;
        guard.ensure(&self.tag, plan, &self.ip, &mut outcome).await?;
        self.ip.ensure_fallback(plan, &mut outcome).await?;
        self.ip.ensure_rules(&plan.cidrs, &mut outcome).await?;
        if let Some(vxlan) = &plan.vxlan {
            self.ip.ensure_vxlan(&self.tag, &plan.device, plan.mtu, vxlan, &mut outcome).await?;
        }
        let links = self.ip.links().await?;
        let device = (!plan.device.is_empty()).then_some(&plan.device);
        let link = device.and_then(|device| links.iter().find(|link| link.name == *device));
        self.device.store(link.map_or(0, |link| link.index), Ordering::Relaxed);
        match (device, link) {
            (None, _) => self.ip.ensure_gateways(&links, plan, &mut outcome).await?,
            (_, Some(link)) => self.ip.ensure_device(link, plan, &mut outcome).await?,
            (Some(device), None) => outcome.warnings.push(Warning::NoDevice(device.clone())),
        }
        for bridge in &plan.bridges {
            match links.iter().find(|link| link.name == bridge.name) {
                Some(link) => {
                    let mut snapshots = self.bridges.lock().await;
                    let mtu = plan.mtu;
                    self.ip
                        .ensure_bridge(&links, link, bridge, mtu, &mut snapshots, &mut outcome)
                        .await?;
                }
                None => outcome.warnings.push(Warning::NoBridge(bridge.name.clone())),
            }
        }
        let interfaces = device.into_iter().chain(plan.bridges.iter().map(|bridge| &bridge.name));
        sysctl::enable_forwarding(interfaces, &mut outcome);
        if plan.cidrs.iter().any(|cidr| cidr.addr().is_ipv6()) {
            sysctl::warn_ipv6(&mut outcome);
        }
        drop(guard);
        if !outcome.changes.is_empty() {
            self.repairs.fetch_add(1, Ordering::Relaxed);
        }
        Ok(outcome)
    }

    /// Returns how many times [`ensure`](Self::ensure) had to change something, including the first
    /// run.
    pub fn repairs(&self) -> u64 {
        self.repairs.load(Ordering::Relaxed)
    }

    /// Returns the drop counters of our rules, for metrics.
    pub fn dropped(&self) -> Result<Vec<DropCounter>, HostError> {
        firewall::drop_counters(&self.tag)
    }

    /// Removes everything that carries our tag, including leftovers of earlier processes: rules,
    /// routes and the links we created. The TUN device is removed with the process that holds it.
    ///
    /// Stop [`reconcile`](Self::keep) first by dropping its sender, or it will recreate everything.
    pub async fn remove(&self) -> Result<(), HostError> {
        let mut guard = self.firewall.lock().await;
        self.ip.remove(&self.tag).await?;
        input::ensure(&self.tag, &[]).await?;
        open_ports(&self.tag, &[]).await?;
        redirect::remove_leftover(&self.tag)?;
        fence::remove(&self.tag)?;
        reset::remove_table(&self.tag)?;
        services::remove_all(&self.tag, &self.ip).await?;
        ports::remove_all(&self.tag, &self.ip).await?;
        guard.remove(&self.tag).await
    }

    /// Removes the link with this name if it carries our tag, such as one left by another backend.
    /// Never removes the TUN device.
    pub async fn remove_device(&self, name: &str) -> Result<(), HostError> {
        let _turn = self.firewall.lock().await;
        self.ip.remove_link(&self.tag, name).await
    }

    /// Returns the source address and outgoing interface that this host uses to reach `target`.
    pub async fn uplink(&self, target: IpAddr) -> Result<Option<Uplink>, HostError> {
        let _turn = self.firewall.lock().await;
        self.ip.uplink(target).await
    }

    /// Returns the interface that has this address, with its MTU.
    pub async fn interface_of(&self, address: IpAddr) -> Result<Option<Uplink>, HostError> {
        let _turn = self.firewall.lock().await;
        self.ip.interface_of(address).await
    }

    /// Recreates a deleted container bridge with this gateway address, and reattaches the ports it
    /// had when last seen. Does nothing if the bridge exists.
    pub async fn restore_bridge(&self, name: &str, gateway: IpNet) -> Result<(), HostError> {
        let _turn = self.firewall.lock().await;
        let known = self.bridges.lock().await;
        if let Some(ports) = self.ip.restore_bridge(name, gateway, &known).await? {
            self.repairs.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                bridge = name,
                containers = ports,
                "bridge `{name}` was deleted and has been recreated"
            );
        }
        Ok(())
    }

    /// Returns the addresses of this host with their interface names.
    pub async fn addresses(&self) -> Result<Vec<(String, IpAddr)>, HostError> {
        let _turn = self.firewall.lock().await;
        self.ip.own_addresses().await
    }

    /// Returns the host's networks and routes for [`smr_mesh::conflicts`], excluding our own
    /// routes.
    pub async fn routes(&self) -> Result<Vec<smr_mesh::HostRoute>, HostError> {
        let _turn = self.firewall.lock().await;
        self.ip.host_routes().await
    }
}
