//! Gap-free tracking of a part of the keyspace, like a Kubernetes reflector.
//!
//! Controllers cache the keys they need and use a [`Reflector`] to keep the cache current. A watch
//! can end at any time, because it fell behind compaction or a snapshot replaced the local copy.
//! The reflector then starts a new watch at the current revision and returns
//! [`Change::Everything`]. The caller rereads everything, so no change is missed.

use std::time::Duration;

use futures_util::{FutureExt as _, future::select_all};
use smr_keyspace::{list_together, spanning};
use smr_state::{Cache, KeyRange, Revision};
use smr_store::{Error, Store, Watch, WatchBatch};
use tokio::{sync::watch, time::Instant};

use crate::{Control, Withheld};

/// Delay between two full reads. It doubles while watches keep ending immediately, as they do when
/// the store is shutting down.
const MIN_RESYNC_DELAY: Duration = Duration::from_millis(10);

const MAX_RESYNC_DELAY: Duration = Duration::from_millis(500);

/// A notification from a [`Reflector`].
#[derive(Debug)]
pub enum Change {
    /// The caller must read everything: this is the first notification, or changes may have been
    /// missed.
    Everything,
    /// The changes of one revision, which may be older than the last full read.
    One(WatchBatch),
}

/// Watches key ranges and restarts the watches when they end.
///
/// A watch can end or fall behind compaction, so a consumer must be able to start over from a full
/// read. Consumers that need every single change must watch the store themselves.
///
/// ```
/// use smr_control::{Change, Reflector};
/// use smr_store::{Error, KeyRange, RangeQuery, Store};
///
/// async fn print_keys(store: &Store) -> Result<(), Error> {
///     let mut reflector = Reflector::new(store, [KeyRange::prefix("/app/")]);
///     loop {
///         match reflector.next().await {
///             Change::Everything => {
///                 let all = store.range(&RangeQuery::prefix("/app/"))?;
///                 all.kvs.iter().for_each(|kv| println!("{}", kv.key));
///             }
///             Change::One(batch) => batch.events.iter().for_each(|it| println!("{}", it.kv.key)),
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Reflector {
    store: Store,
    ranges: Vec<KeyRange>,
    state: State,
    /// Time of the last full read request, and the delay before the next.
    last_resync: Option<(Instant, Duration)>,
    withheld: Option<watch::Receiver<Withheld>>,
}

/// What a [`Reflector`] does when it is asked for the next change.
#[derive(Debug)]
enum State {
    /// The caller has already read this revision, so the watches start right after it.
    Resume(Revision),
    /// The caller's view is missing or may have gaps, so it must read everything.
    Resync,
    /// The caller's view is current up to these watches, one per range. There is at least one.
    Watching(Vec<Watch>),
}

impl Reflector {
    /// Creates a reflector whose first notification is [`Change::Everything`].
    pub fn new(store: &Store, ranges: impl IntoIterator<Item = KeyRange>) -> Self {
        let ranges = ranges.into_iter().collect();
        Self {
            store: store.clone(),
            ranges,
            state: State::Resync,
            last_resync: None,
            withheld: None,
        }
    }

    /// Creates a reflector that reports changes after `revision`, for a caller that has already
    /// read that revision.
    pub fn since(store: &Store, range: KeyRange, revision: Revision) -> Self {
        Self { state: State::Resume(revision), ..Self::new(store, [range]) }
    }

    /// Creates a reflector over the prefixes of cache `C`, for use with [`update`](Self::update).
    pub fn for_cache<C: Cache>(store: &Store) -> Self {
        // Use a single range for all prefixes, so that changes arrive in commit order.
        Self::new(store, [spanning(C::PREFIXES)])
    }

    /// Leaves out the rows of withheld objects, and reports [`Change::Everything`] when those are others.
    #[must_use]
    pub fn without(self, withheld: watch::Receiver<Withheld>) -> Self {
        Self { withheld: Some(withheld), ..self }
    }

    /// Waits for the next change. Each change is delivered once, in order within its range.
    ///
    /// Cancel-safe: a dropped call loses nothing.
    pub async fn next(&mut self) -> Change {
        loop {
            let received = match &mut self.state {
                &mut State::Resume(revision) => {
                    self.watch(Some(revision + 1));
                    continue;
                }
                State::Resync => {
                    self.wait_before_resync().await;
                    if self.watch(None) {
                        return Change::Everything;
                    }
                    continue;
                }
                State::Watching(watches) => next_batch(watches, self.withheld.as_mut()).await,
            };
            match received {
                Some(Ok(mut batch)) => {
                    let withheld = self.withheld();
                    if !withheld.is_empty() {
                        let visible = batch.events.iter().filter(|it| !withheld.hides(&it.kv));
                        batch.events = visible.cloned().collect();
                    }
                    return Change::One(batch);
                }
                Some(Err(error)) => {
                    tracing::warn!(%error, "watch interrupted, reloading");
                    self.resync();
                }
                None => self.resync(),
            }
        }
    }

