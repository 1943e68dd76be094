//! A project as a Compose file, for the three commands that deploy one.

use serde_json::{Value, json};

use super::{SHARED_NETWORK, Way};
use crate::{
    applications::{CONFIG_PATH, DATA_PATH, Replicas, Storage},
    operations::data,
    project::{Project, Release, Service},
    registry::REPOSITORY,
    setup::Setup,
};

const ROUTES_LABEL: &str = "io.smr.routes";

pub(super) fn files(project: &Project) -> Vec<(String, String)> {
    let (mut files, mut text, mut rest) = (Vec::new(), "services:\n".to_owned(), json!({}));
    // `docker compose` mounts the file itself, so each version gets a new one.
    let mut file = |kind: &str, version: u32| {
        files.push((format!("{}/{kind}-{version}", project.name), format!("{version}\n")));
        let mut entry = json!({"file": format!("./{kind}-{version}")});
        if project.is_on_swarm {
            // Swarm changes no secret or config.
            entry["name"] = format!("{kind}-{version}").into();
        }
        entry
    };
    for it in &project.services {
        let name = it.application.name;
        text += &format!("  {}: {}\n", it.name, service(project, it));
        if it.application.has_config {
            rest["configs"][format!("{name}-conf")] = file("config", it.release.config);
        }
        if it.application.has_secret {
            let mut secret = file("secret", it.release.secret);
            if let Some(name) = &project.secret_name {
                secret["name"] = name.as_str().into();
            }
            rest["secrets"][format!("{name}-password")] = secret;
        }
        if it.application.storage == Storage::NamedVolume {
            rest["volumes"][name] = json!({});
        }
    }
    if project.setup.contains(&Setup::SharedNetwork) {
        rest["networks"][SHARED_NETWORK] = json!({"external": true});
    }
    for (section, content) in rest.as_object().into_iter().flatten() {
        text += &format!("{section}: {content}\n");
    }
    files.push((format!("{}/compose.yaml", project.name), text));
    files
}

fn service(project: &Project, service: &Service) -> Value {
    let (way, application, name) = (project.way, service.application, service.application.name);
    let mut shown = json!({
        "image": format!("{REPOSITORY}:{}", service.tag()),
        "environment": {"VARIABLE": service.release.variable.to_string()},
        "labels": project.labels(service),
    });
    match (application.replicas, service.release.replicas) {
        (Replicas::OnEveryNode, _) => shown["deploy"]["mode"] = "global".into(),
        (_, 1) if project.omits(Setup::NoReplicas) => {}
        (_, count) => shown["deploy"]["replicas"] = count.into(),
    }
    if project.setup.contains(&Setup::SharedNetwork) {
        shown["networks"] = json!(["default", SHARED_NETWORK]);
    }
    if way.has_rollouts() && !project.omits(Setup::NoUpdate) {
        shown["deploy"]["update_config"] = json!({"failure_action": "rollback", "monitor": "1s"});
    }
    if way != Way::Stack && !project.omits(Setup::NoRestart) {
        shown["restart"] = "unless-stopped".into();
    }
    if way == Way::ComposeUp {
        // Compose recreates no container for another file alone.
        let Release { config, secret, .. } = service.release;
        shown["labels"]["drill.files"] = format!("{config} {secret}").into();
    }
    if application.has_config {
        shown["configs"] = json!([{"source": format!("{name}-conf"), "target": CONFIG_PATH}]);
    }
    if application.has_secret {
        shown["secrets"] = json!([{"source": format!("{name}-password"), "target": "password"}]);
    }
    if application.has_health_check {
        shown["healthcheck"] =
            json!({"test": ["CMD", "/app", "health"], "interval": "1s", "retries": 5});
    }
    if application.storage == Storage::NamedVolume {
        shown["volumes"] = json!([format!("{name}:{DATA_PATH}")]);
    }
    match way {
        _ if !project.protects_data || !data::applies(way, application) => {}
        Way::Stack => shown["deploy"]["labels"] = data::labels(),
        _ => data::fields()
            .into_iter()
            .for_each(|(field, value)| shown[format!("x-{field}")] = value),
    }
    if project.is_on_swarm {
        // Virtual addresses and published ports would need a kernel with IPVS.
        shown["deploy"]["endpoint_mode"] = "dnsrr".into();
    } else if application.is_served {
        let mut route = project.route(service);
        // Replicas of `docker compose` cannot share a port.
        if way.has_rollouts() {
            // These files cannot guard a port, so it must not lead to the port of the route.
            shown["ports"] = json!([format!("{}:81", project.port)]);
            route["port"] = 80.into();
        }
        match way {
            Way::Stack => shown["deploy"]["labels"][ROUTES_LABEL] = route.to_string().into(),
            Way::ComposeUp => shown["labels"][ROUTES_LABEL] = route.to_string().into(),
            _ => shown["x-routes"] = json!([route]),
        }
    }
    if let Some(other) = project.dependency(service) {
        shown["depends_on"] = json!([other.name]);
    }
    shown
}
