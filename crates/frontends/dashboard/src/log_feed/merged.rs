//! The output of replicas, as the nodes merge it.
//!
//! During a start-first update a replica has two containers, and its status names one or the other.
//! Only its node can follow both, and read those that were removed before anyone saw their status.

use futures_util::{StreamExt as _, TryStreamExt as _, stream::FuturesUnordered};
use jiff::Timestamp;
use smr_model::ReplicaStatus;
use smr_wire::{ApiError, LineKind, LinesQuery, LogScope};

use super::{Feed, RETRY_DELAY, has_crashed, now, run_id};
use crate::logs::{Line, Origin, line_text};

pub(super) async fn read(feed: &Feed, replicas: Vec<ReplicaStatus>) {
    if feed.looks_back() {
        let since = feed.request.since.and_then(|it| Timestamp::from_second(it).ok());
        return follow(feed, &replicas, LogScope::All, since).await;
    }
    let (crashed, others): (Vec<_>, Vec<_>) = replicas.into_iter().partition(has_crashed);
    let since = crashed.iter().map(start_of_last_two).min().flatten();
    tokio::join!(
        follow(feed, &crashed, LogScope::Both, since),
        follow(feed, &others, LogScope::Current, None)
    );
}

/// Returns a time that includes the present and the previous container. Without one, the node would
/// read all saved logs for their last lines.
fn start_of_last_two(status: &ReplicaStatus) -> Option<Timestamp> {
    status.past.iter().nth_back(1).map(|it| it.ended_at).min(status.started_at)
}

async fn follow(
    feed: &Feed,
    replicas: &[ReplicaStatus],
    containers: LogScope,
    since: Option<Timestamp>,
) {
    let paths: Vec<_> = replicas.iter().map(|it| LinesQuery::path(&it.key)).collect();
    let names: Vec<_> = replicas.iter().map(|it| it.key.generated_name()).collect();
    let mut query = LinesQuery {
        of: paths.join(","),
        containers,
        follow: feed.request.follow,
        tail: feed.request.tail,
        since,
        find: feed.filter.as_ref().map(|it| it.expression.clone()),
        ..LinesQuery::default()
    };
    let mut last_error = None;
    while names.iter().any(|name| feed.status(name).is_some()) {
        // The stream ends when no replica is active, but one may be started again.
        let restart = |name| {
            let run = run_id(feed.status(name).as_ref());
            feed.wait(name, move |it| {
                it.is_some_and(|it| !it.state.is_inactive()) || run_id(it) != run
            })
        };
        let mut restarts: FuturesUnordered<_> =
            names.iter().map(String::as_str).map(restart).collect();
        let error = copy(feed, &mut query).await.err().map(|it| it.message);
        if let Some(text) = error.clone().filter(|_| error != last_error) {
            note(feed, text);
        }
        if !query.follow {
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        if error.is_none() {
            restarts.next().await;
        }
        last_error = error;
    }
}

/// Sends the lines of one stream, and changes `query` to resume after them.
async fn copy(feed: &Feed, query: &mut LinesQuery) -> Result<(), ApiError> {
    let mut lines = feed.relay.cluster().lines(query).await?;
    while let Some(line) = lines.try_next().await? {
        let text = line_text(&line.text);
        let origin = match line.kind {
            LineKind::Stdout => Origin::Stdout,
            LineKind::Stderr => Origin::Stderr,
            LineKind::End => Origin::Note,
            LineKind::Gap => {
                note(feed, format!("lines of node `{}` are missing: {text}", line.node));
                continue;
            }
            LineKind::Live => continue,
        };
        (query.containers, query.tail) = (LogScope::Both, None);
        query.since = query.since.max(Some(line.time));
        let (time, replica) = (format!("{:.9}", line.time), line.replica.generated_name().into());
        feed.send(Line { time, replica, origin, text });
    }
    Ok(())
}

/// Sends a note that concerns no single replica.
fn note(feed: &Feed, text: String) {
    feed.send(Line { time: now(), replica: "".into(), origin: Origin::Note, text });
}
