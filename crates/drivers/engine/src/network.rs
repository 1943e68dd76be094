//! Comparison of existing networks and volumes with the requested ones.

use std::{collections::BTreeMap, net::IpAddr};

use crate::types::{Network, NetworkRequest, Volume, VolumeRequest};

/// Returns one message per difference between a network and the request.
pub(crate) fn differences(request: &NetworkRequest, existing: &Network) -> Vec<String> {
    let mut found = Vec::new();
    let driver = if request.driver.is_empty() { "bridge" } else { &request.driver };
    if existing.driver != driver {
        found.push(format!("driver is `{}`, not `{driver}`", existing.driver));
    }
    let wanted = &request.subnet;
    if !wanted.is_empty() && !existing.subnets.iter().any(|subnet| same_range(subnet, wanted)) {
        found.push(format!("address range is `{}`, not `{wanted}`", existing.subnets.join(", ")));
    }
    if existing.internal != request.internal {
        let text = if existing.internal { "it is internal" } else { "it is not internal" };
        found.push(text.to_owned());
    }
    found.extend(option_differences(&request.options, &existing.options));
    found
}

/// Returns one message per difference between a volume and the request.
pub(crate) fn volume_differences(request: &VolumeRequest, existing: &Volume) -> Vec<String> {
    let mut found = Vec::new();
    let driver = if request.driver.is_empty() { "local" } else { &request.driver };
    if existing.driver != driver {
        found.push(format!("driver is `{}`, not `{driver}`", existing.driver));
    }
    found.extend(option_differences(&request.options, &existing.options));
    found
}

/// Lists the differing options without their values, because volume options may contain passwords.
fn option_differences<'a>(
    wanted: &'a BTreeMap<String, String>,
    existing: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = String> + 'a {
    // Ignore extra options, which the engine may have added.
    let differing = wanted.iter().filter(|(key, value)| existing.get(*key) != Some(value));
    differing.map(|(key, _)| format!("option `{key}` differs"))
}

fn same_range(a: &str, b: &str) -> bool {
    match (range(a), range(b)) {
        (Some(a), Some(b)) => a == b,
        _ => a == b,
    }
}

/// Parses a CIDR range into its network address and prefix length.
fn range(text: &str) -> Option<(IpAddr, u32)> {
    let (address, length) = text.split_once('/')?;
    let length: u32 = length.parse().ok()?;
    let address = match address.parse().ok()? {
        IpAddr::V4(v4) if length <= 32 => {
            let mask = u32::MAX.checked_shl(32 - length).unwrap_or(0);
            IpAddr::V4((u32::from(v4) & mask).into())
        }
        IpAddr::V6(v6) if length <= 128 => {
            let mask = u128::MAX.checked_shl(128 - length).unwrap_or(0);
            IpAddr::V6((u128::from(v6) & mask).into())
        }
        _ => return None,
    };
    Some((address, length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_compared_as_ranges_and_engine_options_do_not_count() {
        let request = NetworkRequest {
            name: "n".into(),
            subnet: "10.10.23.7/24".into(),
            ..Default::default()
        };
        let mut existing = Network {
            driver: "bridge".into(),
            subnets: vec!["10.10.23.0/24".into()],
            options: BTreeMap::from([("added.by.engine".into(), "true".into())]),
            ..Default::default()
        };
        assert_eq!(differences(&request, &existing), Vec::<String>::new());
        existing.subnets = vec!["10.10.24.0/24".into()];
        existing.internal = true;
        assert_eq!(
            differences(&request, &existing),
            ["address range is `10.10.24.0/24`, not `10.10.23.7/24`", "it is internal"]
        );
    }
}
