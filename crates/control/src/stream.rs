//! Shared implementation of event streams and watches: ordered changes, with heartbeats while idle.

use std::{collections::VecDeque, time::Duration};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use smr_state::{KeyRange, Revision};
use smr_store::{Store, Watch, WatchBatch};
use smr_wire::StreamItem;
use tokio::time::{Instant, timeout_at};

use crate::Error;

/// Interval of progress notifications on an idle stream.
const PROGRESS: Duration = Duration::from_secs(15);
/// Polling interval for state that is not in the keyspace.
const LOOK: Duration = Duration::from_secs(1);

/// A response stream. Errors are delivered as a final [`StreamItem::Error`].
pub(crate) type Items = BoxStream<'static, StreamItem>;

/// Converts changes to stream items.
pub(crate) trait Translate: Send + 'static {
    /// Returns the items for one keyspace change.
    fn change(&mut self, batch: WatchBatch) -> Result<Vec<StreamItem>, Error>;

    /// Returns whether the stream also needs polling.
    fn looks(&self) -> bool {
        false
    }

    /// Polls for deferred updates and for changes outside the keyspace.
    fn look(&mut self) -> Result<Vec<StreamItem>, Error> {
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
    look: Option<Instant>,
    /// Start of the current idle period, and the revision at that time.
    quiet: Option<(Instant, Revision)>,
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
        look: translate.looks().then(|| Instant::now() + LOOK),
        translate,
        quiet: None,
        ended: false,
    };
    Ok(stream::unfold(state, next).boxed())
}

async fn next<T: Translate>(mut state: State<T>) -> Option<(StreamItem, State<T>)> {
    loop {
        if let Some(item) = state.ready.pop_front() {
            state.quiet = None;
            return Some((item, state));
        }
        if state.ended {
            return None;
        }
        let now = Instant::now();
        if state.look.is_some_and(|due| due <= now) {
            state.look = Some(now + LOOK);
            let polled = state.translate.look();
            state.take(polled);
            continue;
        }
        // If the watch stays idle for the whole interval, everything up to this revision has been
        // delivered.
        let revision = state.store.revision();
        let (since, revision) = *state.quiet.get_or_insert((now, revision));
        if since + PROGRESS <= now {
            state.quiet = None;
            return Some((StreamItem::Progress(revision), state));
        }
        let wake = state.look.map_or(since + PROGRESS, |due| due.min(since + PROGRESS));
        match timeout_at(wake, state.watch.next()).await {
            Err(_) => {}
            Ok(None) => return None,
            Ok(Some(batch)) => {
                state.quiet = None;
                let items =
                    batch.map_err(Error::from).and_then(|batch| state.translate.change(batch));
                state.take(items);
            }
        }
    }
}

impl<T> State<T> {
    fn take(&mut self, result: Result<Vec<StreamItem>, Error>) {
        match result {
            Ok(items) => self.ready.extend(items),
            Err(error) => {
                self.ended = true;
                self.ready.push_back(StreamItem::Error(error.into()));
            }
        }
    }
}
