//! Turns changes into assignment and rollout writes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Assignment, Availability, Event, Kind, ObjectKey, Reason, ReplicaKey, RolloutState, ServiceKey,
    VolumeSearch,
};
use smr_reconcile::{has_named_volumes, has_read_volumes};
use smr_scheduler::Replica;

use crate::{
    AssignmentBatch, Controller, Nodes, UnlocatedReplica, VolumePlacement,
    controller::Scope,
    object::{DesiredState, PreviousGeneration},
    returns::displaced_from,
    rollout::{AwaitedJobs, RolloutInput, RolloutReplica, RolloutStep, rollout},
};

/// The generations to assign to an object's replicas, and the default for new replicas.
#[derive(Debug, Default)]
pub(crate) struct Generations {
    assign: BTreeMap<u32, u64>,
    new: u64,
}

/// The results of locating the volumes of an object's replicas.
#[derive(Debug, Default)]
struct VolumeResults {
    searches: BTreeMap<u32, VolumeSearch>,
    unused: BTreeMap<u32, Vec<String>>,
    /// Why replicas stay on their previous definition for now.
    blocked_reasons: BTreeMap<u32, Reason>,
    /// Results for replicas that are getting new volumes.
    gained: BTreeMap<u32, GainedVolumes>,
    wake_at: Option<Timestamp>,
}

/// Volumes that a running replica gets with its next generation.
#[derive(Debug)]
struct GainedVolumes {
    placement: VolumePlacement,
    /// The node that has them, or on which another replica is about to create them.
    node: Option<u64>,
}

impl VolumeResults {
    fn record(&mut self, index: u32, mut placement: VolumePlacement) -> VolumePlacement {
        self.searches.extend(placement.search.take().map(|search| (index, search)));
        self.unused.insert(index, std::mem::take(&mut placement.unused));
        self.wake_at = self.wake_at.into_iter().chain(placement.wake_at).min();
        placement
    }
}

impl Controller {
    /// Decides on all dirty objects and returns the writes for anything that differs from the
    /// stored state.
    pub fn decide(&mut self, now: Timestamp) -> AssignmentBatch {
        let mut batch = AssignmentBatch::new();
        for (object, wake) in &self.rollout_wakeups {
            if *wake <= now {
                self.dirty.entry(object.clone()).or_insert(Scope::Rollout);
            }
        }
        let due = self.searching.iter().filter(|(_, at)| at.is_some_and(|at| at <= now));
        self.dirty.extend(due.map(|(object, _)| (object.clone(), Scope::Placement)));
        for object in
            self.port_conflicts.expire(now).into_iter().chain(self.start_failures.take_due(now))
        {
            self.dirty.insert(object, Scope::Placement);
        }
        let nodes_changed = std::mem::take(&mut self.nodes_changed);
        let waiting = self.member_turns.begin_decision(now);
        self.dirty.extend(waiting.into_iter().map(|object| (object, Scope::Placement)));

        // Gates depend on verdicts, and rollouts on gates.
        let mut unjudged = std::mem::take(&mut self.unjudged);
        let monitored = self.monitored.iter().filter(|(_, until)| **until <= now);
        unjudged.extend(monitored.map(|(name, _)| name.clone()));
        self.judge_services(&unjudged, now);
        self.update_holds();

        let stepped: BTreeSet<ServiceKey> = self.dirty.keys().cloned().collect();
        self.decide_assignments(now, &mut batch);
        self.judge_services(&stepped, now);

        unjudged.extend(stepped);
        self.return_replicas((!nodes_changed).then_some(&unjudged), now, &mut batch);
        self.store_verdicts(&unjudged, &mut batch);
        self.advance_releases(&mut batch);
        batch
    }

