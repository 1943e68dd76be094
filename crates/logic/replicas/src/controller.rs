//! The controller: maps changes to the affected replicas, plans each one and schedules wakeups.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_keyspace::{Change, HOLDS, OBJECTS, PROJECT_RESTORES, RESTARTS, RUNS, STOPS};
use smr_model::{
    Definition, Event, Kind, Mask, ObjectKey, REGISTRIES_GROUP, ReasonCode, ReplicaKey,
    ReplicaState, ReplicaStatus,
};
use smr_reconcile::{
    ActionError, ActionErrorKind, ActionKind, Outcome, Plan, RemoteStatus, needs_relist, plan,
};
use smr_state::{EventKind, KeyValue};

use crate::{
    Command, Infrastructure, Records, Report,
    cluster::{Effect, dependency_view},
    node_state::NodeState,
    replica_entry::{ReplicaEntry, stopped_by},
};

/// Delay before listing containers, so that one list reads the addresses for a burst of starts.
pub(crate) const LIST_DEBOUNCE: Duration = Duration::from_millis(200);
/// Delay before listing again when a list raced with changes to some containers.
pub(crate) const LIST_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The replica controller of one node.
pub struct Controller<R: Records> {
    pub(crate) state: NodeState<R>,
    /// Replicas that need reconciling.
    pub(crate) dirty: BTreeSet<ReplicaKey>,
    /// Scheduled wakeups of replicas.
    wakeups: BTreeSet<(Timestamp, ReplicaKey)>,
    pub(crate) commands: Vec<Command>,
    /// Replicas whose container addresses changed.
    pub(crate) address_changes: BTreeSet<ReplicaKey>,
    /// Revision of the last change to definitions or assignments.
    changed_revision: u64,
    /// The last revision reported as settled.
    settled_revision: u64,
    /// Replicas whose action was cancelled but has not finished yet.
    cancelled: BTreeSet<ReplicaKey>,
    /// Revision of the last change of a network or volume.
    infrastructure_revision: u64,
    /// Counter of changes from actions and events, used to detect a stale container list.
    pub(crate) change_counter: u64,
    /// The change counter when a replica was last removed.
    pub(crate) removed_at: u64,
    /// The reason the engine is unavailable. Set until the first list, so that no action is planned
    /// before it.
    pub(crate) engine_down: Option<String>,
    /// Whether the engine was down at any time since the last list.
    pub(crate) was_down: bool,
    /// Whether the local keyspace copy may still be stale after startup. No action is started while
    /// this is set.
    is_behind: bool,
}

impl<R: Records> Controller<R> {
    /// Creates the controller of node `id`. `kvs` holds all keys under
    /// [`PREFIXES`](crate::PREFIXES) at `revision`.
    pub fn new(id: u64, name: &str, revision: u64, kvs: &[KeyValue], records: &R) -> Self {
        let mut state = NodeState::new(id, name);
        state.load(revision, kvs, records);
        state.load_statuses(kvs);
        // Replicas with a stored status have nothing to report until the engine responds.
        let mut dirty = state.all_replicas();
        dirty.retain(|key| !state.entries.contains_key(key));
        Self {
            state,
            dirty,
            wakeups: BTreeSet::new(),
            commands: Vec::new(),
            address_changes: BTreeSet::new(),
            changed_revision: revision,
            settled_revision: 0,
            cancelled: BTreeSet::new(),
            infrastructure_revision: revision,
            change_counter: 0,
            removed_at: 0,
            engine_down: Some("the engine has not responded yet".to_owned()),
            was_down: false,
            is_behind: true,
        }
    }

    /// Returns the last keyspace revision applied.
    pub fn revision(&self) -> u64 {
        self.state.revision
    }

    /// Returns the statuses of this node's replicas.
    pub fn statuses(&self) -> impl Iterator<Item = (&ReplicaKey, &ReplicaStatus)> {
        self.state.entries.iter().map(|(key, entry)| (key, &entry.replica.status))
    }

