//! Sysctls of a container's first interface.
//!
//! Since API 1.48 they are endpoint options, and the engine rejects them as container sysctls.

use bollard::models::{ContainerCreateBody, EndpointSettings};

use super::client::ApiVersion;

/// The endpoint option that holds comma-separated sysctls.
const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";
/// The first interface's name in a sysctl, and its placeholder in the option.
const FIRST_INTERFACE: (&str, &str) = (".eth0.", ".IFNAME.");

/// Moves the first interface's sysctls to its endpoint if the API version requires that.
pub(super) fn move_sysctls_to_endpoint(body: &mut ContainerCreateBody, version: ApiVersion) {
    let Some(host) = body.host_config.as_mut().filter(|_| version >= ApiVersion::ENDPOINT_SYSCTLS)
    else {
        return;
    };
    let Some(sysctls) = &mut host.sysctls else { return };
    let mut moved: Vec<String> = sysctls
        .iter()
        .filter(|(name, _)| name.starts_with("net.") && name.contains(FIRST_INTERFACE.0))
        .map(|(name, value)| {
            format!("{}={value}", name.replace(FIRST_INTERFACE.0, FIRST_INTERFACE.1))
        })
        .collect();
    if moved.is_empty() {
        return;
    }
    moved.sort();
    sysctls.retain(|name, _| !(name.starts_with("net.") && name.contains(FIRST_INTERFACE.0)));
    let network = host.network_mode.get_or_insert_with(|| "bridge".to_owned()).clone();
    let networking = body.networking_config.get_or_insert_default();
    let endpoints = networking.endpoints_config.get_or_insert_default();
    let endpoint: &mut EndpointSettings = endpoints.entry(network).or_default();
    let options = endpoint.driver_opts.get_or_insert_default();
    moved.extend(options.remove(SYSCTLS_OPTION));
    options.insert(SYSCTLS_OPTION.to_owned(), moved.join(","));
}

#[cfg(test)]
mod tests {
    use bollard::models::HostConfig;

    use super::*;

    #[test]
    fn sysctls_of_the_first_interface_go_where_the_engine_expects_them() {
        let sysctl = |name: &str| (name.to_owned(), "1".to_owned());
        let (own, shared) = ("net.ipv4.conf.eth0.log_martians", "net.ipv4.ip_forward");
        let body = || {
            let sysctls = Some([sysctl(own), sysctl(shared)].into());
            let host_config = Some(HostConfig { sysctls, ..Default::default() });
            ContainerCreateBody { host_config, ..Default::default() }
        };
        let mut older = body();
        move_sysctls_to_endpoint(&mut older, ApiVersion(1, 47));
        assert_eq!(older, body());
        let mut newer = body();
        move_sysctls_to_endpoint(&mut newer, ApiVersion(1, 48));
        let host = newer.host_config.unwrap();
        assert_eq!(host.sysctls.unwrap(), [sysctl(shared)].into());
        assert_eq!(host.network_mode.as_deref(), Some("bridge"));
        let endpoints = newer.networking_config.unwrap().endpoints_config.unwrap();
        let options = endpoints["bridge"].driver_opts.as_ref().unwrap();
        assert_eq!(options[SYSCTLS_OPTION], "net.ipv4.conf.IFNAME.log_martians=1");
    }
}
