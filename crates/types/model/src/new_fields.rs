//! Fields that nodes of the first release do not know and would silently ignore.

use serde_json::Value;

use crate::{
    Feature,
    definition::{Definition, Spec},
    spec::{CONTAINER_OPTIONS, ContainersSpec},
};

/// New fields of list items in a `containers` spec, by list name.
const NEW_LIST_FIELDS: &[(&str, &[&str])] = &[
    ("dependencies", &["condition", "required"]),
    ("readiness", &["healthcheck"]),
    ("volumes", &["seed"]),
];

/// New top-level fields of a `containers` spec, in addition to those of
/// [`EngineOptions`](crate::spec::EngineOptions), which are all new.
const NEW_TOP_LEVEL_FIELDS: [&str; 2] = ["aliases", "dnsSearch"];

/// Fields of a `containers` spec that require [`Feature::DockerApi`].
const DOCKER_API_FIELDS: [&str; 10] = [
    "secrets",
    "rollback",
    "restartAttempts",
    "restartWindow",
    "restartDelay",
    "maxConcurrent",
    "keepContainer",
    "manualStart",
    "removeWhenDone",
    "engineName",
];
const DOCKER_API_PLACEMENT_FIELDS: [&str; 2] = ["reserveLimits", "replaces"];
const DOCKER_API_LIST_FIELDS: &[(&str, &[&str])] = &[
    ("networks", &["aliases"]),
    ("volumes", &["subdirectory", "noCopy", "propagation", "noCreate", "recursive"]),
];

impl Definition {
    /// Returns the paths of the fields in use that a node without `feature` would ignore.
    pub fn fields_requiring(&self, feature: Feature) -> Vec<String> {
        match (feature, &self.spec) {
            (Feature::NewFields, _) => self.new_fields(),
            (Feature::DockerApi, _) => self.docker_api_fields(),
            (Feature::Schedules, Spec::Backuptarget(_)) => vec!["kind".to_owned()],
            (Feature::PasswordHashes, Spec::Httpauth(spec)) if !spec.htpasswd.is_empty() => {
                vec!["spec.htpasswd".to_owned()]
            }
            (Feature::SafeDefaults, Spec::Configuration(spec) | Spec::Resource(spec))
                if spec.is_stored_compressed() =>
            {
                vec!["spec.data".to_owned()]
            }
            (Feature::Shipping, _) => {
                self.step_of().map(|_| "pre_start".to_owned()).into_iter().collect()
            }
            (Feature::MountedSocket, _) => {
                let labels = self.socket_labels();
                labels
                    .iter()
                    .filter(|it| it.value != "engine")
                    .map(crate::SocketLabel::path)
                    .collect()
            }
            (_, Spec::Containers(spec, init)) => {
                let fields = match feature {
                    Feature::Ingress => spec.ingress_fields(),
                    Feature::RouteGuards => spec.route_guard_fields(),
                    Feature::PasswordHashes => {
                        let used = spec.routes.iter().enumerate().filter(|(_, it)| it.add_slash);
                        used.map(|(index, _)| format!("routes[{index}].addSlash")).collect()
                    }
                    Feature::Failover => spec.failover_fields(),
                    Feature::JobOptions => job_option_fields(spec),
                    Feature::SafeDefaults => obeyed_fields(spec),
                    Feature::TakeOver => {
                        let networks = spec.networks.iter().enumerate();
                        let used =
                            networks.filter(|(_, network)| !network.engine_aliases.is_empty());
                        used.map(|(index, _)| format!("networks[{index}].engineAliases")).collect()
                    }
                    Feature::VolumeCopies if spec.standby.is_some() => vec!["standby".to_owned()],
                    Feature::Schedules => {
                        let used = [
                            ("schedule", spec.schedule.is_some()),
                            ("jobs", !spec.jobs.is_empty()),
                            ("backup", spec.backup.is_some()),
                        ];
                        used.iter().filter(|it| it.1).map(|it| it.0.to_owned()).collect()
                    }
                    _ => Vec::new(),
                };
                let mut found = fields.iter().map(|it| format!("spec.{it}")).collect();
                collect_options(spec, feature, "spec", &mut found);
                if feature == Feature::SafeDefaults {
                    let routes = spec.routes.iter().enumerate().filter(|it| it.1.verifies_target());
                    found.extend(routes.map(|(index, _)| format!("spec.routes[{index}].verify")));
                }
                if let Some(init) = init {
                    collect_options(init, feature, "initContainer", &mut found);
                }
                found
            }
            _ => Vec::new(),
        }
    }

