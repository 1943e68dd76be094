//! Global invariants, checked after every step and after the cluster has settled.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::JOB_RUNS;
use smr_model::{
    Availability, CopyState, JobRunState, NodeRole, ReplicaKey, RolloutState, ServiceKey,
    spec::UpdateOrder,
};
use smr_operations::Records as _;
use smr_reconcile::{handover_order, pinning_volume};

use crate::{
    check::{Check, Failure},
    database,
    mirror::{Mirror, Object},
    node::Node,
    time::Ms,
    user::{Change, DataRequest, UserOperation},
    world::World,
};

/// Simulated time after which everything must have settled.
const SETTLE_TIMEOUT: Ms = 1_200_000;
/// The number of steps between full comparisons of the copies.
const COMPARE_EVERY_STEPS: u64 = 100;

impl World {
    /// Checks when a node starts creating a container that, under stop-first, no other node is
    /// known to run the replica.
    pub(crate) fn check_stop_first(&mut self, id: u64, key: &ReplicaKey, generation: u64) {
        let Some(node) = self.nodes.get(&id) else { return };
        let mirror = &node.mirror;
        let object = mirror.objects.get(&key.object());
        let uid = object.map(|it| it.uid.as_str()).unwrap_or_default();
        let spec = mirror.object_at(&key.object(), uid, generation).and_then(Object::spec);
        if spec.map(handover_order) != Some(UpdateOrder::StopFirst) {
            return;
        }
        let runs_here = node.engine.running(key).next().is_some();
        for other in mirror.remote_statuses(id, key) {
            let runs =
                |id| self.nodes.get(&id).is_some_and(|it| it.engine.running(key).next().is_some());
            if !runs_here && !other.down && other.status.has_container && runs(other.node) {
                let other = other.node;
                self.checker.fail(
                    Check::StopFirst,
                    format!("n{id} creates {key} before n{other} has stopped it"),
                );
                return;
            }
        }
    }

    /// Runs the checks that apply after every step.
    pub(crate) fn check_step(&mut self) {
        for node in self.nodes.values() {
            if !node.engine.foreign_intact() {
                self.checker.fail(
                    Check::ForeignUntouched,
                    format!("an unmanaged container was removed from n{}", node.id),
                );
            }
            for container in node.engine.containers.values() {
                let is_mislabeled = container.labels.as_ref().is_some_and(|it| it.node != node.id);
                if is_mislabeled {
                    self.checker.fail(
                        Check::OwnLabels,
                        format!("a container on n{} has another owner's label", node.id),
                    );
                }
            }
        }
        self.check_connections();
        if self.steps_taken.is_multiple_of(COMPARE_EVERY_STEPS) {
            self.compare_copies();
        }
    }

    /// Checks that copies at the same index are byte-identical.
    fn compare_copies(&mut self) {
        let mut known: BTreeMap<u64, u64> = BTreeMap::new();
        for node in self.nodes.values().filter(|it| it.up) {
            let first = *known.entry(node.state.applied).or_insert(node.id);
            if let Some(other) = self.nodes.get(&first).filter(|_| first != node.id) {
                self.checker.compare((first, &other.state.view), (node.id, &node.state.view));
            }
        }
    }

