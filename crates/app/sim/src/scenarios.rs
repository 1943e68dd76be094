//! Scripted scenarios, in which only details such as timing are random.

use crate::{
    Check, Interruption, Options, Report, database, report,
    time::Ms,
    user::{Change, DataRequest, UserOperation},
    world::World,
};

/// An operation on the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A move to a blank node.
    Move,
    /// An update of a complete standby. If its sender goes down, a user fails over.
    StandbyUpdate,
    /// A restore in place.
    Restore,
}

pub(crate) fn ask(world: &mut World, node: u64, change: Change) {
    world.start_user_request(node, "", UserOperation::Change(change));
}

/// Returns the leader, and the node on which the database writes.
pub(crate) fn start_database(world: &mut World, standby_every: Option<u64>) -> Option<(u64, u64)> {
    let leader = run_until(world, 60_000, leader_with_voters)?;
    // A follower learns of a commit later than the leader.
    let home = leader % 3 + 1;
    ask(world, home, Change::Apply(database::NAME, Box::new(database::spec(1, standby_every))));
    let is_set_up = |world: &World| {
        world.ledger.latest > 50 && (standby_every.is_none() || world.ledger.counts.updates > 0)
    };
    (run_until(world, 60_000, |world| world.ledger.home.filter(|_| is_set_up(world)))? == home)
        .then_some((leader, home))
}

/// Interrupts an operation after `parts` parts of its commands. Also returns whether it had that many.
pub fn interrupted(
    options: Options,
    operation: Operation,
    parts: usize,
    interruption: Interruption,
) -> (Report, bool) {
    let standby = (operation == Operation::StandbyUpdate).then_some(3600);
    let release = |tag| Change::Apply(database::NAME, Box::new(database::spec(tag, standby)));
    let mut world = World::new(Options { nodes: Some(3), steps: 0, data: true, ..options });
    let Some((leader, home)) = start_database(&mut world, standby) else {
        return (setup_failed(world, "no database"), false);
    };
    // A slow disk has much to lose.
    world.with_node(home, |node, _| node.raft.disk.slow = true);
    world.interruption = Some((parts, interruption));
    let request = match operation {
        Operation::Move => Change::Data(DataRequest::Move(home % 3 + 1)),
        Operation::StandbyUpdate => release(2),
        Operation::Restore => Change::Data(DataRequest::Restore(None)),
    };
    ask(&mut world, leader, request);
    let was_interrupted =
        run_until(&mut world, 20_000, |world| world.interruption.is_none().then_some(0)).is_some();
    run(&mut world, 11_000);
    ask(&mut world, leader, Change::Data(DataRequest::Failover));
    run(&mut world, 900);
    // The former node starts again, and still cannot learn of the failover.
    if world.ledger.counts.failovers > 0 {
        for other in 1..=3 {
            world.network.cut(other, home);
        }
        world.crash(home, true, 500);
        run(&mut world, 8000);
    }
    (report(world), was_interrupted)
}

/// Partitions the leader, writes through its successor, and then reads from the old leader before
/// it has noticed. The old leader must not answer.
pub fn stale_read(options: Options) -> Report {
    let mut world = World::new(Options { nodes: Some(3), steps: 0, ..options });
    let Some(old) = run_until(&mut world, 60_000, leader_with_voters) else {
        return setup_failed(world, "no voters");
    };
    world.start_user_request(old, "/kv/a", UserOperation::Put(1));
    run(&mut world, 1000);
    for other in (1..=3).filter(|id| *id != old) {
        world.network.cut(old, other);
        world.network.cut(other, old);
    }
    let another = |world: &World| leader(world).filter(|id| *id != old);
    let Some(new) = run_until(&mut world, 4000, another) else {
        return setup_failed(world, "no new leader");
    };
    world.start_user_request(new, "/kv/a", UserOperation::Put(2));
    run(&mut world, 500);
    if !world.nodes[&old].raft.is_leader() {
        return setup_failed(world, "the old leader has already stepped down");
    }
    world.start_user_request(old, "/kv/a", UserOperation::Get);
    run(&mut world, 100);
    report(world)
}

