//! For any pair of releases, every kind of rollback returns to exactly the first, whichever way
//! they were deployed.
//!
//! The releases are generated from the JSON Schema of `containers`, so a new field is covered
//! without a change here. If no generated value is valid for it, the test says so.

use serde_json::{Value, json};
use smr_control::{ApplyRequest, Control, read_definitions};
use smr_keyspace::HISTORY;
use smr_model::{Definition, Kind, ObjectKey, Owner, RolloutState};
use smr_wire::{RollbackRequest, RolloutAction};

use crate::{
    releases::{fail, render},
    support::{control, kim},
};

/// Candidates for fields that take any text, and for the keys of maps.
const TEXTS: &[&str] = &[
    "a",
    "host",
    "/a",
    "A=b",
    "100",
    "10.1.1.1",
    "NET_ADMIN",
    "SIGINT",
    "nofile",
    "all",
    "a.b",
    "c 1:3 r",
    "no-new-privileges",
    "db:b",
    "Y2k6bmV3",
    "kernel.sem",
];

/// Fields that others need in order to be valid.
fn contexts() -> [Value; 4] {
    [
        json!({}),
        json!({"keepContainer": true, "replicas": 1, "restart": "never"}),
        json!({"restart": "on-failure", "restartAttempts": 2}),
        json!({"memory": "64MiB"}),
    ]
}

/// Values for the fields that refer to other objects, or whose parts depend on each other.
fn written(field: &str) -> Vec<Value> {
    let each = |value: &dyn Fn(&str) -> Value| vec![value("a"), value("b")];
    match field {
        "envs" => {
            each(&|it| json!([format!("K=(( lookup \"secret/g/{it}:key\" ))"), "T=(( now ))"]))
        }
        "secrets" | "resources" => each(
            &|it| json!([{"group": "g", "name": it, "key": "key", "mountPoint": format!("/{field}")}]),
        ),
        "configurations" | "networks" => each(&|it| json!([{"group": "g", "name": it}])),
        // These services do not exist, and a rollback that requires one is refused.
        "dependencies" => each(&|it| json!([{"group": "g", "name": it, "required": false}])),
        "volumes" => each(
            &|it| json!([{"type": "volume", "name": it, "mountPoint": "/data", "movable": true}]),
        ),
        "ports" => vec![
            json!([{"container": "80", "host": "8080"}]),
            json!([{"container": "80", "host": "8081"}]),
        ],
        "hostConfig" => {
            let keys = smr_model::spec::HOST_CONFIG_KEYS.iter();
            keys.map(|(key, example)| json!({*key: example})).collect()
        }
        "jobs" => each(&|name| json!([{"name": name, "cron": "@daily", "command": ["true"]}])),
        "backup" => each(&|name| json!({"to": format!("g/{name}")})),
        "networkOptions" => each(&|it| json!({it: {"LinkLocalIPs": ["169.254.7.7"]}})),
        "updatedLimits" => vec![json!({"CpuQuota": 50_000}), json!({"BlkioWeight": 300})],
        "routes" => each(&|name| {
            // Both have the password, because a rollback keeps a guard that the first release lacks.
            let auth = json!({"group": "g", "name": "staff"});
            json!([{"host": format!("{name}.test"), "port": 80, "auth": auth}])
        }),
        _ => Vec::new(),
    }
}

/// Returns values that match a schema. An object gets one of its properties at a time.
fn samples(schema: &Value) -> Vec<Value> {
    let list = |key: &str| schema[key].as_array().cloned().unwrap_or_default();
    let mut found = list("examples");
    found.extend(schema.get("const").cloned());
    found.extend(list("oneOf").iter().chain(&list("anyOf")).flat_map(samples));
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("boolean") => found.push(json!(true)),
        Some("integer" | "number") => found.extend([json!(1), json!(3)]),
        Some("string") if found.is_empty() => found.extend(TEXTS.iter().map(|it| json!(it))),
        Some("array") => found.extend(samples(&schema["items"]).into_iter().map(|it| json!([it]))),
        Some("object") => match schema["properties"].as_object() {
            Some(properties) => {
                for (name, schema) in properties {
                    found.extend(samples(schema).into_iter().map(|it| json!({name: it})));
                }
            }
            None => {
                let values = ["100", "10.1.1.1", ""];
                found.extend(TEXTS.iter().flat_map(|key| values.map(|it| json!({*key: it}))));
            }
        },
        _ => {}
    }
    found
}

fn base() -> Value {
    json!({"kind": "containers", "meta": {"group": "g", "name": "web"}, "spec": {"image": "web", "tag": "1", "replicas": 2}})
}

