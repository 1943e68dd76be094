//! Counts how the requests of each route end, so that the node can tell when a route fails its visitors.
//!
//! Only requests that depend on the application count. The proxy's own redirects and refusals would
//! make a dead site look half alive.

use std::{
    borrow::Cow,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use http::StatusCode;
use parking_lot::Mutex;

/// The requests of one route since they were last collected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteOutcomes {
    /// As in [`Route::object`](crate::Route::object).
    pub object: String,
    /// [`Route::host`](crate::Route::host) followed by [`Route::path`](crate::Route::path).
    pub route: String,
    /// As in [`Backend::id`](crate::Backend::id), if these are only the responses of one of several replicas.
    pub replica: Option<String>,
    /// The application's responses with a status below 500.
    pub served: u32,
    /// The requests that got a 5xx status, or no response.
    pub failed: u32,
    /// Those of them that waited in vain for a backend to accept a connection.
    pub unreachable: u32,
    /// Why the last one failed.
    pub cause: String,
}

#[derive(Default)]
pub(crate) struct Outcomes {
    served: AtomicU32,
    unreachable: AtomicU32,
    failures: Mutex<(u32, Cow<'static, str>)>,
}

impl Outcomes {
    pub(crate) fn record_response(&self, status: StatusCode) {
        if status.is_server_error() {
            self.record_failure(format!(
                "the application responds with status {}",
                status.as_u16()
            ));
        } else {
            self.served.fetch_add(1, Relaxed);
        }
    }

    /// Corrects the count of a response whose body has broken off or stalled.
    pub(crate) fn record_broken_body(&self) {
        let _ = self.served.try_update(Relaxed, Relaxed, |count| count.checked_sub(1));
        self.record_failure("the application does not complete its responses");
    }

    pub(crate) fn record_unreachable(&self) {
        self.unreachable.fetch_add(1, Relaxed);
    }

    pub(crate) fn record_failure(&self, cause: impl Into<Cow<'static, str>>) {
        let cause = cause.into();
        let mut failures = self.failures.lock();
        *failures = (failures.0.saturating_add(1), cause);
    }

    /// Returns the counts and resets them, or `None` if there was no request.
    pub(crate) fn take(&self, object: &str, route: &str) -> Option<RouteOutcomes> {
        let served = self.served.swap(0, Relaxed);
        let (failed, cause) = std::mem::take(&mut *self.failures.lock());

        (served > 0 || failed > 0).then(|| RouteOutcomes {
            object: object.to_owned(),
            route: route.to_owned(),
            replica: None,
            served,
            failed,
            unreachable: self.unreachable.swap(0, Relaxed),
            cause: cause.into_owned(),
        })
    }
}
