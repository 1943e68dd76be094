//! Validation of `containers` and their init containers.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    Problems, engine_options, image, is_host_name, lifecycle, mounts, names, placement, ports,
    probes, process, routes, schedules,
};
use crate::{
    annotations::DOCKER_ID,
    definition::Meta,
    mode,
    parser::field_path,
    spec::{ContainersSpec, Dependency, Permissions, Reschedule, RestartPolicy, SecretChange},
};

/// Maximum number of replicas per object.
const MAX_REPLICAS: u32 = 1000;
/// Maximum number of aliases per network. Each is a record in every node's resolver.
const MAX_ALIASES: usize = 256;

pub(super) fn spec(meta: &Meta, spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    image_and_tag(spec, root, problems);
    if spec.replica_count() > MAX_REPLICAS {
        let message = format!("{} is too many", spec.replica_count());
        problems.error(format!("{root}.replicas"), message, "allowed: 0 to 1000");
    }
    // These checks catch typing errors in files. Docker accepts more, and so its clients may too.
    if !meta.annotations.contains_key(DOCKER_ID) {
        process::likely_mistakes(spec, root, problems);
    }
    process::all(spec, root, problems);
    dependencies(meta, spec, root, problems);
    probes::all(spec, root, problems);
    networks(spec, root, problems);
    ports::all(spec, root, problems);
    routes::all(spec, root, problems);
    mounts::all(spec, root, problems);
    references(spec, root, problems);
    process::limits(spec, root, problems);
    placement::all(spec, root, problems);
    liveness(spec, root, problems);
    lifecycle::all(spec, root, problems);
    schedules::all(spec, root, problems);
    super::members::all(spec, root, problems);
    engine_options::all(&spec.engine, root, problems);
    names::labels(&spec.labels, &format!("{root}.labels"), problems);
}

/// Validates an init container. It runs once, so replication and probe fields have no effect.
pub(super) fn init(meta: &Meta, init: &ContainersSpec, problems: &mut Problems) {
    unused_in_init(init, problems);
    forbidden_in_init(init, problems);

    let relevant = ContainersSpec {
        replicas: None,
        dependencies: Vec::new(),
        readiness: Vec::new(),
        liveness: Vec::new(),
        ports: Vec::new(),
        routes: Vec::new(),
        endpoint: None,
        spread: None,
        placement: None,
        reschedule: Reschedule::default(),
        reschedule_grace: None,
        update: None,
        restart_attempts: None,
        manual_start: false,
        remove_when_done: false,
        engine_name: String::new(),
        ..init.clone()
    };
    spec(meta, &relevant, "initContainer", problems);
}

fn unused_in_init(init: &ContainersSpec, problems: &mut Problems) {
    let unused = [
        ("replicas", init.replicas.is_some()),
        ("dependencies", !init.dependencies.is_empty()),
        ("readiness", !init.readiness.is_empty()),
        ("liveness", !init.liveness.is_empty()),
        ("ports", !init.ports.is_empty()),
        ("endpoint", init.endpoint.is_some()),
        ("spread", init.spread.is_some()),
        ("placement", init.placement.is_some()),
        ("reschedule", init.reschedule != Reschedule::default()),
        ("rescheduleGrace", init.reschedule_grace.is_some()),
        ("update", init.update.is_some()),
        ("restart", init.restart != RestartPolicy::default()),
        ("restartAttempts", init.restart_attempts.is_some()),
        ("keepContainer", init.keep_container),
        ("manualStart", init.manual_start),
        ("removeWhenDone", init.remove_when_done),
        ("engineName", !init.engine_name.is_empty()),
    ];
    for (field, is_set) in unused {
        if is_set {
            let path = format!("initContainer.{field}");
            problems.warning(path, "has no effect on an init container", "");
        }
    }
}

