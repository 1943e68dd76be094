//! The fields of `inspect` that a client can set, answered from its [stored request](crate::stored_request).

use serde_json::{Map, Value};
use smr_model::spec::{ContainersSpec, RestartPolicy, UPDATABLE_KEYS};

use super::{ContainerView, JoinedNetwork, list_or_null, object, texts, unescape};
use crate::{
    create::{
        Endpoint,
        endpoint::{links_on, split_link},
    },
    network::BRIDGE,
    request::is_zero,
    stored_request::{self, CONTAINER, means_network, object_at, valid_fields},
};

/// Fields that the engine or the image fills in, unless the client gives them a value.
const DEFAULTED: &[&str] = &[
    "ArgsEscaped",
    "CgroupnsMode",
    "Hostname",
    "IpcMode",
    "MacAddress",
    "MaskedPaths",
    "MemorySwap",
    "OnBuild",
    "OomKillDisable",
    "ReadonlyPaths",
    "Runtime",
    "SecurityOpt",
    "Shell",
    "ShmSize",
    "StopSignal",
    "User",
    "WorkingDir",
];

/// Fields that are not copied whole. Most are merged with those of the image.
const MERGED: &[&str] = &[
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "HostConfig",
    "Image",
    "Labels",
    "LogConfig",
    "NetworkingConfig",
    "Volumes",
];

/// The request of a container.
pub(super) struct SentRequest {
    config: Value,
    host: Value,
    /// Whether a client sent it. Otherwise it has only what the engine cannot tell.
    is_stored: bool,
}

impl SentRequest {
    /// Reads the stored request, or converts a definition that has none.
    pub(super) fn new(view: &ContainerView<'_>) -> Self {
        let stored = stored_request::read(view.definition);
        let is_stored = stored.is_some();
        let request = stored.unwrap_or_default();
        let mut host = valid_fields(&request["HostConfig"], "HostConfig");
        let mut config = valid_fields(&request, "Config");

        if is_stored {
            apply_updates(view.spec, &mut host);
            normalize(view, &mut host);
        } else {
            config.insert("Env".to_owned(), view.spec.envs.iter().map(|it| unescape(it)).collect());
            let streams = ["AttachStdin", "AttachStdout", "AttachStderr"];
            config.extend(streams.map(|key| (key.to_owned(), false.into())));
        }
        let policy = restart_policy(view.spec, host.get("RestartPolicy"));
        host.insert("RestartPolicy".to_owned(), policy);
        host.insert("NetworkMode".to_owned(), view.network_mode().into());

        Self { config: config.into(), host: host.into(), is_stored }
    }

    /// Returns the variables.
    pub(super) fn variables(&self) -> Vec<String> {
        texts(&self.config["Env"])
    }

    /// Returns the command of the health check, if the client gave one.
    pub(super) fn health_command(&self) -> Vec<String> {
        texts(&self.config["Healthcheck"]["Test"])
    }

    /// Replaces the settings in an engine's response, which has them converted and with the cluster's additions.
    /// `image` is the `Config` of the image, or null.
    pub(super) fn restore(&self, response: &mut Value, image: &Value) {
        let config = object_at(response, &["Config"]);
        self.restore_fields(config, &self.config, "Config");
        if self.is_stored && self.config["StopTimeout"].is_null() {
            config.shift_remove("StopTimeout");
        }
        // The engine is also told to expose each published port.
        let is_replaced = self.is_stored && image.is_object();
        if let Some(ports) = config.get_mut("ExposedPorts").filter(|_| is_replaced) {
            ports.clone_from(&image["ExposedPorts"]);
        }
        self.restore_fields(object_at(response, &["HostConfig"]), &self.host, "HostConfig");

        for key in ["ExposedPorts", "Volumes"] {
            for name in self.config[key].as_object().into_iter().flat_map(Map::keys) {
                object_at(response, &["Config", key, name]);
            }
        }
        for (key, value) in valid_fields(&self.config["Healthcheck"], "Health") {
            if !is_zero(&value) {
                object_at(response, &["Config", "Healthcheck"]).insert(key, value);
            }
        }

        if self.is_stored {
            let (log, sent) =
                (object_at(response, &["HostConfig", "LogConfig"]), &self.host["LogConfig"]);
            let options = sent["Config"].as_object().cloned().unwrap_or_default();
            log.insert("Config".to_owned(), options.into());
        }
    }

    fn restore_fields(&self, shown: &mut Map<String, Value>, sent: &Value, kind: &str) {
        for (key, _) in CONTAINER.fields(kind).filter(|(key, _)| !MERGED.contains(key)) {
            let value = &sent[key];
            if DEFAULTED.contains(&key) && is_zero(value) {
                continue;
            }

            if !value.is_null() {
                shown.insert(key.to_owned(), value.clone());
            } else if let Some(added) =
                shown.get_mut(key).filter(|it| self.is_stored && !is_zero(it))
            {
                *added = match added {
                    Value::Bool(_) => false.into(),
                    Value::Number(_) => 0.into(),
                    Value::String(_) => "".into(),
                    _ => Value::Null,
                };
            }
        }
    }

