//! An event stream that resumes automatically after a connection loss.

use std::time::Duration;

use futures_util::{StreamExt as _, stream::BoxStream};
use smr_cli_runtime::{error::Error, output::Printer};
use smr_client::Client;
use smr_model::Event;
use smr_wire::{EventQuery, StreamItem};

const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// A reconnecting event stream.
pub(super) struct EventFollower {
    client: Client,
    printer: Printer,
    query: EventQuery,
    stream: Option<BoxStream<'static, Result<StreamItem, smr_client::Error>>>,
    position: StreamPosition,
    backoff: Option<Duration>,
}

/// The stream position: all events before `revision` were delivered, and `seen` events at it.
#[derive(Debug, Default, PartialEq, Eq)]
struct StreamPosition {
    revision: Option<u64>,
    seen: u64,
    skip: u64,
}

impl StreamPosition {
    /// Records an event and returns whether it is new.
    fn record(&mut self, revision: u64) -> bool {
        if self.revision == Some(revision) && self.skip > 0 {
            self.skip -= 1;
            return false;
        }
        self.skip = 0;
        match self.revision {
            Some(at) if at == revision => self.seen += 1,
            Some(at) if at > revision => return false,
            _ => (self.revision, self.seen) = (Some(revision), 1),
        }
        true
    }

    /// Records a progress notification: all events up to `revision` were sent.
    fn progress(&mut self, revision: u64) {
        if self.revision.is_none_or(|at| at <= revision) {
            (self.revision, self.seen) = (Some(revision + 1), 0);
        }
        self.skip = 0;
    }

    /// Returns the revision to resume from, and prepares to skip duplicates.
    fn resume(&mut self) -> Option<u64> {
        self.skip = self.seen;
        self.revision
    }
}

impl EventFollower {
    pub(super) fn new(client: Client, printer: Printer, query: EventQuery) -> Self {
        Self {
            client,
            printer,
            query,
            stream: None,
            position: StreamPosition::default(),
            backoff: None,
        }
    }

    /// Returns the next event. Fails if the first connection fails or the cluster rejects the
    /// request.
    pub(super) async fn next(&mut self) -> Result<Event, Error> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.connect().await?;
                continue;
            };
            match stream.next().await {
                Some(Ok(StreamItem::Event(event))) => {
                    if self.position.record(event.revision) {
                        return Ok(event);
                    }
                }
                Some(Ok(StreamItem::Progress(revision))) => self.position.progress(revision),
                Some(Ok(_)) => {}
                Some(Err(err)) if !err.is_unreachable() => return Err(err.into()),
                Some(Err(_)) | None => {
                    self.printer.note("note: connection lost, reconnecting");
                    self.stream = None;
                }
            }
        }
    }

    async fn connect(&mut self) -> Result<(), Error> {
        if let Some(from) = self.position.resume() {
            self.query.from = Some(from);
            self.query.new = false;
        }
        if let Some(pause) = self.backoff {
            tokio::time::sleep(pause).await;
        }
        match self.client.follow_events(&self.query).await {
            Ok(stream) => {
                self.stream = Some(stream);
                self.backoff = Some(MIN_BACKOFF);
                Ok(())
            }
            Err(err) => match self.backoff {
                Some(pause) if err.is_unreachable() => {
                    self.backoff = Some((pause * 2).min(MAX_BACKOFF));
                    Ok(())
                }
                _ => Err(err.into()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_event_is_duplicated_or_skipped() {
        let mut place = StreamPosition::default();
        assert!(place.record(4) && place.record(7) && place.record(7));
        assert_eq!(place.resume(), Some(7));
        // The first two events of revision 7 are duplicates; the third is new.
        assert!(!place.record(7) && !place.record(7) && place.record(7));
        assert!(place.record(8));
        place.progress(12);
        assert_eq!(place.resume(), Some(13));
        assert!(place.record(13));
    }

    #[test]
    fn deduplication_ends_with_the_next_revision() {
        let mut place = StreamPosition::default();
        assert!(place.record(7) && place.record(7));
        place.resume();
        assert!(!place.record(7));
        assert!(place.record(9), "the cluster may have forgotten the second one");
        assert!(!place.record(8), "revisions do not go back");
    }
}
