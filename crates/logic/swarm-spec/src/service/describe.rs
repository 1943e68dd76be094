//! The `ServiceSpec` that clients see for a definition.

use std::collections::BTreeMap;

use serde_json::Value;
use smr_model::{
    Bytes, Cpus, Definition, GoDuration, Kind, ObjectKey, Ulimit,
    annotations::SWARM_ID,
    docker_names::swarm_node_id,
    spec::{
        CONTAINER_OPTIONS, ContainersSpec, EndpointMode, FailureAction, Healthcheck, NetworkRef,
        Permissions, RestartPolicy, UpdateOrder, UpdatePolicy, VolumeType,
    },
};

use super::{
    Conversion, FORCE_LABEL, Names, OWN_LABELS, containers,
    endpoint::{describe_ports, keep_dynamic_ports},
    object,
    shape::in_order,
    update::without_rollback,
};
use crate::identity;

/// A `Names` implementation without access to the cluster. It resolves only the nodes that the
/// given specification's constraints name.
pub(super) struct NoLookups<'a>(pub(super) &'a ContainersSpec);

impl Names for NoLookups<'_> {
    fn network(&self, _: &str) -> Option<(String, NetworkRef)> {
        None
    }

    fn data(&self, _: Kind, _: &str) -> Option<(ObjectKey, String)> {
        None
    }

    fn node(&self, id: &str) -> Option<String> {
        let rules = self.0.placement.iter().flat_map(|it| &it.constraints);
        let mut names = rules.filter_map(|rule| rule.strip_prefix("node.name")?.get(2..));
        names.find(|name| swarm_node_id(name) == id).map(str::to_owned)
    }
}

/// Returns the service spec for a generation of a `containers` object. This is the spec that a
/// client sent, plus any later `smrctl` changes. If no client sent a spec, it is derived from the
/// definition.
pub fn current_spec(definition: &Definition) -> Value {
    let definition = &*without_rollback(definition);
    let Some(stored) = containers(definition) else { return Value::Null };
    as_sent(definition, stored).unwrap_or_else(|| {
        let mut spec = describe(stored);
        spec["Name"] = identity::name(definition).into();
        spec["Labels"] = identity::labels(definition).into_iter().collect();
        spec
    })
}

fn as_sent(definition: &Definition, stored: &ContainersSpec) -> Option<Value> {
    // Validate the stored request again: any user who may apply definitions can write the
    // annotation.
    let names = NoLookups(stored);
    let mut request = super::normalize(&identity::request(definition)?, &names).ok()?;
    let id = definition.meta.annotations.get(SWARM_ID)?;
    let mut sent = Conversion::run(&request, id, &names).ok()?.spec;
    keep_dynamic_ports(&mut sent, stored);
    // These fields depend on cluster lookups, which are unavailable here. Copy them, so that they
    // do not appear to have changed.
    sent.networks.clone_from(&stored.networks);
    sent.network_mode.clone_from(&stored.network_mode);
    sent.engine.network_options.clone_from(&stored.engine.network_options);
    sent.aliases.clone_from(&stored.aliases);
    sent.secrets.clone_from(&stored.secrets);
    sent.resources.clone_from(&stored.resources);
    sent.healthcheck.clone_from(&stored.healthcheck);
    sent.endpoint = stored.endpoint;
    if sent != *stored {
        let (mode, mut after) = (super::mode(&request), describe(stored));
        let mut before = describe(&sent);
        // `describe` cannot distinguish a global job from a global service that is never restarted.
        // If the derived mode differs from the request's mode, keep the request's.
        if [&before, &after].map(super::mode) != [mode; 2] {
            (before["Mode"], after["Mode"]) = (Value::Null, Value::Null);
        }
        overlay(&mut request, &before, &after);
    }
    Some(request)
}

/// Writes the differences between `before` and `after` into `target`.
fn overlay(target: &mut Value, before: &Value, after: &Value) {
    let (Value::Object(old), Value::Object(new), true) = (before, after, target.is_object()) else {
        return after.clone_into(target);
    };
    for key in old.keys().chain(new.keys()).filter(|key| before[key] != after[key]) {
        match (new.get(key), &mut *target) {
            (None, Value::Object(fields)) => drop(fields.shift_remove(key)),
            (_, target) => overlay(&mut target[key], &before[key], &after[key]),
        }
    }
}

fn nanos(duration: Option<GoDuration>) -> Value {
    duration.map(|it| i64::try_from(it.0.as_nanos()).unwrap_or(i64::MAX)).into()
}

fn strings(list: &[String]) -> Value {
    list.into()
}

fn map(map: &BTreeMap<String, String>) -> Value {
    if map.is_empty() { Value::Null } else { map.clone().into_iter().collect() }
}

