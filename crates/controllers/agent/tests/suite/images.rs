//! Images that no registry provides are copied from other nodes.

use std::{io, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt as _, TryStreamExt as _};
use smr_agent::{ImageHolder, OtherNodesImages, image_offers};
use smr_engine::{Archive, ImageStore as _, MemoryEngine, Operation, Owner, PullFailure};
use smr_model::{ImageOffer, ImageQuery, ImageRequest, ReasonCode, ReplicaState};

use crate::support::{Node, calls_of, containers, kim};

/// A fake node that has only an engine, and whether it is too old to name architectures.
struct Other(MemoryEngine, bool);

#[async_trait]
impl OtherNodesImages for Other {
    async fn find(&self, question: &ImageQuery) -> Vec<(ImageHolder, Vec<ImageOffer>)> {
        let mut offers = image_offers(&self.0, question).await.unwrap();
        for offer in offers.iter_mut().filter(|_| self.1) {
            offer.arch.clear();
        }
        vec![(ImageHolder { id: 2, name: "node-2".to_owned() }, offers)]
    }

    async fn open(&self, _: u64, request: &ImageRequest) -> Result<Archive<io::Error>, String> {
        let saved = self.0.save_image(&request.id, &Default::default()).await;
        let saved = saved.map_err(|error| error.full_message())?;
        Ok(saved.map_err(|error| io::Error::other(error.full_message())).boxed())
    }
}

/// Returns a node whose peer has `web:3`.
async fn node() -> Node {
    node_with_peer("amd64", false).await
}

/// Returns an x86-64 node whose peer has `web:3` for this architecture.
async fn node_with_peer(arch: &str, is_older: bool) -> Node {
    let other = MemoryEngine::new(Owner { cluster: "test".to_owned(), node: "2".to_owned() });
    other.add_image("web:3");
    let mut node = Node::without_agent().await;
    for engine in [&other, &node.engine] {
        engine.set_image_architecture("memory:web:3", arch);
    }
    node.images = Some(Arc::new(Other(other, is_older)));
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
    assert_eq!(statuses["shop-web-1"].reason.as_ref().unwrap().code, ReasonCode::ImagePullFailed);
    assert!(calls_of(&node.engine.take_calls(), &[Operation::LoadImage]).is_empty());
}

#[tokio::test]
async fn a_tag_resolves_to_the_pushed_image() {
    let node = node().await;
    node.engine.set_pull("web:3", Ok(()));
    let digest = "memory:web:3";
    node.control.images().record_pushed_image("web:3", digest, "", &kim()).await.unwrap();
    node.apply(&containers("web", "3", 1, "")).await;
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert_eq!(statuses["shop-web-1"].image_digest, digest);
    assert!(calls_of(&node.engine.take_calls(), &[Operation::Pull]).is_empty());
}

#[tokio::test]
async fn an_image_for_another_architecture_is_not_used() {
    for is_older in [false, true] {
        // No emulator is looked up for this architecture, so the host's do not matter.
        let node = node_with_peer("sparc64", is_older).await;
        node.apply(&containers("web", "3", 1, "pullPolicy: Never")).await;
        let statuses = node.until_all(&["shop-web-1"], ReplicaState::DaemonFailure).await;
        let reason = statuses["shop-web-1"].reason.clone().unwrap();
        assert_eq!(reason.code, ReasonCode::WrongPlatform);
        assert!(reason.message.contains("is for sparc64, and this node is amd64"), "{reason:?}");
        let loads = calls_of(&node.engine.take_calls(), &[Operation::LoadImage]);
        assert_eq!(loads.len(), usize::from(is_older));
        assert_eq!(node.engine.image_content("web:3").await.unwrap(), None);
    }
}

#[tokio::test]
async fn a_written_platform_lets_a_node_copy_an_image_that_it_emulates() {
    let node = node_with_peer("sparc64", false).await;
    node.apply(&containers("web", "3", 1, "placement: {platforms: [linux/amd64]}")).await;
    node.until_running(&["shop-web-1"]).await;
}
