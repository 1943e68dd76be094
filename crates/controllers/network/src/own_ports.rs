//! Chooses the overlay and DNS ports. A default port moves if a user publishes it. Pure.

use smr_agent::HostPorts;
use smr_config::{Backend, Dns, Overlay};
use smr_model::Protocol;

/// Returns whether the overlay can change its port. WireGuard nodes announce theirs in the lease;
/// VXLAN uses one port on all nodes.
fn overlay_can_move(overlay: &Overlay) -> bool {
    !overlay.is_port_set && matches!(overlay.backend, Backend::Wireguard | Backend::WireguardKernel)
}

pub(crate) fn overlay_port(overlay: &Overlay, published: &HostPorts) -> u16 {
    if overlay_can_move(overlay) {
        first_free(overlay.port, &[Protocol::Udp], published)
    } else {
        overlay.port
    }
}

pub(crate) fn dns_port(dns: &Dns, published: &HostPorts) -> u16 {
    if dns.is_port_set {
        dns.port
    } else {
        first_free(dns.port, &[Protocol::Udp, Protocol::Tcp], published)
    }
}

fn first_free(default: u16, protocols: &[Protocol], published: &HostPorts) -> u16 {
    let is_free =
        |port: &u16| protocols.iter().all(|protocol| !published.contains(&(*port, *protocol)));
    (default..=u16::MAX).find(is_free).unwrap_or(default)
}

#[cfg(test)]
mod tests {
    use smr_config::{Config, Host};

    use super::*;

    #[test]
    fn default_ports_yield_on_conflict_and_configured_ones_stay() {
        let range = (10_000..=10_100).chain([51_820]).map(|port| (port, Protocol::Udp));
        let published: HostPorts =
            range.chain([(10_101, Protocol::Tcp), (51_821, Protocol::Tcp)]).collect();
        let ports = |text: &str, published: &HostPorts| {
            let host = Host { hostname: "n1".to_owned(), home: "/root".into() };
            let config = Config::parse(text, "smr.toml", &host).unwrap();
            (overlay_port(&config.overlay, published), dns_port(&config.dns, published))
        };
        assert_eq!(ports("", &HostPorts::new()), (51_820, 10_053));
        assert_eq!(ports("", &published), (51_821, 10_102));
        assert_eq!(
            ports("[overlay]\nport = 51820\n[dns]\nport = 10053\n", &published),
            (51_820, 10_053)
        );
    }
}
