//! The addresses at which visitors reach nodes, and what the leader records about `http.address_hook`.

use std::{collections::BTreeSet, net::IpAddr};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The label with the addresses at which visitors reach a node, separated by commas, or `none`.
pub const PUBLIC_ADDRESS_LABEL: &str = "io.smr.public-address";

/// Reads the value of [`PUBLIC_ADDRESS_LABEL`]. Returns `None` if it is invalid.
pub fn parse_public_addresses(text: &str) -> Option<Vec<IpAddr>> {
    if text == "none" {
        return Some(Vec::new());
    }
    let is_usable = |it: &IpAddr| !it.is_unspecified() && !it.is_multicast();
    text.split(',').map(|part| part.trim().parse().ok().filter(is_usable)).collect()
}

/// What a new leader, a drain and the list of problems must know about the hook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AddressHookState {
    /// The nodes of the latest list, in its order. The first one holds a floating address.
    pub listed: Vec<u64>,
    /// The nodes to which visitors may still be led. Their drains are not complete.
    pub visited: BTreeSet<u64>,
    /// Set while the hook keeps failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<AddressHookFailure>,
}

/// Why the hook keeps failing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressHookFailure {
    /// When that was first recorded.
    pub since: Timestamp,
    /// How the last call ended. It has none of the program's output.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_has_addresses_or_none() {
        let count = |text| parse_public_addresses(text).map(|it| it.len());

        assert_eq!(count("192.0.2.1, 2001:db8::1"), Some(2));
        assert_eq!(count("none"), Some(0));
        for text in ["", "192.0.2.1,", "shop.example.com", "192.0.2.1:80", "0.0.0.0", "--help"] {
            assert_eq!(count(text), None, "{text}");
        }
    }
}
