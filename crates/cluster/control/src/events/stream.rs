//! Shared implementation of event streams and watches: ordered changes, with heartbeats while idle.

use std::{collections::VecDeque, time::Duration};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use smr_state::{KeyRange, Revision};
use smr_store::{Store, Watch, WatchBatch};
use smr_wire::StreamItem;
use tokio::time::{Instant, timeout_at};

use crate::Error;

/// Interval of progress notifications on an idle stream.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Polling interval for state that is not in the keyspace.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A response stream. Errors are delivered as a final [`StreamItem::Error`].
pub(crate) type Items = BoxStream<'static, StreamItem>;

/// Converts changes to stream items.
pub(crate) trait Translate: Send + 'static {
    /// Returns the items for one keyspace change.
    fn change(&mut self, batch: WatchBatch) -> Result<Vec<StreamItem>, Error>;

    /// Returns whether the stream also needs polling.
    fn needs_polling(&self) -> bool {
        false
    }

    /// Polls for deferred updates and for changes outside the keyspace.
    fn poll(&mut self) -> Result<Vec<StreamItem>, Error> {
        Ok(Vec::new())
    }
}

impl<F> Translate for F
where
    F: FnMut(WatchBatch) -> Result<Vec<StreamItem>, Error> + Send + 'static,
{
    fn change(&mut self, batch: WatchBatch) -> Result<Vec<StreamItem>, Error> {
        self(batch)
    }
}

struct State<T> {
    watch: Watch,
    store: Store,
    ready: VecDeque<StreamItem>,
    translate: T,
    /// Time of the next poll.
    next_poll: Option<Instant>,
    /// Start of the current idle period, and the revision at that time.
    idle_since: Option<(Instant, Revision)>,
    ended: bool,
}

/// Streams `initial`, followed by the translated changes of `range` from revision `from`.
pub(crate) fn follow(
    store: &Store,
    initial: Vec<StreamItem>,
    range: KeyRange,
    from: Revision,
    translate: impl Translate,
) -> Result<Items, Error> {
    let state = State {
        watch: store.watch(range, Some(from))?,
        store: store.clone(),
        ready: initial.into(),
        next_poll: translate.needs_polling().then(|| Instant::now() + POLL_INTERVAL),
        translate,
        idle_since: None,
        ended: false,
    };
    Ok(stream::unfold(state, next).boxed())
}

async fn next<T: Translate>(mut state: State<T>) -> Option<(StreamItem, State<T>)> {
    loop {
        if let Some(item) = state.ready.pop_front() {
            state.idle_since = None;
            return Some((item, state));
        }
        if state.ended {
            return None;
        }
        let now = Instant::now();
        if state.next_poll.is_some_and(|due| due <= now) {
            state.next_poll = Some(now + POLL_INTERVAL);
            let polled = state.translate.poll();
            state.enqueue(polled);
            continue;
        }
        // If the watch stays idle for the whole interval, everything up to this revision has been
        // delivered.
        let revision = state.store.revision();
        let (since, revision) = *state.idle_since.get_or_insert((now, revision));
        if since + PROGRESS_INTERVAL <= now {
            state.idle_since = None;
            return Some((StreamItem::Progress(revision), state));
        }
        let wake = state
            .next_poll
            .map_or(since + PROGRESS_INTERVAL, |due| due.min(since + PROGRESS_INTERVAL));
        match timeout_at(wake, state.watch.next()).await {
            Err(_) => {}
            Ok(None) => return None,
            Ok(Some(batch)) => {
                state.idle_since = None;
                let items =
                    batch.map_err(Error::from).and_then(|batch| state.translate.change(batch));
                state.enqueue(items);
            }
        }
    }
}

impl<T> State<T> {
    fn enqueue(&mut self, result: Result<Vec<StreamItem>, Error>) {
        match result {
            Ok(items) => self.ready.extend(items),
            Err(error) => {
                self.ended = true;
                self.ready.push_back(StreamItem::Error(error.into()));
            }
        }
    }
}
