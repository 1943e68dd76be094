//! The leader's alert controller: evaluates conditions and notifies receivers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_cluster_admin::ControlExt as _;
use smr_config::{Alerts, Receiver};
use smr_control::{Control, Error, Reflector};
use smr_keyspace::{
    ALERT_RECEIVERS, ALERTS, ASSIGNMENTS, GITOPS, HEALTH, NODE_SETTINGS, NODES, OBJECTS, RELEASES,
    ROLLOUTS, SITES, STATUSES,
};
use smr_state::{Op, Txn};
use smr_wire::{Alert, AlertAnswer, AlertReceiver, AlertTest, ReplicaQuery};
use tokio::task::{JoinError, JoinSet};

use crate::{
    condition::{ClusterView, Condition},
    deliver::{Failure, deliver},
    message::Message,
    state::{AlertState, Delivery, Notifications, Timing},
};

/// The initial retry delay for a receiver; it doubles with each failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);
/// The timeout for one mail. Servers may delay their greeting and scan the message before they
/// reply.
const MAIL_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for a test mail, which must finish before its API request times out.
const TEST_MAIL_TIMEOUT: Duration = Duration::from_secs(20);
/// The retry delay after a failed read or write of the keyspace.
const STORE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(1);
/// The interval between certificate checks.
const CERT_CHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(1);
/// The maximum sleep, in case the clock is set forward.
const MAX_SLEEP: SignedDuration = SignedDuration::from_secs(60);
/// The maximum number of operations per transaction.
const MAX_TXN_OPS: usize = 500;

/// The alerting service. Clones share their state.
#[derive(Debug, Clone)]
pub struct Alerting {
    control: Control,
    config: Arc<Alerts>,
}

/// The result of sending: receiver name, notifications and outcome.
type SendResult = (String, Notifications, Result<String, Failure>);

impl Alerting {
    /// Creates the service for the cluster of `control`, with this node's `[alerts]` settings.
    pub fn new(control: Control, config: Alerts) -> Self {
        Self { control: control.with_stale_reads(true), config: Arc::new(config) }
    }

    /// Runs the controller as the leader of `term`, until the future is dropped.
    pub async fn run(&self, term: u64) {
        let ranges = [
            STATUSES.range(),
            ASSIGNMENTS.range(),
            HEALTH.range(),
            NODES.range(),
            NODE_SETTINGS.range(),
            ROLLOUTS.range(),
            RELEASES.range(),
            smr_keyspace::VERDICTS.range(),
            GITOPS.range(),
            SITES.range(),
            smr_keyspace::SCHEDULES.range(),
            smr_keyspace::VOLUME_DATA.range(),
            smr_keyspace::COPIES.range(),
            // Routes and `certkey` objects.
            OBJECTS.range(),
        ];
        let mut changes = Reflector::new(self.control.store(), ranges);
        let mut driver = loop {
            match Driver::open(self.clone(), term) {
                Ok(driver) => break driver,
                Err(error) => tracing::warn!(%error, "cannot read alerts, retrying"),
            }
            tokio::time::sleep(STORE_RETRY_DELAY.unsigned_abs()).await;
        };
        loop {
            let wake = driver.step().await;
            let pause = wake.min(Timestamp::now() + MAX_SLEEP).duration_since(Timestamp::now());
            tokio::select! {
                () = changes.changed() => driver.schedule_evaluation(),
                Some(ended) = driver.sending.join_next() => driver.finish_send(ended),
                () = tokio::time::sleep(pause.max(SignedDuration::ZERO).unsigned_abs()) => {}
            }
        }
    }

    /// Returns what is wrong now. Unlike alerts, these begin and end without a delay.
    pub async fn problems(&self) -> Result<Vec<Alert>, Error> {
        /// How long something may wait, as in the dashboard.
        const PATIENCE: SignedDuration = SignedDuration::from_mins(1);
        let (mut view, now) = (ClusterView::default(), Timestamp::now());
        view.read_certificates(&self.control, now).await?;
        view.read(&self.control, now).await?;
        let stored =
            self.control.stored_alerts()?.items.into_iter().filter(|it| it.ended.is_none());
        let mut all: BTreeMap<_, _> = stored.map(|it| (it.object.clone(), it)).collect();
        let mut evaluation = view.evaluate(&all.keys().cloned().collect(), now);
        for (object, condition) in view.crash_loops(now) {
            evaluation.conditions.entry(object).or_insert(condition);
        }
        all.retain(|object, _| !evaluation.is_healthy(object));
        for (object, it) in evaluation.conditions {
            let known = all.get(&object).map(|it| it.since);
            if known.is_some() || !it.is_waiting || it.since + PATIENCE < now {
                let Condition { node, state, reason, help, since, .. } = it;
                let alert = Alert {
                    object: object.clone(),
                    node,
                    state,
                    reason,
                    help,
                    since: known.unwrap_or(since),
                    ended: None,
                    removed: false,
                    changed_at: now,
                    times: 1,
                    last_notifications: BTreeMap::new(),
                };
                all.insert(object, alert);
            }
        }
        Ok(all.into_values().collect())
    }

