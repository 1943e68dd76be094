//! Conversions between smr types and Docker API models.

use std::collections::{BTreeMap, HashMap};

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary,
    ContainerSummaryStateEnum, DeviceMapping, DeviceRequest, EndpointSettings, HealthConfig,
    HealthStatusEnum, HostConfig, HostConfigCgroupnsModeEnum, HostConfigLogConfig,
    NetworkingConfig, PortBinding as ApiPortBinding, ResourcesUlimits,
};
use jiff::Timestamp;
use serde_json::Value;
use smr_model::{
    EngineSpec, EngineState, HealthCommand, Mount, NetworkAttachment,
    spec::{CONTAINER_OPTIONS, HOST_CONFIG_KEYS},
};

use super::{client::ApiVersion, mounts, ports, process::process};
use crate::{
    ownership::{Ownership, Role, SCRIPT_LABELS},
    types::{Container, Health},
};

/// The target of a link that hides a name. The engine does not look up a link's alias on that network,
/// and forwards the query if the target does not exist.
pub(super) const NO_CONTAINER: &str = "smr.no-container";

/// A container's network mode, the networks attached at creation, and those that need a separate
/// call.
pub(super) struct NetworkPlan {
    pub(super) mode: Option<String>,
    pub(super) at_creation: HashMap<String, EndpointSettings>,
    pub(super) after_creation: Vec<(String, EndpointSettings)>,
}

/// Plans the network attachments for this API version.
pub(super) fn network_plan(spec: &EngineSpec, version: ApiVersion) -> NetworkPlan {
    let mode = spec.network_mode.as_str();
    let shared = matches!(mode, "host" | "none") || mode.starts_with("container:");
    if shared {
        return NetworkPlan {
            mode: Some(mode.to_owned()),
            at_creation: HashMap::new(),
            after_creation: Vec::new(),
        };
    }
    let first = if matches!(mode, "" | "default") { "bridge" } else { mode };
    let mut networks = vec![(first.to_owned(), endpoint(first, &[]))];
    for NetworkAttachment { network, aliases } in &spec.networks {
        let settings = endpoint(network, aliases);
        match networks.iter_mut().find(|(name, _)| name == network) {
            Some((_, known)) => *known = settings,
            None => networks.push((network.clone(), settings)),
        }
    }
    for (_, settings) in networks.iter_mut().filter(|(name, _)| name != "bridge") {
        settings.links = non_empty_list(&spec.options.links);
    }
    let options = &spec.options.network_options;
    for (name, settings) in &mut networks {
        apply_network_options(settings, options.get(name).unwrap_or(&Value::Null));
    }
    for (name, settings) in &mut networks {
        for hidden in spec.hidden_names.get(name).into_iter().flatten() {
            settings.links.get_or_insert_default().push(format!("{NO_CONTAINER}:{hidden}"));
        }
    }
    if version >= ApiVersion::GATEWAY_PRIORITY
        && let Some((_, settings)) = networks.iter_mut().find(|(name, _)| *name == spec.gateway)
    {
        settings.gw_priority = Some(1);
    }
    let (now, after_creation) = if version >= ApiVersion::MANY_NETWORKS {
        (networks, Vec::new())
    } else {
        (networks[..1].to_vec(), networks[1..].to_vec())
    };
    // A container on only the default network needs no endpoint settings.
    let plain = now.len() == 1 && first == "bridge" && !options.contains_key(first);
    NetworkPlan {
        mode: (!mode.is_empty() || now.len() > 1).then(|| first.to_owned()),
        at_creation: if plain { HashMap::new() } else { now.into_iter().collect() },
        after_creation,
    }
}

/// Returns the names of the user-defined networks, which must already exist.
pub(super) fn user_networks(spec: &EngineSpec) -> Vec<String> {
    let plan = network_plan(spec, ApiVersion::OLDEST);
    let builtin = |name: &str| {
        matches!(name, "bridge" | "host" | "none" | "default") || name.starts_with("container:")
    };
    let after_creation = plan.after_creation.into_iter().map(|(name, _)| name);
    plan.mode.into_iter().chain(after_creation).filter(|name| !builtin(name)).collect()
}

