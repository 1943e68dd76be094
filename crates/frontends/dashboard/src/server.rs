//! The web server: sign-in, pages, the stream and requests forwarded to the cluster.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    extract::{
        ConnectInfo, DefaultBodyLimit, FromRequestParts, Path, Request as HttpRequest, State,
        WebSocketUpgrade, connect_info::Connected,
    },
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
    routing::{any, get, post},
    serve::IncomingStream,
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header, request::Parts};
use serde::Deserialize;
use serde_json::{Value, json};
use smr_wire::{ApiError, Code, ErrorBody};
use tokio::net::TcpListener;

use crate::{
    access::{AccessMode, Principal, ServingNode},
    allowlist, assets,
    attempts::Attempts,
    auth::LoopbackAuth,
    cluster::{ClusterSession, Contexts, Request, RunOutput},
    guard, idempotency, peer_uid,
    relay::Relay,
    socket,
};

/// Maximum request body size, matching what a node accepts.
const MAX_BODY_BYTES: usize = 16 << 20;
/// Maximum body size of an unauthenticated sign-in request.
const MAX_SIGN_IN_BYTES: usize = 4 << 10;
/// Output limit and timeout for a command.
const MAX_OUTPUT_BYTES: usize = 256 << 10;
const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);

/// Dashboard options.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Whether to reject all changes.
    pub read_only: bool,
    /// Version of the binary.
    pub version: String,
}

/// A dashboard for all clusters of a user, or for the cluster of a node.
pub struct Dashboard {
    access: AccessMode,
    gate: Arc<LoopbackAuth>,
    version: String,
    epoch: String,
    /// Number of relays started. Each has its own version sequence.
    relays_started: AtomicU64,
    sessions: Mutex<HashMap<String, (ClusterSession, Arc<Relay>)>>,
    responses: idempotency::ResponseCache,
}

/// Information about a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionInfo {
    /// The local uid, if the kernel reports it.
    pub(crate) uid: Option<u32>,
    /// Address of the browser.
    pub(crate) remote_ip: IpAddr,
    /// Address that the browser connected to.
    pub(crate) local_ip: IpAddr,
}

impl Connected<IncomingStream<'_, TcpListener>> for ConnectionInfo {
    fn connect_info(stream: IncomingStream<'_, TcpListener>) -> Self {
        let (server, from) = (stream.io().local_addr().ok(), *stream.remote_addr());
        Self {
            uid: server.and_then(|server| peer_uid::client_uid(from, server)),
            remote_ip: from.ip(),
            local_ip: server.map_or(Ipv4Addr::LOCALHOST.into(), |server| server.ip()),
        }
    }
}

impl Dashboard {
    /// Creates a loopback dashboard with its own token.
    pub fn new(contexts: impl Contexts, options: Options) -> Arc<Self> {
        let (gate, contexts) = (Arc::new(LoopbackAuth::new()), Box::new(contexts));
        let read_only = options.read_only;
        let door = AccessMode::Loopback { gate: Arc::clone(&gate), contexts, read_only };
        Self::with_access(door, gate, options.version)
    }

    /// Creates the dashboard of a node, whose links are issued by the cluster.
    pub(crate) fn at_node(node: impl ServingNode, version: String) -> Arc<Self> {
        let door = AccessMode::Node { node: Box::new(node), attempts: Attempts::default() };
        Self::with_access(door, Arc::new(LoopbackAuth::new()), version)
    }

    fn with_access(door: AccessMode, gate: Arc<LoopbackAuth>, version: String) -> Arc<Self> {
        let epoch = gate.issue_code(Instant::now())[..16].to_owned();
        Arc::new(Self {
            access: door,
            gate,
            version,
            epoch,
            relays_started: AtomicU64::new(0),
            sessions: Mutex::default(),
            responses: idempotency::ResponseCache::default(),
        })
    }

    /// Announces that a browser is about to open this context, so that data is fetched while it
    /// starts.
    pub fn expect_page(&self, context: &str) {
        // The page itself reports any error.
        if let Ok(relay) = self.relay(&Principal::Owner, context) {
            relay.expect_page();
        }
    }

