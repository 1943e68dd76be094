//! The alert state machine: which alerts exist and which receivers still need to be notified. Pure.
//!
//! Alerts are persisted, so that the next leader continues from them. The times at which conditions
//! were first observed are kept only in memory and restart with a new leader.

mod news;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use smr_model::ProblemSubject;
use smr_wire::{Alert, LastNotification, NotificationState};

use crate::{
    condition::{Condition, Evaluation, Urgency},
    outcome::remove_stored_text,
};

/// How long a resolved alert is remembered. Each time it fires again within this period, its quiet
/// time doubles, so that a flapping condition causes fewer notifications.
const FLAP_WINDOW: SignedDuration = SignedDuration::from_hours(1);
/// How long a resolved alert is kept for a receiver that has not been notified yet.
const UNNOTIFIED_RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// The delays before an alert fires and resolves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// How long a problem must last before its alert fires (`alerts.after`).
    pub(crate) after: Duration,
    /// The same for a replica that is pending (`alerts.waiting`).
    pub(crate) waiting: Duration,
    /// How long an object must be healthy before its alert resolves (`alerts.quiet`).
    pub(crate) quiet: Duration,
}

/// The set of all alerts.
#[derive(Debug, Default)]
pub(crate) struct AlertState {
    alerts: BTreeMap<ProblemSubject, Alert>,
    /// When each problem that is not yet an alert was first seen.
    failing_since: BTreeMap<ProblemSubject, Timestamp>,
    /// When each object with an unresolved alert was first seen healthy.
    healthy_since: BTreeMap<ProblemSubject, Timestamp>,
    /// The alerts with unpersisted changes.
    changed: BTreeSet<ProblemSubject>,
}

/// The pending notifications for one receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Notifications {
    pub(crate) fired: Vec<Alert>,
    pub(crate) resolved: Vec<Alert>,
}

/// The outcome of sending a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The receiver accepted the message.
    Accepted,
    /// The message did not arrive or was rejected.
    Refused,
    /// The message may or may not have arrived.
    Unknown,
}

impl Notifications {
    /// Returns the time of the oldest notification, or `None` if there is none.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        self.fired.iter().chain(&self.resolved).map(|alert| alert.changed_at).min()
    }
}

impl AlertState {
    /// Restores the state from the stored alerts.
    pub(crate) fn open(stored: Vec<Alert>) -> Self {
        let mut state = Self::default();
        for mut alert in stored {
            if matches!(alert.object, ProblemSubject::Receiver(_))
                && remove_stored_text(&mut alert.reason)
            {
                state.changed.insert(alert.object.clone());
            }
            state.alerts.insert(alert.object.clone(), alert);
        }
        state
    }

    /// Updates the alerts from the current conditions. Returns when to evaluate again if nothing
    /// changes.
    pub(crate) fn evaluate(
        &mut self,
        evaluation: &Evaluation,
        receivers: &[String],
        timing: &Timing,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut wake = Vec::from_iter(evaluation.expires_at);
        self.post(&evaluation.news, now);
        self.failing_since.retain(|object, _| !evaluation.is_healthy(object));
        self.healthy_since.retain(|object, _| evaluation.is_healthy(object));
        // Update active alerts, and fire those whose condition has lasted long enough.
        for (object, condition) in &evaluation.conditions {
            if let Some(alert) = self.alerts.get_mut(object).filter(|it| it.ended.is_none()) {
                if update_alert(alert, condition) {
                    self.changed.insert(object.clone());
                }
                continue;
            }
            let delay = match condition.urgency {
                Urgency::Waiting | Urgency::MayPass => timing.waiting,
                Urgency::Failed => timing.after,
            };
            let due = saturating_add(first_seen(&mut self.failing_since, object, now), delay);
            if due > now {
                wake.push(due);
                continue;
            }
            self.failing_since.remove(object);
            self.fire(object, condition, now);
        }
        // Resolve alerts whose object was removed or has been healthy long enough.
        for (object, alert) in &mut self.alerts {
            let is_recovering = alert.ended.is_none() && evaluation.is_healthy(object);
            if std::mem::replace(&mut alert.recovering, is_recovering) != is_recovering {
                self.changed.insert(object.clone());
            }
            if !is_recovering {
                continue;
            }

            let since = first_seen(&mut self.healthy_since, object, now);
            let due = saturating_add(since, resolve_delay(alert, timing));
            alert.removed = evaluation.removed.contains(object);
            if due > now && !alert.removed && !evaluation.resolved_at_once.contains(object) {
                wake.push(due);
                continue;
            }
            self.healthy_since.remove(object);
            (alert.ended, alert.changed_at, alert.recovering) = (Some(since), now, false);
            self.changed.insert(object.clone());
        }
        wake.extend(self.remove_expired(receivers, now));
        wake.into_iter().min()
    }

    /// Returns the objects with unresolved alerts.
    pub(crate) fn active(&self) -> BTreeSet<ProblemSubject> {
        let active = self.alerts.values().filter(|alert| alert.ended.is_none());
        active.map(|alert| alert.object.clone()).collect()
    }

