//! Sends the messages that are due to each receiver, and retries those that fail.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use smr_config::ReceiverType;
use smr_wire::{AlertList, AlertReceiver, AlertTest};
use tokio::task::JoinSet;

use crate::{
    Alerting,
    condition::Evaluation,
    deliver::deliver,
    message::Message,
    outcome::{Outcome, remove_stored_text},
    receivers::Entry,
    state::{AlertState, Delivery, Notifications},
};

/// The initial retry delay for a receiver; it doubles with each failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);
/// The timeout for one mail. Servers may delay their greeting and scan the message before they
/// reply.
const MAIL_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a receiver of the type `heartbeat` is called. It is a little under a minute, so that a
/// monitor which expects a call every 60 s never misses one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(55);

/// The result of sending: receiver name, notifications and outcome.
type SendResult = (String, Notifications, Outcome);

/// A set of alerts, and the state of their delivery.
pub(crate) struct Notifier {
    alerting: Alerting,
    pub(crate) alerts: AlertState,
    receivers: BTreeMap<String, ReceiverState>,
    sending: JoinSet<SendResult>,
}

/// The delivery state of one receiver.
struct ReceiverState {
    entry: Entry,
    is_busy: bool,
    /// The earliest time for the next message.
    next: Timestamp,
    failures: u32,
    /// The last error, and the time of the first one in a row.
    error: Option<(String, Timestamp)>,
}

impl Notifier {
    /// Continues from the alerts and errors that an earlier leader has stored.
    pub(crate) fn new(alerting: Alerting, stored: AlertList) -> Self {
        let alerts = AlertState::open(stored.items);
        let mut notifier =
            Self { alerting, alerts, receivers: BTreeMap::new(), sending: JoinSet::new() };
        notifier.load_receivers();

        for AlertReceiver { name, mut error, failing_since, .. } in stored.receivers {
            if let Some(error) = &mut error {
                remove_stored_text(error);
            }
            let Some(state) = notifier.receivers.get_mut(&name) else { continue };
            state.error = error.map(|error| (error, failing_since.unwrap_or_else(Timestamp::now)));
        }
        notifier
    }

    /// Reads the list of receivers again. One that has changed starts afresh.
    pub(crate) fn load_receivers(&mut self) {
        let mut known = std::mem::take(&mut self.receivers);

        for entry in self.alerting.receivers() {
            let name = entry.receiver.name.clone();
            let state =
                known.remove(&name).filter(|state| state.entry == entry).unwrap_or_else(|| {
                    ReceiverState {
                        entry,
                        is_busy: false,
                        next: Timestamp::now(),
                        failures: 0,
                        error: None,
                    }
                });
            self.receivers.insert(name, state);
        }
    }

    /// Fires and resolves alerts. Returns when to do so again if nothing changes.
    pub(crate) fn update(&mut self, evaluation: &Evaluation, now: Timestamp) -> Option<Timestamp> {
        let receivers: Vec<String> = self.receivers.keys().cloned().collect();
        self.alerts.evaluate(evaluation, &receivers, &self.alerting.timing(), now)
    }

    /// Returns the messages that are due now, by receiver, and when the next one is due.
    pub(crate) fn due(&self, now: Timestamp) -> (Vec<(String, Notifications)>, Option<Timestamp>) {
        let mut due = Vec::new();
        let mut later = Vec::new();

        for (name, state) in
            self.receivers.iter().filter(|(_, it)| !it.is_busy && !it.is_heartbeat())
        {
            let batch = self.alerts.pending_for(name);
            let Some(since) = batch.since() else { continue };

            // Cap at `now`, so that a clock that was set back does not delay the message.
            let at = state.next.max(since.min(now) + self.alerting.batch_window());
            if at <= now {
                due.push((name.clone(), batch));
            } else {
                later.push(at);
            }
        }
        (due, later.into_iter().min())
    }

    /// Calls the heartbeat receivers that are due. Returns when the next one is.
    pub(crate) fn send_heartbeats(&mut self, now: Timestamp) -> Option<Timestamp> {
        let idle =
            self.receivers.iter().filter(|(_, state)| state.is_heartbeat() && !state.is_busy);
        let times: Vec<_> = idle.map(|(name, state)| (name.clone(), state.next)).collect();

        let mut later = Vec::new();
        for (name, at) in times {
            // A clock that was set back must not look like a dead server.
            if at <= now || at > after(now, HEARTBEAT_INTERVAL) {
                self.send(name, Notifications::default());
            } else {
                later.push(at);
            }
        }
        later.into_iter().min()
    }

