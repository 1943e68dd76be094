//! Sends a request to a backend: waiting for one, retries and timeouts.

use std::{io, pin::pin, sync::Arc, time::Duration};

use http::{Method, Request, Response};
use hyper::body::{Body as _, Incoming};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    balance,
    body::{RequestBody, Upload},
    headers,
    proxy::Shared,
    table::{Action, Entry},
    upstream::{Lease, MAX_IDLE, Protocol, Upstream},
};

/// How often a request that may have reached a backend is repeated.
const MAX_REPLAYS: usize = 2;

/// How many connections may close before they take a request.
const MAX_UNSENT: usize = 8;

/// A backend may close an idle connection just as a request arrives, and common servers do so after
/// two to five seconds. A request that cannot be repeated only takes a more recent connection.
const MAX_IDLE_WITHOUT_REPLAY: Duration = Duration::from_secs(1);

/// Why a request got no response from a backend.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The route has no backends.
    NoBackend,
    /// No backend accepted a connection; the last error, if this request saw one.
    Unreachable(Option<io::ErrorKind>),
    /// The certificate of the target is not trusted, for this reason.
    Untrusted(&'static str),
    /// The route is unavailable for this reason.
    Refused(String),
    /// The operator has left this message.
    Maintenance(String),
    /// The request keeps returning to the proxy.
    Loop,
    /// The route was removed or replaced while the request waited.
    RouteChanged,
    /// The backend closed the connection, or its response is invalid.
    BadResponse,
    /// The response did not begin in time.
    BackendTimeout,
    /// The client stopped sending the body.
    ClientTimeout,
    /// The request body exceeds the route's limit.
    BodyTooLarge,
    /// The request body is incomplete or malformed.
    BodyBroken,
}

