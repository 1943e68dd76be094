//! Streaming images between nodes.

use std::collections::BTreeMap;

use futures_util::TryStreamExt as _;
use smr_model::{ImageQuery, ImageRequest};
use smr_peer::{Membership, PeerError};

use crate::fixture::{Cluster, IMAGE};

#[tokio::test]
async fn an_image_is_found_and_streamed_and_only_to_members() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    peers.set_members(BTreeMap::from([(2, node.address().to_string())]));
    let question = ImageQuery { image: "web:dev".to_owned(), ..ImageQuery::default() };
    let found = peers.images(2, &question).await.unwrap();
    assert_eq!(found[0].id, "web:dev");

    let request = ImageRequest { id: "web:dev".to_owned(), without: 1, blobs: Vec::new() };
    let pieces = peers.image(2, &request).await.unwrap();
    let bytes =
        pieces.try_fold(0, |sum, piece| async move { Ok(sum + piece.len()) }).await.unwrap();
    assert_eq!(bytes, IMAGE);

    let missing = ImageRequest::default();
    let Err(failed) = peers.image(2, &missing).await else { panic!("there is no such image") };
    assert!(matches!(failed, PeerError::Failed { .. }), "{failed}");
    *node.service.membership.lock().unwrap() = Membership::Unknown;
    let Err(refused) = peers.image(2, &request).await else { panic!("it is no member") };
    assert!(matches!(refused, PeerError::Refused { .. }), "{refused}");
}
