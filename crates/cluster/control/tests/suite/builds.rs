//! Which build a service runs.

use serde_json::json;
use smr_control::Control;
use smr_model::{Kind, ObjectKey};

use crate::support::{control, kim};

/// Applies a service, with a build unless that is empty. Returns the last digit of its image.
async fn apply(it: &Control, group: &str, name: &str, build: &str) -> Option<char> {
    let text = format!(
        "kind: containers\nmeta: {{group: {group}, name: {name}}}\nspec: {{image: app, tag: latest}}\n"
    );
    let built = json!([{"group": group, "image": "app", "digest": format!("sha256:{}", build.repeat(64)), "arch": "arm64"}]);
    let builds = &if build.is_empty() { String::new() } else { built.to_string() };
    let options = smr_wire::ApplyQuery {
        builds: builds.to_owned(),
        projects: group.to_owned(),
        ..smr_wire::ApplyQuery::default()
    };
    it.objects()
        .apply_request(smr_control::decode_apply(&text, "app.yaml", &options).unwrap(), &kim())
        .await
        .unwrap();
    let object = it.object(&ObjectKey::new(Kind::Containers, group, name)).await.unwrap()?;
    assert!(
        build.is_empty() || object.inputs.common_platforms(&object.definition) == ["linux/arm64"]
    );
    object.inputs.images.get("app:latest")?.chars().last()
}

#[tokio::test]
async fn a_build_belongs_to_its_group_and_outranks_an_earlier_push() {
    let it = &control().await;
    assert_eq!(apply(it, "shop", "web", "1").await, Some('1'));
    assert_eq!(apply(it, "preview", "web", "2").await, Some('2'));
    assert_eq!(apply(it, "shop", "web", "").await, Some('1'));
    assert_eq!(apply(it, "shop", "worker", "").await, Some('1'));
    assert_eq!(apply(it, "blog", "web", "").await, None);

    it.images().record_pushed_image("app", "sha256:3", "arm64", &kim()).await.unwrap();
    assert_eq!(apply(it, "shop", "web", "1").await, Some('1'));
    assert_eq!(apply(it, "shop", "web", "").await, Some('1'));
    assert_eq!(apply(it, "blog", "web", "").await, Some('3'));
}
