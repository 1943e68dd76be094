//! The work queue for networks and volumes. It only schedules tasks and does no I/O.
//!
//! Objects are independent, so a missing or unresponsive driver does not block the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use smr_engine::{NetworkRequest, VolumeRequest};
use smr_model::{Inventory, Kind, Made, MadeState, ObjectKey};
use smr_replicas::Infrastructure;

use super::Desired;

const MIN_RETRY_DELAY: Duration = Duration::from_millis(250);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum delay between early attempts to remove a leftover, whose containers may be gone soon.
const FAST_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Number of attempts that use the short delay.
const FAST_RETRY_ATTEMPTS: u32 = 60;

/// A network or volume to ensure on the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    /// A node-local network.
    Network(NetworkRequest),
    /// A network that spans nodes. The flag is whether its bridge is missing from the host.
    Overlay(NetworkRequest, bool),
    /// The `cluster` network cannot be created yet, for the given reason. A foreign network may
    /// hold its name.
    PendingCluster(String),
    /// A volume. The flag is whether a local replica uses it; if not, it is neither created nor
    /// removed.
    Volume(VolumeRequest, bool),
}

/// A unit of work that runs concurrently with the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Task {
    Ensure(ObjectKey, Request),
    /// List the engine's networks or its volumes, to compare with the objects at this revision.
    List(Kind, u64),
    Remove(Kind, String),
}

/// The result of ensuring a network or volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) state: MadeState,
    pub(super) message: String,
    /// Whether a retry may succeed.
    pub(super) retry: bool,
}

#[derive(Debug)]
struct Item {
    request: Request,
    outcome: Option<Outcome>,
    schedule: TaskSchedule,
}

#[derive(Debug, Default)]
struct Leftover {
    error: String,
    schedule: TaskSchedule,
}

/// The listing of one kind. The kinds are listed separately, because a broken volume plugin makes
/// each listing of volumes slow, and the resolver must not wait that long for a new network.
#[derive(Debug, Default)]
struct Listing {
    /// The object revision that the engine's list was last compared with.
    revision: u64,
    schedule: TaskSchedule,
}

/// The scheduling state of one task.
#[derive(Debug, Default)]
struct TaskSchedule {
    busy: bool,
    /// Whether the task must run again because its input changed while it was running.
    rerun: bool,
    due_at: Option<Instant>,
    attempts: u32,
}

impl TaskSchedule {
    fn now(now: Instant) -> Self {
        Self { due_at: Some(now), ..Self::default() }
    }

    /// Schedules the task immediately and resets its backoff.
    fn run_now(&mut self, now: Instant) {
        self.attempts = 0;
        if self.busy {
            self.rerun = true;
        } else {
            self.due_at = Some(now);
        }
    }

    fn try_start(&mut self, now: Instant) -> bool {
        if self.busy || self.due_at.is_none_or(|at| at > now) {
            return false;
        }
        (self.busy, self.rerun, self.due_at) = (true, false, None);
        true
    }

    fn finish(&mut self, now: Instant, retry: bool, max_delay: impl Fn(u32) -> Duration) {
        self.busy = false;
        if std::mem::take(&mut self.rerun) {
            self.due_at = Some(now);
        } else if retry {
            let delay = MIN_RETRY_DELAY
                .saturating_mul(1 << self.attempts.min(16))
                .min(max_delay(self.attempts));
            self.attempts += 1;
            self.due_at = Some(now + delay);
        }
    }
}

/// The desired networks and volumes and their progress.
#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    /// Whether tasks may start: the engine is reachable and the objects are loaded.
    is_enabled: bool,
    revision: u64,
    epoch: u64,
    items: BTreeMap<ObjectKey, Item>,
    /// Objects that cannot be created yet, or are not needed.
    waiting: BTreeMap<ObjectKey, (MadeState, String)>,
    ignored: BTreeSet<String>,
    unreadable: BTreeSet<ObjectKey>,
    leftovers: BTreeMap<(Kind, String), Leftover>,
    /// The current or last object for each engine name.
    keys: BTreeMap<(Kind, String), ObjectKey>,
    recovery: String,
    /// The recovery after which `kept` was determined.
    kept_after: String,
    /// Volumes that a restored state has never known. That they lack an object is no request to delete them.
    kept: BTreeSet<String>,
    networks: Listing,
    volumes: Listing,
}