/// The attempts to deliver one request.
pub(crate) struct Delivery<'a> {
    shared: &'a Shared,
    route: Arc<Entry>,
    /// The host and path that the client asked for.
    requested: (&'a str, &'a str),
    protocol: Protocol,
    /// The values of the request's sticky cookies.
    cookies: &'a [String],
    failed: Vec<Arc<Upstream>>,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(
        shared: &'a Shared,
        route: Arc<Entry>,
        requested: (&'a str, &'a str),
        protocol: Protocol,
        cookies: &'a [String],
    ) -> Self {
        Self { shared, route, requested, protocol, cookies, failed: Vec::new() }
    }

    /// Returns the beginning of the response, and the connection that its body arrives on.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<RequestBody>,
    ) -> Result<(Response<Incoming>, Lease), Failure> {
        let upload = request.body().upload();
        let is_replayable = request.body().is_end_stream()
            && matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let is_grpc = headers::is_grpc(request.headers());
        let is_finite = !headers::asks_for_stream(request.headers());
        let mut max_idle = if is_replayable { MAX_IDLE } else { MAX_IDLE_WITHOUT_REPLAY };
        let (mut replays, mut unsent) = (0, 0);

        loop {
            let mut lease = match self.reuse(max_idle) {
                Ok(lease) => lease,
                // Boxed, because the future of every request would otherwise have its size.
                Err(chosen) => Box::pin(self.acquire(chosen, max_idle)).await?,
            };
            let copy = (is_replayable && replays < MAX_REPLAYS).then(|| copy_head(&request));
            lease.set_finite(is_finite);
            let backend = Arc::clone(lease.upstream());

            let sending =
                within(self.route.timeout(is_grpc), upload.as_deref(), lease.send(request));
            // A request that cannot be repeated waits for a node that may only be restarting.
            let result = if copy.is_some() {
                backend.unreachable.run_until_cancelled(sending).await
            } else {
                Some(sending.await)
            };

            let returned = match result.transpose()? {
                Some(Ok(response)) => {
                    let has_length = response.body().size_hint().exact().is_some();
                    lease.set_finite(has_length || headers::is_download(response.headers()));
                    return Ok((response, lease));
                }
                Some(Err(mut error)) => {
                    tracing::debug!(backend = backend.name(), error = ?error.error(), "a request failed");
                    error.take_message()
                }
                None => None,
            };

            request = match (returned, copy) {
                (Some(request), _) if unsent < MAX_UNSENT => {
                    unsent += 1;
                    request
                }
                (None, Some(copy)) => {
                    replays += 1;
                    copy
                }
                _ => return Err(blame(upload.as_deref())),
            };

            // The other pooled connections may be just as stale.
            max_idle = Duration::ZERO;
            // A healthy backend also closes idle connections, and must keep its sticky clients.
            if !lease.is_reused {
                self.remember_failure(&backend);
            }
            self.refresh_route()?;
        }
    }

    /// Returns a connection, waiting for a backend that accepts one.
    async fn acquire(
        &mut self,
        mut chosen: Option<Arc<Upstream>>,
        max_idle: Duration,
    ) -> Result<Lease, Failure> {
        let limits = &self.shared.options.limits;
        let deadline = Instant::now() + limits.backend_wait;
        let mut last_error = None;
        loop {
            if let Some(upstream) = &chosen {
                let (started, connecting) =
                    (Instant::now(), Lease::connect(upstream, self.protocol));
                let result = timeout(limits.connect_timeout, connecting).await;
                match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    Ok(_) if upstream.is_retired() => {}
                    Ok(lease) => {
                        self.record_distance(upstream, started);
                        return Ok(lease);
                    }
                    Err(error) => {
                        tracing::debug!(backend = upstream.name(), %error, "cannot connect");
                        // Waiting would not change the certificate.
                        if let Some(cause) = crate::target_trust::distrust(&error) {
                            return Err(Failure::Untrusted(cause));
                        }
                        upstream.set_aside(Instant::now());
                        self.remember_failure(upstream);
                        last_error = Some(error.kind());
                    }
                }
            }
            // Subscribe before reading the table, so that no change is missed.
            let table_changed = self.shared.table_changed.notified();
            self.refresh_route()?;
            let now = Instant::now();
            if now >= deadline {
                let has_backends = !self.route.backends().is_empty();
                return Err(if has_backends {
                    Failure::Unreachable(last_error)
                } else {
                    Failure::NoBackend
                });
            }
            chosen = match self.reuse(max_idle) {
                Ok(lease) => return Ok(lease),
                Err(chosen) => chosen,
            };
            if chosen.is_none() {
                let active = self.route.backends().iter().filter(|upstream| !upstream.is_retired());
                let next = active.map(|it| it.available_from()).fold(deadline, Instant::min);
                let _ = timeout_at(next, table_changed).await;
            }
        }
    }

    /// Chooses a backend and takes a connection from its pool. If the pool has none, the error is
    /// the chosen backend.
    fn reuse(&self, max_idle: Duration) -> Result<Lease, Option<Arc<Upstream>>> {
        let now = Instant::now();
        let upstream =
            balance::choose(self.route.backends(), self.cookies, &self.failed, now).ok_or(None)?;
        Lease::reuse(upstream, self.protocol, now, max_idle)
            .ok_or_else(|| Some(Arc::clone(upstream)))
    }

    /// Without a measurement, all backends count as equally near.
    fn record_distance(&self, upstream: &Upstream, connecting_since: Instant) {
        let has_choice = self.shared.options.prefers_near && self.route.backends().len() > 1;

        if let Some(distance) = upstream.distance.as_ref().filter(|_| has_choice) {
            let now = Instant::now();
            distance.record_connection(now - connecting_since, now);
        }
    }

    fn remember_failure(&mut self, upstream: &Arc<Upstream>) {
        if !self.failed.iter().any(|failed| Arc::ptr_eq(failed, upstream)) {
            self.failed.push(Arc::clone(upstream));
        }
    }

    fn refresh_route(&mut self) -> Result<(), Failure> {
        let (host, path) = self.requested;
        let successor = self.shared.table.load().successor(&self.route, host, path);
        self.route = successor.ok_or(Failure::RouteChanged)?;
        match &self.route.action {
            Action::Forward(_) => Ok(()),
            Action::Refuse(failure) => Err(failure.clone()),
            Action::Redirect(_) => Err(Failure::RouteChanged),
        }
    }
}

/// Waits for `response` until the request has made no progress for `limit`. A long upload
/// therefore does not time out.
async fn within<T>(
    limit: Duration,
    upload: Option<&Mutex<Upload>>,
    response: impl Future<Output = T>,
) -> Result<T, Failure> {
    let mut response = pin!(response);
    let mut deadline = Instant::now() + limit;
    loop {
        if let Ok(response) = timeout_at(deadline, &mut response).await {
            return Ok(response);
        }
        deadline = match upload.map(|upload| *upload.lock()) {
            Some(Upload::AwaitingBackend(since) | Upload::AwaitingClient(since))
                if since + limit > deadline =>
            {
                since + limit
            }
            Some(Upload::AwaitingBackend(_)) | None => return Err(Failure::BackendTimeout),
            Some(Upload::AwaitingClient(_)) => return Err(Failure::ClientTimeout),
            Some(Upload::TooLarge | Upload::Broken) => return Err(blame(upload)),
        };
    }
}

/// Returns the cause of a failed attempt.
fn blame(upload: Option<&Mutex<Upload>>) -> Failure {
    match upload.map(|upload| *upload.lock()) {
        Some(Upload::TooLarge) => Failure::BodyTooLarge,
        Some(Upload::Broken) => Failure::BodyBroken,
        _ => Failure::BadResponse,
    }
}

fn copy_head(request: &Request<RequestBody>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    // They hold the original case of the header names.
    *copy.extensions_mut() = request.extensions().clone();
    copy
}