    /// Creates a single-use link to a page, valid for 5 minutes. `page` begins with a context name.
    pub fn link(&self, address: SocketAddr, page: &str) -> String {
        format!("http://{address}/{page}#in={}", self.gate.issue_code(Instant::now()))
    }

    /// Serves pages until the future is dropped.
    ///
    /// # Errors
    /// When the socket fails.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        let router = self.router();
        axum::serve(listener, router.into_make_service_with_connect_info::<ConnectionInfo>()).await
    }

    /// Builds the router. Requests must carry a [`ConnectionInfo`].
    pub(crate) fn router(self: Arc<Self>) -> Router {
        let idempotency_layer = middleware::from_fn_with_state(Arc::clone(&self), idempotent);
        Router::new()
            .route("/-/sign-in", post(sign_in).layer(DefaultBodyLimit::max(MAX_SIGN_IN_BYTES)))
            .route("/-/session/{context}", get(session))
            .route(guard::STREAM_PATH, get(stream))
            .route("/-/api/{context}/{*path}", any(api).layer(idempotency_layer.clone()))
            .route("/-/exec/{context}/{group}/{replica}", post(exec).layer(idempotency_layer))
            .route("/-/last-lines/{context}/{group}/{name}/{index}", get(last_lines))
            .route("/-/assets/{*path}", get(asset))
            .fallback(get(page))
            .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
            .layer(middleware::from_fn_with_state(Arc::clone(&self), guarded))
            .with_state(self)
    }

    pub(crate) fn access(&self) -> &AccessMode {
        &self.access
    }

    /// Returns the relay for a context.
    pub(crate) fn relay(
        &self,
        principal: &Principal,
        context: &str,
    ) -> Result<Arc<Relay>, ApiError> {
        self.open_session(principal, context).map(|(_, relay)| relay)
    }

    fn open_session(
        &self,
        principal: &Principal,
        context: &str,
    ) -> Result<(ClusterSession, Arc<Relay>), ApiError> {
        let key = principal.relay_key(context);
        let mut open = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        // A refused relay has ended, and the context may have a new certificate by now.
        if let Some(known) = open.get(&key).filter(|(_, relay)| !relay.is_refused()) {
            return Ok(known.clone());
        }
        let opened = self.access.open(principal, context)?;
        // Drop relays without open pages. At a node there is one per certificate and role.
        open.retain(|_, (_, relay)| Arc::strong_count(relay) > 1);
        let started = self.relays_started.fetch_add(1, Ordering::Relaxed);
        let epoch = format!("{}-{started}", self.epoch);
        let relay = crate::upstream::start(Arc::clone(&opened.cluster), epoch);
        open.insert(key, (opened.clone(), Arc::clone(&relay)));
        Ok((opened, relay))
    }
}

/// An error response in the format of the control API.
struct ErrorResponse(ApiError);

impl From<ApiError> for ErrorResponse {
    fn from(error: ApiError) -> Self {
        Self(error)
    }
}

impl axum::response::IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.code.status()).unwrap_or_default();
        let mut response = json_response(&json!(ErrorBody { error: self.0 }));
        *response.status_mut() = status;
        response
    }
}

fn json_response(value: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (headers, value.to_string()).into_response()
}

/// Checks every request and adds the security headers; see [`guard`].
async fn guarded(
    State(dashboard): State<Arc<Dashboard>>,
    ConnectInfo(connection): ConnectInfo<ConnectionInfo>,
    request: HttpRequest,
    next: Next,
) -> Response {
    let site = dashboard.access.site(connection.local_ip);
    let checked = guard::check(&site, request.uri(), request.headers());
    let checked = checked.and_then(|()| match dashboard.access {
        AccessMode::Loopback { .. } => check_local_user(connection.uid),
        AccessMode::Node { .. } => Ok(()),
    });
    let host = guard::host(request.uri(), request.headers());
    let host = if checked.is_ok() { host } else { "127.0.0.1" }.to_owned();
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(error) => ErrorResponse(error).into_response(),
    };
    response.headers_mut().extend(guard::security_headers(&site, &host));
    response
}

