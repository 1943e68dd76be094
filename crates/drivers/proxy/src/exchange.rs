//! The accounting for one request, from its headers to the end of its response.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use http::{StatusCode, request::Parts};
use smr_listener::{Permit, Refusal};
use tokio::time::Instant;

use crate::{
    AccessLog,
    backlog::Chunk,
    connection::Client,
    forward::Failure,
    pacing::Pacer,
    problems,
    table::{Action, Entry},
    telemetry::LogRecord,
};

/// The status that is recorded when the client leaves before the response, as in nginx.
const CLIENT_CLOSED: u16 = 499;

/// Visitors give up on a server that hangs long before the route's timeout. One who leaves after this
/// time, still without a response, counts as a failure of the route.
const FAILED_WAIT: Duration = Duration::from_secs(2);

/// A request in flight. It counts against the limits and keeps its connection from being idle.
pub(crate) struct Exchange {
    client: Arc<Client>,
    started: Instant,
    has_body: bool,
    admitted: Result<Permit, Refusal>,
    route: Option<Arc<Entry>>,
    status: Option<u16>,
    log: Option<Box<LogRecord>>,
}

impl Exchange {
    pub(crate) fn begin(client: Arc<Client>, head: &Parts, has_body: bool) -> Self {
        client.activity.begin_request();
        let admitted = client.permit.pass.begin_request();
        let is_logged = client.shared.options.access_log != AccessLog::Off;
        let log = is_logged.then(|| Box::new(LogRecord::new(client.address, head)));
        Self { client, started: Instant::now(), has_body, admitted, route: None, status: None, log }
    }

    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// Returns the status to reject the request with, if it exceeds a limit.
    pub(crate) fn overload(&self) -> Option<StatusCode> {
        let refusal = self.admitted.as_ref().err()?;
        Some(if refusal.is_total {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::TOO_MANY_REQUESTS
        })
    }

    pub(crate) fn set_host(&mut self, host: &str) {
        if let Some(log) = &mut self.log {
            log.host = host.to_owned();
        }
    }

    pub(crate) fn set_route(&mut self, route: &Arc<Entry>) {
        self.route = Some(Arc::clone(route));
    }

    pub(crate) fn set_backend(&mut self, name: &str) {
        if let Some(log) = &mut self.log {
            log.backend = Some(name.to_owned());
        }
    }

    /// Counts a part of the response body, and adds it to the backlog of the connection.
    pub(crate) fn queue(&mut self, data: Bytes, pacer: Option<&mut Pacer>) -> Chunk {
        if let Some(log) = &mut self.log {
            log.bytes += data.len() as u64;
        }
        let pass = &self.client.permit.pass;
        let in_flight = pacer.map(|pacer| pacer.record(data.len(), pass, Instant::now()));
        Chunk::new(data, &self.client.backlog, in_flight)
    }

    /// Updates the metrics when the response begins, because a stream may never end.
    pub(crate) fn record_response(&mut self, status: StatusCode) {
        self.record(status.as_u16());
    }

    fn record(&mut self, status: u16) {
        self.status = Some(status);
        if let Some(route) = &self.route {
            let is_intended = matches!(route.action, Action::Refuse(Failure::Maintenance(_)));
            route.counts[usize::from(status >= 500 && !is_intended)].fetch_add(1, Relaxed);
        }
        let metrics = self.route.as_ref().map_or(&self.client.shared.unrouted, |it| &it.metrics);
        metrics.record(status, self.started.elapsed());
    }

    /// Records that the backend has broken off the body of its response.
    pub(crate) fn record_broken_body(&self) {
        // An error status has counted already, and an upload may have broken on the visitor's side.
        let was_served = self.status.is_some_and(|status| status < 500) && !self.has_body;
        if let Some(route) = self.route.as_ref().filter(|_| was_served) {
            route.outcomes.record_broken_body();
        }
    }

    /// Records that the visitor has left after waiting this long for the rest of a body.
    pub(crate) fn record_departure_from_body(&self, waited: Duration) {
        if waited >= FAILED_WAIT {
            self.record_broken_body();
        }
    }

    fn record_abandonment(&mut self) {
        self.record(CLIENT_CLOSED);

        // With a body, the application may have been waiting for the visitor.
        let has_waited = !self.has_body && self.started.elapsed() >= FAILED_WAIT;
        let Some(route) = self.route.as_ref().filter(|_| has_waited) else { return };

        route.outcomes.record_failure(if route.backends().is_empty() {
            problems::NO_BACKEND
        } else {
            "visitors give up before the application responds"
        });
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.record_abandonment();
        }
        let shared = &self.client.shared;
        let now = Instant::now();
        if let (Some(log), Some(status)) = (&self.log, self.status) {
            let object = self.route.as_ref().map(|route| route.object.as_str());
            log.write(shared.options.access_log, status, object, now - self.started);
        }
        self.client.activity.end_request(now);
    }
}
