//! Decides the next step for one host. Pure.

use jiff::{SignedDuration, Timestamp};
use smr_acme::Progress;
use smr_state::Revision;

use crate::site::{HostRecord, Issuer};

/// How long the record of a removed route is kept, so that applying the route again orders nothing.
/// It must exceed the week for which the CA's rate limits count the record's attempts.
const KEEP_UNUSED: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The inputs for one host besides its record.
#[derive(Debug, Clone)]
pub(crate) struct Inputs {
    /// The CA to use; `None` if no route needs an issued certificate for the host.
    pub(crate) issuer: Option<Issuer>,
    pub(crate) settings_revision: Revision,
    pub(crate) has_renewal_request: bool,
    pub(crate) timers: Timers,
}

/// The times of checks that are too frequent to store. A new leader repeats the checks at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Timers {
    /// When to check again whether an order is possible: address and rate limits.
    pub(crate) next_order: Option<Timestamp>,
    /// When the name was first found to have no address.
    pub(crate) unresolved_since: Option<Timestamp>,
    /// When to ask for renewal information again.
    pub(crate) next_window_check: Option<Timestamp>,
}

/// An action for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Replace the record, and delete the renewal request.
    Store(Box<HostRecord>),
    /// Delete the record and the renewal request.
    Delete,
    /// Get a certificate from the cluster's own CA for routes.
    Sign,
    /// Create or continue an order.
    Order,
    /// Ask the CA for its renewal window.
    CheckWindow,
}

impl Step {
    /// Returns whether the step waits for servers outside the cluster.
    pub(crate) fn is_remote(&self) -> bool {
        matches!(self, Self::Order | Self::CheckWindow)
    }
}

/// Returns the next step and when it is due.
pub(crate) fn plan(
    stored: Option<&HostRecord>,
    inputs: &Inputs,
    now: Timestamp,
) -> (Step, Timestamp) {
    let Some(issuer) = &inputs.issuer else { return plan_unused(stored, inputs, now) };
    let record = match stored {
        Some(record)
            if record.issuer == *issuer
                && record.settings_revision == inputs.settings_revision
                && record.unused_since.is_none()
                && !inputs.has_renewal_request =>
        {
            record
        }
        _ => return (Step::Store(Box::new(restart(stored, issuer, inputs, now))), now),
    };
    let current = record.current_certificate();
    let is_urgent = record.is_renewal_requested || record.order.is_some();
    let renewal = current.filter(|_| !is_urgent).map(|certificate| certificate.renewal.due());
    let due = renewal.max(record.progress.next_try()).max(inputs.timers.next_order);
    // Without a time, the step goes before all that have one.
    let due = due.unwrap_or(Timestamp::MIN);
    if *issuer == Issuer::Internal {
        return (Step::Sign, due);
    }
    let check = inputs.timers.next_window_check.unwrap_or(now);
    let has_window = current.is_some_and(|certificate| certificate.renewal_id.is_some());
    if has_window && renewal.is_some_and(|renewal| check < renewal && now < renewal) {
        return (Step::CheckWindow, check);
    }
    (Step::Order, due)
}

/// Returns the record after a change that makes an immediate attempt worthwhile.
fn restart(
    stored: Option<&HostRecord>,
    issuer: &Issuer,
    inputs: &Inputs,
    now: Timestamp,
) -> HostRecord {
    let mut record = stored.cloned().unwrap_or_default();
    if record.issuer != *issuer {
        record.progress.change_server(now);
        record.order = None;
    }
    // Removing and applying a route again, as a broken pipeline might, must not skip the backoff.
    if inputs.has_renewal_request || record.settings_revision != inputs.settings_revision {
        record.progress.clear_backoff();
    }
    match (record.progress.next_try().filter(|next| *next > now), &mut record.problem) {
        (Some(next), Some(problem)) => problem.next_try = Some(next),
        _ => record.problem = None,
    }
    HostRecord {
        issuer: issuer.clone(),
        settings_revision: inputs.settings_revision,
        is_renewal_requested: record.is_renewal_requested || inputs.has_renewal_request,
        first_refusal: None,
        unused_since: None,
        ..record
    }
}

fn plan_unused(stored: Option<&HostRecord>, inputs: &Inputs, now: Timestamp) -> (Step, Timestamp) {
    let has_value = |record: &&HostRecord| {
        record.certificate.is_some()
            || record.order.is_some()
            || record.progress != Progress::default()
    };
    let Some(record) = stored.filter(has_value) else { return (Step::Delete, now) };
    if let Some(since) = record.unused_since.filter(|_| !inputs.has_renewal_request) {
        return (Step::Delete, since.checked_add(KEEP_UNUSED).unwrap_or(Timestamp::MAX));
    }
    let mut record = HostRecord {
        order: None,
        is_renewal_requested: false,
        unused_since: Some(now),
        ..record.clone()
    };
    record.progress.abandon(now);
    (Step::Store(Box::new(record)), now)
}

#[cfg(test)]
mod tests;
