//! The log of one run of a job.

use futures_util::TryStreamExt as _;
use smr_wire::{ApiError, LogQuery};

use super::{Feed, now};
use crate::logs::{Line, Origin, Splitter};

pub(super) async fn read(feed: &Feed, replica: &str, job: &str, run: u64) -> Result<(), ApiError> {
    let request = &feed.request;
    let query = LogQuery {
        job: Some(job.to_owned()),
        run: Some(run),
        follow: request.follow,
        tail: request.tail,
        since: request.since,
        find: feed.filter.clone(),
        timestamps: true,
        ..LogQuery::default()
    };
    let send = |is_stderr: bool, (time, text): (Option<String>, String)| {
        let origin = if is_stderr { Origin::Stderr } else { Origin::Stdout };
        feed.send(Line { time: time.unwrap_or_else(now), replica: replica.into(), origin, text });
    };

    let mut log = feed.relay.cluster().logs(&request.group, replica, query).await?;
    let mut splitter = Splitter::default();
    while let Some(chunk) = log.try_next().await? {
        for line in splitter.push(chunk.stderr, &chunk.data) {
            send(chunk.stderr, line);
        }
    }
    for (is_stderr, line) in splitter.finish() {
        send(is_stderr, line);
    }
    Ok(())
}
