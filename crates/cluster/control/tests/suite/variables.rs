//! Container variables and files: masking, storage, and applying masked definitions.

use crate::support::{Fixture, containers, control, kim};
use serde_json::{Value, json};
use smr_control::Control;
use smr_keyspace::{GITOPS, HISTORY, OBJECTS};
use smr_model::{Kind, ObjectKey};
use smr_pki::Role;
use smr_state::RangeQuery;
use smr_wire::{
    ApplyAction, Code, FieldChange, GitopsObject, GitopsObjectState, GitopsStatus, ObjectQuery,
};

const PASSWORD: &str = "hunter2";

fn database(tag: &str, envs: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: g, name: db, annotations: {{io.smr.docker.request: hunter2}}}}\n\
         spec:\n  image: postgres\n  tag: \"{tag}\"\n  \
         envs: [{envs}]\n  args: [--pin, hunter2]\n  configuration: {{pin: hunter2}}\n  \
         readiness: [{{command: [login, hunter2]}}]\n\
         initContainer: {{image: postgres, envs: [PASSWORD=hunter2]}}\n"
    )
}

fn key() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "g", "db")
}

/// Dumps the keyspace as text.
fn stored(control: &Control) -> String {
    let found = control.store().range(&RangeQuery::prefix("/smr/")).unwrap().kvs;
    let line =
        |kv: &smr_state::KeyValue| format!("{} {}", kv.key, String::from_utf8_lossy(&kv.value));
    found.iter().map(line).collect::<Vec<_>>().join("\n")
}

async fn shown(control: &Control) -> Value {
    control.objects().get(&key(), false).await.unwrap().definition
}

/// Rewrites the object and repository records in the old format, which encrypted only credentials.
async fn make_old(it: &Fixture) {
    for prefix in [OBJECTS.prefix(), HISTORY.prefix()] {
        for kv in it.store().range(&RangeQuery::prefix(prefix)).unwrap().kvs {
            let open = it.objects().decode_history(&kv).unwrap();
            let mut record: Value = serde_json::from_slice(&kv.value).unwrap();
            record["definition"] = serde_json::to_value(&open.definition).unwrap();
            for field in ["masked", "begun", "sealed"] {
                record.as_object_mut().unwrap().remove(field);
            }
            it.store().put(kv.key, record.to_string().into_bytes()).await.unwrap();
        }
    }
    let status = serde_json::to_vec(&repository()).unwrap();
    it.store().put(GITOPS.path(("g", "app")), status).await.unwrap();
}

fn repository() -> GitopsStatus {
    let change = |path: &str, value: &str| FieldChange {
        op: "add".to_owned(),
        path: path.to_owned(),
        old: None,
        new: Some(json!(value)),
    };
    let object = GitopsObject {
        key: key(),
        file: "db.yaml".to_owned(),
        state: GitopsObjectState::Drifted,
        message: String::new(),
        changes: vec![change("spec.envs[2]", "NEW=hunter2"), change("spec.tag", "17")],
        losses: Vec::new(),
    };
    GitopsStatus { objects: vec![object], ..GitopsStatus::default() }
}

async fn term(it: &Fixture) -> u64 {
    let mut leadership = it.store().leadership();
    leadership.wait_for(|now| now.ready).await.unwrap().term
}

#[tokio::test]
async fn values_are_stored_encrypted_and_shown_by_role() {
    let it = control().await;
    it.objects()
        .apply(&database("1", "USER=app, PASSWORD=hunter2"), "t", false, &kim())
        .await
        .unwrap();
    it.objects()
        .apply(&database("2", "USER=app, PASSWORD=hunter2"), "t", false, &kim())
        .await
        .unwrap();
    assert!(!stored(&it).contains(PASSWORD), "{}", stored(&it));

    let viewer = it.for_role(Role::Viewer);
    for definition in [shown(&viewer).await, shown(&it).await] {
        assert!(!definition.to_string().contains(PASSWORD), "{definition}");
        assert_eq!(definition["spec"]["envs"], json!(["USER=******", "PASSWORD=******"]));
        assert_eq!(definition["spec"]["tag"], "2");
    }
    for role in [Role::Operator, Role::Admin] {
        let definition = shown(&it.for_role(role)).await;
        assert_eq!(definition["spec"]["envs"], json!(["USER=app", "PASSWORD=hunter2"]));
        assert_eq!(definition["spec"]["readiness"][0]["command"], json!(["login", "hunter2"]));
        let fields: Vec<&String> = definition["spec"].as_object().unwrap().keys().collect();
        assert_eq!(fields, ["image", "tag", "envs", "args", "readiness", "configuration"]);
    }
    let listed = viewer.objects().list(&ObjectQuery::default()).await.unwrap();
    assert!(!serde_json::to_string(&listed).unwrap().contains(PASSWORD));
}

