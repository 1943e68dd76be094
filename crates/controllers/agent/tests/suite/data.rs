//! Removals and renames keep the data of replicas, and give it one writer at a time.

use std::time::Duration;

use smr_engine::{ContainerEngine as _, Operation};
use smr_model::{Kind, ObjectKey, ReasonCode, ReplicaState, annotations::SWARM_ID};
use smr_wire::DeleteResponse;

use crate::{
    assign::{assign, assign_at},
    support::{Node, containers, kim},
};

const DATA: &str = "volumes: [{type: volume, name: data, mountPoint: /data}]";

/// Removes `containers/shop/db` as the control API does, and waits until the node is done.
async fn remove_db(node: &Node, with_volumes: bool) -> DeleteResponse {
    let keys = vec![ObjectKey::new(Kind::Containers, "shop", "db")];
    let done = node.control.objects().delete_all(keys, None, &kim()).await.unwrap();
    let done = node.control.data().settle_image_volumes(done, with_volumes).await.unwrap();
    assign(&node.control, |_| 1).await;
    node.until_running(&[]).await;
    done
}

async fn listed(node: &Node) -> Vec<String> {
    node.control.data().volumes().await.unwrap().items.into_iter().map(|it| it.source).collect()
}

fn mounted(node: &Node) -> Vec<String> {
    node.engine.spec("shop-db-1").unwrap().mounts.into_iter().map(|it| it.source).collect()
}

async fn warnings(node: &Node, text: &str) -> String {
    let done = node.control.objects().apply(text, "test.yaml", false, &kim()).await.unwrap();
    assign(&node.control, |_| 1).await;
    done.warnings.into_iter().map(|it| it.message).collect()
}

async fn until_held(node: &Node, name: &str) {
    node.until("it waits for the other writer", |all| {
        all.get(name)
            .and_then(|it| it.reason.as_ref())
            .is_some_and(|it| it.code == ReasonCode::VolumeInUse)
    })
    .await;
}

#[tokio::test]
async fn a_volume_of_the_image_outlives_its_object_unless_it_is_empty_or_discarded() {
    let mut node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data", "/tmp"]);
    node.apply(&containers("db", "1", 1, "")).await;
    node.until_running(&["shop-db-1"]).await;
    node.engine.empty_volume("shop-db-1.tmp");
    let done = remove_db(&node, false).await;
    assert!(done.warnings[0].message.contains("`smrctl remove --volumes containers/shop/db`"));
    assert_eq!(listed(&node).await, ["shop-db-1.data"]);
    assert!(node.engine.volume_exists("shop-db-1.data").await.unwrap());
    assert!(!node.engine.volume_exists("shop-db-1.tmp").await.unwrap());

    node.apply(&containers("db", "2", 1, "")).await;
    node.until_running(&["shop-db-1"]).await;
    assert_eq!(mounted(&node), ["shop-db-1.data"]);
    remove_db(&node, false).await;

    assert_eq!(remove_db(&node, true).await.missing, [], "its volumes were still there");
    node.until("the record is gone", |_| node.control.data().replica_volumes().unwrap().is_empty())
        .await;
    node.stop_agent().await;
    assert!(!node.engine.volume_exists("shop-db-1.data").await.unwrap());
}

#[tokio::test]
async fn a_removed_volume_is_deleted_although_its_name_was_applied_again_meanwhile() {
    const VOLUME: &str =
        "kind: volume\nmeta: {group: shop, name: data}\nspec: {driver: local}\n---\n";
    let project = VOLUME.to_owned() + &containers("db", "1", 1, DATA);

    let mut node = Node::start().await;
    node.apply(&project).await;
    node.until_running(&["shop-db-1"]).await;
    node.engine.write_to_volume("shop-data", "rows", "old");
    remove_db(&node, false).await;
    node.stop_agent().await;

    node.remove(Kind::Volume, "shop", "data").await;
    assert_eq!(listed(&node).await, [""; 0], "the records do not wait for the node");
    let copies = node.control.data().volumes_with_backups().await.unwrap().copies;
    assert_eq!(copies.iter().map(|it| it.state.as_str()).collect::<Vec<_>>(), ["removing"]);

    node.apply(VOLUME).await;
    node.start_agent().await;
    let removals = smr_keyspace::VOLUME_REMOVALS;
    node.until("the removal has ended", |_| node.control.keys(&removals).unwrap().is_empty()).await;
    assert!(!node.engine.volume_exists("shop-data").await.unwrap());

    node.apply(&project).await;
    node.until_running(&["shop-db-1"]).await;
    assert_eq!(node.engine.volume_text("shop-data", "rows"), None);
}

