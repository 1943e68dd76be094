//! Lets the members of a set stop in turn.
//!
//! [`may_stop`] has the rule. The rollout planner gets its answer for each replica beforehand. The
//! scheduler moves replicas for many reasons, so its decisions are checked afterwards, where they
//! become assignments.
//!
//! Services that only look like members may be independent. One waits only for another that a rollout
//! has stopped.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::{Row, no_member_stopped_since};
use smr_model::{
    Assignment, ClusterMember, CopyState, MemberFacts, MemberState, Reason, ReasonCode, ReplicaKey,
    RolloutState, ServiceKey, Spec, StopCause, VolumeCopy, may_stop,
    spec::{ContainersSpec, RestartPolicy},
};
use smr_reconcile::pinning_volume;

use crate::{
    AssignmentBatch, Controller,
    object::{CurrentGeneration, Object},
    rollout::{RolloutStep, Turn},
};

/// What the turns of members depend on, besides their objects.
#[derive(Debug, Default)]
pub(crate) struct MemberTurns {
    /// The members that the present decision stops. Their assignments do not show that yet.
    stopping: BTreeSet<ReplicaKey>,
    /// The replicas of each move that is copying their data, by the key of its copy.
    moving: BTreeMap<(ReplicaKey, u64), Vec<ReplicaKey>>,
    /// The objects that wait for a member, each with the time at which that may end without an event.
    waiting: BTreeMap<ServiceKey, Option<Timestamp>>,
    /// Whether a record has changed since they were last decided. Few wait at a time, and for too many
    /// kinds of records to track.
    has_changed: bool,
}

impl MemberTurns {
    pub(crate) fn note_change(&mut self) {
        self.has_changed = true;
    }

    pub(crate) fn note_copy(&mut self, key: &(ReplicaKey, u64), row: &Row<VolumeCopy>) {
        match row {
            Row::Present(copy) if copy.state == CopyState::Incoming => {
                let replicas = copy.set.members.iter().map(|it| it.key.clone());
                self.moving.insert(key.clone(), replicas.collect());
            }
            Row::Present(_) | Row::Deleted => drop(self.moving.remove(key)),
            Row::Unreadable(_) => {}
        }
    }

    pub(crate) fn may_have_changed(&self) -> bool {
        self.has_changed && !self.waiting.is_empty()
    }

    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        self.waiting.values().copied().flatten().min()
    }

    /// Returns the objects whose wait may be over.
    pub(crate) fn begin_decision(&mut self, now: Timestamp) -> Vec<ServiceKey> {
        self.stopping.clear();
        let has_changed = std::mem::take(&mut self.has_changed);
        let is_due =
            |_: &_, at: &mut Option<Timestamp>| has_changed || at.is_some_and(|at| at <= now);
        self.waiting.extract_if(.., is_due).map(|(name, _)| name).collect()
    }
}

/// The members of one set.
#[derive(Default)]
struct Set {
    members: Vec<ClusterMember>,
    /// When the first of them counts as ready without an event.
    settles_at: Option<Timestamp>,
}

impl Set {
    fn of<'a>(&'a self, name: &'a ServiceKey) -> impl Iterator<Item = &'a ClusterMember> {
        self.members.iter().filter(|it| it.key.name == name.name)
    }
}

/// Returns whether an assignment keeps a member on a node that it is to leave.
pub(crate) fn is_kept(assignment: &Assignment) -> bool {
    assignment.reason.as_ref().is_some_and(|it| it.code == ReasonCode::MemberAway)
}

impl Controller {
    /// Returns the turn of each replica of an object with members, or with services that look like its peers.
    pub(crate) fn rollout_turns(&self, name: &ServiceKey, now: Timestamp) -> BTreeMap<u32, Turn> {
        let Some(object) = self.objects.get(name).filter(|it| it.is_outdated()) else {
            return BTreeMap::new();
        };
        let set = self.set_of(name, now);

        let turn = |member: &ClusterMember| {
            let is_primary =
                object.assigned_status(member.key.index).is_some_and(|it| it.is_primary);
            let missing = match may_stop(member, &set.members, StopCause::Other) {
                _ if member.state == MemberState::NotReady => return Turn::Any,
                Err(missing) => format!("{} to be ready", missing.key.generated_name()),
                Ok(()) if !is_primary => return Turn::Next,
                Ok(()) => match self.outdated_follower(name) {
                    Some(follower) => format!("`{}`, because the primary is last", follower.name),
                    None => return Turn::Last,
                },
            };
            let ServiceKey { group, name } = name;
            Turn::Later(format!(
                "waiting for {missing}; `smrctl rollout resume {group}/{name} --force` continues without it"
            ))
        };
        set.of(name).map(|member| (member.key.index, turn(member))).collect()
    }