fn engine_name(key: &ObjectKey, request: &Request) -> (Kind, String) {
    let name = match request {
        Request::Network(it) | Request::Overlay(it, _) => it.name.clone(),
        Request::Volume(it, _) => it.name.clone(),
        Request::PendingCluster(_) => key.name.clone(),
    };
    (key.kind, name)
}

impl WorkQueue {
    /// Creates a queue from the stored inventory, which identifies the objects of pending removals.
    pub(super) fn from_inventory(stored: &Inventory) -> Self {
        let removing = stored.items.iter().filter(|it| it.state == MadeState::Removing);
        let key = |item: &Made| {
            let object = item.object.clone();
            let name = match object.kind {
                Kind::Volume => super::volume_name(&object),
                _ => object.name.clone(),
            };
            ((object.kind, name), object)
        };
        Self {
            keys: removing.map(key).collect(),
            kept_after: stored.recovery.clone(),
            kept: stored.kept.iter().cloned().collect(),
            ..Self::default()
        }
    }

    /// Sets the desired state. Unchanged requests run again only if the engine epoch changed.
    pub(super) fn set_desired(&mut self, desired: &Desired, now: Instant) {
        self.is_enabled = desired.engine_up && desired.is_loaded;
        if !self.is_enabled {
            return;
        }
        let is_new_epoch =
            std::mem::replace(&mut self.epoch, desired.engine_epoch) != desired.engine_epoch;
        self.revision = desired.revision;
        self.recovery.clone_from(&desired.recovery);
        self.ignored.clone_from(&desired.ignored);
        self.unreadable.clone_from(&desired.unreadable);
        let mut requests = BTreeMap::new();
        for (key, request) in &desired.networks {
            let request = if desired.overlays.contains(key) {
                Request::Overlay(request.clone(), desired.lost_bridges.contains(key))
            } else {
                Request::Network(request.clone())
            };
            requests.insert(key.clone(), request);
        }
        for (key, request) in &desired.volumes {
            let is_used = desired.used_volumes.contains(key);
            requests.insert(key.clone(), Request::Volume(request.clone(), is_used));
        }
        let pending = desired.waiting.iter().filter(|(key, _)| **key == crate::cluster_network());
        requests
            .extend(pending.map(|(key, why)| (key.clone(), Request::PendingCluster(why.clone()))));
        let state = |key: &ObjectKey| {
            if desired.unused.contains(key) { MadeState::Unused } else { MadeState::Waiting }
        };
        let waiting = desired.waiting.iter().filter(|(key, _)| !requests.contains_key(*key));
        self.waiting = waiting.map(|(key, why)| (key.clone(), (state(key), why.clone()))).collect();
        self.items.retain(|key, _| requests.contains_key(key));
        for (key, request) in requests {
            self.keys.insert(engine_name(&key, &request), key.clone());
            match self.items.get_mut(&key) {
                Some(item) if item.request == request && !is_new_epoch => {}
                Some(item) => {
                    item.request = request;
                    item.schedule.run_now(now);
                }
                None => {
                    let item = Item { request, outcome: None, schedule: TaskSchedule::now(now) };
                    self.items.insert(key, item);
                }
            }
        }
        for volume in desired.volumes.values() {
            self.kept.remove(&volume.name);
        }
        self.networks.schedule.run_now(now);
        self.volumes.schedule.run_now(now);
    }

    /// Retries the networks that have failed, because the one in their way may be gone. A user who
    /// has just removed it would otherwise see the old error until the backoff ends.
    pub(super) fn retry_networks(&mut self, now: Instant) {
        let networks = self.items.iter_mut().filter(|(key, _)| key.kind == Kind::Network);
        for due_at in networks.filter_map(|(_, item)| item.schedule.due_at.as_mut()) {
            // Not at once, because an attempt may itself change the engine's networks.
            *due_at = (*due_at).min(now + MIN_RETRY_DELAY);
        }
    }

