//! Which alerts there are, and who does not know of them yet, as a function of what is wrong and the time.
//!
//! What is in the book is stored as it is, so that whoever leads next goes on from there; what is only in memory is since
//! when something was seen, and that begins anew with a new leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use smr_wire::{Alert, Told, ToldState};

use crate::condition::{Condition, Survey};

/// How long an alert that is over is remembered: what begins again within that time has to be well for twice as long
/// each time, so that what comes and goes is told ever less.
const REMEMBERED: SignedDuration = SignedDuration::from_hours(1);
/// How long the end of an alert is kept for a receiver that does not answer.
const KEPT: SignedDuration = SignedDuration::from_hours(24);

/// How soon something is an alert, and how soon it is over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    pub(crate) after: Duration,
    pub(crate) waiting: Duration,
    pub(crate) quiet: Duration,
}

/// Every alert.
#[derive(Debug, Default)]
pub(crate) struct Book {
    alerts: BTreeMap<String, Alert>,
    /// Since when something is wrong that is no alert yet.
    wrong: BTreeMap<String, Timestamp>,
    /// Since when something is well whose alert is not over yet.
    well: BTreeMap<String, Timestamp>,
    /// What is not stored as it is here.
    changed: BTreeSet<String>,
}

/// What a receiver is to be told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct News {
    pub(crate) begun: Vec<Alert>,
    pub(crate) ended: Vec<Alert>,
}

/// What became of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The receiver took it.
    Taken,
    /// It did not get it, or did not want it.
    Refused,
    /// Nobody knows.
    Unknown,
}

impl News {
    /// When the oldest of it was noted; `None` when there is none.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        self.begun.iter().chain(&self.ended).map(|alert| alert.noted).min()
    }
}

impl Book {
    /// Goes on from what is stored.
    pub(crate) fn open(stored: Vec<Alert>) -> Self {
        let alerts = stored.into_iter().map(|alert| (alert.object.clone(), alert)).collect();
        Self { alerts, ..Self::default() }
    }

    /// Takes in what is wrong now; when to look again though nothing changed.
    pub(crate) fn follow(
        &mut self,
        survey: &Survey,
        receivers: &[String],
        timing: &Timing,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut wake: Vec<Timestamp> = survey.unsettled.values().flatten().copied().collect();
        self.wrong.retain(|object, _| !survey.is_well(object));
        self.well.retain(|object, _| survey.is_well(object));
        for (object, condition) in &survey.conditions {
            if let Some(alert) = self.alerts.get_mut(object).filter(|it| it.ended.is_none()) {
                if renew(alert, condition) {
                    self.changed.insert(object.clone());
                }
                continue;
            }
            let patience = if condition.waits { timing.waiting } else { timing.after };
            let due = later(seen(&mut self.wrong, object, now), patience);
            if due > now {
                wake.push(due);
                continue;
            }
            self.wrong.remove(object);
            self.begin(object, condition, now);
        }
        for (object, alert) in &mut self.alerts {
            if alert.ended.is_some() || !survey.is_well(object) {
                continue;
            }
            let since = seen(&mut self.well, object, now);
            let due = later(since, patience_of(alert, timing));
            alert.removed = survey.removed.contains(object);
            if due > now && !alert.removed {
                wake.push(due);
                continue;
            }
            self.well.remove(object);
            (alert.ended, alert.noted) = (Some(since), now);
            self.changed.insert(object.clone());
        }
        wake.extend(self.forget(receivers, now));
        wake.into_iter().min()
    }

    /// The objects whose alerts have not ended.
    pub(crate) fn active(&self) -> BTreeSet<String> {
        let active = self.alerts.values().filter(|alert| alert.ended.is_none());
        active.map(|alert| alert.object.clone()).collect()
    }

    /// What the receiver does not know yet.
    pub(crate) fn news(&self, receiver: &str) -> News {
        let mut news = News::default();
        for alert in self.alerts.values() {
            match (alert.ended, alert.told.get(receiver).map(|told| told.state)) {
                // The problem is over; it is reported only if it returns before the alert ends.
                (None, _) if self.well.contains_key(&alert.object) => {}
                (None, None | Some(ToldState::Sending | ToldState::End)) => {
                    news.begun.push(alert.clone());
                }
                (Some(_), Some(ToldState::Sending | ToldState::Begin)) => {
                    news.ended.push(alert.clone());
                }
                _ => {}
            }
        }
        news
    }

