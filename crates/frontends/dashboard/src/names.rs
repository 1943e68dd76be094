//! The host names at which a node accepts dashboard requests.

use std::net::IpAddr;

/// A set of IP addresses and DNS names, which may start with `*.`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names(Vec<String>);

impl Names {
    /// Creates a case-insensitive set of names.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().map(|name| name.to_ascii_lowercase()).collect())
    }

    /// Returns the first name that is not a wildcard, for use in a URL.
    pub fn first(&self) -> Option<&str> {
        self.0.iter().map(String::as_str).find(|name| !name.starts_with("*."))
    }

    /// Returns whether a host without a port matches one of the names.
    fn matches_name(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        // As in certificates, a wildcard matches exactly one label.
        let parent = host.split_once('.').filter(|(first, _)| *first != "*").map(|(_, rest)| rest);
        self.0.iter().any(|name| match name.strip_prefix("*.") {
            Some(name) => parent == Some(name),
            None => *name == host,
        })
    }

    /// Returns whether a `Host` header names this node. The port is ignored, because it may belong
    /// to a proxy. `at`, the address that the client connected to, is always accepted: DNS
    /// rebinding needs a name.
    pub(crate) fn accepts_host(&self, header: &str, at: IpAddr) -> bool {
        let Some(host) = without_port(header) else { return false };
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        match bracketed.unwrap_or(host).parse::<IpAddr>() {
            Ok(ip) if bracketed.is_some() == ip.is_ipv6() => {
                ip == at.to_canonical() || self.0.iter().any(|name| name.parse() == Ok(ip))
            }
            Ok(_) => false,
            Err(_) => bracketed.is_none() && self.matches_name(host),
        }
    }
}

/// Strips the port from a `Host` header. Returns `None` if the port is invalid.
pub(crate) fn without_port(header: &str) -> Option<&str> {
    match header.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => {
            port.parse::<u16>().is_ok_and(|port| port > 0).then_some(host)
        }
        _ => Some(header),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_accepts_only_its_own_names_and_addresses() {
        let names = ["Node-1.example.com", "*.wall.example", "192.0.2.1", "2001:db8::1"];
        let names = Names::new(names.map(str::to_owned));
        let at = "10.0.0.5".parse().unwrap();
        for host in [
            "node-1.example.com",
            "NODE-1.example.com:8443",
            "hall.wall.example:1",
            "192.0.2.1:8443",
            "[2001:DB8::1]:8443",
            "10.0.0.5:8443",
        ] {
            assert!(names.accepts_host(host, at), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "evil.example:8443",
            "node-1.example.com.evil.example",
            "wall.example",
            "a.b.wall.example",
            "*.wall.example",
            "10.0.0.6",
            "2001:db8::1",
            "[192.0.2.1]:8443",
            "[node-1.example.com]",
            "node-1.example.com:0",
            "node-1.example.com:x",
            "kim@node-1.example.com",
        ] {
            assert!(!names.accepts_host(host, at), "{host}");
        }
        assert_eq!(Names::new(["*.a.b".to_owned(), "c.d".to_owned()]).first(), Some("c.d"));
    }
}