    /// Advances the rollouts of all dirty objects, and places their replicas.
    fn decide_assignments(&mut self, now: Timestamp, batch: &mut AssignmentBatch) {
        let mut generations: BTreeMap<ServiceKey, Generations> = BTreeMap::new();
        let mut changed = BTreeSet::new();
        for (name, scope) in std::mem::take(&mut self.dirty) {
            self.rollout_wakeups.remove(&name);
            let is_withheld = self.is_withheld(&name);
            let is_held = self.gate_state_of(&name).is_some();
            let Some(object) = self.objects.get_mut(&name) else {
                self.scheduler.remove_workload(&name.group, &name.name);
                continue;
            };
            object.is_held = is_held;
            match &object.desired {
                DesiredState::Unreadable => {}
                DesiredState::Absent => self.remove(&name, batch),
                DesiredState::Present(_) if is_withheld => self.withhold(&name, batch),
                DesiredState::Present(_) => {
                    let found = self.step(&name, scope, now, batch);
                    let searches = self.searching.contains_key(&name);
                    if scope == Scope::Placement || !found.assign.is_empty() || searches {
                        changed.insert(name.clone());
                    }
                    generations.insert(name, found);
                }
            }
        }
        for change in self.scheduler.settle(now) {
            changed.insert(ServiceKey::new(change.key.group, change.key.name));
        }
        changed.retain(|name| !self.is_withheld(name));
        for name in changed {
            let found = match generations.remove(&name) {
                Some(found) => found,
                None => self.generations(&name),
            };
            self.assign(&name, &found, "", now, batch);
        }
    }

    /// Returns the writes for one rebalancing move.
    pub fn balance(&mut self, now: Timestamp) -> AssignmentBatch {
        let mut batch = AssignmentBatch::new();
        let targets = match self.nodes.cluster.rebalance {
            smr_wire::Rebalance::Continuous => None,
            _ => Some(self.new_nodes.clone()),
        };
        let fixed = self.incomplete_sets(now);
        let moves = self.scheduler.rebalance_without(targets.as_ref(), 1, &fixed);
        if moves.is_empty() {
            self.new_nodes.clear();
        }
        for it in moves {
            let name = ServiceKey::new(it.key.group, it.key.name);
            let found = self.generations(&name);
            self.assign(&name, &found, "to rebalance the load", now, &mut batch);
        }
        batch
    }

    /// Removes the assignments and rollout of a deleted object.
    fn remove(&mut self, name: &ServiceKey, batch: &mut AssignmentBatch) {
        self.scheduler.remove_workload(&name.group, &name.name);
        self.start_failures.forget(name, |_| true);
        self.searching.remove(name);
        self.objects_creating_volumes.remove(name);
        let Some(object) = self.objects.get_mut(name) else { return };
        object.is_rolling = false;
        if !object.assignments.is_empty() || object.rollout.is_some() {
            batch.require(&ObjectKey::new(Kind::Containers, &name.group, &name.name), 0);
        }
        for (index, (_, revision)) in &object.assignments {
            let replica = ReplicaKey::new(&name.group, &name.name, *index);
            batch.delete(&replica, *revision);
            object.written.insert(*index, None);
            if self.restarts.contains_key(&replica) {
                batch.delete_restart(&replica);
            }
        }
        if let Some((_, revision)) = &object.rollout {
            batch.delete_rollout(&name.group, &name.name, *revision);
        }
        if object.is_gone() {
            self.objects.remove(name);
        }
    }