fn endpoint(network: &str, aliases: &[String]) -> EndpointSettings {
    // The default network does not support aliases.
    let aliases = (network != "bridge" && !aliases.is_empty()).then(|| aliases.to_vec());
    EndpointSettings { aliases, ..Default::default() }
}

/// Applies an entry of `networkOptions`. Its `Links` replace those of the container.
fn apply_network_options(settings: &mut EndpointSettings, options: &Value) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let list = |key: &str| Some(options[key].as_array()?.iter().map(text).collect::<Vec<_>>());
    settings.mac_address = options["MacAddress"].as_str().map(str::to_owned);
    settings.links = list("Links").or(settings.links.take());
    let driver = options["DriverOpts"].as_object();
    settings.driver_opts =
        driver.map(|it| it.iter().map(|(key, value)| (key.clone(), text(value))).collect());
    if let Some(addresses) = list("LinkLocalIPs") {
        settings.ipam_config.get_or_insert_default().link_local_ips = Some(addresses);
    }
    if let Some(address) = options["IPv4Address"].as_str() {
        settings.ipam_config.get_or_insert_default().ipv4_address = Some(address.to_owned());
    }
    if let Some(address) = options["IPv6Address"].as_str() {
        settings.ipam_config.get_or_insert_default().ipv6_address = Some(address.to_owned());
    }
}

/// Builds the create request. It never sets a restart policy, because smr restarts containers
/// itself.
pub(super) fn create_body(
    spec: &EngineSpec,
    labels: BTreeMap<String, String>,
    mode: Option<String>,
    endpoints: HashMap<String, EndpointSettings>,
) -> ContainerCreateBody {
    let ownership = Ownership::from_labels(&labels);
    let is_one_off = ownership.as_ref().is_some_and(|own| own.role == Role::OneOff);
    let replica = ownership.map_or_else(|| spec.name.clone(), |own| own.replica.generated_name());
    let mut all_labels: HashMap<String, String> = spec.labels.clone().into_iter().collect();
    for (key, value) in labels {
        // The labels for scripts have common names, and ownership does not depend on them.
        if !(SCRIPT_LABELS.contains(&key.as_str()) && all_labels.contains_key(&key)) {
            all_labels.insert(key, value);
        }
    }
    let exposed: Vec<String> =
        spec.ports.iter().map(|p| format!("{}/{}", p.container, p.protocol.as_str())).collect();
    let (entrypoint, cmd) = process(spec);
    let options = &spec.options;
    let shares_host_name = spec.network_mode.starts_with("container:");
    // `unsupported` has rejected values that do not parse.
    let mut plain = plain_options(spec).unwrap_or_default();
    let plain_host = plain.host_config.take().unwrap_or_default();
    ContainerCreateBody {
        hostname: (!shares_host_name && options.uts_mode.is_empty()).then(|| {
            if options.hostname.is_empty() {
                host_name(&spec.name)
            } else {
                options.hostname.clone()
            }
        }),
        // Close the command's stdin when the user's input ends.
        stdin_once: ((is_one_off || options.stdin_once) && options.stdin_open).then_some(true),
        image: Some(spec.image.clone()),
        env: non_empty_list(&spec.env),
        entrypoint,
        cmd,
        working_dir: non_empty_text(&spec.working_dir),
        user: non_empty_text(&spec.user),
        labels: Some(all_labels),
        exposed_ports: non_empty_list(&exposed),
        stop_signal: non_empty_text(&spec.stop_signal),
        stop_timeout: spec.stop_timeout.map(|t| t.as_secs_f64().ceil() as i64),
        healthcheck: spec.healthcheck.as_ref().map(health_config),
        host_config: Some(host_config(spec, mode, &replica, plain_host)),
        networking_config: (!endpoints.is_empty())
            .then_some(NetworkingConfig { endpoints_config: Some(endpoints) }),
        ..plain
    }
}