    pub(crate) fn send(&mut self, name: String, batch: Notifications) {
        let Some(state) = self.receivers.get_mut(&name) else { return };
        state.is_busy = true;

        let control = self.alerting.control.clone();
        let receiver = state.entry.receiver.clone();
        let message = Message::new(&batch, control.node_name());
        self.sending.spawn(async move {
            let outcome = deliver(&control, &receiver, &message, MAIL_TIMEOUT).await;
            (name, batch, outcome)
        });
    }

    /// Waits until a message was delivered or has failed, and records that. This is cancel-safe.
    pub(crate) async fn finish_send(&mut self) {
        let Some(joined) = self.sending.join_next().await else {
            return std::future::pending().await;
        };
        let now = Timestamp::now();

        let (name, batch, outcome) = match joined {
            Ok(sent) => sent,
            Err(error) => {
                tracing::error!(%error, "sending an alert panicked");
                for state in self.receivers.values_mut().filter(|state| state.is_busy) {
                    (state.is_busy, state.next) = (false, after(now, MAX_RETRY_DELAY));
                }
                return;
            }
        };
        let Some(state) = self.receivers.get_mut(&name) else { return };
        state.is_busy = false;

        if outcome.delivery == Delivery::Accepted {
            let pause =
                if state.is_heartbeat() { HEARTBEAT_INTERVAL } else { self.alerting.config.quiet };
            (state.failures, state.error) = (0, None);
            state.next = after(now, pause);
        } else {
            state.delay_retry(now);
            state.set_error(outcome.message, now);
        }
        self.alerts.record_delivery(&name, &batch, outcome.delivery, now);
    }

    /// Takes the answers to a test message as the latest word on whether each receiver works.
    pub(crate) fn record_test(&mut self, test: AlertTest) {
        let now = Timestamp::now();

        for answer in test.answers {
            let Some(state) = self.receivers.get_mut(&answer.receiver) else { continue };
            if !answer.ok {
                state.set_error(answer.message, now);
            } else if state.error.take().is_some() {
                (state.failures, state.next) = (0, now);
            }
        }
    }

    pub(crate) fn statuses(&self) -> Vec<AlertReceiver> {
        let status = |state: &ReceiverState| AlertReceiver {
            name: state.entry.receiver.name.clone(),
            kind: state.entry.receiver.kind.as_str().to_owned(),
            error: state.error.as_ref().map(|(message, _)| message.clone()),
            failing_since: state.error.as_ref().map(|(_, since)| *since),
            in_cluster: state.entry.is_in_cluster,
        };
        self.receivers.values().map(status).collect()
    }
}

impl ReceiverState {
    fn is_heartbeat(&self) -> bool {
        self.entry.receiver.kind == ReceiverType::Heartbeat
    }

    fn delay_retry(&mut self, now: Timestamp) {
        let longest = if self.is_heartbeat() { HEARTBEAT_INTERVAL } else { MAX_RETRY_DELAY };
        let delay = INITIAL_RETRY_DELAY.saturating_mul(1 << self.failures.min(16)).min(longest);

        self.next = after(now, delay);
        self.failures = self.failures.saturating_add(1);
    }

    fn set_error(&mut self, message: String, now: Timestamp) {
        let (known, since) = self.error.take().unzip();
        if known.as_ref() != Some(&message) {
            let receiver = &self.entry.receiver.name;
            tracing::warn!(receiver, reason = message, "an alert was not delivered");
        }
        self.error = Some((message, since.unwrap_or(now)));
    }
}

fn after(time: Timestamp, delay: Duration) -> Timestamp {
    time.checked_add(delay).unwrap_or(Timestamp::MAX)
}

/// Sleeps until a time, but wakes every minute in case the clock is set forward.
pub(crate) async fn sleep_until(time: Timestamp) {
    let pause = Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or_default();
    tokio::time::sleep(pause.min(Duration::from_mins(1))).await;
}
