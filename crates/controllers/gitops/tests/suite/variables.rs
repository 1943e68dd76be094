//! The variables of a Compose project, whether a user, a repository or a manifests directory applies it.

use std::fs;

use smr_control::{Control, Error};
use smr_keyspace::{VARIABLES, WorkerView, own_range, table_of};
use smr_model::{Kind, ObjectKey, Spec};
use smr_pack::{ComposeOptions, SourceText, StoredVariables};
use smr_state::RangeQuery;
use smr_wire::{
    ApplyAction, ApplyQuery, GitopsState, RollbackRequest, Secret, VariableAssignment,
    VariablesPatch,
};

use super::support::{Fixture, kim};

const SHOP: &str = "name: shop
services:
  web: {image: web, environment: {KEY: '${KEY}', DEBUG: '${DEBUG:-}'}}
";
const MARKER: &str = "Qx7marker9Zp4kW2";

fn patch(name: &str, value: &str) -> VariablesPatch {
    let set = vec![VariableAssignment { name: name.to_owned(), value: Secret::new(value) }];
    VariablesPatch { set, ..VariablesPatch::default() }
}

async fn store(control: &Control, name: &str, value: &str) {
    control.projects().patch_variables("shop", &patch(name, value), &kim()).await.unwrap();
}

/// Returns the definitions that a client with these shell variables sends, and its line about variables.
fn render(control: &Control, text: &str, shell: &[(&str, &str)]) -> (String, String) {
    let found = control.projects().local_variable_values("shop").unwrap();
    let stored = StoredVariables {
        project: "shop".to_owned(),
        version: found.version,
        values: found.pairs(),
    };
    let environment = shell.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let options =
        ComposeOptions { stored, environment: environment.collect(), ..ComposeOptions::default() };

    let file = SourceText::new("compose.yaml".to_owned(), text.to_owned());
    let sources = smr_pack::read_project_text(file, &[], &options).unwrap().sources;
    let texts: Vec<&str> = sources.iter().map(|it| it.text.as_str()).collect();
    (texts.join("---\n"), sources[0].variables.as_ref().unwrap().to_comment())
}

/// Returns whether the apply has changed an object.
async fn send(control: &Control, body: &str) -> Result<bool, Error> {
    let query = ApplyQuery { projects: "shop".to_owned(), project: true, ..ApplyQuery::default() };
    let request = smr_control::decode_apply(body, "definitions", &query)?;
    let applied = control.objects().apply_request(request, &kim()).await?;
    Ok(applied.results.iter().any(|it| it.action != ApplyAction::Unchanged))
}

async fn apply(control: &Control, text: &str, shell: &[(&str, &str)]) -> Result<bool, Error> {
    let (definitions, used) = render(control, text, shell);
    send(control, &(definitions + &used)).await
}

fn web() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "shop", "web")
}

fn key_of_web(control: &Control) -> Option<String> {
    let row = control.raw_row(&smr_keyspace::OBJECTS.key(web())).unwrap()?;
    let Spec::Containers(spec, _) = control.decode(&row).unwrap().definition.spec else {
        return None;
    };
    spec.envs.iter().find_map(|it| it.strip_prefix("KEY=")).map(str::to_owned)
}

