//! Executes moves, updates of standbys and restores, as `smr-agent` does, and lets the database write.

mod commands;
mod runs;

use smr_keyspace::COPIES;
use smr_model::{CopyState, EngineState};
use smr_reconcile::{Access, ContainerKind};
use smr_replicas::OneOffContainer;

use crate::{
    database,
    ledger::Switch,
    node::Node,
    options::Interruption,
    world::{Event, Repair, World},
};

/// The id of the one-off container.
const ONE_OFF: &str = "one-off";
/// How long a node stays cut off after an interruption. It gives up on the cluster well before.
const ISOLATION: u64 = 12_000;

impl World {
    /// Follows a node's tick.
    pub(crate) fn tick_data(&mut self, id: u64) {
        self.observe_switch();
        self.write_rows();
        let Some(mut node) = self.nodes.remove(&id) else { return };
        let mut has_advanced = false;
        if !node.agent.controller.is_behind() {
            self.run_one_off(&mut node);
            has_advanced = self.advance_run(&mut node);
            if !node.process.pauses {
                node.engine.set_paused(node.clock(self.now), &database::key(), false);
            }
        }
        // As in the agent, the controller hears of a change before the fences do.
        if node.process.reviewed != node.mirror.revision {
            node.review_fences(self.now);
        }
        let receiver = runs::receiver_of(&node);
        self.nodes.insert(id, node);
        self.with_node(id, |node, cx| node.send_data_requests(cx));
        if has_advanced && let Some(interruption) = self.next_interruption() {
            self.interrupt(id, receiver, interruption);
        }
    }

    /// Tells the ledger where the newest copy of the keyspace has the data.
    fn observe_switch(&mut self) {
        let newest = self.nodes.values().max_by_key(|it| it.mirror.revision);
        let Some(newest) = newest.filter(|node| node.mirror.revision > self.ledger.revision) else {
            return;
        };
        self.ledger.revision = newest.mirror.revision;
        let Some(volume) = newest.mirror.volumes(&database::key()).volumes.pop() else { return };
        let Some(former) =
            self.ledger.home.replace(volume.node).filter(|former| *former != volume.node)
        else {
            return;
        };
        let left = smr_state::get(&newest.state.view, &COPIES.path((database::key(), former)));
        let filled = self
            .ledger
            .filled_copy
            .take()
            .filter(|(node, _)| *node == volume.node && !volume.facts.is_incoming);
        let switch = match left.ok().flatten().and_then(|row| COPIES.decode(&row).ok()) {
            _ if volume.facts.is_incoming || filled.is_some() => Switch::Restore,
            Some(copy) if copy.state == CopyState::Diverged => {
                Switch::Failover(self.nodes[&former].boot)
            }
            _ => Switch::Move,
        };
        self.ledger.switched(former, volume.node, switch);
        if let Some((node, write)) = filled {
            self.ledger.restored(node, write);
        }
        self.log(|| format!("the data goes from n{former} to n{}: {switch:?}", volume.node));
    }

    /// Containers write whether or not their smr runs.
    fn write_rows(&mut self) {
        let key = database::key();
        for node in self.nodes.values_mut() {
            let replica_writes = node
                .engine
                .running(&key)
                .any(|container| container.observed.state == EngineState::Running);
            let one_off_writes =
                node.up && node.process.one_off_until.is_some() && !node.process.pauses;
            let writers = [
                replica_writes.then_some(node.files.started_in),
                one_off_writes.then_some(node.boot),
            ];
            for boot in writers.into_iter().flatten() {
                if let Err(failure) = self.ledger.write(node.id, boot, &mut node.files.volume) {
                    self.checker.fail(failure.check, failure.message);
                }
            }
        }
    }

    /// Starts a job now and then, whenever the controller allows that, and stops it when that says so.
    fn run_one_off(&mut self, node: &mut Node) {
        let key = database::key();
        let controller = &mut node.agent.controller;
        if let Some(until) = node.process.one_off_until {
            let access = controller.access(&key, &database::mounts(), ContainerKind::OneOff);
            if self.now >= until || matches!(access, Access::MustStop(_)) {
                node.process.one_off_until = None;
                controller.one_off_ended(ONE_OFF);
            }
        } else if self.steps > 0
            && self.random.chance(5)
            && node.engine.up
            && node.engine.volumes.contains_key(database::VOLUME)
            && node.mirror.locations.contains_key(&key)
            && controller.one_off(&key, ContainerKind::OneOff).is_ok()
            && node.check_start(self.now).is_none()
        {
            node.process.one_off_until = Some(self.now + self.random.between(100, 3000));
            node.agent.controller.track_one_off(
                ONE_OFF,
                OneOffContainer { replica: key, mounts: database::mounts(), is_starting: false },
            );
            self.log(|| format!("a job starts on n{}", node.id));
        }
    }

    /// Decides whether a crash follows the part of a command that was just done.
    fn next_interruption(&mut self) -> Option<Interruption> {
        match &mut self.interruption {
            Some((0, _)) => self.interruption.take().map(|(_, interruption)| interruption),
            Some((parts_left, _)) => {
                *parts_left -= 1;
                None
            }
            None if self.steps > 0 && !self.options.calm && self.random.chance(15) => {
                self.random.pick(&Interruption::ALL).copied()
            }
            None => None,
        }
    }

    /// Crashes a node. It restarts without a link to the others, so it must decide from what it has stored.
    fn interrupt(&mut self, id: u64, receiver: Option<u64>, interruption: Interruption) {
        let victim = if interruption == Interruption::ReceiverPowerCut {
            receiver.unwrap_or(id)
        } else {
            id
        };
        if self.strike(id) {
            return;
        }
        self.crash(victim, interruption != Interruption::Kill, 500);
        for other in self.nodes.keys().copied().filter(|other| *other != victim).collect::<Vec<_>>()
        {
            self.network.sever(victim, other);
            self.schedule(ISOLATION, Event::Repair(Repair::Link(victim, other)));
        }
    }
}
