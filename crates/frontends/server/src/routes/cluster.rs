//! The cluster: members, joining, leadership and settings.

use axum::extract::State;
use jiff::Timestamp;
use serde::Deserialize;
use smr_cluster_admin::{ControlExt as _, RemovedNode};
use smr_wire::{
    ClusterSettings, ClusterSettingsPatch, ClusterStatus, Code, JoinRequest, JoinRequirements,
    JoinResponse, NodeList, NodePatch, NodeRemoveQuery, NodeRemoved, NodeView, TransferRequest,
};

use super::reachability::Reachability;
use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::Failure,
};

/// Path parameter that identifies a node by ID or name.
#[derive(Debug, Deserialize)]
pub(super) struct NodePath {
    pub(super) node: String,
}

pub(super) async fn status(
    State(api): State<Api>,
    ReadControl(control): ReadControl,
) -> Result<Json<ClusterStatus>, Failure> {
    let mut status = control.nodes().cluster_status().await?;
    status.notes = control.admin().notes();
    if let Some(reachability) = Reachability::probe(&api, &control).await {
        reachability.set_member_health(&mut status);
    }
    Ok(Json(status))
}

pub(super) async fn join_requirements(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<JoinRequirements>, Failure> {
    let requirements = api.control.admin().join_requirements(caller.identity(), Timestamp::now());
    Ok(Json(requirements.await?))
}

pub(super) async fn join(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<JoinRequest>,
) -> Result<Json<JoinResponse>, Failure> {
    let lifetime = api.config.node_lifetime;
    let _turn = api.join_queue.lock().await;
    let joined = api.control.admin().join(&request, caller.identity(), lifetime, Timestamp::now());
    Ok(Json(joined.await?))
}

pub(super) async fn transfer(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<TransferRequest>,
) -> Result<Json<ClusterStatus>, Failure> {
    let status = api.control.nodes().cluster_status().await?;
    if caller.role().is_node() && status.leader != Some(status.node) {
        // The request was already forwarded once; forwarding it again could loop.
        let message = "this node is no longer the leader";
        return Err(Failure::new(Code::NoLeader, message).hint("try again"));
    }
    let to = match &request.to {
        Some(to) => Some(running_member(&api, to)?),
        None => None,
    };
    api.runtime.node.transfer(to).await?;
    // The transfer succeeded even if the new leader is not known everywhere yet, so fall back to a
    // stale read.
    let status = match api.control.nodes().cluster_status().await {
        Ok(status) => status,
        Err(_) => api.control.with_stale_reads(true).nodes().cluster_status().await?,
    };
    Ok(Json(status))
}

/// Writes pause during a transfer, so one that cannot succeed must not begin.
fn running_member(api: &Api, name: &str) -> Result<u64, Failure> {
    let member = api.control.nodes().find_member(name)?;

    if api
        .control
        .nodes()
        .node_health()?
        .get(&member.id)
        .is_some_and(|it| it.state == smr_model::Health::Down)
    {
        let message = format!("node `{}` is down, so it cannot become the leader", member.name);
        return Err(
            Failure::new(Code::Unavailable, message).hint("start it, or name another voter")
        );
    }
    Ok(member.id)
}

pub(super) async fn settings(
    ReadControl(control): ReadControl,
) -> Result<Json<ClusterSettings>, Failure> {
    Ok(Json(control.nodes().cluster_status().await?.settings))
}

pub(super) async fn patch_settings(
    State(api): State<Api>,
    caller: Caller,
    Json(patch): Json<ClusterSettingsPatch>,
) -> Result<Json<ClusterSettings>, Failure> {
    Ok(Json(api.control.admin().patch_settings(&patch, &caller.actor()).await?))
}

pub(super) async fn nodes(
    State(api): State<Api>,
    ReadControl(control): ReadControl,
) -> Result<Json<NodeList>, Failure> {
    let mut nodes = control.nodes().list().await?;
    if let Some(reachability) = Reachability::probe(&api, &control).await {
        reachability.set_node_health(&mut nodes.items);
    }
    Ok(Json(nodes))
}

pub(super) async fn node(
    State(api): State<Api>,
    ReadControl(control): ReadControl,
    Path(path): Path<NodePath>,
) -> Result<Json<NodeView>, Failure> {
    let mut node = control.nodes().node(&path.node).await?;
    if let Some(reachability) = Reachability::probe(&api, &control).await {
        reachability.set_node_health(std::slice::from_mut(&mut node));
    }
    Ok(Json(node))
}

pub(super) async fn patch_node(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NodePath>,
    Json(patch): Json<NodePatch>,
) -> Result<Json<NodeView>, Failure> {
    Ok(Json(api.control.admin().patch_node(&path.node, &patch, &caller.actor()).await?))
}

pub(super) async fn remove_node(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NodePath>,
    Query(query): Query<NodeRemoveQuery>,
) -> Result<Json<NodeRemoved>, Failure> {
    let node = api.control.nodes().node(&path.node).await?;
    let (actor, now) = (caller.actor(), Timestamp::now());
    let own = Some(caller.identity());
    let is_restricted = api.control.nodes().member(node.status.id)?.is_some_and(|it| it.restricted);
    let held =
        is_restricted.then(|| api.control.nodes().secrets_of_node(node.status.id)).transpose()?;
    let held = held.map(|keys| keys.iter().map(ToString::to_string).collect());
    let RemovedNode { revoked, kept, .. } =
        api.control.admin().remove_node(&path.node, query.force, &actor, now, own).await?;
    Ok(Json(NodeRemoved { node, revoked, kept, held }))
}
