//! Restricted workers and their feeds: the real `smr-projection` and state machine, with managers
//! that lag and fail, feeds that break at any frame, and workers that ask for anything.
//!
//! The keyspace is one log here; the simulation of whole clusters covers how it is replicated.

mod health;
mod hostile;
mod keyspace;

use std::collections::{BTreeMap, VecDeque};

use smr_keyspace::OBJECTS;
use smr_model::Kind;
use smr_projection::{Catalog, Digests, Frame, Source as _, Step, View};
use smr_state::{KeyRange, KeyValue, Machine, MemoryView, RangeQuery, Revision};

pub use self::health::lost_manager;
use self::keyspace::{Keyspace, WORKERS};
use crate::{Bug, Check, Failure, Options, random::Random};

const MANAGERS: usize = 3;

#[derive(Default)]
struct Manager {
    revision: Revision,
    catalog: Catalog,
    views: BTreeMap<u64, View>,
}

#[derive(Default)]
struct Worker {
    mirror: MemoryView,
    /// The frames that were sent and are not yet applied.
    feed: VecDeque<Frame>,
}

struct World {
    random: Random,
    bug: Option<Bug>,
    keyspace: Keyspace,
    managers: [Manager; MANAGERS],
    workers: BTreeMap<u64, Worker>,
}

/// Simulates the feeds and requests of restricted workers. Returns the number of frames and writes
/// that were checked.
///
/// # Errors
/// The first violated invariant.
pub fn restricted_workers(options: &Options) -> Result<u64, Failure> {
    let mut world = World {
        random: Random::new(options.seed),
        bug: options.bug,
        keyspace: Keyspace::new(options.bug),
        managers: Default::default(),
        workers: WORKERS.map(|id| (id, Worker::default())).collect(),
    };
    let mut checked = 0;
    for _ in 0..options.steps {
        let worker = world.random.between(*WORKERS.start(), *WORKERS.end());
        let manager = world.random.below(MANAGERS as u64) as usize;
        match world.random.below(20) {
            0..=5 => world.keyspace.change(&mut world.random),
            6..=8 => checked += hostile::request(&mut world.keyspace, worker, &mut world.random)?,
            9..=11 => {
                let limit = world.random.between(0, 12);
                world.advance(manager, world.managers[manager].revision + limit);
            }
            12 => world.attach(worker, manager),
            13 if world.random.chance(300) => world.restart(manager),
            _ => checked += world.deliver(worker)?,
        }
    }
    Ok(checked)
}

impl World {
    /// Has a manager apply the log up to a revision, and send what that changes.
    fn advance(&mut self, manager: usize, revision: Revision) {
        let (manager, mut step) = (&mut self.managers[manager], Step::default());
        let due = self.keyspace.commits.iter().filter(|it| it.revision > manager.revision);
        for commit in due.take_while(|it| it.revision <= revision).collect::<Vec<_>>() {
            manager.catalog.apply(&commit.events, &mut step);
            manager.revision = commit.revision;
        }
        let source = self.keyspace.at(manager.revision);
        for (id, view) in &mut manager.views {
            let changes =
                view.follow(&step, &manager.catalog, &source).expect("the keyspace is in memory");
            let puts = changes.puts.iter().map(|row| row.kv.clone()).collect();
            let frame = Frame {
                revision: manager.revision,
                puts,
                deletes: changes.deletes,
                ..Frame::default()
            };
            self.workers.entry(*id).or_default().feed.push_back(frame);
        }
    }

    /// Ends a manager's feeds, and has it read the keyspace anew.
    fn restart(&mut self, manager: usize) {
        let revision = self.managers[manager].revision;
        let catalog =
            Catalog::load(&self.keyspace.at(revision)).expect("the keyspace is in memory");
        self.managers[manager] = Manager { revision, catalog, views: BTreeMap::new() };
    }

    /// Cuts a worker's feed, and resumes it at a manager.
    fn attach(&mut self, id: u64, manager: usize) {
        self.managers.iter_mut().for_each(|it| drop(it.views.remove(&id)));
        self.advance(manager, Revision::MAX);
        let (manager, worker) = (&mut self.managers[manager], self.workers.entry(id).or_default());
        let source = self.keyspace.at(manager.revision);
        let view = View::new(id, &manager.catalog, &source).expect("the keyspace is in memory");
        let (buckets, rows) =
            view.difference(&manager.catalog, &Digests::of_mirror(&worker.rows()));
        let puts = rows.iter().map(|row| row.kv.clone()).collect();
        worker.feed =
            [Frame { revision: manager.revision, buckets, puts, deletes: Vec::new() }].into();
        manager.views.insert(id, view);
    }

    /// Applies a worker's next frame, and checks its mirror.
    fn deliver(&mut self, id: u64) -> Result<u64, Failure> {
        let worker = self.workers.entry(id).or_default();
        let Some(mut frame) = worker.feed.pop_front() else { return Ok(0) };
        if self.bug != Some(Bug::KeepLeftRows) {
            frame.complete(|| worker.rows());
        }
        if self.bug == Some(Bug::HideOtherVolumes) {
            frame.puts.retain(|kv| !is_volume(kv) || kv.key.ends_with(&id.to_string()));
        }
        let before = worker.revision();
        let mut machine = Machine::new(&worker.mirror).expect("the mirror is in memory");
        machine
            .mirror(frame.revision, frame.puts, &frame.deletes)
            .expect("the mirror is in memory");
        for (key, value) in machine.finish().changes {
            match value {
                Some(value) => worker.mirror.insert(key, value),
                None => worker.mirror.remove(&key),
            };
        }
        let (revision, rows) = (worker.revision(), worker.rows());
        let fail = |check, message| {
            Err(Failure { check, message: format!("worker {id} at {revision}: {message}") })
        };
        let source = self.keyspace.at(revision);
        let volumes = source.rows(KeyRange::All).unwrap_or_default().into_iter().filter(is_volume);
        if let Some(kv) = volumes.into_iter().find(|kv| !rows.iter().any(|it| it.key == kv.key)) {
            return fail(Check::VolumesStayInView, format!("`{}` is missing", kv.key));
        }
        let catalog = Catalog::load(&source).expect("the keyspace is in memory");
        let view =
            View::new(id, &catalog, &source).expect("the keyspace is in memory").rows(&catalog);
        let mut view: Vec<KeyValue> = view.iter().map(|row| row.kv.clone()).collect();
        view.sort_by(|one, other| one.key.cmp(&other.key));
        if revision < before || rows != view {
            let only = |these: &[KeyValue], those: &[KeyValue]| {
                these
                    .iter()
                    .filter(|it| !those.contains(it))
                    .map(|it| it.key.clone())
                    .collect::<Vec<_>>()
            };
            return fail(
                Check::MirrorIsView,
                format!("has {:?}, lacks {:?}", only(&rows, &view), only(&view, &rows)),
            );
        }
        let (held, needed) = (keyspace::confidential_values(&rows), source.needed_by(id));
        if held != needed {
            return fail(Check::SecretsWhereUsed, format!("has {held:?}, needs {needed:?}"));
        }
        Ok(1)
    }
}

impl Worker {
    fn revision(&self) -> Revision {
        smr_state::meta(&self.mirror).map_or(0, |meta| meta.revision)
    }

    fn rows(&self) -> Vec<KeyValue> {
        smr_state::range(&self.mirror, &RangeQuery::new(KeyRange::All))
            .map(|it| it.kvs)
            .unwrap_or_default()
    }
}

fn is_volume(kv: &KeyValue) -> bool {
    OBJECTS.key_of(kv).is_some_and(|key| key.kind == Kind::Volume)
}
