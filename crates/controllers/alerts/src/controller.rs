//! The leader's alert controller: evaluates conditions, stores the alerts and notifies receivers.

use jiff::{SignedDuration, Timestamp};
use smr_control::{Error, Reflector};
use smr_keyspace::{
    ALERT_RECEIVERS, ALERTS, ASSIGNMENTS, AUTHORITIES, COPIES, GITOPS, HEALTH, MEMBERS,
    NODE_SETTINGS, NODES, OBJECTS, RECEIVER_SPECS, RELEASES, ROLLOUTS, SCHEDULES, SITES, STATUSES,
    TROUBLES, VERDICTS, VOLUME_DATA,
};
use smr_state::{Op, Txn};
use smr_wire::AlertReceiver;

use crate::{
    Alerting,
    condition::ClusterView,
    notifier::{Notifier, sleep_until},
};

/// The retry delay after a failed read or write of the keyspace.
const STORE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(1);
/// The interval between certificate checks.
const CERT_CHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(1);
/// The maximum number of operations per transaction.
const MAX_TXN_OPS: usize = 500;

impl Alerting {
    /// Runs the controller as the leader of `term`, until the future is dropped.
    pub async fn run(&self, term: u64) {
        let ranges = [
            STATUSES.range(),
            ASSIGNMENTS.range(),
            HEALTH.range(),
            NODES.range(),
            MEMBERS.range(),
            AUTHORITIES.range(),
            NODE_SETTINGS.range(),
            TROUBLES.range(),
            smr_keyspace::ADDRESS_HOOK.range(),
            ROLLOUTS.range(),
            RELEASES.range(),
            VERDICTS.range(),
            GITOPS.range(),
            SITES.range(),
            SCHEDULES.range(),
            smr_keyspace::IMAGE_CHECKS.range(),
            VOLUME_DATA.range(),
            COPIES.range(),
            smr_keyspace::ASIDE_COPIES.range(),
            // Routes and `certkey` objects.
            OBJECTS.range(),
        ];
        let mut changes = Reflector::new(self.control.store(), ranges);
        let mut receiver_changes = Reflector::new(self.control.store(), [RECEIVER_SPECS.range()]);
        let certificates = [smr_keyspace::CERTIFICATES.range(), smr_keyspace::REVOKED.range()];
        let mut certificate_changes = Reflector::new(self.control.store(), certificates);
        let mut tests = self.tests.subscribe();

        let mut driver = loop {
            match Driver::open(self.clone(), term) {
                Ok(driver) => break driver,
                Err(error) => tracing::warn!(%error, "cannot read alerts, retrying"),
            }
            tokio::time::sleep(STORE_RETRY_DELAY.unsigned_abs()).await;
        };
        loop {
            let wake = driver.step().await;
            tokio::select! {
                () = changes.changed() => driver.schedule_evaluation(),
                () = receiver_changes.changed() => driver.notifier.load_receivers(),
                () = certificate_changes.changed() => {
                    driver.next_cert_check = Timestamp::MIN;
                    driver.schedule_evaluation();
                }
                Ok(test) = tests.recv() => driver.notifier.record_test(test),
                () = driver.notifier.finish_send() => {}
                () = sleep_until(wake) => {}
            }
        }
    }
}

/// The controller's state during one leader term.
struct Driver {
    alerting: Alerting,
    term: u64,
    notifier: Notifier,
    /// The receiver states as last persisted.
    stored: Vec<AlertReceiver>,
    view: ClusterView,
    last_evaluation: Timestamp,
    /// The time of the next evaluation.
    next_evaluation: Timestamp,
    /// The time of the next certificate check.
    next_cert_check: Timestamp,
}

impl Driver {
    fn open(alerting: Alerting, term: u64) -> Result<Self, Error> {
        let persisted = alerting.control.events().stored_alerts()?;
        let now = Timestamp::now();

        Ok(Self {
            stored: persisted.receivers.clone(),
            notifier: Notifier::new(alerting.clone(), persisted),
            view: ClusterView::default(),
            last_evaluation: Timestamp::MIN,
            next_evaluation: now,
            next_cert_check: now,
            alerting,
            term,
        })
    }

    /// Schedules an evaluation after a change.
    fn schedule_evaluation(&mut self) {
        let next = self
            .last_evaluation
            .saturating_add(self.alerting.batch_window())
            .unwrap_or(Timestamp::MIN);
        self.next_evaluation = self.next_evaluation.min(next.max(Timestamp::now()));
    }

    /// Performs the work that is due. Returns when to run next.
    async fn step(&mut self) -> Timestamp {
        if self.notifier.statuses() != self.view.receivers {
            self.schedule_evaluation();
        }

        // Also evaluate before sending: changes are read with a delay, and a message must not
        // report a problem that has cleared.
        let now = Timestamp::now();
        if (self.next_evaluation <= now || !self.notifier.due(now).0.is_empty())
            && let Err(error) = self.evaluate(now).await
        {
            tracing::warn!(%error, "cannot evaluate alert conditions, retrying");
            self.next_evaluation = now + STORE_RETRY_DELAY;
        }
        if !self.store().await {
            return now + STORE_RETRY_DELAY;
        }

        // Persist before sending, so that the next leader knows that a message may have been
        // delivered.
        let (due, next_message) = self.notifier.due(now);
        for (name, batch) in &due {
            self.notifier.alerts.mark_sending(name, batch, now);
        }
        if !due.is_empty() && !self.store().await {
            return now + STORE_RETRY_DELAY;
        }
        for (name, batch) in due {
            self.notifier.send(name, batch);
        }

        // A leader that cannot store its alerts does not get here, so the heartbeat stops with them.
        let next_heartbeat = self.notifier.send_heartbeats(Timestamp::now());
        next_message.into_iter().chain(next_heartbeat).fold(self.next_evaluation, Timestamp::min)
    }

    async fn evaluate(&mut self, now: Timestamp) -> Result<(), Error> {
        let control = &self.alerting.control;
        if self.next_cert_check <= now {
            self.view.read_certificates(control, now).await?;
            self.next_cert_check = now + CERT_CHECK_INTERVAL;
        }
        self.view.read(control, None, now).await?;
        self.view.receivers = self.notifier.statuses();

        let evaluation = self.view.evaluate(&self.notifier.alerts.active(), now);
        let wake = self.notifier.update(&evaluation, now);
        self.last_evaluation = now;
        self.next_evaluation = wake.unwrap_or(Timestamp::MAX).min(self.next_cert_check);
        Ok(())
    }

    /// Persists the pending changes. Returns whether that succeeded.
    async fn store(&mut self) -> bool {
        let unstored = self.notifier.alerts.unsaved_changes().into_iter();
        let mut ops: Vec<Op> = unstored
            .map(|(object, alert)| match alert {
                Some(alert) => ALERTS.key(object.to_string().as_str()).put(alert),
                None => ALERTS.key(object.to_string().as_str()).delete(),
            })
            .collect();
        let receivers = self.notifier.statuses();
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

        self.notifier.alerts.mark_saved();
        self.stored = receivers;
        true
    }
}
