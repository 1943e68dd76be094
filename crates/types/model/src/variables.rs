//! Masking of container inputs: variables, arguments, log options, and the commands and requests of probes.
//!
//! These often contain passwords, for example `${DB_PASSWORD}` from `.env`. Viewers therefore see
//! only the names, and the values are encrypted at rest.

use serde_json::{Map, Value, json};

use crate::{
    annotations::DOCKER_REQUEST,
    parser::field_path,
    redact::{MASK, hide_login, mask},
    spec::{Backup, ContainersSpec, Probe},
};

/// The specifications in a `containers` definition and, below, their fields that [`mask_variables`]
/// may change.
const SPECS: [&str; 2] = ["spec", "initContainer"];
const MASKED_FIELDS: [&str; 14] = [
    "envs",
    "configuration",
    "entrypoint",
    "args",
    "healthcheck",
    "readiness",
    "liveness",
    "members",
    "postStart",
    "preStop",
    "jobs",
    "backup",
    "labels",
    "logging",
];
/// The labels of the object, which its containers get too.
const LABELS_POINTER: &str = "/meta/labels";

/// The request of a Docker client, which contains the same inputs.
const REQUEST_POINTER: &str = "/meta/annotations/io.smr.docker.request";

/// Replaces the container inputs in a definition with [`MASK`]. Variable names are kept.
pub fn mask_variables(definition: &mut Value) {
    for spec in SPECS {
        if let Some(spec) = definition.get_mut(spec).filter(|spec| !spec.is_null()) {
            mask_spec(spec);
        }
    }
    definition.pointer_mut(REQUEST_POINTER).into_iter().for_each(mask);
    definition.pointer_mut(LABELS_POINTER).into_iter().for_each(mask_labels);
}

/// Returns whether the value of a label is encrypted at rest and masked for viewers.
pub fn is_confidential_label(name: &str) -> bool {
    is_command_label(name) || is_login_label(name)
}

/// Returns whether a label holds password hashes for Traefik or Caddy.
pub fn is_login_label(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    if name.starts_with("traefik.") {
        return name.ends_with(".basicauth.users") || name.ends_with(".digestauth.users");
    }
    name.starts_with("caddy") && (name.contains("basicauth.") || name.contains("basic_auth."))
}

/// Returns whether a label gives the command of a job, a backup or a check. A stack has no other way to do that.
fn is_command_label(name: &str) -> bool {
    match name.strip_prefix("io.smr.backup") {
        Some(field) => Backup::COMMANDS.contains(&field.replace('.', "/").as_str()),
        None => {
            name == "io.smr.members.primary"
                || (name.starts_with("io.smr.jobs.")
                    && (name.ends_with(".command") || name.ends_with(".entrypoint")))
        }
    }
}

/// Returns each text of a specification that [`mask_variables`] hides, after its path such as `args[1]`.
pub fn masked_values(spec: &ContainersSpec) -> Vec<(String, String)> {
    let plain = json!(spec);
    let mut masked = plain.clone();
    mask_spec(&mut masked);
    let mut found = Vec::new();
    for field in MASKED_FIELDS {
        collect_differences(field, &plain[field], &masked[field], &mut found);
    }
    found
}

fn collect_differences(
    path: &str,
    plain: &Value,
    masked: &Value,
    found: &mut Vec<(String, String)>,
) {
    match plain {
        _ if plain == masked => {}
        Value::String(text) => found.push((path.to_owned(), text.clone())),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_differences(&format!("{path}[{index}]"), item, &masked[index], found);
            }
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                collect_differences(&field_path(path, name), value, &masked[name], found);
            }
        }
        _ => {}
    }
}

/// Returns JSON pointers to the fields that [`mask_variables`] may change.
pub fn variable_fields() -> impl Iterator<Item = String> {
    let fields = |spec| MASKED_FIELDS.iter().map(move |field| format!("/{spec}/{field}"));
    SPECS.iter().flat_map(fields).chain([REQUEST_POINTER, LABELS_POINTER].map(str::to_owned))
}

