//! The log of one run of a job.

use futures_util::TryStreamExt as _;
use jiff::Timestamp;
use smr_model::ReplicaKey;
use smr_wire::{ApiError, Code, LineKind, LogLine, LogQuery};

use super::{ALL_NODES, Feed, RETRY_DELAY};
use crate::logs::{Origin, Splitter};

pub(super) async fn read(feed: &Feed, job: &str, run: u64) {
    let statuses = feed.relay.wait_for_replicas(&feed.first, |_| true).await;
    let Some(status) = statuses.first() else {
        return feed.report_outage(&ApiError::new(Code::NotFound, "the job has no replica"));
    };

    while let Err(error) = copy(feed, &status.key, job, run).await {
        feed.report_outage(&error);
        let is_transient = matches!(
            error.code,
            Code::Unavailable | Code::NoLeader | Code::NoQuorum | Code::Timeout
        );
        if !is_transient || !feed.first.follow {
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Sends the lines of one stream that the page does not have yet.
async fn copy(feed: &Feed, replica: &ReplicaKey, job: &str, run: u64) -> Result<(), ApiError> {
    // The lines of a run name no node.
    let resumed = feed.lock().cursor.lines.resume_node("", &feed.first);
    let query = LogQuery {
        job: Some(job.to_owned()),
        run: Some(run),
        follow: resumed.follow,
        tail: resumed.tail,
        since: resumed.since.map(Timestamp::as_second),
        find: resumed.find,
        timestamps: true,
        ..LogQuery::default()
    };
    let log_line = |is_stderr: bool, (time, text): (Option<Timestamp>, String)| {
        let kind = if is_stderr { LineKind::Stderr } else { LineKind::Stdout };
        let time = time.unwrap_or_else(Timestamp::now);
        LogLine { replica: replica.clone(), ..LogLine::notice(kind, time, text) }
    };

    let name = replica.generated_name();
    let mut log = feed.relay.cluster().logs(&replica.group, &name, query).await?;
    feed.write(|outbox| outbox.note(ALL_NODES, Origin::CaughtUp, ""));

    let mut splitter = Splitter::default();
    while let Some(chunk) = log.try_next().await? {
        for line in splitter.push(chunk.stderr, &chunk.data) {
            feed.send(&log_line(chunk.stderr, line)).await;
        }
    }
    for (is_stderr, line) in splitter.finish() {
        feed.send(&log_line(is_stderr, line)).await;
    }
    Ok(())
}
