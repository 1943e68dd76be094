//! Apply, patch, list and delete, including no-ops and rejected requests.

use crate::support::{Fixture, configuration, containers, control, kim, open, secret};
use serde_json::json;
use smr_control::Error;
use smr_keyspace::{NAMES, SERVICE_ADDRESSES};
use smr_model::{Kind, ObjectKey, Owner};
use smr_wire::{ApplyAction, ApplyQuery, Code, ObjectQuery};

fn key(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey::new(kind, "g", name)
}

#[tokio::test]
async fn apply_creates_then_leaves_alone_then_updates() {
    let it = control().await;
    let first =
        it.objects().apply(&configuration("a", "one"), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(first.results[0].action, ApplyAction::Created);
    assert_eq!(first.results[0].generation, 1);

    let again =
        it.objects().apply(&configuration("a", "one"), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, ApplyAction::Unchanged);
    assert_eq!(again.revision, first.revision, "what is the same is not written");

    let dry = it.objects().apply(&configuration("a", "two"), "a.yaml", true, &kim()).await.unwrap();
    assert_eq!(dry.results[0].action, ApplyAction::Updated);
    assert_eq!(dry.revision, first.revision, "a dry run writes nothing");

    let second =
        it.objects().apply(&configuration("a", "two"), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(second.results[0].generation, 2);
    let change = &second.results[0].changes[0];
    assert_eq!((change.op.as_str(), change.path.as_str()), ("replace", "spec.data.k"));
    assert_eq!((change.old.clone(), change.new.clone()), (Some(json!("one")), Some(json!("two"))));

    let object = it.objects().get(&key(Kind::Configuration, "a"), false).await.unwrap();
    assert_eq!(object.revision, second.revision);
    assert!(object.updated >= object.created);
    let kinds: Vec<String> = it
        .events()
        .list(&Default::default())
        .await
        .unwrap()
        .items
        .into_iter()
        .map(|e| e.kind)
        .collect();
    assert_eq!(kinds, ["applied", "changed"]);
}

#[tokio::test]
async fn an_error_in_one_document_changes_nothing() {
    let it = control().await;
    let before = it.revision();
    let body =
        configuration("a", "x") + "kind: configuration\nmeta: {group: g}\nspec: {data: {}}\n";
    let error = it.objects().apply(&body, "b.yaml", false, &kim()).await.unwrap_err();
    assert_eq!(error.code(), Code::Invalid);
    let Error::Invalid { details } = error else { panic!("{error}") };
    assert_eq!(details[0].file, "b.yaml");
    assert_eq!(details[0].document, 2);
    assert!(details[0].line > 0);

    let body = configuration("a", "x") + &configuration("a", "y");
    let message = it.objects().apply(&body, "c.yaml", false, &kim()).await.unwrap_err().to_string();
    assert!(message.contains("`configuration/g/a` is defined twice"), "{message}");

    let empty = it.objects().apply("---\n# nothing\n", "d.yaml", false, &kim()).await.unwrap_err();
    assert!(matches!(empty, Error::NoDocuments), "{empty}");
    assert_eq!(it.revision(), before);
}

#[tokio::test]
async fn warnings_are_reported_along_with_errors() {
    let it = control().await;
    let body =
        "kind: containers\nmeta: {group: g, name: web}\nspec:\n  picture: web\n  colour: red\n";
    let error = it.objects().apply(body, "w.yaml", false, &kim()).await.unwrap_err();
    assert_eq!(error.to_string(), "w.yaml:4:3: spec.image: is missing");
    let Error::Invalid { details } = error else { panic!() };
    let messages: Vec<_> = details.iter().map(|d| (d.line, d.message.as_str())).collect();
    let unknown = "warning: unknown field, ignored";
    assert_eq!(messages, [(4, unknown), (4, "is missing"), (5, unknown)]);
}

#[tokio::test]
async fn a_template_error_is_reported_with_its_position() {
    let it = control().await;
    let web = "kind: containers\nmeta: {group: g, name: web}\nspec:\n  image: web\n  envs:\n  - A=b\n  \
               - B=(( nope ))\n  readiness:\n  - command: [ls, '(( x']\n";
    let data = "kind: configuration\nmeta: {group: g, name: c}\nspec:\n  data:\n    \
                a.conf: (( nope ))\n";
    let body = configuration("a", "x") + web + "---\n" + data;
    let Err(Error::Invalid { details }) = it.objects().apply(&body, "t.yaml", false, &kim()).await
    else {
        panic!()
    };
    let places: Vec<_> = details.iter().map(|d| (d.line, d.column, d.path.as_str())).collect();
    assert_eq!(
        places,
        [
            (11, 5, "spec.envs[1]"),
            (13, 19, "spec.readiness[0].command[1]"),
            (19, 13, "spec.data[\"a.conf\"]"),
        ]
    );
}

#[tokio::test]
async fn many_documents_are_one_transaction() {
    let it = control().await;
    let before = it.revision();
    let body: String = (0..450).map(|n| configuration(&format!("c{n}"), "x")).collect();
    let applied = it.objects().apply(&body, "many.yaml", false, &kim()).await.unwrap();
    assert_eq!(applied.results.len(), 450);
    assert_eq!(applied.revision, before + 1);

    let body: String = (0..2500).map(|n| configuration(&format!("c{n}"), "y")).collect();
    let applied = it.objects().apply(&body, "more.yaml", false, &kim()).await.unwrap();
    assert_eq!(applied.results.len(), 2500);
    assert_eq!(applied.revision, before + 4);
    let updated = applied.results.iter().filter(|r| r.action == ApplyAction::Updated);
    assert_eq!(updated.count(), 450);
}

#[tokio::test]
async fn secrets_are_encrypted_masked_and_revealed_on_request() {
    let Fixture { control: it, dir } = control().await;
    let s = key(Kind::Secret, "s");
    it.objects().apply(&secret("hunter2"), "s.yaml", false, &kim()).await.unwrap();
    let raw = it.store().list("/smr/").unwrap();
    for kv in raw.kvs {
        assert!(!String::from_utf8_lossy(&kv.value).contains("hunter2"), "{} has it", kv.key);
    }
    let masked = it.objects().get(&s, false).await.unwrap();
    assert_eq!(masked.definition["spec"]["data"], json!({"password": "******", "user": "******"}));
    assert_eq!(
        it.objects().get(&s, true).await.unwrap().definition["spec"]["data"]["password"],
        "hunter2"
    );

    let again = it.objects().apply(&secret("hunter2"), "s.yaml", false, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, ApplyAction::Unchanged, "compared by value, not as sealed");
    let changed = it.objects().apply(&secret("hunter3"), "s.yaml", false, &kim()).await.unwrap();
    let text = serde_json::to_string(&changed).unwrap();
    assert!(text.contains("spec.data.password") && !text.contains("hunter"), "{text}");

    // The agent sees the value, also after a restart.
    let objects = it.objects().snapshot().await.unwrap().objects;
    let smr_model::Spec::Secret(spec) = &objects[0].definition.spec else { panic!() };
    assert_eq!(spec.data["password"], "hunter3");
    it.store().shutdown().await;
    drop(it);
    let it = open(&dir).await;
    assert_eq!(
        it.objects().get(&s, true).await.unwrap().definition["spec"]["data"]["password"],
        "hunter3"
    );
}

#[tokio::test]
async fn an_edit_is_refused_once_its_object_has_changed() {
    let it = control().await;
    let a = key(Kind::Configuration, "a");
    let edit = async |value: &str, if_unchanged: String| {
        let query = ApplyQuery { if_unchanged, ..ApplyQuery::default() };
        let request = smr_control::decode_apply(&configuration("a", value), "a.yaml", &query)?;
        it.objects().apply_request(request, &kim()).await
    };
    edit("first", String::new()).await.unwrap();
    let read = format!("configuration/g/a@{}", it.objects().get(&a, true).await.unwrap().revision);

    edit("colleague", read.clone()).await.unwrap();
    assert_eq!(edit("late", read).await.unwrap_err().code(), Code::Conflict);
    for invalid in ["configuration/g/b@1", "configuration/g/a", "configuration/g/a@x"] {
        assert_eq!(edit("late", invalid.to_owned()).await.unwrap_err().code(), Code::BadRequest);
    }
    let stored = it.objects().get(&a, true).await.unwrap();
    assert_eq!(stored.definition["spec"]["data"]["k"], "colleague");
}

#[tokio::test]
async fn concurrent_patches_keep_each_others_changes() {
    let it = control().await;
    let (a, user) = (key(Kind::Configuration, "a"), kim());
    it.objects().apply(&configuration("a", "one"), "a.yaml", false, &user).await.unwrap();

    let add = async |name: &str| {
        let patch = json!({"spec": {"data": {name: "added"}}});
        it.objects().patch(&a, &patch, false, &user).await.unwrap();
    };
    tokio::join!(add("b"), add("c"), add("d"));

    let data = it.objects().get(&a, true).await.unwrap().definition["spec"]["data"].clone();
    assert_eq!(data, json!({"k": "one", "b": "added", "c": "added", "d": "added"}));
}

#[tokio::test]
async fn a_patch_cannot_read_a_secret_as_another_kind() {
    let it = control().await;
    // Parsed as a template, this value would cause an error that quotes it.
    let body = "kind: secret\nmeta: {group: g, name: s}\nspec: {data: {k: '((hunter2 ))'}}\n";
    it.objects().apply(body, "s.yaml", false, &kim()).await.unwrap();
    for patch in [json!({"kind": "configuration"}), json!({"kind": null}), json!({"kind": 1})] {
        let error =
            it.objects().patch(&key(Kind::Secret, "s"), &patch, true, &kim()).await.unwrap_err();
        assert_eq!(error.code(), Code::Invalid);
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error:?}");
    }
}

#[tokio::test]
async fn a_masked_value_applied_again_keeps_the_stored_one() {
    let it = control().await;
    let s = key(Kind::Secret, "s");
    let new = it.objects().apply(&secret("'******'"), "s.yaml", false, &kim()).await.unwrap_err();
    assert!(new.to_string().contains("is a placeholder for a masked value"), "{new}");
    it.objects().apply(&secret("hunter2"), "s.yaml", false, &kim()).await.unwrap();
    let edited = secret("'******'").replace("root", "admin");
    it.objects().apply(&edited, "s.yaml", false, &kim()).await.unwrap();
    let data = it.objects().get(&s, true).await.unwrap().definition["spec"]["data"].clone();
    assert_eq!(data, json!({"password": "hunter2", "user": "admin"}));
}

#[tokio::test]
async fn registry_credentials_are_encrypted_too() {
    let it = control().await;
    let body =
        containers("g", "web").replace("image: web", "registryAuth: a2ltOnNlY3JldA==, image: web");
    it.objects().apply(&body, "c.yaml", false, &kim()).await.unwrap();
    for kv in it.store().list("/smr/").unwrap().kvs {
        assert!(
            !String::from_utf8_lossy(&kv.value).contains("a2ltOnNlY3JldA=="),
            "{} has it",
            kv.key
        );
    }
    let shown = it.objects().get(&key(Kind::Containers, "web"), false).await.unwrap().definition;
    assert_eq!(shown["spec"]["registryAuth"], "******");
    let again = it.objects().apply(&body, "c.yaml", false, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, ApplyAction::Unchanged);
}

#[tokio::test]
async fn a_token_in_the_address_of_a_repository_is_not_shown() {
    let it = control().await;
    let body = |address: &str| {
        format!("kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: '{address}'}}\n")
    };
    let (address, shown) = ("https://t0ken@host/app", "https://******@host/app");
    it.objects().apply(&body(address), "a.yaml", false, &kim()).await.unwrap();
    let app = key(Kind::Gitops, "app");
    let stored = async |reveal| {
        it.objects().get(&app, reveal).await.unwrap().definition["spec"]["repoURL"].clone()
    };
    assert_eq!((stored(false).await, stored(true).await), (shown.into(), address.into()));
    assert_eq!(it.projects().gitops_of("g", "app").await.unwrap().repository, shown);
    // A masked URL can be applied again, but not with a different server.
    let again = it.objects().apply(&body(shown), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, ApplyAction::Unchanged);
    let other =
        it.objects().apply(&body("https://******@other/app"), "a.yaml", false, &kim()).await;
    assert_eq!(other.unwrap_err().code(), Code::Invalid);
    let changed =
        it.objects().apply(&body("https://n3w@host/app"), "a.yaml", true, &kim()).await.unwrap();
    let changes = serde_json::to_string(&changed.results[0].changes).unwrap();
    assert!(changes.contains("spec.repoURL") && !changes.contains("t0ken"), "{changes}");
    assert!(!changes.contains("n3w"), "{changes}");
}

#[tokio::test]
async fn patch_is_validated_like_apply() {
    let it = control().await;
    let web = key(Kind::Containers, "web");
    it.objects().apply(&containers("g", "web"), "c.yaml", false, &kim()).await.unwrap();
    let patched =
        it.objects().patch(&web, &json!({"spec": {"replicas": 5}}), false, &kim()).await.unwrap();
    assert_eq!(patched.results[0].changes[0].path, "spec.replicas");
    for bad in [json!({"spec": {"image": null}}), json!({"meta": {"name": "other"}}), json!([1])] {
        let error = it.objects().patch(&web, &bad, false, &kim()).await.unwrap_err();
        assert_eq!(error.code(), Code::Invalid, "{bad}: {error}");
    }
    let missing =
        it.objects().patch(&key(Kind::Containers, "nope"), &json!({}), false, &kim()).await;
    assert_eq!(missing.unwrap_err().to_string(), "object `containers/g/nope` does not exist");
}

#[tokio::test]
async fn users_can_change_owned_objects_and_other_owners_cannot() {
    let it = control().await;
    let owner = Owner { kind: Kind::Gitops, group: "g".to_owned(), name: "repo".to_owned() };
    for name in ["repo", "other"] {
        let repository = format!(
            "kind: gitops\nmeta: {{group: g, name: {name}}}\nspec: {{repoURL: 'https://host/{name}'}}\n"
        );
        it.objects().apply(&repository, "r.yaml", false, &kim()).await.unwrap();
    }
    let parsed = smr_model::parse(&configuration("a", "x"), &"a.yaml".into());
    let definitions = vec![parsed.documents[0].definition.clone()];
    it.objects().apply_request(owned_by(&owner, definitions.clone()), &kim()).await.unwrap();

    let changed =
        it.objects().apply(&configuration("a", "y"), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(changed.results[0].action, ApplyAction::Updated);
    let warning = &changed.warnings[0].message;
    assert!(warning.starts_with("`configuration/g/a` is managed by `gitops/g/repo`"), "{warning}");
    let a = key(Kind::Configuration, "a");
    // The repository still owns the object and reverts the change.
    let same = it.objects().apply(&configuration("a", "y"), "a.yaml", false, &kim()).await.unwrap();
    assert_eq!((same.results[0].action, same.warnings.len()), (ApplyAction::Unchanged, 0));
    let back =
        it.objects().apply_request(owned_by(&owner, definitions.clone()), &kim()).await.unwrap();
    assert_eq!(back.results[0].action, ApplyAction::Updated);

    let other = Owner { name: "other".to_owned(), ..owner.clone() };
    let refused = it.objects().apply_request(owned_by(&other, definitions.clone()), &kim()).await;
    assert_eq!(
        refused.unwrap_err().to_string(),
        "object has owner - direct modification not allowed \
         (`configuration/g/a` belongs to `gitops/g/repo`)"
    );
    assert_eq!(
        it.objects().delete(&a, Some(&other), &kim()).await.unwrap_err().code(),
        Code::Conflict
    );
    let gone = it.objects().delete(&a, None, &kim()).await.unwrap();
    let warning = &gone.warnings[0].message;
    assert!(
        warning.contains("`gitops/g/repo` and will be recreated by the next sync"),
        "{warning}"
    );

    // No warning if the owner is deleted too, since nothing will recreate the object.
    it.objects().apply_request(owned_by(&owner, definitions), &kim()).await.unwrap();
    let both = vec![a, key(Kind::Gitops, "repo")];
    assert!(it.objects().delete_all(both, None, &kim()).await.unwrap().warnings.is_empty());
}

#[tokio::test]
async fn containers_of_two_objects_never_share_names() {
    let it = control().await;
    it.objects().apply(&containers("a-b", "c"), "1.yaml", false, &kim()).await.unwrap();
    let error =
        it.objects().apply(&containers("a", "b-c"), "2.yaml", false, &kim()).await.unwrap_err();
    assert!(matches!(error, Error::NameTaken { .. }), "{error}");
    let both = containers("x", "y-z") + &containers("x-y", "z");
    assert!(it.objects().apply(&both, "3.yaml", false, &kim()).await.is_err());
}

#[tokio::test]
async fn a_container_name_has_one_holder_at_a_time() {
    let named = |object: &str, name: &str| {
        format!(
            "kind: containers\nmeta: {{group: g, name: {object}}}\nspec: {{image: x, engineName: {name}}}\n---\n"
        )
    };
    let it = control().await;
    let is_applied =
        async |body: String| match it.objects().apply(&body, "f.yaml", false, &kim()).await {
            Err(Error::NameTaken { .. }) => false,
            result => result.map(|_| true).unwrap(),
        };
    let (a, b) = tokio::join!(is_applied(named("a", "Db")), is_applied(named("b", "Db")));
    assert_ne!(a, b);
    let holder = it.objects().object_with_container_name("Db").unwrap().unwrap();
    assert!(is_applied(named(&holder.name, "Other")).await && is_applied(named("c", "Db")).await);
    assert!(!is_applied(named("d", "Same") + &named("e", "Same")).await);
    assert!(!is_applied(named("d", "g-c-1")).await, "the name of a replica");
    it.objects().delete_all(vec![holder, key(Kind::Containers, "c")], None, &kim()).await.unwrap();
    let left = it.scan(NAMES.query()).unwrap();
    assert!(left.kvs.is_empty());
}

#[tokio::test]
async fn networks_and_volumes_of_two_objects_never_share_an_engine_name() {
    let network = |group: &str, name: &str| {
        format!("kind: network\nmeta: {{group: {group}, name: {name}}}\n---\n")
    };
    let it = control().await;
    it.objects().apply(&network("a", "front"), "1.yaml", false, &kim()).await.unwrap();
    let error =
        it.objects().apply(&network("b", "front"), "2.yaml", false, &kim()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "`network/b/front` would map to the same Docker network as `network/a/front`"
    );
    let other_prefix = "prefix: traefik.io/v1\n".to_owned() + &network("a", "front");
    assert!(it.objects().apply(&other_prefix, "3.yaml", false, &kim()).await.is_err());
    let both = network("a", "back") + &network("b", "back");
    assert!(it.objects().apply(&both, "4.yaml", true, &kim()).await.is_err());
    it.objects().apply(&network("a", "front"), "1.yaml", false, &kim()).await.unwrap();
    for name in ["bridge", "host", "none", "default"] {
        let error =
            it.objects().apply(&network("a", name), "5.yaml", false, &kim()).await.unwrap_err();
        assert_eq!(error.code(), Code::Invalid, "{error}");
    }
    let volume = |group: &str, name: &str| network(group, name).replace("network", "volume");
    it.objects().apply(&volume("a-b", "c"), "6.yaml", false, &kim()).await.unwrap();
    let error = it.objects().apply(&volume("a", "b-c"), "7.yaml", false, &kim()).await.unwrap_err();
    assert!(matches!(error, Error::NameTaken { .. }), "{error}");
}

#[tokio::test]
async fn lists_select_by_kind_group_prefix_and_labels() {
    let it = control().await;
    let body = "kind: custom\nprefix: traefik.io/v1\nmeta: {group: g, name: t}\nspec: {a: 1}\n---\n"
        .to_owned()
        + &configuration("a", "x")
        + "kind: network\nmeta: {group: h, name: n, labels: {tier: front}}\nspec: {driver: bridge}\n";
    it.objects().apply(&body, "l.yaml", false, &kim()).await.unwrap();
    let names = async |query: ObjectQuery| {
        let list = it.objects().list(&query).await.unwrap();
        list.items.into_iter().map(|o| o.key.name).collect::<Vec<_>>()
    };
    let all = ObjectQuery::default();
    assert_eq!(names(all.clone()).await, ["a", "n", "t"]);
    assert_eq!(names(ObjectQuery { kind: Some("network".into()), ..all.clone() }).await, ["n"]);
    assert_eq!(names(ObjectQuery { group: Some("g".into()), ..all.clone() }).await, ["a", "t"]);
    let prefix = Some("traefik.io/v1".to_owned());
    assert_eq!(names(ObjectQuery { prefix, ..all.clone() }).await, ["t"]);
    let selector = Some("tier=front".to_owned());
    assert_eq!(names(ObjectQuery { selector, ..all.clone() }).await, ["n"]);
    let selector = Some("!tier".to_owned());
    assert_eq!(names(ObjectQuery { selector, names: true, ..all.clone() }).await, ["a", "t"]);
    let bad =
        it.objects().list(&ObjectQuery { kind: Some("nope".into()), ..all }).await.unwrap_err();
    assert_eq!(bad.code(), Code::BadRequest);
}

#[tokio::test]
async fn remove_reports_what_was_missing() {
    let it = control().await;
    it.objects().apply(&configuration("a", "x"), "a.yaml", false, &kim()).await.unwrap();
    let body = configuration("a", "other") + &configuration("b", "x");
    let removed = it.objects().remove(&body, "r.yaml", &kim()).await.unwrap();
    assert_eq!(removed.deleted, [key(Kind::Configuration, "a")]);
    assert_eq!(removed.missing, [key(Kind::Configuration, "b")]);
    let again =
        it.objects().delete(&key(Kind::Configuration, "a"), None, &kim()).await.unwrap_err();
    assert_eq!(again.code(), Code::NotFound);
}

const STORAGE: &str = "kind: volume\nmeta: {group: g, name: dv}\nspec: {driver: local}\n---\n\
                       kind: network\nmeta: {group: g, name: net}\nspec: {driver: bridge}\n---\n";

fn user_of_storage(group: &str, volume: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: {group}, name: web}}\nspec:\n  image: web\n  volumes: \
         [{{type: volume, name: {volume}, mountPoint: /d}}]\n  networks: [{{group: g, name: net}}]\n"
    )
}