/// Like [`mask_variables`], for a single value of a diff at `path`, such as `spec.envs[2]`.
pub fn mask_changed_variable(path: &str, value: &mut Value) {
    if let Some(rest) = path.strip_prefix("meta.annotations") {
        match value {
            Value::Object(all) => all.get_mut(DOCKER_REQUEST).into_iter().for_each(mask),
            // A large value is shortened to text, which may begin with the request.
            _ if rest.is_empty() || rest.strip_prefix('.') == Some(DOCKER_REQUEST) => mask(value),
            _ => {}
        }
        return;
    }
    if let Some(rest) = path.split_once('.').and_then(|(_, field)| field.strip_prefix("labels")) {
        match rest.strip_prefix('.') {
            Some(name) if is_confidential_label(name) => mask(value),
            Some(_) => {}
            None => mask_labels(value),
        }
        return;
    }
    // Deeper path segments do not affect masking, and a name may contain any number of dots.
    let path = path.replace('[', ".[");
    let steps: Vec<&str> = path.splitn(5, '.').collect();
    if !SPECS.contains(&steps[0]) {
        return;
    }
    let mut definition = std::mem::take(value);
    for step in steps.iter().rev() {
        definition = if step.starts_with('[') {
            Value::Array(vec![definition])
        } else {
            Value::Object(Map::from_iter([((*step).to_owned(), definition)]))
        };
    }
    mask_variables(&mut definition);
    for step in &steps {
        let inner = match &mut definition {
            Value::Array(items) => items.first_mut(),
            fields => fields.get_mut(*step),
        };
        definition = inner.map(std::mem::take).unwrap_or_default();
    }
    *value = definition;
}

fn mask_spec(spec: &mut Value) {
    let Value::Object(fields) = spec else { return mask(spec) };
    for (name, value) in fields {
        match (name.as_str(), value) {
            ("envs", Value::Array(variables)) => variables.iter_mut().for_each(mask_variable),
            ("labels", labels) => mask_labels(labels),
            ("healthcheck", check) => mask_check(check),
            ("members", Value::Object(members)) => {
                members.get_mut("primary").into_iter().for_each(mask_check)
            }
            ("logging", Value::Object(logging)) => {
                logging.get_mut("options").into_iter().for_each(mask)
            }
            ("backup", backup) if backup.is_object() => {
                for command in Backup::COMMANDS {
                    backup.pointer_mut(command).into_iter().for_each(mask);
                }
            }
            ("readiness" | "liveness" | "jobs" | "postStart" | "preStop", Value::Array(checks)) => {
                checks.iter_mut().for_each(mask_check);
            }
            (name, value) if MASKED_FIELDS.contains(&name) => mask(value),
            _ => {}
        }
    }
}

fn mask_labels(labels: &mut Value) {
    let Value::Object(all) = labels else { return mask(labels) };
    for (_, value) in all.iter_mut().filter(|(name, _)| is_confidential_label(name)) {
        mask(value);
    }
}

/// `NAME=VALUE` becomes `NAME=******`.
fn mask_variable(variable: &mut Value) {
    match variable.as_str().and_then(|text| text.split_once('=')) {
        Some((name, _)) => *variable = Value::from(format!("{name}={MASK}")),
        None => mask(variable),
    }
}

fn mask_check(check: &mut Value) {
    let Value::Object(fields) = check else { return mask(check) };
    for (name, value) in fields {
        match name.as_str() {
            "command" | "entrypoint" | "body" | "envs" => mask(value),
            "url" => {
                if let Some(hidden) = value.as_str().and_then(hide_login) {
                    *value = Value::from(hidden);
                }
            }
            _ => {}
        }
    }
}