/// Returns a spec without name and labels.
fn describe(spec: &ContainersSpec) -> Value {
    let (ends, count) = (spec.restart != RestartPolicy::Always, spec.replica_count());
    let (mode, counts) = match (spec.is_global(), spec.max_concurrent) {
        (true, _) => (if ends { "GlobalJob" } else { "Global" }, object(&[])),
        (false, None) => ("Replicated", object(&[("Replicas", count.into())])),
        (false, Some(limit)) => (
            "ReplicatedJob",
            object(&[("MaxConcurrent", limit.into()), ("TotalCompletions", count.into())]),
        ),
    };
    let resolution = if spec.endpoint == Some(EndpointMode::Dns) { "dnsrr" } else { "vip" };
    object(&[
        ("TaskTemplate", task(spec)),
        ("Mode", object(&[(mode, counts)])),
        ("UpdateConfig", spec.update.as_ref().map(update_config).into()),
        ("RollbackConfig", spec.rollback.as_ref().map(update_config).into()),
        (
            "EndpointSpec",
            object(&[("Mode", resolution.into()), ("Ports", describe_ports(spec).into())]),
        ),
    ])
}

fn update_config(policy: &UpdatePolicy) -> Value {
    let action = match policy.on_failure {
        None | Some(FailureAction::Pause) => "pause",
        Some(FailureAction::Continue) => "continue",
        Some(FailureAction::Rollback) => "rollback",
    };
    let order =
        if policy.order == Some(UpdateOrder::StartFirst) { "start-first" } else { "stop-first" };
    object(&[
        ("Parallelism", policy.parallelism.unwrap_or(1).into()),
        ("Delay", nanos(policy.delay)),
        ("FailureAction", action.into()),
        ("Monitor", nanos(policy.monitor)),
        ("MaxFailureRatio", policy.max_failure_ratio.map_or(0.into(), Value::from)),
        ("Order", order.into()),
    ])
}

fn task(spec: &ContainersSpec) -> Value {
    let network = |name: &str, aliases: &[String]| {
        object(&[("Target", name.into()), ("Aliases", strings(aliases))])
    };
    let networks = spec.networks.iter().map(|it| network(&it.name, &it.aliases));
    let mode = matches!(spec.network_mode.as_str(), "host" | "none")
        .then(|| network(&spec.network_mode, &[]));
    let log = spec.logging.as_ref();
    let log =
        log.map(|it| object(&[("Name", it.driver.as_str().into()), ("Options", map(&it.options))]));
    let forced = spec.labels.get(FORCE_LABEL).and_then(|it| it.parse::<u32>().ok());

    let mut task = object(&[
        ("ContainerSpec", container(spec)),
        ("Resources", resources(spec)),
        ("RestartPolicy", restart_policy(spec)),
        ("Placement", placement(spec)),
        ("Networks", networks.chain(mode).collect()),
        ("LogDriver", log.into()),
        ("ForceUpdate", forced.unwrap_or(0).into()),
        ("Runtime", "container".into()),
    ]);
    for option in CONTAINER_OPTIONS {
        option.swarm.write(&mut task, option.value(&spec.engine));
    }
    task["ContainerSpec"] = in_order(&task["ContainerSpec"], "Container");
    task
}

fn resources(spec: &ContainersSpec) -> Value {
    let amounts = |cpus: Option<Cpus>, memory: Option<Bytes>| {
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        object(&[
            ("NanoCPUs", cpus.map(|it| signed(it.0.saturating_mul(1_000_000))).into()),
            ("MemoryBytes", memory.map(|it| signed(it.0)).into()),
        ])
    };
    object(&[
        ("Limits", amounts(spec.cpus, spec.memory)),
        ("Reservations", amounts(spec.cpu_reservation, spec.memory_reservation)),
    ])
}

fn restart_policy(spec: &ContainersSpec) -> Value {
    let condition = match spec.restart {
        RestartPolicy::Always => "any",
        RestartPolicy::OnFailure => "on-failure",
        RestartPolicy::Never => "none",
    };
    object(&[
        ("Condition", condition.into()),
        ("Delay", nanos(spec.restart_delay)),
        ("MaxAttempts", spec.restart_attempts.unwrap_or(0).into()),
        ("Window", nanos(spec.restart_window)),
    ])
}

fn placement(spec: &ContainersSpec) -> Value {
    let rules = spec.placement.clone().unwrap_or_default();
    let spread =
        |it: &String| object(&[("Spread", object(&[("SpreadDescriptor", it.as_str().into())]))]);
    let platform = |it: &String| {
        let (os, rest) =
            it.split_once('/').unwrap_or(if it == "linux" { (it, "") } else { ("", it) });
        object(&[("OS", os.into()), ("Architecture", rest.split('/').next().into())])
    };
    object(&[
        ("Constraints", strings(&rules.constraints)),
        ("Preferences", rules.spread_over.iter().map(spread).collect()),
        ("MaxReplicas", rules.max_per_node.into()),
        ("Platforms", rules.platforms.iter().map(platform).collect()),
    ])
}