    /// Advances an object's rollout and passes any changes to the scheduler.
    fn step(
        &mut self,
        name: &ServiceKey,
        scope: Scope,
        now: Timestamp,
        batch: &mut AssignmentBatch,
    ) -> Generations {
        let jobs = self.watch_jobs(name).max(self.gate_state_of(name).into());
        let (mut step, new) = self.plan_rollout(name, &jobs, now);
        let volumes = self.locate_gained_volumes(name, &mut step.assign, now);
        self.note_member_rollout(name, &step, now, batch);
        let Some(object) = self.objects.get_mut(name) else { return Generations::default() };
        let Some(current) = object.current() else { return Generations::default() };
        if let Some(wake) = step.wake_at {
            self.rollout_wakeups.insert(name.clone(), wake);
        }
        if let Some(record) = &step.record {
            let key = ObjectKey::new(Kind::Containers, &name.group, &name.name);
            batch.require(&key, current.revision);
            let before = object.rollout.as_ref().filter(|(it, _)| it.uid == record.uid);
            let stored_at = object.rollout.as_ref().map_or(0, |(_, stored_at)| *stored_at);
            batch.put_rollout(&name.group, &name.name, record, stored_at);
            let is_new = before.is_none_or(|(it, _)| it.to != record.to || it.state.is_terminal());
            if is_new && !record.state.is_terminal() {
                let message = format!("from generation {} to {}", record.from, record.to);
                batch.event(
                    &name.group,
                    &name.name,
                    event(&self.name, now, "rollout_started", key.clone(), message),
                );
            }
            if before.map(|(it, _)| it.state) != Some(record.state)
                && let Some(kind) = rollout_event_kind(record.state)
            {
                batch.event(
                    &name.group,
                    &name.name,
                    event(&self.name, now, kind, key, record.message.clone()),
                );
            }
            object.written_rollout = Some(record.clone());
        }
        let state = step.record.as_ref().or(object.rollout.as_ref().map(|(it, _)| it));
        object.is_rolling = state.is_some_and(|it| !it.state.is_terminal());
        if scope == Scope::Placement
            || object.is_draining
            || !step.assign.is_empty()
            || !volumes.searches.is_empty()
        {
            self.place(name, &step.assign, new, volumes, now);
        }
        Generations { assign: step.assign, new }
    }