#[tokio::test]
async fn a_discarded_volume_that_is_used_again_is_no_longer_discarded() {
    let mut node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data"]);
    node.apply(&containers("db", "1", 1, "")).await;
    node.until_running(&["shop-db-1"]).await;
    node.stop_agent().await;
    let keys = vec![ObjectKey::new(Kind::Containers, "shop", "db")];
    let done = node.control.objects().delete_all(keys, None, &kim()).await.unwrap();
    node.control.data().settle_image_volumes(done, true).await.unwrap();
    node.apply(&containers("db", "1", 1, "")).await;
    node.start_agent().await;
    node.until("the volume is claimed again", |_| {
        let records = node.control.data().replica_volumes().unwrap();
        records.values().flat_map(|it| &it.volumes).all(|it| !it.is_discarded)
    })
    .await;
    remove_db(&node, false).await;
    assert!(node.engine.volume_exists("shop-db-1.data").await.unwrap());
}

#[tokio::test]
async fn a_swarm_service_keeps_its_volume_across_images_but_not_across_a_removal() {
    let service = |id: &str, tag| {
        let meta = format!("name: db, annotations: {{{SWARM_ID}: {id}}}");
        containers("db", tag, 1, "").replace("name: db", &meta)
    };
    let node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/www"]);
    node.apply(&service("first", "1")).await;
    node.until_running(&["shop-db-1"]).await;
    node.apply(&service("first", "2")).await;
    node.until("a warning names the path", |all| {
        all["shop-db-1"].warnings.iter().any(|it| it.contains("`/www`"))
    })
    .await;
    remove_db(&node, false).await;
    node.apply(&service("second", "1")).await;
    node.until_running(&["shop-db-1"]).await;
    assert_eq!(mounted(&node), ["shop-db-1.www-second"]);
    assert_eq!(listed(&node).await, ["shop-db-1.www-first", "shop-db-1.www-second"]);
}

#[tokio::test]
async fn a_declared_volume_that_held_data_is_created_again_only_on_request() {
    let mut node = Node::start().await;
    let volume = "kind: volume\nmeta: {group: shop, name: data, labels: {tier: db}}\n---\n";
    node.apply(&(volume.to_owned() + &containers("db", "1", 1, DATA))).await;
    node.until_running(&["shop-db-1"]).await;
    node.stop_agent().await;
    node.engine.remove_externally("shop-db-1");
    node.engine.lose_volume("shop-data");
    node.start_agent().await;
    node.until("it waits for its data", |all| {
        all["shop-db-1"].reason.as_ref().is_some_and(|it| it.code == ReasonCode::VolumeMissing)
    })
    .await;
    assert!(!node.engine.volume_exists("shop-data").await.unwrap());

    node.control.data().forget_volumes("shop", "db", None, &kim()).await.unwrap();
    node.until_running(&["shop-db-1"]).await;
    assert_eq!(node.engine.volume("shop-data").await.unwrap().unwrap().labels["tier"], "db");
}

#[tokio::test]
async fn a_renamed_object_starts_when_the_old_one_has_stopped() {
    let node = Node::start().await;
    node.apply(&containers("db", "1", 1, DATA)).await;
    node.until_running(&["shop-db-1"]).await;
    let said = warnings(&node, &containers("new", "1", 1, DATA)).await;
    assert!(said.contains("`smrctl remove containers/shop/db`"), "{said}");
    until_held(&node, "shop-new-1").await;
    assert_eq!(warnings(&node, &containers("new", "1", 1, DATA)).await, said, "it stays held");

    node.engine.set_latency(Operation::Stop, Duration::from_millis(300));
    node.remove(Kind::Containers, "shop", "db").await;
    node.until_engine("the new container", |it| it.container("shop-new-1").is_some()).await;
    let old = node.engine.container("shop-db-1");
    assert!(old.is_none_or(|it| it.state != smr_model::EngineState::Running));
    node.until_running(&["shop-new-1"]).await;
}