    /// Records which members a step of a rollout stops, or that it waits for one.
    pub(crate) fn note_member_rollout(
        &mut self,
        name: &ServiceKey,
        step: &RolloutStep,
        now: Timestamp,
        batch: &mut AssignmentBatch,
    ) {
        for index in step.stopped_members.iter().filter(|it| step.assign.contains_key(it)) {
            self.take_turn(ReplicaKey::new(&name.group, &name.name, *index), batch);
        }
        if step.member_wait.is_some() {
            let settles_at = self.set_of(name, now).settles_at;
            self.member_turns.waiting.insert(name.clone(), settles_at);
        }
        if let Some(object) = self.objects.get_mut(name) {
            object.member_wait.clone_from(&step.member_wait);
        }
    }

    /// Takes back the scheduler's decisions that would stop a member out of turn.
    pub(crate) fn keep_needed_members(
        &mut self,
        name: &ServiceKey,
        now: Timestamp,
        batch: &mut AssignmentBatch,
    ) {
        for (key, node) in self.leaving_members(name) {
            let set = self.set_of(name, now);
            let Some(member) = set.members.iter().find(|it| it.key == key) else { continue };
            let is_drained = self.nodes.is_drained(node);
            let cause = if is_drained { StopCause::Drain } else { StopCause::Other };
            let is_forced = is_drained && self.nodes.settings(node).forced;

            match may_stop(member, &set.members, cause) {
                Err(missing) if !is_forced => {
                    let mut text =
                        format!("it stays until {} is ready", missing.key.generated_name());
                    if is_drained {
                        let node = self.nodes.name_of(node);
                        text += &format!("; `smrctl node drain {node} --force` does not wait");
                    }
                    self.scheduler.keep(&key, node, Reason::new(ReasonCode::MemberAway, text));
                    self.member_turns.waiting.insert(name.clone(), set.settles_at);
                }
                Ok(()) | Err(_) => self.take_turn(key, batch),
            }
        }
    }

    /// Returns the objects whose sets lack a member.
    pub(crate) fn incomplete_sets(&self, now: Timestamp) -> BTreeSet<ServiceKey> {
        let is_incomplete = |name: &&ServiceKey| {
            self.set_of(name, now).members.iter().any(|it| it.state != MemberState::Ready)
        };
        let declared = self.objects.iter().filter(|(_, it)| it.has_members());
        declared.map(|(name, _)| name).filter(is_incomplete).cloned().collect()
    }

    /// Returns the members that the scheduler takes from their nodes, each with that node. One that a
    /// rollout or a move of its data stops has had its turn.
    fn leaving_members(&self, name: &ServiceKey) -> Vec<(ReplicaKey, u64)> {
        let Some(object) = self.objects.get(name).filter(|it| it.has_members()) else {
            return Vec::new();
        };
        let leaving = object.own_assignments().filter_map(|(index, (assignment, _))| {
            let (key, node) = (ReplicaKey::new(&name.group, &name.name, *index), assignment.node?);
            let has_had_turn = self.member_turns.stopping.contains(&key)
                || object.data_node(*index).is_some_and(|it| it != node);
            let leaves = self.scheduler.decision(&key)?.node() != Some(node);
            (leaves && !has_had_turn).then_some((key, node))
        });
        leaving.collect()
    }

    fn take_turn(&mut self, member: ReplicaKey, batch: &mut AssignmentBatch) {
        let name = member.service();
        let services = self.services_of_set(&name).into_iter().map(|(service, _)| service);
        for compare in no_member_stopped_since(services, self.revision()) {
            batch.guard(&name, compare);
        }
        self.member_turns.stopping.insert(member);
    }

    /// Returns the objects that form a set with this one, itself included. Returns none if it has
    /// no members, and no other object looks like its peer.
    fn services_of_set(&self, name: &ServiceKey) -> Vec<(&ServiceKey, &Object)> {
        let Some(own) = self.objects.get(name).and_then(Object::current) else { return Vec::new() };
        let set = own.member_set();
        if set.is_none() && !own.layout.has_data() {
            return Vec::new();
        }

        let from_group = self.objects.range(ServiceKey::new(&name.group, "")..);
        let of_group = from_group.take_while(|(key, _)| key.group == name.group);
        let belongs = |(key, object): &(&ServiceKey, &Object)| {
            object.current().is_some_and(|other| {
                other.member_set() == set
                    && (set.is_some() || *key == name || own.looks_like_member_with(other))
            })
        };
        let services: Vec<_> = of_group.filter(belongs).collect();
        if set.is_none() && services.len() < 2 { Vec::new() } else { services }
    }

    fn set_of(&self, name: &ServiceKey, now: Timestamp) -> Set {
        let own_rollout = self.objects.get(name).and_then(Object::current_rollout);
        let started = own_rollout.map_or(now, |it| it.started);

        let mut set = Set::default();
        for (service, object) in self.services_of_set(name) {
            for index in self.member_indexes(service, object) {
                let key = ReplicaKey::new(&service.group, &service.name, index);
                let (member, settles_at) = self.member(key, object, now);

                let is_replaced = self.member_turns.stopping.contains(&member.key)
                    || (member.node.is_some_and(|it| self.nodes.is_reachable(it))
                        && object.is_being_replaced(index, started));
                if object.has_members() || service == name || is_replaced {
                    set.settles_at = set.settles_at.into_iter().chain(settles_at).min();
                    set.members.push(member);
                }
            }
        }
        set
    }

