//! A project as definitions. Each is written as one line of JSON, which keeps scripts short.

use serde_json::{Value, json};

use crate::{
    applications::{CONFIG_PATH, DATA_PATH, Replicas, Storage},
    operations::data,
    project::{Project, Service},
    registry::REPOSITORY,
    setup::Setup,
};

fn document(kind: &str, group: &str, name: &str, spec: Value) -> String {
    format!("{}\n", json!({"kind": kind, "meta": {"group": group, "name": name}, "spec": spec}))
}

pub(super) fn all(project: &Project) -> String {
    let mut documents = Vec::new();
    for service in &project.services {
        let application = service.application;
        if application.has_config {
            let spec = json!({"data": {"conf": service.release.config.to_string()}});
            documents.push(document("resource", &project.name, application.name, spec));
        }
        documents.extend(application.has_secret.then(|| secret(project, service)));
        documents.push(document(
            "containers",
            &project.name,
            &service.name,
            spec(project, service),
        ));
    }
    documents.join("---\n")
}

pub(crate) fn secret(project: &Project, service: &Service) -> String {
    let spec = json!({"data": {"password": service.release.secret.to_string()}});
    document("secret", &project.name, service.application.name, spec)
}

pub(super) fn gitops(project: &str, dir: &str) -> String {
    let url = format!("file://{dir}/{project}");
    document(
        "gitops",
        project,
        "main",
        json!({"repoURL": url, "revision": "main", "automaticSync": true}),
    )
}

fn spec(project: &Project, service: &Service) -> Value {
    let (group, application) = (&project.name, service.application);
    let mut spec = json!({
        "image": REPOSITORY,
        "tag": service.tag(),
        "envs": [format!("VARIABLE={}", service.release.variable)],
        "labels": project.labels(service),
        "networks": [{"group": "internal", "name": "cluster"}],
    });
    if !project.omits(Setup::NoUpdate) {
        spec["update"] = json!({"onFailure": "rollback", "monitor": "1s"});
    }
    if application.replicas == Replicas::OnEveryNode {
        spec["placement"] = json!({"strategy": "global"});
    } else {
        spec["placement"] = json!({"strategy": "spread"});
        if service.release.replicas != 1 || !project.omits(Setup::NoReplicas) {
            spec["replicas"] = service.release.replicas.into();
        }
    }
    let name = application.name;
    if application.has_config {
        spec["resources"] =
            json!([{"group": group, "name": name, "key": "conf", "mountPoint": CONFIG_PATH}]);
    }
    if application.has_secret {
        spec["secrets"] = json!([{"group": group, "name": name, "key": "password"}]);
    }
    if application.has_health_check {
        spec["healthcheck"] =
            json!({"command": ["/app", "health"], "interval": "1s", "retries": 5});
        spec["readiness"] = if project.has_own_probes() {
            json!([{"command": ["/app", "health"], "timeout": "5s"}])
        } else {
            json!([{"healthcheck": true}])
        };
    }
    if application.storage == Storage::NamedVolume {
        let name = format!("{group}-{name}");
        spec["volumes"] = json!([{"type": "volume", "name": name, "mountPoint": DATA_PATH}]);
    }
    if project.protects_data && data::applies(project.way, application) {
        for (field, value) in data::fields() {
            spec[field] = value;
        }
    }
    if application.is_served {
        // A port beside a route with a password needs a guard of its own.
        let (host, allow) = (project.port.to_string(), ["10.0.0.0/8"]);
        spec["ports"] =
            json!([{"container": "80", "host": host, "mode": "ingress", "allow": allow}]);
        spec["routes"] = json!([project.route(service)]);
    }
    if let Some(other) = project.dependency(service) {
        spec["dependencies"] = json!([{"group": group, "name": other.name}]);
    }
    spec
}
