//! Network sysctls. Per-interface settings disappear with their interface, so they need no cleanup.

use std::{fs, io};

use rustix::net::{AddressFamily, SocketType};
use smr_host::Host;

use crate::{EnsureOutcome, firewall::Warning};

/// Returns whether IPv4 forwarding is on for the whole host, as Docker sets it when it starts.
pub fn is_forwarding() -> bool {
    !fs::read_to_string("/proc/sys/net/ipv4/ip_forward").is_ok_and(|value| value.trim() == "0")
}

/// Enables IPv4 forwarding on these interfaces only.
pub(crate) fn enable_forwarding<'a>(
    interfaces: impl Iterator<Item = &'a String>,
    outcome: &mut EnsureOutcome,
) {
    for interface in interfaces {
        let path = format!("/proc/sys/net/ipv4/conf/{interface}/forwarding");
        let Ok(value) = fs::read_to_string(&path) else { continue };
        if value.trim() == "1" {
            continue;
        }
        match Host::get().write(&path, "1") {
            Ok(()) => outcome.changes.push(format!("forwarding enabled on `{interface}`")),
            Err(_) => outcome.warnings.push(Warning::NotForwarding(interface.clone())),
        }
    }
}

/// Warns if forwarding is disabled on an ordinary interface. That setting belongs to the
/// administrator, or to Docker, which sets it globally.
pub(crate) fn warn_forwarding(interface: &str, outcome: &mut EnsureOutcome) {
    let path = format!("/proc/sys/net/ipv4/conf/{interface}/forwarding");
    if fs::read_to_string(path).is_ok_and(|value| value.trim() == "0") {
        outcome.warnings.push(Warning::NotForwarding(interface.to_owned()));
    }
}

/// Warns if IPv6 forwarding is disabled. The setting is global and belongs to the administrator.
pub(crate) fn warn_ipv6(outcome: &mut EnsureOutcome) {
    if fs::read_to_string("/proc/sys/net/ipv6/conf/all/forwarding")
        .is_ok_and(|value| value.trim() == "0")
    {
        outcome.warnings.push(Warning::NotForwardingIpv6);
    }
}

/// Returns whether traffic within every bridge passes through the firewall, or `None` if
/// `br_netfilter` is not loaded.
pub(crate) fn filters_bridges() -> Option<bool> {
    let text = fs::read_to_string("/proc/sys/net/bridge/bridge-nf-call-iptables").ok()?;
    Some(text.trim() == "1")
}

/// Disables global bridge filtering, so that only bridges that enable it themselves are filtered.
pub(crate) fn disable_bridge_filtering() {
    for protocol in ["ip", "ip6", "arp"] {
        let path = format!("/proc/sys/net/bridge/bridge-nf-call-{protocol}tables");
        // The file does not exist if the module is not loaded.
        let _ = Host::get().write(path, "0");
    }
}

/// Returns whether IPv6 packets can be forwarded through the overlay device, which need not exist
/// yet.
pub(crate) fn forwards_ipv6(device: &str) -> bool {
    let read = |interface: &str, name: &str| {
        fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{interface}/{name}")).ok()
    };
    let disabled = read(device, "disable_ipv6").or_else(|| read("default", "disable_ipv6"));
    read("all", "forwarding").is_some_and(|value| value.trim() != "0")
        && disabled.is_some_and(|value| value.trim() == "0")
}

/// Makes the reverse path filter of an interface respect packet marks, if the interface exists.
pub(crate) fn validate_sources_by_mark(interface: &str, outcome: &mut EnsureOutcome) {
    let path = format!("/proc/sys/net/ipv4/conf/{interface}/src_valid_mark");
    if fs::read_to_string(&path).is_ok_and(|value| value.trim() == "0") {
        match enable_src_valid_mark(interface) {
            Ok(()) => outcome.changes.push(format!("`src_valid_mark` enabled on `{interface}`")),
            // Only strict reverse path filtering needs it.
            Err(error) => tracing::warn!(%error, interface, "cannot enable `src_valid_mark`"),
        }
    }
}

/// Uses netlink, which a confined container may, because published ports hang without this setting.
fn enable_src_valid_mark(interface: &str) -> io::Result<()> {
    const RTM_SETLINK: u16 = 19;
    const REQUEST_AND_ACK: u16 = 5;
    const IFLA_IFNAME: u16 = 3;
    /// From the inside: `IPV4_DEVCONF_SRC_VMARK`, `IFLA_INET_CONF`, `AF_INET`, `IFLA_AF_SPEC`.
    const NESTING: [u16; 4] = [24, 1, 2, 26];
    let attribute = |value: Vec<u8>, kind: u16| {
        let mut bytes =
            [&(value.len() as u16 + 4).to_ne_bytes(), &kind.to_ne_bytes(), &*value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    };
    let mut request =
        [[0; 2], [0; 2], RTM_SETLINK.to_ne_bytes(), REQUEST_AND_ACK.to_ne_bytes()].concat();
    // The rest of the header, and an `ifinfomsg` without an index.
    request.resize(32, 0);
    request.extend(attribute(format!("{interface}\0").into_bytes(), IFLA_IFNAME));
    request.extend(NESTING.into_iter().fold(1_u32.to_ne_bytes().to_vec(), attribute));
    let length = request.len() as u32;
    request[..4].copy_from_slice(&length.to_ne_bytes());
    let socket = rustix::net::socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    rustix::io::write(&socket, &request)?;
    let mut answer = [0; 20];
    rustix::io::read(&socket, &mut answer)?;
    match i32::from_ne_bytes([answer[16], answer[17], answer[18], answer[19]]) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}
