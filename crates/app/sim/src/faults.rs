//! Simulation steps: user actions, injected faults and their repair.

use crate::{
    network::Network,
    time::Ms,
    world::{Event, Repair, World},
};

impl World {
    /// Performs one step: a user action or a fault.
    pub(crate) fn step(&mut self) {
        self.steps_taken += 1;
        self.steps = self.steps.saturating_sub(1);
        match self.random.below(100) {
            0..55 => self.random_user_request(),
            // An operation takes seconds, and would hardly ever end between two faults.
            58..73 if self.options.data => {}
            55..70 if !self.options.calm => self.fault(),
            70..74 => self.kill_container(),
            _ => {}
        }
        self.check_step();
        if self.steps > 0 {
            let wait = self.random.between(20, 400);
            self.schedule(wait, Event::Step);
        }
    }

    fn fault(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        let Some(id) = self.random.pick(&ids).copied() else { return };
        let duration: Ms = self.random.between(500, 15_000);
        match self.random.below(100) {
            0..18 => {
                let power_loss = self.random.chance(500);
                self.crash(id, power_loss, duration);
            }
            // A power cut on all nodes.
            18..20 => ids.iter().for_each(|id| self.crash(*id, true, duration)),
            20..42 => self.partition(&ids, duration),
            42..45 => self.lose_link(id, &ids),
            45..60 => {
                self.network.loss = [20, 100, 300][self.random.below(3) as usize];
                self.network.duplication = 50;
                self.network.delay = [20, 100, 400, 1500][self.random.below(4) as usize];
                let (loss, delay) = (self.network.loss, self.network.delay);
                self.log(|| {
                    format!("the network drops {loss}/1000 messages and adds up to {delay} ms")
                });
                self.schedule(duration, Event::Repair(Repair::Network));
            }
            60..68 => {
                let full = self.random.chance(400);
                self.log(|| format!("the disk of n{id} is {}", if full { "full" } else { "slow" }));
                self.with_node(id, |node, _| {
                    let disk = &mut node.raft.disk;
                    (disk.full, disk.slow) = (disk.full || full, disk.slow || !full);
                });
                self.schedule(duration, Event::Repair(Repair::Disk(id)));
            }
            68..88 => self.degrade_engine(id, duration),
            _ => {
                let jump = self.random.between(0, 120_000) as i64 - 60_000;
                self.log(|| format!("the clock of n{id} jumps by {jump} ms"));
                self.with_node(id, |node, _| node.skew += jump);
            }
        }
    }

    pub(crate) fn crash(&mut self, id: u64, power_loss: bool, duration: Ms) {
        if !self.nodes.get(&id).is_some_and(|node| node.up) {
            return;
        }
        self.with_node(id, |node, cx| node.crash(power_loss, cx));
        self.abandon_user_requests(id);
        self.schedule(duration, Event::Repair(Repair::Start(id)));
    }

    fn partition(&mut self, ids: &[u64], duration: Ms) {
        let one_way = self.random.chance(300);
        let sides: Vec<bool> = ids.iter().map(|_| self.random.chance(500)).collect();
        for (from, from_side) in ids.iter().zip(&sides) {
            for (to, to_side) in ids.iter().zip(&sides) {
                if from_side != to_side && (*from_side || !one_way) {
                    self.network.cut(*from, *to);
                }
            }
        }
        let group: Vec<u64> =
            ids.iter().zip(&sides).filter(|(_, it)| **it).map(|(id, _)| *id).collect();
        let verb = if one_way { "cannot send to" } else { "is partitioned from" };
        self.log(|| format!("{group:?} {verb} the others"));
        self.schedule(duration, Event::Repair(Repair::Network));
    }

    /// Cuts the link between two nodes for long enough that, if one is the leader, leadership must
    /// move.
    fn lose_link(&mut self, node: u64, ids: &[u64]) {
        let others: Vec<u64> = ids.iter().copied().filter(|id| *id != node).collect();
        let Some(other) = self.random.pick(&others).copied() else { return };
        let duration = self.random.between(10_000, 40_000);
        self.log(|| format!("the link between n{node} and n{other} is cut"));
        self.network.sever(node, other);
        self.schedule(duration, Event::Repair(Repair::Link(node, other)));
    }

    fn degrade_engine(&mut self, id: u64, duration: Ms) {
        let (kind, kill_containers) = (self.random.below(3), self.random.chance(500));
        self.with_node(id, |node, cx| match kind {
            0 => node.engine.slow = true,
            1 => node.engine.failure_rate = 300,
            _ => {
                node.engine.up = false;
                node.engine.needs_listing = true;
                if kill_containers {
                    let clock = node.clock(cx.now);
                    node.engine.kill_all(clock);
                }
            }
        });
        let label = ["slow", "failing", "unreachable"][kind as usize];
        self.log(|| format!("the engine of n{id} is {label}"));
        self.schedule(duration, Event::Repair(Repair::Engine(id)));
    }

    fn kill_container(&mut self) {
        let running: Vec<(u64, String)> = self
            .nodes
            .values()
            .flat_map(|node| {
                let managed = node.engine.containers.values();
                let managed = managed.filter(|it| it.labels.is_some() && it.observed.is_running());
                managed.map(|it| (node.id, it.observed.id.clone()))
            })
            .collect();
        let Some((id, container)) = self.random.pick(&running).cloned() else { return };
        self.log(|| format!("container {container} on n{id} dies"));
        self.with_node(id, |node, cx| {
            let clock = node.clock(cx.now);
            node.engine.exit(clock, &container, 1);
        });
    }

    /// Ends a fault.
    pub(crate) fn repair(&mut self, repair: &Repair) {
        match *repair {
            Repair::Start(id) => {
                if self.nodes.get(&id).is_none_or(|node| node.up || node.retired) {
                    return;
                }
                self.with_node(id, |node, cx| {
                    node.engine.up = true;
                    node.engine.start_foreign();
                    node.start(cx);
                });
                let boot = self.nodes.get(&id).map_or(0, |node| node.boot);
                self.schedule(10, Event::Tick(id, boot));
            }
            Repair::Network => {
                self.network.heal();
                (self.network.loss, self.network.duplication, self.network.delay) = (0, 0, 5);
                self.log(|| "the network is restored".to_owned());
            }
            Repair::Link(first, other) => {
                self.network.restore(first, other);
                self.log(|| format!("the link between n{first} and n{other} is restored"));
            }
            Repair::Disk(id) => {
                self.with_node(id, |node, _| {
                    (node.raft.disk.full, node.raft.disk.slow) = (false, false);
                });
            }
            Repair::Engine(id) => {
                self.with_node(id, |node, _| {
                    let engine = &mut node.engine;
                    (engine.up, engine.slow, engine.failure_rate) = (true, false, 0);
                    engine.needs_listing = true;
                    engine.start_foreign();
                });
            }
        }
    }

    /// Ends all faults. Changes made by users remain.
    pub(crate) fn repair_all(&mut self) {
        self.log(|| "everything is repaired".to_owned());
        self.network = Network::new();
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.repair(&Repair::Disk(id));
            self.repair(&Repair::Start(id));
            self.repair(&Repair::Engine(id));
        }
    }
}