/// Replaces masks in `new` with the stored values from `old`, so that a viewer's masked copy can be
/// applied again. `new` must be in canonical form. Returns the path of the first masked field
/// without a stored value.
pub fn restore_variables(new: &mut Value, old: Option<&Value>) -> Option<String> {
    if let Some(request) = new.pointer_mut(REQUEST_POINTER).filter(|request| **request == MASK)
        && !replace(request, old.and_then(|old| old.pointer(REQUEST_POINTER)))
    {
        return Some(field_path("meta.annotations", DOCKER_REQUEST));
    }
    ["meta"].iter().chain(&SPECS).find_map(|root| {
        let old = old.and_then(|old| old.get(root));
        MASKED_FIELDS.iter().find_map(|field| {
            let new = new.get_mut(root)?.get_mut(field)?;
            let old = old.and_then(|old| old.get(field));
            restore_field(field, new, old, &format!("{root}.{field}"))
        })
    })
}

fn restore_field(field: &str, new: &mut Value, old: Option<&Value>, path: &str) -> Option<String> {
    let stored = old.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let listed = |new: &mut Value, restore: &dyn Fn(usize, &mut Value) -> bool| {
        let mut items = new.as_array_mut().into_iter().flatten().enumerate();
        let missing = items.find_map(|(index, item)| (!restore(index, item)).then_some(index));
        missing.map(|index| format!("{path}[{index}]"))
    };
    match field {
        "envs" => listed(new, &|index, variable| restore_variable(index, variable, stored)),
        "configuration" | "labels" | "options" => {
            new.as_object_mut()?.iter_mut().find_map(|(name, value)| {
                let stored = old.and_then(|old| old.get(name));
                let is_masked =
                    *value == MASK && (field != "labels" || is_confidential_label(name));
                (is_masked && !replace(value, stored)).then(|| field_path(path, name))
            })
        }
        "logging" => {
            let stored = old.and_then(|old| old.get("options"));
            restore_field("options", new.get_mut("options")?, stored, &format!("{path}.options"))
        }
        "readiness" | "liveness" => {
            listed(new, &|index, check| restore_check(index, check, stored))
        }
        "members" => {
            let stored = old.and_then(|old| old.get("primary")).map(std::slice::from_ref);
            let is_restored = restore_check(0, new.get_mut("primary")?, stored.unwrap_or_default());
            (!is_restored).then(|| format!("{path}.primary"))
        }
        "postStart" | "preStop" => listed(new, &|index, hook| {
            ["command", "envs"].into_iter().all(|field| {
                let old = stored.get(index).and_then(|old| old.get(field));
                hook.get_mut(field).is_none_or(|it| restore_list(it, old))
            })
        }),
        "jobs" => listed(new, &|_, job| {
            let old = stored.iter().find(|old| old["name"] == job["name"]);
            ["command", "entrypoint"].into_iter().all(|field| {
                job.get_mut(field)
                    .is_none_or(|it| restore_list(it, old.and_then(|old| old.get(field))))
            })
        }),
        "backup" => Backup::COMMANDS.into_iter().find_map(|it| {
            let is_restored =
                restore_list(new.pointer_mut(it)?, old.and_then(|old| old.pointer(it)));
            (!is_restored).then(|| format!("{path}{}", it.replace('/', ".")))
        }),
        "healthcheck" => {
            let command = new.get_mut("command")?;
            let stored = old.and_then(|old| old.get("command"));
            (!restore_list(command, stored)).then(|| format!("{path}.command"))
        }
        _ => (!restore_list(new, old)).then(|| path.to_owned()),
    }
}

/// Restores a variable by name. If the name occurs twice, the entry at the same index wins.
fn restore_variable(index: usize, variable: &mut Value, stored: &[Value]) -> bool {
    // A name without a value, which Docker clients send to unset a variable, is masked as a whole.
    if *variable == MASK {
        let is_bare = |stored: &&Value| stored.as_str().is_some_and(|text| !text.contains('='));
        return replace(variable, stored.get(index).filter(is_bare));
    }
    let Some((name, MASK)) = variable.as_str().and_then(|text| text.split_once('=')) else {
        return true;
    };
    let is_it = |stored: &&Value| {
        let stored = stored.as_str().and_then(|text| text.split_once('='));
        stored.is_some_and(|(stored, _)| stored == name)
    };
    let found = stored.get(index).filter(is_it).or_else(|| stored.iter().rev().find(is_it));
    replace(variable, found)
}

