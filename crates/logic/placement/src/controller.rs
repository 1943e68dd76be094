//! The controller's cache of all placement inputs, kept current by one watch.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_keyspace::{
    ASSIGNMENTS, COPIES, Change, HEALTH, LOCATIONS, NODE_SETTINGS, NODES, OBJECTS, RELEASES,
    REMOVED, REPLICA_FILES, RESTARTS, ROLLOUTS, Row, STATUSES, STOPS, VERDICTS, VOLUME_REMOVALS,
    VOLUMES, service_of,
};
use smr_model::{
    Assignment, Kind, ObjectKey, ProjectRelease, ReplicaKey, ReplicaStatus, ReplicaVolumes,
    Rollout, ServiceKey, Spec,
};
use smr_scheduler::{KeptContainer, Node, Scheduler};
use smr_state::{KeyValue, Revision};

use crate::{
    AppliedObject, NODE_PREFIXES, Nodes, VolumeDirectory,
    members::MemberTurns,
    nodes::Changed,
    object::{CurrentGeneration, DesiredState, Object, ObservedStatus, PreviousGeneration},
    port_conflicts::PortConflicts,
    project::GateState,
    start_failures::StartFailures,
};

/// Decodes an object's record; returns `None` if it is unreadable.
pub type Decode = Box<dyn Fn(&KeyValue) -> Option<AppliedObject> + Send + Sync>;

/// The decisions to redo for a dirty object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Its rollout.
    Rollout,
    /// Its rollout and its placement.
    Placement,
}

/// Decides where replicas go and which generation they get.
pub struct Controller {
    /// Name of this node, for events.
    pub(crate) name: String,
    /// Time an updated replica has to become ready, in addition to its readiness timeouts.
    pub(crate) ready_within: Duration,
    decode: Decode,
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) objects: BTreeMap<ServiceKey, Object>,
    pub(crate) scheduler: Scheduler,
    /// The last restart request of each replica that has one.
    pub(crate) restarts: BTreeMap<ReplicaKey, String>,
    pub(crate) member_turns: MemberTurns,
    /// The volumes in each copy, by its first replica and its node.
    pub(crate) copies: BTreeMap<(ReplicaKey, u64), BTreeSet<String>>,
    /// Objects that need a new decision.
    pub(crate) dirty: BTreeMap<ServiceKey, Scope>,
    /// Objects that may need more previous generations loaded.
    needs_history: BTreeSet<ServiceKey>,
    /// Whether nodes have changed since the scheduler last ran.
    pub(crate) nodes_changed: bool,
    /// Next timer deadline of each rollout.
    pub(crate) rollout_wakeups: BTreeMap<ServiceKey, Timestamp>,
    /// The objects whose rollouts wait for each job.
    pub(crate) awaiting: BTreeMap<ServiceKey, BTreeSet<ServiceKey>>,
    /// The services that depend on the completion of each job or replica.
    pub(crate) job_awaiters: BTreeMap<ServiceKey, BTreeSet<ServiceKey>>,
    /// Services whose verdict may have changed.
    pub(crate) unjudged: BTreeSet<ServiceKey>,
    /// The end of each service's monitor time.
    pub(crate) monitored: BTreeMap<ServiceKey, Timestamp>,
    /// The current release of each project, by group.
    pub(crate) releases: BTreeMap<String, (ProjectRelease, Revision)>,
    /// The groups whose release may advance.
    pub(crate) dirty_releases: BTreeSet<String>,
    /// The services that a release holds back, each with the group of that release.
    pub(crate) gate_states: BTreeMap<ServiceKey, (String, GateState)>,
    /// Host port conflicts with other programs.
    pub(crate) port_conflicts: PortConflicts,
    pub(crate) start_failures: StartFailures,
    /// The nodes of all known volumes.
    pub(crate) volumes: VolumeDirectory,
    /// By node and name, the volumes that nodes have yet to delete.
    pub(crate) volume_removals: BTreeSet<(u64, String)>,
    /// The nodes that alone have a single mounted file of a replica.
    pub(crate) outgrown_files: BTreeMap<ReplicaKey, u64>,
    /// The backup targets with `allowWorkers`.
    pub(crate) targets_for_workers: BTreeSet<ObjectKey>,
    /// Objects with a volume search in progress, and its next deadline.
    pub(crate) searching: BTreeMap<ServiceKey, Option<Timestamp>>,
    /// Objects with a replica that is about to create a volume, unless another replica creates it
    /// first.
    pub(crate) objects_creating_volumes: BTreeSet<ServiceKey>,
    /// Nodes that accept replicas.
    accepting: BTreeSet<u64>,
    /// Nodes that began to accept replicas in this term.
    pub(crate) new_nodes: BTreeSet<u64>,
    /// Revision up to which the cache is current.
    revision: Revision,
    /// Time of the initial load. The whole cluster may have been off until then.
    pub(crate) loaded_at: Timestamp,
    /// Whether a deletion may have left garbage.
    has_garbage: bool,
    /// Whether the initial load is in progress, so that records are not new changes.
    is_loading: bool,
}

