//! Tells the operator why requests fail, at a rate that visitors cannot raise.

use std::{io::ErrorKind, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{forward::Failure, table::Entry};

/// Within this time, a cause is reported once, and at most `MAX_REPORTS` of them.
const PERIOD: Duration = Duration::from_mins(10);
const MAX_REPORTS: usize = 16;

pub(crate) const NO_BACKEND: &str = "no replica is ready";

/// Why requests of a route fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// As in [`Route::object`](crate::Route::object).
    pub object: String,
    /// The route and the cause.
    pub message: String,
}

#[derive(Default)]
pub(crate) struct Problems {
    recent: Mutex<Vec<Report>>,
    added: Notify,
}

struct Report {
    problem: Problem,
    time: Instant,
    is_new: bool,
}

impl Problems {
    pub(crate) fn record(&self, route: &Entry, failure: &Failure) {
        let Some(cause) = cause(failure) else { return };
        route.outcomes.record_failure(cause.to_owned());
        if matches!(failure, Failure::Unreachable(_)) {
            route.outcomes.record_unreachable();
        }

        let message =
            format!("requests to `{}{}` fail: {cause}", route.host, route.prefix.as_str());
        let (problem, time) = (Problem { object: route.object.clone(), message }, Instant::now());
        let mut recent = self.recent.lock();
        recent.retain(|it| time < it.time + PERIOD);
        if recent.len() < MAX_REPORTS && recent.iter().all(|it| it.problem != problem) {
            recent.push(Report { problem, time, is_new: true });
            self.added.notify_one();
        }
    }

    pub(crate) async fn take(&self) -> Vec<Problem> {
        self.added.notified().await;
        self.recent
            .lock()
            .iter_mut()
            .filter_map(|it| std::mem::take(&mut it.is_new).then(|| it.problem.clone()))
            .collect()
    }
}

/// Describes a failure, unless it is the visitor's own or intended.
pub(crate) fn cause(failure: &Failure) -> Option<&str> {
    Some(match failure {
        Failure::NoBackend => NO_BACKEND,
        Failure::Unreachable(Some(ErrorKind::ConnectionRefused)) => {
            "the application refuses connections; it may listen on another port, or only on localhost"
        }
        Failure::Unreachable(Some(ErrorKind::TimedOut)) => {
            "connections to the application time out"
        }
        Failure::Unreachable(Some(ErrorKind::PermissionDenied)) => {
            "the name of a target must not resolve to a loopback or link-local address"
        }
        Failure::Unreachable(Some(ErrorKind::InvalidData)) => {
            "the TLS handshake fails; the application may expect plain HTTP on this port, or offer neither TLS 1.3 nor TLS 1.2 with ECDHE and an AEAD cipher"
        }
        Failure::Unreachable(_) => "the application cannot be reached",
        Failure::Untrusted(reason) => reason,
        Failure::Refused(reason) => reason,
        Failure::Loop => "the target or the application leads back to the route",
        Failure::BadResponse => "the application closed the connection or sent an invalid response",
        Failure::BackendTimeout => "the application did not respond within the route's `timeout`",
        Failure::Maintenance(_)
        | Failure::RouteChanged
        | Failure::ClientTimeout
        | Failure::BodyTooLarge
        | Failure::BodyBroken => return None,
    })
}
