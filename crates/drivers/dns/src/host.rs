//! The host's resolver configuration.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

/// Servers and search domains of a `resolv.conf`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostResolver {
    /// Servers in order, port 53.
    pub upstreams: Vec<SocketAddr>,
    /// The search domains in order. If there are several lines, the last one wins.
    pub search: Vec<String>,
}

impl HostResolver {
    /// Parses the text of a `resolv.conf`, ignoring unknown lines.
    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        let mut seen = BTreeSet::new();
        for line in text.lines().map(|line| line.split(['#', ';']).next().unwrap_or_default()) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    // Addresses with a scope (`fe80::1%eth0`) refer to a host interface and are
                    // skipped.
                    let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
                    if let Some(address) = address.filter(|address| seen.insert(*address)) {
                        found.upstreams.push(SocketAddr::new(address, 53));
                    }
                }
                Some("search" | "domain") => {
                    let names = words.filter(|word| *word != ".");
                    found.search =
                        names.map(|word| word.trim_end_matches('.').to_owned()).collect();
                }
                _ => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_search_domains_are_found() {
        let text = "# x\nnameserver 10.0.0.2\nnameserver ::1 # y\nnameserver 10.0.0.2\n\
                    search a.example. b.example\noptions ndots:5\nnameserver fe80::1%eth0\n";
        let found = HostResolver::parse(text);
        assert_eq!(found.upstreams, ["10.0.0.2:53".parse().unwrap(), "[::1]:53".parse().unwrap()]);
        assert_eq!(found.search, ["a.example", "b.example"]);
        assert_eq!(HostResolver::parse(""), HostResolver::default());
    }
}
