//! Detects host firewalls that block a port of this process, and names a remedy that lasts.
//!
//! An accept in our own table would not help, because a packet must pass every chain on the hook. A
//! rule that is added with `iptables` or `nft` is gone after a reboot, and saving the live rules would
//! also save Docker's and ours. So such firewalls are opened by the node itself ([`crate::open_ports`]).

use std::path::Path;

use smr_mesh::{HostPort, Transport};

use crate::{
    HostError,
    input_chain::{self, Firewall},
    nft::Family,
};

/// A port that a chain denies, by a rule for it or by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPort {
    /// The port.
    pub port: HostPort,
    /// The chain, like `inet filter input` or `iptables-legacy INPUT`.
    pub chain: String,
    /// What manages the chain.
    pub firewall: Firewall,
    /// Whether the chain admits some addresses or interfaces, whose clients may reach the port.
    pub has_exceptions: bool,
}

/// Returns the chains that probably block these ports for IPv4. Replies to the host's own UDP packets
/// may still pass, so report a UDP port only when no traffic arrives.
pub async fn closed_ports(tag: &str, ports: &[HostPort]) -> Result<Vec<ClosedPort>, HostError> {
    let mut closed = Vec::new();
    for chain in input_chain::read_all(tag).await?.iter().filter(|it| it.family != Family::V6) {
        closed.extend(ports.iter().filter(|port| chain.is_closed(**port)).map(|&port| {
            ClosedPort {
                port,
                chain: chain.label(),
                firewall: chain.firewall,
                has_exceptions: chain.has_exceptions(port),
            }
        }));
    }
    Ok(closed)
}

impl ClosedPort {
    /// Returns the shell command that opens the port for good on a host with systemd, if there is one.
    pub fn command(&self) -> Option<String> {
        let port = self.port;
        match self.firewall {
            Firewall::Ufw => Some(format!("ufw allow {port}")),
            Firewall::Firewalld => {
                Some(format!("firewall-cmd --permanent --add-port={port} && firewall-cmd --reload"))
            }
            Firewall::Rules => Some("sudo smrmgr prepare --open-firewall".to_owned()),
            Firewall::Nixos => None,
        }
    }

    /// Returns what the host's administrator has to do, such as "run `ufw allow 80/tcp`".
    pub fn remedy(&self) -> String {
        self.remedy_for(Path::new("/run/systemd/system").is_dir())
    }

    fn remedy_for(&self, has_systemd: bool) -> String {
        match self.command() {
            Some(_) if self.firewall == Firewall::Rules && !has_systemd => {
                "set `node.open_firewall = true` and restart the node".to_owned()
            }
            Some(command) => format!("run `{command}`"),
            None => {
                let protocol = if self.port.transport == Transport::Tcp { "TCP" } else { "UDP" };
                format!("add {} to `networking.firewall.allowed{protocol}Ports`", self.port.number)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input_chain::tests::{HTTP, chain};

    #[test]
    fn the_remedy_fits_the_firewall() {
        let remedy = |listing: &str, has_systemd| {
            let firewall = chain(listing).firewall;
            let closed =
                ClosedPort { port: HTTP, chain: String::new(), firewall, has_exceptions: false };
            closed.remedy_for(has_systemd)
        };

        assert_eq!(remedy("-P INPUT DROP; -N ufw-user-input", true), "run `ufw allow 80/tcp`");
        assert_eq!(
            remedy("-P INPUT DROP; -N nixos-fw", true),
            "add 80 to `networking.firewall.allowedTCPPorts`"
        );
        // A disabled ufw leaves some of its chains.
        let rules = "-P INPUT DROP; -N ufw-before-input";
        assert_eq!(remedy(rules, true), "run `sudo smrmgr prepare --open-firewall`");
        assert_eq!(remedy(rules, false), "set `node.open_firewall = true` and restart the node");
    }
}