fn host_config(
    spec: &EngineSpec,
    mode: Option<String>,
    replica: &str,
    plain: HostConfig,
) -> HostConfig {
    let bindings = api_port_bindings(spec);
    let options = &spec.options;
    let is_on_bridge_only = user_networks(spec).is_empty();

    HostConfig {
        network_mode: mode,
        links: non_empty_list(&options.links).filter(|_| is_on_bridge_only),
        port_bindings: (!bindings.is_empty()).then_some(bindings),
        binds: mounts::binds(spec),
        mounts: mounts::mounts(spec, replica),
        dns: non_empty_list(&spec.dns),
        dns_search: non_empty_list(&spec.dns_search),
        extra_hosts: non_empty_list(&spec.extra_hosts),
        group_add: non_empty_list(&spec.groups),
        cap_add: non_empty_list(&spec.capabilities),
        cgroupns_mode: match options.cgroupns_mode.as_str() {
            "private" => Some(HostConfigCgroupnsModeEnum::PRIVATE),
            "host" => Some(HostConfigCgroupnsModeEnum::HOST),
            _ => None,
        },
        memory_swap: options.memory_swap.map(|bytes| bytes.0 as i64).or(plain.memory_swap),
        device_requests: gpus(&options.gpus).map(|request| vec![request]).or(plain.device_requests),
        privileged: spec.privileged.then_some(true),
        nano_cpus: spec.cpus.map(|cpus| (cpus.0 as i64).saturating_mul(1_000_000)),
        memory: spec.memory.map(|bytes| bytes.0 as i64),
        memory_reservation: spec.memory_reservation.map(|bytes| bytes.0 as i64),
        sysctls: non_empty_map(&spec.sysctls),
        ulimits: collect(&spec.ulimits, |u| ResourcesUlimits {
            name: Some(u.name.clone()),
            soft: Some(u.soft),
            hard: Some(u.hard),
        }),
        devices: collect(&spec.devices, |d| DeviceMapping {
            path_on_host: Some(d.host.clone()),
            path_in_container: Some(
                if d.container.is_empty() { &d.host } else { &d.container }.clone(),
            ),
            cgroup_permissions: Some(
                if d.permissions.is_empty() { "rwm" } else { &d.permissions }.to_owned(),
            ),
        }),
        readonly_rootfs: spec.read_only.then_some(true),
        tmpfs: non_empty_map(&spec.tmpfs),
        init: spec.init.then_some(true),
        log_config: spec.logging.as_ref().map(|log| HostConfigLogConfig {
            typ: Some(log.driver.clone()),
            config: non_empty_map(&log.options),
        }),
        ..plain
    }
}

fn api_port_bindings(spec: &EngineSpec) -> HashMap<String, Option<Vec<ApiPortBinding>>> {
    let mut bindings: HashMap<String, Option<Vec<ApiPortBinding>>> = HashMap::new();
    for port in &spec.ports {
        let Some(host) = port.host else { continue };
        let key = format!("{}/{}", port.container, port.protocol.as_str());
        let binding = ApiPortBinding {
            host_ip: non_empty_text(&port.host_ip),
            host_port: Some(match (host, port.host_range) {
                (_, Some((first, last))) => format!("{first}-{last}"),
                (0, None) => String::new(),
                (host, None) => host.to_string(),
            }),
        };
        bindings.entry(key).or_default().get_or_insert_default().push(binding);
    }
    bindings
}

/// Returns `hostConfig` with only the allowed keys, whatever version stored the definition.
fn extra_keys(spec: &EngineSpec) -> Value {
    let value = |key| Some((key, spec.options.host_config_value(key)?.clone()));
    HOST_CONFIG_KEYS.iter().filter_map(|(key, _)| value(*key)).collect()
}

fn extra_host_config(spec: &EngineSpec) -> Result<HostConfig, serde_json::Error> {
    serde_json::from_str(&extra_keys(spec).to_string())
}

/// Returns a request with `hostConfig` and the options that Docker takes as they are written.
fn plain_options(spec: &EngineSpec) -> Result<ContainerCreateBody, serde_json::Error> {
    let mut body = Value::Null;
    body["HostConfig"] = extra_keys(spec);
    for option in CONTAINER_OPTIONS {
        option.docker.write(&mut body, option.value(&spec.options));
    }
    serde_json::from_str(&body.to_string())
}