    /// Updates the scheduler's workload for an object.
    fn place(
        &mut self,
        name: &ServiceKey,
        assign: &BTreeMap<u32, u64>,
        new: u64,
        mut results: VolumeResults,
        now: Timestamp,
    ) {
        let first = self.nodes.first_member();
        let max_moves = self.limit_moves(name, now);
        let Some(object) = self.objects.get(name) else { return };
        let Some(current) = object.current() else { return };
        let platforms = object.image_platforms(new);
        let own_platforms = |generation| {
            Some(object.image_platforms(generation))
                .filter(|it| *it != platforms)
                .map(<[_]>::to_vec)
        };

        let mut replicas = Vec::with_capacity(object.assignments.len());
        for (index, (assignment, _)) in &object.assignments {
            if assignment.uid != current.uid {
                continue;
            }
            let generation = assign.get(index).copied().unwrap_or(assignment.generation);
            let is_current = generation == current.generation;
            let old_request = (!is_current).then(|| object.request(generation).unwrap_or_default());
            let idle_request = assignment.node.and_then(|node| object.idle_request(*index, node));

            let gained = results.gained.remove(index);
            // If the new volumes are on another node, the replica must move rather than create
            // duplicates.
            let volumes_on = gained.as_ref().and_then(|it| it.node);
            let is_elsewhere = volumes_on.is_some_and(|node| Some(node) != assignment.node);
            let volumes = match gained {
                Some(gained) => gained.placement,
                None => self.find_volumes(name, *index, generation, false, now),
            };
            let VolumePlacement { data_on, blocked_reason, creates_volumes, .. } =
                results.record(*index, volumes);

            let status = object.assigned_status(*index);
            let failing_on = assignment.node.filter(|it| object.cannot_start(*index, *it));
            let is_node_to_blame =
                assignment.generation == generation && object.is_proven(generation);
            let failed_on = failing_on
                .filter(|_| is_node_to_blame)
                .map(|node| self.start_failures.observe(name, *index, node, now));
            // To the scheduler, a lost run is one that must not be repeated.
            let reason_to_stay = self.reason_to_stay(name, object, *index, generation);
            let is_lost = reason_to_stay.is_some();
            results.blocked_reasons.extend(reason_to_stay.map(|reason| (*index, reason)));
            replicas.push(Replica {
                index: *index,
                node: assignment.node.filter(|_| !is_elsewhere),
                changed: is_current
                    && assignment.generation != generation
                    && !object.has_equal_definition(assignment.generation),
                misplaced: assignment.is_misplaced() || crate::members::is_kept(assignment),
                old_request: idle_request.or(old_request).map(Box::new),
                data_on,
                blocked_reason,
                creates_volumes,
                done: is_lost
                    || assignment.node.is_some_and(|it| object.is_done(*index, it, generation)),
                is_ready: status.is_some_and(|it| it.rollout.ready),
                kept: status.and_then(|it| it.kept),
                image_platforms: own_platforms(generation),
                starts_new_image: object.starts_new_image(*index, assignment, generation),
                cannot_start: failing_on.is_some(),
                failed_on: failed_on.unwrap_or_default(),
            });
        }

        // Replicas without an assignment are new, but may have existing data.
        let is_assigned =
            |index| object.assignments.get(&index).is_some_and(|(it, _)| it.uid == current.uid);
        let mut other_indexes: BTreeSet<u32> = object.locations.keys().copied().collect();
        let outgrown = self.outgrown_files.keys().filter(|it| it.service() == *name);
        other_indexes.extend(outgrown.map(|it| it.index));
        // During a canary, new replicas get the previous generation, whose volumes may differ from
        // the current one's.
        let has_volumes = |generation| {
            object.definition(generation).is_some_and(|definition| {
                has_named_volumes(definition) || has_read_volumes(definition)
            })
        };
        if has_volumes(new) || has_volumes(current.generation) {
            other_indexes.extend(current.indexes(&self.nodes));
        }

        for index in other_indexes.into_iter().filter(|index| !is_assigned(*index)) {
            let generation = assign.get(&index).copied().unwrap_or(new);
            let volumes = if current.wants(index) {
                self.find_volumes(name, index, generation, false, now)
            } else {
                let data_on = object.data_on(index, generation, &self.volume_removals);
                VolumePlacement { data_on, ..VolumePlacement::default() }
            };
            let VolumePlacement { data_on, blocked_reason, creates_volumes, .. } =
                results.record(index, volumes);
            if data_on.is_some() || blocked_reason.is_some() || !creates_volumes.is_empty() {
                replicas.push(Replica {
                    index,
                    image_platforms: own_platforms(generation),
                    data_on,
                    blocked_reason,
                    creates_volumes,
                    ..Replica::default()
                });
            }
        }

        results.unused.retain(|_, volumes| !volumes.is_empty());
        if !results.unused.is_empty() || replicas.iter().any(|it| !it.creates_volumes.is_empty()) {
            self.objects_creating_volumes.insert(name.clone());
        } else {
            self.objects_creating_volumes.remove(name);
        }

        if let Some(workload) = current.workload(first, self.releases.contains_key(&name.group)) {
            let blocked = self.port_conflicts.nodes(name);
            let delay = object
                .locations
                .get(&1)
                .and_then(|it| smr_reconcile::failover_delay(it, &current.definition));
            let workload =
                workload.with_shared_storage(delay, self.port_conflicts.lacks_share(name));
            let workload =
                workload.with_image_platforms(platforms.to_vec()).with_max_moves(max_moves);
            let workload = workload.with_replicas(replicas).with_blocked(blocked);
            let workload = workload.avoiding_copies(self.copies_of_forgotten_data(name));
            let target =
                current.backup_target().filter(|it| !self.targets_for_workers.contains(it));
            self.scheduler.set_workload(workload.withholding(target));
        }

        if results.searches.is_empty() {
            self.searching.remove(name);
        } else {
            self.searching.insert(name.clone(), results.wake_at);
        }
        if let Some(object) = self.objects.get_mut(name) {
            (object.searches, object.blocked_reasons) = (results.searches, results.blocked_reasons);
            object.unused_volumes = results.unused;
        }
    }