fn parse(document: &Value) -> Option<Definition> {
    read_definitions(&document.to_string(), "app.json").ok()?.0.pop()
}

/// Returns `document` with the fields of `patch` replaced, if that is valid and a change.
fn patched(document: &Value, patch: &Value) -> Option<Value> {
    let mut changed = document.clone();
    for (field, value) in patch.as_object().unwrap() {
        match field.as_str() {
            "initContainer" => changed[field] = value.clone(),
            _ => changed["spec"][field] = value.clone(),
        }
    }
    (parse(&changed)? != parse(document)?).then_some(changed)
}

/// Returns, for each field, patches that change it in a valid way.
fn patches() -> Vec<Vec<Value>> {
    let schema = smr_model::json_schema();
    let kinds = schema["allOf"].as_array().unwrap();
    let containers =
        kinds.iter().find(|it| it["if"]["properties"]["kind"]["const"] == "containers").unwrap();
    let fields = containers["then"]["properties"]["spec"]["properties"].as_object().unwrap();
    let mut all = vec![vec![
        json!({"initContainer": {"image": "a"}}),
        json!({"initContainer": {"image": "b"}}),
    ]];
    let mut uncovered = Vec::new();
    // `nodes` has no valid value.
    for (field, schema) in fields.iter().filter(|(field, _)| *field != "nodes") {
        let values =
            Some(written(field)).filter(|it| !it.is_empty()).unwrap_or_else(|| samples(schema));
        let valid_in = |context: Value| {
            let with = |value: &Value| {
                let mut patch = context.clone();
                patch[field] = value.clone();
                patched(&base(), &patch).map(|_| patch)
            };
            Some(values.iter().filter_map(with).take(3).collect::<Vec<_>>())
                .filter(|it| !it.is_empty())
        };
        match contexts().into_iter().find_map(valid_in) {
            Some(valid) => all.push(valid),
            None => uncovered.push(field),
        }
    }
    assert!(uncovered.is_empty(), "add valid values for {uncovered:?} to `written`");
    all
}

/// Returns the objects that releases can refer to, each with one of two contents.
fn referenced(random: &mut fastrand::Rng) -> Vec<Definition> {
    let mut all = Vec::new();
    for kind in ["secret", "configuration", "resource", "network"] {
        for name in ["a", "b"] {
            let spec = match kind {
                "network" => json!({"driver": "bridge"}),
                _ => json!({"data": {"key": format!("{name}{}", random.u8(..2))}}),
            };
            all.push(
                parse(&json!({"kind": kind, "meta": {"group": "g", "name": name}, "spec": spec}))
                    .unwrap(),
            );
        }
    }
    all
}

const WAYS: [&str; 4] = ["definitions", "compose", "gitops", "stack"];

/// Deploys through the entry point that each frontend calls.
async fn deploy(it: &Control, way: &str, mut objects: Vec<Definition>, service: Definition) {
    let (key, actor) = (service.key(), kim());
    let revision =
        async |key: ObjectKey| it.object(&key).await.unwrap().map_or(0, |it| it.revision);
    if way == "stack" {
        for object in objects {
            let seen = revision(object.key()).await;
            let request = ApplyRequest {
                deferred_users: vec![key.clone()],
                ..ApplyRequest::at_revision(object, seen)
            };
            it.objects().apply_request(request, &actor).await.unwrap();
        }
        it.objects()
            .apply_request(ApplyRequest::at_revision(service, revision(key).await), &actor)
            .await
            .unwrap();
        return;
    }
    objects.push(service);
    let owner = Owner { kind: Kind::Gitops, group: "g".to_owned(), name: "app".to_owned() };
    let mut request = match way {
        "gitops" => ApplyRequest { owner: Some(owner), ..ApplyRequest::new(objects) },
        _ => ApplyRequest::parsed(objects, Vec::new()),
    };
    request.compose.is_whole_project = matches!(way, "gitops" | "compose");
    it.objects().apply_request(request, &actor).await.unwrap();
}

const ROLLBACKS: [&str; 5] = ["automatic", "undo", "object", "project", "swarm"];

async fn roll_back(it: &Control, kind: &str, key: &ObjectKey) {
    let (mut request, actor) = (RollbackRequest::default(), kim());
    match kind {
        "automatic" => {
            fail(it, key, 1, RolloutState::RollingBack).await;
            it.releases().store_automatic_rollback(key).await.unwrap();
            return;
        }
        "undo" => {
            return drop(
                it.releases()
                    .change_rollout("g", "web", RolloutAction::Undo, None, &actor)
                    .await
                    .unwrap(),
            );
        }
        "swarm" => {
            return drop(
                it.releases().roll_back_exactly(key, 1, it.revision(), &actor).await.unwrap(),
            );
        }
        "object" => request.objects.push(key.clone()),
        _ => request.projects.push(key.group.clone()),
    }
    it.releases().roll_back(&request, &actor).await.unwrap();
}