    fn listing(&mut self, kind: Kind) -> &mut Listing {
        if kind == Kind::Volume { &mut self.volumes } else { &mut self.networks }
    }

    /// Returns the tasks that are due and marks them as running.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Task> {
        if !self.is_enabled {
            return Vec::new();
        }
        let mut tasks = Vec::new();
        for (key, item) in &mut self.items {
            if item.schedule.try_start(now) {
                tasks.push(Task::Ensure(key.clone(), item.request.clone()));
            }
        }
        let unwanted: Vec<(Kind, String)> = self
            .leftovers
            .keys()
            .filter(|(kind, name)| !self.is_wanted(*kind, name))
            .cloned()
            .collect();
        self.leftovers.retain(|key, it| it.schedule.busy || unwanted.contains(key));
        for key in unwanted {
            if self.leftovers.get_mut(&key).is_some_and(|it| it.schedule.try_start(now)) {
                tasks.push(Task::Remove(key.0, key.1));
            }
        }
        for kind in [Kind::Network, Kind::Volume] {
            if self.listing(kind).schedule.try_start(now) {
                tasks.push(Task::List(kind, self.revision));
            }
        }
        tasks
    }

    /// Returns when the next task is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let schedules = self.items.values().map(|it| &it.schedule);
        let schedules = schedules
            .chain(self.leftovers.values().map(|it| &it.schedule))
            .chain([&self.networks.schedule, &self.volumes.schedule]);
        schedules.filter(|_| self.is_enabled).filter(|it| !it.busy).filter_map(|it| it.due_at).min()
    }

    /// Returns whether the outcome differs from the previous one and should be logged.
    pub(super) fn is_new_outcome(&self, key: &ObjectKey, outcome: &Outcome) -> bool {
        let before = self.items.get(key).and_then(|item| item.outcome.as_ref());
        before.is_none_or(|before| before != outcome)
    }

    /// Records the outcome of ensuring an object.
    pub(super) fn record_outcome(&mut self, key: &ObjectKey, outcome: Outcome, now: Instant) {
        let Some(item) = self.items.get_mut(key) else {
            // The object was deleted in the meantime, so the engine may now have a leftover.
            return self.listing(key.kind).schedule.run_now(now);
        };
        item.schedule.finish(now, outcome.retry, |_| MAX_RETRY_DELAY);
        let is_changed = item.outcome.as_ref() != Some(&outcome);
        item.outcome = Some(outcome);
        if is_changed && key.kind == Kind::Network {
            // List again to update subscribers to the engine's networks.
            self.networks.schedule.run_now(now);
        }
    }

    /// Records the managed networks or volumes that the engine listed; `None` if listing failed.
    pub(super) fn record_listing(
        &mut self,
        kind: Kind,
        revision: u64,
        found: Option<Vec<String>>,
        now: Instant,
    ) {
        self.listing(kind).schedule.finish(now, found.is_none(), |_| MAX_RETRY_DELAY);
        let Some(found) = found else { return };
        self.listing(kind).revision = revision;
        if kind == Kind::Volume {
            self.update_kept(&found);
        }
        self.leftovers
            .retain(|key, it| it.schedule.busy || key.0 != kind || found.contains(&key.1));
        for name in found {
            if !self.is_wanted(kind, &name) {
                let fresh = || Leftover { error: String::new(), schedule: TaskSchedule::now(now) };
                self.leftovers.entry((kind, name)).or_insert_with(fresh);
            }
        }
    }

    fn update_kept(&mut self, volumes: &[String]) {
        if self.kept_after != self.recovery {
            self.kept_after.clone_from(&self.recovery);
            let has_object = |name: &String| {
                let key = self.keys.get(&(Kind::Volume, name.clone()));
                self.ignored.contains(name) || key.is_some_and(|key| self.items.contains_key(key))
            };
            self.kept = volumes.iter().filter(|name| !has_object(name)).cloned().collect();
        }
        self.kept.retain(|name| volumes.contains(name));
    }

    /// Records the result of a removal. `why` is the error if it failed.
    pub(super) fn record_removal(
        &mut self,
        kind: Kind,
        name: &str,
        why: Option<String>,
        now: Instant,
    ) {
        let key = (kind, name.to_owned());
        match why {
            Some(why) => {
                if let Some(leftover) = self.leftovers.get_mut(&key) {
                    leftover.error = why;
                    let max_delay = |tries| {
                        if tries < FAST_RETRY_ATTEMPTS { FAST_RETRY_DELAY } else { MAX_RETRY_DELAY }
                    };
                    leftover.schedule.finish(now, true, max_delay);
                }
            }
            None => {
                self.leftovers.remove(&key);
                // The object may have been recreated during the removal.
                let owner = self.keys.get(&key).and_then(|owner| self.items.get_mut(owner));
                match owner {
                    Some(item) => item.schedule.run_now(now),
                    None => drop(self.keys.remove(&key)),
                }
                self.listing(kind).schedule.run_now(now);
            }
        }
    }

    /// Returns whether a volume might belong to an unreadable object.
    fn may_be_unreadable(&self, volume: &(Kind, String)) -> bool {
        let owner = self.keys.get(volume);
        !self.unreadable.is_empty() && owner.is_none_or(|owner| self.unreadable.contains(owner))
    }

    fn is_wanted(&self, kind: Kind, name: &str) -> bool {
        let key = (kind, name.to_owned());
        self.ignored.contains(name)
            || kind == Kind::Volume && (self.kept.contains(name) || self.may_be_unreadable(&key))
            || self.keys.get(&key).is_some_and(|key| self.items.contains_key(key))
    }

    /// Returns the state that replicas see: `Ok`, or the reason an object is unavailable. Objects
    /// without a first outcome are omitted.
    pub(super) fn readiness(&self) -> Infrastructure {
        let attempted = self.items.iter().filter_map(|(key, item)| {
            let outcome = item.outcome.as_ref()?;
            // It is created as soon as a replica needs it.
            if outcome.state == MadeState::Unused {
                return None;
            }
            let exists = outcome.state.is_done();
            Some((key.clone(), if exists { Ok(()) } else { Err(outcome.message.clone()) }))
        });
        let waiting = self.waiting.iter().map(|(key, (_, why))| (key.clone(), Err(why.clone())));
        attempted.chain(waiting).collect()
    }

    /// Returns the inventory that users and other nodes see.
    pub(super) fn inventory(&self) -> Inventory {
        let item = |(key, item): (&ObjectKey, &Item)| match &item.outcome {
            Some(outcome) => (key.clone(), outcome.state, outcome.message.clone()),
            None => (key.clone(), MadeState::Making, String::new()),
        };
        let waiting = |(key, (state, why)): (&ObjectKey, &(MadeState, String))| {
            let why = if *state == MadeState::Unused { "" } else { why };
            (key.clone(), *state, why.to_owned())
        };
        let removing = |((kind, name), leftover): (&(Kind, String), &Leftover)| {
            let key = self.keys.get(&(*kind, name.clone())).cloned();
            let key = key.unwrap_or_else(|| guess_key(*kind, name));
            (key, MadeState::Removing, leftover.error.clone())
        };
        let unwanted =
            self.leftovers.iter().filter(|((kind, name), _)| !self.is_wanted(*kind, name));
        let mut items: Vec<Made> = (self.items.iter().map(item))
            .chain(self.waiting.iter().map(waiting))
            .chain(unwanted.map(removing))
            .filter(|(_, state, _)| *state != MadeState::Ready)
            .map(|(object, state, message)| Made { object, state, message })
            .collect();
        items.sort();
        let created = self.revision.min(self.networks.revision);
        let revision = created.min(self.volumes.revision);
        Inventory {
            created_revision: (created > revision).then_some(created),
            revision,
            items,
            recovery: self.kept_after.clone(),
            kept: self.kept.iter().cloned().collect(),
        }
    }
}