    /// Locates the volumes that replicas gain with their next generation. Until the location is
    /// known, the generation is withheld and they keep running unchanged.
    fn locate_gained_volumes(
        &self,
        name: &ServiceKey,
        assign: &mut BTreeMap<u32, u64>,
        now: Timestamp,
    ) -> VolumeResults {
        let mut results = VolumeResults::default();
        let Some(object) = self.objects.get(name) else { return results };
        // Several replicas may gain the same shared volume at once. It is created where the first
        // of them runs. That replica may move in this same decision, so the others are not pinned
        // to the node; the scheduler places them wherever it goes.
        let mut creating: BTreeMap<String, u64> = BTreeMap::new();
        for (index, generation) in assign.clone() {
            let Some((before, _)) = object.assignments.get(&index) else { continue };
            let definitions =
                object.definition(before.generation).zip(object.definition(generation));
            let key = ReplicaKey::new(&name.group, &name.name, index);
            // A replica that was assigned but never started may move to another node with this
            // change.
            let has_started = object.data_on(index, generation, &self.volume_removals).is_some();
            let gains_volumes = definitions.is_some_and(|(before, after)| {
                has_named_volumes(after)
                    && (self.volumes.gains_volumes(&key, before, after)
                        || (!has_started && self.volumes.has_unused(&key, after)))
            });
            if !gains_volumes || before.node.is_none() {
                continue;
            }
            let placement = self.find_volumes(name, index, generation, true, now);
            if let Some(reason) = placement.blocked_reason.clone() {
                assign.remove(&index);
                results.blocked_reasons.insert(index, reason);
                results.record(index, placement);
                continue;
            }
            let mut node = placement.data_on;
            if node.is_none() {
                let planned = placement
                    .creates_volumes
                    .iter()
                    .find_map(|volume| creating.get(volume))
                    .copied();
                node = planned
                    .or_else(|| self.scheduler.node_creating_volumes(&placement.creates_volumes));
                let created = placement.creates_volumes.iter().cloned();
                let creator = node.or(before.node);
                creating.extend(created.filter_map(|volume| Some((volume, creator?))));
            }
            results.gained.insert(index, GainedVolumes { placement, node });
        }
        results
    }

    /// Locates a replica's data and determines what must happen before it gets a node.
    /// `gains_volumes` marks an assigned replica that is gaining new volumes.
    fn find_volumes(
        &self,
        name: &ServiceKey,
        index: u32,
        generation: u64,
        gains_volumes: bool,
        now: Timestamp,
    ) -> VolumePlacement {
        let found = self.objects.get(name).and_then(|it| Some((it, it.current()?)));
        let Some((object, current)) = found else { return VolumePlacement::default() };
        let key = ReplicaKey::new(&name.group, &name.name, index);
        let assignment = object.assignments.get(&index).map(|(it, _)| it);
        let assignment = assignment.filter(|it| it.uid == current.uid);
        let definition = object.definition(generation);
        let assigned = assignment.and_then(|it| it.node);
        let data_on = object
            .data_on(index, generation, &self.volume_removals)
            .or_else(|| self.read_data_on(&key, definition?, assigned))
            .or_else(|| self.outgrown_on(&key, assigned));
        if (gains_volumes || assignment.is_none_or(|it| it.node.is_none()))
            && let Some(reason) = definition.and_then(|it| self.awaited_removal(&key, it))
        {
            return VolumePlacement { blocked_reason: Some(reason), ..VolumePlacement::default() };
        }
        let Some(definition) = definition.filter(|it| has_named_volumes(it)) else {
            return VolumePlacement { data_on, ..VolumePlacement::default() };
        };
        let can_stay = |node| self.nodes.node(node).is_some_and(|it| it.keeps_replicas());
        let node = assigned.filter(|node| !gains_volumes && can_stay(*node));
        let nodes = self.nodes.volume_nodes();
        let unrecorded = self.volumes.unrecorded(&key, definition);
        let mut unused = object.assigned_unused_volumes(index).to_vec();
        unused.retain(|volume| unrecorded.contains(volume));
        let replica = UnlocatedReplica {
            key: &key,
            definition,
            home: if current.home == 0 { self.nodes.first_member() } else { current.home },
            search: assignment.and_then(|it| it.search.as_ref()),
            node,
            // Another node may have won the claim since the replica was assigned.
            pinned_to: data_on.or_else(|| self.volumes.claimed_on(&key, &unused, &nodes)),
        };
        let placement = self.volumes.place(replica, &nodes, self.revision(), now);
        let was_searched = node.is_none() && placement.blocked_reason.is_none();
        VolumePlacement { unused: if was_searched { unrecorded } else { unused }, ..placement }
    }