    /// Repairs all faults and waits for the cluster to converge.
    pub(crate) fn settle(&mut self) {
        self.repair_all();
        let end = self.now + SETTLE_TIMEOUT;
        let mut next_check = self.now + 1000;
        loop {
            while self.now < next_check {
                if !self.advance() {
                    return;
                }
            }
            next_check = self.now + 1000;
            self.repeat_failed_restore();
            match self.unsettled() {
                None => break,
                Some(reason) if self.now >= end => {
                    let seconds = SETTLE_TIMEOUT / 1000;
                    let message = format!("{seconds} s after all faults: {}", reason.message);
                    return self.checker.fail(reason.check, message);
                }
                Some(_) => {}
            }
        }
        let length = self.checker.committed_count();
        self.log(|| format!("converged with {length} committed entries"));
        self.compare_copies();
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.abandon_user_requests(id);
        }
        if let Some(reason) = self.users.history.violation() {
            self.checker.fail(Check::Linearizable, reason);
        }
    }

    /// Does what the status of a half restored database tells its user to do.
    fn repeat_failed_restore(&mut self) {
        let Some(home) = self.ledger.home else { return };
        if self.nodes[&home]
            .plan(self.now)
            .has_incomplete_restore(&database::key())
            .unwrap_or(false)
        {
            for change in [
                Change::Availability(home, Availability::Active),
                Change::Data(DataRequest::Restore(None)),
            ] {
                self.start_user_request(home, "", UserOperation::Change(change));
            }
        }
    }

    /// Returns the first way in which the cluster has not converged yet.
    fn unsettled(&self) -> Option<Failure> {
        let fail = |message: String| Some(Failure { check: Check::ClusterConverges, message });
        let leader = self.nodes.values().filter(|it| it.up && it.raft.is_leader());
        let Some(leader) = leader.max_by_key(|it| it.raft.term) else {
            let describe_node =
                |(id, node): (&u64, &Node)| format!("n{id}: {}", node.raft.describe(node.up));
            let states: Vec<String> = self.nodes.iter().map(describe_node).collect();
            return fail(format!("nobody leads; {}", states.join("; ")));
        };
        let mirror = Mirror::load(&leader.state.view);
        let members: BTreeSet<u64> = mirror.members.keys().copied().collect();
        for id in &members {
            let Some(node) = self.nodes.get(id) else { continue };
            if !node.up {
                return fail(format!("member n{id} is not running"));
            }
            if node.state.applied != self.checker.committed_count() {
                return fail(format!("n{id} has not applied all entries"));
            }
            if mirror.is_down(*id) {
                return fail(format!("n{id} counts as down"));
            }
            if !node.agent.reporter.is_idle() {
                return fail(format!("n{id} has unreported statuses"));
            }
        }
        let may_vote =
            |id: &&u64| mirror.members.get(*id).is_some_and(|(it, _)| it.role == NodeRole::Voter);
        let eligible: BTreeSet<u64> = members.iter().filter(may_vote).copied().collect();
        let config = &leader.raft.config;
        let count = [0, 1, 1, 3, 3, 5][eligible.len().min(5)];
        if config.is_joint() || !config.voters.is_subset(&eligible) || config.voters.len() != count
        {
            return fail(format!("expected {count} voters from {eligible:?}, found {config:?}"));
        }
        if config.all().collect::<BTreeSet<u64>>() != members {
            return fail(format!("expected members {members:?}, found {config:?}"));
        }
        let objects = mirror.objects.values();
        objects
            .filter_map(|object| self.object_unsettled(object, &mirror, &members))
            .chain(self.find_surplus(&mirror, &members))
            .next()
            .or_else(|| unfinished_operation(leader, self.now))
            .or_else(|| self.wrong_endpoints(&mirror))
            .or_else(|| self.wrong_backends(&mirror))
    }

    /// Returns the first way in which an object has not reached its desired state.
    fn object_unsettled(
        &self,
        object: &Object,
        mirror: &Mirror,
        members: &BTreeSet<u64>,
    ) -> Option<Failure> {
        let fail = |message: String| Some(Failure { check: Check::DesiredReplicasRun, message });
        let spec = object.spec()?;
        let meta = &object.definition.meta;
        let name = ServiceKey::new(&meta.group, &meta.name);

        if let Some((rollout, _)) = mirror.rollouts.get(&name) {
            let is_settled = rollout.state.is_terminal()
                || (matches!(rollout.state, RolloutState::Paused | RolloutState::Canary)
                    && !rollout.message.is_empty());
            if !is_settled {
                let message = format!("the rollout of {name:?} is {}", rollout.state.as_str());
                return Some(Failure { check: Check::RolloutsEnd, message });
            }
        }

        let indexes: Vec<u32> =
            if spec.is_global() { Vec::new() } else { (1..=spec.replica_count()).collect() };
        for index in indexes {
            let key = ReplicaKey::new(&name.group, &name.name, index);
            match mirror.assignments.get(&key) {
                None => return fail(format!("{key} has no assignment")),
                Some((it, _)) if it.uid != object.uid => {
                    return fail(format!("the assignment of {key} belongs to a deleted object"));
                }
                Some((it, _)) if it.node.is_none() && it.reason.is_none() => {
                    return fail(format!("{key} has no node and no reason"));
                }
                Some(_) => {}
            }
        }

        let range = ReplicaKey::new(&name.group, &name.name, 0)
            ..=ReplicaKey::new(&name.group, &name.name, u32::MAX);
        for (key, (it, _)) in mirror.assignments.range(range) {
            let Some(id) = it.node else { continue };
            // A start that a user requested is not retried.
            let status = mirror.statuses.get(key).and_then(|by_node| by_node.get(&id));
            if status.is_some_and(|(it, _)| it.run.iter().any(|run| !run.start_error.is_empty())) {
                continue;
            }
            if !members.contains(&id) {
                return fail(format!("{key} is assigned to n{id}, which is not a member"));
            }
            let Some(object) = mirror.object_at(&key.object(), &it.uid, it.generation) else {
                return fail(format!("the definition of {key} is not known: {it:?}"));
            };
            let Some(wanted) = object.spec().filter(|it| it.image == "app") else { continue };
            let Some(node) = self.nodes.get(&id) else { continue };
            if it.reason.is_some() && waits_for_data(key, id, &object.definition, mirror) {
                continue;
            }

            let running: Vec<&str> = node.engine.running(key).map(|it| it.image.as_str()).collect();
            if running != [wanted.image_reference().as_str()] {
                return fail(format!(
                    "expected one container of {key} on n{id}, found {running:?}"
                ));
            }
            if !status.is_some_and(|(it2, _)| it2.ready && it2.generation == it.generation) {
                return fail(format!("the status of {key} on n{id} is incorrect: {status:?}"));
            }
        }
        None
    }

    /// Returns the first assignment, status or container that should not exist.
    fn find_surplus(&self, mirror: &Mirror, members: &BTreeSet<u64>) -> Option<Failure> {
        let fail = |message: String| Some(Failure { check: Check::NothingElseRuns, message });
        for (key, (it, _)) in &mirror.assignments {
            let object = mirror.objects.get(&key.object());
            let is_desired = object
                .and_then(Object::spec)
                .is_some_and(|spec| spec.is_global() || key.index <= spec.replica_count());
            if !is_desired || object.is_none_or(|object| object.uid != it.uid) {
                return fail(format!("{key} is assigned but no longer desired"));
            }
        }
        for (key, by_node) in &mirror.statuses {
            let assigned = mirror.assignments.get(key).and_then(|(it, _)| it.node);
            for (id, (status, _)) in by_node {
                let is_left_behind = is_kept(key, mirror) && status.state.is_inactive();
                if assigned != Some(*id) && !may_stay(key, mirror) && !is_left_behind {
                    let it = mirror.assignments.get(key).map(|(it, _)| it);
                    return fail(format!(
                        "n{id} has a status for {key}, which is not assigned to it: {it:?}"
                    ));
                }
            }
        }
        for node in self.nodes.values().filter(|it| members.contains(&it.id)) {
            for container in node.engine.containers.values() {
                let Some(labels) = &container.labels else { continue };
                let key = &labels.replica;
                let assigned = mirror.assignments.get(key).and_then(|(it, _)| it.node);
                let is_left_behind = is_kept(key, mirror) && !container.observed.is_running();
                if assigned != Some(node.id) && !may_stay(key, mirror) && !is_left_behind {
                    let id = node.id;
                    return fail(format!(
                        "n{id} has a container of {key}, which is not assigned to it"
                    ));
                }
            }
        }
        None
    }
}

