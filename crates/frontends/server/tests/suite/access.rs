//! Authentication, authorization and responses to unauthenticated clients.

use std::time::Duration;

use crate::support::{Lab, client, client_without_certificate, lab, user};
use http::StatusCode;
use smr_pki::{Authority, Role};
use smr_wire::{ErrorBody, routes};

const SECRET: &str = "kind: secret\nmeta: {group: g, name: s}\nspec: {data: {password: hunter2}}\n";

const READ: &str = "viewer operator admin node";
const CHANGE: &str = "operator admin";

/// Method, path and allowed roles of every API route. It repeats `smr_wire::endpoints` on purpose,
/// so that a change of access is written twice.
const ROUTES: &[(&str, &str, &str)] = &[
    ("POST", "/api/v1/apply", CHANGE),
    ("POST", "/api/v1/apply/packs", CHANGE),
    ("POST", "/api/v1/remove", CHANGE),
    ("GET", "/api/v1/objects", READ),
    ("GET", "/api/v1/objects/secret/g/s", READ),
    ("PATCH", "/api/v1/objects/secret/g/s", CHANGE),
    ("DELETE", "/api/v1/objects/secret/g/s", CHANGE),
    ("GET", "/api/v1/neighbours", "admin"),
    ("POST", "/api/v1/take-overs", "admin node"),
    ("GET", "/api/v1/take-overs/shop", "admin"),
    ("POST", "/api/v1/take-overs/shop/hand-back", "admin"),
    ("POST", "/api/v1/take-over-leases", "node"),
    ("GET", "/api/v1/replicas", READ),
    ("GET", "/api/v1/replicas/g/g-web-1", READ),
    ("POST", "/api/v1/replicas/g/g-web-1/restart", CHANGE),
    ("POST", "/api/v1/replicas/g/g-web-1/stop", CHANGE),
    ("POST", "/api/v1/replicas/g/g-web-1/start", CHANGE),
    ("GET", "/api/v1/replicas/g/g-web-1/logs", READ),
    ("GET", "/api/v1/replicas/g/g-web-1/debug", READ),
    ("GET", "/api/v1/replicas/g/g-web-1/exec", "operator admin node"),
    ("GET", "/api/v1/replicas/g/g-web-1/run", "operator admin node"),
    ("GET", "/api/v1/replicas/g/g-web-1/files", CHANGE),
    ("PUT", "/api/v1/replicas/g/g-web-1/files", CHANGE),
    ("GET", "/api/v1/replicas/g/g-web-1/port", CHANGE),
    ("GET", "/api/v1/events", READ),
    ("GET", "/api/v1/watch", READ),
    ("GET", "/api/v1/cluster", READ),
    ("GET", "/api/v1/cluster/join", "admin join"),
    ("POST", "/api/v1/cluster/join", "admin join"),
    ("POST", "/api/v1/cluster/transfer", "admin node"),
    ("POST", "/api/v1/reach", "admin node"),
    ("GET", "/api/v1/cluster/settings", READ),
    ("PATCH", "/api/v1/cluster/settings", "admin"),
    ("GET", "/api/v1/cluster/authorities", "admin"),
    ("POST", "/api/v1/cluster/authorities", "admin"),
    ("GET", "/api/v1/cluster/data-key", READ),
    ("POST", "/api/v1/cluster/data-key", "admin"),
    ("GET", "/api/v1/operations", READ),
    ("POST", "/api/v1/operations", CHANGE),
    ("POST", "/api/v1/project-operations", CHANGE),
    ("POST", "/api/v1/projects/shop/actions", CHANGE),
    ("GET", "/api/v1/projects/shop/backups", READ),
    ("POST", "/api/v1/copies", CHANGE),
    ("GET", "/api/v1/jobs", READ),
    ("GET", "/api/v1/jobs/g/web/-", READ),
    ("POST", "/api/v1/jobs/g/web/-", CHANGE),
    ("GET", "/api/v1/nodes", READ),
    ("GET", "/api/v1/nodes/node-1", READ),
    ("GET", "/api/v1/nodes/node-1/program", "admin node"),
    ("PUT", "/api/v1/nodes/node-1/program", "admin node"),
    ("POST", "/api/v1/nodes/node-1/program/confirm", "admin node"),
    ("GET", "/api/v1/program", "admin"),
    ("PATCH", "/api/v1/nodes/node-1", "admin"),
    ("DELETE", "/api/v1/nodes/node-1", "admin"),
    ("GET", "/api/v1/tokens", "admin"),
    ("POST", "/api/v1/tokens", "admin"),
    ("DELETE", "/api/v1/tokens/none", "admin"),
    ("POST", "/api/v1/users", "admin"),
    ("POST", "/api/v1/users/renew", READ),
    ("POST", "/api/v1/users/nobody/revoke", "admin"),
    ("POST", "/api/v1/dashboard/links", READ),
    ("GET", "/api/v1/certificates", "admin"),
    ("POST", "/api/v1/certificates", "node"),
    ("POST", "/api/v1/certificates/nobody/revoke", "admin"),
    ("GET", "/api/v1/rollouts/g/web", READ),
    ("POST", "/api/v1/rollouts/g/web/pause", CHANGE),
    ("POST", "/api/v1/verdicts", READ),
    ("POST", "/api/v1/one-offs/g/web", CHANGE),
    ("GET", "/api/v1/projects", READ),
    ("GET", "/api/v1/projects/shop", READ),
    ("DELETE", "/api/v1/projects/shop", CHANGE),
    ("GET", "/api/v1/projects/shop/variables", READ),
    ("GET", "/api/v1/projects/shop/variables/values", CHANGE),
    ("PATCH", "/api/v1/projects/shop/variables", CHANGE),
    ("POST", "/api/v1/rollback", CHANGE),
    ("POST", "/api/v1/purge", CHANGE),
    ("GET", "/api/v1/gitops", READ),
    ("GET", "/api/v1/gitops/g/main", READ),
    ("POST", "/api/v1/gitops/g/main/sync", CHANGE),
    ("POST", "/api/v1/gitops/g/main/commits", CHANGE),
    ("GET", "/api/v1/routes", READ),
    ("POST", "/api/v1/routes/shop.test/renew", CHANGE),
    ("POST", "/api/v1/routes/shop.test/check", CHANGE),
    ("GET", "/api/v1/cluster/web-root", READ),
    ("GET", "/api/v1/cluster/acme", "admin"),
    ("PATCH", "/api/v1/cluster/acme", "admin"),
    ("GET", "/api/v1/alerts", READ),
    ("POST", "/api/v1/alerts/test", "operator admin node"),
    ("PUT", "/api/v1/alerts/receivers/ops", "admin"),
    ("DELETE", "/api/v1/alerts/receivers/ops", "admin"),
    ("GET", "/api/v1/explain/g/web", READ),
    ("POST", "/api/v1/plan", CHANGE),
    ("POST", "/api/v1/files/g/web", CHANGE),
    ("GET", "/api/v1/volumes", READ),
    ("POST", "/api/v1/volumes", CHANGE),
    ("DELETE", "/api/v1/volumes/g/g-web-1", CHANGE),
    ("GET", "/api/v1/network", READ),
    ("GET", "/api/v1/network/trace/{host}", READ),
    ("GET", "/api/v1/network/fit?cidr=10.20.0.0/16", READ),
    ("GET", "/api/v1/network/route-ports", READ),
    ("POST", "/api/v1/network/change", "admin"),
    ("POST", "/api/v1/network/rotate-keys", "admin"),
    ("GET", "/api/v1/usage", READ),
    ("GET", "/api/v1/usage/past", READ),
    ("GET", "/api/v1/logs", READ),
    ("GET", "/api/v1/audit", "admin node"),
    ("GET", "/api/v1/problems", READ),
    ("GET", "/api/v1/survival", READ),
    ("GET", "/api/v1/images", READ),
    ("GET", "/api/v1/images/stored", READ),
    ("GET", "/api/v1/images/checks", READ),
    ("POST", "/api/v1/images/checks", CHANGE),
    ("GET", "/api/v1/images/kept", READ),
    ("GET", "/api/v1/images/builds", READ),
    ("POST", "/api/v1/images/pushed", CHANGE),
    ("PUT", "/api/v1/images/pushed?image=web:dev", CHANGE),
    ("DELETE", "/api/v1/images/pushed?image=web:dev", CHANGE),
    ("GET", "/api/v1/health", READ),
    ("GET", "/api/v1/version", READ),
    ("GET", "/api/v1/backup", "admin"),
    ("GET", "/api/v1/openapi.json", READ),
    ("GET", "/connect", READ),
];

