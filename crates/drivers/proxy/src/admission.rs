//! The quotas of the proxy's clients, and the metrics of their connections.

use std::net::IpAddr;

use smr_listener::{Admission, ClientId, Pass, Priority, Quota, Quotas};

use crate::{
    Limits, pacing,
    telemetry::{CONNECTIONS_METRIC, REJECTED_METRIC},
};

/// Returns the admission for these limits. Requests are limited separately because one HTTP/2
/// connection carries many, and each can occupy a connection to a backend.
pub(crate) fn admission(limits: &Limits) -> Admission {
    let count = Quota::new(limits.max_connections_per_client, limits.max_connections);
    Admission::new(Quotas { connections: count, requests: count, buffered_bytes: pacing::BUDGET })
}

/// Counts as one open connection.
pub(crate) struct Permit {
    pub(crate) pass: Pass,
}

impl Permit {
    /// Returns a permit for a new connection. Over a limit, that is one which refuses all requests,
    /// or none.
    pub(crate) fn new(admission: &Admission, address: IpAddr, is_trusted: bool) -> Option<Self> {
        let client = if is_trusted { ClientId::Proxy } else { ClientId::Address(address) };
        let pass = admission.admit(client, Priority::Normal);
        if pass.as_ref().is_none_or(|pass| pass.refusal().is_some()) {
            metrics::counter!(REJECTED_METRIC).increment(1);
        }
        let pass = pass?;
        metrics::gauge!(CONNECTIONS_METRIC).increment(1);
        Some(Self { pass })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        metrics::gauge!(CONNECTIONS_METRIC).decrement(1);
    }
}
