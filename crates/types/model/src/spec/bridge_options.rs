//! What the options of Docker's bridge driver mean on a network that spans nodes.

/// Sets the host address of the published ports that name none.
pub const HOST_BINDING_OPTION: &str = "com.docker.network.bridge.host_binding_ipv4";

/// Encrypts the traffic of an overlay network between nodes.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// Returns what an option restricts, if it does. A cluster network has none of these options, so
/// ignoring one would let traffic pass that the user meant to stop.
pub fn network_restriction(option: &str, value: &str) -> Option<&'static str> {
    let is_any = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    let is_off = is_any(&["false", "f", "0"]);

    match option.strip_prefix("com.docker.network.")? {
        "bridge.enable_icc" if is_off => Some("keeps its containers from reaching each other"),
        "bridge.enable_ip_masquerade" if is_off => {
            Some("keeps its containers from using the host's address")
        }
        "bridge.inhibit_ipv4" if !is_off => Some("keeps its containers from reaching the host"),
        "bridge.gateway_mode_ipv4" if !is_any(&["nat", "nat-unprotected"]) => {
            Some("keeps its ports off the host's addresses")
        }
        "bridge.host_binding_ipv4" if !is_any(&["", "0.0.0.0"]) => {
            Some("limits its published ports to one address")
        }
        "host_ipv4" if !value.is_empty() => Some("limits its outgoing traffic to one address"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_restricts_only_with_another_value_than_the_default() {
        for (option, default, other) in [
            ("bridge.enable_icc", "true", "False"),
            ("bridge.enable_ip_masquerade", "1", "0"),
            ("bridge.inhibit_ipv4", "false", "true"),
            ("bridge.gateway_mode_ipv4", "nat", "isolated"),
            ("bridge.host_binding_ipv4", "0.0.0.0", "127.0.0.1"),
            ("host_ipv4", "", "192.0.2.1"),
        ] {
            let option = format!("com.docker.network.{option}");
            assert_eq!(network_restriction(&option, default), None, "{option}");
            assert!(network_restriction(&option, other).is_some(), "{option}");
        }
    }
}
