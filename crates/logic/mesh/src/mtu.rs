//! The overlay's MTU.

/// The minimum MTU, which IPv6 requires of every link.
pub const MINIMUM_MTU: u16 = 1280;

/// Returns the largest overlay packet, in bytes, that fits a link with `link_mtu`.
///
/// WireGuard adds 32 bytes, UDP 8, and IPv4 20 or IPv6 40. The IPv6 overhead is always reserved,
/// because an endpoint can roam between the two. VXLAN adds 50 bytes, or 70 over IPv6. The result
/// is at least [`MINIMUM_MTU`], except that a backend without encapsulation uses the link's MTU
/// unchanged.
pub fn mtu(link_mtu: u32, backend: &str) -> u16 {
    let link = u16::try_from(link_mtu).unwrap_or(u16::MAX);
    match backend {
        "wireguard" | "wireguard-kernel" => link.saturating_sub(80).max(MINIMUM_MTU),
        "vxlan" => link.saturating_sub(70).max(MINIMUM_MTU),
        _ => link,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
