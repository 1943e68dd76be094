//! Detects host networks that conflict with the overlay's range and describes them for the
//! administrator.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use crate::subnet::overlap;

/// A network that is already configured on the host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostRoute {
    /// The network.
    pub network: IpNet,
    /// The interface that leads to the network, if any.
    pub interface: Option<String>,
    /// The gateway, if the network is not on-link.
    pub gateway: Option<IpAddr>,
    /// Whether the network comes from an address or a route.
    pub origin: Origin,
}

/// The source of a host network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// An interface has an address in it.
    Address,
    /// A route leads to it.
    Route,
}

/// The severity of a conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The overlay shadows part of a larger routed network, so machines with those addresses become
    /// unreachable. Often there are none.
    Shadows,
    /// The host itself uses overlay addresses, which would break both networks. Nothing is created.
    Blocks,
}

/// A conflict between the overlay's range and a host network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The overlay's range.
    pub cidr: IpNet,
    /// The conflicting host network.
    pub route: HostRoute,
    /// Whether the conflict blocks the overlay.
    pub severity: Severity,
}

/// Returns the conflicts between the overlay's range and the host's networks, most severe first.
///
/// `own_interfaces` are the interfaces that smr created, which never conflict. Default routes and loopback,
/// link-local and multicast networks are ignored.
pub fn conflicts(cidr: IpNet, routes: &[HostRoute], own_interfaces: &[&str]) -> Vec<Conflict> {
    let foreign = routes.iter().filter(|route| {
        let own = route
            .interface
            .as_deref()
            .is_some_and(|name| own_interfaces.contains(&name) || name == "lo");
        !own && route.network.prefix_len() > 0 && !is_special(route.network.network())
    });
    let mut found: Vec<Conflict> = foreign
        .filter(|route| overlap(route.network, cidr))
        .map(|route| {
            let is_blocking = cidr.contains(&route.network) || route.origin == Origin::Address;
            let severity = if is_blocking { Severity::Blocks } else { Severity::Shadows };
            Conflict { cidr, route: route.clone(), severity }
        })
        .collect();
    found.sort_by(|conflict, next| {
        next.severity.cmp(&conflict.severity).then_with(|| conflict.route.cmp(&next.route))
    });
    // An interface address implies a route: report only the address.
    let addresses: Vec<HostRoute> = found
        .iter()
        .map(|conflict| conflict.route.clone())
        .filter(|other| other.origin == Origin::Address)
        .collect();
    found.retain(|conflict| {
        conflict.route.origin == Origin::Address
            || !addresses.iter().any(|other| {
                other.interface == conflict.route.interface
                    && other.network == conflict.route.network
            })
    });
    found
}

fn is_special(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => {
            ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast()
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast(),
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cidr, route, severity } = self;
        match route.origin {
            Origin::Address => write!(
                f,
                "interface {} has an address in `{}`",
                interface_label(route),
                route.network
            )?,
            Origin::Route => {
                write!(f, "there is a route to `{}` ", route.network)?;
                match (route.gateway, &route.interface) {
                    (Some(gateway), Some(interface)) => {
                        write!(f, "via `{gateway}` on interface `{interface}`")?
                    }
                    (Some(gateway), None) => write!(f, "via `{gateway}`")?,
                    (None, _) => write!(f, "on interface {}", interface_label(route))?,
                }
            }
        }
        match severity {
            Severity::Blocks => write!(
                f,
                ", which overlaps the overlay range `{cidr}`: set `overlay.cidr` to a range that no host uses, or \
                 remove that {}",
                if route.origin == Origin::Address { "address" } else { "route" }
            ),
            Severity::Shadows => write!(
                f,
                ": its addresses in `{cidr}` now belong to the overlay and are no longer reachable from this host"
            ),
        }
    }
}

fn interface_label(route: &HostRoute) -> String {
    route.interface.as_deref().map_or_else(|| "(unknown)".to_owned(), |name| format!("`{name}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(network: &str, interface: &str, origin: Origin) -> HostRoute {
        HostRoute {
            network: network.parse().unwrap(),
            interface: Some(interface.to_owned()),
            gateway: None,
            origin,
        }
    }

    fn texts(routes: &[HostRoute]) -> Vec<String> {
        conflicts("10.10.0.0/16".parse().unwrap(), routes, &["smr0"])
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn a_usual_host_has_no_conflicts() {
        let routes = [
            host("0.0.0.0/0", "eth0", Origin::Route),
            host("192.168.1.0/24", "eth0", Origin::Address),
            host("172.17.0.0/16", "docker0", Origin::Address),
            host("127.0.0.0/8", "lo", Origin::Address),
            host("10.10.0.0/16", "smr0", Origin::Route),
            host("10.10.3.0/24", "smr0", Origin::Address),
            host("fe80::/64", "eth0", Origin::Address),
        ];
        assert_eq!(texts(&routes), Vec::<String>::new());
    }

    #[test]
    fn an_address_inside_is_named_once_and_first() {
        let vpn = HostRoute {
            gateway: Some("10.8.0.1".parse().unwrap()),
            ..host("10.0.0.0/8", "tun7", Origin::Route)
        };
        let routes = [
            vpn,
            host("10.10.4.0/24", "br-lan", Origin::Route),
            host("10.10.4.0/24", "br-lan", Origin::Address),
        ];
        assert_eq!(
            texts(&routes),
            [
                "interface `br-lan` has an address in `10.10.4.0/24`, which overlaps the overlay \
                 range `10.10.0.0/16`: set `overlay.cidr` to a range that no host uses, or remove \
                 that address",
                "there is a route to `10.0.0.0/8` via `10.8.0.1` on interface `tun7`: its \
                 addresses in `10.10.0.0/16` now belong to the overlay and are no longer \
                 reachable from this host",
            ]
        );
    }

    #[test]
    fn a_host_whose_own_network_is_larger_cannot_have_the_overlay_in_it() {
        let found = conflicts(
            "10.10.0.0/16".parse().unwrap(),
            &[host("10.0.0.0/8", "eth0", Origin::Address)],
            &[],
        );
        assert_eq!(found[0].severity, Severity::Blocks);
    }
}