#[tokio::test]
async fn volumes_and_networks_stay_while_containers_use_them() {
    for (group, volume) in [("g", "dv"), ("g", "g-dv"), ("other", "g-dv")] {
        let it = control().await;
        let pack = STORAGE.to_owned() + &user_of_storage(group, volume);
        it.objects().apply(&pack, "p.yaml", false, &kim()).await.unwrap();
        let before = it.revision();
        for (kind, name) in [(Kind::Volume, "dv"), (Kind::Network, "net")] {
            let error = it.objects().delete(&key(kind, name), None, &kim()).await.unwrap_err();
            assert_eq!(error.code(), Code::Conflict);
            let user = format!("`{kind}/g/{name}` is used by `containers/{group}/web`");
            assert_eq!(error.to_string(), user);
        }
        let error = it
            .projects()
            .remove_with_volumes(STORAGE, "s.yaml", &kim())
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("volume/g/dv") && error.contains("network/g/net"), "{error}");
        assert_eq!(it.revision(), before, "nothing was deleted");
        // Deleting them together with their user works in any order.
        assert_eq!(
            it.projects().remove_with_volumes(&pack, "p.yaml", &kim()).await.unwrap().deleted.len(),
            3
        );
    }
}

#[tokio::test]
async fn an_apparent_reference_does_not_block_removal() {
    let it = control().await;
    // An exact object name takes precedence over another object's engine name.
    let nearer = "kind: volume\nmeta: {group: g, name: g-dv}\n---\n";
    let user = user_of_storage("g", "g-dv");
    let bind = "---\n".to_owned()
        + &user_of_storage("h", "dv").replace("type: volume", "type: bind, hostPath: /dv");
    let users = (user + &bind).replace("name: net", "name: elsewhere");
    let body = STORAGE.to_owned() + nearer + &users;
    it.objects().apply(&body, "p.yaml", false, &kim()).await.unwrap();
    it.projects().remove_with_volumes(STORAGE, "s.yaml", &kim()).await.unwrap();
    let nearer = it.objects().delete(&key(Kind::Volume, "g-dv"), None, &kim()).await.unwrap_err();
    assert_eq!(nearer.code(), Code::Conflict);
    it.objects().delete(&key(Kind::Containers, "web"), None, &kim()).await.unwrap();
    it.objects().delete(&key(Kind::Volume, "g-dv"), None, &kim()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_applies_all_succeed() {
    let it = control().await;
    let mut tasks = Vec::new();
    for n in 0..8 {
        let it = it.control.clone();
        tasks.push(tokio::spawn(async move {
            it.objects().apply(&configuration("a", &format!("v{n}")), "a.yaml", false, &kim()).await
        }));
    }
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    assert_eq!(
        it.objects().get(&key(Kind::Configuration, "a"), false).await.unwrap().generation,
        8
    );
    assert_eq!(it.events().list(&Default::default()).await.unwrap().items.len(), 8);
}

#[tokio::test]
async fn more_objects_are_removed_than_fit_into_a_transaction() {
    let it = control().await;
    let documents: Vec<String> = (0..1500).map(|n| configuration(&format!("c{n}"), "v")).collect();
    let text = documents.join("\n---\n");
    it.objects().apply(&text, "many.yaml", false, &kim()).await.unwrap();
    assert_eq!(it.objects().remove(&text, "many.yaml", &kim()).await.unwrap().deleted.len(), 1500);
    assert!(it.objects().list(&ObjectQuery::default()).await.unwrap().items.is_empty());
}

#[tokio::test]
async fn only_containers_that_run_get_a_virtual_address() {
    let it = control().await;
    let service = |prefix: &str, name: &str| {
        format!(
            "prefix: {prefix}\nkind: containers\nmeta: {{group: g, name: {name}}}\nspec: {{image: web, tag: \"1\", endpoint: vip}}\n---\n"
        )
    };
    let body = service(smr_model::DEFAULT_PREFIX, "own") + &service("other.io/v1", "foreign");
    it.objects().apply(&body, "a.yaml", false, &kim()).await.unwrap();
    assert_eq!(it.keys(&SERVICE_ADDRESSES).unwrap(), [smr_model::ServiceKey::new("g", "own")]);
}

fn owned_by(
    owner: &smr_model::Owner,
    definitions: Vec<smr_model::Definition>,
) -> smr_control::ApplyRequest {
    smr_control::ApplyRequest {
        owner: Some(owner.clone()),
        ..smr_control::ApplyRequest::new(definitions)
    }
}
