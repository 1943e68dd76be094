//! Fields that nodes of the first release do not know and would silently ignore.

use serde_json::Value;

use crate::{
    definition::{Definition, Spec},
    spec::ContainersSpec,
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

/// Fields of a `containers` spec that require version [`DOCKER_API`](crate::DOCKER_API).
const DOCKER_API_FIELDS: [&str; 17] = [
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
    "stdinOnce",
    "publishAll",
    "anonymousVolumes",
    "links",
    "hostConfig",
    "placement/reserveLimits",
    "placement/replaces",
];
const DOCKER_API_LIST_FIELDS: &[(&str, &[&str])] = &[
    ("networks", &["aliases"]),
    ("volumes", &["subdirectory", "noCopy", "propagation", "noCreate", "recursive"]),
];

impl Definition {
    /// Returns the paths of the fields in use that require version
    /// [`DOCKER_API`](crate::DOCKER_API).
    pub fn docker_api_fields(&self) -> Vec<String> {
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
    pub fn new_fields(&self) -> Vec<String> {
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
    /// Returns the paths of the fields in use that require version
    /// [`FAILOVER_VERSION`](crate::FAILOVER_VERSION), relative to the specification.
    pub fn failover_fields(&self) -> Vec<String> {
        let https = Some(crate::spec::RouteProtocol::Https);
        let routes = self.routes.iter().enumerate().filter(|(_, route)| route.protocol == https);
        let mut found: Vec<_> =
            routes.map(|(index, _)| format!("routes[{index}].protocol")).collect();
        found.extend((!self.movable.is_empty()).then(|| "movable".to_owned()));
        let label = self.labels.get_key_value(crate::MOVABLE_LABEL);
        found.extend(label.map(|(name, _)| format!("labels.{name}")));
        found
    }

    /// Returns the paths of the fields in use that require version [`INGRESS`](crate::INGRESS),
    /// relative to the specification.
    pub fn ingress_fields(&self) -> Vec<String> {
        let ports = self.ports.iter().enumerate().filter(|(_, port)| port.is_ingress());
        let routes = (!self.routes.is_empty()).then(|| "routes".to_owned());
        ports.map(|(index, _)| format!("ports[{index}].mode")).chain(routes).collect()
    }
}

fn collect_docker_api_fields(spec: &ContainersSpec, root: &str, found: &mut Vec<String>) {
    let all = serde_json::to_value(spec).unwrap_or_default();
    let used = DOCKER_API_FIELDS.iter().filter(|it| all.pointer(&format!("/{it}")).is_some());
    found.extend(used.map(|field| format!("{root}.{}", field.replace('/', "."))));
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

#[cfg(test)]
mod tests {
    use crate::{SourceName, parse};

    fn new(text: &str) -> Vec<String> {
        let parsed = parse(text, &SourceName::new("test.yaml"));
        assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
        parsed.documents.into_iter().flat_map(|it| it.definition.new_fields()).collect()
    }

    #[test]
    fn only_fields_unknown_to_the_first_release_are_new() {
        let containers = "kind: containers\nmeta: {group: a, name: b}\nspec:\n  image: x\n  ";
        let old = "tag: '1'\n  dependencies: [{group: a, name: c}]\n  volumes: [{type: volume, name: d, \
                   mountPoint: /d}]\n  readiness: [{tcp: '80'}]\n";
        assert!(new(&format!("{containers}{old}")).is_empty());
        let some = "capDrop: [ALL]\n  dependencies: [{group: a, name: c, condition: started}]\n  volumes: [{type: \
                    files, name: d, mountPoint: /d}]\n  aliases: [x]\n";
        assert_eq!(
            new(&format!("{containers}{some}")),
            [
                "spec.capDrop",
                "spec.aliases",
                "spec.dependencies[0].condition",
                "spec.volumes[0].type"
            ]
        );
        let volume = "kind: volume\nmeta: {group: a, name: b}\nspec: {engineName: a_b}\n";
        assert_eq!(new(volume), ["spec.engineName"]);
    }

    #[test]
    fn the_fields_of_docker_run_need_their_version() {
        let fields = |rest: &str| {
            let text = format!("kind: containers\nmeta: {{group: a, name: b{rest}");
            let (definitions, _) = parse(&text, &SourceName::new("f")).into_result().unwrap();
            definitions[0].docker_api_fields().join(" ")
        };
        assert_eq!(fields("}\nspec: {image: x, tty: true, extraHosts: {a: 10.0.0.1}}"), "");
        let all = ", annotations: {a: b}}\nspec: {image: x, keepContainer: true, hostConfig: {BlkioWeight: 300}, \
                   placement: {replaces: c, constraints: [labels.a==b]}, extraHosts: {a: '10.0.0.1,::1'}, \
                   ports: [{container: 80, host: 8000-8010}], networks: [{name: n, aliases: [x]}], \
                   volumes: [{type: volume, name: d, mountPoint: /d, noCopy: true}]}";
        let expected = "meta.annotations spec.keepContainer spec.hostConfig spec.placement.replaces \
                        spec.networks[0].aliases spec.volumes[0].noCopy spec.extraHosts spec.ports \
                        spec.placement.constraints";
        assert_eq!(fields(all), expected);
    }
}