fn container(spec: &ContainersSpec) -> Value {
    let mut labels = spec.labels.clone();
    labels.retain(|key, _| !key.starts_with(OWN_LABELS) && !key.starts_with("com.docker.swarm."));
    let hosts = spec.extra_hosts.iter().flat_map(|(name, addresses)| {
        addresses.split(',').map(move |address| format!("{} {name}", address.trim()))
    });
    let dns = object(&[("Nameservers", strings(&spec.dns)), ("Search", strings(&spec.dns_search))]);
    let ulimit = |it: Ulimit| {
        object(&[("Name", it.name.into()), ("Soft", it.soft.into()), ("Hard", it.hard.into())])
    };
    let secrets = spec.secrets.iter();
    let secrets = secrets
        .map(|it| file("Secret", &it.group, &it.name, &it.path(), it.permissions.as_ref(), 0o444));
    let configs = spec.resources.iter();
    let configs = configs.map(|it| {
        file("Config", &it.group, &it.name, &it.mount_point, it.permissions.as_ref(), 0o644)
    });
    object(&[
        ("Image", spec.image_reference().into()),
        ("Labels", map(&labels)),
        ("Command", strings(&spec.entrypoint)),
        ("Args", strings(&spec.args)),
        ("Hostname", spec.engine.hostname.as_str().into()),
        ("Env", strings(&spec.envs)),
        ("Dir", spec.working_dir.as_str().into()),
        ("User", spec.user.as_str().into()),
        ("Groups", strings(&spec.group_add)),
        ("Init", spec.init.into()),
        ("StopSignal", spec.stop_signal.as_str().into()),
        ("ReadOnly", spec.read_only.into()),
        ("Mounts", mounts(spec).into()),
        ("StopGracePeriod", nanos(spec.stop_timeout)),
        ("Healthcheck", spec.healthcheck.as_ref().map(health_check).into()),
        ("Hosts", hosts.collect()),
        ("DNSConfig", dns),
        ("Secrets", secrets.collect()),
        ("Configs", configs.collect()),
        ("Isolation", "default".into()),
        ("Sysctls", map(&spec.sysctls)),
        ("CapabilityAdd", strings(&spec.capabilities)),
        (
            "Ulimits",
            smr_model::ulimits(&spec.ulimits).unwrap_or_default().into_iter().map(ulimit).collect(),
        ),
    ])
}

fn health_check(check: &Healthcheck) -> Value {
    let kind = if check.command.is_empty() { "NONE" } else { "CMD" };
    let test = [kind].into_iter().chain(check.command.iter().map(String::as_str));
    object(&[
        ("Test", test.filter(|_| !check.inherits_command()).collect()),
        ("Interval", nanos(check.interval)),
        ("Timeout", nanos(check.timeout)),
        ("StartPeriod", nanos(check.start_period)),
        ("StartInterval", nanos(check.start_interval)),
        ("Retries", check.retries.into()),
    ])
}

fn mounts(spec: &ContainersSpec) -> Vec<Value> {
    let mount = |kind: &str, source: &str, target: &str, is_read_only: bool| {
        object(&[
            ("Type", kind.into()),
            ("Source", source.into()),
            ("Target", target.into()),
            ("ReadOnly", is_read_only.into()),
        ])
    };
    let listed = spec.volumes.iter().filter_map(|it| match it.kind {
        VolumeType::Bind => Some(mount("bind", &it.host_path, &it.mount_point, it.read_only)),
        VolumeType::Volume => Some(mount("volume", &it.name, &it.mount_point, it.read_only)),
        VolumeType::Tmpfs => Some(mount("tmpfs", "", &it.mount_point, it.read_only)),
        VolumeType::Files => None,
    });
    let anonymous =
        spec.engine.anonymous_volumes.iter().map(|path| mount("volume", "", path, false));
    listed
        .chain(anonymous)
        .chain(spec.tmpfs.keys().map(|path| mount("tmpfs", "", path, false)))
        .collect()
}

/// Describes a mounted secret or config. A definition does not contain the id, so the name is
/// reported as the id too.
fn file(
    noun: &str,
    group: &str,
    name: &str,
    path: &str,
    rights: Option<&Permissions>,
    mode: u32,
) -> Value {
    let (name, rights) =
        (Value::from(format!("{group}_{name}")), rights.cloned().unwrap_or_default());
    let file = object(&[
        ("Name", path.into()),
        ("UID", rights.owner.unwrap_or(0).to_string().into()),
        ("GID", rights.group.unwrap_or(0).to_string().into()),
        ("Mode", rights.permissions.unwrap_or(mode).into()),
    ]);
    object(&[("File", file), (&format!("{noun}ID"), name.clone()), (&format!("{noun}Name"), name)])
}

#[cfg(test)]
mod tests {
    use smr_model::spec::OptionName;

    use super::*;

    #[test]
    fn every_option_with_a_path_is_described_and_read_back() {
        let rows = CONTAINER_OPTIONS.iter().filter(|it| matches!(it.swarm, OptionName::At(_)));
        for option in rows {
            let engine = option.example();
            let spec = ContainersSpec { image: "web".into(), engine, ..ContainersSpec::default() };
            let names = NoLookups(&spec);
            let mut request = super::super::normalize(&describe(&spec), &names).unwrap();
            request["Name"] = "web".into();
            let read = Conversion::run(&request, "id", &names).unwrap().spec;
            assert_eq!(read.engine, spec.engine);
        }
    }
}
