//! The task that turns a manager's one watch into the frames of its workers.
//!
//! It watches and holds nothing while it has no worker, as is usual on the leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use smr_control::{Change, Control, Reflector};
use smr_keyspace::{MEMBERS, STATUSES};
use smr_projection::{Catalog, Changes, Digests, Error, Frame, Row, Step, View};
use smr_state::{KeyRange, KeyValue, Revision};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use super::{Attached, Keyspace, Workers, unavailable};
use crate::{MirrorKeys, protocol::delimited};

/// A worker that is this many frames behind loses its feed, and resumes from its digests.
pub(super) const MAX_QUEUED_FRAMES: usize = 256;
/// The least time between two steps. The changes in between go into one frame.
const STEP_INTERVAL: Duration = Duration::from_millis(10);
/// The least time per frame. Every worker learns that one is down; if such changes were sent one by
/// one, the load would make more workers look down.
const FRAME_INTERVAL: Duration = Duration::from_millis(1);
/// Interval at which the feeds of workers that are gone are dropped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// How long drains still ask a worker whose feed has ended. By then it has another, or is down.
const DEPARTURE_TIME: Duration = Duration::from_secs(10);

pub(super) enum Command {
    Open(Box<Opening>),
    /// A worker waits for its mirror to reach a revision, even if nothing changes for it.
    Reach(u64, Revision),
}

pub(super) struct Opening {
    pub(super) worker: u64,
    /// The earliest revision of the first frame.
    pub(super) revision: Revision,
    pub(super) digests: Digests,
    pub(super) keys: MirrorKeys,
    pub(super) frames: mpsc::Sender<Bytes>,
    pub(super) opened: oneshot::Sender<Result<(), Error>>,
}

struct Feed {
    view: View,
    keys: MirrorKeys,
    frames: mpsc::Sender<Bytes>,
    sent: Revision,
    awaited: Revision,
}

/// The feeds at one revision.
struct Feeds {
    control: Control,
    workers: Workers,
    changes: Reflector,
    catalog: Catalog,
    revision: Revision,
    feeds: BTreeMap<u64, Feed>,
    /// The views of the workers whose feed has just ended, each with the time of that.
    departed: BTreeMap<u64, (View, Instant)>,
    /// The workers that wait for a later revision.
    openings: Vec<Opening>,
}

pub(super) async fn run(
    control: Control,
    workers: Workers,
    mut inbox: mpsc::UnboundedReceiver<Command>,
    sent: watch::Sender<Revision>,
) {
    while let Some(command) = inbox.recv().await {
        let Command::Open(opening) = command else { continue };
        if let Err(error) = serve(&control, &workers, *opening, &mut inbox, &sent).await {
            tracing::warn!(%error, "ending the feeds of all workers; they will resume");
        }
        workers.lock().clear();
        workers.departed().clear();
        sent.send_replace(Revision::MAX);
    }
}

/// Runs until no worker is left.
async fn serve(
    control: &Control,
    workers: &Workers,
    first: Opening,
    inbox: &mut mpsc::UnboundedReceiver<Command>,
    sent: &watch::Sender<Revision>,
) -> Result<(), Error> {
    let revision = control.revision();
    let mut all = Feeds {
        control: control.clone(),
        workers: workers.clone(),
        changes: control.reflector_since(KeyRange::All, revision),
        catalog: Catalog::load(&Keyspace(control.at_revision(revision)))?,
        revision,
        feeds: BTreeMap::new(),
        departed: BTreeMap::new(),
        openings: vec![first],
    };
    let (mut sweep, mut next_step) = (tokio::time::interval(SWEEP_INTERVAL), Instant::now());
    loop {
        sent.send_replace(all.revision);
        all.open_due();
        if all.feeds.is_empty() && all.departed.is_empty() && all.openings.is_empty() {
            return Ok(());
        }
        let changed = async {
            sleep_until(next_step).await;
            all.changes.next().await
        };
        tokio::select! {
            change = changed => {
                let frames = all.step(change)?;
                next_step = Instant::now() + STEP_INTERVAL.max(FRAME_INTERVAL * frames);
            }
            Some(command) = inbox.recv() => match command {
                Command::Open(opening) => all.openings.push(*opening),
                Command::Reach(worker, revision) => all.reach(worker, revision),
            },
            _ = sweep.tick() => all.sweep(),
        }
    }
}

impl Feeds {
    fn open_due(&mut self) {
        let revision = self.revision;
        for opening in
            self.openings.extract_if(.., |it| it.revision <= revision).collect::<Vec<_>>()
        {
            let Opening { worker, digests, keys, frames, opened, .. } = opening;
            let _ = opened.send(self.open(worker, &digests, keys, frames));
        }
    }

