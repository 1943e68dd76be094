//! Notifies the receivers when the cluster has no leader, which would otherwise do that.
//!
//! Nothing can be stored then, so each manager keeps this one alert in memory.

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use smr_peer::Peers;
use smr_wire::AlertList;

use crate::{
    Alerting,
    condition::{Evaluation, leaderless_condition},
    notifier::{Notifier, sleep_until},
};

/// The most managers that notify of one outage, if they reach each other. One would not do, since each
/// has its own receivers in `smr.toml`.
const MAX_SENDERS: usize = 3;
/// The most managers that are tried to find those.
const MAX_TRIED: usize = 16;
/// How soon a manager that has left the message to others checks that they are still there.
const RECHECK_DELAY: SignedDuration = SignedDuration::from_mins(1);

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

            let mut evaluation = Evaluation::default();
            evaluation.conditions.extend(since.map(leaderless_condition));
            notifier.load_receivers();
            let next_update = notifier.update(&evaluation, now);
            notifier.alerts.mark_saved();

            let (due, mut next_message) = notifier.due(now);
            let has_news = due.iter().any(|(_, batch)| !batch.fired.is_empty());
            if has_news && is_left_to_others(&peers).await {
                next_message = Some(now + RECHECK_DELAY);
            } else {
                for (name, batch) in due {
                    notifier.alerts.mark_sending(&name, &batch, now);
                    notifier.send(name, batch);
                }
            }

            let wake = next_update.into_iter().chain(next_message).min();
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                () = notifier.finish_send() => {}
                () = sleep_until(wake.unwrap_or(now)), if wake.is_some() => {}
            }
        }
    }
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