#[tokio::test]
async fn writers_that_the_user_wrote_run_together() {
    let node = Node::start().await;
    let (db, second) = (containers("db", "1", 1, DATA), containers("second", "1", 1, DATA));
    node.apply(&db).await;
    node.until_running(&["shop-db-1"]).await;
    node.apply(&second).await;
    until_held(&node, "shop-second-1").await;
    assert_eq!(warnings(&node, &format!("{db}{second}")).await, "");
    node.until_running(&["shop-db-1", "shop-second-1"]).await;

    assert_eq!(warnings(&node, &containers("second", "2", 1, DATA)).await, "");
    let shared = containers("third", "1", 1, &DATA.replace("}]", ", shared: true}]"));
    assert_eq!(warnings(&node, &shared).await, "");
    node.until_running(&["shop-db-1", "shop-second-1", "shop-third-1"]).await;
}

#[tokio::test]
async fn a_volume_object_neither_hides_nor_drops_a_volume_silently() {
    let volume = |spec: &str| {
        format!("kind: volume\nmeta: {{group: shop, name: data}}\nspec: {{{spec}}}\n---\n")
    };
    let mut node = Node::without_agent().await;
    node.engine.add_foreign_volume("data");
    node.start_agent().await;
    node.until("the node's list", |_| !node.control.data().node_volumes().unwrap().is_empty())
        .await;
    let said = warnings(&node, &(volume("") + &containers("db", "1", 1, DATA))).await;
    assert!(said.contains("`engineName: data`"), "{said}");
    node.until_running(&["shop-db-1"]).await;

    let renamed =
        node.control.objects().apply(&volume("engineName: data"), "test.yaml", false, &kim()).await;
    let error = format!("{:?}", renamed.unwrap_err());
    assert!(error.contains("would delete `shop-data`"), "{error}");
}

#[tokio::test]
async fn an_earlier_generation_gets_its_own_copy_of_a_mounted_file() {
    let release = |text: &str| {
        let mount = "resources: [{group: shop, name: site, key: conf, mountPoint: /site.conf, \
                     hostPath: /srv/site.conf, readOnly: true}]";
        let resource = format!(
            "kind: resource\nmeta: {{group: shop, name: site}}\nspec: {{data: {{conf: {text}}}}}\n---\n"
        );
        resource + &containers("db", "1", 1, mount)
    };
    let node = Node::start().await;
    let until_generation = async |generation| {
        node.until("that generation runs", |all| {
            all.get("shop-db-1")
                .is_some_and(|it| it.generation == generation && it.state == ReplicaState::Running)
        })
        .await;
        node.until_running(&["shop-db-1"]).await;
        node.engine.spec("shop-db-1").unwrap()
    };
    node.apply(&release("one")).await;
    until_generation(1).await;
    node.apply(&release("two")).await;
    assert_eq!(until_generation(2).await.originals.len(), 1);
    assign_at(&node.control, |_| (1, 1)).await;
    let spec = until_generation(1).await;
    assert_eq!((spec.originals.len(), spec.files[0].content.as_str()), (0, "one"));
}

#[tokio::test]
async fn an_image_that_moves_its_volume_replaces_nothing_until_the_data_is_forgotten() {
    let node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data"]);
    node.engine.declare_volumes("web:2", &["/data/18"]);
    node.apply(&containers("db", "1", 1, DATA)).await;
    node.until_running(&["shop-db-1"]).await;
    let first = node.engine.inspect("shop-db-1").await.unwrap().unwrap().id;

    node.apply(&containers("db", "2", 1, DATA)).await;
    node.until("the release is refused", |all| {
        let db = &all["shop-db-1"];
        db.has_failed() && db.reason.as_ref().is_some_and(|it| it.code == ReasonCode::EmptyStart)
    })
    .await;
    assert!(node.engine.inspect(&first).await.unwrap().unwrap().is_running());

    node.control.data().forget_volumes("shop", "db", None, &kim()).await.unwrap();
    node.until_running(&["shop-db-1"]).await;
    assert_eq!(mounted(&node), ["data", "shop-db-1.data_18"]);
}
