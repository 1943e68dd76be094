//! The router and the middleware that every request passes through.
//!
//! Requests for Docker's paths are split off first ([`docker::serve`]). For all others, [`trace`]
//! adds the request ID, span and metrics and turns a panic into an error response. Next,
//! [`authenticate`] turns the connection's certificate into a [`Caller`]. Finally, on each route,
//! [`guard`] is the single place that authorizes the caller and applies the timeout.

use std::{
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::{MatchedPath, Request, State},
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
};
use futures_util::FutureExt as _;
use http::{HeaderName, HeaderValue, header};
use smr_control::{Control, History, Runtime, audit::Audited};
use smr_pki::RevocationList;
use smr_wire::{Access, Code, Route, endpoints};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::{
    Relays, ServerConfig,
    api::{Api, Inner},
    caller::{Caller, Peer, unauthenticated},
    docker,
    respond::Failure,
    routes, unread_body,
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The rules of one route.
struct Rules {
    route: &'static Route,
    history: Arc<dyn History>,
    parameters: Vec<String>,
    timeout: Option<Duration>,
    /// This node, if it is a restricted worker and does not serve the route.
    refused_by: Option<Control>,
}

/// The routes that a restricted worker serves: those about itself and its own containers.
const WORKER_ROUTES: [&Route; 24] = [
    &endpoints::CHECK_ROUTE_PORTS.route,
    &endpoints::CONNECT.route,
    &endpoints::END_TRIAL.route,
    &endpoints::EXEC.route,
    &endpoints::FIT_NETWORK.route,
    &endpoints::GET_CLUSTER.route,
    &endpoints::GET_HEALTH.route,
    &endpoints::GET_NETWORK.route,
    &endpoints::GET_NODE.route,
    &endpoints::GET_OPENAPI.route,
    &endpoints::GET_PAST_USAGE.route,
    &endpoints::GET_PROGRAM.route,
    &endpoints::GET_USAGE.route,
    &endpoints::GET_VERSION.route,
    &endpoints::PATCH_NODE.route,
    &endpoints::PUT_PROGRAM.route,
    &endpoints::REACH_HOST.route,
    &endpoints::READ_AUDIT.route,
    &endpoints::READ_DEBUG_LOG.route,
    &endpoints::READ_LINES.route,
    &endpoints::READ_LOGS.route,
    &endpoints::RENEW_TAKE_OVER_LEASE.route,
    &endpoints::RUN.route,
    &endpoints::TRACE_NETWORK.route,
];

/// Builds the router for all routes.
pub(crate) fn router(
    control: Control,
    runtime: Runtime,
    relays: Relays,
    config: ServerConfig,
    stop: CancellationToken,
) -> Router {
    let limit = config.request_timeout;
    let revoked = config.revoked.clone();
    let api = Api(Arc::new(Inner {
        control,
        runtime,
        relays,
        config,
        join_queue: Default::default(),
        stop,
    }));
    let mut router = Router::new();
    for binding in routes::bindings() {
        let route = binding.route;
        let is_for_workers =
            WORKER_ROUTES.iter().any(|it| (it.method, it.path) == (route.method, route.path));
        let rules = Arc::new(Rules {
            refused_by: Some(api.control.clone())
                .filter(|it| it.is_restricted_worker() && !is_for_workers),
            route,
            history: Arc::clone(&api.runtime.history),
            parameters: route.query_parameters().into_iter().map(|(name, _)| name).collect(),
            timeout: route.timeout.then_some(limit),
        });
        let guard = middleware::from_fn_with_state(rules, guard);
        router = router.route(route.path, binding.into_method_router().layer(guard));
    }
    router
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(middleware::from_fn_with_state(revoked, authenticate))
        .layer(middleware::from_fn(unread_body::discard))
        .layer(middleware::from_fn(trace))
        .layer(middleware::from_fn_with_state(api.clone(), docker::serve))
        .with_state(api)
}

/// Returns the method under which the API lists a request. A websocket is a `GET` in every version of HTTP.
fn declared_method(request: &Request) -> &http::Method {
    if request.method() == http::Method::CONNECT { &http::Method::GET } else { request.method() }
}

/// Gives the request an ID and a span, and records its metrics.
async fn trace(request: Request, next: Next) -> Response {
    static REQUESTS: AtomicU64 = AtomicU64::new(1);
    let id = format!("{:08x}", REQUESTS.fetch_add(1, Ordering::Relaxed));
    let method = declared_method(&request).clone();
    let route = request.extensions().get::<MatchedPath>();
    let route = route.map_or("none", MatchedPath::as_str).to_owned();
    let peer = request.extensions().get::<Peer>();
    let peer = peer.and_then(|peer| peer.as_ref().ok());
    let span = tracing::info_span!(
        "request",
        request.id = %id,
        %method,
        path = %request.uri().path(),
        peer.name = peer.map(|peer| peer.name.as_str()),
    );
    async move {
        let start = Instant::now();
        let result = AssertUnwindSafe(next.run(request)).catch_unwind().await;
        let mut response = result.unwrap_or_else(|_| {
            tracing::error!("request handler panicked");
            Failure::new(Code::Internal, "the node failed to handle the request; this is a bug")
                .hint("see the node's log for details")
                .into_response()
        });
        let duration = start.elapsed();
        let status = response.status();
        tracing::debug!(status = status.as_u16(), duration_ms = duration.as_millis(), "answered");
        let labels = [
            ("method", method.to_string()),
            ("route", route.clone()),
            ("status", status.as_str().to_owned()),
        ];
        metrics::counter!("smr_api_requests_total", &labels).increment(1);
        metrics::histogram!("smr_api_request_seconds", "route" => route)
            .record(duration.as_secs_f64());
        if let Ok(id) = HeaderValue::from_str(&id) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        response
    }
    .instrument(span)
    .await
}

/// Rejects requests whose certificate has no known role, has expired or is revoked.
async fn authenticate(
    State(revoked): State<RevocationList>,
    mut request: Request,
    next: Next,
) -> Response {
    match admit(&request, revoked) {
        Ok(caller) => request.extensions_mut().insert(caller),
        Err(failure) => return failure.into_response(),
    };
    next.run(request).await
}

/// Returns the caller if its certificate is valid and the request is not cross-origin.
pub(crate) fn admit(request: &Request, revoked: RevocationList) -> Result<Caller, Failure> {
    let identity = match request.extensions().get::<Peer>() {
        Some(Ok(identity)) => Arc::clone(identity),
        Some(Err(reason)) => {
            return Err(Failure::new(Code::Unauthenticated, &**reason)
                .hint("use a certificate issued by this cluster"));
        }
        None => return Err(unauthenticated()),
    };
    // The certificate was valid at the handshake, but may have expired or been revoked since.
    let caller = Caller::admit(identity, revoked)?;
    foreign_origin(request).map_or(Ok(caller), Err)
}

/// Rejects cross-origin requests, so that other sites cannot use a certificate installed in a
/// browser.
fn foreign_origin(request: &Request) -> Option<Failure> {
    let origin = request.headers().get(header::ORIGIN)?.to_str().unwrap_or_default();
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(|authority| authority.as_str()));
    if origin.strip_prefix("https://") == host {
        return None;
    }
    Some(Failure::new(
        Code::Forbidden,
        format!("cross-origin requests from `{origin}` are not allowed"),
    ))
}