fn forbidden_in_init(init: &ContainersSpec, problems: &mut Problems) {
    for (field, is_set) in [
        ("schedule", init.schedule.is_some()),
        ("jobs", !init.jobs.is_empty()),
        ("backup", init.backup.is_some()),
        ("standby", init.standby.is_some()),
        ("autoUpdate", init.auto_update.is_some()),
        ("members", init.members.is_some()),
        ("postStart", !init.post_start.is_empty()),
        ("preStop", !init.pre_stop.is_empty()),
        ("volumesFrom", !init.volumes_from.is_empty()),
    ] {
        if is_set {
            problems.error(
                format!("initContainer.{field}"),
                "an init container runs before its replica",
                "move it to `spec`",
            );
        }
    }

    let ingress = init.ports.iter().enumerate().filter(|(_, port)| port.is_ingress());
    let routes = (!init.routes.is_empty()).then(|| "routes".to_owned());
    for field in ingress.map(|(index, _)| format!("ports[{index}].mode")).chain(routes) {
        let message = "an init container receives no connections";
        problems.error(format!("initContainer.{field}"), message, "move it to `spec`");
    }
}

fn image_and_tag(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if spec.image.is_empty() {
        problems.error(
            format!("{root}.image"),
            "is missing",
            "specify an image, for example `nginx`",
        );
        return;
    }
    match image::check(&spec.image, &spec.tag) {
        Ok(()) => {}
        Err(image::Fault::Image(message)) => problems.error(format!("{root}.image"), message, ""),
        Err(image::Fault::Tag(message)) => problems.error(format!("{root}.tag"), message, ""),
    }
}

fn dependencies(meta: &Meta, spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, dependency) in spec.dependencies.iter().enumerate() {
        let path = format!("{root}.dependencies[{index}]");
        if !dependency.prefix.is_empty() {
            names::prefix(&dependency.prefix, &format!("{path}.prefix"), problems);
        }
        names::name(&dependency.group, &format!("{path}.group"), true, problems);
        if dependency.name != "*" {
            names::name(&dependency.name, &format!("{path}.name"), true, problems);
        }
        if dependency.timeout.is_some_and(|t| t.0.is_zero()) {
            problems.error(format!("{path}.timeout"), "must be greater than 0", "");
        }
        if depends_on_itself(meta, dependency) {
            let message = format!("depends on itself, as `{}`", dependency.name);
            problems.error(
                format!("{path}.name"),
                message,
                "a dependency must refer to other replicas",
            );
        }
    }
}

fn depends_on_itself(meta: &Meta, dependency: &Dependency) -> bool {
    if dependency.group != meta.group {
        return false;
    }
    let own_replica = dependency
        .name
        .strip_prefix(&format!("{}-{}-", meta.group, meta.name))
        .is_some_and(|index| !index.is_empty() && index.chars().all(|c| c.is_ascii_digit()));
    dependency.name == "*" || dependency.name == meta.name || own_replica
}

fn networks(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    network_attachments(spec, root, problems);
    network_mode(spec, root, problems);
    name_resolution(spec, root, problems);
}

fn network_attachments(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (index, network) in spec.networks.iter().enumerate() {
        let path = format!("{root}.networks[{index}].name");
        if !mounts::engine_name(&network.name) {
            let message = format!("`{}` is not a valid network name", network.name);
            problems.error(&path, message, "");
        }
        if !seen.insert(&network.name) {
            let message = format!("network `{}` is listed twice", network.name);
            problems.error(path, message, "networks are identified by name only");
        }
        for (field, aliases) in
            [("aliases", &network.aliases), ("engineAliases", &network.engine_aliases)]
        {
            let path = format!("{root}.networks[{index}].{field}");
            if aliases.len() > MAX_ALIASES {
                problems.error(&path, format!("has {} entries", aliases.len()), "at most 256");
            }
            for (index, alias) in aliases.iter().enumerate().take(MAX_ALIASES) {
                dns_name(alias, &format!("{path}[{index}]"), problems);
            }
        }
    }
}

