//! The output of replicas as the cluster merges it, and notes on why they do not run.

use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream::FuturesUnordered};
use jiff::Timestamp;
use smr_model::ReasonCode;
use smr_wire::{ApiError, LineKind, LinesQuery, LogCursor, LogScope};

use super::{Feed, RETRY_DELAY, may_be_running, run_id};
use crate::logs::{Line, Origin, line_text};

pub(super) async fn read(feed: &Feed) {
    let notes = feed.request.replicas.iter().map(|name| note_states(feed, name));
    tokio::join!(follow(feed), join_all(notes));
}

async fn follow(feed: &Feed) {
    let (request, names) = (&feed.request, &feed.request.replicas);
    let statuses = names.iter().filter_map(|name| feed.status(name));
    let first = LinesQuery {
        of: statuses.map(|it| LinesQuery::path(&it.key)).collect::<Vec<_>>().join(","),
        containers: if feed.looks_back() { LogScope::All } else { LogScope::Current },
        follow: request.follow,
        tail: request.tail,
        since: request.since.and_then(|it| Timestamp::from_second(it).ok()),
        find: feed.filter.clone(),
        context: true,
        resumable: true,
        ..LinesQuery::default()
    };
    let mut cursor = LogCursor::default();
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

        let error = copy(feed, &first, &mut cursor).await.err().map(|it| it.message);
        if let Some(text) = error.clone().filter(|_| error != last_error) {
            feed.note("", text);
        }
        if !request.follow {
            return;
        }

        tokio::time::sleep(RETRY_DELAY).await;
        if error.is_none() {
            restarts.next().await;
        }
        last_error = error;
    }
}

/// Sends the lines of one stream that the page does not have yet.
async fn copy(feed: &Feed, first: &LinesQuery, cursor: &mut LogCursor) -> Result<(), ApiError> {
    let mut lines = feed.relay.cluster().lines(&cursor.resume(first)).await?;

    while let Some(line) = lines.try_next().await? {
        if !cursor.accept(&line) {
            continue;
        }

        let text = line_text(&line.text);
        let origin = match line.kind {
            LineKind::Stdout => Origin::Stdout,
            LineKind::Stderr => Origin::Stderr,
            LineKind::End => Origin::Note,
            LineKind::Gap => {
                feed.note("", format!("lines of node `{}` are missing: {text}", line.node));
                continue;
            }
            LineKind::Live => continue,
        };
        let (time, replica) = (format!("{:.9}", line.time), line.replica.generated_name().into());
        feed.send(Line { time, replica, origin, text });
    }
    Ok(())
}

/// Sends the reasons for which a replica does not run. How a container has ended is part of the log.
async fn note_states(feed: &Feed, name: &str) {
    if feed.status(name).is_none() {
        return feed.note(name, "replica not found".to_owned());
    }
    if !feed.request.follow {
        return;
    }

    let mut last_note = String::new();
    while let Some(status) = feed.status(name) {
        if let Some(reason) = &status.reason
            && !matches!(reason.code, ReasonCode::Exited | ReasonCode::Completed)
            && !may_be_running(&status)
        {
            let note = format!("{}: {}", status.state, reason.message);
            if note != last_note {
                feed.note(name, note.clone());
                last_note = note;
            }
        }
        feed.wait(name, |it| it != Some(&status)).await;
    }
    feed.note(name, "removed".to_owned());
}
