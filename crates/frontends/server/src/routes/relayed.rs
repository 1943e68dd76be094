//! Requests that are relayed undecoded to the engine on a replica's node: logs, files and ports.

use axum::{
    body::Body,
    extract::{Request, State},
    response::Response,
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::ready, stream};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use smr_control::{
    Actor, ExecInput, ExecOutput, ExecSession, PORT_TUNNEL_PATH, RelayBody, RelayChunks, TUNNEL,
    whole_frames,
};
use smr_model::ReplicaStatus;
use smr_wire::{
    ApiError, Code, FilesQuery, LogQuery, PortQuery,
    content::{Content as _, Tar},
};
use tokio::sync::mpsc;

use super::{exec, replicas::ReplicaPath};
use crate::{
    api::Api,
    caller::Caller,
    extract::{Path, Query},
    respond::{self, Failure},
};

/// The version of Docker's API that these requests are written for.
const VERSION: &str = "/v1.44";
/// The maximum size of an engine's JSON response.
const MAX_JSON_BYTES: usize = 4 << 20;

/// A replica's container, and the user who makes the request.
struct Target<'a> {
    api: &'a Api,
    actor: Actor,
    status: &'a ReplicaStatus,
}

impl Target<'_> {
    /// Builds a request for an endpoint of the container.
    fn request(&self, method: Method, endpoint: &str) -> http::request::Builder {
        let id = &self.status.container_id;
        Request::builder().method(method).uri(format!("{VERSION}/containers/{id}/{endpoint}"))
    }

    /// Sends a request and returns the body of a successful response.
    async fn send(
        &self,
        request: http::request::Builder,
        body: Body,
    ) -> Result<RelayBody, Failure> {
        let ReplicaStatus { key, node_id, container_id, .. } = self.status;
        if container_id.is_empty() {
            let failure = Failure::new(Code::Conflict, format!("`{key}` has no container"));
            return Err(failure.hint("run `smrctl ps` to see the replica's state"));
        }
        let no_engine = || Failure::new(Code::EngineUnavailable, "this node has no engine");
        let engines = self.api.relays.engines.as_ref().ok_or_else(no_engine)?;
        let request = request.body(body.map_err(Into::into).boxed_unsync());
        let request = request.map_err(|error| Failure::new(Code::BadRequest, error.to_string()))?;
        let (parts, body) = engines.send(*node_id, &self.actor, request).await?.into_parts();
        let code = match parts.status {
            StatusCode::OK => return Ok(body),
            StatusCode::NOT_FOUND => Code::NotFound,
            StatusCode::BAD_REQUEST => Code::BadRequest,
            _ => Code::Conflict,
        };
        let error = read_json(body).await;
        let message = error["message"].as_str().unwrap_or(parts.status.as_str());
        Err(Failure::new(code, message.replace(container_id, &key.generated_name())))
    }
}

async fn read_json(body: RelayBody) -> Value {
    let bytes = axum::body::to_bytes(Body::new(body), MAX_JSON_BYTES).await;
    serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default()
}

/// Relays the engine's log, which is already in the control API's format. Returns `None` if the log
/// needs decoding or if the relay fails, for example because the member runs an older version.
pub(super) async fn logs(
    api: &Api,
    caller: &Caller,
    status: &ReplicaStatus,
    query: &LogQuery,
) -> Option<Response> {
    let is_init = query.container.as_deref() == Some("init");
    if query.previous || query.run.is_some() || query.find.is_some() || is_init || status.node_down
    {
        return None;
    }
    let target = Target { api, actor: caller.actor(), status };
    let details = target.send(target.request(Method::GET, "json"), Body::empty()).await.ok()?;
    // The output of a container with a TTY is not framed.
    if read_json(details).await["Config"]["Tty"] != false {
        return None;
    }
    let LogQuery { follow, timestamps, tail, since, until, .. } = *query;
    let tail = tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
    // For the engine, 0 means no limit.
    let (since, until) = (since.unwrap_or(0).max(0), until.map_or(0, |until| until.max(1)));
    let endpoint = format!(
        "logs?stdout=1&stderr=1&follow={follow}&timestamps={timestamps}&tail={tail}&since={since}&until={until}"
    );
    let body = target.send(target.request(Method::GET, &endpoint), Body::empty()).await.ok()?;
    let frames = whole_frames(body.into_data_stream().boxed()).map_err(lost);
    Some(respond::encoded_frames(frames, api.stream_end(caller.clone())))
}

