//! Settings that a new apply is refused for, and that a stored object keeps.

use serde_json::{Value, json};
use smr_keyspace::OBJECTS;
use smr_model::{Kind, ObjectKey};

use crate::support::{Fixture, containers, control, kim};

fn key() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "g", "web")
}

/// Stores a service with these further fields, as an earlier version did.
async fn stored_with(fields: &Value) -> Fixture {
    let it = control().await;
    it.objects().apply(&containers("g", "web"), "t", false, &kim()).await.unwrap();

    let row = it.raw_row(&OBJECTS.key(key())).unwrap().unwrap();
    let mut record: Value = serde_json::from_slice(&row.value).unwrap();
    json_patch::merge(&mut record["definition"]["spec"], fields);
    it.store().put(row.key, record.to_string().into_bytes()).await.unwrap();
    it
}

#[tokio::test]
async fn a_stored_hazard_is_listed_and_can_be_scaled_and_removed_but_not_applied() {
    let routes = json!([{"host": "a.test", "port": "80", "allow": ["10.0.0.0/8"]}]);
    let ports = json!([{"container": "80", "host": "8080"}]);
    let it = stored_with(&json!({"routes": routes, "ports": ports})).await;

    let listed = it.objects().stored_hazards(None).unwrap();
    assert!(listed[0].key == key() && listed[0].hazard.message.contains("`8080`"), "{listed:?}");
    it.objects().patch(&key(), &json!({"spec": {"replicas": 2}}), false, &kim()).await.unwrap();

    let other_port = json!({"spec": {"ports": [{"container": "80", "host": "8081"}]}});
    let error = it.objects().patch(&key(), &other_port, false, &kim()).await.unwrap_err();
    assert!(error.to_string().contains("`8081` bypasses"), "{error}");

    let mut file = it.objects().get(&key(), true).await.unwrap().definition;
    let error = it.objects().apply(&file.to_string(), "web.json", false, &kim()).await.unwrap_err();
    assert!(error.to_string().starts_with("web.json:1:"), "{error}");

    file["spec"]["stanby"] = json!({});
    assert_eq!(it.objects().remove(&file.to_string(), "t", &kim()).await.unwrap().deleted, [key()]);
    assert!(it.objects().stored_hazards(None).unwrap().is_empty());
}

#[tokio::test]
async fn a_stored_target_says_that_it_is_unverified_until_its_file_is_applied() {
    let routes = json!([{"host": "a.test", "target": "nas.lan:443", "protocol": "https"}]);
    let it = stored_with(&json!({"routes": routes})).await;
    let shown = async || it.objects().get(&key(), true).await.unwrap().definition;
    assert_eq!(shown().await["spec"]["routes"][0]["verify"], false);

    it.objects().patch(&key(), &json!({"spec": {"replicas": 2}}), false, &kim()).await.unwrap();
    let mut file = shown().await;
    assert_eq!(file["spec"]["routes"][0]["verify"], false);

    file["spec"]["routes"] = routes;
    it.objects().apply(&file.to_string(), "t", false, &kim()).await.unwrap();
    assert_eq!(shown().await["spec"]["routes"][0]["verify"], true);
}

#[tokio::test]
async fn an_empty_password_is_refused_once_a_route_uses_it() {
    let login = |name: &str, password: &str| {
        format!(
            "{{kind: httpauth, meta: {{group: g, name: {name}}}, spec: {{username: kim, password: '{password}'}}}}"
        )
    };
    let route = |name| json!({"spec": {"routes": [{"host": "a.test", "auth": {"group": "g", "name": name}}]}});

    let it = stored_with(&route("staff")["spec"]).await;
    for accepted in [login("staff", "secret"), login("git", "")] {
        it.objects().apply(&accepted, "t", false, &kim()).await.unwrap();
    }
    assert!(it.objects().stored_hazards(None).unwrap().is_empty());

    let emptied = it.objects().apply(&login("staff", ""), "t", false, &kim()).await;
    let rerouted = it.objects().patch(&key(), &route("git"), false, &kim()).await;
    for error in [emptied.unwrap_err(), rerouted.unwrap_err()] {
        assert!(error.to_string().contains("`a.test` would be open"), "{error}");
    }
}

#[tokio::test]
async fn a_patch_with_an_octal_mode_as_a_decimal_number_is_refused() {
    let it = stored_with(&json!({})).await;
    let patch = |mode: Value| {
        let file =
            json!({"group": "g", "name": "f", "key": "k", "mountPoint": "/f", "permissions": mode});
        json!({"spec": {"resources": [file]}})
    };

    let error = it.objects().patch(&key(), &patch(json!(600)), false, &kim()).await.unwrap_err();
    assert!(error.to_string().contains("600 is the file mode 01130"), "{error}");
    it.objects().patch(&key(), &patch(json!("0600")), false, &kim()).await.unwrap();
}

#[tokio::test]
async fn a_stored_malformed_schedule_is_no_problem_and_applies_again_but_a_new_one_is_refused() {
    let backup = json!({"to": "g/target", "schedule": "0 0 5, * *"});
    let volumes = json!([{"type": "volume", "name": "data", "mountPoint": "/data"}]);
    let it = stored_with(&json!({"backup": backup, "volumes": volumes})).await;
    assert!(it.objects().stored_hazards(None).unwrap().is_empty());

    let mut file = it.objects().get(&key(), true).await.unwrap().definition;
    let again = it.objects().apply(&file.to_string(), "t", false, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, smr_wire::ApplyAction::Unchanged);
    assert!(again.warnings.iter().any(|it| it.message.contains("as `0 0 5 * *`")), "{again:?}");
    it.objects().patch(&key(), &json!({"spec": {"replicas": 2}}), false, &kim()).await.unwrap();

    for change in [
        json!({"backup": {"schedule": "0 0 6, * *"}}),
        json!({"backup": {"check": {"schedule": "0 0 6, * *"}}}),
        json!({"jobs": [{"name": "a", "command": ["a"], "cron": "0 0 6, * *"}]}),
    ] {
        let patch = json!({"spec": change});
        let error = it.objects().patch(&key(), &patch, false, &kim()).await.unwrap_err();
        assert!(format!("{error:?}").contains("write `0 0 6 * *`"), "{error:?}");
    }

    // Another object has no claim to the same expression.
    file["meta"]["name"] = "other".into();
    json_patch::merge(&mut file["spec"], &json!({"backup": null, "schedule": "0 0 5, * *"}));
    let error = it.objects().apply(&file.to_string(), "t", false, &kim()).await.unwrap_err();
    assert!(error.to_string().contains("is malformed"), "{error}");
}