impl Controller {
    /// Creates an empty controller. `name` is the name of this node.
    pub fn new(name: impl Into<String>, ready_within: Duration, decode: Decode) -> Self {
        Self {
            name: name.into(),
            ready_within,
            decode,
            nodes: Arc::default(),
            objects: BTreeMap::new(),
            scheduler: Scheduler::new(),
            restarts: BTreeMap::new(),
            member_turns: MemberTurns::default(),
            copies: BTreeMap::new(),
            dirty: BTreeMap::new(),
            needs_history: BTreeSet::new(),
            nodes_changed: true,
            rollout_wakeups: BTreeMap::new(),
            awaiting: BTreeMap::new(),
            job_awaiters: BTreeMap::new(),
            unjudged: BTreeSet::new(),
            monitored: BTreeMap::new(),
            releases: BTreeMap::new(),
            dirty_releases: BTreeSet::new(),
            gate_states: BTreeMap::new(),
            port_conflicts: PortConflicts::default(),
            start_failures: StartFailures::default(),
            volumes: VolumeDirectory::default(),
            volume_removals: BTreeSet::new(),
            outgrown_files: BTreeMap::new(),
            targets_for_workers: BTreeSet::new(),
            searching: BTreeMap::new(),
            objects_creating_volumes: BTreeSet::new(),
            accepting: BTreeSet::new(),
            new_nodes: BTreeSet::new(),
            revision: 0,
            loaded_at: Timestamp::UNIX_EPOCH,
            has_garbage: false,
            is_loading: false,
        }
    }

    /// Returns the key prefixes that the controller must load and watch.
    pub fn prefixes() -> Vec<String> {
        let objects = [Kind::Containers, Kind::Volume, Kind::Backuptarget]
            .map(|kind| OBJECTS.of_kind(kind).prefix());
        let others = [
            ASSIGNMENTS.prefix(),
            ROLLOUTS.prefix(),
            STATUSES.prefix(),
            LOCATIONS.prefix(),
            RESTARTS.prefix(),
            VOLUMES.prefix(),
            VOLUME_REMOVALS.prefix(),
            COPIES.prefix(),
            REPLICA_FILES.prefix(),
            RELEASES.prefix(),
            VERDICTS.prefix(),
            STOPS.prefix(),
        ];
        let all = NODE_PREFIXES.into_iter().chain(others).map(str::to_owned);
        all.chain(objects).collect()
    }