fn lost(error: smr_control::RelayError) -> ApiError {
    ApiError::new(Code::Unavailable, error.to_string())
}

pub(super) async fn get_files(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<FilesQuery>,
) -> Result<Response, Failure> {
    let archive = archive(&api, &caller, Method::GET, &path, &query, Body::empty()).await?;
    let archive = until_ended(&api, caller, archive.into_data_stream().boxed());
    Ok(respond::typed(StatusCode::OK, Tar::FORMAT.media, archive))
}

pub(super) async fn put_files(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<FilesQuery>,
    body: Body,
) -> Result<StatusCode, Failure> {
    let body = until_ended(&api, caller.clone(), body.into_data_stream().err_into().boxed());
    archive(&api, &caller, Method::PUT, &path, &query, body).await?;
    Ok(StatusCode::OK)
}

async fn archive(
    api: &Api,
    caller: &Caller,
    method: Method,
    path: &ReplicaPath,
    query: &FilesQuery,
    body: Body,
) -> Result<RelayBody, Failure> {
    let status = api.control.replicas().find_replica(&path.group, &path.replica).await?;
    let target = Target { api, actor: caller.actor(), status: &status };
    let path = utf8_percent_encode(&query.path, NON_ALPHANUMERIC);
    let endpoint = format!("archive?noOverwriteDirNonDir=true&path={path}");
    target.send(target.request(method, &endpoint), body).await
}

/// Returns a body that fails when the caller loses access or the server stops, so that a truncated
/// archive is not mistaken for a complete one.
fn until_ended(api: &Api, caller: Caller, chunks: RelayChunks) -> Body {
    let state = (chunks, Box::pin(api.stream_end(caller).reason()));
    Body::from_stream(stream::try_unfold(state, |(mut chunks, mut ended)| async move {
        let chunk = tokio::select! {
            biased;
            reason = &mut ended => Err(reason.into()),
            chunk = chunks.try_next() => chunk,
        };
        chunk.map(|chunk| chunk.map(|chunk| (chunk, (chunks, ended))))
    }))
}

pub(super) async fn port(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(PortQuery { port }): Query<PortQuery>,
    request: Request,
) -> Result<Response, Failure> {
    let status = api.control.replicas().find_replica(&path.group, &path.replica).await?;
    let upgrade = exec::websocket(&api, request).await?;
    let (input, mut messages) = mpsc::channel(4);
    let messages = stream::poll_fn(move |context| messages.poll_recv(context));
    let data = messages.take_while(|it| ready(*it != ExecInput::Eof)).filter_map(|it| {
        ready(if let ExecInput::Data(data) = it { Some(Ok::<_, ApiError>(data)) } else { None })
    });
    let tunnel = Request::post(format!("{PORT_TUNNEL_PATH}{}/{port}", status.container_id))
        .header(TUNNEL, HeaderValue::from_static("tcp"));
    let target = Target { api: &api, actor: caller.actor(), status: &status };
    let output = target.send(tunnel, Body::from_stream(data)).await?.into_data_stream();
    let output =
        output.map(|it| it.map_or_else(|e| ExecOutput::Error(lost(e)), ExecOutput::Stdout));
    let output = output.chain(stream::iter([ExecOutput::Exit(0)])).boxed();
    Ok(exec::serve(upgrade, ExecSession { input, output }, api.stream_end(caller)))
}