fn network_mode(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let mode = spec.network_mode.strip_prefix("container:").unwrap_or(&spec.network_mode);
    if !spec.network_mode.is_empty() && !mounts::engine_name(mode) {
        let message = format!("`{}` is not a network mode", spec.network_mode);
        let hint = "allowed: `bridge`, `host`, `none`, `container:NAME` or the name of a network";
        problems.error(format!("{root}.network_mode"), message, hint);
    }
    if !spec.has_addresses() {
        let message = format!("cannot be combined with `network_mode: {}`", spec.network_mode);
        let is_set =
            [("networks", !spec.networks.is_empty()), ("endpoint", spec.endpoint.is_some())];
        for (field, _) in is_set.iter().filter(|(_, is_set)| *is_set) {
            problems.error(format!("{root}.{field}"), message.clone(), "remove one of the two");
        }
    }
}

fn name_resolution(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, server) in spec.dns.iter().enumerate() {
        if server.parse::<IpAddr>().is_err() {
            let message = format!("`{server}` is not an IP address");
            problems.error(format!("{root}.dns[{index}]"), message, "");
        }
    }

    for (index, alias) in spec.aliases.iter().enumerate() {
        let path = format!("{root}.aliases[{index}]");
        if dns_name(alias, &path, problems) && spec.network_mode == "host" {
            problems.warning(&path, "has no effect with `network_mode: host`", "");
        }
    }

    for (host, address) in &spec.extra_hosts {
        let path = field_path(&format!("{root}.extraHosts"), host);
        if host.is_empty() || host.contains(|c: char| c.is_whitespace() || c == ':') {
            problems.error(&path, format!("`{host}` is not a host name"), "");
        }
        let is_valid =
            |address: &str| address == "host-gateway" || address.parse::<IpAddr>().is_ok();
        if !address.split(',').map(str::trim).all(is_valid) {
            let message = format!("`{address}` is not an IP address");
            problems.error(&path, message, "allowed: an IP address or `host-gateway`");
        }
    }
}

/// Validates a DNS name and returns whether it is valid.
fn dns_name(name: &str, path: &str, problems: &mut Problems) -> bool {
    let is_valid = is_host_name(name);
    if !is_valid {
        let message = format!("`{name}` is not a valid DNS name");
        problems.error(path, message, "allowed: letters, digits, `-`, `_` and `.`");
    }
    is_valid
}

fn references(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, configuration) in spec.configurations.iter().enumerate() {
        let path = format!("{root}.configurations[{index}]");
        names::name(&configuration.group, &format!("{path}.group"), false, problems);
        names::name(&configuration.name, &format!("{path}.name"), false, problems);
    }
    for (index, it) in spec.resources.iter().enumerate() {
        let path = format!("{root}.resources[{index}]");
        file("resource", [&it.group, &it.name, &it.key], it.permissions.as_ref(), &path, problems);
    }
    for (index, it) in spec.secrets.iter().enumerate() {
        let path = format!("{root}.secrets[{index}]");
        file("secret", [&it.group, &it.name, &it.key], it.permissions.as_ref(), &path, problems);
        if !it.signal.is_empty() && it.on_change != SecretChange::Rewrite {
            problems.error(format!("{path}.signal"), "requires `onChange: rewrite`", "");
        }
    }
}

/// Validates the reference to a key of another object, and the mode of the file that gets it.
fn file(
    kind: &str,
    [group, name, key]: [&str; 3],
    permissions: Option<&Permissions>,
    path: &str,
    problems: &mut Problems,
) {
    names::name(group, &format!("{path}.group"), false, problems);
    names::name(name, &format!("{path}.name"), false, problems);
    if key.is_empty() {
        let hint = format!("specify a key from the {kind}'s `data` or `binaryData`");
        problems.error(format!("{path}.key"), "is missing", &hint);
    }
    if let Some(mode) =
        permissions.and_then(|it| it.permissions).filter(|mode| *mode > mode::MAX_MODE)
    {
        let message = format!("mode {mode} (octal {mode:o}) is too large");
        let hint = "use octal with a leading zero, for example `0644`";
        problems.error(format!("{path}.permissions.permissions"), message, hint);
    }
}

fn liveness(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if spec.restart == RestartPolicy::Never && !spec.liveness.is_empty() {
        let message = "has no effect with `restart: never`";
        problems.warning(format!("{root}.liveness"), message, "");
    }
}