/// Admits only the owner of this process and root, if the uid is known.
fn check_local_user(user: Option<u32>) -> Result<(), ApiError> {
    match (user, peer_uid::process_uid()) {
        (Some(user), Some(own)) if user != own && user != 0 => {
            let message = format!("this dashboard belongs to user {own}, but you are user {user}");
            Err(ApiError::new(Code::Forbidden, message).hint("run `smrctl dashboard` yourself"))
        }
        _ => Ok(()),
    }
}

#[derive(Deserialize)]
struct SignIn {
    code: String,
    #[serde(default)]
    page: String,
}

async fn sign_in(
    State(dashboard): State<Arc<Dashboard>>,
    ConnectInfo(connection): ConnectInfo<ConnectionInfo>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let SignIn { code, page } = read_json(&body)?;
    let token = dashboard.access.exchange(&code, &page, connection.remote_ip).await?;
    Ok(json_response(&json!({"token": token})))
}

fn read_json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    smr_model::parse_request_json(body).map_err(invalid_json)
}

#[expect(clippy::needless_pass_by_value, reason = "called by `map_err`")]
fn invalid_json(error: serde_json::Error) -> ApiError {
    ApiError::new(Code::BadRequest, error.to_string())
}

/// An extractor for the authenticated guest. It runs before the body is read, so unauthenticated
/// clients cannot upload one.
struct SignedIn(Principal);

impl FromRequestParts<Arc<Dashboard>> for SignedIn {
    type Rejection = ErrorResponse;

    async fn from_request_parts(
        parts: &mut Parts,
        dashboard: &Arc<Dashboard>,
    ) -> Result<Self, ErrorResponse> {
        let value = parts.headers.get(header::AUTHORIZATION);
        let guest = dashboard.access.authenticate(value.and_then(|value| value.to_str().ok()))?;
        Ok(Self(guest))
    }
}

/// Runs a change only once, however often it is retried, and limits its size by the user's role.
async fn idempotent(
    State(dashboard): State<Arc<Dashboard>>,
    mut request: HttpRequest,
    next: Next,
) -> Response {
    let value = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    // Do not read the body of an unauthenticated request; the handler rejects it.
    let Ok(principal) = dashboard.access.authenticate(value) else {
        return next.run(request).await;
    };
    let limit = match &principal {
        Principal::User(pass) if !pass.role.may_change() => smr_wire::content::SMALL_BODY_BYTES,
        _ => MAX_BODY_BYTES,
    };
    DefaultBodyLimit::max(limit).apply(&mut request);

    let result =
        idempotency::run_once(&dashboard.responses, &dashboard.epoch, limit, request, next).await;
    result.unwrap_or_else(|error| ErrorResponse(error).into_response())
}

/// Returns the user's identity in a cluster, and the available contexts. `-` means the first
/// context.
async fn session(
    State(dashboard): State<Arc<Dashboard>>,
    SignedIn(principal): SignedIn,
    Path(context): Path<String>,
) -> Result<Response, ErrorResponse> {
    let (context, contexts) = dashboard.access.contexts(context)?;
    let (opened, relay) = dashboard.open_session(&principal, &context)?;
    relay.expect_page();
    // Pages with the same permissions share a cluster, but each session has its own expiry.
    let expires = match &principal {
        Principal::Owner => opened.expires,
        Principal::User(pass) => pass.until,
    };
    Ok(json_response(&json!({
        "context": context,
        "contexts": contexts,
        "api": opened.api,
        "user": opened.user,
        "role": opened.role,
        "expires": expires,
        "states": smr_model::vocabulary::STATES,
        "readOnly": dashboard.access.read_only(&principal).is_some(),
        "version": dashboard.version,
        "epoch": dashboard.epoch,
    })))
}

