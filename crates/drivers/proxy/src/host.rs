//! Host names: their canonical form, and lookup with wildcards.

use std::{borrow::Cow, collections::HashMap, net::Ipv6Addr};

/// The maximum length of a DNS name.
const MAX_LENGTH: usize = 253;

/// Returns the host of `HOST[:PORT]` in canonical form, or `None` if the authority is invalid.
pub(crate) fn parse_authority(authority: &str) -> Option<Cow<'_, str>> {
    let is_port = |rest: &str| match rest.strip_prefix(':') {
        Some(port) => port.len() <= 5 && port.bytes().all(|byte| byte.is_ascii_digit()),
        None => rest.is_empty(),
    };
    if let Some(bracketed) = authority.strip_prefix('[') {
        let (address, rest) = bracketed.split_once(']')?;
        let address: Ipv6Addr = address.parse().ok()?;
        return is_port(rest).then(|| address.to_string().into());
    }
    let (name, rest) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = (1..=MAX_LENGTH).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && is_port(rest);
    let has_uppercase = name.bytes().any(|byte| byte.is_ascii_uppercase());
    is_valid.then(|| if has_uppercase { name.to_ascii_lowercase().into() } else { name.into() })
}

/// Returns the canonical form of a configured host name or wildcard.
pub(crate) fn canonical(pattern: &str) -> String {
    match pattern.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => address.to_string(),
        Err(_) => pattern.trim_end_matches('.').to_ascii_lowercase(),
    }
}

/// Values by canonical host name or wildcard.
pub(crate) struct HostMap<T> {
    exact: HashMap<String, T>,
    /// Keyed by the domain after `*.`.
    wildcards: HashMap<String, T>,
}

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), wildcards: HashMap::new() }
    }
}

impl<T> HostMap<T> {
    pub(crate) fn insert(&mut self, pattern: String, value: T) {
        match pattern.strip_prefix("*.") {
            Some(domain) => self.wildcards.insert(domain.to_owned(), value),
            None => self.exact.insert(pattern, value),
        };
    }

    /// Returns the value that was inserted under `pattern`.
    pub(crate) fn get(&self, pattern: &str) -> Option<&T> {
        match pattern.strip_prefix("*.") {
            Some(domain) => self.wildcards.get(domain),
            None => self.exact.get(pattern),
        }
    }

    /// Returns the value for exactly `host`, then that of the wildcard that covers it. As in
    /// certificates, a wildcard stands for one label.
    pub(crate) fn matches(&self, host: &str) -> impl Iterator<Item = &T> {
        let wildcard = std::iter::once_with(move || {
            let (label, domain) = host.split_once('.')?;
            self.wildcards.get(domain).filter(|_| !label.is_empty())
        });
        self.exact.get(host).into_iter().chain(wildcard.flatten())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_authorities_are_refused() {
        for authority in
            ["", ":80", "a:b", "a:80:80", "u@a", "a/b", "a b", "*.a", "[::1", "[a]", "::1"]
        {
            assert_eq!(parse_authority(authority), None, "{authority}");
        }
        assert_eq!(parse_authority("[0:0::1]:80").unwrap(), canonical("[::1]"));
    }

    #[test]
    fn a_wildcard_covers_one_label_and_comes_after_the_exact_host() {
        let mut map = HostMap::default();
        map.insert("*.shop.test".into(), "wildcard");
        map.insert("a.shop.test".into(), "exact");
        let matches = |host| map.matches(host).copied().collect::<Vec<_>>();
        assert_eq!(matches("a.shop.test"), ["exact", "wildcard"]);
        assert_eq!(matches("b.shop.test"), ["wildcard"]);
        for host in ["shop.test", ".shop.test", "a.b.shop.test", "ashop.test"] {
            assert!(matches(host).is_empty(), "{host}");
        }
    }

    proptest! {
        #[test]
        fn case_port_and_final_dot_do_not_change_the_host(
            name in r"[a-zA-Z0-9-]{1,9}(\.[a-zA-Z]{1,9}){0,3}",
            suffix in r"\.?(:[0-9]{0,5})?",
        ) {
            let authority = format!("{name}{suffix}");
            prop_assert_eq!(parse_authority(&authority), Some(name.to_lowercase().into()));
        }
    }
}
