//! Generations of a `containers` object that are started by lookups and restarts rather than by its
//! definition.

use std::sync::{Arc, Mutex};

use crate::support::{containers, control, kim, node_status};
use futures_util::future::BoxFuture;
use smr_control::{Control, GenerationInputs, LookupFailure, Registries, Report};
use smr_keyspace::{HISTORY, OBJECTS};
use smr_model::{Definition, Kind, ObjectKey, RegistryAuth, Spec};
use smr_wire::{ApplyAction, ApplyResponse, Code, RolloutAction};

const FILE: &str = "app.yaml";

fn secret(key: &str, value: &str) -> String {
    format!(
        "kind: secret\nmeta: {{group: g, name: s}}\nspec: {{data: {{other: x, {key}: {value}}}}}\n---\n"
    )
}

fn web(name: &str) -> String {
    let env = r#"envs: ['K=(( lookup "secret/g/s:key" ))'], image: web"#;
    containers("g", name).replace("image: web", env)
}

fn object(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey::new(kind, "g", name)
}

async fn apply(it: &Control, text: &str) -> ApplyResponse {
    it.objects().apply(text, FILE, false, &kim()).await.unwrap()
}

/// Returns the secret value that a generation uses, if it overrides the stored one.
async fn own(it: &Control, name: &str, generation: u64) -> Option<String> {
    let key = object(Kind::Containers, name);
    let object = it.objects().object_at(&key, generation).await.unwrap().unwrap();
    let lookups = it.objects().lookups_at(&object).unwrap();
    let secret = lookups.get(&self::object(Kind::Secret, "s"))?;
    let Some(Definition { spec: Spec::Secret(spec), .. }) = secret else { return None };
    Some(spec.data["key"].clone())
}

async fn mark(it: &Control, name: &str) -> GenerationInputs {
    it.object(&object(Kind::Containers, name)).await.unwrap().unwrap().inputs
}

#[tokio::test]
async fn a_changed_secret_starts_a_generation_of_its_consumers() {
    let it = control().await;
    let first = apply(&it, &(secret("key", "one") + &web("web") + &containers("g", "other"))).await;
    assert!(first.followers.is_empty());
    let text = it.store().get(&OBJECTS.path(object(Kind::Containers, "web"))).unwrap().unwrap();
    assert!(
        !String::from_utf8(text.value).unwrap().contains("mark"),
        "as versions before write it"
    );

    let done = apply(&it, &secret("key", "two")).await;
    assert_eq!(done.results.len(), 1);
    let [follower] = done.followers.as_slice() else { panic!("{done:?}") };
    assert_eq!((follower.key.name.as_str(), follower.generation), ("web", 2));
    assert_eq!(follower.changes[0].path, "secret/g/s");
    assert_eq!(own(&it, "web", 1).await.as_deref(), Some("one"));
    assert_eq!(own(&it, "web", 2).await, None);

    apply(&it, &secret("key", "three")).await;
    assert_eq!(own(&it, "web", 1).await.as_deref(), Some("one"));
    assert_eq!(own(&it, "web", 2).await.as_deref(), Some("two"));
    assert_eq!(own(&it, "web", 3).await, None);
    let view = it.releases().rollout("g", "web").await.unwrap();
    assert_eq!(view.history[0].message, "secret/g/s");

    // Unused keys and unchanged values start no generation.
    assert!(
        apply(&it, &secret("key", "three").replace("other: x", "other: y"))
            .await
            .followers
            .is_empty()
    );
    let same =
        apply(&it, &(secret("key", "three").replace("other: x", "other: y") + &web("web"))).await;
    assert!(same.results.iter().all(|result| result.action == ApplyAction::Unchanged), "{same:?}");
}

#[tokio::test]
async fn a_file_with_a_secret_and_its_consumer_starts_one_generation() {
    let it = control().await;
    apply(&it, &(secret("key", "one") + &web("web"))).await;
    let done = apply(&it, &(web("web") + &secret("key", "two"))).await;
    assert!(done.followers.is_empty());
    assert_eq!((done.results[0].action, done.results[0].generation), (ApplyAction::Updated, 2));
    let done = apply(&it, &(web("web").replace("\"1\"", "\"2\"") + &secret("key", "three"))).await;
    let paths: Vec<&str> = done.results[0].changes.iter().map(|it| it.path.as_str()).collect();
    assert_eq!((done.results[0].generation, paths), (3, vec!["spec.tag", "secret/g/s"]));
    assert_eq!(own(&it, "web", 2).await.as_deref(), Some("two"));
}