    /// Sends a test message to every receiver.
    pub async fn test(&self) -> AlertTest {
        let node = self.control.node_name();
        let mut tests = JoinSet::new();
        for (index, receiver) in self.config.receivers.iter().cloned().enumerate() {
            let (control, message) = (self.control.clone(), Message::test(&receiver.name, node));
            tests.spawn(async move {
                let answer = deliver(&control, &receiver, &message, TEST_MAIL_TIMEOUT).await;
                let ok = answer.is_ok();
                let message = answer.unwrap_or_else(|failure| failure.message);
                let kind = receiver.kind.as_str().to_owned();
                (index, AlertAnswer { receiver: receiver.name, kind, ok, message })
            });
        }
        let answers: BTreeMap<usize, AlertAnswer> = tests.join_all().await.into_iter().collect();
        AlertTest { node: node.to_owned(), answers: answers.into_values().collect() }
    }

    /// Returns the batching window for notifications, which is also the minimum interval between
    /// evaluations.
    fn batch_window(&self) -> SignedDuration {
        SignedDuration::try_from(self.config.after / 2).unwrap_or(STORE_RETRY_DELAY)
    }
}

impl ClusterView {
    async fn read_certificates(&mut self, control: &Control, now: Timestamp) -> Result<(), Error> {
        self.certificates = control.admin().certificates(now).await?.items;
        match control.admin().authorities_info(now).await {
            Ok(info) => self.authorities = info.authorities,
            Err(error) => tracing::warn!(%error, "cannot read the CA expiry date"),
        }
        Ok(())
    }

    async fn read(&mut self, control: &Control, now: Timestamp) -> Result<(), Error> {
        self.replicas = control.replicas(&ReplicaQuery::default()).await?.items;
        self.nodes = control.nodes().await?.items;
        self.rollouts = control.rollouts().await?.1;
        self.stopped = control.stopped_releases()?;
        let releases = control.scan(RELEASES.query())?.kvs;
        self.releases = RELEASES.readable(&releases).map(|(group, it, _)| (group, it)).collect();
        // The release of a removed project is kept for a while.
        self.releases.retain(|group, _| self.replicas.iter().any(|it| it.key.group == *group));
        self.gitops = control.gitops(None).await?.items;
        self.jobs = control.jobs().await?.items;
        match control.data_plan().data_problems() {
            Ok(problems) => self.data = problems,
            // One damaged record must not silence all other alerts.
            Err(error) => tracing::debug!(%error, "cannot read the state of the volumes"),
        }
        (self.routes, self.unavailable) = smr_certificates::route_statuses(control, now).await?;
        Ok(())
    }
}

/// The delivery state of one receiver.
struct ReceiverState {
    receiver: Receiver,
    is_busy: bool,
    /// The earliest time for the next message.
    next: Timestamp,
    failures: u32,
    error: Option<String>,
}

/// The controller's state during one leader term.
struct Driver {
    alerting: Alerting,
    term: u64,
    alerts: AlertState,
    receivers: BTreeMap<String, ReceiverState>,
    /// The receiver states as last persisted.
    stored: Vec<AlertReceiver>,
    sending: JoinSet<SendResult>,
    view: ClusterView,
    last_evaluation: Timestamp,
    /// The time of the next evaluation.
    next_evaluation: Timestamp,
    /// The time of the next certificate check.
    next_cert_check: Timestamp,
}

impl Driver {
    fn open(alerting: Alerting, term: u64) -> Result<Self, Error> {
        let persisted = alerting.control.stored_alerts()?;
        let now = Timestamp::now();
        let error =
            |name: &str| persisted.receivers.iter().find(|it| it.name == name)?.error.clone();
        let state = |receiver: &Receiver| {
            let error = error(&receiver.name);
            let receiver = receiver.clone();
            let state = ReceiverState { receiver, is_busy: false, next: now, failures: 0, error };
            (state.receiver.name.clone(), state)
        };
        Ok(Self {
            receivers: alerting.config.receivers.iter().map(state).collect(),
            alerts: AlertState::open(persisted.items),
            stored: persisted.receivers,
            sending: JoinSet::new(),
            view: ClusterView::default(),
            last_evaluation: Timestamp::MIN,
            next_evaluation: now,
            next_cert_check: now,
            alerting,
            term,
        })
    }

    /// Schedules an evaluation after a change in the keyspace.
    fn schedule_evaluation(&mut self) {
        let next = self
            .last_evaluation
            .saturating_add(self.alerting.batch_window())
            .unwrap_or(Timestamp::MIN);
        self.next_evaluation = self.next_evaluation.min(next.max(Timestamp::now()));
    }

