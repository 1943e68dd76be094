//! Errors from configuring the host.

use std::io;

use thiserror::Error;

/// An error configuring the host's network.
#[derive(Debug, Error)]
pub enum HostError {
    /// The tag is not a valid table name.
    #[error("invalid tag `{tag}`: expected 1 to 15 letters, digits, `-` or `_`")]
    Tag {
        /// The tag.
        tag: String,
    },
    /// A netlink socket could not be opened.
    #[error("cannot open a netlink socket of family `{family}`")]
    Open {
        /// The netlink family.
        family: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel rejected a change to a link, address or route.
    #[error("cannot {action}: the kernel rejected the request")]
    Route {
        /// The attempted operation.
        action: String,
        /// The OS error.
        source: io::Error,
    },
    /// The process lacks permission to change the network.
    #[error("cannot {action}: smr needs the capability CAP_NET_ADMIN; run it as root")]
    NotPermitted {
        /// The attempted operation.
        action: String,
    },
    /// The kernel has no nf_tables.
    #[error(
        "the overlay firewall requires nf_tables, which this kernel lacks: load the module `nf_tables`, or set \
         `overlay.enabled = false`"
    )]
    NoNfTables {
        /// The OS error.
        source: io::Error,
    },
    /// The kernel rejected a firewall rule.
    #[error("cannot {action}: nf_tables rejected the request")]
    Firewall {
        /// The attempted operation.
        action: String,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel's response does not follow the protocol.
    #[error(
        "cannot parse the kernel's response to `{request}`: please report this with the kernel version"
    )]
    InvalidResponse {
        /// The request.
        request: &'static str,
    },
    /// The host uses legacy iptables, and the `iptables-legacy` binary is missing.
    #[error(
        "this host uses legacy iptables, but {}",
        smr_host::Host::get().problem().as_deref().unwrap_or(
            "the `iptables-legacy` binary is not installed: install it, or switch Docker to nftables with \
             `update-alternatives --set iptables /usr/sbin/iptables-nft`"
        )
    )]
    NoLegacyProgram,
    /// A legacy iptables command failed.
    #[error("`{command}` failed: {output}")]
    Legacy {
        /// The command line.
        command: String,
        /// The command's standard error.
        output: String,
    },
    /// The kernel has no WireGuard.
    #[error(
        "this kernel does not support WireGuard: set `overlay.backend = \"wireguard\"`, which needs no kernel module, \
         or load the module `wireguard`"
    )]
    NoKernelWireGuard,
    /// The kernel rejected a WireGuard configuration.
    #[error("cannot {action}: the WireGuard kernel module rejected the request")]
    WireGuard {
        /// The attempted operation.
        action: String,
        /// The OS error.
        source: io::Error,
    },
    /// Another VXLAN device has the same identifier and port.
    #[error(
        "another VXLAN interface on this host uses VNI {vni} and UDP port {port}: remove it, or set `overlay.port` on \
         all nodes"
    )]
    VxlanInUse {
        /// The identifier.
        vni: u32,
        /// The port.
        port: u16,
    },
    /// A link of this name exists and is not ours.
    #[error(
        "interface `{name}` already exists and was not created by smr: remove it, or set `overlay.interface` to \
         another name"
    )]
    ForeignLink {
        /// The interface name.
        name: String,
    },
}