async fn wait_for_key(it: &Fixture, value: &str) {
    it.wait(value, || key_of_web(&it.control).as_deref() == Some(value)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variable_that_had_a_value_is_emptied_only_on_purpose() {
    for fields in [
        "environment: {A: 'postgres://app:${X}@db'}",
        "environment: ['A=$X']",
        "command: 'serve --token ${X}'",
        "labels: {a: '${X}'}",
        "working_dir: '/app/${X}'",
    ] {
        // A client of 0.6 says nothing about variables.
        for is_first_old in [false, true] {
            let Some(it) = Fixture::new().await else { return };
            let text = format!("name: shop\nservices: {{web: {{image: web, {fields}}}}}");
            let (definitions, used) = render(&it.control, &text, &[("X", "live")]);
            let body = if is_first_old { definitions } else { definitions + &used };
            assert!(send(&it.control, &body).await.unwrap());

            let revision = it.control.revision_of(&smr_keyspace::OBJECTS.key(web())).unwrap();
            let refused = apply(&it.control, &text, &[]).await.unwrap_err().to_string();
            assert!(refused.contains("variable `X` is not set"), "{fields}: {refused}");
            assert!(!refused.contains("live"), "{refused}");
            assert_eq!(
                it.control.revision_of(&smr_keyspace::OBJECTS.key(web())).unwrap(),
                revision
            );

            assert!(apply(&it.control, &text, &[("X", "")]).await.unwrap(), "{fields}");
            assert!(!apply(&it.control, &text, &[]).await.unwrap(), "{fields}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variable_with_a_default_or_without_an_earlier_value_is_not_refused() {
    let Some(it) = Fixture::new().await else { return };
    let (old, _) = render(&it.control, SHOP, &[("DEBUG", "1")]);
    assert!(send(&it.control, &old).await.unwrap());

    for shell in [&[][..], &[("DEBUG", "1")], &[]] {
        assert!(apply(&it.control, SHOP, shell).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_that_has_not_read_the_stored_variables_is_refused() {
    let Some(it) = Fixture::new().await else { return };
    let (control, projects) = (&it.control, it.control.projects());
    apply(control, SHOP, &[("KEY", "first")]).await.unwrap();
    let (empty, unread) = render(control, SHOP, &[("KEY", "")]);

    let generated = VariablesPatch { keep_existing: true, ..patch("KEY", "random") };
    let refused = projects.patch_variables("shop", &generated, &kim()).await.unwrap_err();
    assert!(refused.to_string().contains("that is not stored"), "{refused}");
    store(control, "KEY", "first").await;
    assert!(projects.patch_variables("shop", &generated, &kim()).await.unwrap().changed.is_empty());

    let refused = send(control, &empty).await.unwrap_err().to_string();
    assert!(refused.contains("has not read them"), "{refused}");
    let refused = send(control, &(empty + &unread)).await.unwrap_err().to_string();
    assert!(refused.contains("have changed during this apply"), "{refused}");

    assert_eq!(projects.unreleased_variables().len(), 1);
    assert!(!apply(control, SHOP, &[]).await.unwrap());
    assert_eq!(
        (key_of_web(control).unwrap().as_str(), projects.unreleased_variables().len()),
        ("first", 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_names_newer_variables_and_only_volumes_take_them_along() {
    let Some(it) = Fixture::new().await else { return };
    let (control, projects) = (&it.control, it.control.projects());
    for value in ["first", "second"] {
        store(control, "KEY", value).await;
        apply(control, SHOP, &[]).await.unwrap();
    }

    let request =
        RollbackRequest { objects: vec![web()], to: Some(1), ..RollbackRequest::default() };
    let warnings = control.releases().roll_back(&request, &kim()).await.unwrap().warnings;
    assert!(warnings.iter().any(|it| it.message.ends_with("stored since: KEY")), "{warnings:?}");
    assert_eq!(key_of_web(control).unwrap(), "first");

    projects.remove_project("shop", false, &kim()).await.unwrap();
    apply(control, SHOP, &[]).await.unwrap();
    assert_eq!(key_of_web(control).unwrap(), "second");
    projects.remove_project("shop", true, &kim()).await.unwrap();
    assert!(projects.variable_names("shop").await.unwrap().items.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_above_the_limits_are_refused_without_their_values() {
    let Some(it) = Fixture::new().await else { return };
    for name in ["A", "B", "C"] {
        store(&it.control, name, &"x".repeat(64 << 10)).await;
    }
    for (patch, expected) in [
        (patch("D", &"x".repeat((64 << 10) + 1)), "larger than 64 KiB"),
        (patch("D", &"x".repeat(64 << 10)), "256 KiB together"),
        (patch("D=xxxx", "1"), "invalid variable name"),
    ] {
        let refused = it.control.projects().patch_variables("shop", &patch, &kim()).await;
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(expected) && !refused.contains("xxxx"), "{refused}");
    }
    let names = it.control.projects().variable_names("shop").await.unwrap().items;
    assert!(names.len() == 3 && names.iter().all(|it| it.value.is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_releases_stored_variables_and_never_quotes_them() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    repository.commit("First", &[("compose.yaml", SHOP), (".env", "KEY=committed\n")]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}\n",
        repository.bare().display()
    ))
    .await;
    wait_for_key(&it, "committed").await;

    repository.commit("Second", &[(".env", "\n")]).unwrap();
    let message = it.refresh("app").await.reason.unwrap().message;
    assert!(message.contains("variable `KEY` is not set"), "{message}");
    assert_eq!(key_of_web(&it.control).unwrap(), "committed");

    for value in ["stored", MARKER] {
        store(&it.control, "KEY", value).await;
        wait_for_key(&it, value).await;
    }
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);

    for field in ["ports: ['${KEY}:80:80']", "pull_policy: '${KEY}'", "mem_limit: '${KEY}'"] {
        let text = format!("name: shop\nservices: {{web: {{image: web, {field}}}}}");
        repository.commit("Wrong", &[("compose.yaml", &text)]).unwrap();
        let status = it.refresh("app").await;
        assert_eq!(status.state, GitopsState::DefinitionsInvalid, "{field}");
        assert!(!format!("{status:?}").contains(MARKER), "{status:?}");
    }

    // Events, statuses and histories are all rows.
    for row in it.control.scan(RangeQuery::new(own_range())).unwrap().kvs {
        assert!(!String::from_utf8_lossy(&row.value).contains(MARKER), "{}", row.key);
    }
    let table = table_of(&VARIABLES.path("shop")).unwrap();
    assert!(matches!(table.rules.worker, WorkerView::Nothing));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifests_directory_releases_stored_variables() {
    let Some(it) = Fixture::new().await else { return };
    let dir = it.dir.path().join("manifests");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("compose.yaml"), SHOP.replace("${KEY}", "${KEY:?}")).unwrap();
    let keeping = tokio::spawn(smr_gitops::keep_manifests(dir, it.control.clone()));

    for value in ["first", "second"] {
        store(&it.control, "KEY", value).await;
        wait_for_key(&it, value).await;
    }
    // No definition changes, and nothing is left to release.
    store(&it.control, "UNUSED", "1").await;
    it.wait("the pass", || it.control.projects().unreleased_variables().is_empty()).await;
    keeping.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_runs_without_a_reference_is_not_generated() {
    for rest in [
        "services: {web: {image: web, environment: [KEY]}}",
        "services: {web: {image: web, secrets: [key]}}\nsecrets: {key: {environment: KEY}}",
    ] {
        let Some(it) = Fixture::new().await else { return };
        apply(&it.control, &format!("name: shop\n{rest}"), &[("KEY", "live")]).await.unwrap();

        let generated = VariablesPatch { keep_existing: true, ..patch("KEY", "random") };
        let refused = it.control.projects().patch_variables("shop", &generated, &kim()).await;
        assert!(refused.unwrap_err().to_string().contains("that is not stored"), "{rest}");
    }
}

/// Returns what an apply would take away.
async fn losses(control: &Control, text: &str) -> Vec<String> {
    let (definitions, used) = render(control, text, &[]);
    let query = ApplyQuery { projects: "shop".to_owned(), project: true, ..ApplyQuery::default() };
    let mut request =
        smr_control::decode_apply(&(definitions + &used), "definitions", &query).unwrap();
    request.dry_run = true;
    let planned = control.objects().apply_request(request, &kim()).await.unwrap();
    planned.losses.into_iter().map(|it| it.message).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_falls_to_its_default_is_a_loss_and_refused_for_a_credential() {
    let Some(it) = Fixture::new().await else { return };
    let control = &it.control;
    let text = SHOP.replace("${KEY}", "${KEY:-dev}").replace("${DEBUG:-}", "${DEBUG:-0}");
    apply(control, &text, &[("KEY", "live"), ("DEBUG", "1")]).await.unwrap();

    let refused = apply(control, &text, &[]).await.unwrap_err().to_string();
    assert!(refused.contains("`KEY` would fall to its default"), "{refused}");
    assert!(!refused.contains("DEBUG"), "{refused}");

    apply(control, &text, &[("KEY", "dev"), ("DEBUG", "1")]).await.unwrap();
    assert_eq!(
        losses(control, &text).await,
        ["`containers/shop/web` loses the value of `DEBUG`, and gets its default"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_variable_that_is_no_longer_read_is_a_loss() {
    let Some(it) = Fixture::new().await else { return };
    store(&it.control, "KEY", "live").await;
    apply(&it.control, SHOP, &[]).await.unwrap();

    let misspelt = SHOP.replace("${KEY}", "${KYE:-dev}");
    assert_eq!(
        losses(&it.control, &misspelt).await,
        ["`shop` no longer uses the stored value of `KEY`"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_a_rollback_has_restored_is_kept_too() {
    for reference in ["${KEY}", "${KEY:-dev}"] {
        let Some(it) = Fixture::new().await else { return };
        let (control, text) = (&it.control, SHOP.replace("${KEY}", reference));
        let other = if reference == "${KEY}" { "" } else { "dev" };
        for shell in [&[("KEY", "live")][..], &[("KEY", other)], &[]] {
            apply(control, &text, shell).await.unwrap();
        }

        let request =
            RollbackRequest { objects: vec![web()], to: Some(1), ..RollbackRequest::default() };
        control.releases().roll_back(&request, &kim()).await.unwrap();
        let refused = apply(control, &text, &[]).await.unwrap_err().to_string();
        assert!(refused.contains("variable `KEY`"), "{refused}");
    }
}