/// Returns all that decides what users see: the definition, from which routes and ports follow,
/// the virtual address, the images, and the containers with their files and names.
async fn observe(
    it: &Control,
    key: &ObjectKey,
) -> (Value, Vec<Result<smr_reconcile::Rendered, String>>) {
    let object = it.object(key).await.unwrap().unwrap();
    let shown = json!({
        "get": it.objects().get(key, true).await.unwrap().definition,
        "vip": it.network().service_addresses().unwrap().len(),
        "images": object.inputs.images, "restart": object.inputs.restart, "home": object.home,
    });
    (shown, vec![render(it, key, 1).await, render(it, key, 2).await])
}

#[tokio::test]
async fn every_rollback_restores_all_of_the_first_release() {
    let (it, patches) = (control().await, patches());
    let seed = smr_testkit::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let key = ObjectKey::new(Kind::Containers, "g", "web");
    let login = "kind: httpauth\nmeta: {group: g, name: staff}\nspec: {username: u, password: p}";
    it.objects().apply(login, "login.yaml", false, &kim()).await.unwrap();
    for name in ["a", "b"] {
        let target = format!(
            "kind: backuptarget\nmeta: {{group: g, name: {name}}}\nspec: {{url: /{name}, password: secret-words}}"
        );
        it.objects().apply(&target, "target.yaml", false, &kim()).await.unwrap();
    }
    let has_references =
        |it: &&Vec<Value>| it[0].as_object().unwrap().keys().any(|it| !written(it).is_empty());
    let references: Vec<_> = patches.iter().filter(has_references).collect();
    // Each field is changed at least twice, and the 20 combinations take turns.
    for (case, forced) in patches.iter().chain(&patches).enumerate() {
        let (way, rollback) = (WAYS[case % WAYS.len()], ROLLBACKS[case % ROLLBACKS.len()]);
        let mut vary = |mut document: Value, is_varied: &dyn Fn(&Vec<Value>) -> bool| {
            for field in patches.iter().filter(|it| is_varied(it)) {
                if random.u8(..if references.contains(&field) { 2 } else { 16 }) == 0 {
                    document =
                        patched(&document, &field[random.usize(..field.len())]).unwrap_or(document);
                }
            }
            document
        };
        let first = vary(base(), &|it| it != forced);
        let changed = |it: &Value| forced.iter().find_map(|patch| patched(it, patch));
        let first = if changed(&first).is_some() { first } else { base() };
        // The second round changes nothing else in the definition, unless the field alone is no
        // release: the count, and one that an apply never turns on for an existing object.
        let is_release =
            ["replicas", "completeOnSuccess"].iter().all(|it| forced[0].get(it).is_none());
        let is_alone = case >= patches.len() && is_release;
        let mut second = vary(changed(&first).unwrap(), &|it| it != forced && !is_alone);
        if !is_alone {
            second["meta"]["labels"] = json!({"release": "second"});
        }
        let context = format!("seed {seed}, {way}, {rollback}: {first} then {second}");

        it.images().record_pushed_image("web:1", "sha256:a", "", &kim()).await.unwrap();
        deploy(&it, way, referenced(&mut random), parse(&first).unwrap()).await;
        let expected = observe(&it, &key).await;
        assert!(expected.1.iter().all(Result::is_ok), "{context}");
        it.images()
            .record_pushed_image("web:1", ["sha256:a", "sha256:b"][random.usize(..2)], "", &kim())
            .await
            .unwrap();
        let objects = referenced(&mut random);
        deploy(&it, way, objects.clone(), parse(&second).unwrap()).await;
        assert_eq!(
            it.object(&key).await.unwrap().unwrap().generation,
            2,
            "one deploy is one release; {context}"
        );
        for object in objects.iter().filter(|_| random.bool()) {
            // A network that the second release uses is refused.
            let _ = it.objects().delete(&object.key(), None, &kim()).await;
        }

        roll_back(&it, rollback, &key).await;
        let found = observe(&it, &key).await;
        assert_eq!(found.0, expected.0, "{context}");
        assert!(found.1 == expected.1, "the containers differ; {context}");

        let all = objects.iter().map(Definition::key).chain([key.clone()]).collect();
        it.objects().delete_all(all, None, &kim()).await.unwrap();
        let left = it.store().range(&HISTORY.query()).unwrap().kvs;
        assert!(left.is_empty(), "{} outlives its releases; {context}", left[0].key);
    }
}
