//! The webhook port for push notifications from GitHub, GitLab, Gitea, Forgejo and Bitbucket.
//!
//! A valid webhook can only trigger a refresh. Its payload is used only to select the repository.
//!
//! The port may be publicly reachable, so it limits the time per request, the buffered bytes, and
//! the concurrent requests in total and per address.

mod auth;
mod payload;

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use auth::{MAX_SKEW_SECONDS, Rejection, Verifier};
use axum::{Router, body::Body, extract::State, middleware, response::Response, routing::post};
use futures_util::StreamExt as _;
use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use payload::{PayloadBuffer, normalize_url, repository_urls};
use serde_json::Value;
use smr_control::{Actor, Control};
use smr_listener::{ClientId, Connection, Error, Http, Limits, Listener, Priority, Quota, Quotas};
use smr_wire::{Code, GitopsAction};
use tokio::sync::Semaphore;

use crate::{
    Telemetry, connection,
    respond::{Failure, json},
    unread_body,
};

/// Maximum payload size in bytes, the same as GitHub's limit.
const MAX_PAYLOAD_BYTES: usize = 25 << 20;
/// Maximum concurrent requests.
const MAX_CONNECTIONS: usize = 32;
/// Maximum open connections. Those without a turn wait, because Git servers do not retry.
const MAX_OPEN: usize = 1024;
/// Maximum concurrent requests per address, or per IPv6 /64.
const MAX_PER_ADDRESS: usize = 16;
/// Timeout of a request, from connecting to the end of the response. Git servers wait ten seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of repositories without a `gitops` object to log.
const MAX_UNMATCHED_LOGGED: usize = 100;
/// Maximum characters shown of such a repository's URL.
const MAX_URL_CHARS: usize = 200;

#[derive(Clone)]
struct WebhookState {
    control: Control,
    secret: Arc<str>,
    /// Repositories without a `gitops` object that were logged already.
    unmatched: Arc<Mutex<HashSet<String>>>,
}

/// Serves `POST /` to Git servers that know `secret`.
///
/// # Errors
/// Fails if the address cannot be bound.
pub async fn start_webhook(
    address: SocketAddr,
    secret: &str,
    control: Control,
) -> Result<Telemetry, Error> {
    start_webhook_with_timeout(address, secret, control, REQUEST_TIMEOUT).await
}

/// Like [`start_webhook`], with a custom request timeout.
///
/// # Errors
/// See [`start_webhook`].
pub async fn start_webhook_with_timeout(
    address: SocketAddr,
    secret: &str,
    control: Control,
    timeout: Duration,
) -> Result<Telemetry, Error> {
    let sockets = smr_listener::bind(&[address])?;
    let router = Router::new()
        .route("/", post(receive))
        .layer(middleware::from_fn(unread_body::discard))
        .with_state(WebhookState { control, secret: secret.into(), unmatched: Arc::default() });
    let limits = Limits {
        pending: MAX_CONNECTIONS,
        handshakes: MAX_CONNECTIONS,
        handshakes_per_address: MAX_PER_ADDRESS,
        waiting_per_address: 0,
        handshake_timeout: timeout,
        quotas: Quotas::for_connections(Quota::new(MAX_PER_ADDRESS, MAX_OPEN)),
    };
    let http = Arc::new(Http::new(timeout).for_one_request());
    let turns = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let metric = "smr_webhook_handshakes_refused_total";
    let listener = Listener::start(sockets, None, limits, metric, move |connection| {
        serve_connection(connection, timeout, Arc::clone(&turns), Arc::clone(&http), router.clone())
    });
    tracing::info!(%address, "listening for Git webhooks");
    Ok(Telemetry::new(listener, address))
}

