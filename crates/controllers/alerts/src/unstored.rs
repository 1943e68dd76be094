//! Notifies the receivers of the problems that keep alerts from being stored: the cluster has no leader, or
//! its leader cannot write.
//!
//! The alert controller sends nothing then, so each manager keeps these alerts in memory.

use std::time::Duration;

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use smr_model::ProblemSubject;
use smr_peer::Peers;
use smr_wire::AlertList;

use crate::{
    Alerting,
    condition::{Condition, Evaluation, WriteFault, WriteFaultCause, leaderless_condition},
    notifier::{Notifier, sleep_until},
};

/// The most managers that notify of one outage, if they reach each other. One would not do, since each
/// has its own receivers in `smr.toml`.
const MAX_SENDERS: usize = 3;
/// The most managers that are tried to find those.
const MAX_TRIED: usize = 16;
/// How soon a manager that has left the message to others checks that they are still there.
const RECHECK_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// How often the leader looks whether it could write. No event tells when a disk fills or is cleared.
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Alerting {
    /// Runs on every manager, until the future is dropped.
    pub async fn notify_without_leader(&self, peers: Peers) {
        let mut leadership = self.control.store().leadership();
        let mut notifier = Notifier::new(self.clone(), AlertList::default());

        loop {
            let now = Timestamp::now();
            let has_leader = leadership.borrow_and_update().leader.is_some();
            let since = (!has_leader).then(|| self.leaderless_since.borrow().unwrap_or(now));
            self.leaderless_since.send_replace(since);

            let wake = notify(&mut notifier, since.map(leaderless_condition), Some(&peers)).await;
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                () = notifier.finish_send() => {}
                () = sleep_until(wake.unwrap_or(now)), if wake.is_some() => {}
            }
        }
    }

    /// Runs on every manager, until the future is dropped.
    pub async fn notify_while_unwritable(&self) {
        let checking = async {
            loop {
                self.check_store().await;
                tokio::time::sleep(STORE_CHECK_INTERVAL).await;
            }
        };
        let notifying = async {
            let mut faults = self.write_fault.subscribe();
            let mut notifier = Notifier::new(self.clone(), AlertList::default());

            loop {
                let condition = faults.borrow_and_update().as_ref().map(WriteFault::condition);
                let wake = notify(&mut notifier, condition, None).await;
                tokio::select! {
                    Ok(()) = faults.changed() => {}
                    () = notifier.finish_send() => {}
                    () = sleep_until(wake.unwrap_or_default()), if wake.is_some() => {}
                }
            }
        };
        tokio::join!(checking, notifying);
    }

    async fn check_store(&self) {
        let cause = self.write_fault_cause().await;

        self.write_fault.send_if_modified(|fault| {
            let has_changed = fault.as_ref().map(|it| &it.cause) != cause.as_ref();
            if has_changed {
                let (node, since) = (self.control.node_name().to_owned(), Timestamp::now());
                *fault = cause.map(|cause| WriteFault { node, cause, since });
            }
            has_changed
        });
    }

    /// Only the leader counts: the disk of another node stops no change, and the leader reports that node.
    async fn write_fault_cause(&self) -> Option<WriteFaultCause> {
        let store = self.control.store();
        if !store.is_leader() {
            return None;
        }
        // On a stalled disk, the check for space could block for ever.
        if store.disk_stalled().is_some() {
            return Some(WriteFaultCause::DiskStalled);
        }

        match store.check_disk_space().await {
            Err(smr_store::Error::DiskFull { dir }) => Some(WriteFaultCause::DiskFull(dir)),
            _ => None,
        }
    }
}

/// Fires or resolves the alert of one condition, and sends what is due. With `peers`, the other managers see the
/// same condition. Returns when to do so again if nothing changes.
async fn notify(
    notifier: &mut Notifier,
    condition: Option<(ProblemSubject, Condition)>,
    peers: Option<&Peers>,
) -> Option<Timestamp> {
    let now = Timestamp::now();
    let evaluation =
        Evaluation { conditions: condition.into_iter().collect(), ..Evaluation::default() };
    notifier.load_receivers();
    let next_update = notifier.update(&evaluation, now);
    notifier.alerts.mark_saved();

    let (due, mut next_message) = notifier.due(now);
    let has_news = due.iter().any(|(_, batch)| !batch.fired.is_empty());
    if has_news
        && let Some(peers) = peers
        && is_left_to_others(peers).await
    {
        next_message = Some(now + RECHECK_DELAY);
    } else {
        for (name, batch) in due {
            notifier.alerts.mark_sending(&name, &batch, now);
            notifier.send(name, batch);
        }
    }
    next_update.into_iter().chain(next_message).min()
}

/// Returns whether enough managers with lower ids are alive. Either they send the message, or they have a
/// leader, which reports this node.
async fn is_left_to_others(peers: &Peers) -> bool {
    let mut earlier = peers.managers();
    earlier.retain(|id| *id < peers.id());
    if earlier.len() < MAX_SENDERS {
        return false;
    }

    let answers = join_all(earlier.iter().take(MAX_TRIED).map(|id| peers.reach(*id))).await;
    answers.iter().filter(|answer| answer.reachable).count() >= MAX_SENDERS
}
