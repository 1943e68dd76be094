//! Which replicas the news concern, what is done about each, and when it is looked at again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_model::{
    Definition, Event, Kind, ObjectKey, REGISTRIES, ReplicaKey, ReplicaState, ReplicaStatus,
    keyspace,
};
use smr_reconcile::{
    ActionKind, Outcome, Plan, ProblemKind, RemoteStatus, is_doubtful, plan, record_outcome,
};
use smr_state::{EventKind, KeyValue};

use crate::{
    Command, Infrastructure, Records, Report,
    cluster::{Effect, as_dependency},
    engine::PULLING,
    slot::{Slot, ended_by},
    world::World,
};

/// Addresses are read once for a burst of starts.
pub(crate) const LIST_SOON: Duration = Duration::from_millis(200);
/// When a list came too late for some containers, or too early, they are listed again after this.
pub(crate) const LIST_AGAIN: Duration = Duration::from_secs(2);

/// Decides what one node does about its replicas.
pub struct Controller<R: Records> {
    pub(crate) world: World<R>,
    /// Replicas to look at.
    pub(crate) dirty: BTreeSet<ReplicaKey>,
    /// When time alone could change something about a replica.
    wakes: BTreeSet<(Timestamp, ReplicaKey)>,
    pub(crate) commands: Vec<Command>,
    /// Replicas whose containers have other addresses than before.
    pub(crate) moved: BTreeSet<ReplicaKey>,
    /// Revision of the last change that definitions or assignments had.
    changed: u64,
    /// Revision that was said to be settled.
    settled: u64,
    /// Replicas whose action under way was cancelled and has not ended yet.
    cancelled: BTreeSet<ReplicaKey>,
    /// Revision of the last change of a network or volume.
    infrastructure_revision: u64,
    /// Counts changes by actions and events, so that a stale list is recognised.
    pub(crate) touched: u64,
    /// Why the engine cannot be used. Nothing is planned before the first list.
    pub(crate) engine_down: Option<String>,
    /// The engine went away since the last list.
    pub(crate) was_down: bool,
    /// The node's copy may be older than what the cluster has agreed on since this node was last
    /// there: nothing is begun on its word.
    is_behind: bool,
}

impl<R: Records> Controller<R> {
    /// The controller of node `id`. `kvs` is everything under [`PREFIXES`](crate::PREFIXES), as it is at `revision`.
    pub fn new(id: u64, name: &str, revision: u64, kvs: &[KeyValue], records: &R) -> Self {
        let mut world = World::new(id, name);
        world.load(revision, kvs, records);
        world.load_statuses(kvs);
        // Of those with a status there is no news until the engine answers.
        let mut dirty = world.all_replicas();
        dirty.retain(|key| !world.slots.contains_key(key));
        Self {
            world,
            dirty,
            wakes: BTreeSet::new(),
            commands: Vec::new(),
            moved: BTreeSet::new(),
            changed: revision,
            settled: 0,
            cancelled: BTreeSet::new(),
            infrastructure_revision: revision,
            touched: 0,
            engine_down: Some("the engine has not answered yet".to_owned()),
            was_down: false,
            is_behind: true,
        }
    }

    /// Revision up to which the keyspace is known.
    pub fn revision(&self) -> u64 {
        self.world.revision
    }

    /// The statuses of the replicas of this node.
    pub fn statuses(&self) -> impl Iterator<Item = (&ReplicaKey, &ReplicaStatus)> {
        self.world.slots.iter().map(|(key, slot)| (key, &slot.replica.status))
    }