    /// Performs the work that is due. Returns when to run next.
    async fn step(&mut self) -> Timestamp {
        let now = Timestamp::now();
        // Also evaluate before sending: changes are read with a delay, and a message must not
        // report a problem that has cleared.
        if (self.next_evaluation <= now || !self.due(now).0.is_empty())
            && let Err(error) = self.evaluate(now).await
        {
            tracing::warn!(%error, "cannot evaluate alert conditions, retrying");
            self.next_evaluation = now + STORE_RETRY_DELAY;
        }
        if !self.store().await {
            return now + STORE_RETRY_DELAY;
        }
        let (due, next) = self.due(now);
        for (name, batch) in &due {
            self.alerts.mark_sending(name, batch, now);
        }
        // Persist before sending, so that the next leader knows that a message may have been
        // delivered.
        if !due.is_empty() && !self.store().await {
            return now + STORE_RETRY_DELAY;
        }
        for (name, batch) in due {
            self.send(name, batch);
        }
        next.map_or(self.next_evaluation, |next| next.min(self.next_evaluation))
    }

    async fn evaluate(&mut self, now: Timestamp) -> Result<(), Error> {
        let control = &self.alerting.control;
        if self.next_cert_check <= now {
            self.view.read_certificates(control, now).await?;
            self.next_cert_check = now + CERT_CHECK_INTERVAL;
        }
        self.view.read(control, now).await?;
        let config = &self.alerting.config;
        let timing = Timing { after: config.after, waiting: config.waiting, quiet: config.quiet };
        let receivers: Vec<String> = self.receivers.keys().cloned().collect();
        let survey = self.view.evaluate(&self.alerts.active(), now);
        let wake = self.alerts.evaluate(&survey, &receivers, &timing, now);
        let wake = wake.into_iter().chain(self.view.next_deadline(now)).min();
        self.last_evaluation = now;
        self.next_evaluation = wake.unwrap_or(Timestamp::MAX).min(self.next_cert_check);
        Ok(())
    }

    /// Returns the messages that are due now, by receiver, and when the next one is due.
    fn due(&self, now: Timestamp) -> (Vec<(String, Notifications)>, Option<Timestamp>) {
        let mut due = Vec::new();
        let mut next: Option<Timestamp> = None;
        for (name, state) in self.receivers.iter().filter(|(_, state)| !state.is_busy) {
            let batch = self.alerts.pending_for(name);
            let Some(since) = batch.since() else { continue };
            // Cap at `now`, so that a clock that was set back does not delay the message.
            let at = state.next.max(since.min(now) + self.alerting.batch_window());
            if at <= now {
                due.push((name.clone(), batch));
            } else {
                next = Some(next.map_or(at, |next| next.min(at)));
            }
        }
        (due, next)
    }

    fn send(&mut self, name: String, batch: Notifications) {
        let Some(state) = self.receivers.get_mut(&name) else { return };
        state.is_busy = true;
        let (control, receiver) = (self.alerting.control.clone(), state.receiver.clone());
        let message = Message::new(&batch, control.node_name());
        self.sending.spawn(async move {
            let result = deliver(&control, &receiver, &message, MAIL_TIMEOUT).await;
            (name, batch, result)
        });
    }

    fn finish_send(&mut self, joined: Result<SendResult, JoinError>) {
        let now = Timestamp::now();
        let (name, batch, result) = match joined {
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
        let outcome = match result {
            Ok(_) => {
                (state.failures, state.error) = (0, None);
                state.next = after(now, self.alerting.config.quiet);
                Delivery::Accepted
            }
            Err(Failure { message, delivery: outcome }) => {
                let delay = INITIAL_RETRY_DELAY
                    .saturating_mul(1 << state.failures.min(16))
                    .min(MAX_RETRY_DELAY);
                state.next = after(now, delay);
                state.failures = state.failures.saturating_add(1);
                if state.error.as_ref() != Some(&message) {
                    tracing::warn!(receiver = name, reason = message, "an alert was not delivered");
                }
                state.error = Some(message);
                outcome
            }
        };
        self.alerts.record_delivery(&name, &batch, outcome, now);
    }

    /// Persists the pending changes. Returns whether that succeeded.
    async fn store(&mut self) -> bool {
        let unstored = self.alerts.unsaved_changes().into_iter();
        let mut ops: Vec<Op> = unstored
            .map(|(object, alert)| match alert {
                Some(alert) => ALERTS.key(object).put(alert),
                None => ALERTS.key(object).delete(),
            })
            .collect();
        let receivers: Vec<AlertReceiver> =
            self.receivers.values().map(ReceiverState::state).collect();
        if receivers != self.stored {
            ops.push(ALERT_RECEIVERS.put(&receivers));
        }
        while !ops.is_empty() {
            let rest = ops.split_off(ops.len().min(MAX_TXN_OPS));
            let txn = ops.into_iter().fold(Txn::new(), Txn::then);
            if let Err(error) = self.alerting.control.store().txn_local(self.term, txn).await {
                tracing::debug!(%error, "cannot store alerts, retrying");
                return false;
            }
            ops = rest;
        }
        self.alerts.mark_saved();
        self.stored = receivers;
        true
    }
}

impl ReceiverState {
    fn state(&self) -> AlertReceiver {
        AlertReceiver {
            name: self.receiver.name.clone(),
            kind: self.receiver.kind.as_str().to_owned(),
            error: self.error.clone(),
        }
    }
}

fn after(time: Timestamp, delay: Duration) -> Timestamp {
    time.checked_add(delay).unwrap_or(Timestamp::MAX)
}