/// Authorizes the caller for the route and its parameters, and applies the request timeout.
async fn guard(State(rules): State<Arc<Rules>>, request: Request, next: Next) -> Response {
    match audit(&rules, &request) {
        Some(audited) => audited.run(authorize(&rules, request, next)).await,
        None => authorize(&rules, request, next).await,
    }
}

/// Begins an entry of the audit log, unless the request only reads. Nodes pass on what is already recorded.
fn audit(Rules { route, history, .. }: &Rules, request: &Request) -> Option<Audited> {
    const PREVIEWS: [&Route; 2] =
        [&endpoints::PLAN_PLACEMENT.route, &endpoints::PLAN_IMAGE_PUSH.route];
    const REVEALS: [&Route; 2] =
        [&endpoints::CREATE_BACKUP.route, &endpoints::GET_VARIABLE_VALUES.route];
    let caller = request.extensions().get::<Caller>().filter(|it| !it.role().is_node())?;
    let parameters = parameters(request.uri().query().unwrap_or_default());
    let is_set = |wanted| parameters.iter().any(|(name, value)| name == wanted && value != "false");
    let enters = matches!(route.access, Access::Operator | Access::OperatorOrNode);
    let method = match declared_method(request).as_str() {
        _ if is_set("reveal") || REVEALS.contains(route) => "REVEAL",
        _ if is_set("dry_run") || PREVIEWS.contains(route) || route.access == Access::Viewer => {
            return None;
        }
        "GET" if !enters => return None,
        method => method,
    };
    Some(Audited::new(
        history,
        &caller.actor(),
        "smr",
        method,
        request.uri().path().trim_start_matches("/api/v1"),
    ))
}

