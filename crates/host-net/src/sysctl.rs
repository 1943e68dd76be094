//! Network sysctls. Per-interface settings disappear with their interface, so they need no cleanup.

use std::fs;

use crate::{EnsureOutcome, firewall::Warning};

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
        match fs::write(&path, "1") {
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
        let _ = fs::write(path, "0");
    }
}