    /// Returns the generations for an object that was changed only by the scheduler.
    pub(crate) fn generations(&self, name: &ServiceKey) -> Generations {
        let Some(object) = self.objects.get(name) else { return Generations::default() };
        Generations { assign: BTreeMap::new(), new: object.generation_of_new(None) }
    }

    /// Runs the rollout planner. Also returns the generation for new replicas.
    fn plan_rollout(
        &self,
        name: &ServiceKey,
        jobs: &AwaitedJobs,
        now: Timestamp,
    ) -> (RolloutStep, u64) {
        let Some(object) = self.objects.get(name) else { return Default::default() };
        let Some(current) = object.current() else { return Default::default() };

        let turns = self.rollout_turns(name, now);
        let assignments = object.assignments.iter().filter(|(index, (assignment, _))| {
            assignment.uid == current.uid && current.wants(**index)
        });
        let replica = |(index, (assignment, _)): (&u32, &(Assignment, u64))| {
            let reachable = assignment.node.is_some_and(|node| self.nodes.is_reachable(node));
            let statuses = object.statuses.get(index);
            let status = assignment.node.and_then(|node| statuses?.get(&node));
            let replica = RolloutReplica {
                generation: assignment.generation,
                assigned: assignment.since,
                cannot_start: assignment.node.is_some_and(|it| object.cannot_start(*index, it)),
                is_stateless: !object.locations.contains_key(index),
                reachable,
                turn: turns.get(index).cloned(),
                available_since: assignment.node.map_or(self.loaded_at, |node| {
                    self.nodes.available_since(node).max(self.loaded_at)
                }),
                status: status.map(|observed| observed.for_rollout(current)),
            };
            (*index, replica)
        };
        let replicas: BTreeMap<u32, RolloutReplica> = assignments.map(replica).collect();
        let (equivalent, retained) = object.retained_generations();
        let step = rollout(
            now,
            &RolloutInput {
                uid: &current.uid,
                generation: current.generation,
                policy: &current.policy,
                succession: self.undoable_succession(name).as_ref(),
                has_started: object.verdict.last_started == current.generation,
                rollback_policy: &object.rollback_policy().unwrap_or_default(),
                is_rollback: current.is_rollback,
                is_unchecked: current.is_unchecked,
                ready_within: self.ready_within.saturating_add(current.readiness_timeout),
                equivalent_generations: &equivalent,
                retained_generations: &retained,
                record: object.rollout.as_ref().map(|(record, _)| record),
                replicas: &replicas,
                jobs,
            },
        );
        let new = object.generation_of_new(step.record.as_ref());
        (step, new)
    }

