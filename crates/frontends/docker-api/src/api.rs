//! The entry point for requests from any listener.

use std::{
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use percent_encoding::percent_decode_str;
use smr_control::{
    Actor, Control, EngineRelay, RelayBody, Runtime, TUNNEL, TUNNEL_BODY_LENGTH, audit::Audited,
};
use smr_docker_spec::{ApiVersion, Query};

use crate::{
    SwarmHost,
    call::Call,
    events::ObjectEvents,
    reply::{Failure, Reply},
    request_body::RequestBody,
    router,
    stream_end::{Ended, HandlesEnd, is_long, until_ended},
    unsupported, worker,
};

/// Docker's API for the cluster. Clones share the same state.
#[derive(Clone)]
pub struct DockerApi {
    pub(crate) control: Control,
    pub(crate) runtime: Runtime,
    pub(crate) engines: Arc<dyn EngineRelay>,
    pub(crate) object_events: Arc<ObjectEvents>,
    pub(crate) image_configs: Arc<crate::inspect::ImageConfigs>,
    pub(crate) pulls: Arc<crate::images::RecentPulls>,
    pub(crate) host: Arc<SwarmHost>,
    /// Whether this clone serves the sockets that containers mount.
    pub(crate) is_mounted: bool,
}

impl DockerApi {
    /// Creates the API, which records events until its last clone is dropped.
    pub fn new(
        control: Control,
        runtime: Runtime,
        engines: Arc<dyn EngineRelay>,
        host: SwarmHost,
    ) -> Self {
        let object_events = Arc::new(ObjectEvents::start(control.clone()));
        Self {
            object_events,
            control,
            runtime,
            engines,
            host: Arc::new(host),
            is_mounted: false,
            image_configs: Arc::default(),
            pulls: Arc::default(),
        }
    }

    /// Returns whether a path belongs to Docker's API, whether or not the cluster supports it.
    pub fn serves(path: &str) -> bool {
        let is_versioned = ApiVersion::split_path(path).1 != path;
        let first = path.split('/').nth(1).unwrap_or_default();
        is_versioned || router::has_first_segment(first) || unsupported::has_first_segment(first)
    }

    /// Returns the method and path of every route, and whether `role` may call it. In a path, `{}`
    /// stands for a name.
    pub fn routes(role: smr_pki::Role) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        router::all().map(move |it| (it.method, it.path, it.access.allows(role.as_str())))
    }

    /// Handles a request from an authenticated caller. When `ended` resolves, the request's streams
    /// are terminated with the reason that it yields.
    pub async fn handle(
        &self,
        actor: Actor,
        request: Request<RelayBody>,
        ended: BoxFuture<'static, String>,
    ) -> Response<RelayBody> {
        let (method, path) =
            (request.method().as_str(), ApiVersion::split_path(request.uri().path()).1);
        // These only continue a request that is recorded.
        let is_sequel = |path: &str| {
            path.starts_with("/exec/") || path.ends_with("/resize") || path.ends_with("/wait")
        };
        let route = router::find(method, path).filter(|(it, _)| {
            it.access != smr_wire::Access::Viewer && method != "HEAD" && !is_sequel(it.path)
        });
        match route.map(|_| Audited::new(&self.runtime.history, &actor, "docker", method, path)) {
            Some(audited) => audited.run(self.respond(actor, request, ended)).await,
            None => self.respond(actor, request, ended).await,
        }
    }

    async fn respond(
        &self,
        actor: Actor,
        request: Request<RelayBody>,
        ended: BoxFuture<'static, String>,
    ) -> Response<RelayBody> {
        let (start, ended) = (Instant::now(), ended.shared());
        let (parts, body) = request.into_parts();
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        let body = RequestBody::new(body, &parts.headers, &ended);
        let reply = self.dispatch(actor, Request::from_parts(parts, body.reader()), ended.clone());
        let reply = AssertUnwindSafe(reply).catch_unwind().await.unwrap_or_else(|_| {
            tracing::error!(%method, path = uri.path(), "request handler panicked");
            Err(Failure::internal("the node failed to handle the request; this is a bug"))
        });
        let mut response = reply.unwrap_or_else(Failure::into_response);
        let status = response.status();
        if status >= StatusCode::BAD_REQUEST {
            body.discard().await;
        }
        tracing::debug!(%method, path = uri.path(), status = status.as_u16(), "answered");
        record_metrics(method.as_str(), uri.path(), status, start.elapsed());
        if is_long(response.body()) && response.extensions().get::<HandlesEnd>().is_none() {
            response = response.map(|body| until_ended(body, ended));
        }
        *response.version_mut() = http::Version::HTTP_11;
        let headers = response.headers_mut();
        if let Ok(version) = HeaderValue::try_from(ApiVersion::CURRENT.to_string()) {
            headers.insert("api-version", version);
        }
        headers.insert("ostype", HeaderValue::from_static("linux"));
        headers.insert("docker-experimental", HeaderValue::from_static("false"));
        headers.insert(header::SERVER, HeaderValue::from_static("smr"));
        response
    }

    async fn dispatch(&self, actor: Actor, request: Request<RelayBody>, ended: Ended) -> Reply {
        let (mut parts, body) = request.into_parts();
        let (version, path) = ApiVersion::split_path(parts.uri.path());
        if version < ApiVersion::OLDEST {
            return Err(Failure::invalid(format!(
                "client version {version} is too old. Minimum supported API version is {}, please upgrade your \
                 client to a newer version",
                ApiVersion::OLDEST
            )));
        }
        let (route, name) = router::find(parts.method.as_str(), path)
            .ok_or_else(|| unsupported::refusal(parts.method.as_str(), path))?;
        if !route.access.allows(actor.role.as_str()) {
            let (role, user, method) = (actor.role, &actor.name, &parts.method);
            let message = format!("role `{role}` of `{user}` is not allowed to {method} {path}");
            return Err(Failure::new(StatusCode::FORBIDDEN, message));
        }
        self.check_manager(route.path)?;
        parts.headers.remove(TUNNEL);
        parts.headers.remove(TUNNEL_BODY_LENGTH);
        let call = Call {
            api: self.clone(),
            actor,
            version,
            name: percent_decode_str(name).decode_utf8_lossy().into_owned(),
            query: Query::parse(parts.uri.query().unwrap_or_default()),
            upgrade: parts.extensions.remove::<OnUpgrade>(),
            // Only swarm routes need this handle. In a stream, it would keep the socket open.
            connection: parts.extensions.remove().filter(|_| route.path.starts_with("/swarm/")),
            method: parts.method,
            headers: parts.headers,
            ended,
        };
        if worker::is_for_engine(&call, route.path) {
            return worker::relay(call, path, body).await;
        }
        call.projection().apply(&self.control, (route.handler)(call, body).await?).await
    }
}

/// Counts a request. The labels come from the route table, so clients cannot add series.
fn record_metrics(method: &str, path: &str, status: StatusCode, duration: Duration) {
    let found = router::find(method, ApiVersion::split_path(path).1);
    let (method, route) = found.map_or(("none", "none"), |(route, _)| (route.method, route.path));
    let status = status.as_str().to_owned();
    metrics::counter!("smr_api_requests_total", "method" => method, "route" => route, "status" => status)
        .increment(1);
    metrics::histogram!("smr_api_request_seconds", "route" => route).record(duration.as_secs_f64());
}