/// Restores an argument list. Lists are masked as a whole, so one that is only partly `******` is
/// user input and is kept.
fn restore_list(list: &mut Value, stored: Option<&Value>) -> bool {
    let length = |list: &Value| list.as_array().map(Vec::len);
    !is_masked(list) || replace(list, stored.filter(|stored| length(stored) == length(list)))
}

/// Restores a masked probe from the stored probe that looks the same when masked.
fn restore_check(index: usize, check: &mut Value, stored: &[Value]) -> bool {
    if serde_json::from_value::<Probe>(check.clone()).is_ok_and(|probe| !probe.is_masked()) {
        return true;
    }
    let is_it = |stored: &&Value| {
        let mut redacted = (*stored).clone();
        mask_check(&mut redacted);
        redacted == *check
    };
    let found = stored.get(index).filter(is_it).or_else(|| stored.iter().find(is_it));
    replace(check, found)
}

fn replace(value: &mut Value, stored: Option<&Value>) -> bool {
    if let Some(stored) = stored {
        value.clone_from(stored);
    }
    stored.is_some()
}

fn is_masked(list: &Value) -> bool {
    list.as_array().is_some_and(|items| !items.is_empty() && items.iter().all(|it| it == MASK))
}

impl Probe {
    fn is_masked(&self) -> bool {
        is_masked(&json!(self.command))
            || self.body.values().any(|value| value == MASK)
            || self.url.contains(&format!("{MASK}@"))
    }
}

