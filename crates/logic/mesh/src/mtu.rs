//! The overlay's MTU.

/// The minimum MTU, which IPv6 requires of every link.
pub const MINIMUM_MTU: u16 = 1280;

/// Returns the MTU to assume for the paths to other nodes, given that of the interface.
///
/// Cloud servers have interfaces with jumbo frames, but their gateways carry only Ethernet's 1500
/// bytes, and may drop the rest. No node knows from where the next one will join.
pub fn assumed_path_mtu(interface_mtu: Option<u32>) -> u32 {
    const ETHERNET: u32 = 1500;
    interface_mtu.map_or(ETHERNET, |mtu| mtu.min(ETHERNET))
}

/// Returns the largest overlay packet, in bytes, that fits a link with `link_mtu`.
///
/// WireGuard adds 32 bytes, UDP 8, and IPv4 20 or IPv6 40. The IPv6 overhead is always reserved,
/// because an endpoint can roam between the two. VXLAN adds 50 bytes, or 70 over IPv6. The result
/// is at least [`MINIMUM_MTU`], except that a backend without encapsulation uses the link's MTU
/// unchanged.
pub fn mtu(link_mtu: u32, backend: &str) -> u16 {
    let link = u16::try_from(link_mtu).unwrap_or(u16::MAX);
    overhead(backend).map_or(link, |bytes| link.saturating_sub(bytes).max(MINIMUM_MTU))
}

/// Returns the largest TCP segment that crosses the link in one piece, if that is less than [`mtu`] allows.
///
/// Larger packets become IP fragments, which many firewalls drop.
pub fn max_segment(link_mtu: u32, backend: &str) -> Option<u16> {
    /// IPv6 and TCP.
    const HEADERS: u16 = 60;
    /// What every IPv4 host must accept.
    const LEAST_SEGMENT: u16 = 536;

    let fitting = u16::try_from(link_mtu).ok()?.saturating_sub(overhead(backend)?);
    (fitting < MINIMUM_MTU).then(|| fitting.saturating_sub(HEADERS).max(LEAST_SEGMENT))
}

/// Returns the largest overlay packet that crosses the link in one piece, which may be less than [`mtu`].
pub fn max_packet(link_mtu: u32, backend: &str) -> u16 {
    let link = u16::try_from(link_mtu).unwrap_or(u16::MAX);
    link.saturating_sub(overhead(backend).unwrap_or_default())
}

fn overhead(backend: &str) -> Option<u16> {
    match backend {
        "wireguard" | "wireguard-kernel" => Some(80),
        "vxlan" => Some(70),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_limited_only_where_the_minimum_exceeds_the_link() {
        let limits = [1280, 1359, 1360, 65536].map(|link| max_segment(link, "wireguard"));
        assert_eq!(limits, [Some(1140), Some(1219), None, None]);
        assert_eq!(max_segment(1280, "none"), None);
    }

    #[test]
    fn overhead_is_taken_off() {
        assert_eq!(
            (mtu(1500, "wireguard"), mtu(1500, "vxlan"), mtu(1500, "none")),
            (1420, 1430, 1500)
        );
        assert_eq!(
            (mtu(9000, "wireguard-kernel"), mtu(1300, "wireguard"), mtu(65536, "wireguard")),
            (8920, 1280, 65455)
        );
    }
}
