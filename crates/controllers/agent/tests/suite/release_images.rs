//! All replicas of a generation run one image, whatever its tag means on their nodes.

use std::{io, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use serde_json::{Value, json};
use smr_agent::{ImageHolder, OtherNodesImages, image_offers};
use smr_control::Registries;
use smr_engine::{Archive, ImageStore as _, MemoryEngine, Operation};
use smr_keyspace::{ASSIGNMENTS, HISTORY, NODES, OBJECTS};
use smr_model::{
    ImageOffer, ImageQuery, ImageRequest, Kind, ObjectKey, RegistryAuth, ReplicaState,
};
use smr_store::Store;
use smr_wire::RolloutAction;
use tempfile::TempDir;

use crate::{
    assign::assign,
    support::{Node, calls_of, containers, kim},
};

/// The engines of nodes 1 and 2.
#[derive(Clone)]
struct Engines([MemoryEngine; 2]);

impl Engines {
    fn of_node(&self, node: u64) -> &MemoryEngine {
        &self.0[usize::from(node == 2)]
    }
}

#[async_trait]
impl OtherNodesImages for Engines {
    async fn find(&self, query: &ImageQuery) -> Vec<(ImageHolder, Vec<ImageOffer>)> {
        let mut found = Vec::new();
        for id in [1, 2] {
            let offers = image_offers(self.of_node(id), query).await.unwrap();
            found.push((ImageHolder { id, name: format!("node-{id}") }, offers));
        }
        found
    }

    async fn open(&self, node: u64, request: &ImageRequest) -> Result<Archive<io::Error>, String> {
        let saved = self.of_node(node).save_image(&request.id, &Default::default()).await.unwrap();
        Ok(saved.map_err(|error| io::Error::other(error.full_message())).boxed())
    }
}

impl Registries for Engines {
    fn digest(
        &self,
        image: String,
        _: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), smr_control::LookupFailure>> {
        panic!("an apply asked the registry for `{image}`")
    }

    fn node_images(
        &self,
        node: u64,
        among: Vec<String>,
    ) -> BoxFuture<'static, Option<Vec<ImageOffer>>> {
        let query = ImageQuery { among, ..ImageQuery::default() };
        let engine = self.of_node(node).clone();
        Box::pin(async move { image_offers(&engine, &query).await.ok() })
    }
}

/// Two nodes that each built their own `web:3`. Odd replicas run on the first, even ones on the second.
struct Pair {
    nodes: [Node; 2],
    _dir: TempDir,
}

/// Builds the image `sha256:ID` under a tag.
async fn build(node: &Node, tag: &str, id: &str) {
    let archive = stream::iter([Ok(format!("sha256:{id}").into())]).boxed();
    let id = node.engine.load_image(archive).await.unwrap();
    node.engine.tag_image(&id, tag).await.unwrap();
}

fn web(replicas: u32, spec: &str) -> String {
    containers("web", "3", replicas, spec)
}