    /// Returns the paths of the fields in use that require [`Feature::DockerApi`].
    fn docker_api_fields(&self) -> Vec<String> {
        let mut found = Vec::new();
        if !self.meta.annotations.is_empty() {
            found.push("meta.annotations".to_owned());
        }
        if matches!(&self.spec, Spec::Secret(spec) if !spec.binary_data.is_empty()) {
            found.push("spec.binaryData".to_owned());
        }
        if let Spec::Containers(spec, init) = &self.spec {
            collect_docker_api_fields(spec, "spec", &mut found);
            if let Some(init) = init {
                collect_docker_api_fields(init, "initContainer", &mut found);
            }
        }
        found
    }

    /// Returns the paths of the fields in use that the first release does not know. Ignoring them
    /// could lose data or weaken security.
    fn new_fields(&self) -> Vec<String> {
        let mut found = Vec::new();
        match &self.spec {
            Spec::Containers(spec, init) => {
                collect_new_fields(spec, "spec", &mut found);
                if let Some(init) = init {
                    collect_new_fields(init, "initContainer", &mut found);
                }
            }
            Spec::Volume(spec) if !spec.engine_name.is_empty() => {
                found.push("spec.engineName".to_owned());
            }
            Spec::Resource(spec) if !spec.binary_data.is_empty() => {
                found.push("spec.binaryData".to_owned());
            }
            _ => {}
        }
        found
    }
}

impl ContainersSpec {
    fn route_guard_fields(&self) -> Vec<String> {
        let fields = self.routes.iter().enumerate().flat_map(|(index, it)| {
            let used = [
                ("forwardAuth", it.forward_auth.is_some()),
                ("allow", !it.allow.is_empty()),
                ("headers", !it.headers.is_empty()),
                ("compress", it.compress),
            ];
            used.into_iter()
                .filter(|it| it.1)
                .map(move |(name, _)| format!("routes[{index}].{name}"))
        });
        fields.collect()
    }

    /// Returns the paths of the fields in use that require [`Feature::Failover`], relative to the specification.
    fn failover_fields(&self) -> Vec<String> {
        let https = Some(crate::spec::RouteProtocol::Https);
        let routes = self.routes.iter().enumerate().filter(|(_, route)| route.protocol == https);
        let mut found: Vec<_> =
            routes.map(|(index, _)| format!("routes[{index}].protocol")).collect();
        found.extend((!self.movable.is_empty()).then(|| "movable".to_owned()));
        let label = self.labels.get_key_value(crate::MOVABLE_LABEL);
        found.extend(label.map(|(name, _)| format!("labels.{name}")));
        found
    }

    /// Returns the paths of the fields in use that require [`Feature::Ingress`],
    /// relative to the specification.
    pub fn ingress_fields(&self) -> Vec<String> {
        let ports = self.ports.iter().enumerate().filter(|(_, port)| port.is_ingress());
        let routes = (!self.routes.is_empty()).then(|| "routes".to_owned());
        ports.map(|(index, _)| format!("ports[{index}].mode")).chain(routes).collect()
    }
}

fn collect_options(spec: &ContainersSpec, feature: Feature, root: &str, found: &mut Vec<String>) {
    let rows = CONTAINER_OPTIONS.iter().filter(|it| it.since == feature);
    let used = rows.filter(|it| it.value(&spec.engine).is_some());
    found.extend(used.map(|it| format!("{root}.{}", it.name())));
}