/// Returns why an engine of this version cannot create the container as specified. It would ignore
/// the option, and for example mount a whole volume instead of one directory.
pub(super) fn unsupported(spec: &EngineSpec, version: ApiVersion) -> Option<String> {
    if let Err(error) = extra_host_config(spec) {
        return Some(format!("invalid `hostConfig`: {error}"));
    }
    if let Err(error) = plain_options(spec) {
        return Some(format!("invalid container option: {error}"));
    }

    let has_mount = |is_wanted: fn(&Mount) -> bool| spec.mounts.iter().any(is_wanted);
    let has_endpoint_option = |pointer: &str| {
        spec.options.network_options.values().any(|options| options.pointer(pointer).is_some())
    };
    let needs = [
        (
            has_mount(|it| !it.subdirectory.is_empty()),
            ApiVersion::VOLUME_SUBPATH,
            ("mounting a subdirectory of a volume", 26),
        ),
        (
            has_mount(|it| it.recursive == "readonly"),
            ApiVersion::RECURSIVE_READ_ONLY,
            ("a recursively read-only mount", 25),
        ),
        (
            has_endpoint_option("/MacAddress"),
            ApiVersion::ENDPOINT_MAC_ADDRESS,
            ("a fixed MAC address", 25),
        ),
        (
            has_endpoint_option("/DriverOpts/com.docker.network.endpoint.ifname"),
            ApiVersion::INTERFACE_NAME,
            ("naming an interface", 28),
        ),
        (
            spec.options.host_config.contains_key("Annotations"),
            ApiVersion::ANNOTATIONS,
            ("an annotation", 24),
        ),
    ];
    let (.., (option, release)) =
        needs.into_iter().find(|(is_used, since, _)| *is_used && version < *since)?;
    Some(format!("{option} requires Docker {release} or later"))
}

/// Builds a device request as `docker run --gpus` does.
fn gpus(text: &str) -> Option<DeviceRequest> {
    let capabilities = Some(vec![vec!["gpu".to_owned()]]);
    let request = DeviceRequest { capabilities, ..Default::default() };
    match (text, text.parse()) {
        ("", _) => None,
        ("all", _) => Some(DeviceRequest { count: Some(-1), ..request }),
        (_, Ok(count)) => Some(DeviceRequest { count: Some(count), ..request }),
        (ids, _) => {
            let ids = ids.split(',').map(|id| id.trim().to_owned()).collect();
            Some(DeviceRequest { device_ids: Some(ids), ..request })
        }
    }
}

fn health_config(check: &HealthCommand) -> HealthConfig {
    if *check == HealthCommand::default() {
        // Disable explicitly, or the image's health check would stay active.
        return HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() };
    }
    let nanos = |t: Option<std::time::Duration>| t.map(|t| t.as_nanos() as i64);
    HealthConfig {
        // Without a test, the engine takes the image's.
        test: non_empty_list(&check.command).map(|words| [vec!["CMD".to_owned()], words].concat()),
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        start_period: nanos(check.start_period),
        start_interval: nanos(check.start_interval),
        retries: check.retries.map(i64::from),
    }
}

/// Truncates a container name to the 63 characters allowed in a host name.
fn host_name(name: &str) -> String {
    let end = name.len().min(63);
    name.get(..end).unwrap_or(name).trim_end_matches(['-', '.', '_']).to_owned()
}

fn non_empty_text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

fn non_empty_list(values: &[String]) -> Option<Vec<String>> {
    (!values.is_empty()).then(|| values.to_vec())
}

fn non_empty_map(values: &BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    (!values.is_empty()).then(|| values.clone().into_iter().collect())
}

fn collect<T, U>(values: &[T], convert: impl Fn(&T) -> U) -> Option<Vec<U>> {
    (!values.is_empty()).then(|| values.iter().map(convert).collect())
}