async fn authorize(rules: &Rules, request: Request, next: Next) -> Response {
    if let Err(failure) = check(rules, &request) {
        return failure.into_response();
    }
    let Some(limit) = rules.timeout else { return next.run(request).await };
    match tokio::time::timeout(limit, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Failure::new(
            Code::Timeout,
            format!("the request timed out after {} seconds", limit.as_secs_f32()),
        )
        .hint("the operation may still complete; check its result before retrying")
        .into_response(),
    }
}

fn check(rules: &Rules, request: &Request) -> Result<(), Failure> {
    let caller = request.extensions().get::<Caller>().ok_or_else(unauthenticated)?;
    check_client_version(request)?;
    let forbidden = |what: &str, access: Access| {
        let message =
            format!("role `{}` of `{}` is not allowed to {what}", caller.role(), caller.name());
        Failure::new(Code::Forbidden, message)
            .hint(format!("allowed for {}", access.roles().join(", ")))
    };
    if !rules.route.access.allows(caller.role().as_str()) {
        return Err(forbidden(&rules.route.action(request.uri().path()), rules.route.access));
    }
    if let Some(control) = &rules.refused_by {
        let managers = control.nodes().members()?.into_iter().filter(|it| !it.restricted).take(5);
        let managers: Vec<String> =
            managers.map(|it| format!("`{}` at {}", it.name, it.api)).collect();
        let message =
            format!("node `{}` is a restricted worker, not a manager", control.node_name());
        let hint =
            format!("run this command on a manager, or with its context: {}", managers.join(", "));
        return Err(Failure::new(Code::NotAManager, message).hint(hint));
    }
    for (name, value) in parameters(request.uri().query().unwrap_or_default()) {
        if !rules.parameters.contains(&name) {
            let message = format!("unknown parameter `{name}`");
            let failure = Failure::new(Code::BadRequest, message);
            let known = rules.parameters.join(", ");
            return Err(if known.is_empty() {
                failure
            } else {
                failure.hint(format!("use {known}"))
            });
        }
        if name == "reveal" && value != "false" && !caller.role().may_admin() {
            return Err(forbidden("see confidential values", Access::Admin));
        }
    }
    Ok(())
}

/// Refuses a client, or a joining node, that is older than the previous release.
fn check_client_version(request: &Request) -> Result<(), Failure> {
    let agent = request.headers().get(header::USER_AGENT).and_then(|it| it.to_str().ok());
    let Some(version) = agent.and_then(|it| it.strip_prefix("smrctl/")) else { return Ok(()) };

    let who = || "the program that sent this request".to_owned();
    smr_model::require_supported(smr_model::ProgramAge::Version(version), who)
        .map_err(|error| Failure::new(Code::Conflict, error.to_string()))
}

fn parameters(query: &str) -> Vec<(String, String)> {
    let uri = format!("/?{query}").parse::<http::Uri>();
    let read = uri
        .ok()
        .and_then(|uri| axum::extract::Query::<Vec<(String, String)>>::try_from_uri(&uri).ok());
    read.map(|query| query.0).unwrap_or_default()
}

async fn no_route(request: Request) -> Failure {
    let path = request.uri().path();
    Failure::new(Code::NotFound, format!("path `{path}` not found"))
        .hint("the API description is at `/api/v1/openapi.json`")
}

async fn no_method(request: Request) -> Failure {
    let message = format!("`{}` does not support {}", request.uri().path(), request.method());
    Failure::new(Code::MethodNotAllowed, message)
        .hint("the API description is at `/api/v1/openapi.json`")
}