impl ContainersSpec {
    /// Returns whether any field covered by [`mask_variables`] contains a mask.
    pub(crate) fn has_masked_variables(&self) -> bool {
        let all = |list: &[String]| !list.is_empty() && list.iter().all(|text| text == MASK);
        let variable = |text: &String| text.split_once('=').is_some_and(|(_, value)| value == MASK);
        self.envs.iter().any(variable)
            || self.configuration.values().any(|value| value == MASK)
            || self.labels.iter().any(|(name, value)| value == MASK && is_confidential_label(name))
            || self.logging.iter().flat_map(|it| it.options.values()).any(|value| value == MASK)
            || all(&self.entrypoint)
            || all(&self.args)
            || self.backup.iter().flat_map(|it| it.commands()).any(|it| all(it))
            || (self.post_start.iter().chain(&self.pre_stop))
                .any(|hook| all(&hook.command) || all(&hook.envs))
            || self.jobs.iter().any(|job| all(&job.command) || all(&job.entrypoint))
            || self.healthcheck.as_ref().is_some_and(|check| all(&check.command))
            || self.readiness.iter().chain(&self.liveness).any(Probe::is_masked)
            || self.primary_check().is_some_and(Probe::is_masked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_and_variables_of_a_hook_are_masked_and_restored() {
        let hook = json!({"command": ["flush", "hunter2"], "envs": ["A=hunter2"], "user": "root"});
        let stored = json!({"spec": {"postStart": [hook], "preStop": [hook]}});

        let mut masked = stored.clone();
        mask_variables(&mut masked);
        assert!(!masked.to_string().contains("hunter2") && masked.to_string().contains("root"));

        assert_eq!(restore_variables(&mut masked, Some(&stored)), None);
        assert_eq!(masked, stored);
    }

    fn definition() -> Value {
        json!({
            "kind": "containers",
            "meta": {"group": "shop", "name": "db", "annotations": {DOCKER_REQUEST: "hunter2", "a": "b"}},
            "spec": {
                "image": "postgres",
                "envs": ["USER=app", "PASSWORD=a=b", "EMPTY="],
                "entrypoint": [],
                "args": ["--password", "hunter2"],
                "readiness": [
                    {"name": "login", "command": ["login", "hunter2"]},
                    {"url": "http://me:hunter2@localhost/", "method": "POST", "body": {"pin": "hunter2"}},
                    {"tcp": ":5432"},
                ],
                "ports": [{"container": "5432"}],
                "configuration": {"pin": "hunter2", "a.b": "hunter2"},
                "healthcheck": {"command": ["CMD", "hunter2"], "retries": 3},
                "logging": {"driver": "splunk", "options": {"splunk-token": "hunter2"}},
            },
            "initContainer": {"image": "postgres", "envs": ["PASSWORD=hunter2"]},
        })
    }

    fn masked() -> Value {
        let mut shown = definition();
        mask_variables(&mut shown);
        shown
    }

    #[test]
    fn masking_keeps_names_and_hides_values() {
        let spec = json!({
            "image": "postgres",
            "envs": ["USER=******", "PASSWORD=******", "EMPTY=******"],
            "entrypoint": [],
            "args": ["******", "******"],
            "readiness": [
                {"name": "login", "command": ["******", "******"]},
                {"url": "http://******@localhost/", "method": "POST", "body": {"pin": "******"}},
                {"tcp": ":5432"},
            ],
            "ports": [{"container": "5432"}],
            "configuration": {"pin": "******", "a.b": "******"},
            "healthcheck": {"command": ["******", "******"], "retries": 3},
            "logging": {"driver": "splunk", "options": {"splunk-token": "******"}},
        });
        assert_eq!(masked()["spec"], spec);
        assert_eq!(masked()["meta"]["annotations"], json!({DOCKER_REQUEST: MASK, "a": "b"}));
        assert_eq!(masked()["initContainer"]["envs"], json!(["PASSWORD=******"]));
    }

    #[test]
    fn a_masked_value_stands_for_the_stored_one() {
        let mut new = masked();
        // Reordered, and with a new variable added.
        new["spec"]["envs"] = json!(["NEW=1", "PASSWORD=******", "USER=******"]);
        new["spec"]["readiness"].as_array_mut().unwrap().swap(0, 1);
        assert_eq!(restore_variables(&mut new, Some(&definition())), None);
        assert_eq!(new["spec"]["envs"], json!(["NEW=1", "PASSWORD=a=b", "USER=app"]));
        let mut expected = definition();
        expected["spec"]["envs"] = new["spec"]["envs"].clone();
        expected["spec"]["readiness"].as_array_mut().unwrap().swap(0, 1);
        assert_eq!(new, expected);
    }

    #[test]
    fn a_mask_without_a_stored_value_is_reported_by_field() {
        for (pointer, value, field) in [
            ("/spec/envs/1", json!("OTHER=******"), "spec.envs[1]"),
            ("/spec/args", json!(["******"]), "spec.args"),
            ("/spec/entrypoint", json!(["******"]), "spec.entrypoint"),
            ("/spec/readiness/0/name", json!("other"), "spec.readiness[0]"),
            ("/spec/configuration", json!({"x y": "******"}), "spec.configuration[\"x y\"]"),
            ("/spec/healthcheck/command", json!(["******"]), "spec.healthcheck.command"),
            ("/initContainer/envs/0", json!("USER=******"), "initContainer.envs[0]"),
        ] {
            let mut new = masked();
            *new.pointer_mut(pointer).unwrap() = value;
            assert_eq!(restore_variables(&mut new, Some(&definition())).as_deref(), Some(field));
        }
        let mut new = masked();
        assert!(restore_variables(&mut new, None).unwrap().starts_with("meta.annotations"));
        new["meta"] = json!({});
        assert_eq!(restore_variables(&mut new, None).as_deref(), Some("spec.envs[0]"));
    }

    #[test]
    fn a_variable_without_a_value_is_restored_by_position() {
        let stored = json!({"spec": {"envs": ["A=1", "UNSET"]}});
        let mut new = stored.clone();
        mask_variables(&mut new);
        assert_eq!(restore_variables(&mut new, Some(&stored)), None);
        assert_eq!(new, stored);
    }

    #[test]
    fn a_command_in_a_label_is_masked_and_restored() {
        let labels =
            json!({"io.smr.jobs.a.command": "x", "io.smr.backup.check.command": "x", "a": "b"});
        let stored = json!({"meta": {"labels": labels}, "spec": {"labels": labels}});
        let mut shown = stored.clone();
        mask_variables(&mut shown);
        assert_eq!(shown.to_string().matches(MASK).count(), 4);
        assert_eq!(restore_variables(&mut shown, Some(&stored)), None);
        assert_eq!(shown, stored);
    }

    #[test]
    fn a_password_hash_in_a_label_is_masked_and_restored() {
        let labels = json!({
            "traefik.http.middlewares.staff.basicAuth.users": "ann:hash",
            "traefik.http.middlewares.staff.basicauth.realm": "staff",
            "caddy_1.basic_auth.ann": "hash",
            "caddy.basicauth": "/admin/*",
        });
        let stored = json!({"spec": {"labels": labels}});
        let mut shown = stored.clone();
        mask_variables(&mut shown);
        assert!(!shown.to_string().contains("hash"));
        assert_eq!(shown.to_string().matches(MASK).count(), 2);
        assert_eq!(restore_variables(&mut shown, Some(&stored)), None);
        assert_eq!(shown, stored);
    }

    #[test]
    fn stars_among_other_arguments_are_an_argument() {
        let text = json!({"spec": {"args": ["--hide-with", "******"], "envs": ["A=x******"]}});
        let mut new = text.clone();
        assert_eq!(restore_variables(&mut new, None), None);
        assert_eq!(new, text);
        let spec: ContainersSpec = serde_json::from_value(text["spec"].clone()).unwrap();
        assert!(!spec.has_masked_variables());
    }

    #[test]
    fn every_maskable_field_is_listed_as_a_pointer() {
        let (open, shown) = (definition(), masked());
        let mut restored = shown.clone();
        for pointer in variable_fields() {
            if let Some(field) = restored.pointer_mut(&pointer) {
                field.clone_from(open.pointer(&pointer).unwrap());
            }
        }
        assert_ne!(shown, open);
        assert_eq!(restored, open);
    }

    #[test]
    fn changes_are_masked_like_definitions() {
        for (path, value, shown) in [
            ("spec.envs[1]", json!("PASSWORD=x"), json!("PASSWORD=******")),
            ("spec.envs", json!(["PASSWORD=x"]), json!(["PASSWORD=******"])),
            ("spec.envs", json!("[\"PASSWORD=x... (300 bytes)"), json!("******")),
            ("spec.args[1]", json!("x"), json!("******")),
            ("spec.configuration.a.b.c.d.e.f", json!("x"), json!("******")),
            ("spec.readiness[0].command[1]", json!("x"), json!("******")),
            ("spec.readiness[0]", json!({"command": ["x"]}), json!({"command": ["******"]})),
            ("spec.healthcheck.retries", json!(3), json!(3)),
            ("initContainer", json!({"args": ["x"]}), json!({"args": ["******"]})),
            ("initContainer", json!("{\"args\": [\"x\"]... (300 bytes)"), json!("******")),
            ("spec.logging.options.splunk-token", json!("x"), json!("******")),
            ("spec.logging.driver", json!("splunk"), json!("splunk")),
            ("spec.ports[0].host", json!("80"), json!("80")),
            ("spec.replicas", json!(2), json!(2)),
            ("spec.labels.io.smr.jobs.a.command", json!("x"), json!("******")),
            ("spec.labels.io.smr.jobs.a.cron", json!("x"), json!("x")),
            (
                "meta.labels",
                json!({"io.smr.backup.dump": "x"}),
                json!({"io.smr.backup.dump": MASK}),
            ),
            ("meta.labels.a", json!("x"), json!("x")),
            ("meta.annotations.a", json!("x"), json!("x")),
            ("meta.annotations.io.smr.docker.request", json!("x"), json!("******")),
            ("meta.annotations", json!({DOCKER_REQUEST: "x"}), json!({DOCKER_REQUEST: "******"})),
            ("secret/shop/db", json!(2), json!(2)),
        ] {
            let mut value = value;
            mask_changed_variable(path, &mut value);
            assert_eq!(value, shown, "{path}");
        }
        let mut value = json!("x");
        mask_changed_variable(&format!("spec.configuration{}", ".a".repeat(100_000)), &mut value);
        assert_eq!(value, MASK);
    }
}
