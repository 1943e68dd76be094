//! The output of replicas as the cluster merges it, and notes on why they do not run.

use futures_util::TryStreamExt as _;
use jiff::Timestamp;
use smr_model::{ReasonCode, ReplicaState, ReplicaStatus, vocabulary};
use smr_wire::ApiError;

use super::{BATCH_DELAY, Feed, Outbox, RETRY_DELAY};
use crate::logs::Origin;

pub(super) async fn read(feed: &Feed) {
    if feed.first.follow {
        tokio::join!(follow(feed), note_states(feed));
    } else if let Err(error) = copy(feed).await {
        feed.report_outage(&error);
    }
}

/// Never returns.
async fn follow(feed: &Feed) {
    loop {
        let before = runs(&feed.relay.wait_for_replicas(&feed.first, |_| true).await);
        let result = copy(feed).await;
        if let Err(error) = &result {
            feed.report_outage(error);
        }
        tokio::time::sleep(RETRY_DELAY).await;

        // The stream ends when no replica is active, but one may be started again.
        if result.is_ok() {
            let has_news = |all: &[ReplicaStatus]| {
                all.iter().any(|it| !it.state.is_inactive()) || runs(all) != before
            };
            feed.relay.wait_for_replicas(&feed.first, has_news).await;
        }
    }
}

/// Sends the lines of one stream that the page does not have yet.
async fn copy(feed: &Feed) -> Result<(), ApiError> {
    let query = feed.lock().cursor.lines.resume(&feed.first);
    let mut lines = feed.relay.cluster().lines(&query).await?;

    while let Some(line) = lines.try_next().await? {
        feed.send(&line).await;
    }
    Ok(())
}

/// Returns what identifies the present run of each container.
fn runs(statuses: &[ReplicaStatus]) -> Vec<(Option<Timestamp>, String)> {
    statuses.iter().map(|it| (it.started_at, it.container_id.clone())).collect()
}

/// Sends the reasons for which replicas do not run. How a container has ended is part of the log.
/// Never returns.
async fn note_states(feed: &Feed) {
    let mut known: Option<Vec<ReplicaStatus>> = None;
    loop {
        let has_changed = |all: &[ReplicaStatus]| known.as_deref() != Some(all);
        let statuses = feed.relay.wait_for_replicas(&feed.first, has_changed).await;
        feed.write(|outbox| outbox.note_changes(&statuses));

        known = Some(statuses);
        tokio::time::sleep(BATCH_DELAY).await;
    }
}

impl Outbox {
    fn note_changes(&mut self, statuses: &[ReplicaStatus]) {
        let mut former = std::mem::take(&mut self.cursor.reasons);
        for status in statuses {
            let name = status.key.generated_name();
            let mut noted = former.remove(&name).unwrap_or_default();
            if let Some(reason) = why_not_running(status).filter(|it| *it != noted) {
                self.note(&name, Origin::Note, &reason);
                noted = reason;
            }
            self.cursor.reasons.insert(name, noted);
        }

        for name in former.keys() {
            self.note(name, Origin::Note, "removed");
        }
    }
}

fn why_not_running(status: &ReplicaStatus) -> Option<String> {
    use ReplicaState::{ReadinessCheck, ReadinessReady, Running, Start};

    let reason = status.reason.as_ref()?;
    let may_be_running = matches!(status.state, Start | ReadinessCheck | ReadinessReady | Running);
    let is_in_log = matches!(reason.code, ReasonCode::Exited | ReasonCode::Completed);
    let state = vocabulary::state(status.state.as_str());
    (!may_be_running && !is_in_log).then(|| format!("{state}: {}", reason.message))
}