#[tokio::test]
async fn a_deleted_and_recreated_secret_is_a_change() {
    let it = control().await;
    apply(&it, &(secret("key", "one") + &web("web"))).await;
    let s = object(Kind::Secret, "s");
    it.objects().delete_all(vec![s.clone()], None, &kim()).await.unwrap();
    let done = apply(&it, &secret("key", "two")).await;
    assert_eq!((done.results[0].action, done.results[0].generation), (ApplyAction::Created, 2));
    assert_eq!(done.followers.len(), 1);
    assert_eq!(own(&it, "web", 1).await.as_deref(), Some("one"));
    // The history is deleted once nothing uses it.
    it.objects().delete_all(vec![s], None, &kim()).await.unwrap();
    it.objects().delete_all(vec![object(Kind::Containers, "web")], None, &kim()).await.unwrap();
    let left = HISTORY.query();
    assert_eq!(it.store().range(&left).unwrap().kvs.len(), 0);
}

#[tokio::test]
async fn undo_restores_the_previous_secret_until_it_changes_again() {
    let it = control().await;
    apply(&it, &(secret("key", "good") + &web("web"))).await;
    apply(&it, &secret("key", "bad")).await;
    let undo =
        async || it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await;
    assert_eq!(undo().await.unwrap().generation, 3);
    assert_eq!(own(&it, "web", 3).await.as_deref(), Some("good"));
    // The pin survives a no-op apply and a change of the replica count.
    assert_eq!(apply(&it, &web("web")).await.results[0].action, ApplyAction::Unchanged);
    apply(&it, &web("web").replace("replicas: 2", "replicas: 3")).await;
    assert_eq!(own(&it, "web", 4).await.as_deref(), Some("good"));
    assert_eq!(mark(&it, "web").await.changed_at, 0, "that of the restored generation");
    assert_eq!(apply(&it, &secret("key", "better")).await.followers[0].generation, 5);
    assert_eq!(own(&it, "web", 5).await, None);
    assert_eq!(own(&it, "web", 4).await.as_deref(), Some("good"));
    assert_eq!(own(&it, "web", 2).await.as_deref(), Some("bad"));
}

#[tokio::test]
async fn restarting_an_object_is_a_generation_and_restarting_a_replica_is_not() {
    let it = control().await;
    apply(&it, &web("web")).await;
    let all = it.replicas().restart("g", "web", &kim()).await.unwrap();
    assert_eq!((all.generation, all.replicas), (Some(2), vec!["g-web-1".into(), "g-web-2".into()]));
    assert_eq!(mark(&it, "web").await.restart, 2);
    it.replicas()
        .report(Report { put: vec![crate::support::status("web", 1)], ..Report::default() })
        .await
        .unwrap();
    let one = it.replicas().restart("g", "g-web-1", &kim()).await.unwrap();
    assert_eq!((one.generation, one.replicas.len()), (None, 1));
    // Later generations inherit the restart mark.
    apply(&it, &web("web").replace("replicas: 2", "replicas: 3")).await;
    assert_eq!((mark(&it, "web").await.restart, mark(&it, "web").await.changed_at), (2, 2));
    let error = it.replicas().restart("g", "nothing", &kim()).await.unwrap_err();
    assert_eq!(error.code(), Code::NotFound);
}

#[tokio::test]
async fn a_secret_can_have_more_consumers_than_fit_in_a_transaction() {
    let it = control().await;
    let all: String = (0..600).map(|number| web(&format!("w{number}"))).collect();
    apply(&it, &(secret("key", "one") + &all)).await;
    let done = apply(&it, &secret("key", "two")).await;
    assert_eq!(done.followers.len(), 600);
    for name in ["w0", "w599"] {
        assert_eq!(own(&it, name, 1).await.as_deref(), Some("one"));
        assert_eq!(own(&it, name, 2).await.as_deref(), Some("two"));
    }
    assert_eq!(apply(&it, &secret("key", "three")).await.followers.len(), 600);
    assert_eq!(own(&it, "w7", 2).await.as_deref(), Some("two"));
}

