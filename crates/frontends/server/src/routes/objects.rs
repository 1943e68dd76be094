//! Apply, remove; list, get, patch, delete.

use std::time::Duration;

use axum::extract::State;
use serde::Deserialize;
use smr_model::{DEFAULT_PREFIX, ObjectKey};
use smr_wire::{
    ApplyAction, ApplyQuery, ApplyResponse, Code, DeleteQuery, DeleteResponse, Object, ObjectList,
    ObjectQuery, PackApply, PatchQuery, ProjectView, VerdictList, VerdictRequest,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, LargeJson, Path, Query, ReadControl, Text},
    respond::Failure,
};

/// Source name for a request body that has none.
pub(super) const DEFAULT_SOURCE: &str = "<request>";

/// Path parameters that identify an object.
#[derive(Debug, Deserialize)]
pub(super) struct ObjectPath {
    kind: String,
    group: String,
    name: String,
}

impl ObjectPath {
    fn key(self, prefix: Option<String>) -> Result<ObjectKey, Failure> {
        let kind = self.kind.parse().map_err(|error: smr_model::UnknownKind| {
            Failure::new(Code::NotFound, error.to_string())
        })?;
        if [&self.group, &self.name].iter().any(|element| element.contains('/')) {
            // A slash could be used to address an object of another kind.
            let message =
                format!("object `{}/{}/{}` does not exist", self.kind, self.group, self.name);
            return Err(Failure::new(Code::NotFound, message).hint("names cannot contain `/`"));
        }
        let prefix = prefix.filter(|prefix| !prefix.is_empty());
        let prefix = prefix.unwrap_or_else(|| DEFAULT_PREFIX.to_owned());
        Ok(ObjectKey { prefix, kind, group: self.group, name: self.name })
    }
}

/// Maximum time that `settle` delays the response.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn apply(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<ApplyQuery>,
    Text(body): Text,
) -> Result<Json<ApplyResponse>, Failure> {
    let source = query.source.as_deref().unwrap_or(DEFAULT_SOURCE);
    let request = smr_control::decode_apply(&body, source, &query)?;
    let applied = api.control.objects().apply_request(request, &caller.actor()).await?;
    Ok(apply_response(&api, &query, applied).await)
}

pub(super) async fn apply_packs(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<ApplyQuery>,
    LargeJson(packs): LargeJson<PackApply>,
) -> Result<Json<ApplyResponse>, Failure> {
    let applied = api.runtime.repositories.apply_packs(packs, &query, &caller.actor()).await?;
    Ok(apply_response(&api, &query, applied).await)
}

/// Returns the response to an apply. With `settle`, first waits until this node has processed the
/// change.
async fn apply_response(
    api: &Api,
    query: &ApplyQuery,
    applied: ApplyResponse,
) -> Json<ApplyResponse> {
    let changed = applied.results.iter().any(|result| result.action != ApplyAction::Unchanged);
    if query.settle && !query.dry_run && changed {
        // On timeout, later progress is visible in the statuses.
        let settled = api.runtime.node.wait_until_settled(applied.revision);
        let _ = tokio::time::timeout(SETTLE_LIMIT, settled).await;
    }
    Json(applied)
}

pub(super) async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<DeleteQuery>,
    Text(body): Text,
) -> Result<Json<DeleteResponse>, Failure> {
    let source = query.source.as_deref().unwrap_or(DEFAULT_SOURCE);
    let left = api.control.projects().check_project_removal(&query, &body, source).await?;
    let mut done = if query.whole_project {
        api.control
            .projects()
            .remove_project(&query.projects, query.volumes, &caller.actor())
            .await?
    } else if query.volumes {
        api.control.projects().remove_with_volumes(&body, source, &caller.actor()).await?
    } else {
        api.control.objects().remove(&body, source, &caller.actor()).await?
    };
    done.warnings.extend(left);
    Ok(Json(api.control.data().settle_image_volumes(done, query.volumes).await?))
}

pub(super) async fn list(
    ReadControl(control): ReadControl,
    Query(query): Query<ObjectQuery>,
) -> Result<Json<ObjectList>, Failure> {
    Ok(Json(control.objects().list(&query).await?))
}

pub(super) async fn find(
    ReadControl(control): ReadControl,
    Path(path): Path<ObjectPath>,
    Query(query): Query<ObjectQuery>,
) -> Result<Json<Object>, Failure> {
    let key = path.key(query.prefix)?;
    Ok(Json(control.objects().get(&key, query.reveal).await?))
}

pub(super) async fn patch(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ObjectPath>,
    Query(query): Query<PatchQuery>,
    Text(body): Text,
) -> Result<Json<ApplyResponse>, Failure> {
    let key = path.key(query.prefix)?;
    let patch = smr_model::parse_request_json(body.as_bytes()).map_err(|error| {
        let message = if error.is_data() {
            format!("the patch is too large: {error}")
        } else {
            format!("the patch is not JSON (line {}, column {})", error.line(), error.column())
        };
        Failure::new(Code::BadRequest, message)
            .hint("send a JSON merge patch such as `{\"spec\": {\"replicas\": 2}}`")
    })?;
    let patched = api.control.objects().patch(&key, &patch, query.dry_run, &caller.actor()).await?;
    Ok(Json(patched))
}

pub(super) async fn delete(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ObjectPath>,
    Query(query): Query<DeleteQuery>,
) -> Result<Json<DeleteResponse>, Failure> {
    let key = path.key(query.prefix)?;
    let done = api.control.objects().delete_all(vec![key.clone()], None, &caller.actor()).await?;
    let done = api.control.data().settle_image_volumes(done, query.volumes).await?;
    if !done.missing.is_empty() {
        return Err(smr_control::Error::NoObject { key }.into());
    }
    Ok(Json(done))
}

pub(super) async fn verdicts(
    State(api): State<Api>,
    Json(request): Json<VerdictRequest>,
) -> Result<Json<VerdictList>, Failure> {
    Ok(Json(api.control.releases().verdicts(&request).await?))
}

pub(super) async fn projects(
    ReadControl(control): ReadControl,
    Query(query): Query<smr_wire::GroupQuery>,
) -> Result<Json<smr_wire::ProjectList>, Failure> {
    let mut list = control.projects().project_list().await?;
    list.items.retain(|it| query.includes(&it.group));
    Ok(Json(list))
}

pub(super) async fn project(
    ReadControl(control): ReadControl,
    Path(name): Path<String>,
) -> Result<Json<ProjectView>, Failure> {
    Ok(Json(control.projects().project_view(&name).await?))
}

pub(super) async fn delete_project(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<Json<DeleteResponse>, Failure> {
    let done = api.control.projects().remove_project(&name, query.volumes, &caller.actor()).await?;
    Ok(Json(api.control.data().settle_image_volumes(done, query.volumes).await?))
}