    /// Returns the definitions of all readable objects that are not outlines.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.state.objects.values().map(R::view).filter(|it| !it.is_outline).map(|it| it.definition)
    }

    /// Returns the objects of which a restricted worker has only an outline.
    pub fn outlines(&self) -> impl Iterator<Item = &Definition> {
        self.state.objects.values().map(R::view).filter(|it| it.is_outline).map(|it| it.definition)
    }

    /// Returns the keys of objects that exist but cannot be decoded.
    pub fn unreadable(&self) -> &BTreeSet<ObjectKey> {
        &self.state.unreadable
    }

    /// Returns the `volume` objects that local replicas have needed. Only these are created on this
    /// node.
    pub fn needed_volumes(&self) -> &BTreeSet<ObjectKey> {
        &self.state.needed_volumes.0
    }

    /// Returns the revision of the last change to a network or volume.
    pub fn infrastructure_revision(&self) -> u64 {
        self.infrastructure_revision
    }

    /// Returns whether the local keyspace copy may still be stale.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Takes the pending commands, in execution order.
    pub fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    /// Takes the replicas whose addresses changed since the last call, with each container's
    /// addresses by network, ready or not.
    pub fn take_address_changes(&mut self) -> Vec<(ReplicaKey, Vec<BTreeMap<String, String>>)> {
        let addresses = |key: &ReplicaKey| {
            let entry = self.state.entries.get(key);
            entry.into_iter().flat_map(|entry| entry.addresses.values().cloned()).collect()
        };
        let moved = std::mem::take(&mut self.address_changes).into_iter();
        moved.map(|key| (key.clone(), addresses(&key))).collect()
    }

    /// Lets the controller start acting. Call it once the local copy has caught up, or when that
    /// cannot be confirmed.
    pub fn begin(&mut self) {
        self.is_behind = false;
        self.commands.push(Command::UpdateInfrastructure);
    }

    /// Reloads the state after missed changes. `kvs` holds all keys under
    /// [`PREFIXES`](crate::PREFIXES) at `revision`.
    pub fn load(&mut self, revision: u64, kvs: &[KeyValue], records: &R) {
        self.state.load(revision, kvs, records);
        self.changed_revision = self.state.revision;
        self.infrastructure_revision = self.state.revision;
        self.dirty.extend(self.state.all_replicas());
        if !self.is_behind {
            self.commands.push(Command::UpdateInfrastructure);
        }
    }

    /// Marks all replicas for reconciling, including those that only have a leftover entry in
    /// `statuses`. This is the fallback for lost notifications.
    pub fn resync(&mut self, statuses: &[KeyValue]) {
        self.state.load_statuses(statuses);
        self.dirty.extend(self.state.all_replicas());
    }

    /// Applies the keyspace events of one revision.
    pub fn apply_events(&mut self, revision: u64, events: &[smr_state::Event], records: &R) {
        if revision <= self.state.revision {
            // A reload already included these events.
            return;
        }
        self.state.revision = revision;

        let (mut infrastructure, mut groups) = (false, BTreeSet::new());
        for event in events {
            let change = Change::from(event);
            if let Some(object) = change.key(&OBJECTS) {
                self.changed_revision = revision;
                infrastructure |= self.object_changed(&object, event, records);
            } else if let Some(replica) = change.key(&RESTARTS) {
                self.changed_revision = revision;
                self.restart_requested(replica, event);
            } else if let Some((replica, row)) = change.row(&RUNS) {
                self.changed_revision = revision;
                self.dirty.insert(replica.clone());
                row.update(&mut self.state.runs, replica);
            } else if let Some((service, row)) = change.row(&STOPS) {
                self.changed_revision = revision;
                let object = service.object();
                self.dirty.extend(self.state.affected_by(&object));
                row.update(&mut self.state.stops, object);
            } else if let Some((group, row)) = change.row(&PROJECT_RESTORES) {
                self.changed_revision = revision;
                self.dirty
                    .extend(self.state.entries.keys().filter(|it| it.group == group).cloned());
                row.update(&mut self.state.project_restores, group);
            } else if let Some((service, row)) = change.row(&HOLDS) {
                self.changed_revision = revision;
                let object = service.object();
                self.dirty.extend(self.state.replicas_of(&object));
                row.update(&mut self.state.holds, object);
            } else if !self.file_record_changed(change) {
                match self.state.cluster.apply(change) {
                    Effect::Nothing => {}
                    Effect::Assigned(replica) => {
                        self.changed_revision = revision;
                        groups.insert(replica.group.clone());
                        self.dirty.insert(replica);
                    }
                    Effect::Reported(replica, affects_dependents) => {
                        if affects_dependents {
                            groups.insert(replica.group.clone());
                        }
                        self.dirty.insert(replica);
                    }
                    Effect::Located(replica) => {
                        self.state.retry_empty_start(&replica);
                        if self.state.note_restore(&replica) {
                            self.dirty.extend(self.state.entries.keys().cloned());
                        }
                        self.dirty.insert(replica);
                    }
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

    /// Applies a change to an object. Returns whether networks or volumes need updating.
    fn object_changed(&mut self, key: &ObjectKey, event: &smr_state::Event, records: &R) -> bool {
        self.state.dependency_states.clear();
        // Mark the affected replicas both before and after applying the change.
        self.dirty.extend(self.state.affected_by(key));
        match event.kind {
            EventKind::Delete => {
                self.state.objects.remove(key);
                self.state.unreadable.remove(key);
                self.state.needed_volumes.0.remove(key);
                if key.kind == Kind::Network {
                    self.state.needed_networks.1 |= self.state.needed_networks.0.remove(&key.name);
                }
            }
            EventKind::Put => {
                let Some(object) = records.decode(&event.kv) else { return false };
                self.state.objects.insert(key.clone(), object);
                self.state.unreadable.remove(key);
            }
        }
        if key.kind == Kind::Httpauth && key.group == REGISTRIES_GROUP {
            self.dirty.extend(self.state.retry_failed_pulls());
        }
        self.state.evict_generations(key);
        self.state.forget_renderings(key);
        self.dirty.extend(self.state.affected_by(key));
        matches!(key.kind, Kind::Network | Kind::Volume)
    }

    fn restart_requested(&mut self, key: ReplicaKey, event: &smr_state::Event) {
        match event.kind {
            EventKind::Delete => {
                self.state.restarts.remove(&key);
                // Deleting a request must not trigger a restart.
                if let Some(entry) = self.state.entries.get_mut(&key) {
                    entry.replica.status.restart_token.clear();
                }
            }
            EventKind::Put => {
                let request = String::from_utf8_lossy(&event.kv.value).into_owned();
                self.state.restarts.insert(key.clone(), request);
                self.dirty.insert(key);
            }
        }
    }

    /// Applies the current state of networks and volumes.
    pub fn infrastructure_changed(&mut self, infrastructure: Infrastructure) {
        let before = &self.state.infrastructure;
        let changed = infrastructure.iter().filter(|(key, it)| before.get(*key) != Some(*it));
        self.dirty.extend(changed.flat_map(|(key, _)| self.state.affected_by(key)));
        self.state.infrastructure = infrastructure;
    }

    /// Masks text from the engine or a check about a replica, for a log or a status.
    pub fn masked(&self, key: &ReplicaKey, text: &str) -> String {
        self.state.entries.get(key).map_or_else(|| text.to_owned(), |it| it.mask.foreign(text))
    }

    /// Records the outcome of a replica's action. Returns the masked error if it failed.
    pub fn action_finished(
        &mut self,
        now: Timestamp,
        key: &ReplicaKey,
        kind: ActionKind,
        mut outcome: Outcome,
    ) -> Option<ActionError> {
        let mut failure = None;
        if let Outcome::Failed(problem) = &mut outcome {
            // The probe has masked a check's output, which it had to do before shortening it.
            // The refusal of a start quotes only records, and a mask would garble its commands.
            let quotes_records =
                matches!(problem.code, ReasonCode::VolumeMissing | ReasonCode::EmptyStart)
                    && problem.kind == ActionErrorKind::Refused;
            if problem.code != ReasonCode::Unhealthy && !quotes_records {
                problem.message = self.masked(key, &problem.message);
            }
            failure = Some(problem.clone());
        }
        self.apply_outcome(now, key, kind, outcome);
        failure
    }

    fn apply_outcome(
        &mut self,
        now: Timestamp,
        key: &ReplicaKey,
        kind: ActionKind,
        outcome: Outcome,
    ) {
        self.change_counter += 1;
        self.cancelled.remove(key);
        let pin_warnings = self.state.pin_warnings(key, &outcome);
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        entry.changed_at = self.change_counter;
        entry.stopping.clear();
        if entry
            .replica
            .status
            .reason
            .as_ref()
            .is_some_and(|reason| reason.code == ReasonCode::Pulling)
        {
            entry.replica.status.reason = None;
        }
        if needs_relist(kind, &outcome) {
            self.commands.push(Command::List(Duration::ZERO));
        }
        match &outcome {
            Outcome::Started | Outcome::Resumed(_) => {
                self.commands.push(Command::List(LIST_DEBOUNCE))
            }
            Outcome::Claimed(volumes) => self.state.cluster.set_locations(key, volumes.clone()),
            Outcome::Failed(problem)
                if problem.kind == ActionErrorKind::NotFound
                    && matches!(kind, ActionKind::Create(_)) =>
            {
                self.commands.push(Command::CheckInfrastructure);
            }
            _ => {}
        }
        let warnings = match &outcome {
            Outcome::Created(created) => entry.replica.reused_volume_warnings(created),
            _ => pin_warnings,
        };
        entry.record_outcome(now, kind, outcome);
        if !warnings.is_empty() {
            let events = warnings.iter().map(|text| event(key, now, "warning", text)).collect();
            entry.replica.status.warnings.extend(warnings);
            self.report(key, events);
        }
        self.dirty.insert(key.clone());
    }

    /// Returns the time of the next scheduled wakeup.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.wakeups.first().map(|(at, _)| *at).filter(|_| !self.is_behind)
    }

    /// Reconciles every replica that is dirty or due.
    pub fn reconcile(&mut self, now: Timestamp, records: &R) {
        if self.is_behind {
            return;
        }
        while self.wakeups.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, key)) = self.wakeups.pop_first() else { break };
            if let Some(entry) = self.state.entries.get_mut(&key) {
                entry.wake_at = None;
            }
            self.dirty.insert(key);
        }
        // Reconciling one replica may mark others as dirty.
        while !self.dirty.is_empty() {
            for key in std::mem::take(&mut self.dirty) {
                self.reconcile_replica(&key, now, records);
            }
        }
        if std::mem::take(&mut self.state.needed_volumes.1) {
            self.commands.push(Command::UpdateInfrastructure);
        }
        if let Some(volumes) = self.state.cluster.take_searches() {
            self.commands.push(Command::FindVolumes { volumes, revision: self.state.revision });
        }
        if std::mem::take(&mut self.state.needed_networks.1) {
            self.commands.push(Command::NeedNetworks(self.state.needed_networks.0.clone()));
        }
        // A change is not settled until the actions it cancelled have finished and their replicas
        // have been planned again.
        if self.settled_revision < self.changed_revision && self.cancelled.is_empty() {
            self.settled_revision = self.changed_revision;
            self.commands.push(Command::Settled(self.settled_revision));
        }
    }

    /// Plans one replica and queues the resulting commands.
    fn reconcile_replica(&mut self, key: &ReplicaKey, now: Timestamp, records: &R) {
        let is_assigned = self.state.is_assigned(key);
        if !is_assigned
            && !self.state.entries.contains_key(key)
            && !self.state.has_discarded_volumes(key)
        {
            return;
        }

        tracing::trace!(target: "smr_agent::visit", replica = %key, "planning");
        let (_, is_new) = self.state.entry(key, now);
        self.state.refresh_desired(records, key);
        let entry = self.state.entries.get_mut(key).expect("the entry was inserted above");
        if is_new && let Some(routes) = self.state.cluster.open_routes.get(key) {
            entry.replica.status.open_routes.clone_from(routes);
        }

        let before = RemoteStatus::from_status(&entry.replica.status);
        entry.replica.engine_down.clone_from(&self.engine_down);
        entry.adopt_unpinned();
        let Plan { action, cancel, transitions, wake_at, is_removed } =
            plan(now, &mut entry.replica);
        if entry.wake_at != wake_at {
            if let Some(at) = std::mem::replace(&mut entry.wake_at, wake_at) {
                self.wakeups.remove(&(at, key.clone()));
            }
            self.wakeups.extend(wake_at.map(|at| (at, key.clone())));
        }

        let created =
            (is_new && is_assigned).then(|| event(key, now, ReplicaState::Created.as_str(), ""));
        let mut events: Vec<Event> = created.into_iter().collect();
        events.extend(transitions.into_iter().map(|(state, reason)| {
            let message = reason.map(|reason| reason.message).unwrap_or_default();
            event(key, now, state.as_str(), &message)
        }));

        if cancel && self.cancelled.insert(key.clone()) {
            self.commands.push(Command::Cancel(key.clone()));
        }
        if is_removed || entry.reported.as_ref() != Some(&entry.replica.status) {
            let affected = self.state.waiting_for_writers.iter().chain(&self.state.followers);
            self.dirty.extend(affected.filter(|it| *it != key).cloned());
        }

        if is_removed {
            tracing::info!(target: "smr_agent", replica = %key, "{key} was removed");
            events.push(event(key, now, "deleted", ""));
            let is_awaited = entry.replica.status.run.is_some();
            let report = Report::new(key.clone(), None, events, is_awaited, &entry.mask);
            self.remove(key);
            self.address_changes.insert(key.clone());
            self.wake_dependents(&key.group);
            return self.commands.push(Command::Report(report));
        }

        if let Some(action) = &action {
            if matches!(action, smr_reconcile::Action::Claim { .. }) {
                entry.claimed_from.clone_from(&entry.replica.locations.volumes);
            }
            entry.stopping = stopped_by(action);
            entry.changed_at = self.change_counter;
        }
        entry.update_serving();
        self.commands.extend(entry.update_role(key, now));
        entry.update_image();
        if entry.published_addresses != entry.addresses {
            entry.published_addresses.clone_from(&entry.addresses);
            self.address_changes.insert(key.clone());
        }

        let status = &entry.replica.status;
        let after = RemoteStatus::from_status(status);
        let is_transition = is_new || (before.ready, before.state) != (after.ready, after.state);
        if is_transition {
            log_transition(key, status, &entry.mask);
        }

        let should_report = entry.reported.as_ref() != Some(status) || !events.is_empty();
        if is_new || dependency_view(&before) != dependency_view(&after) {
            self.wake_dependents(&key.group);
        }
        if should_report {
            self.report(key, events);
        }

        // Queue the action after the report, because a stop waits for that report.
        match action {
            Some(action) => self.commands.push(Command::Run { key: key.clone(), action }),
            None => self.sync_seeds(key),
        }
        self.rewrite_secrets(key);
    }

    fn remove(&mut self, key: &ReplicaKey) {
        self.removed_at = self.change_counter;
        self.state.followers.remove(key);
        let Some(entry) = self.state.entries.remove(key) else { return };
        if let Some(at) = entry.wake_at {
            self.wakeups.remove(&(at, key.clone()));
        }
        if entry.primary_check.is_some() {
            self.commands.push(Command::CheckPrimary { key: key.clone(), check: None });
        }
    }

    /// Queues a report of the replica's current status.
    pub(crate) fn report(&mut self, key: &ReplicaKey, events: Vec<Event>) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let status = entry.replica.status.clone();
        let before = entry.reported.replace(status.clone());
        // Clients wait for starts, exits and changes of kept containers, and for their creation.
        let is_awaited = status.run.is_some()
            && status.engine_state.is_some()
            && before.is_none_or(|it| {
                it.run != status.run
                    || it.serving != status.serving
                    || it.container_id != status.container_id
            });
        let status = Some(Box::new(status));
        self.commands.push(Command::Report(Report::new(
            key.clone(),
            status,
            events,
            is_awaited,
            &entry.mask,
        )));
    }

    /// Marks the replicas that wait for a dependency in `group` as dirty.
    fn wake_dependents(&mut self, group: &str) {
        self.state.dependency_states.clear();
        self.dirty.extend(self.state.dependents_of(group));
    }

    /// Begins shutdown by cancelling all cancellable actions. Call [`finish`](Self::finish) after
    /// the last action has finished.
    pub fn stop(&mut self) {
        let busy = self.state.entries.iter().filter(|(_, entry)| {
            entry.replica.busy.as_ref().is_some_and(|(kind, _)| kind.is_cancellable())
        });
        self.commands.extend(busy.map(|(key, _)| Command::Cancel(key.clone())));
    }

    /// Returns the final reports, for statuses that the last actions changed.
    pub fn finish(&mut self) -> Vec<Report> {
        let is_unreported = |entry: &ReplicaEntry| {
            entry.reported.as_ref().is_some_and(|reported| *reported != entry.replica.status)
        };
        let entries = self.state.entries.iter().filter(|(_, entry)| is_unreported(entry));
        let report = |(key, entry): (&ReplicaKey, &ReplicaEntry)| {
            let status = Some(Box::new(entry.replica.status.clone()));
            Report::new(key.clone(), status, Vec::new(), false, &entry.mask)
        };
        entries.map(report).collect()
    }
}

fn log_transition(key: &ReplicaKey, status: &ReplicaStatus, mask: &Mask) {
    if status.state == ReplicaState::Running || status.state.needs_attention() {
        let reason = status.reason.as_ref().map_or("", |reason| reason.message.as_str());
        let reason = mask.own(reason);
        tracing::info!(target: "smr_agent", replica = %key, state = %status.state, reason,
            "{key} is {}", status.state);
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
