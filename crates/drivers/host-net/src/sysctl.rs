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
        match fs::write(&path, "1") {
            Ok(()) => outcome.changes.push(format!("`src_valid_mark` enabled on `{interface}`")),
            // Only strict reverse path filtering needs it.
            Err(error) => tracing::debug!(%error, interface, "cannot enable `src_valid_mark`"),
        }
    }
}