    /// Loads a snapshot of the keyspace at `revision` into an empty controller.
    pub fn load<'a>(
        &mut self,
        revision: Revision,
        kvs: impl Iterator<Item = &'a KeyValue>,
        now: Timestamp,
    ) {
        self.is_loading = true;
        for change in kvs.map(Change::from) {
            self.apply(change.path, change.written, now);
        }
        self.is_loading = false;
        self.loaded_at = now;
        self.revision = revision;
        Arc::make_mut(&mut self.nodes).is_loaded = true;
        // Existing nodes do not count as newly joined.
        self.new_nodes.clear();
        self.dirty = self.objects.keys().map(|it| (it.clone(), Scope::Placement)).collect();
        tracing::debug!(objects = self.objects.len(), %now, "loaded the keyspace");
    }

    /// Applies a put, or a delete if `kv` is `None`. Returns whether the key concerns nodes.
    pub fn apply(&mut self, key: &str, kv: Option<&KeyValue>, now: Timestamp) -> bool {
        let revision = kv.map_or(0, |kv| kv.mod_revision);
        self.advance_to(revision);
        self.member_turns.note_change();
        if let Some((id, row)) = STATUSES.row(key, kv) {
            self.note_change(&id.0.group, &id.0.name);
            self.apply_status(id, row, now);
        } else if let Some((replica, row)) = ASSIGNMENTS.row(key, kv) {
            self.note_change(&replica.group, &replica.name);
            self.apply_assignment(replica, row, revision);
        } else if let Some((name, row)) = ROLLOUTS.row(key, kv) {
            self.unjudged.insert(name.clone());
            self.apply_rollout(name, row, revision);
        } else if let Some((group, row)) = RELEASES.row(key, kv) {
            self.apply_release(group, row, revision);
        } else if let Some((name, row)) = VERDICTS.row(key, kv) {
            self.update_object(name, |object| object.stored_verdict = row.readable());
        } else if let Some((name, row)) = STOPS.row(key, kv) {
            self.update_object(name, |object| object.stops = row.readable().unwrap_or_default());
        } else if let Some((replica, row)) = LOCATIONS.row(key, kv) {
            self.apply_location(&replica, row);
        } else if let Some(object) = OBJECTS.parse(key) {
            self.note_change(&object.group, &object.name);
            self.apply_object(object, kv);
        } else if let Some((node, row)) = VOLUMES.row(key, kv) {
            match row {
                // Keep the last known value.
                Row::Unreadable(_) => {}
                list => self.volumes.set_list(node, list.readable()),
            }
            self.mark_searches_dirty();
        } else if let Some(place) = VOLUME_REMOVALS.parse(key) {
            self.apply_volume_removal(place, kv.is_some());
        } else if let Some((copy, row)) = COPIES.row(key, kv) {
            self.apply_copy(copy, row);
        } else if let Some((replica, row)) = REPLICA_FILES.row(key, kv) {
            self.apply_replica_files(&replica, row);
        } else if let Some(replica) = RESTARTS.parse(key) {
            match kv {
                Some(kv) => {
                    drop(self.restarts.insert(replica, String::from_utf8_lossy(&kv.value).into()))
                }
                None => drop(self.restarts.remove(&replica)),
            }
        } else if NODE_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
            return self.apply_node(key, kv);
        }
        false
    }

    /// Notes a change of a service or of one of its replicas, for all that waits for it.
    fn note_change(&mut self, group: &str, name: &str) {
        self.wake_dependents(group, name);

        let service = ServiceKey::new(group, name);
        self.mark_release_of(&service);
        self.unjudged.insert(service);
    }

    /// Changes what only the verdict on a service depends on.
    fn update_object(&mut self, name: ServiceKey, change: impl FnOnce(&mut Object)) {
        let object = self.objects.entry(name.clone()).or_default();
        change(object);

        // During the initial load, the rest of the object is still to come.
        if object.is_gone() && !self.is_loading {
            self.objects.remove(&name);
        }
        self.unjudged.insert(name);
    }

    /// Marks the cache as current up to `revision`.
    pub fn advance_to(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Returns the revision up to which the cache is current.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the current view of the nodes.
    pub fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    /// Returns whether any node that became available in this term still awaits rebalancing.
    pub fn has_new_nodes(&self) -> bool {
        !self.new_nodes.is_empty()
    }

    /// Returns the previous generations that are needed but not loaded. Pass each to
    /// [`set_previous_generation`](Self::set_previous_generation) before deciding.
    pub fn missing_generations(&mut self) -> Vec<(ObjectKey, u64)> {
        let mut missing = Vec::new();
        for name in std::mem::take(&mut self.needs_history) {
            let Some(object) = self.objects.get(&name) else { continue };
            let key = ObjectKey::new(Kind::Containers, &name.group, &name.name);
            let of_object = object.previous_generations().into_iter();
            let unknown = of_object.filter(|it| !object.previous.contains_key(it));
            missing.extend(unknown.map(|generation| (key.clone(), generation)));
        }
        missing
    }

    /// Stores a previous definition; `None` if it is no longer kept or is unreadable.
    pub fn set_previous_generation(
        &mut self,
        key: &ObjectKey,
        generation: u64,
        found: Option<AppliedObject>,
    ) {
        let Some(object) = self.objects.get_mut(&key.service()) else {
            return;
        };
        let Some(current) = object.current() else { return };
        let previous = found.filter(|it| it.uid == current.uid);
        let previous = previous.and_then(|it| PreviousGeneration::new(it, current));
        object.previous.insert(generation, previous);
    }

    /// Marks an object as needing a new decision.
    pub fn mark_dirty(&mut self, object: ServiceKey) {
        self.mark_release_of(&object);
        self.mark(object, Scope::Placement);
    }

    /// Returns whether any decision is pending.
    pub fn is_dirty(&self) -> bool {
        self.nodes_changed
            || !self.dirty.is_empty()
            || !self.unjudged.is_empty()
            || !self.dirty_releases.is_empty()
            || self.member_turns.may_have_changed()
    }

    /// Returns the next timer deadline.
    pub fn wake_at(&self) -> Option<Timestamp> {
        let others = self.scheduler.recheck().into_iter().chain(self.port_conflicts.wake_at());
        let others = others.chain(self.start_failures.wake_at());
        let others = others.chain(self.searching.values().copied().flatten());
        let others = others.chain(self.monitored.values().copied());
        let others = others.chain(self.member_turns.wake_at());
        self.rollout_wakeups.values().copied().chain(others).min()
    }

    /// Returns whether something was removed since the last call.
    pub fn take_has_garbage(&mut self) -> bool {
        std::mem::take(&mut self.has_garbage)
    }

    /// Marks all objects with a volume search as dirty, after a change that may affect the result.
    fn mark_searches_dirty(&mut self) {
        for object in self.searching.keys().cloned().collect::<Vec<_>>() {
            self.mark(object, Scope::Placement);
        }
    }

    pub(crate) fn mark(&mut self, object: ServiceKey, scope: Scope) {
        let known = self.dirty.entry(object).or_insert(scope);
        *known = scope.max(*known);
    }

    fn apply_node(&mut self, key: &str, kv: Option<&KeyValue>) -> bool {
        let changed = Arc::make_mut(&mut self.nodes).apply(key, kv);

        if HEALTH.contains(key) || REMOVED.contains(key) {
            self.unjudged.extend(self.objects.keys().cloned());
        }

        match changed {
            None => return false,
            Some(Changed::Settings) => {}
            Some(Changed::Node(id)) => {
                let is_removal = kv.is_some() && REMOVED.contains(key);
                self.has_garbage |= is_removal;
                match self.nodes.node(id) {
                    Some(node) => {
                        if !Node::accepts(&node) {
                            self.accepting.remove(&id);
                            self.new_nodes.remove(&id);
                        } else if self.accepting.insert(id) {
                            self.new_nodes.insert(id);
                        }
                        self.scheduler.set_node(node);
                    }
                    None => {
                        self.accepting.remove(&id);
                        self.new_nodes.remove(&id);
                        self.scheduler.remove_node(id);
                    }
                }
                let growing =
                    self.objects.iter().filter(|(_, it)| it.may_add_replica_with_volumes());
                self.dirty.extend(growing.map(|(object, _)| (object.clone(), Scope::Placement)));
                if self.volume_removals.iter().any(|(node, _)| *node == id) {
                    self.mark_users_of_volumes();
                }
                if NODE_SETTINGS.contains(key) && self.nodes.is_drained(id) {
                    let replicas = self.scheduler.replicas_on(id).into_iter();
                    self.dirty.extend(replicas.map(|it| (it.service(), Scope::Placement)));
                }
                // Rollouts depend only on whether nodes are reachable, not on their statuses.
                if !NODES.contains(key) {
                    self.mark_outgrown_on(id);
                    self.mark_migrations_on(id);
                    let rolling = self.objects.iter().filter(|(_, it)| it.is_rolling);
                    for object in rolling.map(|(object, _)| object.clone()).collect::<Vec<_>>() {
                        self.mark(object, Scope::Rollout);
                    }
                }
            }
        }
        self.nodes_changed = true;
        self.mark_searches_dirty();
        true
    }

    fn apply_object(&mut self, key: ObjectKey, kv: Option<&KeyValue>) {
        if key == ObjectKey::new(Kind::Volume, &key.group, &key.name) {
            return self.apply_volume(key, kv);
        }
        if key.kind == Kind::Backuptarget {
            return self.apply_backup_target(&key, kv);
        }
        if service_of(&key).is_none() {
            return;
        }
        let name = ServiceKey::new(key.group, key.name);
        self.index_awaited_jobs(&name, false);
        let object = self.objects.entry(name.clone()).or_default();
        object.previous.clear();
        if kv.is_none() {
            object.forget_starts();
        }
        object.desired = match kv.map(|kv| (self.decode)(kv).and_then(CurrentGeneration::new)) {
            None => DesiredState::Absent,
            Some(Some(current)) => DesiredState::Present(Box::new(current)),
            // Its replicas are left alone.
            Some(None) => DesiredState::Unreadable,
        };
        self.index_awaited_jobs(&name, true);
        self.needs_history.insert(name.clone());
        self.has_garbage |= kv.is_none();
        self.mark(name, Scope::Placement);
    }

    /// Applies a change to a `volume` object, which may make mounts of that name refer to another
    /// engine volume.
    fn apply_volume(&mut self, key: ObjectKey, kv: Option<&KeyValue>) {
        let first = ServiceKey::new(&key.group, "");
        let of_group = self
            .objects
            .range(first..)
            .take_while(|(ServiceKey { group, .. }, _)| *group == key.group);
        let users = of_group.filter(|(_, object)| {
            object.current().is_some_and(|current| current.has_named_volumes)
        });
        for user in users.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.mark(user, Scope::Placement);
        }
        match kv.map(|kv| (self.decode)(kv)) {
            Some(Some(object)) => self.volumes.set_object(key, Some(object.definition)),
            Some(None) => {}
            None => self.volumes.set_object(key, None),
        }
    }

    /// Applies a change to a backup target, which may open workers to its users or close them.
    fn apply_backup_target(&mut self, key: &ObjectKey, kv: Option<&KeyValue>) {
        let spec = kv.and_then(|kv| (self.decode)(kv)).map(|object| object.definition.spec);
        let has_changed = match spec {
            Some(Spec::Backuptarget(spec)) if spec.allow_workers => {
                self.targets_for_workers.insert(key.clone())
            }
            _ => self.targets_for_workers.remove(key),
        };
        if has_changed {
            let users = self.objects.iter().filter(|(_, object)| {
                object.current().and_then(CurrentGeneration::backup_target).as_ref() == Some(key)
            });
            self.dirty.extend(users.map(|(name, _)| (name.clone(), Scope::Placement)));
        }
    }

    fn apply_assignment(&mut self, replica: ReplicaKey, row: Row<Assignment>, revision: Revision) {
        let name = ServiceKey::new(replica.group, replica.name);
        let object = self.objects.entry(name.clone()).or_default();
        let new = match row {
            Row::Present(assignment) => Some((assignment, revision)),
            Row::Deleted => None,
            Row::Unreadable(_) => return,
        };
        let is_own_write = object.written.remove(&replica.index)
            == Some(new.as_ref().map(|(assignment, _)| assignment.clone()));
        match new {
            Some(new) => drop(object.assignments.insert(replica.index, new)),
            None => drop(object.assignments.remove(&replica.index)),
        }
        self.needs_history.insert(name.clone());
        // A move has a deadline, after which the next one begins.
        let is_draining = object.is_draining;
        if object.is_gone() {
            self.objects.remove(&name);
        }
        if !is_own_write || is_draining {
            self.mark(name, Scope::Placement);
        }
    }

    fn apply_rollout(&mut self, name: ServiceKey, row: Row<Rollout>, revision: Revision) {
        let object = self.objects.entry(name.clone()).or_default();
        let written = object.written_rollout.take();
        // An unreadable record is not replaced: that write would compare with revision 0.
        object.rollout = row.readable().map(|rollout| (rollout, revision));
        self.needs_history.insert(name.clone());
        let is_own_write =
            written.is_some() && written == object.rollout.as_ref().map(|(it, _)| it.clone());
        if !is_own_write {
            self.mark(name, Scope::Rollout);
        }
    }

    fn apply_location(&mut self, replica: &ReplicaKey, row: Row<ReplicaVolumes>) {
        let name = replica.service();
        let object = self.objects.entry(name.clone()).or_default();
        let before = object.locations.get(&replica.index);
        match row {
            Row::Present(volumes) => {
                self.volumes.set_record(replica, before, Some(&volumes));
                object.locations.insert(replica.index, volumes);
            }
            // Keep the replica pinned to its last known location.
            Row::Unreadable(_) => {}
            Row::Deleted => {
                self.volumes.set_record(replica, before, None);
                object.locations.remove(&replica.index);
            }
        }
        if object.is_gone() {
            self.objects.remove(&name);
        } else {
            self.mark(name, Scope::Placement);
        }
        // This may be a volume that other replicas were about to create.
        for object in std::mem::take(&mut self.objects_creating_volumes) {
            self.mark(object, Scope::Placement);
        }
    }

    fn apply_status(
        &mut self,
        (replica, node): (ReplicaKey, u64),
        row: Row<ReplicaStatus>,
        now: Timestamp,
    ) {
        let new = match row {
            // Keep the last known status: without one, a finished replica could be placed again.
            Row::Unreadable(_) => return,
            row => row.readable(),
        };

        let name = ServiceKey::new(replica.group, replica.name);
        let object = self.objects.entry(name.clone()).or_default();
        let statuses = object.statuses.entry(replica.index).or_default();
        let before = statuses.remove(&node);
        let ports_changed = new
            .as_ref()
            .is_some_and(|status| self.port_conflicts.observe(&name, node, status, now));
        let new =
            new.map(|status| ObservedStatus::new(&status, before.as_ref(), now, self.is_loading));
        if new.as_ref().is_some_and(|observed| observed.has_started) {
            self.start_failures.forget(&name, |index| index == replica.index);
        }

        let had_container = before.as_ref().is_some_and(|observed| observed.has_container);
        let has_container = new.as_ref().is_some_and(|observed| observed.has_container);
        let changed = before != new;
        let differs = |flag: fn(&ObservedStatus) -> bool| {
            before.as_ref().is_some_and(flag) != new.as_ref().is_some_and(flag)
        };
        let done_changed = differs(ObservedStatus::is_done) || differs(|it| it.is_idle);
        let kept_changed = differs(|it| it.kept == Some(KeptContainer::Stopped));
        let start_changed = differs(|it| it.cannot_start);
        let platform_changed = differs(|it| it.is_wrong_platform);

        if let Some(new) = new {
            statuses.insert(node, new);
        }
        if statuses.is_empty() {
            object.statuses.remove(&replica.index);
        }

        let is_pinned = object.current().is_some_and(|current| current.is_pinned);
        if done_changed
            || kept_changed
            || object.has_unrecorded_start(replica.index)
            || ports_changed
            || platform_changed
            || start_changed
            || (is_pinned && had_container != has_container)
        {
            self.mark(name, Scope::Placement);
        } else if (object.is_rolling || object.is_draining) && changed {
            self.mark(name, Scope::Rollout);
        } else if object.is_gone() {
            self.objects.remove(&name);
        }
    }
}