    fn open(
        &mut self,
        worker: u64,
        digests: &Digests,
        keys: MirrorKeys,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        let keyspace = Keyspace(self.control.at_revision(self.revision));
        if !keyspace.0.nodes().member(worker).map_err(unavailable)?.is_some_and(|it| it.restricted)
        {
            return Err(Error::Refused(format!("node {worker} is not a restricted worker")));
        }
        let view = View::new(worker, &self.catalog, &keyspace)?;
        let (buckets, puts) = view.difference(&self.catalog, digests);

        // A drain that waited for the previous feed keeps waiting for this one.
        self.departed.remove(&worker);
        let departed = self.workers.departed().get(&worker).copied();
        let previous = self.workers.lock().get(&worker).map(|it| it.status_revision);
        let attached = Attached {
            heard: Instant::now(),
            networks: Arc::clone(view.networks()),
            key: keys.combined().ok().map(Arc::new),
            is_edge: view.is_edge(),
            status_revision: previous.or(departed).unwrap_or(0),
            applied: 0,
        };
        let mut feed = Feed { view, keys, frames, sent: 0, awaited: 0 };
        let puts = feed.encrypt(&self.control, &puts);
        feed.send(&Frame { revision: self.revision, buckets, puts, deletes: Vec::new() });
        self.workers.lock().insert(worker, attached);
        self.workers.departed().remove(&worker);
        self.feeds.insert(worker, feed);
        Ok(())
    }

    fn reach(&mut self, worker: u64, revision: Revision) {
        let Some(feed) = self.feeds.get_mut(&worker) else { return };
        feed.awaited = feed.awaited.max(revision);
        if feed.is_awaited_at(self.revision)
            && !feed.send(&Frame { revision: self.revision, ..Frame::default() })
        {
            self.retain(|id, _| id != worker);
        }
    }

    /// Applies a change and all that are ready after it, and sends each worker what concerns it.
    /// Returns the number of frames.
    fn step(&mut self, change: Change) -> Result<u32, Error> {
        let mut frames = 0;
        let (mut step, mut next, mut former) = (Step::default(), Some(change), Vec::new());
        while let Some(change) = next {
            let Change::One(batch) = change else {
                return Err(Error::Unavailable("the watch was interrupted".to_owned()));
            };
            self.catalog.apply(&batch.events, &mut step);
            let members =
                batch.events.iter().filter_map(|it| smr_keyspace::Change::from(it).row(&MEMBERS));
            let members =
                members.map(|(id, row)| (id, row.readable().is_some_and(|it| it.restricted)));
            former.extend(members.filter(|(_, is_worker)| !is_worker).map(|(id, _)| id));
            self.revision = batch.revision;
            next = self.changes.try_next();
        }
        let (revision, keyspace) =
            (self.revision, Keyspace(self.control.at_revision(self.revision)));
        self.departed.retain(|id, (view, _)| {
            let Ok(changes) = view.follow(&step, &self.catalog, &keyspace) else { return false };
            if has_statuses(&changes) {
                self.workers.departed().insert(*id, revision);
            }
            true
        });
        for (id, feed) in
            self.feeds.iter_mut().filter(|(id, _)| !former.contains(id)).collect::<Vec<_>>()
        {
            let changes = feed.view.follow(&step, &self.catalog, &keyspace)?;
            let has_statuses = has_statuses(&changes);
            let Changes { puts, deletes } = changes;
            if puts.is_empty() && deletes.is_empty() && !feed.is_awaited_at(revision) {
                continue;
            }
            if let Some(worker) = self.workers.lock().get_mut(id) {
                (worker.networks, worker.is_edge) =
                    (Arc::clone(feed.view.networks()), feed.view.is_edge());
                if has_statuses {
                    worker.status_revision = revision;
                }
            }
            let puts = feed.encrypt(&self.control, &puts);
            frames += 1;
            if !feed.send(&Frame { revision, buckets: Vec::new(), puts, deletes }) {
                former.push(*id);
            }
        }
        if !former.is_empty() {
            self.retain(|id, _| !former.contains(&id));
        }
        Ok(frames)
    }

    fn retain(&mut self, keeps: impl Fn(u64, &Feed) -> bool) {
        for (id, feed) in self.feeds.extract_if(.., |id, feed| !keeps(*id, feed)) {
            let status_revision = self.workers.lock().get(&id).map_or(0, |it| it.status_revision);
            self.workers.departed().insert(id, status_revision);
            self.workers.lock().remove(&id);
            self.departed.insert(id, (feed.view, Instant::now()));
        }
    }

    /// Ends the feeds that were closed, and forgets the workers that left a while ago.
    fn sweep(&mut self) {
        self.retain(|_, feed| !feed.frames.is_closed());
        self.departed.retain(|_, (_, since)| since.elapsed() < DEPARTURE_TIME);
        self.workers.departed().retain(|id, _| self.departed.contains_key(id));
    }
}

fn has_statuses(changes: &Changes) -> bool {
    let mut keys = changes.puts.iter().map(|row| &row.kv.key).chain(&changes.deletes);
    keys.any(|key| STATUSES.contains(key))
}

impl Feed {
    fn is_awaited_at(&self, revision: Revision) -> bool {
        self.sent < self.awaited && self.awaited <= revision
    }

    fn encrypt(&self, control: &Control, rows: &[Arc<Row>]) -> Vec<KeyValue> {
        let encrypt = |row: &Arc<Row>| {
            if row.is_whole() {
                crate::reencryption::encrypted_for(control, &row.kv, self.keys.for_row(&row.kv))
            } else {
                row.kv.clone()
            }
        };
        rows.iter().map(encrypt).collect()
    }

    /// Returns `false` if the worker is gone or too far behind.
    fn send(&mut self, frame: &Frame) -> bool {
        self.sent = frame.revision;
        self.frames.try_send(delimited(frame)).is_ok()
    }
}