/// A fake registry that resolves every tag to the configured digest for ARM, or fails if there is none.
struct Registry(Mutex<Option<&'static str>>);

impl Registries for Registry {
    fn digest(
        &self,
        _image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), LookupFailure>> {
        let digest = self.0.lock().unwrap().filter(|_| auth.is_some());
        let found = digest.map(|it| (it.to_owned(), vec!["linux/arm64".to_owned()]));
        Box::pin(async move { found.ok_or_else(|| LookupFailure::unanswered("refused")) })
    }
}

/// Returns a definition with the given pull policy and the credentials `ci:s3cret`.
fn pulled(policy: &str) -> String {
    let more = format!("image: web, pullPolicy: {policy}, registryAuth: Y2k6czNjcmV0");
    containers("g", "web").replace("image: web", &more)
}

#[tokio::test]
async fn a_moved_tag_is_a_change_on_apply_or_on_request() {
    let it = control().await;
    let registry = Arc::new(Registry(Mutex::new(Some("sha256:1"))));
    it.images().set_registries(registry.clone());
    let image = async || mark(&it, "web").await.images.get("web:1").cloned();
    apply(&it, &pulled("Always")).await;
    assert_eq!(image().await.as_deref(), Some("sha256:1"));
    assert_eq!(apply(&it, &pulled("Always")).await.results[0].action, ApplyAction::Unchanged);

    *registry.0.lock().unwrap() = Some("sha256:2");
    // Reapplying unchanged manifests, as at every start, does not query the registry.
    let text = serde_json::to_value(
        it.objects().get(&object(Kind::Containers, "web"), true).await.unwrap(),
    );
    let definition = serde_json::from_value(text.unwrap()["definition"].clone()).unwrap();
    let same = it
        .objects()
        .apply_request(smr_control::ApplyRequest::new(vec![definition]), &kim())
        .await
        .unwrap();
    assert_eq!(same.results[0].action, ApplyAction::Unchanged);
    let done = apply(&it, &pulled("Always")).await;
    assert_eq!((done.results[0].action, done.results[0].generation), (ApplyAction::Updated, 2));
    assert_eq!(done.results[0].changes[0].path, "image web:1");
    assert_eq!(mark(&it, "web").await.changed_at, 2);

    *registry.0.lock().unwrap() = None;
    let (revision, changed) = (it.revision(), pulled("Always, envs: [A=b]"));
    let refused = it.objects().apply(&changed, FILE, false, &kim()).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "cannot get the current image `web:1` of `containers/g/web`: refused"
    );
    it.releases().restart_with_new_images("g", "web", false, &kim()).await.unwrap_err();
    assert_eq!(
        it.objects().apply(&changed, FILE, true, &kim()).await.unwrap().warnings.len(),
        1,
        "a dry run"
    );
    assert_eq!(it.revision(), revision);

    let query = smr_wire::ApplyQuery { ignore_pull_failures: true, ..Default::default() };
    let request = smr_control::decode_apply(&pulled("Always"), FILE, &query).unwrap();
    let silent = it.objects().apply_request(request, &kim()).await.unwrap();
    assert_eq!(silent.results[0].action, ApplyAction::Unchanged);
    assert!(silent.warnings[0].message.contains("refused"), "{silent:?}");
    let restart =
        async || it.releases().restart_with_new_images("g", "web", true, &kim()).await.unwrap();
    assert_eq!((restart().await.generation, restart().await.warnings.len()), (None, 1));
    *registry.0.lock().unwrap() = Some("sha256:3");
    assert_eq!(restart().await.generation, Some(3));
    assert_eq!(restart().await.generation, None);
    // A plain restart keeps the pinned image.
    *registry.0.lock().unwrap() = Some("sha256:4");
    it.replicas().restart("g", "web", &kim()).await.unwrap();
    assert_eq!(image().await.as_deref(), Some("sha256:3"));
}

#[tokio::test]
async fn an_image_that_all_replicas_already_run_is_not_a_change() {
    let it = control().await;
    apply(&it, &pulled("Always")).await;
    let registry = Arc::new(Registry(Mutex::new(Some("sha256:1"))));
    it.images().set_registries(registry);
    let statuses = [1, 2].map(|index| smr_model::ReplicaStatus {
        image_digest: "sha256:1".to_owned(),
        ..crate::support::status("web", index)
    });
    it.replicas().report(Report { put: statuses.into(), ..Report::default() }).await.unwrap();
    assert_eq!(apply(&it, &pulled("Always")).await.results[0].action, ApplyAction::Unchanged);
    let after = mark(&it, "web").await;
    assert_eq!((after.changed_at, after.images["web:1"].as_str()), (0, "sha256:1"));
}

