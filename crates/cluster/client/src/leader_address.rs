//! Checks that a host can reach the leader before it joins.
//!
//! Behind 1:1 NAT, a node's control API answers at its public address while the node advertises its
//! private one. A host in another network would then be admitted, and never become ready.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use smr_wire::JoinRequirements;
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a new node must reach the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LeaderAddress {
    name: String,
    peer: String,
    /// Another address at which the leader's control API has answered.
    alternative: Option<IpAddr>,
}

/// The leader's peer address accepts no connection from this host.
#[derive(Debug, thiserror::Error)]
#[error("this host cannot reach the leader `{name}` at `{peer}` ({cause}), so it has not joined")]
pub struct LeaderUnreachable {
    name: String,
    peer: String,
    cause: io::ErrorKind,
    /// What the user can do.
    pub hint: String,
}

/// Splits `host:port` or `[host]:port`.
fn split(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    (host.trim_matches(['[', ']']), port)
}

/// Returns the cause and the remedy if this host has no route at all to an address, as a server with only
/// IPv6 has none to IPv4. `address` is `host:port`, or a URL of that.
pub fn missing_route_hint(address: &str) -> Option<String> {
    let ip: IpAddr = split(address.trim_start_matches("https://")).0.parse().ok()?;
    let (any, version, other) = match ip {
        IpAddr::V4(_) => (IpAddr::from(Ipv4Addr::UNSPECIFIED), "IPv4", "IPv6"),
        IpAddr::V6(_) => (IpAddr::from(Ipv6Addr::UNSPECIFIED), "IPv6", "IPv4"),
    };

    // This only looks up the route, and sends nothing.
    let error = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((ip, 1))).err()?;
    matches!(error.kind(), io::ErrorKind::NetworkUnreachable | io::ErrorKind::AddrNotAvailable).then(|| {
        format!(
            "this host has no {version} route to {ip}; check that address and the host's network. If the host has \
             only {other}, give it an {version} address, or give every node an {other} address with `smrctl \
             machine add NAME --address ADDRESS`"
        )
    })
}

impl LeaderAddress {
    /// Returns the address in the response of the control API at `url`.
    pub fn new(requirements: &JoinRequirements, url: &str) -> Self {
        let (host, _) = split(url.trim_start_matches("https://"));
        let is_other = requirements.is_leader && host != split(&requirements.peer).0;
        let alternative = host.parse().ok().filter(|ip: &IpAddr| is_other && !ip.is_loopback());
        Self { name: requirements.leader.clone(), peer: requirements.peer.clone(), alternative }
    }

    /// Connects to the address. A loopback address passes, because the cluster has a more specific
    /// error for it.
    pub async fn probe(&self) -> Result<(), LeaderUnreachable> {
        let (host, _) = split(&self.peer);
        if matches!(host, "" | "localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        {
            return Ok(());
        }
        let cause =
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.peer)).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => error.kind(),
                Err(_) => io::ErrorKind::TimedOut,
            };
        let Self { name, peer, .. } = self.clone();
        let hint = missing_route_hint(&peer).unwrap_or_else(|| self.hint());
        Err(LeaderUnreachable { name, peer, cause, hint })
    }

    fn hint(&self) -> String {
        let (name, (host, port)) = (&self.name, split(&self.peer));
        let address = self.alternative.map_or_else(|| "ADDRESS".to_owned(), |ip| ip.to_string());
        format!(
            "open TCP port {port} of `{name}`; if {host} is private to another network, run `smrctl machine add \
             {name} --address {address}`, or put that address first in its `node.ips` and restart it"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_proposes_only_an_address_that_leads_to_the_leader() {
        for (is_leader, url, expected) in [
            (true, "https://192.0.2.1:1443", "192.0.2.1"),
            (true, "https://[2001:db8::1]:1443", "2001:db8::1"),
            (true, "https://10.0.0.5:1443", "ADDRESS"),
            (true, "https://127.0.0.1:1443", "ADDRESS"),
            (false, "https://192.0.2.2:1443", "ADDRESS"),
        ] {
            let (leader, peer) = ("a".to_owned(), "10.0.0.5:9212".to_owned());
            let requirements = JoinRequirements { leader, peer, is_leader, ..Default::default() };
            let hint = LeaderAddress::new(&requirements, url).hint();
            assert!(hint.contains(&format!("add a --address {expected}`")), "{hint}");
        }
    }
}