    /// Notes that the receiver is about to be told. This has to be stored before it is.
    pub(crate) fn sending(&mut self, receiver: &str, news: &News, now: Timestamp) {
        for alert in news.begun.iter().chain(&news.ended) {
            self.tell(receiver, &alert.object, Some(ToldState::Sending), now);
        }
    }

    /// Notes what became of the message.
    pub(crate) fn sent(&mut self, receiver: &str, news: &News, became: Delivery, now: Timestamp) {
        let begun = news.begun.iter().map(|alert| (alert, ToldState::Begin));
        for (alert, told) in begun.chain(news.ended.iter().map(|alert| (alert, ToldState::End))) {
            let state = match became {
                Delivery::Taken => Some(told),
                // As it was before: an earlier message may have arrived.
                Delivery::Refused => alert.told.get(receiver).map(|told| told.state),
                Delivery::Unknown => Some(ToldState::Sending),
            };
            self.tell(receiver, &alert.object, state, now);
        }
    }

    /// What is to be stored: alerts, and objects that have none any more.
    pub(crate) fn unstored(&self) -> Vec<(&str, Option<&Alert>)> {
        self.changed.iter().map(|object| (object.as_str(), self.alerts.get(object))).collect()
    }

    /// All of that is stored.
    pub(crate) fn stored(&mut self) {
        self.changed.clear();
    }

    fn begin(&mut self, object: &str, condition: &Condition, now: Timestamp) {
        let mut alert = Alert {
            object: object.to_owned(),
            node: String::new(),
            state: String::new(),
            reason: String::new(),
            help: String::new(),
            since: condition.since.min(now),
            ended: None,
            removed: false,
            noted: now,
            times: 1,
            told: BTreeMap::new(),
        };
        if let Some(before) = self.alerts.remove(object) {
            // Who was not told its end yet need not hear of it again.
            alert.told = before.told;
            alert.times = before.times.saturating_add(1);
        }
        renew(&mut alert, condition);
        self.alerts.insert(object.to_owned(), alert);
        self.changed.insert(object.to_owned());
    }

    fn tell(&mut self, receiver: &str, object: &str, state: Option<ToldState>, time: Timestamp) {
        let Some(alert) = self.alerts.get_mut(object) else { return };
        match state {
            Some(state) => alert.told.insert(receiver.to_owned(), Told { state, time }),
            None => alert.told.remove(receiver),
        };
        self.changed.insert(object.to_owned());
    }

    /// Removes what is over and known to everybody; when there is more to remove.
    fn forget(&mut self, receivers: &[String], now: Timestamp) -> Option<Timestamp> {
        let mut next = None;
        self.alerts.retain(|object, alert| {
            if alert.ended.is_none() {
                return true;
            }
            let does_not_know = |receiver| {
                alert.told.get(receiver).is_some_and(|told| told.state != ToldState::End)
            };
            let is_known = !receivers.iter().any(does_not_know);
            let end = alert.noted + if is_known { REMEMBERED } else { KEPT };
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

/// Since when something is so; a clock that was put back does not stop the time.
fn seen(since: &mut BTreeMap<String, Timestamp>, object: &str, now: Timestamp) -> Timestamp {
    let since = since.entry(object.to_owned()).or_insert(now);
    *since = (*since).min(now);
    *since
}

fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// How long everything has to be well before the alert is over.
fn patience_of(alert: &Alert, timing: &Timing) -> Duration {
    let longest = timing.quiet.max(REMEMBERED.unsigned_abs());
    timing.quiet.saturating_mul(1 << alert.times.saturating_sub(1).min(16)).min(longest)
}

/// Brings an alert up to date; whether that changed anything.
fn renew(alert: &mut Alert, condition: &Condition) -> bool {
    let fields = [
        (&mut alert.node, &condition.node),
        (&mut alert.state, &condition.state),
        (&mut alert.reason, &condition.reason),
        (&mut alert.help, &condition.help),
    ];
    let mut is_new = false;
    for (old, new) in fields {
        if old != new {
            old.clone_from(new);
            is_new = true;
        }
    }
    is_new
}

#[cfg(test)]
mod tests;