    /// Returns the next change if one is ready.
    pub fn try_next(&mut self) -> Option<Change> {
        self.next().now_or_never()
    }

    /// Waits for a change and discards all pending ones, for callers that reread everything each
    /// time. The first call returns immediately.
    pub async fn changed(&mut self) {
        self.next().await;
        while self.try_next().is_some() {}
    }

    /// Waits for a change and applies all pending ones to `cache`. The first call reads everything.
    pub async fn update<C: Cache>(&mut self, cache: &mut C) {
        let mut change = self.next().await;
        loop {
            match change {
                Change::One(batch) => cache.apply(batch.revision, &batch.events),
                Change::Everything => {
                    if let Err(error) = read_without(&self.store, cache, &self.withheld()) {
                        tracing::warn!(%error, "failed to read the keyspace, retrying");
                        self.resync();
                        change = self.next().await;
                        continue;
                    }
                }
            }
            match self.try_next() {
                Some(more) => change = more,
                None => return,
            }
        }
    }

    /// Schedules another [`Change::Everything`] after a delay. Call this when a full read failed.
    pub fn resync(&mut self) {
        if let State::Watching(_) = self.state {
            self.state = State::Resync;
        }
    }

    fn withheld(&self) -> Withheld {
        self.withheld.as_ref().map(|it| it.borrow().clone()).unwrap_or_default()
    }

    async fn wait_before_resync(&mut self) {
        let delay = match self.last_resync {
            Some((at, delay)) if at.elapsed() < MAX_RESYNC_DELAY => {
                tokio::time::sleep_until(at + delay).await;
                (delay * 2).min(MAX_RESYNC_DELAY)
            }
            _ => MIN_RESYNC_DELAY,
        };
        self.last_resync = Some((Instant::now(), delay));
    }

    /// Starts the watches and returns whether that succeeded.
    fn watch(&mut self, from: Option<Revision>) -> bool {
        self.state = State::Resync;
        let watches = self.ranges.iter().map(|range| self.store.watch(range.clone(), from));
        match watches.collect::<Result<Vec<_>, _>>() {
            Ok(watches) => {
                if !watches.is_empty() {
                    self.state = State::Watching(watches);
                }
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to watch the keyspace, reloading");
                false
            }
        }
    }
}

/// Returns the next batch of any watch, or `None` if one has ended or other objects are withheld now.
async fn next_batch(
    watches: &mut [Watch],
    withheld: Option<&mut watch::Receiver<Withheld>>,
) -> Option<Result<WatchBatch, Error>> {
    let batch = async {
        match watches {
            [watch] => watch.next().await,
            watches => select_all(watches.iter_mut().map(|it| Box::pin(it.next()))).await.0,
        }
    };
    let Some(withheld) = withheld else { return batch.await };

    tokio::select! {
        biased;
        Ok(()) = withheld.changed() => None,
        batch = batch => batch,
    }
}

impl Control {
    /// Returns a [`Reflector::new`] over the local copy.
    pub fn reflector(&self, ranges: impl IntoIterator<Item = KeyRange>) -> Reflector {
        Reflector::new(self.store(), ranges)
    }

    /// Returns a [`Reflector::since`] over the local copy.
    pub fn reflector_since(&self, range: KeyRange, revision: Revision) -> Reflector {
        Reflector::since(self.store(), range, revision)
    }
}

/// Fills a cache from a consistent read at one revision.
///
/// # Errors
/// Fails if the keyspace cannot be read; the cache is then unchanged.
pub fn read<C: Cache>(store: &Store, cache: &mut C) -> Result<(), Error> {
    read_without(store, cache, &Withheld::default())
}

fn read_without<C: Cache>(store: &Store, cache: &mut C, withheld: &Withheld) -> Result<(), Error> {
    let (revision, mut kvs) = list_together(C::PREFIXES, |query| store.range(query))?;
    withheld.remove_from(&mut kvs);
    cache.replace(revision, &kvs);
    Ok(())
}