    /// Writes the object's assignments that differ from the stored ones.
    pub(crate) fn assign(
        &mut self,
        name: &ServiceKey,
        generations: &Generations,
        why: &str,
        now: Timestamp,
        batch: &mut AssignmentBatch,
    ) {
        self.keep_needed_members(name, now, batch);
        let Some(object) = self.objects.get_mut(name) else { return };
        let DesiredState::Present(current) = &object.desired else { return };
        let (uid, revision) = (current.uid.clone(), current.revision);

        let mut writes = 0;
        let started = object.started_generations();
        let mut indexes: BTreeSet<u32> = object.assignments.keys().copied().collect();
        indexes.extend(current.indexes(&self.nodes));
        for index in indexes {
            let replica = ReplicaKey::new(&name.group, &name.name, index);
            let before = object.assignments.get(&index);
            let stored_at = before.map_or(0, |(_, stored_at)| *stored_at);
            let Some(decision) = self.scheduler.decision(&replica) else {
                if before.is_none() {
                    continue;
                }
                batch.delete(&replica, stored_at);
                object.written.insert(index, None);
                writes += 1;
                if self.restarts.contains_key(&replica) {
                    batch.delete_restart(&replica);
                }
                continue;
            };

            let previous = before.map(|(it, _)| it).filter(|it| it.uid == uid);
            let kept = previous
                .filter(|it| it.node == decision.node() || !object.has_failed_release(index));
            let generation = generations
                .assign
                .get(&index)
                .copied()
                .or(kept.map(|it| it.generation))
                .unwrap_or(generations.new);
            let after = Assignment {
                node: decision.node(),
                uid: uid.clone(),
                generation,
                reason: decision
                    .reason()
                    .or(object.blocked_reasons.get(&index))
                    .map(|reason| object.naming_pin(reason, index, generation)),
                search: object.searches.get(&index).cloned(),
                unused_volumes: object.unused_volumes.get(&index).cloned().unwrap_or_default(),
                has_started: started.contains(&generation),
                displaced_from: previous
                    .and_then(|it| displaced_from(&self.nodes, it, decision.node())),
                since: previous.map_or(now, |it| it.since),
            };
            if previous == Some(&after) {
                continue;
            }

            let is_same = |one: u64, other: u64| {
                let is_current =
                    |it: u64| it == current.generation || is_same_as_current(&object.previous, it);
                one == other || (is_current(one) && is_current(other))
            };
            let is_unchanged = previous.is_some_and(|it| {
                it.node == after.node && is_same(it.generation, after.generation)
            });
            let after = if is_unchanged { after } else { Assignment { since: now, ..after } };

            if let Some(from) = previous.and_then(|it| it.node)
                && let Some(to) = after.node
                && from != to
            {
                let moved = kept.is_some_and(|it| it.generation != generation);
                let has_failed = object.cannot_start(index, from) && !moved;
                let why = if has_failed { "because it could not start there" } else { why };
                let reason = move_reason(&self.nodes, from, moved, why);
                let message = format!(
                    "moved from {} to {}, {reason}",
                    self.nodes.name_of(from),
                    self.nodes.name_of(to)
                );
                tracing::info!(replica = %replica, %message, "moving replica");
                let key = ObjectKey::new(Kind::Containers, &name.group, replica.generated_name());
                batch.event(
                    &name.group,
                    &name.name,
                    event(&self.name, now, "assigned", key, message),
                );
            }

            batch.put(&replica, &after, stored_at);
            object.written.insert(index, Some(after));
            writes += 1;
        }

        if writes > 0 {
            batch.require(&ObjectKey::new(Kind::Containers, &name.group, &name.name), revision);
        }
    }
}

fn is_same_as_current(
    previous: &BTreeMap<u64, Option<PreviousGeneration>>,
    generation: u64,
) -> bool {
    previous.get(&generation).and_then(Option::as_ref).is_some_and(|it| it.is_equivalent)
}

/// Describes why a replica is leaving a node.
fn move_reason(nodes: &Nodes, from: u64, changed: bool, why: &str) -> String {
    let node = nodes.node(from);
    match node {
        _ if !why.is_empty() => why.to_owned(),
        None => "because the previous node is no longer a member".to_owned(),
        Some(node) if nodes.is_down(from) => format!("because {} is down", node.name),
        Some(node) if node.availability == Availability::Drain => {
            format!("because {} is drained", node.name)
        }
        Some(_) if changed => "because the definition changed".to_owned(),
        Some(node) => format!("because {} is no longer eligible", node.name),
    }
}

/// Returns the event type for a rollout state entered by the leader.
fn rollout_event_kind(state: RolloutState) -> Option<&'static str> {
    match state {
        RolloutState::Updating => None,
        RolloutState::Canary => Some("rollout_canary"),
        RolloutState::Paused => Some("rollout_paused"),
        RolloutState::RollingBack => Some("rollout_rolling_back"),
        RolloutState::Completed => Some("rollout_completed"),
        RolloutState::RolledBack => Some("rollout_rolled_back"),
    }
}

fn event(node: &str, time: Timestamp, kind: &str, object: ObjectKey, message: String) -> Event {
    let (kind, node) = (kind.to_owned(), node.to_owned());
    Event { revision: 0, kind, object, time, node, message }
}

#[cfg(test)]
mod tests;