    /// Returns the replicas that count for a set: also one that a scale is stopping, but none that has
    /// yet to start because its release waits for the others.
    fn member_indexes(&self, service: &ServiceKey, object: &Object) -> BTreeSet<u32> {
        let is_up = |node: &u64| self.nodes.is_reachable(*node);
        let reported = object.statuses.iter().filter(|(_, by_node)| by_node.keys().any(is_up));
        let mut indexes: BTreeSet<u32> = reported.map(|(index, _)| *index).collect();

        if !self.is_withheld(service) {
            indexes.extend(object.current().into_iter().flat_map(|it| it.indexes(&self.nodes)));
        }
        indexes
    }

    fn member(
        &self,
        key: ReplicaKey,
        object: &Object,
        now: Timestamp,
    ) -> (ClusterMember, Option<Timestamp>) {
        let index = key.index;
        let assignment = object.assignments.get(&index).map(|(it, _)| it);
        let assignment =
            assignment.filter(|it| object.current().is_some_and(|own| own.uid == it.uid));
        let (assigned, data_node) = (assignment.and_then(|it| it.node), object.data_node(index));
        let status = object.assigned_status(index);
        let status = status.filter(|_| assigned.is_some_and(|it| self.nodes.is_reachable(it)));

        let turns = &self.member_turns;
        let is_leaving = turns.stopping.contains(&key)
            || turns.moving.values().flatten().any(|it| *it == key)
            || object.stops.contains(index)
            || object.current().is_some_and(|it| !it.wants(index))
            || data_node.is_some_and(|it| Some(it) != assigned);
        let facts = assignment.zip(status).map(|(assignment, status)| MemberFacts {
            assignment,
            report: &status.member,
            restart_token: self.restarts.get(&key).map(String::as_str),
            is_leaving,
            is_checked: object.spec().is_some_and(|it| !it.readiness.is_empty()),
        });
        let (state, settles_at) = facts.map_or((MemberState::NotReady, None), |it| it.state(now));

        let node = assigned.or(data_node);
        let is_shutting_down = node.is_some_and(|it| self.nodes.is_shutting_down(it));
        (ClusterMember { key, node, is_shutting_down, state }, settles_at)
    }

    /// Returns another object of the set whose rollout is about to replace a follower.
    fn outdated_follower(&self, name: &ServiceKey) -> Option<&ServiceKey> {
        let is_next = |(service, object): &(&ServiceKey, &Object)| {
            let is_running =
                object.current_rollout().is_none_or(|it| it.state == RolloutState::Updating);
            let has_primary =
                object.statuses.values().flat_map(BTreeMap::values).any(|it| it.is_primary);
            // Its release may hold it back until the primary's service is ready.
            let is_held = self.gate_state_of(service).is_some();
            object.is_outdated() && is_running && !has_primary && !is_held
        };
        self.services_of_set(name).into_iter().find(is_next).map(|(service, _)| service)
    }
}

impl Object {
    fn spec(&self) -> Option<&ContainersSpec> {
        self.current()?.spec()
    }

    pub(crate) fn has_members(&self) -> bool {
        self.spec().is_some_and(|it| it.members.is_some())
    }

    /// Returns whether a replica has another generation than the current one, or is to return to one.
    fn is_outdated(&self) -> bool {
        let generation = self.current().map(|it| it.generation);
        self.own_assignments().any(|(_, (it, _))| Some(it.generation) != generation)
            || self.rollout.as_ref().is_some_and(|(it, _)| !it.state.is_terminal())
    }

    /// Returns whether its rollout has updated a replica. A rollout that has paused before `since` belongs
    /// to an earlier apply, and must not keep an independent service from being changed.
    fn is_being_replaced(&self, index: u32, since: Timestamp) -> bool {
        let rollout = self.rollout.as_ref().map(|(it, _)| it).filter(|it| !it.state.is_terminal());
        rollout.is_some_and(|rollout| {
            let changed = rollout.changed.get(&index);
            changed.is_some_and(|at| rollout.state != RolloutState::Paused || *at >= since)
        })
    }

    fn data_node(&self, index: u32) -> Option<u64> {
        Some(pinning_volume(self.locations.get(&index)?, &self.current()?.definition)?.node)
    }
}

impl CurrentGeneration {
    fn spec(&self) -> Option<&ContainersSpec> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return None };
        Some(spec)
    }

    fn member_set(&self) -> Option<&str> {
        self.spec()?.member_set(&self.definition.meta.name)
    }

    /// A job or a step shares its image and volumes' paths with its service, but is no server.
    fn looks_like_member_with(&self, other: &Self) -> bool {
        let is_server = |it: &Self| {
            it.spec().is_some_and(|it| it.restart != RestartPolicy::Never && it.schedule.is_none())
        };
        is_server(self) && is_server(other) && self.layout.looks_like_member_with(&other.layout)
    }
}
