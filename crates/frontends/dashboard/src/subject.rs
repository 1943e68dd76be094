//! Describes the subject of a problem in fields, so that no page parses its name.
//!
//! The fields are added here instead of by the node, which may be of an earlier version.

use serde_json::{Value, json};
use smr_model::{DataJob, OWN_JOB, ProblemSubject, ServiceKey};

/// Returns the `Subject` of `health.js`. Its `kind` is the page that shows it.
pub(crate) fn describe(subject: &ProblemSubject) -> Value {
    let object = |kind: &str, group: &str, name: &str, title: &str| json!({"kind": kind, "group": group, "name": name, "title": title});
    let of_service =
        |it: &ServiceKey, title: &str| object("containers", &it.group, &it.name, title);
    let named = |kind: &str, name: &str, title: &str| object(kind, "", name, title);
    let with = |mut fields: Value, field: &str, value: &str| {
        fields[field] = value.into();
        fields
    };

    match subject {
        ProblemSubject::Replica(key) => {
            let fields = of_service(&key.service(), &format!("replica {}", key.index));
            with(fields, "replica", &key.generated_name())
        }
        ProblemSubject::Job(key) => {
            let is_named = key.job != OWN_JOB && DataJob::named(&key.job).is_none();
            let title = if is_named { format!("job {}", key.job) } else { "job".to_owned() };
            with(object("containers", &key.group, &key.name, &title), "job", &key.job)
        }
        ProblemSubject::Data { service, .. } => of_service(service, "data"),
        ProblemSubject::Guard(service) | ProblemSubject::OpenedPorts(service) => {
            of_service(service, "guard")
        }
        ProblemSubject::Image(service) => of_service(service, "image"),
        ProblemSubject::Rollout(service) => of_service(service, "rollout"),
        ProblemSubject::Site(service) => of_service(service, "site"),
        ProblemSubject::Primary(set) => {
            named("projects", &set.group, &format!("primary of {}", set.name))
        }
        ProblemSubject::Release(group) => named("projects", group, "release"),
        ProblemSubject::Repository(key) => object("gitops", &key.group, &key.name, ""),
        ProblemSubject::RouteCertificate(host) => named("routes", host, ""),

        ProblemSubject::Node(node) | ProblemSubject::Disk(node) => named("nodes", node, ""),
        ProblemSubject::ControlPort(node) => named("nodes", node, "control API"),
        ProblemSubject::Certificate(node) => named("nodes", node, "certificate"),
        ProblemSubject::Connection(node) => named("nodes", node, "connection"),
        ProblemSubject::Host(node) => named("nodes", node, "host"),
        ProblemSubject::Join(node) => named("nodes", node, "join token"),
        ProblemSubject::Lag(node) => named("nodes", node, "lag"),
        ProblemSubject::Link(node) => named("nodes", node, "link"),
        ProblemSubject::Port(node) => named("nodes", node, "port"),
        ProblemSubject::Store(node) => named("nodes", node, "store"),

        ProblemSubject::Receiver(name) => named("alerts", name, "alert receiver"),
        ProblemSubject::User(name) => named("alerts", name, "user certificate"),
        ProblemSubject::Authority => named("alerts", "Cluster CA", ""),
        ProblemSubject::Cluster
        | ProblemSubject::AddressHook
        | ProblemSubject::ExposedAuthority
        | ProblemSubject::Trust(_)
        | ProblemSubject::Unsafe(_)
        | ProblemSubject::Other(_) => named("alerts", &subject.to_string(), ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subject_has_a_page_also_one_of_a_newer_version() {
        for (name, field, expected) in [
            ("containers/my-shop/my-shop-web-2-10", "name", "web-2"),
            ("containers/my-shop/my-shop-web-2-10", "replica", "my-shop-web-2-10"),
            ("job/shop/db/volume.backup", "job", "volume.backup"),
            ("job/shop/db/vacuum", "title", "job vacuum"),
            ("job/shop/db", "job", "-"),
            ("host/n1", "kind", "nodes"),
            ("release/blog", "kind", "projects"),
            ("route/a.org", "name", "a.org"),
            ("certificate/authority", "name", "Cluster CA"),
            ("backup/nightly", "name", "backup/nightly"),
        ] {
            assert_eq!(describe(&ProblemSubject::from(name))[field], expected, "{name}");
        }
    }
}
