//! Rollouts, placement explanations and placement plans.

use axum::extract::State;
use smr_model::ObjectKey;
use smr_wire::{
    ApplyQuery, Code, PlacementExplanation, PlacementPlan, PurgeResponse, RollbackRequest,
    RollbackResponse, RolloutAction, RolloutQuery, RolloutResponse, RolloutView,
};

use super::objects::DEFAULT_SOURCE;
use crate::{
    api::Api,
    caller::Caller,
    extract::{ActionPath, Json, NamePath, Path, Query, ReadControl, Text},
    respond::Failure,
};

pub(super) async fn rollout(
    ReadControl(control): ReadControl,
    Path(path): Path<NamePath>,
) -> Result<Json<RolloutView>, Failure> {
    Ok(Json(control.releases().rollout(&path.group, &path.name).await?))
}

pub(super) async fn change_rollout(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ActionPath>,
    Query(query): Query<RolloutQuery>,
) -> Result<Json<RolloutResponse>, Failure> {
    let ActionPath { group, name, action } = path;
    let known = RolloutAction::ALL.into_iter().find(|known| known.as_str() == action);
    let Some(action) = known else {
        let message = format!("unknown rollout action `{action}`");
        return Err(
            Failure::new(Code::NotFound, message).hint("use pause, resume, force, promote or undo")
        );
    };
    if query.to.is_some() && action != RolloutAction::Undo {
        let message = format!("parameter `to` does not apply to {}", action.as_str());
        return Err(Failure::new(Code::BadRequest, message).hint("use it only with undo"));
    }
    let actor = caller.actor();
    let changed = api.control.releases().change_rollout(&group, &name, action, query.to, &actor);
    Ok(Json(changed.await?))
}

pub(super) async fn roll_back(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<RollbackRequest>,
) -> Result<Json<RollbackResponse>, Failure> {
    Ok(Json(api.control.releases().roll_back(&request, &caller.actor()).await?))
}

pub(super) async fn purge(
    State(api): State<Api>,
    caller: Caller,
    Json(key): Json<ObjectKey>,
) -> Result<Json<PurgeResponse>, Failure> {
    Ok(Json(api.control.objects().purge(&key, &caller.actor()).await?))
}

pub(super) async fn explain(
    ReadControl(control): ReadControl,
    Path(path): Path<NamePath>,
) -> Result<Json<PlacementExplanation>, Failure> {
    Ok(Json(control.replicas().explain_placement(&path.group, &path.name).await?))
}

pub(super) async fn plan(
    ReadControl(control): ReadControl,
    caller: Caller,
    Query(query): Query<ApplyQuery>,
    Text(body): Text,
) -> Result<Json<PlacementPlan>, Failure> {
    let source = query.source.as_deref().unwrap_or(DEFAULT_SOURCE);
    Ok(Json(control.replicas().plan(&body, source, &caller.actor()).await?))
}