/// Converts a list entry, which lacks the start and exit times, PID and exit reason.
pub(super) fn from_summary(summary: &ContainerSummary) -> Container {
    let labels = sorted(summary.labels.clone());
    let state = match summary.state {
        Some(ContainerSummaryStateEnum::RUNNING | ContainerSummaryStateEnum::STOPPING) => {
            EngineState::Running
        }
        Some(ContainerSummaryStateEnum::PAUSED) => EngineState::Paused,
        Some(ContainerSummaryStateEnum::RESTARTING) => EngineState::Restarting,
        Some(ContainerSummaryStateEnum::REMOVING) => EngineState::Removing,
        Some(ContainerSummaryStateEnum::EXITED) => EngineState::Exited,
        Some(ContainerSummaryStateEnum::DEAD) => EngineState::Dead,
        _ => EngineState::Created,
    };
    let networks =
        summary.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let status = summary.status.as_deref().unwrap_or_default();
    Container {
        id: summary.id.clone().unwrap_or_default(),
        name: plain_name(summary.names.iter().flatten().map(String::as_str)),
        state,
        created_at: summary.created.and_then(|s| Timestamp::from_second(s).ok()),
        image: summary.image.clone().unwrap_or_default(),
        image_id: summary.image_id.clone().unwrap_or_default(),
        ownership: Ownership::from_labels(&labels),
        labels,
        addresses: addresses(networks),
        addresses_v6: addresses_v6(networks),
        gateways: gateways(networks),
        mounts: mounts::mounted(summary.mounts.as_deref()),
        ports: ports::listed_ports(summary.ports.as_deref()),
        health: if status.contains("(healthy)") {
            Health::Healthy
        } else if status.contains("(unhealthy)") {
            Health::Unhealthy
        } else if status.contains("(health: starting)") {
            Health::Starting
        } else {
            Health::None
        },
        ..Default::default()
    }
}

/// Returns a value that changes with every start. While it is unchanged, a running container's
/// cached inspection is valid.
pub(super) fn start_fingerprint(summary: &ContainerSummary) -> Vec<String> {
    let networks =
        summary.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let mut fingerprint: Vec<String> = networks
        .into_iter()
        .flatten()
        .map(|(name, e)| {
            let text = |value: &Option<String>| value.clone().unwrap_or_default();
            format!("{name} {} {}", text(&e.endpoint_id), text(&e.ip_address))
        })
        .collect();
    fingerprint.sort();
    fingerprint
}

/// Converts an inspection response.
pub(super) fn from_inspect(response: ContainerInspectResponse) -> Container {
    let state = response.state.unwrap_or_default();
    let config = response.config.unwrap_or_default();
    let labels = sorted(config.labels);
    let engine_state = match state.status {
        Some(ContainerStateStatusEnum::RUNNING | ContainerStateStatusEnum::STOPPING) => {
            EngineState::Running
        }
        Some(ContainerStateStatusEnum::PAUSED) => EngineState::Paused,
        Some(ContainerStateStatusEnum::RESTARTING) => EngineState::Restarting,
        Some(ContainerStateStatusEnum::REMOVING) => EngineState::Removing,
        Some(ContainerStateStatusEnum::EXITED) => EngineState::Exited,
        Some(ContainerStateStatusEnum::DEAD) => EngineState::Dead,
        _ => EngineState::Created,
    };
    let check = state.health.unwrap_or_default();
    let has_exited = matches!(engine_state, EngineState::Exited | EngineState::Dead);
    // After a failed start the container is still `created`, but has that attempt's exit code.
    let failed_start = engine_state == EngineState::Created && state.exit_code.unwrap_or(0) != 0;
    let networks =
        response.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let host = response.host_config.unwrap_or_default();
    Container {
        id: response.id.unwrap_or_default(),
        name: plain_name(response.name.iter().map(String::as_str)),
        state: engine_state,
        exit_code: if has_exited || failed_start { state.exit_code } else { None },
        oom_killed: state.oom_killed.unwrap_or(false),
        error: state.error.unwrap_or_default(),
        started_at: parse_time(state.started_at.as_deref()),
        finished_at: parse_time(state.finished_at.as_deref()),
        created_at: parse_time(response.created.as_deref()),
        image: config.image.unwrap_or_default(),
        image_id: response.image.unwrap_or_default(),
        ownership: Ownership::from_labels(&labels),
        labels,
        addresses: addresses(networks),
        addresses_v6: addresses_v6(networks),
        gateways: gateways(networks),
        pid: state.pid.and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid != 0),
        health: health(&check, config.healthcheck.as_ref().and_then(|it| it.retries)),
        health_check: config.healthcheck.and_then(|it| super::health_check::read(it, config.shell)),
        health_output: check.log.and_then(|mut log| log.pop()?.output).unwrap_or_default(),
        mounts: mounts::mounted(response.mounts.as_deref()),
        ports: ports::inspected_ports(response.network_settings.and_then(|it| it.ports).as_ref()),
        exposes_tcp: config.exposed_ports.iter().flatten().any(|port| port.ends_with("/tcp")),
        name_servers: host.dns.iter().flatten().filter_map(|it| it.parse().ok()).collect(),
        search_domains: host.dns_search.unwrap_or_default(),
        log_driver: host.log_config.and_then(|it| it.typ).unwrap_or_default(),
        entrypoint: config.entrypoint.unwrap_or_default(),
        command: config.cmd.unwrap_or_default(),
    }
}