impl Pair {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
        let mut nodes = [1, 2].map(|id| Node::member(store.clone(), id));
        let engines = Arc::new(Engines(nodes.each_ref().map(|it| it.engine.clone())));
        for (node, image) in nodes.iter_mut().zip(["a", "b"]) {
            let (id, name) = (node.control.node_id(), node.control.node_name());
            let status = json!({"id": id, "name": name, "arch": "x86_64", "rollsRestarts": true,
                "definitions": smr_model::DEFINITIONS_VERSION});
            store.put(&NODES.path(id), status.to_string()).await.unwrap();
            build(node, "web:3", image).await;
            node.control.images().set_registries(engines.clone());
            node.images = Some(engines.clone());
            node.start_agent().await;
        }
        Self { nodes, _dir: dir }
    }

    /// Applies a definition and returns the warnings.
    async fn apply(&self, text: &str) -> String {
        let done =
            self.nodes[0].control.objects().apply(text, "test.yaml", false, &kim()).await.unwrap();
        done.warnings.into_iter().map(|it| it.message).collect()
    }

    /// Assigns the current generation, waits until all replicas are in `state`, and returns the ids of
    /// their images without `sha256:`.
    async fn settle(&self, state: ReplicaState) -> String {
        let control = &self.nodes[0].control;
        assign(control, |key| 2 - u64::from(key.index % 2)).await;
        let count = control.store().list(ASSIGNMENTS.prefix()).unwrap().kvs.len();
        let key = ObjectKey::new(Kind::Containers, "shop", "web");
        let generation = control.object(&key).await.unwrap().unwrap().generation;
        let statuses = self.nodes[0].until("the generation has settled", |all| {
            all.len() == count
                && all.values().all(|it| it.generation == generation)
                && all.values().all(|it| it.state == state || it.state == ReplicaState::Running)
                && all.values().any(|it| it.state == state)
        });
        let statuses = statuses.await;
        statuses.values().map(|it| it.container.image_id.replace("sha256:", "")).collect()
    }

    async fn running(&self) -> String {
        self.settle(ReplicaState::Running).await
    }

    async fn release(&self, text: &str) -> String {
        self.apply(text).await;
        self.running().await
    }

    async fn roll_back(&self, to: u64) {
        let control = &self.nodes[0].control;
        control
            .releases()
            .change_rollout("shop", "web", RolloutAction::Undo, Some(to), &kim())
            .await
            .unwrap();
    }

    /// Makes the stored records look like those of a version that recorded no images.
    async fn forget_images(&self) {
        let store = self.nodes[0].control.store();
        for prefix in [OBJECTS.prefix(), HISTORY.prefix()] {
            for kv in store.list(prefix).unwrap().kvs {
                let mut record: Value = serde_json::from_slice(&kv.value).unwrap();
                record.as_object_mut().unwrap().remove("mark");
                store.put(&kv.key, record.to_string()).await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn replicas_that_start_together_agree_on_one_image() {
    let images = Pair::start().await.release(&web(4, "")).await;
    assert!(images == "aaaa" || images == "bbbb", "{images}");
}

#[tokio::test]
async fn a_scale_and_a_changed_variable_keep_the_image_until_a_restart_adopts_the_rebuilt_tag() {
    let pair = Pair::start().await;
    let [one, two] = &pair.nodes;
    assert_eq!(pair.release(&web(1, "")).await, "a");
    let first = one.id("shop-web-1");
    assert_eq!(pair.release(&web(2, "")).await, "aa");
    assert_eq!(one.id("shop-web-1"), first);
    assert!(
        calls_of(&two.engine.take_calls(), &[Operation::Pull]).is_empty(),
        "no registry has it"
    );
    assert_eq!(pair.apply(&web(2, "")).await, "");

    build(one, "web:3", "c").await;
    let warning = pair.apply(&web(2, "")).await;
    assert!(
        warning.contains("node `node-1`; run `smrctl restart containers/shop/web`"),
        "{warning}"
    );
    assert_eq!(pair.release(&web(2, "envs: [A=1]")).await, "aa");
    one.restart("shop", "web").await;
    assert_eq!(pair.running().await, "cc");
    assert_eq!(pair.apply(&web(2, "envs: [A=1]")).await, "");

    pair.roll_back(3).await;
    assert_eq!(pair.running().await, "aa");
    one.restart("shop", "web").await;
    assert_eq!(pair.running().await, "aa", "the tag still means the rejected image");
}

#[tokio::test]
async fn a_forced_update_of_a_swarm_service_adopts_the_rebuilt_tag() {
    let pair = Pair::start().await;
    pair.release(&web(1, "")).await;
    build(&pair.nodes[0], "web:3", "c").await;
    let forced = format!("labels: {{{}: '1'}}", smr_model::annotations::FORCE_LABEL);
    assert_eq!(pair.release(&web(2, &forced)).await, "cc");
}

#[tokio::test]
async fn a_rollback_replaces_containers_whose_definition_is_the_same() {
    let pair = Pair::start().await;
    assert_eq!(pair.release(&web(1, "")).await, "a");
    pair.release(&containers("web", "2", 1, "")).await;
    build(&pair.nodes[0], "web:3", "c").await;
    assert_eq!(pair.release(&web(1, "")).await, "c", "a changed reference inherits nothing");
    pair.roll_back(1).await;
    assert_eq!(pair.running().await, "a");
}

#[tokio::test]
async fn an_init_container_keeps_its_image_too() {
    let pair = Pair::start().await;
    let init = "initContainer: {image: web, tag: '3', args: ['true']}\n---";
    let with_init = |replicas| containers("web", "1", replicas, "").replace("---", init);
    pair.release(&with_init(1)).await;
    pair.release(&with_init(2)).await;
    let engine = &pair.nodes[1].engine;
    assert!(engine.image_content("sha256:a").await.unwrap().is_some());
    let containers = engine.names().into_iter().filter_map(|name| engine.container(&name));
    assert!(containers.into_iter().all(|it| it.image_id != "sha256:b"));
}

#[tokio::test]
async fn the_registry_decides_if_nodes_pulled_the_tag_at_different_times() {
    let pair = Pair::start().await;
    for (node, id) in pair.nodes.iter().zip(["a", "b"]) {
        node.engine.set_image_digest(&format!("sha256:{id}"), &format!("web@sha256:old-{id}"));
        node.engine.set_registry_digest("web:3", "sha256:new");
        node.engine.set_pull("web:3@sha256:new", Ok(()));
    }
    assert_eq!(pair.release(&web(2, "")).await, "memory:web:3@new".repeat(2));
}

#[tokio::test]
async fn a_replica_without_data_uses_the_tag_if_the_image_is_gone_and_warns() {
    for (spec, state, images) in [
        ("", ReplicaState::Running, "ab"),
        (
            "volumes: [{type: volume, name: 'd-(( .index ))', mountPoint: /d}]",
            ReplicaState::DaemonFailure,
            "a",
        ),
    ] {
        let pair = Pair::start().await;
        pair.release(&web(1, spec)).await;
        for name in ["web:3", "sha256:a"] {
            pair.nodes[0].engine.remove_image(name);
        }
        pair.apply(&web(2, spec)).await;
        assert_eq!(pair.settle(state).await, images);
        let status = pair.nodes[0].statuses().await.remove("shop-web-2").unwrap();
        let said = format!("{:?} {:?}", status.warnings, status.reason);
        assert!(said.contains("no reachable node has image `web:3@sha256:a`"), "{said}");
    }
}

#[tokio::test]
async fn replicas_of_an_older_version_keep_their_containers_and_their_different_images() {
    let mut pair = Pair::start().await;
    pair.release(&web(1, "")).await;
    pair.forget_images().await;
    assert_eq!(pair.release(&web(2, "")).await, "ab");
    let ids = pair.nodes.each_ref().map(Node::ids);
    for node in &mut pair.nodes {
        node.stop_agent().await;
    }
    pair.forget_images().await;
    for (node, id) in pair.nodes.iter_mut().zip(["sha256:a", "sha256:b"]) {
        build(node, "web:3", "c").await;
        node.start_agent().await;
        let is_recorded = |_: &_| {
            let history = node.control.store().list(HISTORY.prefix()).unwrap().kvs;
            String::from_utf8_lossy(&history[1].value).contains(id)
        };
        node.until("the image is recorded", is_recorded).await;
    }
    assert_eq!(pair.running().await, "ab");
    assert_eq!(pair.nodes.each_ref().map(Node::ids), ids);
    assert_eq!(pair.release(&web(4, "")).await, "abaa");
    assert_eq!(pair.release(&web(4, "envs: [A=1]")).await, "abaa");
}
