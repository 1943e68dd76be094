//! Compose projects and stacks whose names need the same group.

use smr_control::{Control, Error};
use smr_model::{Kind, ObjectKey};

use crate::support::{containers, control, kim};

/// Applies `text` as the projects `names`, and returns the message if that is refused.
async fn apply(control: &Control, names: &str, text: &str) -> Option<String> {
    let options =
        smr_wire::ApplyQuery { projects: names.to_owned(), ..smr_wire::ApplyQuery::default() };
    match control
        .objects()
        .apply_request(smr_control::decode_apply(text, "compose.yaml", &options).unwrap(), &kim())
        .await
    {
        Ok(_) => None,
        Err(Error::Invalid { details }) => Some(details[0].message.clone()),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_project_has_its_group_until_its_objects_are_removed() {
    let (it, db) = (control().await, containers("my-shop", "db"));
    assert!(apply(&it, "my_shop,my-shop", &db).await.is_some());
    assert_eq!(apply(&it, "my_shop", &db).await, None);
    assert_eq!(it.projects().project_in("my-shop").await.unwrap().unwrap(), "my_shop");
    for text in [&db, &containers("my-shop", "web")] {
        let refused = apply(&it, "my-shop", text).await.unwrap();
        assert!(refused.ends_with("which the project `my_shop` has"), "{refused}");
    }
    assert!(
        it.projects()
            .check_project_removal(&removal_of("my-shop"), &db, "compose.yaml")
            .await
            .is_err()
    );
    it.projects().check_project_removal(&removal_of("my_shop"), &db, "compose.yaml").await.unwrap();
    it.objects()
        .delete(&ObjectKey::new(Kind::Containers, "my-shop", "db"), None, &kim())
        .await
        .unwrap();
    assert_eq!(it.projects().project_in("my-shop").await.unwrap(), None);
    assert_eq!(apply(&it, "my-shop", &db).await, None);
}

#[tokio::test]
async fn the_removal_of_a_file_names_the_services_that_have_left_it() {
    let network = "kind: network\nmeta: {group: down, name: front}\nspec: {driver: bridge}\n";
    let file = format!("{network}---\n{}", containers("down", "web"));

    for networks in ["[]", "[{group: down, name: front}]"] {
        let it = control().await;
        let worker = format!(
            "kind: containers\nmeta: {{group: down, name: worker}}\nspec: {{image: a, networks: {networks}}}\n"
        );
        assert_eq!(apply(&it, "down", &format!("{worker}---\n{file}")).await, None);

        let checked =
            it.projects().check_project_removal(&removal_of("down"), &file, "compose.yaml").await;
        assert_eq!(checked.is_ok(), networks == "[]", "{checked:?}");
        let said = format!("{checked:?}");
        assert!(said.contains("down/worker") && said.contains("`smrctl remove down`"), "{said}");
    }
}

#[tokio::test]
async fn a_project_without_a_stored_name_is_recognized_by_its_volume() {
    let volume = |name: &str| {
        format!(
            "kind: volume\nmeta: {{group: my-shop, name: data}}\nspec: {{engineName: {name}}}\n"
        )
    };
    // The second project may also name the volume of the first on purpose.
    for project in ["my_shop", "my-shop"] {
        let it = control().await;
        assert_eq!(apply(&it, "", &volume("my_shop_data")).await, None);
        assert!(apply(&it, "my-shop", &volume("my-shop_data")).await.is_some());
        assert_eq!(apply(&it, project, &volume("my_shop_data")).await, None);
    }
}

#[tokio::test]
async fn a_project_does_not_join_or_replace_a_stack() {
    let it = control().await;
    let service = "kind: containers\nmeta: {group: shop, name: web, annotations: {io.smr.swarm.id: a}}\n\
                   spec: {image: web, tag: '1'}\n";
    assert_eq!(apply(&it, "", service).await, None);
    for name in ["web", "db"] {
        let refused = apply(&it, "shop", &containers("shop", name)).await.unwrap();
        assert!(refused.contains("`docker stack rm shop` removes it"), "{refused}");
    }
}

#[tokio::test]
async fn a_project_of_docker_compose_is_named_to_those_who_apply_or_remove_it() {
    let container = |one_off: &str| {
        let labels = format!(
            r#""com.docker.compose.project": "shop", "com.docker.compose.oneoff": "{one_off}""#
        );
        format!(
            "kind: containers\nmeta:\n  group: docker\n  name: c1\n  annotations:\n    \
             io.smr.docker.request: '{{\"Labels\": {{{labels}}}}}'\nspec: {{image: web, tag: '1'}}\n"
        )
    };
    let (it, web) = (control().await, containers("shop", "web"));
    assert_eq!(apply(&it, "", &container("False")).await, None);
    let refused = apply(&it, "shop", &web).await.unwrap();
    assert!(refused.contains("`docker compose -p shop down` removes it"), "{refused}");
    assert!(
        it.projects()
            .check_project_removal(&removal_of("shop"), &web, "compose.yaml")
            .await
            .is_err()
    );

    assert_eq!(apply(&it, "", &container("True")).await, None);
    assert_eq!(apply(&it, "shop", &web).await, None);
    // Projects that exist side by side can still be changed.
    assert_eq!(apply(&it, "", &container("False")).await, None);
    assert_eq!(apply(&it, "shop", &containers("shop", "db")).await, None);
}

#[tokio::test]
async fn of_two_colliding_names_at_once_only_one_is_accepted() {
    let it = control().await;
    let (web, db) = (containers("my-shop", "web"), containers("my-shop", "db"));

    let (one, other) = tokio::join!(apply(&it, "my_shop", &web), apply(&it, "my-shop", &db));

    assert_ne!(one.is_some(), other.is_some(), "{one:?} {other:?}");
    assert_eq!(it.objects().snapshot().await.unwrap().objects.len(), 1);
}

#[tokio::test]
async fn a_project_is_stored_in_one_commit_and_removed_by_its_name() {
    let it = control().await;
    let volume = "kind: volume\nmeta: {group: my-shop, name: data}\n".to_owned();
    let text = [containers("my-shop", "web"), containers("my-shop", "db"), volume].join("---\n");

    let before = it.revision();
    assert_eq!(apply(&it, "my_shop", &text).await, None);
    assert_eq!(apply(&it, "my_shop", &text).await, None);
    assert_eq!(it.revision(), before + 1);

    assert_eq!(apply(&it, "my_shop", &containers("my-shop", "web")).await, None);
    let releases = it.projects().project_view("my_shop").await.unwrap().releases;
    let releases: Vec<_> = releases.iter().map(|it| (it.number, &*it.by)).collect();
    assert_eq!(releases, [(2, "kim"), (1, "kim")]);

    it.projects().remove_project("my-shop", true, &kim()).await.unwrap_err();
    assert_eq!(
        it.projects().remove_project("my_shop", false, &kim()).await.unwrap().deleted.len(),
        2
    );
    assert_eq!(
        it.projects().remove_project("my_shop", true, &kim()).await.unwrap().deleted.len(),
        1
    );
}

fn removal_of(project: &str) -> smr_wire::DeleteQuery {
    smr_wire::DeleteQuery { projects: project.to_owned(), ..Default::default() }
}