fn health(check: &bollard::models::Health, retries: Option<i64>) -> Health {
    const DEFAULT_RETRIES: i64 = 3;
    let retries = retries.filter(|retries| *retries > 0).unwrap_or(DEFAULT_RETRIES);
    match check.status {
        // After a pause the engine says this until a check passes, although too few have failed.
        Some(HealthStatusEnum::UNHEALTHY) if check.failing_streak.unwrap_or(0) < retries => {
            let has_passed = check.log.iter().flatten().any(|result| result.exit_code == Some(0));
            if has_passed { Health::Healthy } else { Health::Starting }
        }
        Some(HealthStatusEnum::STARTING) => Health::Starting,
        Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => Health::Unhealthy,
        _ => Health::None,
    }
}

/// Parses a timestamp. The engine uses the year 1 for "never".
pub(super) fn parse_time(text: Option<&str>) -> Option<Timestamp> {
    let time: Timestamp = text?.parse().ok()?;
    (time > Timestamp::UNIX_EPOCH).then_some(time)
}

/// Picks the container's own name (`/name`) and skips link names (`/other/link`).
fn plain_name<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names = names.map(|name| name.trim_start_matches('/'));
    names.find(|name| !name.contains('/')).unwrap_or_default().to_owned()
}

pub(super) fn sorted(labels: Option<HashMap<String, String>>) -> BTreeMap<String, String> {
    labels.into_iter().flatten().collect()
}

fn addresses(
    networks: Option<&HashMap<String, EndpointSettings>>,
) -> BTreeMap<String, std::net::IpAddr> {
    first_addresses(networks, |e| [&e.ip_address, &e.global_ipv6_address])
}

/// Without a gateway, the container could not reply to clients outside its network.
fn addresses_v6(
    networks: Option<&HashMap<String, EndpointSettings>>,
) -> BTreeMap<String, std::net::IpAddr> {
    let gateways = first_addresses(networks, |e| [&e.ipv6_gateway, &None]);
    let mut addresses = first_addresses(networks, |e| [&e.global_ipv6_address, &None]);
    addresses.retain(|network, _| gateways.contains_key(network));
    addresses
}

fn gateways(
    networks: Option<&HashMap<String, EndpointSettings>>,
) -> BTreeMap<String, std::net::IpAddr> {
    first_addresses(networks, |e| [&e.gateway, &e.ipv6_gateway])
}