/// Returns a move, restore, failover, discard or drain that has not ended.
fn unfinished_operation(leader: &Node, now: Ms) -> Option<Failure> {
    let rows = leader.range(JOB_RUNS.query()).ok()?;
    let mut runs = JOB_RUNS.readable(&rows).map(|(_, run, _)| run);
    let mut copies = leader.plan(now).copies().ok()?.into_iter();
    let message = if let Some(run) =
        runs.find(|run| run.task.is_some() && run.progress.state == JobRunState::Running)
    {
        format!("{run:?} has not ended")
    } else if let Some(stored) = copies
        .find(|stored| matches!(stored.copy.state, CopyState::Promoted | CopyState::Discarded))
    {
        format!("{stored:?} is still there")
    } else {
        let (node, _) =
            leader.mirror.settings.iter().find(|(_, (settings, _))| settings.moves_volumes)?;
        format!("n{node} is still being emptied")
    };
    Some(Failure { check: Check::OperationsEnd, message })
}

/// Returns whether a replica's data is on another node that cannot take the replica now.
fn waits_for_data(
    key: &ReplicaKey,
    id: u64,
    definition: &smr_model::Definition,
    mirror: &Mirror,
) -> bool {
    let unused = mirror.assignments.get(key).map(|(it, _)| &it.unused_volumes);
    let mut claimed = mirror.locations.values().flat_map(|(it, _)| &it.volumes);
    pinning_volume(&mirror.volumes(key), definition).is_some_and(|volume| volume.node != id)
        || claimed.any(|it| it.node != id && unused.is_some_and(|all| all.contains(&it.source)))
}

/// Returns whether a replica may keep running on its previous node because its replacement cannot
/// become ready.
fn may_stay(key: &ReplicaKey, mirror: &Mirror) -> bool {
    let Some((it, _)) = mirror.assignments.get(key).filter(|(it, _)| it.node.is_some()) else {
        return false;
    };
    let wanted = mirror.object_at(&key.object(), &it.uid, it.generation).and_then(Object::spec);
    wanted.is_some_and(|it| it.image != "app")
}

/// Returns whether a replica exists and keeps its containers, also on nodes that it has left.
fn is_kept(key: &ReplicaKey, mirror: &Mirror) -> bool {
    let spec = mirror.objects.get(&key.object()).and_then(Object::spec);
    spec.is_some_and(|spec| spec.keep_container) && mirror.assignments.contains_key(key)
}