#[tokio::test]
async fn a_pushed_tag_takes_effect_with_the_next_apply_or_restart() {
    let it = control().await;
    let web = containers("g", "web");
    let image = async || mark(&it, "web").await.images.get("web:1").cloned();
    apply(&it, &web).await;
    assert_eq!(image().await, None);
    let push = async |name: &str, digest: &str| {
        it.images().record_pushed_image(name, digest, "", &kim()).await.unwrap()
    };
    let pushed = push("docker.io/library/web:1", "sha256:a").await;
    let key = object(Kind::Containers, "web");
    assert_eq!(it.images().outdated_by(&pushed).await.unwrap(), std::slice::from_ref(&key));
    assert_eq!(image().await, None, "nothing is rolled out by itself");
    assert_eq!(apply(&it, &web).await.results[0].generation, 2);
    assert_eq!(image().await.as_deref(), Some("sha256:a"));
    assert_eq!(apply(&it, &web).await.results[0].action, ApplyAction::Unchanged);
    assert!(it.images().outdated_by(&pushed).await.unwrap().is_empty());

    push("web:1", "sha256:b").await;
    assert_eq!(it.replicas().restart("g", "web", &kim()).await.unwrap().generation, Some(3));
    assert_eq!(image().await.as_deref(), Some("sha256:b"));
    it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await.unwrap();
    assert_eq!(image().await.as_deref(), Some("sha256:a"));
    assert!(!it.images().forget_pushed_image("web").await.unwrap(), "that is `web:latest`");
    assert!(it.images().forget_pushed_image("web:1").await.unwrap());
    assert!(it.images().pushed_images().unwrap().is_empty());
}

#[tokio::test]
async fn credentials_of_a_registry_are_found_by_the_image() {
    let it = control().await;
    let login = "kind: httpauth\nmeta: {group: registries, name: r.io_5000}\nspec: {username: ci, password: s3cret}\n";
    apply(&it, login).await;
    let found = it.images().registry_auth("r.io:5000/team/app:1").await.unwrap();
    assert_eq!((found.username.as_str(), found.password.as_str()), ("ci", "s3cret"));
    assert!(it.images().registry_auth("r.io/team/app:1").await.is_none());
    assert!(it.images().registry_auth("app:1").await.is_none());
}

async fn add_node(it: &Control, id: u64, arch: &str) {
    let status =
        smr_model::NodeStatus { arch: arch.to_owned(), engine_ready: true, ..node_status(id) };
    it.nodes().put_node(&status).await.unwrap();
}

async fn platforms(it: &Control, name: &str) -> String {
    mark(it, name).await.platforms.into_values().flatten().collect()
}

#[tokio::test]
async fn a_mixed_cluster_learns_platforms_without_a_generation_or_a_digest() {
    let it = control().await;
    let registry = Arc::new(Registry(Mutex::new(Some("sha256:1"))));
    it.images().set_registries(registry.clone());
    add_node(&it, 1, "x86_64").await;
    apply(&it, &pulled("IfNotPresent")).await;
    assert_eq!(mark(&it, "web").await, GenerationInputs::default(), "no registry is asked");
    add_node(&it, 2, "aarch64").await;
    *registry.0.lock().unwrap() = None;
    assert!(apply(&it, &pulled("IfNotPresent")).await.warnings.is_empty());
    *registry.0.lock().unwrap() = Some("sha256:1");
    let result = apply(&it, &pulled("IfNotPresent")).await.results.remove(0);
    assert_eq!((result.action, result.generation), (ApplyAction::Unchanged, 1));
    let inputs = mark(&it, "web").await;
    assert_eq!((inputs.changed_at, inputs.images.len()), (0, 0));
    assert_eq!(platforms(&it, "web").await, "linux/arm64");
    let explained = it.replicas().explain_placement("g", "web").await.unwrap();
    assert!(explained.replicas.iter().all(|it| it.node_id == Some(2)), "{explained:?}");
    assert!(explained.nodes[1].refusals[0].message.contains("is for linux/arm64"), "{explained:?}");
    // A registry that is down changes nothing, but an image that is built locally is another one.
    *registry.0.lock().unwrap() = None;
    apply(&it, &pulled("IfNotPresent, envs: [A=b]")).await;
    assert_eq!(platforms(&it, "web").await, "linux/arm64");
    apply(&it, &pulled("Never")).await;
    assert_eq!(platforms(&it, "web").await, "");
}

#[tokio::test]
async fn platforms_follow_the_pushed_image_through_restarts_and_rollbacks() {
    let it = control().await;
    add_node(&it, 1, "x86_64").await;
    let push = async |digest: &str, arch: &str| {
        it.images().record_pushed_image("web:1", digest, arch, &kim()).await.unwrap();
    };
    apply(&it, &containers("g", "old")).await;
    push("sha256:a", "arm64").await;
    apply(&it, &containers("g", "old")).await;
    assert_eq!(platforms(&it, "old").await, "", "it may have been running by emulation");
    apply(&it, &containers("g", "web")).await;
    assert_eq!(platforms(&it, "web").await, "linux/arm64");
    for (digest, arch, expected) in [("sha256:b", "amd64", "linux/amd64"), ("sha256:c", "", "")] {
        push(digest, arch).await;
        it.replicas().restart("g", "web", &kim()).await.unwrap();
        assert_eq!(platforms(&it, "web").await, expected);
    }
    it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await.unwrap();
    assert_eq!(platforms(&it, "web").await, "linux/amd64");
}