/// Guesses the object key of an unrecorded leftover from its engine name.
fn guess_key(kind: Kind, name: &str) -> ObjectKey {
    match (kind, name.split_once('-')) {
        (Kind::Volume, Some((group, name))) => ObjectKey::new(kind, group, name),
        _ => ObjectKey::new(kind, "unknown", name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str) -> (ObjectKey, VolumeRequest) {
        let request = VolumeRequest { name: format!("shop-{name}"), ..VolumeRequest::default() };
        (ObjectKey::new(Kind::Volume, "shop", name), request)
    }

    fn desired(revision: u64, volumes: &[&str]) -> Desired {
        let volumes: BTreeMap<_, _> = volumes.iter().map(|name| volume(name)).collect();
        let used_volumes = volumes.keys().cloned().collect();
        let (engine_up, known, engine_epoch) = (true, true, 1);
        Desired {
            volumes,
            used_volumes,
            revision,
            engine_epoch,
            engine_up,
            is_loaded: known,
            ..Desired::default()
        }
    }

    fn outcome(state: MadeState) -> Outcome {
        let again = state == MadeState::Failed;
        Outcome { state, message: "why".to_owned(), retry: again }
    }

    /// Starts the tasks that are due and returns those for volumes. The engine has no networks.
    fn start_due(queue: &mut WorkQueue, now: Instant) -> Vec<String> {
        let mut names = Vec::new();
        for task in queue.take_due(now) {
            match task {
                Task::Ensure(key, _) => names.push(format!("make {}", key.name)),
                Task::List(Kind::Volume, revision) => names.push(format!("list {revision}")),
                Task::List(kind, revision) => {
                    queue.record_listing(kind, revision, Some(Vec::new()), now)
                }
                Task::Remove(_, name) => names.push(format!("remove {name}")),
            }
        }
        names
    }

    #[test]
    fn a_slow_or_failing_item_does_not_block_others() {
        let (mut queue, start) = (WorkQueue::default(), Instant::now());
        queue.set_desired(&desired(5, &["slow"]), start);
        assert_eq!(start_due(&mut queue, start), ["make slow", "list 5"]);
        queue.set_desired(&desired(6, &["data", "slow"]), start);
        assert_eq!(start_due(&mut queue, start), ["make data"], "the list is under way");
        queue.record_outcome(&volume("data").0, outcome(MadeState::Ready), start);
        assert_eq!(queue.readiness().get(&volume("data").0), Some(&Ok(())));
        assert_eq!(queue.readiness().get(&volume("slow").0), None);
        queue.record_listing(Kind::Volume, 5, Some(Vec::new()), start);
        assert_eq!(start_due(&mut queue, start), ["list 6"]);
        queue.record_listing(Kind::Volume, 6, Some(Vec::new()), start);
        let reported = queue.inventory();
        assert_eq!(reported.state_of(&volume("data").0, 6).0, MadeState::Ready);
        assert_eq!(reported.state_of(&volume("slow").0, 6).0, MadeState::Making);
        queue.record_outcome(&volume("slow").0, outcome(MadeState::Failed), start);
        assert_eq!(queue.inventory().state_of(&volume("slow").0, 6), (MadeState::Failed, "why"));
        assert_eq!(queue.next_due(), Some(start + MIN_RETRY_DELAY));
        assert_eq!(start_due(&mut queue, start + MIN_RETRY_DELAY), ["make slow"]);
        queue.record_outcome(&volume("slow").0, outcome(MadeState::Failed), start);
        assert_eq!(queue.next_due(), Some(start + MIN_RETRY_DELAY * 2));
    }

    #[test]
    fn networks_are_listed_while_listing_volumes_hangs() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        queue.set_desired(&desired(5, &[]), now);
        assert_eq!(start_due(&mut queue, now), ["list 5"]);
        queue.set_desired(&desired(6, &[]), now);
        assert_eq!(queue.take_due(now), [Task::List(Kind::Network, 6)]);
    }

    #[test]
    fn an_unwanted_item_is_removed_and_reported_until_it_is_gone() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        let there = || Some(vec!["shop-data".to_owned()]);
        queue.set_desired(&desired(5, &["data"]), now);
        start_due(&mut queue, now);
        queue.record_outcome(&volume("data").0, outcome(MadeState::Ready), now);
        queue.record_listing(Kind::Volume, 5, there(), now);
        assert_eq!(start_due(&mut queue, now), [""; 0]);
        queue.set_desired(&desired(7, &[]), now);
        assert_eq!(
            queue.inventory().leftover_reason(&volume("data").0, 7),
            Some(""),
            "nobody has looked"
        );
        assert_eq!(start_due(&mut queue, now), ["list 7"]);
        queue.record_listing(Kind::Volume, 7, there(), now);
        assert_eq!(start_due(&mut queue, now), ["remove shop-data"]);
        queue.record_removal(Kind::Volume, "shop-data", Some("in use".to_owned()), now);
        assert_eq!(queue.inventory().leftover_reason(&volume("data").0, 7), Some("in use"));
        assert_eq!(start_due(&mut queue, now + MIN_RETRY_DELAY), ["remove shop-data"]);
        queue.record_removal(Kind::Volume, "shop-data", None, now);
        assert_eq!(queue.inventory().leftover_reason(&volume("data").0, 7), None);
    }

    #[test]
    fn an_item_requested_during_its_removal_is_recreated() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        queue.set_desired(&desired(5, &[]), now);
        start_due(&mut queue, now);
        queue.record_listing(Kind::Volume, 5, Some(vec!["shop-data".to_owned()]), now);
        assert_eq!(start_due(&mut queue, now), ["remove shop-data"]);
        queue.set_desired(&desired(6, &["data"]), now);
        assert_eq!(start_due(&mut queue, now), ["make data", "list 6"]);
        // The volume still existed when it was checked.
        queue.record_outcome(&volume("data").0, outcome(MadeState::Ready), now);
        queue.record_removal(Kind::Volume, "shop-data", None, now);
        assert_eq!(start_due(&mut queue, now), ["make data"]);
    }

    #[test]
    fn work_waits_for_the_engine_and_all_items_are_rechecked_when_it_returns() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        let up = desired(5, &["data"]);
        queue.set_desired(&Desired { engine_up: false, ..up.clone() }, now);
        assert_eq!((queue.take_due(now), queue.next_due()), (Vec::new(), None));
        queue.set_desired(&up, now);
        start_due(&mut queue, now);
        queue.record_outcome(&volume("data").0, outcome(MadeState::Ready), now);
        queue.record_listing(Kind::Volume, 5, Some(Vec::new()), now);
        queue.set_desired(&up, now);
        assert_eq!(start_due(&mut queue, now), ["list 5"]);
        queue.record_listing(Kind::Volume, 5, Some(Vec::new()), now);
        queue.set_desired(&Desired { engine_epoch: 2, ..up }, now);
        assert_eq!(start_due(&mut queue, now), ["make data", "list 5"]);
    }

    #[test]
    fn a_failed_network_is_retried_soon_after_another_has_changed() {
        let mut queue = WorkQueue::default();
        let mut now = Instant::now();
        let key = ObjectKey::new(Kind::Network, "shop", "front");
        let networks = [(key.clone(), NetworkRequest::default())].into();
        queue.set_desired(&Desired { networks, ..desired(5, &[]) }, now);
        for _ in 0..10 {
            now += MAX_RETRY_DELAY;
            start_due(&mut queue, now);
            queue.record_outcome(&key, outcome(MadeState::Failed), now);
        }
        assert_eq!(queue.next_due(), Some(now + MAX_RETRY_DELAY));
        queue.retry_networks(now);
        assert_eq!(start_due(&mut queue, now + MIN_RETRY_DELAY), ["make front"]);
    }

    #[test]
    fn a_slow_list_of_volumes_delays_only_removals() {
        let mut queue = WorkQueue { revision: 7, ..WorkQueue::default() };
        queue.record_listing(Kind::Network, 7, Some(Vec::new()), Instant::now());
        let network = ObjectKey::new(Kind::Network, "shop", "front");
        assert_eq!(queue.inventory().state_of(&network, 7).0, MadeState::Ready);
        assert!(queue.inventory().leftover_reason(&volume("data").0, 7).is_some());
    }
}