/// Waits up to `time` for a connection slot, then allows `time` again for the request.
async fn serve_connection(
    mut connection: Connection,
    time: Duration,
    turns: Arc<Semaphore>,
    http: Arc<Http>,
    router: Router,
) {
    let address = connection.address;
    let is_proxy = address.ip().to_canonical().is_loopback();
    let client = if is_proxy { ClientId::Proxy } else { ClientId::Address(address.ip()) };
    let pass = connection.admit(client, Priority::Normal);
    let Some(_pass) = pass.filter(|pass| pass.refusal().is_none()) else {
        tracing::debug!(peer.address = %address, "too many concurrent webhook requests");
        return;
    };
    let Ok(Ok(_turn)) = tokio::time::timeout(time, turns.acquire()).await else { return };
    let Connection { stream, signals, .. } = connection;
    let served = http.serve_stream(stream, signals, connection::service(None, router));
    if tokio::time::timeout(time, served).await.is_err() {
        tracing::debug!(peer.address = %address, "webhook request timed out");
    }
}

async fn receive(
    State(state): State<WebhookState>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let mut verifier = Verifier::new(&headers, &state.secret, Timestamp::now()).map_err(refusal)?;
    let (mut payload, mut size) = (PayloadBuffer::default(), 0_usize);
    let mut body = body.into_data_stream();
    while let Some(chunk) = body.next().await {
        let chunk =
            chunk.map_err(|_| Failure::new(Code::BadRequest, "the request body is incomplete"))?;
        size += chunk.len();
        if size > MAX_PAYLOAD_BYTES {
            let message = format!("the payload is larger than {} MiB", MAX_PAYLOAD_BYTES >> 20);
            return Err(Failure::new(Code::TooLarge, message));
        }
        verifier.update(&chunk);
        payload.add(&chunk);
    }
    if !verifier.verify() {
        return Err(refusal(Rejection::Unsigned));
    }
    // If the payload was too large to read, its repository is unknown, so refresh all of them.
    let message = payload.into_bytes().map(|it| smr_model::parse_request_json::<Value>(&it));
    let urls = match message {
        Some(Ok(message)) => Some(repository_urls(&message)),
        Some(Err(error)) if !error.is_data() => {
            let hint = "set the content type of the webhook to `application/json`";
            return Err(Failure::new(Code::BadRequest, "the payload is not JSON").hint(hint));
        }
        Some(Err(_)) | None => None,
    };
    let mut refreshed = Vec::new();
    for view in state.control.projects().gitops(None).await?.items {
        if urls.as_ref().is_none_or(|urls| urls.contains(&normalize_url(&view.repository))) {
            let (group, name) = (&view.key.group, &view.key.name);
            let actor = Actor::node("webhook");
            state
                .control
                .projects()
                .request_gitops(group, name, GitopsAction::Refresh, &actor)
                .await?;
            refreshed.push(view.key.to_string());
        }
    }
    let mut response = serde_json::json!({ "refreshed": refreshed });
    if let Some(address) = urls.iter().flatten().next().filter(|_| refreshed.is_empty()) {
        response["note"] = note_unmatched(&state, address).into();
    }
    Ok(json(StatusCode::OK, &response))
}

/// Returns a note that no object matches the repository, and logs it once. This is not an error: an
/// organization's webhook reports all its repositories, and Git hosts disable webhooks that fail.
fn note_unmatched(state: &WebhookState, address: &str) -> String {
    let address: String =
        address.chars().filter(|it| !it.is_control()).take(MAX_URL_CHARS).collect();
    let note = format!(
        "no `gitops` object has the repository `{address}`; if it was renamed, update `repoURL`"
    );
    let mut logged = state.unmatched.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < MAX_UNMATCHED_LOGGED && logged.insert(address) {
        tracing::warn!("a webhook refreshed nothing: {note}");
    }
    note
}

fn refusal(rejection: Rejection) -> Failure {
    let (message, hint) = match rejection {
        Rejection::Unsigned => (
            "the request is not signed with the webhook secret".to_owned(),
            "configure the Git server with the secret from `gitops.webhook_secret_file`",
        ),
        Rejection::Stale => (
            format!("the request's timestamp is off by more than {MAX_SKEW_SECONDS} s"),
            "check the clocks of this node and of the Git server",
        ),
    };
    Failure::new(Code::Unauthenticated, message).hint(hint)
}