#[tokio::test]
async fn a_masked_variable_keeps_its_value() {
    let it = control().await;
    it.objects()
        .apply(&database("1", "USER=app, PASSWORD=secret"), "t", false, &kim())
        .await
        .unwrap();
    let masked = database("1", "PASSWORD=******, USER=app");
    let changed = it.objects().apply(&masked, "t", false, &kim()).await.unwrap();
    assert_eq!(changed.results[0].action, ApplyAction::Updated, "the order is another one");
    let definition = shown(&it.for_role(Role::Admin)).await;
    assert_eq!(definition["spec"]["envs"], json!(["PASSWORD=secret", "USER=app"]));

    // Applying a viewer's masked copy changes nothing.
    let mut text = shown(&it).await;
    let same = it.objects().apply(&text.to_string(), "t", false, &kim()).await.unwrap();
    assert_eq!(same.results[0].action, ApplyAction::Unchanged);

    text["spec"]["envs"][1] = json!("OTHER=******");
    let error = it.objects().apply(&text.to_string(), "t", false, &kim()).await.unwrap_err();
    assert_eq!(error.code(), Code::Invalid);
    assert!(error.to_string().contains("spec.envs[1]"), "{error}");
}

#[tokio::test]
async fn plaintext_from_an_older_version_is_encrypted_once_without_a_new_generation() {
    let it = control().await;
    it.objects().apply(&database("1", "PASSWORD=hunter2"), "t", false, &kim()).await.unwrap();
    it.objects().apply(&database("2", "PASSWORD=hunter2"), "t", false, &kim()).await.unwrap();
    it.objects().apply(&containers("g", "web"), "t", false, &kim()).await.unwrap();
    make_old(&it).await;
    assert!(stored(&it).contains(PASSWORD));
    // Values are masked for viewers even before they are encrypted.
    assert!(!shown(&it).await.to_string().contains(PASSWORD));
    let before = it.object(&key()).await.unwrap().unwrap();

    let term = term(&it).await;
    assert_eq!(
        it.objects().encrypt_variables(term).await.unwrap(),
        4,
        "object, two generations, repository"
    );
    assert!(!stored(&it).contains(PASSWORD), "{}", stored(&it));
    let after = it.object(&key()).await.unwrap().unwrap();
    assert_eq!((after.generation, &after.definition), (before.generation, &before.definition));
    assert!(after.revision > before.revision);
    assert_eq!(after.generation_revision(), before.revision, "it did not begin now");
    assert_eq!(it.objects().object_at(&key(), 1).await.unwrap().unwrap().definition.key(), key());
    assert_eq!(it.projects().gitops_status("g", "app").unwrap(), Some(repository()));

    let revision = it.revision();
    assert_eq!(it.objects().encrypt_variables(term).await.unwrap(), 0);
    assert_eq!(it.revision(), revision);
    it.objects().apply(&database("3", "PASSWORD=hunter2"), "t", false, &kim()).await.unwrap();
    let next = it.object(&key()).await.unwrap().unwrap();
    assert_eq!((next.generation, next.generation_revision()), (3, next.revision));
}