fn collect_docker_api_fields(spec: &ContainersSpec, root: &str, found: &mut Vec<String>) {
    let all = serde_json::to_value(spec).unwrap_or_default();
    let used = DOCKER_API_FIELDS.iter().filter(|it| all.get(it).is_some());
    found.extend(used.map(|field| format!("{root}.{field}")));
    collect_options(spec, Feature::DockerApi, root, found);
    let used = DOCKER_API_PLACEMENT_FIELDS.iter().filter(|it| all["placement"].get(it).is_some());
    found.extend(used.map(|field| format!("{root}.placement.{field}")));
    for (list, fields) in DOCKER_API_LIST_FIELDS {
        for (index, item) in all[list].as_array().into_iter().flatten().enumerate() {
            let used = fields.iter().filter(|field| item.get(field).is_some());
            found.extend(used.map(|field| format!("{root}.{list}[{index}].{field}")));
        }
    }
    // Fields that older versions know, with values that they do not.
    let placement = spec.placement.clone().unwrap_or_default();
    let is_label = |rule: &String| rule.trim_start().to_lowercase().starts_with("labels.");
    let has_range = crate::port_ranges(&spec.ports).any(|(_, it)| it.host_choice().is_some());
    let values = [
        ("hostname", spec.engine.hostname.contains("((")),
        ("extraHosts", spec.extra_hosts.values().any(|addresses| addresses.contains(','))),
        ("ports", has_range),
        ("placement.constraints", placement.constraints.iter().any(is_label)),
        ("placement.spreadOver", placement.spread_over.iter().any(is_label)),
    ];
    found.extend(values.iter().filter(|it| it.1).map(|(field, _)| format!("{root}.{field}")));
}

fn collect_new_fields(spec: &ContainersSpec, root: &str, found: &mut Vec<String>) {
    let options = serde_json::to_value(&spec.engine).unwrap_or_default();
    let options = options.as_object().into_iter().flat_map(|map| map.keys());
    found.extend(options.map(|name| format!("{root}.{name}")));
    let all = serde_json::to_value(spec).unwrap_or_default();
    found.extend(
        NEW_TOP_LEVEL_FIELDS
            .iter()
            .filter(|name| all.get(name).is_some())
            .map(|name| format!("{root}.{name}")),
    );
    for (list, fields) in NEW_LIST_FIELDS {
        let items = all.get(list).and_then(Value::as_array).into_iter().flatten().enumerate();
        for (index, item) in items {
            let new = fields.iter().filter(|field| item.get(field).is_some());
            found.extend(new.map(|field| format!("{root}.{list}[{index}].{field}")));
            if *list == "volumes" && item["type"] == "files" {
                found.push(format!("{root}.{list}[{index}].type"));
            }
        }
    }
}

/// Returns the container fields in use that require [`Feature::SafeDefaults`].
fn obeyed_fields(spec: &ContainersSpec) -> Vec<String> {
    let used = [
        ("volumesFrom", !spec.volumes_from.is_empty()),
        ("postStart", !spec.post_start.is_empty()),
        ("preStop", !spec.pre_stop.is_empty()),
        ("healthcheck", spec.healthcheck.as_ref().is_some_and(|it| it.inherits_command())),
        ("networkOptions", spec.engine.networks_with_fixed_address().next().is_some()),
    ];
    used.iter().filter(|it| it.1).map(|it| it.0.to_owned()).collect()
}

/// Returns the fields in use that require [`Feature::JobOptions`].
fn job_option_fields(spec: &ContainersSpec) -> Vec<String> {
    let mut found = Vec::new();
    let mut crons: Vec<_> =
        spec.schedule.iter().map(|own| ("schedule.cron".to_owned(), &own.cron)).collect();
    if let Some(backup) = &spec.backup {
        crons.push(("backup.schedule".to_owned(), &backup.schedule));
        crons.push(("backup.check.schedule".to_owned(), &backup.check.schedule));
    }
    for (index, job) in spec.jobs.iter().enumerate() {
        crons.push((format!("jobs[{index}].cron"), &job.schedule.cron));
        if !job.entrypoint.is_empty() {
            found.push(format!("jobs[{index}].entrypoint"));
        }
    }
    crons.retain(|(_, cron)| crate::spec::Schedule::is_extended_syntax(cron));
    found.into_iter().chain(crons.into_iter().map(|(field, _)| field)).collect()
}
