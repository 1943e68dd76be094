//! Images that no registry provides are copied from other nodes.

use std::{io, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt as _, TryStreamExt as _};
use smr_agent::{ImageHolder, OtherNodesImages, image_offers};
use smr_engine::{Archive, ImageStore as _, MemoryEngine, Operation, Owner, PullFailure};
use smr_model::{ImageOffer, ImageQuery, ImageRequest, ReplicaState};

use crate::support::{Node, calls_of, containers, kim};

/// A fake node that has only an engine.
struct Other(MemoryEngine);

#[async_trait]
impl OtherNodesImages for Other {
    async fn find(&self, question: &ImageQuery) -> Vec<(ImageHolder, Vec<ImageOffer>)> {
        let offers = image_offers(&self.0, question).await.unwrap();
        vec![(ImageHolder { id: 2, name: "node-2".to_owned() }, offers)]
    }

    async fn open(&self, _: u64, request: &ImageRequest) -> Result<Archive<io::Error>, String> {
        let saved = self.0.save_image(&request.id, request.without as usize).await;
        let saved = saved.map_err(|error| error.full_message())?;
        Ok(saved.map_err(|error| io::Error::other(error.full_message())).boxed())
    }
}

/// Returns a node whose peer has `web:3`.
async fn node() -> Node {
    let other = MemoryEngine::new(Owner { cluster: "test".to_owned(), node: "2".to_owned() });
    other.add_image("web:3");
    let mut node = Node::without_agent().await;
    node.images = Some(Arc::new(Other(other)));
    node.start_agent().await;
    node
}

#[tokio::test]
async fn an_image_that_no_registry_has_is_copied_from_another_node() {
    let node = node().await;
    node.apply(&containers("web", "3", 2, "")).await;
    node.until_running(&["shop-web-1", "shop-web-2"]).await;
    let loads = calls_of(&node.engine.take_calls(), &[Operation::LoadImage]);
    assert_eq!(loads.len(), 1, "both replicas have the same copy");
}

#[tokio::test]
async fn pull_policy_never_only_excludes_registries() {
    let node = node().await;
    node.apply(&containers("web", "3", 1, "pullPolicy: Never")).await;
    node.until_running(&["shop-web-1"]).await;
    assert!(calls_of(&node.engine.take_calls(), &[Operation::Pull]).is_empty());
}

#[tokio::test]
async fn a_full_disk_does_not_trigger_an_image_copy() {
    let node = node().await;
    node.engine.set_pull("web:3", Err(PullFailure::DiskFull));
    node.apply(&containers("web", "3", 1, "")).await;
    let statuses = node.until_all(&["shop-web-1"], ReplicaState::DaemonFailure).await;
    assert_eq!(statuses["shop-web-1"].reason.as_ref().unwrap().code, "ImagePullFailed");
    assert!(calls_of(&node.engine.take_calls(), &[Operation::LoadImage]).is_empty());
}

#[tokio::test]
async fn a_tag_resolves_to_the_pushed_image() {
    let node = node().await;
    node.engine.set_pull("web:3", Ok(()));
    let digest = "memory:web:3";
    node.control.record_pushed_image("web:3", digest, &kim()).await.unwrap();
    node.apply(&containers("web", "3", 1, "")).await;
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert_eq!(statuses["shop-web-1"].image_digest, digest);
    assert!(calls_of(&node.engine.take_calls(), &[Operation::Pull]).is_empty());
}