/// Slows the disks and cuts the power of all nodes as soon as a write is acknowledged.
pub fn power_cut(options: Options) -> Report {
    let mut world = World::new(Options { nodes: Some(3), steps: 0, ..options });
    let Some(leader) = run_until(&mut world, 60_000, leader_with_voters) else {
        return setup_failed(world, "no voters");
    };
    run(&mut world, 5000);
    for id in 1..=3 {
        world.with_node(id, |node, _| node.raft.disk.slow = true);
    }
    run(&mut world, 1000);
    let before = world.checker.acknowledged;
    world.start_user_request(leader, "/kv/a", UserOperation::Put(1));
    let stored = |world: &World| (world.checker.acknowledged > before).then_some(leader);
    if run_until(&mut world, 3000, stored).is_none() {
        return setup_failed(world, "no answer");
    }
    for id in 1..=3 {
        world.crash(id, true, 1000);
    }
    run(&mut world, 10_000);
    report(world)
}

/// Cuts the link between the leader and one of two followers, then makes a write that this follower
/// cannot receive. The third node reaches both, so it must become leader soon and remain leader.
pub fn lost_link(options: Options) -> Report {
    let mut world = World::new(Options { nodes: Some(3), steps: 0, ..options });
    let Some(old) = run_until(&mut world, 60_000, leader_with_voters) else {
        return setup_failed(world, "no voters");
    };
    run(&mut world, 5000);
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    let Some(isolated) = world.random.pick(&others).copied() else {
        return setup_failed(world, "no others");
    };
    world.network.sever(old, isolated);
    world.start_user_request(old, "/kv/a", UserOperation::Put(1));
    let heals = |world: &World| {
        let has_all = world.nodes[&isolated].state.applied == world.checker.committed_count();
        leader(world).filter(|id| ![old, isolated].contains(id) && has_all)
    };
    let Some(new) = run_until(&mut world, 10_000, heals) else {
        let message =
            format!("no leader reaches both n{old} and n{isolated} 10 s after their link was cut");
        world.checker.fail(Check::LeaderReachesAll, message);
        return report(world);
    };
    world.start_user_request(isolated, "/kv/a", UserOperation::Put(2));
    check_stable_leader(world, new)
}

/// In a four-node cluster, cuts the leader's link to one node and the best candidate's link to
/// another. No candidate reaches all nodes, so the leader must stay.
pub fn lost_links(options: Options) -> Report {
    let mut world = World::new(Options { nodes: Some(4), steps: 0, ..options });
    let Some(old) = run_until(&mut world, 60_000, leader_with_voters) else {
        return setup_failed(world, "no voters");
    };
    run(&mut world, 5000);
    let config = &world.nodes[&old].raft.config;
    let voters: Vec<u64> = config.voters.iter().copied().filter(|id| *id != old).collect();
    let learner = config.learners.first().copied();
    let ([second, third], Some(learner)) = (voters.as_slice(), learner) else {
        return setup_failed(world, "other voters");
    };
    world.network.sever(old, *third);
    world.network.sever(*second, learner);
    world.start_user_request(*second, "/kv/a", UserOperation::Put(1));
    check_stable_leader(world, old)
}

/// Checks that no election takes place for a minute.
fn check_stable_leader(mut world: World, id: u64) -> Report {
    let term = world.nodes[&id].raft.term;
    let changed = |world: &World| {
        let newest = world.nodes.values().map(|it| it.raft.term).max();
        newest.filter(|newest| *newest != term)
    };
    if run_until(&mut world, 60_000, changed).is_some() {
        let message =
            format!("an election started although no node reaches more nodes than leader n{id}");
        world.checker.fail(Check::StableLeadership, message);
    }
    report(world)
}

/// Returns the leader once three nodes are voters.
pub(crate) fn leader_with_voters(world: &World) -> Option<u64> {
    leader(world).filter(|id| {
        let config = &world.nodes[id].raft.config;
        config.voters.len() == 3 && !config.is_joint()
    })
}

/// Returns the leader of the newest term.
pub(crate) fn leader(world: &World) -> Option<u64> {
    let leaders = world.nodes.values().filter(|it| it.up && it.raft.is_leader());
    leaders.max_by_key(|it| it.raft.term).map(|it| it.id)
}

pub(crate) fn run(world: &mut World, duration: Ms) {
    let end = world.now + duration;
    while world.now < end && world.advance() {}
}

pub(crate) fn run_until(
    world: &mut World,
    timeout: Ms,
    mut found: impl FnMut(&World) -> Option<u64>,
) -> Option<u64> {
    let end = world.now + timeout;
    while world.now < end && world.advance() {
        if let Some(it) = found(world) {
            return Some(it);
        }
    }
    None
}

/// Fails a scenario whose setup did not work out.
pub(crate) fn setup_failed(mut world: World, reason: &str) -> Report {
    world.checker.fail(Check::ClusterConverges, format!("scenario setup failed: {reason}"));
    report(world)
}
