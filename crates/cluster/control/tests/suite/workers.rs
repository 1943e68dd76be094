//! Every way of becoming a worker ends restricted.

use smr_cluster_admin::{ControlExt as _, Conversion, Exposure, Obstacle};
use smr_control::Control;
use smr_keyspace::{CLUSTER_SETTINGS, MEMBERS, NODE_SETTINGS};
use smr_model::{Member, NodeRole, NodeStatus};
use smr_wire::{ClusterSettings, JoinResponse, NodePatch, TokenCreate, WorkerTrust};

use crate::support::{
    cluster::{founded, join, joiner, machine, now, token},
    kim, node_status,
};

async fn join_as(
    control: &Control,
    role: NodeRole,
    address: &str,
) -> Result<JoinResponse, smr_control::Error> {
    let made = token(control, TokenCreate { role, ..TokenCreate::default() }).await;
    join(control, &machine(None, address), &joiner(&made)).await
}

fn obstacles(control: &Control) -> Vec<Option<Obstacle>> {
    let exposures = control.admin().exposures(now()).unwrap().into_iter();
    let obstacle = |exposure| match exposure {
        Exposure::Trusted { obstacle, .. } => Some(obstacle),
        Exposure::Authority { .. } => None,
    };
    exposures.filter_map(obstacle).collect()
}

fn with_manifests(id: u64) -> NodeStatus {
    NodeStatus { manager_keys: vec!["bootstrap.manifests".to_owned()], ..node_status(id) }
}

#[tokio::test]
async fn a_worker_that_joins_a_new_cluster_gets_no_key() {
    let it = founded().await;
    let answer = join_as(&it, NodeRole::Worker, "192.0.2.2").await.unwrap();

    assert!(answer.data_key.expose().is_empty());
    assert!(it.nodes().member(answer.id).unwrap().unwrap().restricted);
    assert_eq!(it.admin().exposures(now()).unwrap(), []);
}

#[tokio::test]
async fn a_demoted_node_cannot_put_its_restriction_off_and_the_ca_is_then_exposed() {
    let it = founded().await;
    let id = join_as(&it, NodeRole::Voter, "192.0.2.2").await.unwrap().id;
    it.nodes().put_node(&with_manifests(id)).await.unwrap();
    let demotion = NodePatch { role: Some(NodeRole::Worker), ..NodePatch::default() };
    it.admin().patch_node("node-2", &demotion, &kim()).await.unwrap();

    assert_eq!(it.admin().convert_workers(true).await.unwrap(), Conversion::Done);
    assert!(!it.row(&NODE_SETTINGS.key(id)).unwrap().unwrap().is_edge());
    let exposures = it.admin().exposures(now()).unwrap();
    assert!(matches!(&exposures[..], [Exposure::Authority { nodes, .. }] if nodes == &["node-2"]));
}

#[tokio::test]
async fn a_trusted_worker_waits_for_the_upgrade_and_for_its_manifests_to_move() {
    let it = founded().await;
    let id = join_as(&it, NodeRole::Voter, "192.0.2.2").await.unwrap().id;
    let worker = Member { role: NodeRole::Worker, ..it.nodes().member(id).unwrap().unwrap() };
    let of_0_6 =
        vec![MEMBERS.key(id).put(&worker), CLUSTER_SETTINGS.put(&ClusterSettings::default())];
    it.write(of_0_6).await.unwrap();
    it.nodes().put_node(&NodeStatus { definitions: 24, ..node_status(id) }).await.unwrap();

    assert_eq!(obstacles(&it), [Some(Obstacle::OlderMember("node-2".to_owned()))]);
    assert!(it.admin().convert_workers(true).await.is_err());
    assert!(join_as(&it, NodeRole::Worker, "192.0.2.3").await.is_err());
    assert_eq!(
        (it.nodes().members().unwrap().len(), it.nodes().settings().unwrap().workers),
        (2, WorkerTrust::Trusted)
    );

    it.nodes().put_node(&with_manifests(id)).await.unwrap();
    assert_eq!(it.admin().convert_workers(true).await.unwrap(), Conversion::Obstructed);
    assert_eq!(obstacles(&it), [Some(Obstacle::ManagerKeys(with_manifests(id).manager_keys))]);

    it.nodes().put_node(&node_status(id)).await.unwrap();
    assert_eq!(it.admin().convert_workers(true).await.unwrap(), Conversion::Done);
    assert!(it.nodes().member(id).unwrap().unwrap().restricted);
    assert!(it.row(&NODE_SETTINGS.key(id)).unwrap().unwrap().is_edge());
}
