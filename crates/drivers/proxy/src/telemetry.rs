//! Metrics and the access log.

use std::{
    net::IpAddr,
    sync::{OnceLock, atomic::AtomicU32},
    time::Duration,
};

use http::{Method, Version, request::Parts};
use metrics::{Counter, Histogram};
use parking_lot::RwLock;

use crate::AccessLog;

/// The `tracing` target of the access log, whose events have the level `INFO`.
pub const ACCESS_LOG_TARGET: &str = "smr_proxy::access";

/// The name of the histogram of the time until a response begins.
pub const DURATION_METRIC: &str = "smr_http_request_duration_seconds";

/// Suitable buckets for [`DURATION_METRIC`], in seconds.
pub const DURATION_BUCKETS: &[f64] =
    &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0];

const REQUESTS_METRIC: &str = "smr_http_requests_total";
pub(crate) const CONNECTIONS_METRIC: &str = "smr_http_open_connections";
pub(crate) const REJECTED_METRIC: &str = "smr_http_rejected_connections_total";

/// Longer paths are truncated in the access log.
const MAX_LOGGED_PATH: usize = 1024;

pub(crate) fn describe_metrics() {
    metrics::describe_counter!(REQUESTS_METRIC, "HTTP requests by route host and status code");
    metrics::describe_histogram!(DURATION_METRIC, "Time until the response to a request begins");
    metrics::describe_gauge!(CONNECTIONS_METRIC, "Open client connections of the HTTP proxy");
    metrics::describe_counter!(REJECTED_METRIC, "Client connections closed because of a limit");
}

/// The metrics of one configured host name or wildcard.
///
/// Looking a metric up allocates and hashes its labels, so the handles are kept. They are
/// registered on first use, so that hosts without requests add no series.
pub(crate) struct HostMetrics {
    host: String,
    duration: OnceLock<Histogram>,
    requests: RwLock<Vec<(u16, Counter)>>,
}

impl HostMetrics {
    pub(crate) fn new(host: &str) -> Self {
        Self { host: host.to_owned(), duration: OnceLock::new(), requests: RwLock::default() }
    }

    pub(crate) fn record(&self, status: u16, duration: Duration) {
        let register = || metrics::histogram!(DURATION_METRIC, "host" => self.host.clone());
        self.duration.get_or_init(register).record(duration);

        // Backends can send any three digits; the undefined ones share a label.
        let status = status.min(600);
        if let Some((_, counter)) = self.requests.read().iter().find(|(it, _)| *it == status) {
            return counter.increment(1);
        }
        let code = if status < 600 { status.to_string() } else { "other".to_owned() };
        let counter =
            metrics::counter!(REQUESTS_METRIC, "host" => self.host.clone(), "code" => code);
        counter.increment(1);
        self.requests.write().push((status, counter));
    }
}

/// The responses of one object that have not been collected yet: those below 500, and the others.
pub(crate) type ResponseCounts = [AtomicU32; 2];

/// An entry of the access log. It omits the query and headers, which often contain secrets.
pub(crate) struct LogRecord {
    client: IpAddr,
    method: Method,
    version: Version,
    path: String,
    pub(crate) host: String,
    pub(crate) backend: Option<String>,
    pub(crate) bytes: u64,
}

impl LogRecord {
    pub(crate) fn new(client: IpAddr, head: &Parts) -> Self {
        Self {
            client,
            method: head.method.clone(),
            version: head.version,
            path: head.uri.path().chars().take(MAX_LOGGED_PATH).collect(),
            host: String::new(),
            backend: None,
            bytes: 0,
        }
    }

    pub(crate) fn write(
        &self,
        format: AccessLog,
        status: u16,
        object: Option<&str>,
        took: Duration,
    ) {
        let Self { client, method, version, path, host, backend, bytes } = self;
        let milliseconds = took.as_micros() as f64 / 1000.0;
        match format {
            AccessLog::Off => {}
            AccessLog::Text => tracing::info!(
                target: ACCESS_LOG_TARGET,
                "{client} \"{method} {host}{} {version:?}\" {status} {bytes} {milliseconds}ms {} {}",
                path.escape_default(),
                object.unwrap_or("-"),
                backend.as_deref().unwrap_or("-"),
            ),
            AccessLog::Json => {
                let record = serde_json::json!({
                    "client": client.to_string(),
                    "method": method.as_str(),
                    "host": host,
                    "path": path,
                    "protocol": format!("{version:?}"),
                    "status": status,
                    "bytes": bytes,
                    "durationMs": milliseconds,
                    "object": object,
                    "backend": backend,
                });
                tracing::info!(target: ACCESS_LOG_TARGET, "{record}");
            }
        }
    }
}