/// Returns, for each network, the first of two fields that holds an address.
fn first_addresses(
    networks: Option<&HashMap<String, EndpointSettings>>,
    texts: impl Fn(&EndpointSettings) -> [&Option<String>; 2],
) -> BTreeMap<String, std::net::IpAddr> {
    let address = |e| texts(e).into_iter().flatten().find_map(|text| text.parse().ok());
    networks
        .into_iter()
        .flatten()
        .filter_map(|(name, endpoint)| Some((name.clone(), address(endpoint)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use smr_model::{Bytes, Cpus, MountKind, PortBinding, Protocol, spec::OptionName};

    use super::*;

    fn body(spec: &EngineSpec) -> ContainerCreateBody {
        let plan = network_plan(spec, ApiVersion::OLDEST);
        let own = BTreeMap::from([("managed".to_owned(), "smr".to_owned())]);
        create_body(spec, own, plan.mode, plan.at_creation)
    }

    #[test]
    fn an_empty_definition_leaves_everything_to_image_and_engine() {
        let spec = EngineSpec { name: "g-a-1".into(), image: "a:1".into(), ..Default::default() };
        let expected = ContainerCreateBody {
            hostname: Some("g-a-1".into()),
            image: Some("a:1".into()),
            labels: Some(HashMap::from([("managed".into(), "smr".into())])),
            host_config: Some(HostConfig::default()),
            ..Default::default()
        };
        assert_eq!(body(&spec), expected);
    }

    #[test]
    fn limits_ports_and_mounts_take_the_units_of_the_engine() {
        let port = |container, protocol, host, host_ip: &str| PortBinding {
            container,
            protocol,
            host,
            host_ip: host_ip.into(),
            host_range: None,
        };
        let spec = EngineSpec {
            cpus: Some(Cpus(1500)),
            memory: Some(Bytes(64 << 20)),
            ports: vec![
                port(80, Protocol::Tcp, Some(8080), "127.0.0.1"),
                port(80, Protocol::Tcp, Some(0), ""),
                port(53, Protocol::Udp, None, ""),
            ],
            mounts: vec![Mount {
                kind: MountKind::Tmpfs,
                source: "ignored".into(),
                target: "/run".into(),
                ..Default::default()
            }],
            labels: BTreeMap::from([("managed".into(), "me".into())]),
            ..Default::default()
        };
        let body = body(&spec);
        let host = body.host_config.unwrap();
        assert_eq!((host.nano_cpus, host.memory), (Some(1_500_000_000), Some(67_108_864)));
        assert_eq!(body.exposed_ports.unwrap(), ["80/tcp", "80/tcp", "53/udp"]);
        let bindings = host.port_bindings.unwrap();
        assert_eq!(bindings.len(), 1, "only what is published");
        let ports: Vec<_> = bindings["80/tcp"].as_ref().unwrap().iter().collect();
        assert_eq!(ports[0].host_ip.as_deref(), Some("127.0.0.1"));
        assert_eq!(ports[1].host_port.as_deref(), Some(""));
        assert_eq!(host.mounts.unwrap()[0].source, None);
        assert_eq!(host.restart_policy, None, "smr starts again what ended");
        assert_eq!(body.labels.unwrap()["managed"], "smr", "ownership cannot be overridden");
    }

    #[test]
    fn selinux_labels_follow_their_mounts_and_an_empty_check_is_omitted() {
        let volume = Mount {
            kind: MountKind::Volume,
            source: "shop-data".into(),
            target: "/data".into(),
            ..Mount::default()
        };
        let labelled = Mount { selinux: "Z".into(), read_only: true, ..volume.clone() };
        let healthcheck = Some(HealthCommand::default());
        let spec = EngineSpec { mounts: vec![volume, labelled], healthcheck, ..Default::default() };
        let body = body(&spec);
        let host = body.host_config.unwrap();
        assert_eq!(host.mounts.unwrap().len(), 1);
        assert_eq!(host.binds.unwrap(), ["shop-data:/data:ro,Z"]);
        assert_eq!(body.healthcheck.unwrap().test.unwrap(), ["NONE"]);
    }

    #[test]
    fn the_first_network_is_the_mode_and_others_follow() {
        let attachment = |network: &str| NetworkAttachment {
            network: network.into(),
            aliases: vec!["web".into()],
        };
        let mut spec = EngineSpec {
            networks: vec![attachment("shop"), attachment("bridge")],
            ..Default::default()
        };
        let plan = network_plan(&spec, ApiVersion::OLDEST);
        assert!(plan.mode.is_none() && plan.at_creation.is_empty());
        let names: Vec<_> = plan.after_creation.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["shop"]);
        assert_eq!(user_networks(&spec), ["shop"]);

        let plan = network_plan(&spec, ApiVersion::MANY_NETWORKS);
        assert_eq!((plan.mode.as_deref(), plan.at_creation.len()), (Some("bridge"), 2));
        assert_eq!(plan.at_creation["bridge"].aliases, None, "the default network has no names");

        spec.gateway = "shop".into();
        let priority = |version| -> Vec<(String, i64)> {
            let plan = network_plan(&spec, version);
            let all = plan.at_creation.into_iter().chain(plan.after_creation);
            all.filter_map(|(name, settings)| Some((name, settings.gw_priority?))).collect()
        };
        let chosen = priority(ApiVersion::GATEWAY_PRIORITY);
        assert_eq!(chosen, [("shop".to_owned(), 1)]);
        assert_eq!(priority(ApiVersion(1, 47)), [], "it would not be understood");

        spec.network_mode = "host".into();
        let plan = network_plan(&spec, ApiVersion::MANY_NETWORKS);
        assert!(plan.at_creation.is_empty() && plan.after_creation.is_empty());
    }

    #[test]
    fn host_config_adds_allowed_keys_and_overrides_nothing() {
        let mut spec = EngineSpec { memory: Some(Bytes(64 << 20)), ..Default::default() };
        let keys = r#"{"BlkioWeight": 300, "MemorySwap": -1, "Memory": 1, "AutoRemove": true}"#;
        spec.options.host_config = serde_json::from_str(keys).unwrap();
        let expected = HostConfig {
            blkio_weight: Some(300),
            memory_swap: Some(-1),
            memory: Some(64 << 20),
            ..Default::default()
        };
        assert_eq!(body(&spec).host_config, Some(expected));
        spec.options.host_config.insert("BlkioWeight".into(), 70_000.into());
        assert!(unsupported(&spec, ApiVersion::OLDEST).unwrap().contains("70000"));
        for (key, example) in HOST_CONFIG_KEYS {
            spec.options.host_config = [((*key).into(), example.parse().unwrap())].into();
            assert_ne!(extra_host_config(&spec).unwrap(), HostConfig::default(), "{key}");
        }
    }

    #[test]
    fn every_option_with_a_path_reaches_the_request() {
        let rows = CONTAINER_OPTIONS.iter().filter(|it| matches!(it.docker, OptionName::At(_)));
        for option in rows {
            let spec = EngineSpec { options: option.example(), ..Default::default() };
            let sent = serde_json::to_value(body(&spec)).unwrap();
            let expected = option.value(&spec.options).unwrap();
            assert_eq!(option.docker.read(&sent), Some(&expected), "{}", option.name());
        }
    }

    #[test]
    fn an_old_engine_does_not_mount_a_whole_volume_in_place_of_a_directory() {
        let mount = Mount { kind: MountKind::Volume, subdirectory: "a".into(), ..Mount::default() };
        let spec = EngineSpec { mounts: vec![mount], ..Default::default() };
        assert!(unsupported(&spec, ApiVersion(1, 44)).unwrap().contains("Docker 26"));
        assert_eq!(unsupported(&spec, ApiVersion(1, 45)), None);
    }

    #[test]
    fn an_old_engine_refuses_the_options_that_it_would_ignore() {
        let on_network = |options: Value| {
            let mut spec = EngineSpec::default();
            spec.options.network_options.insert("lan".into(), options);
            spec
        };
        let mut annotated = EngineSpec::default();
        annotated.options.host_config.insert("Annotations".into(), serde_json::json!({"a": "b"}));
        let named =
            serde_json::json!({"DriverOpts": {"com.docker.network.endpoint.ifname": "lan"}});

        for (spec, since, release) in [
            (annotated, 43, "Docker 24"),
            (on_network(serde_json::json!({"MacAddress": "02:00:00:00:00:01"})), 44, "Docker 25"),
            (on_network(named), 48, "Docker 28"),
        ] {
            assert!(unsupported(&spec, ApiVersion(1, since - 1)).unwrap().contains(release));
            assert_eq!(unsupported(&spec, ApiVersion(1, since)), None);
        }
    }

    #[test]
    fn host_names_are_truncated_to_the_kernel_limit() {
        assert_eq!(host_name("a-b-1"), "a-b-1");
        assert_eq!(host_name(&format!("{}-1", "x".repeat(62))), "x".repeat(62));
    }

    #[test]
    fn a_pause_makes_no_container_unhealthy() {
        for (exit_codes, streak, retries, expected) in [
            (&[][..], 0, None, Health::Starting),
            (&[1, 1], 2, Some(0), Health::Starting),
            (&[0, 1], 1, None, Health::Healthy),
            (&[0, 1], 1, Some(1), Health::Unhealthy),
            (&[1, 1, 1], 3, None, Health::Unhealthy),
        ] {
            let log: Vec<_> =
                exit_codes.iter().map(|code| serde_json::json!({"ExitCode": code})).collect();
            let check =
                serde_json::json!({"Status": "unhealthy", "FailingStreak": streak, "Log": log});
            assert_eq!(health(&serde_json::from_value(check).unwrap(), retries), expected);
        }
    }
}
