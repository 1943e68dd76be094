//! The resolver's sockets. Containers query port 53 on their bridge, and the firewall redirects
//! that to another port. This keeps port 53 free for programs that bind it on all addresses, such
//! as Pi-hole.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
};

use smr_dns::{ListenError, Server};
use smr_host_net::{Fallback, Protocol, Redirect, Redirects};

/// The port that containers send queries to.
const DNS_PORT: u16 = 53;

/// Addresses of the resolver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DnsAddresses {
    /// The addresses that containers send queries to.
    pub(crate) advertised: BTreeSet<SocketAddr>,
    /// The addresses that the resolver listens on.
    pub(crate) sockets: BTreeSet<SocketAddr>,
}

/// The manager of the resolver's sockets and port 53 redirects.
pub(crate) struct DnsListener {
    redirects: Redirects,
    /// The listen port.
    port: u16,
    /// The addresses on which port 53 is bound directly, because it is not redirected.
    direct: BTreeSet<Ipv4Addr>,
    /// The addresses of removed networks, each with the one that answers for it.
    former: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

impl DnsListener {
    /// Creates the listener. `interface` is the overlay interface, whose name tags all our objects
    /// on the host.
    pub(crate) fn new(interface: &str) -> Self {
        let redirects = Redirects::new(interface);
        Self { redirects, port: DNS_PORT, direct: BTreeSet::new(), former: BTreeMap::new() }
    }

    /// Removes the rules that an earlier process left, on a node that no longer serves DNS.
    pub(crate) fn remove_leftovers(mut self) {
        self.redirect(&BTreeSet::new());
    }

    /// Sets the host's resolvers, which answer while the node stays away, and the containers that
    /// have their own.
    pub(crate) fn set_fallback(&mut self, servers: &[IpAddr], with_own_dns: &HashSet<IpAddr>) {
        let v4 = |address: &IpAddr| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        };
        let excluded = with_own_dns.iter().filter_map(v4).collect();
        let server = servers.iter().find_map(v4);
        self.redirects.set_fallback(server.map(|server| Fallback { server, excluded }));
    }

    /// Lets the resolver on the default bridge answer for the addresses of removed networks.
    pub(crate) fn set_former(
        &mut self,
        former: BTreeSet<Ipv4Addr>,
        default_bridge: Option<Ipv4Addr>,
    ) {
        self.former = former.into_iter().filter_map(|it| Some((it, default_bridge?))).collect();
    }

    /// Serves DNS on exactly these bridge addresses. Returns the resulting addresses, and errors
    /// for those that failed.
    pub(crate) fn listen(
        &mut self,
        server: &Server,
        bridges: &BTreeSet<Ipv4Addr>,
        port: u16,
    ) -> (DnsAddresses, Vec<ListenError>) {
        self.port = port;
        self.direct.retain(|it| bridges.contains(it));
        let mut errors = server.listen(&self.sockets(bridges));
        let redirected = self.redirect(&redirectable(bridges, self.port, &server.listening()));
        let direct = bridges.difference(&redirected).copied().collect();
        if self.direct != direct {
            self.direct = direct;
            errors = server.listen(&self.sockets(bridges));
        }
        let sockets = server.listening();
        let is_open = |it: &SocketAddr| sockets.contains(it);
        let bound_directly = self.direct.iter().map(with_port(DNS_PORT)).filter(is_open);
        let advertised: BTreeSet<SocketAddr> =
            redirected.iter().map(with_port(DNS_PORT)).chain(bound_directly).collect();
        server.set_aliases(advertised.clone());
        errors.retain(|it| !advertised.iter().any(|at| at.ip() == it.address().ip()));
        (DnsAddresses { advertised, sockets }, errors)
    }

    fn sockets(&self, bridges: &BTreeSet<Ipv4Addr>) -> BTreeSet<SocketAddr> {
        let own = bridges.iter().map(with_port(self.port));
        own.chain(self.direct.iter().map(with_port(DNS_PORT))).collect()
    }

    /// Redirects port 53 on these addresses to the listen port. Returns the addresses for which
    /// that succeeded.
    fn redirect(&mut self, to: &BTreeSet<Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
        let mut servers = self.former.clone();
        servers.retain(|_, server| to.contains(server));
        servers.extend(to.iter().map(|it| (*it, *it)));

        let udp_and_tcp = |(to, server)| {
            let target = SocketAddrV4::new(server, self.port);
            [Protocol::Udp, Protocol::Tcp].map(|protocol| Redirect {
                to,
                protocol,
                port: DNS_PORT,
                target,
            })
        };
        match self.redirects.ensure(&servers.into_iter().flat_map(udp_and_tcp).collect()) {
            Ok(()) => to.clone(),
            // The caller falls back to binding port 53 directly.
            Err(error) => {
                tracing::debug!(%error, "port {DNS_PORT} cannot be redirected");
                BTreeSet::new()
            }
        }
    }
}

fn with_port(port: u16) -> impl Fn(&Ipv4Addr) -> SocketAddr {
    move |address| SocketAddr::from((*address, port))
}

/// Returns the addresses on which a port other than 53 is open as a redirect target.
fn redirectable(
    bridges: &BTreeSet<Ipv4Addr>,
    port: u16,
    open: &BTreeSet<SocketAddr>,
) -> BTreeSet<Ipv4Addr> {
    let is_open = |it: &&Ipv4Addr| port != DNS_PORT && open.contains(&with_port(port)(it));
    bridges.iter().filter(is_open).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_is_redirected_only_to_a_listening_port() {
        let bridges = [Ipv4Addr::new(172, 17, 0, 1), Ipv4Addr::new(172, 18, 0, 1)];
        let open = with_port(10_053)(&bridges[0]);
        let found = |port| redirectable(&bridges.into(), port, &[open].into());
        assert_eq!(found(10_053), [bridges[0]].into());
        assert!(found(DNS_PORT).is_empty() && found(10_054).is_empty());
    }
}