fn request(
    client: &reqwest::Client,
    lab: &Lab,
    method: &str,
    path: &str,
) -> reqwest::RequestBuilder {
    client.request(method.parse().unwrap(), lab.url(path))
}

#[tokio::test]
async fn every_role_has_exactly_the_permissions_in_the_table() {
    let lab = lab().await;
    lab.runtime.finish.notify_one();
    // The integration tests walk all routes as a restricted worker.
    for role in Role::ALL.into_iter().filter(|role| *role != Role::Worker) {
        let client = lab.client(role);
        for (method, path, allowed) in ROUTES.iter().copied() {
            let response = request(&client, &lab, method, path).send().await.unwrap();
            let allowed = allowed.split(' ').any(|word| word == role.as_str());
            let status = response.status();
            assert_ne!(status, StatusCode::UNAUTHORIZED, "{role} {method} {path}");
            let error = if status.is_success() {
                None
            } else {
                Some(response.json::<ErrorBody>().await.unwrap().error)
            };
            // A role that may join can still be rejected for lacking a valid token.
            let by_role = error.and_then(|error| error.hint);
            let refused = by_role.is_some_and(|hint| hint.starts_with("allowed for "));
            assert_eq!(refused, !allowed, "{role} {method} {path}: {status}");
            assert!(!refused || status == StatusCode::FORBIDDEN);
        }
    }
}