    /// Returns the settings of the container on a network.
    pub(super) fn endpoint(
        &self,
        spec: &ContainersSpec,
        network: &JoinedNetwork<'_>,
    ) -> Vec<(&'static str, Value)> {
        let aliases = list_or_null(network.aliases.to_vec());
        if !self.is_stored {
            return vec![("Aliases", aliases)];
        }

        // Earlier releases did not record a later join in the request, so an entry may be outdated.
        let is_current = |settings: &Value| {
            Endpoint::parse(network.name, settings).is_ok_and(|sent| {
                sent.aliases.iter().all(|it| network.aliases.contains(it))
                    && network.aliases.iter().all(|it| sent.aliases.contains(it))
            })
        };
        let entries = self.config["NetworkingConfig"]["EndpointsConfig"].as_object();
        let entry = entries.into_iter().flatten().find(|(key, settings)| {
            means_network(key, network.name, network.id) && is_current(settings)
        });
        let sent: Value = match entry {
            Some((_, settings)) => valid_fields(settings, "Endpoint").into(),
            None => {
                let mut options = spec
                    .engine
                    .network_options
                    .get(network.engine_name)
                    .cloned()
                    .unwrap_or_default();
                object_at(&mut options, &[]).insert("Aliases".to_owned(), aliases);
                options
            }
        };

        let mut fields = vec![
            ("Aliases", sent["Aliases"].clone()),
            ("DriverOpts", sent["DriverOpts"].clone()),
            ("GwPriority", sent["GwPriority"].as_i64().unwrap_or(0).into()),
            ("Links", list_or_null(remaining_links(spec, network.engine_name, &sent["Links"]))),
        ];
        fields.extend(sent.get("IPAMConfig").map(|it| ("IPAMConfig", it.clone())));
        fields
    }
}

/// Takes the limits from the definition, where `docker update` changes them.
fn apply_updates(spec: &ContainersSpec, host: &mut Map<String, Value>) {
    const NANOS_PER_MILLI: u64 = 1_000_000;
    let options = &spec.engine;

    // The definition rounds the CPUs up.
    let sent_nanos = host.get("NanoCpus").and_then(Value::as_u64);
    let nanos = spec.cpus.map_or(0, |cpus| {
        let exact = sent_nanos.filter(|it| it.div_ceil(NANOS_PER_MILLI) == cpus.0);
        exact.unwrap_or(cpus.0.saturating_mul(NANOS_PER_MILLI))
    });
    let swap = options.memory_swap.map(|it| it.0.into());
    let swap: Value =
        swap.or_else(|| options.host_config.get("MemorySwap").cloned()).unwrap_or_default();

    let limits = [
        ("NanoCpus", nanos.into()),
        ("Memory", spec.memory.map_or(0, |it| it.0).into()),
        ("MemoryReservation", spec.memory_reservation.map_or(0, |it| it.0).into()),
        ("MemorySwap", swap),
        ("CpuShares", options.cpu_shares.unwrap_or(0).into()),
        ("CpusetCpus", options.cpuset.as_str().into()),
        ("PidsLimit", options.pids_limit.into()),
    ];
    let others = UPDATABLE_KEYS
        .map(|key| (key, options.host_config_value(key).cloned().unwrap_or_default()));
    host.extend(limits.into_iter().chain(others).map(|(key, value)| (key.to_owned(), value)));
}

/// Rewrites the fields that Docker does not return as they were sent.
fn normalize(view: &ContainerView<'_>, host: &mut Map<String, Value>) {
    if host.get("MemorySwappiness").is_some_and(|it| *it == -1) {
        host.shift_remove("MemorySwappiness");
    }

    let ports = host.get_mut("PortBindings").and_then(Value::as_object_mut);
    for binding in
        ports.into_iter().flat_map(Map::values_mut).filter_map(Value::as_array_mut).flatten()
    {
        let sent: Value = valid_fields(binding, "Binding").into();
        let text = |key: &'static str| (key, sent[key].as_str().unwrap_or_default().into());
        *binding = object(vec![text("HostIp"), text("HostPort")]);
    }

    if let (Some(links), Some(primary)) = (host.get_mut("Links"), view.networks.first()) {
        let mut kept = remaining_links(view.spec, primary.engine_name, links);
        for link in kept.iter_mut().filter(|_| view.network_mode() == BRIDGE) {
            let (target, alias) = split_link(link);
            *link = format!("/{target}:/{}/{alias}", view.name);
        }
        *links = list_or_null(kept);
    }
}

/// Returns the links that `docker rm --link` has not removed from a network.
fn remaining_links(spec: &ContainersSpec, network: &str, sent: &Value) -> Vec<String> {
    let alias = |link: &str| split_link(link).1;
    let kept: Vec<String> = links_on(spec, network).into_iter().map(alias).collect();
    texts(sent).into_iter().filter(|link| kept.contains(&alias(link))).collect()
}

/// Returns the definition's restart policy, under the client's name for it.
fn restart_policy(spec: &ContainersSpec, sent: Option<&Value>) -> Value {
    let name = match spec.restart {
        RestartPolicy::Always if sent.is_some_and(|it| it["Name"] == "unless-stopped") => {
            "unless-stopped"
        }
        RestartPolicy::Always => "always",
        RestartPolicy::OnFailure => "on-failure",
        RestartPolicy::Never => "no",
    };
    let attempts = spec.restart_attempts.unwrap_or(0);
    object(vec![("Name", name.into()), ("MaximumRetryCount", attempts.into())])
}