async fn stream(State(dashboard): State<Arc<Dashboard>>, upgrade: WebSocketUpgrade) -> Response {
    // The first message carries the token, because browsers cannot set WebSocket headers.
    upgrade.max_message_size(1 << 20).on_upgrade(|socket| socket::serve(socket, dashboard))
}

/// Forwards a request to the cluster.
async fn api(
    State(dashboard): State<Arc<Dashboard>>,
    SignedIn(principal): SignedIn,
    Path((context, _)): Path<(String, String)>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    // Use the raw path, so that names stay percent-encoded.
    let path = uri.path().splitn(5, '/').nth(4).unwrap_or_default();
    allowlist::check(&method, path, uri.query(), dashboard.access.read_only(&principal))?;
    let (opened, _) = dashboard.open_session(&principal, &context)?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let as_yaml = text(header::ACCEPT).as_deref() == Some("application/yaml");
    let request = Request {
        method,
        path: format!("/api/v1/{path}{query}"),
        content_type: text(header::CONTENT_TYPE),
        body,
    };
    let mut response = opened.cluster.request(request).await?;
    if as_yaml && response.status == 200 {
        let object: Value = serde_json::from_slice(&response.body).map_err(invalid_json)?;
        response.body = smr_model::value_to_yaml(&object["definition"]).into();
        response.content_type = "application/yaml".to_owned();
    }
    let kind = HeaderValue::from_str(&response.content_type)
        .unwrap_or_else(|_| HeaderValue::from_static("application/octet-stream"));
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    Ok((status, headers, Body::from(response.body)).into_response())
}

#[derive(Deserialize)]
struct Run {
    command: Vec<String>,
}

/// Runs a command in a container and responds with its output.
async fn exec(
    State(dashboard): State<Arc<Dashboard>>,
    SignedIn(principal): SignedIn,
    Path((context, group, replica)): Path<(String, String, String)>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    if let Some(why) = dashboard.access.read_only(&principal) {
        return Err(ApiError::new(Code::Forbidden, why).into());
    }
    let Run { command } = read_json(&body)?;
    let (opened, _) = dashboard.open_session(&principal, &context)?;
    let mut output = opened.cluster.exec(&group, &replica, command).await?;
    let (mut captured, mut exit, mut truncated) = (Vec::new(), None, None);
    let reading = async {
        while let Some(item) = output.next().await {
            match item? {
                RunOutput::Chunk(chunk) => captured.extend_from_slice(&chunk.data),
                RunOutput::Exit(code) => exit = Some(code),
            }
            if captured.len() > MAX_OUTPUT_BYTES {
                captured.truncate(MAX_OUTPUT_BYTES);
                truncated = Some("the output exceeds 256 KiB; use `smrctl exec`");
                break;
            }
        }
        Ok::<_, ApiError>(())
    };
    match tokio::time::timeout(COMMAND_TIMEOUT, reading).await {
        Ok(result) => result?,
        Err(_) => truncated = Some("the command did not exit within a minute; use `smrctl exec`"),
    }
    let captured = String::from_utf8_lossy(&captured);
    Ok(json_response(&json!({"output": captured, "exit": exit, "cut": truncated})))
}

async fn last_lines(
    State(dashboard): State<Arc<Dashboard>>,
    SignedIn(principal): SignedIn,
    Path((context, group, name, index)): Path<(String, String, String, u32)>,
) -> Result<Response, ErrorResponse> {
    let relay = dashboard.relay(&principal, &context)?;
    let replica = smr_model::ReplicaKey::new(group, name, index);
    Ok(json_response(&json!(crate::last_lines::read(relay.cluster(), &replica).await?)))
}

async fn asset(Path(path): Path<String>, headers: HeaderMap) -> Response {
    assets::respond(&path, &headers)
}

/// Serves the page for all other paths, which it routes on the client side.
async fn page(uri: Uri, headers: HeaderMap) -> Response {
    if uri.path().starts_with(guard::INTERNAL_PREFIX) {
        return StatusCode::NOT_FOUND.into_response();
    }
    assets::respond("index.html", &headers)
}