    /// Definitions of all objects that can be read.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.world.objects.values().map(|object| R::view(object).definition)
    }

    /// Objects that exist and cannot be read.
    pub fn unreadable(&self) -> &BTreeSet<ObjectKey> {
        &self.world.unreadable
    }

    /// `volume` objects that replicas of this node have needed: on other nodes there is nothing to make.
    pub fn needed_volumes(&self) -> &BTreeSet<ObjectKey> {
        &self.world.needed_volumes.0
    }

    /// Revision of the last change of a network or volume.
    pub fn infrastructure_revision(&self) -> u64 {
        self.infrastructure_revision
    }

    /// Whether it is not known yet how old the node's copy is.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// What is to be done, in this order.
    pub fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    /// The addresses of the containers of replicas, ready or not, by network, where they changed since the last call.
    pub fn take_moved(&mut self) -> Vec<(ReplicaKey, Vec<BTreeMap<String, String>>)> {
        let addresses = |key: &ReplicaKey| {
            let slot = self.world.slots.get(key);
            slot.into_iter().flat_map(|slot| slot.addresses.values().cloned()).collect()
        };
        let moved = std::mem::take(&mut self.moved).into_iter();
        moved.map(|key| (key.clone(), addresses(&key))).collect()
    }

    /// The node's copy is as new as the cluster's, or nobody can tell: from now on something is done.
    pub fn begin(&mut self) {
        self.is_behind = false;
        self.commands.push(Command::UpdateInfrastructure);
    }

    /// Changes were missed: everything under [`PREFIXES`](crate::PREFIXES) is `kvs`, as it is at `revision`.
    pub fn load(&mut self, revision: u64, kvs: &[KeyValue], records: &R) {
        self.world.load(revision, kvs, records);
        self.changed = self.world.revision;
        self.infrastructure_revision = self.world.revision;
        self.dirty.extend(self.world.all_replicas());
        if !self.is_behind {
            self.commands.push(Command::UpdateInfrastructure);
        }
    }

    /// The safety net below all news: looks at every replica, also at those of which only one of these statuses is left.
    pub fn resync(&mut self, statuses: &[KeyValue]) {
        self.world.load_statuses(statuses);
        self.dirty.extend(self.world.all_replicas());
    }

    /// The keyspace changed.
    pub fn changed(&mut self, revision: u64, events: &[smr_state::Event], records: &R) {
        if revision <= self.world.revision {
            // Everything was read meanwhile: this tells of the past.
            return;
        }
        self.world.revision = revision;
        let (mut infrastructure, mut groups) = (false, BTreeSet::new());
        for event in events {
            let key = &event.kv.key;
            if let Some(object) = keyspace::parse_object(key) {
                self.changed = revision;
                infrastructure |= self.object_changed(&object, event, records);
            } else if let Some(replica) = keyspace::parse_restart(key) {
                self.changed = revision;
                self.restart_requested(replica, event);
            } else if let Some(object) = keyspace::parse_stop(key) {
                self.changed = revision;
                self.dirty.extend(self.world.affected_by(&object));
                self.world.set_stopped(object, (event.kind == EventKind::Put).then_some(&event.kv));
            } else {
                match self.world.cluster.apply(event) {
                    Effect::Nothing => {}
                    Effect::Assigned(replica) => {
                        self.changed = revision;
                        groups.insert(replica.group.clone());
                        self.dirty.insert(replica);
                    }
                    Effect::Reported(replica, matters) => {
                        if matters {
                            groups.insert(replica.group.clone());
                        }
                        self.dirty.insert(replica);
                    }
                    Effect::Located(replica) => drop(self.dirty.insert(replica)),
                    Effect::Node(replicas) => {
                        groups.extend(replicas.iter().map(|replica| replica.group.clone()));
                        self.dirty.extend(replicas);
                    }
                }
            }
        }
        for group in groups {
            self.wake_dependents(&group);
        }
        if infrastructure {
            self.infrastructure_revision = revision;
            if !self.is_behind {
                self.commands.push(Command::UpdateInfrastructure);
            }
        }
    }

    /// Whether networks or volumes have to be looked at.
    fn object_changed(&mut self, key: &ObjectKey, event: &smr_state::Event, records: &R) -> bool {
        self.world.waits.clear();
        // Those that used the object before the change, and those that use it after.
        self.dirty.extend(self.world.affected_by(key));
        match event.kind {
            EventKind::Delete => {
                self.world.objects.remove(key);
                self.world.unreadable.remove(key);
                self.world.needed_volumes.0.remove(key);
                if key.kind == Kind::Network {
                    self.world.needed.1 |= self.world.needed.0.remove(&key.name);
                }
            }
            EventKind::Put => {
                let Some(object) = records.decode(&event.kv) else { return false };
                self.world.objects.insert(key.clone(), object);
                self.world.unreadable.remove(key);
            }
        }
        if key.kind == Kind::Httpauth && key.group == REGISTRIES {
            self.dirty.extend(self.world.pull_again());
        }
        self.world.forget_former(key);
        self.world.forget_renderings(key);
        self.dirty.extend(self.world.affected_by(key));
        matches!(key.kind, Kind::Network | Kind::Volume)
    }

    fn restart_requested(&mut self, key: ReplicaKey, event: &smr_state::Event) {
        match event.kind {
            EventKind::Delete => {
                self.world.restarts.remove(&key);
                // A request that is gone asks for nothing.
                if let Some(slot) = self.world.slots.get_mut(&key) {
                    slot.replica.status.restart_token.clear();
                }
            }
            EventKind::Put => {
                let request = String::from_utf8_lossy(&event.kv.value).into_owned();
                self.world.restarts.insert(key.clone(), request);
                self.dirty.insert(key);
            }
        }
    }

    /// What became of networks and volumes.
    pub fn infrastructure_changed(&mut self, infrastructure: Infrastructure) {
        let before = &self.world.infrastructure;
        let changed = infrastructure.iter().filter(|(key, it)| before.get(*key) != Some(*it));
        self.dirty.extend(changed.flat_map(|(key, _)| self.world.affected_by(key)));
        self.world.infrastructure = infrastructure;
    }

    /// The action of this kind that was under way for a replica has ended.
    pub fn ended(&mut self, now: Timestamp, key: &ReplicaKey, kind: ActionKind, outcome: Outcome) {
        self.touched += 1;
        self.cancelled.remove(key);
        let Some(slot) = self.world.slots.get_mut(key) else { return };
        slot.touched = self.touched;
        slot.ending.clear();
        if slot.replica.status.reason.as_ref().is_some_and(|reason| reason.code == PULLING) {
            slot.replica.status.reason = None;
        }
        if is_doubtful(kind, &outcome) {
            self.commands.push(Command::List(Duration::ZERO));
        }
        match &outcome {
            Outcome::Started => self.commands.push(Command::List(LIST_SOON)),
            Outcome::Claimed(volumes) => self.world.cluster.locate(key, volumes.clone()),
            Outcome::Failed(problem)
                if problem.kind == ProblemKind::NotFound
                    && matches!(kind, ActionKind::Create(_)) =>
            {
                self.commands.push(Command::CheckInfrastructure);
            }
            _ => {}
        }
        record_outcome(now, &mut slot.replica, kind, outcome);
        self.dirty.insert(key.clone());
    }

    /// When time alone could change something.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.wakes.first().map(|(at, _)| *at).filter(|_| !self.is_behind)
    }

    /// Looks at every replica that something was heard of, or whose time has come.
    pub fn reconcile(&mut self, now: Timestamp, records: &R) {
        if self.is_behind {
            return;
        }
        while self.wakes.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, key)) = self.wakes.pop_first() else { break };
            if let Some(slot) = self.world.slots.get_mut(&key) {
                slot.wake_at = None;
            }
            self.dirty.insert(key);
        }
        // A look at one may make others worth one.
        while !self.dirty.is_empty() {
            for key in std::mem::take(&mut self.dirty) {
                self.visit(&key, now, records);
            }
        }
        if std::mem::take(&mut self.world.needed_volumes.1) {
            self.commands.push(Command::UpdateInfrastructure);
        }
        if let Some(volumes) = self.world.cluster.take_searches() {
            self.commands.push(Command::FindVolumes { volumes, revision: self.world.revision });
        }
        if std::mem::take(&mut self.world.needed.1) {
            self.commands.push(Command::NeedNetworks(self.world.needed.0.clone()));
        }
        // A replica whose action was cancelled because of the change is looked at again when the action has ended.
        if self.settled < self.changed && self.cancelled.is_empty() {
            self.settled = self.changed;
            self.commands.push(Command::Settled(self.settled));
        }
    }

    /// Looks at one replica and asks for what its plan says.
    fn visit(&mut self, key: &ReplicaKey, now: Timestamp, records: &R) {
        if !self.world.is_wanted(key) && !self.world.slots.contains_key(key) {
            return;
        }
        tracing::trace!(target: "smr_agent::visit", replica = %key, "looks");
        let (_, is_new) = self.world.slot(key, now);
        self.world.refresh_wanted(records, key);
        let slot = self.world.slots.get_mut(key).expect("made above if it was not there");
        let before = RemoteStatus::of(&slot.replica.status);
        slot.replica.engine_down.clone_from(&self.engine_down);
        slot.recognise();
        let Plan { action, cancel, passed, wake_at, gone } = plan(now, &mut slot.replica);
        if slot.wake_at != wake_at {
            if let Some(at) = std::mem::replace(&mut slot.wake_at, wake_at) {
                self.wakes.remove(&(at, key.clone()));
            }
            self.wakes.extend(wake_at.map(|at| (at, key.clone())));
        }
        let created = is_new.then(|| event(key, now, ReplicaState::Created.as_str(), ""));
        let mut events: Vec<Event> = created.into_iter().collect();
        events.extend(passed.into_iter().map(|(state, reason)| {
            let message = reason.map(|reason| reason.message).unwrap_or_default();
            event(key, now, state.as_str(), &message)
        }));
        if cancel && self.cancelled.insert(key.clone()) {
            self.commands.push(Command::Cancel(key.clone()));
        }
        if gone {
            tracing::info!(target: "smr_agent", replica = %key, "{key} is gone");
            events.push(event(key, now, "deleted", ""));
            self.remove(key);
            self.moved.insert(key.clone());
            self.wake_dependents(&key.group);
            let report = Report { key: key.clone(), status: None, events };
            return self.commands.push(Command::Report(report));
        }
        if let Some(action) = &action {
            slot.ending = ended_by(action);
            slot.touched = self.touched;
        }
        slot.update_serving();
        slot.update_image();
        if slot.told_addresses != slot.addresses {
            slot.told_addresses.clone_from(&slot.addresses);
            self.moved.insert(key.clone());
        }
        let status = &slot.replica.status;
        let after = RemoteStatus::of(status);
        let is_turn = is_new || (before.ready, before.state) != (after.ready, after.state);
        if is_turn && (status.state == ReplicaState::Running || status.state.is_trouble()) {
            let reason = status.reason.as_ref().map_or("", |reason| reason.message.as_str());
            tracing::info!(target: "smr_agent", replica = %key, state = %status.state, reason,
                "{key} is {}", status.state);
        }
        let is_news = slot.reported.as_ref() != Some(status) || !events.is_empty();
        if is_new || as_dependency(&before) != as_dependency(&after) {
            self.wake_dependents(&key.group);
        }
        if is_news {
            self.report(key, events);
        }
        // After the report, for which a stop waits.
        match action {
            Some(action) => self.commands.push(Command::Run { key: key.clone(), action }),
            None => self.sync_seeds(key),
        }
    }

    fn remove(&mut self, key: &ReplicaKey) {
        if let Some(at) = self.world.slots.remove(key).and_then(|slot| slot.wake_at) {
            self.wakes.remove(&(at, key.clone()));
        }
    }

    /// Has the status of a replica stored as it is now.
    pub(crate) fn report(&mut self, key: &ReplicaKey, events: Vec<Event>) {
        let Some(slot) = self.world.slots.get_mut(key) else { return };
        let status = slot.replica.status.clone();
        slot.reported = Some(status.clone());
        let status = Some(Box::new(status));
        self.commands.push(Command::Report(Report { key: key.clone(), status, events }));
    }

    /// Those that wait for something in a group have to be looked at.
    fn wake_dependents(&mut self, group: &str) {
        self.world.waits.clear();
        self.dirty.extend(self.world.dependents_of(group));
    }

    /// The node is being stopped: drops actions that leave nothing undone. After the last action has ended comes
    /// [`finish`](Self::finish).
    pub fn stop(&mut self) {
        let busy = self.world.slots.iter().filter(|(_, slot)| {
            slot.replica.busy.as_ref().is_some_and(|(kind, _)| kind.is_cancellable())
        });
        self.commands.extend(busy.map(|(key, _)| Command::Cancel(key.clone())));
    }

    /// The last reports, of what the last actions have changed.
    pub fn finish(&mut self) -> Vec<Report> {
        let is_news = |slot: &Slot| {
            slot.reported.as_ref().is_some_and(|reported| *reported != slot.replica.status)
        };
        let slots = self.world.slots.iter().filter(|(_, slot)| is_news(slot));
        let report = |(key, slot): (&ReplicaKey, &Slot)| Report {
            key: key.clone(),
            status: Some(Box::new(slot.replica.status.clone())),
            events: Vec::new(),
        };
        slots.map(report).collect()
    }
}

pub(crate) fn event(key: &ReplicaKey, time: Timestamp, kind: &str, message: &str) -> Event {
    Event {
        revision: 0,
        kind: kind.to_owned(),
        object: ObjectKey::new(Kind::Containers, &key.group, key.generated_name()),
        time,
        node: String::new(),
        message: message.to_owned(),
    }
}
