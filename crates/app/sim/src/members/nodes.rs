//! The nodes' containers, and the check that members stop in turn.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::json;
use smr_keyspace::{ASSIGNMENTS, COPIES, LOCATIONS, NODE_SETTINGS, RESTARTS, RowKey, STATUSES};
use smr_model::{Availability, EngineState, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_state::Txn;

use super::{
    MAX_DELAY, MemberStops, Model,
    users::{Users, locate},
};
use crate::{Check, Failure, plain_keyspace::rows};

/// A member that has been ready for less may have been replaced as a broken one.
const KNOWN_AFTER: u64 = 3 * MAX_DELAY + 1;
const COPY_SECONDS: i64 = 8;

struct Container {
    node: u64,
    generation: u64,
    restart_token: String,
    /// When it becomes ready, or fails to.
    checked_at: u64,
    is_ready: bool,
}

#[derive(Default)]
pub(super) struct Nodes {
    containers: BTreeMap<ReplicaKey, Container>,
    /// When each node last acted.
    acted_at: BTreeMap<u64, u64>,
    /// The members that were stopped on purpose and are not ready again.
    away: BTreeSet<ReplicaKey>,
    /// When each member or its data was last on a node.
    placed_at: BTreeMap<(ReplicaKey, u64), u64>,
    /// When each node was last drained.
    drained_at: BTreeMap<u64, u64>,
    pub(super) stops: MemberStops,
}

fn read<V: DeserializeOwned>(model: &Model, key: &RowKey<V>) -> Option<V> {
    smr_keyspace::decode(rows(&model.keyspace.view, &key.query()).first()?).ok()
}

impl Nodes {
    pub(super) fn is_empty(&self) -> bool {
        self.containers.is_empty()
    }

    pub(super) fn all_serve(&self, model: &Model, generation: u64) -> bool {
        let serves = |key| {
            self.containers.get(key).is_some_and(|it| it.is_ready && it.generation == generation)
        };
        model.members.iter().all(serves)
    }

    pub(super) fn act(&mut self, model: &mut Model, users: &Users) -> Result<(), Failure> {
        let second = model.keyspace.second;
        for member in &model.members {
            let assigned = read(model, &ASSIGNMENTS.key(member)).and_then(|it| it.node);
            let nodes = assigned.into_iter().chain(data_node(model, member));
            self.placed_at.extend(nodes.map(|node| ((member.clone(), node), second)));
        }

        for node in users.nodes() {
            let settings = read(model, &NODE_SETTINGS.key(node)).unwrap_or_default();
            self.drained_at
                .extend((settings.availability == Availability::Drain).then_some((node, second)));

            let acted_at = self.acted_at.entry(node).or_default();
            if second < *acted_at + MAX_DELAY && model.random.chance(500) {
                continue;
            }
            *acted_at = second;
            for member in model.members.clone() {
                self.move_data(model, &member, node)?;
                self.reconcile(model, users, &member, node)?;
            }
        }
        Ok(())
    }

    /// Stops a member whose data has been copied from this node, and switches.
    fn move_data(
        &mut self,
        model: &mut Model,
        member: &ReplicaKey,
        node: u64,
    ) -> Result<(), Failure> {
        let copies = rows(&model.keyspace.view, &COPIES.under(member).query());
        let Some(((_, target), copy, _)) = COPIES.readable(&copies).next() else { return Ok(()) };
        let is_copied = model.keyspace.now().duration_since(copy.since).as_secs() >= COPY_SECONDS;
        if data_node(model, member) != Some(node) || !is_copied {
            return Ok(());
        }

        if self.containers.contains_key(member) {
            self.stops.moves += self.stop(model, member)?;
        }
        locate(model, member, target);
        model.keyspace.commit(Txn::new().then(COPIES.key((member, target)).delete()));
        Ok(())
    }

    fn reconcile(
        &mut self,
        model: &mut Model,
        users: &Users,
        member: &ReplicaKey,
        node: u64,
    ) -> Result<(), Failure> {
        let assignment = read(model, &ASSIGNMENTS.key(member));
        let is_removed = assignment.is_none();
        let wanted = assignment.filter(|it| it.node == Some(node)).map(|it| it.generation);
        let token = rows(&model.keyspace.view, &RESTARTS.key(member).query()).pop();
        let token =
            token.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()).unwrap_or_default();
        let second = model.keyspace.second;

        match (self.containers.get_mut(member), wanted) {
            (Some(container), _) if container.node != node => {}
            (Some(_), None) if is_removed => {
                self.containers.remove(member);
                model.keyspace.commit(Txn::new().then(STATUSES.key((member, node)).delete()));
            }
            (Some(_), None) => {
                let is_drained = is_recent(model, self.drained_at.get(&node));
                let stopped = self.stop(model, member)?;
                *(if is_drained { &mut self.stops.drains } else { &mut self.stops.rebalancing }) +=
                    stopped;
            }
            (Some(container), Some(generation)) if container.generation != generation => {
                self.stops.rollouts += self.stop(model, member)?;
            }
            (Some(container), _) if container.restart_token != token => {
                self.stops.restarts += self.stop(model, member)?;
            }
            (Some(container), _) if !container.is_ready && container.checked_at <= second => {
                container.is_ready = !users.is_broken(container.generation);
                if container.is_ready {
                    container.checked_at = second;
                    self.away.remove(member);
                    report(model, member, container, ReplicaState::Running);
                } else {
                    container.checked_at = u64::MAX;
                    report(model, member, container, ReplicaState::ReadinessFailed);
                }
            }
            (None, Some(generation)) if data_node(model, member).is_none_or(|it| it == node) => {
                let checked_at = second + model.random.between(1, 10);
                let container = Container {
                    node,
                    generation,
                    restart_token: token,
                    checked_at,
                    is_ready: false,
                };
                report(model, member, &container, ReplicaState::ReadinessCheck);
                self.containers.insert(member.clone(), container);
            }
            _ => {}
        }
        Ok(())
    }

    /// Removes a member's container, and returns 1 if the cluster knew that it worked.
    fn stop(&mut self, model: &mut Model, member: &ReplicaKey) -> Result<u32, Failure> {
        let Some(container) = self.containers.remove(member) else { return Ok(0) };
        model.keyspace.commit(Txn::new().then(STATUSES.key((member, container.node)).delete()));
        if !container.is_ready || model.keyspace.second < container.checked_at + KNOWN_AFTER {
            return Ok(0);
        }

        // The members on one node count as one in its drain, whatever stops them.
        let is_drained = is_recent(model, self.drained_at.get(&container.node));
        let is_apart = |other: &&ReplicaKey| {
            let placed_at = self.placed_at.get(&((*other).clone(), container.node));
            !(is_drained && is_recent(model, placed_at))
        };
        if let Some(other) = self.away.iter().find(is_apart) {
            let second = model.keyspace.second;
            let message = format!("{member} is stopped in second {second}, while {other} is away");
            return Err(Failure { check: Check::MembersInTurn, message });
        }
        self.away.insert(member.clone());
        Ok(1)
    }
}

/// Returns whether what was decided at that second may still be carried out.
fn is_recent(model: &Model, second: Option<&u64>) -> bool {
    second.is_some_and(|at| model.keyspace.second <= at + COPY_SECONDS.unsigned_abs() + KNOWN_AFTER)
}

fn data_node(model: &Model, member: &ReplicaKey) -> Option<u64> {
    Some(read(model, &LOCATIONS.key(member))?.volumes.first()?.node)
}

fn report(model: &mut Model, member: &ReplicaKey, container: &Container, state: ReplicaState) {
    let status = ReplicaStatus {
        state,
        ready: container.is_ready,
        generation: container.generation,
        restart_token: container.restart_token.clone(),
        engine_state: Some(EngineState::Running),
        ..ReplicaStatus::new(member.clone(), "", container.node, model.keyspace.now())
    };
    model.keyspace.put(&STATUSES.key((member, container.node)), &json!(status));
}
