//! Access control by source address, so that the server is not an open resolver.

use std::net::IpAddr;

use ipnet::IpNet;

/// The networks whose clients are served.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    networks: Vec<IpNet>,
}

impl Access {
    /// Allows loopback and these networks.
    pub(crate) fn new(networks: &[IpNet]) -> Self {
        Self { networks: networks.to_vec() }
    }

    /// Returns whether the address may belong to a container. Single-address entries belong to the
    /// host.
    pub(crate) fn may_be_container(&self, source: IpAddr) -> bool {
        let source = source.to_canonical();
        let mut matching =
            self.networks.iter().filter(|network| network.contains(&source)).peekable();
        matching.peek().is_some()
            && matching.all(|network| network.prefix_len() < network.max_prefix_len())
    }

    pub(crate) fn admits(&self, source: IpAddr) -> bool {
        let source = source.to_canonical();
        source.is_loopback() || self.networks.iter().any(|network| network.contains(&source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_clients_are_not_admitted() {
        let access = Access::new(&["10.10.0.0/16".parse().unwrap()]);
        let admits = |text: &str| access.admits(text.parse().unwrap());
        assert!(admits("127.0.0.1") && admits("::1") && admits("10.10.3.4"));
        assert!(admits("::ffff:10.10.3.4"));
        assert!(!admits("10.11.0.1") && !admits("fd00::1"));
    }

    #[test]
    fn the_host_is_not_treated_as_a_container() {
        let access = Access::new(&["10.10.0.0/16", "10.10.0.1/32"].map(|it| it.parse().unwrap()));
        let may_be = |text: &str| access.may_be_container(text.parse().unwrap());
        assert!(may_be("10.10.3.4") && may_be("::ffff:10.10.3.4"));
        assert!(!may_be("10.10.0.1") && !may_be("127.0.0.1") && !may_be("10.11.0.1"));
    }
}
