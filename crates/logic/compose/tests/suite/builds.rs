//! What `build` becomes. The integration tests compare it with what Compose makes of it.

use serde_json::{Value, json};
use smr_compose::{
    BakeFile, BakeOutput, BuildPlan, BuildSelection, MemoryFiles, Options, builds, load,
};

fn plans(services: &str, selection: &BuildSelection) -> (Vec<BuildPlan>, String) {
    let text = format!(
        "name: shop\nservices: {{{services}}}\n\
         secrets: {{token: {{environment: TOKEN}}, unset: {{environment: UNSET}}, none: {{file: none}}}}"
    );
    let files = [
        ("/p/compose.yaml", &*text),
        ("/p/Dockerfile", ""),
        ("/p/Dockerfile.marked", "\u{feff}FROM shop-web\r\n"),
        ("/p/.env", "TOKEN=s3cret\nHOME=/home/me"),
        ("/p/common/compose.yaml", "services: {base: {build: {target: run}}}"),
    ];
    let files = MemoryFiles(files.map(|(name, text)| (name.into(), text.into())).into());
    let options = Options {
        project_name: services.contains("preview").then(|| "pr".to_owned()),
        ..Options::default()
    };
    let (project, mut report) = load(&["/p/compose.yaml".into()], &options, &files);
    let plans = builds(&project, selection, &files, &mut report);
    (plans, report.issues.iter().map(ToString::to_string).collect())
}

fn bake(services: &str, selection: &BuildSelection) -> (BakeFile, Value) {
    let (plans, issues) = plans(services, selection);
    assert_eq!(issues, "");

    let outputs = plans.iter().map(|plan| BakeOutput { plan, platform: None, tag: &plan.name });
    let file = BakeFile::new(&outputs.collect::<Vec<_>>());
    let mut parsed: Value = serde_json::from_str(&file.text()).unwrap();
    (file, parsed["target"].take())
}

#[test]
fn secrets_travel_in_the_environment_and_texts_are_no_templates() {
    let (file, targets) = bake(
        "web: {build: {args: [TOKEN, UNSET, 'A=$${B}%{'], secrets: [token, unset], ssh: [key=~/id]}}",
        &BuildSelection::All,
    );
    assert_eq!(targets["shop_web"]["args"], json!({"TOKEN": "s3cret", "A": "$${B}%%{"}));
    assert_eq!(targets["shop_web"]["secret"][0], "id=token,type=env,env=SMR_BUILD_SECRET_0");
    assert_eq!(targets["shop_web"]["ssh"], json!(["key=/home/me/id"]));
    assert_eq!(file.environment.values().collect::<Vec<_>>(), ["s3cret", ""]);
}

#[test]
fn the_image_of_another_service_is_built_first_and_shipped_only_if_selected() {
    let services = "base: {build: {secrets: [token]}, profiles: [tools]}, \
        web: {build: {dockerfile_inline: FROM b, additional_contexts: {b: 'service:base'}}}, \
        worker: {build: {dockerfile_inline: 'FROM docker.io/library/shop-web:latest'}}, \
        proxy: {image: nginx, build: {dockerfile_inline: FROM nginx}}";

    let (_, targets) = bake(services, &BuildSelection::Named(vec!["worker".to_owned()]));
    assert_eq!(targets["shop_worker"]["contexts"], json!({"shop-web": "target:shop_web"}));
    assert_eq!(targets["shop_web"]["contexts"], json!({"b": "target:shop_base"}));
    let outputs =
        ["shop_worker", "shop_web", "shop_base"].map(|it| targets[it]["output"][0].clone());
    assert_eq!(outputs, ["type=docker", "type=cacheonly", "type=cacheonly"]);
    assert_eq!(targets.get("shop_proxy"), None);

    assert_eq!(bake(services, &BuildSelection::All).1["shop_proxy"].get("contexts"), None);
}

#[test]
fn a_dockerfile_may_start_with_a_byte_order_mark() {
    let services = "web: {build: .}, worker: {build: {dockerfile: Dockerfile.marked}}";

    let (_, targets) = bake(services, &BuildSelection::All);
    assert_eq!(targets["shop_worker"]["contexts"], json!({"shop-web": "target:shop_web"}));
}

#[test]
fn a_preview_starts_from_its_own_build_of_an_image_with_the_usual_name() {
    let services = "web: {build: .}, \
        preview: {build: {dockerfile_inline: FROM shop-web, additional_contexts: {b: 'docker-image://shop-web'}}}";
    let (_, targets) = bake(services, &BuildSelection::All);
    assert_eq!(
        targets["pr_preview"]["contexts"],
        json!({"shop-web": "target:pr_web", "b": "target:pr_web"})
    );
}

#[test]
fn an_inherited_build_without_a_context_builds_the_project() {
    let services = "web: {extends: {file: common/compose.yaml, service: base}}";
    assert_eq!(bake(services, &BuildSelection::All).1["shop_web"]["context"], "/p");
}

#[test]
fn a_field_that_buildx_would_ignore_is_named() {
    let (file, _) = bake("web: {build: {network: host}}", &BuildSelection::All);
    assert_eq!(file.field_unknown_to((0, 13)), Some(("network", (0, 17))));
    assert_eq!(file.field_unknown_to((0, 17)), None);
    assert_eq!(Vec::from_iter(file.entitlements), ["network.host"]);
}

#[test]
fn what_cannot_be_built_is_an_error_only_in_a_build() {
    let from = |image: &str| format!("{{build: {{dockerfile_inline: FROM {image}}}}}");
    for (services, expected) in [
        ("a: {build: {additional_contexts: {base: 'service:b'}}}, b: {image: b}", "`service:b`"),
        ("a: {build: {dockerfile: Other}}", "Other` does not exist"),
        ("a: {build: {dockerfile: Dockerfile, dockerfile_inline: FROM x}}", "exclude each other"),
        ("a: {build: {secrets: [none]}}", "`none` has no value"),
        ("a: {build: ., image: app}, b: {build: {target: b}, image: app}", "differently"),
        (&format!("a: {}, b: {}", from("shop-b"), from("shop-a")), "starts from itself"),
    ] {
        let issues = plans(services, &BuildSelection::Named(vec!["a".to_owned()])).1;
        assert!(issues.contains(expected), "{issues}");
        assert_eq!(plans(services, &BuildSelection::None), (Vec::new(), String::new()));
    }
}

#[test]
fn a_built_service_and_its_step_obey_a_policy_that_always_pulls() {
    let text = "name: shop\nservices: {web: {build: ., pull_policy: always, pre_start: [{command: migrate}]}}";
    let files = MemoryFiles([("compose.yaml".into(), text.into())].into());
    let (project, mut report) = load(&["compose.yaml".into()], &Options::default(), &files);

    let definitions = smr_compose::convert(&project, Default::default(), &files, &mut report);
    let lines = definitions.iter().flat_map(|it| &it.lines);
    assert_eq!(lines.filter(|line| line.text.contains("pullPolicy: Always")).count(), 2);
}