#[tokio::test]
async fn the_matrix_above_has_every_route() {
    let document: serde_json::Value = serde_json::from_str(&smr_server::openapi()).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let described: usize = paths.values().map(|methods| methods.as_object().unwrap().len()).sum();
    assert_eq!(described, ROUTES.len());
}

#[tokio::test]
async fn without_a_certificate_there_is_no_answer_from_any_route() {
    let lab = lab().await;
    let stranger = client_without_certificate(&lab);
    let other = Authority::create(Duration::from_secs(3600), jiff::Timestamp::now()).unwrap();
    for (method, path, _) in ROUTES.iter().copied() {
        let error = request(&stranger, &lab, method, path).send().await.unwrap_err();
        assert!(error.status().is_none(), "{method} {path}: {error}");
    }
    // Present a certificate from another cluster.
    let mut pem = crate::support::bundle(&user(&other, Role::Admin, Duration::from_secs(3600)));
    let end = pem.rfind("-----BEGIN CERTIFICATE-----").unwrap();
    pem.truncate(end);
    let foreign = reqwest::Client::builder()
        .identity(reqwest::Identity::from_pem(pem.as_bytes()).unwrap())
        .tls_certs_only([reqwest::Certificate::from_pem(
            lab.authority.certificate_pem().as_bytes(),
        )
        .unwrap()])
        .build()
        .unwrap();
    assert!(request(&foreign, &lab, "GET", routes::CONNECT).send().await.is_err());
}

#[tokio::test]
async fn an_expired_certificate_gets_no_answer() {
    let lab = lab().await;
    let past = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(48);
    let subject = smr_pki::Subject::user("kim", Role::Admin).unwrap();
    let old = Authority::create(Duration::from_secs(3600 * 24 * 365), past).unwrap();
    drop(old);
    let expired = lab.authority.issue(&subject, Duration::from_secs(1), past);
    let client = client(&expired.unwrap());
    assert!(request(&client, &lab, "GET", routes::CONNECT).send().await.is_err());
}

#[tokio::test]
async fn a_viewer_changes_nothing_and_sees_no_secret() {
    let lab = lab().await;
    let (admin, operator, viewer) =
        (lab.client(Role::Admin), lab.client(Role::Operator), lab.client(Role::Viewer));
    request(&operator, &lab, "POST", routes::APPLY).body(SECRET).send().await.unwrap();
    let before = lab.control.revision();
    let refused = request(&viewer, &lab, "POST", routes::APPLY).body(SECRET).send().await.unwrap();
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    assert_eq!(lab.control.revision(), before);

    let secret = "/api/v1/objects/secret/g/s";
    for path in [secret, routes::OBJECTS, routes::EVENTS] {
        let text = request(&viewer, &lab, "GET", path).send().await.unwrap().text().await.unwrap();
        assert!(!text.contains("hunter2"), "{path}");
    }
    for path in [secret, routes::OBJECTS] {
        let path = format!("{path}?reveal=true");
        for client in [&viewer, &operator] {
            let refused = request(client, &lab, "GET", &path).send().await.unwrap();
            assert_eq!(refused.status(), StatusCode::FORBIDDEN, "{path}");
        }
        let text = request(&admin, &lab, "GET", &path).send().await.unwrap().text().await.unwrap();
        assert!(text.contains("hunter2"), "{path}");
    }
}