#[tokio::test]
async fn differences_from_a_repository_are_stored_encrypted_and_shown_by_role() {
    let it = control().await;
    let gitops = "kind: gitops\nmeta: {group: g, name: app}\nspec: {repoURL: 'https://host/a.git', revision: main}\n";
    it.objects().apply(gitops, "t", false, &kim()).await.unwrap();
    let key = ObjectKey::new(Kind::Gitops, "g", "app");
    let term = term(&it).await;
    it.projects().report_gitops(term, &key, Some(&repository()), Vec::new()).await.unwrap();
    assert!(!stored(&it).contains(PASSWORD), "{}", stored(&it));
    assert_eq!(it.projects().gitops_status("g", "app").unwrap(), Some(repository()));
    let values = |control: &Control| {
        let control = control.clone();
        async move {
            let changes = control.projects().gitops_of("g", "app").await.unwrap().status.objects[0]
                .changes
                .clone();
            changes.into_iter().map(|change| change.new.unwrap()).collect::<Vec<_>>()
        }
    };
    assert_eq!(values(&it.for_role(Role::Viewer)).await, ["NEW=******", "17"]);
    assert_eq!(values(&it.for_role(Role::Operator)).await, ["NEW=hunter2", "17"]);
}

fn files(kind: Kind, content: &str) -> (ObjectKey, String) {
    let spec = json!({"data": {".env": content}});
    let text = json!({"kind": kind, "meta": {"group": "g", "name": "env"}, "spec": spec});
    (ObjectKey::new(kind, "g", "env"), text.to_string())
}

#[tokio::test]
async fn files_and_configurations_are_encrypted_and_masked_like_variables() {
    for kind in [Kind::Resource, Kind::Configuration] {
        let it = control().await;
        let (key, text) = files(kind, "OLD=hunter2");
        it.objects().apply(&text, "t", false, &kim()).await.unwrap();
        it.objects().apply(&files(kind, "NEW=hunter2").1, "t", false, &kim()).await.unwrap();
        assert!(!stored(&it).contains(PASSWORD), "{}", stored(&it));

        let shown =
            async |role| it.for_role(role).objects().get(&key, false).await.unwrap().definition;
        assert_eq!(shown(Role::Operator).await["spec"]["data"], json!({".env": "NEW=hunter2"}));
        let masked = shown(Role::Viewer).await;
        assert_eq!(masked["spec"]["data"], json!({".env": "******"}));
        let same = it.objects().apply(&masked.to_string(), "t", false, &kim()).await.unwrap();
        assert_eq!(same.results[0].action, ApplyAction::Unchanged);

        let mut status = repository();
        status.objects[0].key = key.clone();
        status.objects[0].changes[0].path = "spec.data..env".to_owned();
        make_old(&it).await;
        it.store()
            .put(GITOPS.path(("g", "app")), serde_json::to_vec(&status).unwrap())
            .await
            .unwrap();
        assert_eq!(shown(Role::Viewer).await, masked);
        let plain_revision = RangeQuery::prefix("/smr/").at(it.revision());

        assert_eq!(
            it.objects().encrypt_variables(term(&it).await).await.unwrap(),
            3,
            "two versions, repository"
        );
        assert!(!stored(&it).contains(PASSWORD), "{}", stored(&it));
        assert!(it.store().range(&plain_revision).is_err(), "a backup would contain it");
        assert_eq!(it.object(&key).await.unwrap().unwrap().generation, 2);
        assert_eq!(it.projects().gitops_status("g", "app").unwrap(), Some(status));
    }
}

#[tokio::test]
async fn large_files_can_still_be_changed_and_migrated() {
    // As a binary file is stored. Two versions of it almost fill a transaction in plain text.
    let content = |mut state: u64| -> String {
        let next = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(
                b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
                    [(state >> 58) as usize],
            )
        };
        (0..880_000).map(next).collect()
    };

    let it = control().await;
    for (name, seed) in [("a", 1), ("a", 2), ("b", 3), ("c", 4)] {
        let text =
            files(Kind::Resource, &content(seed)).1.replacen("\"env\"", &format!("\"{name}\""), 1);
        it.objects().apply(&text, "t", false, &kim()).await.unwrap();
    }
    make_old(&it).await;
    assert_eq!(
        it.objects().encrypt_variables(term(&it).await).await.unwrap(),
        5,
        "four versions, repository"
    );

    let object = it.objects().get(&ObjectKey::new(Kind::Resource, "g", "a"), true).await.unwrap();
    assert_eq!(object.definition["spec"]["data"][".env"], content(2));
}