    /// Returns the notifications that the receiver has not received yet.
    pub(crate) fn pending_for(&self, receiver: &str) -> Notifications {
        let mut pending = Notifications::default();
        for alert in self.alerts.values() {
            match (
                alert.ended,
                alert.last_notifications.get(receiver).map(|notification| notification.state),
            ) {
                (_, Some(NotificationState::FiringSent)) if news::is_news(alert) => {}
                _ if news::is_news(alert) => pending.fired.push(alert.clone()),
                // The problem has cleared; report it only if it returns before the alert resolves.
                (None, _) if self.healthy_since.contains_key(&alert.object) => {}
                (
                    None,
                    None | Some(NotificationState::Sending | NotificationState::ResolvedSent),
                ) => {
                    pending.fired.push(alert.clone());
                }
                (Some(_), Some(NotificationState::Sending | NotificationState::FiringSent)) => {
                    pending.resolved.push(alert.clone());
                }
                _ => {}
            }
        }
        pending
    }

    /// Records that a message is about to be sent. This must be persisted before sending.
    pub(crate) fn mark_sending(&mut self, receiver: &str, batch: &Notifications, now: Timestamp) {
        for alert in batch.fired.iter().chain(&batch.resolved) {
            self.set_notified(receiver, &alert.object, Some(NotificationState::Sending), now);
        }
    }

    /// Records the outcome of a message.
    pub(crate) fn record_delivery(
        &mut self,
        receiver: &str,
        batch: &Notifications,
        delivery: Delivery,
        now: Timestamp,
    ) {
        let begun = batch.fired.iter().map(|alert| (alert, NotificationState::FiringSent));
        for (alert, notification) in
            begun.chain(batch.resolved.iter().map(|alert| (alert, NotificationState::ResolvedSent)))
        {
            let state = match delivery {
                Delivery::Accepted => Some(notification),
                // Restore the previous state: an earlier message may have arrived.
                Delivery::Refused => {
                    alert.last_notifications.get(receiver).map(|notification| notification.state)
                }
                Delivery::Unknown => Some(NotificationState::Sending),
            };
            self.set_notified(receiver, &alert.object, state, now);
        }
    }

    /// Returns the unpersisted changes: each object with its alert, or `None` for a deletion.
    pub(crate) fn unsaved_changes(&self) -> Vec<(&ProblemSubject, Option<&Alert>)> {
        self.changed.iter().map(|object| (object, self.alerts.get(object))).collect()
    }

    /// Marks all changes as persisted.
    pub(crate) fn mark_saved(&mut self) {
        self.changed.clear();
    }

    fn fire(&mut self, object: &ProblemSubject, condition: &Condition, now: Timestamp) {
        let mut alert = condition.to_alert(object, now);
        if let Some(previous) = self.alerts.remove(object) {
            // A receiver that has not seen the resolution need not be notified of the alert again.
            alert.last_notifications = previous.last_notifications;
            alert.times = previous.times.saturating_add(1);
        }
        self.alerts.insert(object.clone(), alert);
        self.changed.insert(object.clone());
    }

    fn set_notified(
        &mut self,
        receiver: &str,
        object: &ProblemSubject,
        state: Option<NotificationState>,
        time: Timestamp,
    ) {
        let Some(alert) = self.alerts.get_mut(object) else { return };
        match state {
            Some(state) => alert
                .last_notifications
                .insert(receiver.to_owned(), LastNotification { state, time }),
            None => alert.last_notifications.remove(receiver),
        };
        self.changed.insert(object.clone());
    }

    /// Removes resolved alerts whose retention has expired. Returns when the next one expires.
    fn remove_expired(&mut self, receivers: &[String], now: Timestamp) -> Option<Timestamp> {
        let mut next = None;
        self.alerts.retain(|object, alert| {
            if alert.ended.is_none() {
                return true;
            }
            let is_unnotified = |receiver| {
                alert.last_notifications.get(receiver).is_some_and(|notification| {
                    notification.state != NotificationState::ResolvedSent
                })
            };
            let all_notified = !news::is_news(alert) && !receivers.iter().any(is_unnotified);
            let end =
                alert.changed_at + if all_notified { FLAP_WINDOW } else { UNNOTIFIED_RETENTION };
            if end > now {
                next = Some(next.map_or(end, |next: Timestamp| next.min(end)));
                return true;
            }
            self.changed.insert(object.clone());
            false
        });
        next
    }
}

/// Returns when the object was first seen in this state, capped at `now` in case the clock was set
/// back.
fn first_seen(
    since: &mut BTreeMap<ProblemSubject, Timestamp>,
    object: &ProblemSubject,
    now: Timestamp,
) -> Timestamp {
    let since = since.entry(object.clone()).or_insert(now);
    *since = (*since).min(now);
    *since
}

fn saturating_add(time: Timestamp, delay: Duration) -> Timestamp {
    time.checked_add(delay).unwrap_or(Timestamp::MAX)
}

/// Returns how long the object must be healthy before the alert resolves.
fn resolve_delay(alert: &Alert, timing: &Timing) -> Duration {
    let longest = timing.quiet.max(FLAP_WINDOW.unsigned_abs());
    timing.quiet.saturating_mul(1 << alert.times.saturating_sub(1).min(16)).min(longest)
}

/// Updates an alert from its condition. Returns whether anything changed.
fn update_alert(alert: &mut Alert, condition: &Condition) -> bool {
    let fields = [
        (&mut alert.node, &condition.node),
        (&mut alert.state, &condition.state),
        (&mut alert.reason, &condition.reason),
        (&mut alert.help, &condition.help),
    ];
    let mut changed =
        std::mem::replace(&mut alert.warning, condition.is_warning) != condition.is_warning;
    for (old, new) in fields {
        if old != new {
            old.clone_from(new);
            changed = true;
        }
    }
    changed
}

#[cfg(test)]
mod tests;