#[tokio::test]
async fn cross_site_requests_are_refused() {
    let lab = lab().await;
    let admin = lab.client(Role::Admin);
    let from =
        |origin: String| request(&admin, &lab, "GET", routes::CONNECT).header("origin", origin);
    let evil = from("https://evil.example".to_owned()).send().await.unwrap();
    assert_eq!(evil.status(), StatusCode::FORBIDDEN);
    let own = from(format!("https://{}", lab.address)).send().await.unwrap();
    assert_eq!(own.status(), StatusCode::OK);
}

/// Routes whose responses to a viewer contain definitions or parts of them.
const DEFINITIONS: [&str; 6] = [
    routes::OBJECTS,
    "/api/v1/objects/containers/g/web",
    "/api/v1/replicas/g/g-web-1",
    routes::WATCH,
    routes::GITOPS,
    "/api/v1/gitops/g/main",
];

/// Returns the response body; for a watch, only its initial state.
async fn text(mut response: reqwest::Response) -> String {
    let mut text = String::new();
    while let Some(piece) = response.chunk().await.unwrap() {
        text.push_str(&String::from_utf8_lossy(&piece));
        if text.contains("\"synced\"") {
            break;
        }
    }
    text
}

/// Applies an object with a password in every field where a user might put one, and a repository
/// that would change it.
async fn apply_passwords(lab: &Lab) {
    let web = "kind: containers\nmeta: {group: g, name: web}\nspec:\n  image: web\n  \
               envs: [DB_PASSWORD=hunter2]\n  configuration: {pin: hunter2}\n  entrypoint: [hunter2]\n  \
               args: [hunter2]\n  healthcheck: {command: [CMD, hunter2]}\n  \
               readiness: [{command: [hunter2]}]\n  liveness: [{command: [hunter2]}]\n\
               initContainer: {image: web, envs: [DB_PASSWORD=hunter2], args: [hunter2]}\n";
    let main = "---\nkind: gitops\nmeta: {group: g, name: main}\nspec: {repoURL: 'https://host/a.git', revision: main}\n";
    let operator = lab.client(Role::Operator);
    for body in [format!("{web}{main}"), web.replace("hunter2", "hunter22")] {
        let applied = request(&operator, lab, "POST", routes::APPLY).body(body).send().await;
        assert_eq!(applied.unwrap().status(), StatusCode::OK);
    }
    let stored = serde_json::json!({"set": [{"name": "STORED", "value": "hunter2"}]});
    let stored = serde_json::from_value(stored).unwrap();
    lab.api(Role::Operator).patch_variables("shop", &stored).await.unwrap();
    let key = smr_model::ObjectKey::new(smr_model::Kind::Containers, "g", "web");
    let change =
        |path: &str, value: &str| serde_json::json!({"op": "add", "path": path, "new": value});
    let changes =
        [change("spec.envs[0]", "DB_PASSWORD=hunter2"), change("spec.args[0]", "hunter2")];
    let object = serde_json::json!({"key": key, "state": "drifted", "changes": changes});
    let status = serde_json::from_value(serde_json::json!({"objects": [object]})).unwrap();
    let repository = smr_model::ObjectKey::new(smr_model::Kind::Gitops, "g", "main");
    let term = lab.control.store().leadership().borrow().term;
    lab.control
        .projects()
        .report_gitops(term, &repository, Some(&status), Vec::new())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_viewer_finds_no_value_on_any_route() {
    let lab = lab().await;
    apply_passwords(&lab).await;
    lab.runtime.finish.notify_one();
    let (viewer, operator) = (lab.client(Role::Viewer), lab.client(Role::Operator));
    let mut shown = Vec::new();
    for (method, path, _) in ROUTES.iter().copied() {
        let path = path.replace("objects/secret/g/s", "objects/containers/g/web");
        let answer = text(request(&viewer, &lab, method, &path).send().await.unwrap()).await;
        assert!(!answer.contains("hunter2"), "{method} {path}: {answer}");
        if answer.contains("DB_PASSWORD=******") {
            shown.push(path.clone());
            let answer = text(request(&operator, &lab, method, &path).send().await.unwrap()).await;
            assert!(answer.contains("DB_PASSWORD=hunter2"), "{method} {path}: {answer}");
        }
    }
    shown.sort();
    let mut definitions = DEFINITIONS.map(str::to_owned);
    definitions.sort();
    assert_eq!(shown, definitions, "a route that answers with definitions is listed above");
}

#[tokio::test]
async fn only_an_administrator_reads_the_text_of_a_receiver() {
    let lab = lab().await;
    for (role, text) in [(Role::Operator, ""), (Role::Admin, "hunter2 has expired")] {
        assert_eq!(lab.api(role).test_alerts().await.unwrap().answers[0].text, text);
    }
}
