//! User changes to the cluster: objects, nodes and rollouts.

use std::rc::Rc;

use smr_keyspace::{
    HISTORY, MEMBERS, NODE_SETTINGS, OBJECTS, REMOVED, RESTARTS, ROLLOUTS, RUNS, removals,
};
use smr_model::{
    Availability, DEFAULT_PREFIX, Definition, GoDuration, Kind, Member, Meta, NodeRole,
    NodeSettings, ObjectKey, ReplicaKey, RolloutState, ServiceKey, Spec, StartState,
    spec::{
        ContainersSpec, FailureAction, Placement, Port, Probe, Strategy, UpdateOrder, UpdatePolicy,
        Volume, VolumeType,
    },
};
use smr_state::{Op, Txn};

use super::DataRequest;
use crate::{
    database,
    engine::READINESS_LABEL,
    ingress,
    mirror::{Object, json},
    node::Node,
    random::Random,
    time::Ms,
    world::{VOLUMES, World},
};

/// The number of generations kept per object.
const KEPT_GENERATIONS: u64 = 10;
const GROUP: &str = "app";

/// A change to the cluster.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Apply(&'static str, Box<ContainersSpec>),
    Scale(&'static str, u32),
    Image(&'static str, &'static str, u64),
    Delete(&'static str),
    /// The object gets another name.
    Rename(&'static str, &'static str),
    Availability(u64, Availability),
    RemoveNode(u64),
    Role(u64, NodeRole),
    Rollout(&'static str, RolloutState),
    Undo(&'static str),
    Restart(&'static str, u32),
    RestartAll(&'static str),
    Data(DataRequest),
}

/// The reason a definition is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoreReason {
    /// A user applied it, which also sets the node it was applied at.
    Apply,
    Undo,
    Restart,
}

impl World {
    /// Generates a random change of the database.
    pub(crate) fn data_change(&mut self) -> Change {
        let random = &mut self.random;
        let node = random.between(1, self.nodes.len() as u64);
        let request = match if self.ledger.home.is_none() { 0 } else { random.below(100) } {
            0..3 => {
                let spec = database::spec(random.between(1, 6), random.chance(800).then_some(10));
                return Change::Apply(database::NAME, Box::new(spec));
            }
            3 => return Change::Undo(database::NAME),
            4 => return Change::Restart(database::NAME, 1),
            5..25 => return Change::Availability(node, Availability::Active),
            25..37 => DataRequest::Move(node),
            37..40 => DataRequest::Empty(node),
            40..45 => DataRequest::Restore(random.chance(200).then_some(node)),
            45..51 => DataRequest::Discard(node),
            51..54 => DataRequest::Cancel,
            _ => DataRequest::Failover,
        };
        Change::Data(request)
    }

    /// Generates a random change.
    pub(crate) fn change(&mut self) -> Change {
        let random = &mut self.random;
        let name = ["a", "b", "c", "d"][random.below(4) as usize];
        let node = random.between(1, self.nodes.len() as u64);
        match random.below(100) {
            0..20 => {
                let mut spec = spec(random);
                spec.keep_container = self.options.kept && random.chance(500);
                // A drain would move these too, and only the database has an executor.
                spec.volumes.retain(|_| !self.options.data);
                self.clients.expose_at_random(&mut spec);
                Change::Apply(name, Box::new(spec))
            }
            20..35 => Change::Scale(name, random.between(0, 5) as u32),
            35..55 => Change::Image(name, "app", random.between(1, 6)),
            55..58 => Change::Image(name, ["missing", "unready"][random.below(2) as usize], 1),
            58..61 => Change::Delete(name),
            61..63 => Change::Rename(name, ["a", "b", "c", "d"][random.below(4) as usize]),
            63..70 => Change::Availability(node, Availability::Drain),
            70..73 => Change::Availability(node, Availability::Pause),
            73..85 => Change::Availability(node, Availability::Active),
            85..87 if !self.options.data && self.users.removals + 3 < self.nodes.len() as u64 => {
                self.users.removals += 1;
                Change::RemoveNode(node)
            }
            87..90 => Change::Rollout(name, RolloutState::Paused),
            90..94 => Change::Rollout(name, RolloutState::Updating),
            94..97 => Change::Undo(name),
            97 => Change::Role(node, [NodeRole::Voter, NodeRole::Worker][random.below(2) as usize]),
            98 => Change::RestartAll(name),
            _ => Change::Restart(name, random.between(1, 3) as u32),
        }
    }
}

/// Generates a random definition.
fn spec(random: &mut Random) -> ContainersSpec {
    let mut spec = ContainersSpec {
        image: "app".to_owned(),
        tag: random.between(1, 6).to_string(),
        replicas: Some(random.between(1, 4) as u32),
        ..ContainersSpec::default()
    };
    spec.placement = placement(random);
    spec.update = Some(update_policy(random));

    if random.chance(150) {
        let host = (8080 + random.below(2)).to_string();
        spec.ports.push(Port { container: "80".to_owned(), host, ..Port::default() });
    }
    if random.chance(150) {
        spec.volumes.push(Volume {
            name: "data".to_owned(),
            host_path: "/srv/data".to_owned(),
            mount_point: "/data".to_owned(),
            ..Volume::default()
        });
    }
    // At most one volume per object, so that all its data is on one node.
    if spec.volumes.is_empty() && !spec.is_global() && random.chance(250) {
        spec.volumes.push(Volume {
            name: VOLUMES[random.below(2) as usize].to_owned(),
            kind: VolumeType::Volume,
            mount_point: "/count".to_owned(),
            shared: true,
            ..Volume::default()
        });
    }
    if random.chance(500) {
        spec.readiness.push(Probe {
            name: "up".to_owned(),
            command: vec!["true".to_owned()],
            timeout: Some(GoDuration::from_secs(5)),
            ..Probe::default()
        });
    }
    spec
}

fn placement(random: &mut Random) -> Option<Placement> {
    let strategy = match random.below(6) {
        0 => None,
        1 => Some(Strategy::Global),
        2 => Some(Strategy::Spread),
        3 => Some(Strategy::Random),
        _ => Some(Strategy::Binpack),
    };
    strategy.map(|it| Placement {
        strategy: Some(it),
        max_per_node: random.chance(200).then_some(1),
        ..Placement::default()
    })
}

fn update_policy(random: &mut Random) -> UpdatePolicy {
    let order = match random.below(3) {
        0 => None,
        1 => Some(UpdateOrder::StopFirst),
        _ => Some(UpdateOrder::StartFirst),
    };
    UpdatePolicy {
        parallelism: Some(random.between(0, 2) as u32),
        order,
        monitor: Some(GoDuration::from_secs(1)),
        on_failure: match random.below(3) {
            0 => None,
            1 => Some(FailureAction::Rollback),
            _ => Some(FailureAction::Continue),
        },
        canary: random.chance(100).then_some(1),
        ..UpdatePolicy::default()
    }
}

impl Change {
    /// Returns the transaction that the node would write from its current state, or `None` if there
    /// is nothing to do.
    pub(super) fn txn(&self, node: &Node, now: Ms) -> Option<Txn> {
        let mirror = &node.mirror;
        let object = |name: &str| ObjectKey::new(Kind::Containers, GROUP, name);
        let stored = |name: &str| mirror.objects.get(&object(name));
        match self {
            Self::Data(request) => request.txn(node, now),
            Self::Apply(name, spec) => apply(node, now, name, spec, StoreReason::Apply),
            Self::Scale(name, count) => {
                let mut spec = stored(name)?.spec()?.clone();
                spec.replicas = Some(*count);
                apply(node, now, name, &spec, StoreReason::Apply)
            }
            Self::Image(name, image, tag) => {
                let mut spec = stored(name)?.spec()?.clone();
                (*image).clone_into(&mut spec.image);
                spec.tag = tag.to_string();
                apply(node, now, name, &spec, StoreReason::Apply)
            }
            Self::Undo(name) => {
                let before = stored(name)?.generation.checked_sub(1)?;
                let former = mirror.history.get(&(object(name), before))?;
                apply(node, now, name, former.spec()?, StoreReason::Undo)
            }
            Self::Delete(name) => Some(delete(name, stored(name)?.revision)),
            Self::Rename(from, to) => {
                if stored(to).is_some() {
                    return None;
                }
                let former = stored(from)?;
                let deletion = delete(from, former.revision);
                let mut txn = apply(node, now, to, former.spec()?, StoreReason::Apply)?;
                txn.compares.extend(deletion.compares);
                txn.then.extend(deletion.then);
                Some(txn)
            }
            Self::Availability(id, availability) => {
                let (mut settings, seen) = mirror
                    .settings
                    .get(id)
                    .map_or((NodeSettings::default(), 0), |(it, seen)| (it.clone(), *seen));
                settings.availability = *availability;
                settings.moves_volumes = false;
                let row = NODE_SETTINGS.key(*id);
                let txn = Txn::new().when(row.unchanged(seen)).when(MEMBERS.key(*id).exists());
                Some(txn.then(row.put(&settings)))
            }
            Self::RemoveNode(id) => {
                let (_, seen) = mirror.members.get(id)?;
                // A removed node is ignored at once, so the remaining voters must form a quorum
                // without it.
                let remains_up = |voter: u64| {
                    voter != *id && mirror.members.contains_key(&voter) && !mirror.is_down(voter)
                };
                if !node.raft.config.majority(remains_up) {
                    return None;
                }

                let row = MEMBERS.key(*id);
                let mut txn = Txn::new().when(row.unchanged(*seen));
                for other in mirror.members.keys() {
                    txn = txn.when(MEMBERS.key(*other).exists());
                }
                Some(txn.then(row.delete()).then(REMOVED.view().key(*id).put_raw("{}")))
            }
            Self::Role(id, role) => {
                let (member, seen) = mirror.members.get(id)?;
                let votes = |(other, it): (&u64, &(Member, u64))| {
                    other != id && it.0.role == NodeRole::Voter
                };
                if !mirror.members.iter().any(votes) {
                    return None;
                }
                let row = MEMBERS.key(*id);
                let txn = Txn::new().when(row.unchanged(*seen));
                Some(txn.then(row.put(&Member { role: *role, ..member.clone() })))
            }
            Self::Rollout(name, to) => {
                let (rollout, seen) =
                    mirror.rollouts.get(&ServiceKey::new(GROUP, (*name).to_owned()))?;
                let mut rollout = rollout.clone();
                let from = rollout.state;
                let may = match to {
                    RolloutState::Paused => {
                        matches!(from, RolloutState::Updating | RolloutState::Canary)
                    }
                    _ => matches!(from, RolloutState::Paused | RolloutState::Canary),
                };
                if !may {
                    return None;
                }

                rollout.promoted |= from == RolloutState::Canary && *to == RolloutState::Updating;
                rollout.state = *to;
                rollout.failed.clear();
                "by a user".clone_into(&mut rollout.message);
                rollout.since = node.clock(now);
                let row = ROLLOUTS.key((GROUP, name));
                let txn = Txn::new().when(row.unchanged(*seen));
                Some(txn.then(row.put(&rollout)))
            }
            Self::RestartAll(name) => {
                apply(node, now, name, stored(name)?.spec()?, StoreReason::Restart)
            }
            Self::Restart(name, index) => {
                let key = ReplicaKey::new(GROUP, *name, *index);
                let is_kept = stored(name)?.spec()?.keep_container;
                mirror.assignments.get(&key)?;
                let txn = Txn::new().when(OBJECTS.key(object(name)).exists());
                if is_kept {
                    // Any higher number requests a start.
                    let state = StartState { starts: now, ..StartState::default() };
                    return Some(txn.then(RUNS.key(&key).put(&state)));
                }
                Some(txn.then(RESTARTS.key(&key).put_raw(format!("token {now}"))))
            }
        }
    }
}

fn delete(name: &str, seen: u64) -> Txn {
    let key = ObjectKey::new(Kind::Containers, GROUP, name);
    let row = OBJECTS.key(&key);
    removals(&key).fold(Txn::new().when(row.unchanged(seen)).then(row.delete()), Txn::then)
}

fn apply(node: &Node, now: Ms, name: &str, spec: &ContainersSpec, why: StoreReason) -> Option<Txn> {
    let key = ObjectKey::new(Kind::Containers, GROUP, name);
    let stored = node.mirror.objects.get(&key);
    let labels =
        spec.readiness.iter().map(|_| (READINESS_LABEL.to_owned(), "true".to_owned())).collect();
    let definition = Definition {
        prefix: DEFAULT_PREFIX.to_owned(),
        meta: Meta { group: GROUP.to_owned(), name: name.to_owned(), labels, ..Meta::default() },
        spec: Spec::Containers(Box::new(ingress::with_own_ports(name, spec)), None),
    };
    if why != StoreReason::Restart && stored.is_some_and(|it| *it.definition == definition) {
        return None;
    }
    let generation = stored.map_or(1, |it| it.generation + 1);
    let object = Object {
        definition: Rc::new(definition),
        uid: stored.map_or_else(|| format!("{name} {now} n{}", node.id), |it| it.uid.clone()),
        generation,
        home: stored.filter(|_| why != StoreReason::Apply).map_or(node.id, |it| it.home),
        restart: match why {
            StoreReason::Restart => generation,
            _ => stored.map_or(0, |it| it.restart),
        },
        updated: node.clock(now),
        revision: 0,
        record: None,
    };
    let row = OBJECTS.key(&key);
    let seen = stored.map_or(0, |it| it.revision);
    let mut txn = Txn::new()
        .when(row.unchanged(seen))
        .then(row.put_raw(json(&object)))
        .then(HISTORY.key((&key, generation)).put_raw(json(&object)));
    if generation > KEPT_GENERATIONS {
        // Keep every generation that is still assigned, however old.
        let assigned = node.mirror.assignments.iter().filter(|(it, _)| it.object() == key);
        let rollout = node.mirror.rollouts.get(&key.service());
        let unfinished = rollout.filter(|(it, _)| it.state != RolloutState::Completed);
        let in_use = assigned.map(|(_, (it, _))| it.generation);
        let in_use = in_use.chain(unfinished.map(|(it, _)| it.from));
        let oldest = in_use.fold(generation - KEPT_GENERATIONS + 1, u64::min);
        txn = txn.then(Op::delete_range(HISTORY.between(&key, 0, oldest)));
    }
    Some(txn)
}
