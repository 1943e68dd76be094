//! Accidents that befall the files of the database in the middle of an update of its standby.

use smr_model::CopyState;

use crate::{
    Check, Interruption, Options, Report,
    database::{self, EMPTY, REINITIALIZED, VOLUME},
    report,
    scenarios::{ask, run, run_until, setup_failed, start_database},
    user::{Change, DataRequest},
    world::World,
};

/// What happens to the files, and what the user does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accident {
    /// The volume is emptied, and the container restarts while smr keeps running. The user fails over.
    Wipe,
    /// The node reboots with an empty volume. The user fails over.
    BlankDisk,
    /// The node reboots without its volume, which returns later.
    LateDisk,
    /// The volume is deleted on request, so the database begins anew.
    NewData,
    /// The standby is pruned while the node with the data is away. The user tries to fail over.
    PrunedStandby,
}

impl Accident {
    /// All accidents.
    pub const ALL: [Self; 5] =
        [Self::Wipe, Self::BlankDisk, Self::LateDisk, Self::NewData, Self::PrunedStandby];
}

impl World {
    /// Lets the planned accident happen to the node with the data. Returns whether that node stays up.
    pub(crate) fn strike(&mut self, home: u64) -> bool {
        let (Some(accident), Some(node)) = (self.accident.take(), self.nodes.get_mut(&home)) else {
            return false;
        };
        if matches!(accident, Accident::LateDisk | Accident::NewData) {
            node.engine.volumes.remove(VOLUME);
        }
        if matches!(accident, Accident::Wipe | Accident::BlankDisk | Accident::NewData) {
            node.engine.kill_all(node.clock(self.now));
            node.engine.start_foreign();
            node.files.volume = EMPTY;
            self.ledger.wiped = Some(home);
        }
        accident == Accident::Wipe
    }

    fn expect(&mut self, is_true: bool, check: Check, problem: &str) {
        if !is_true {
            self.checker.fail(check, problem.to_owned());
        }
    }
}

/// Lets an accident happen after `parts` parts of an update's commands.
pub fn accident(options: Options, accident: Accident, parts: usize) -> Report {
    let mut world = World::new(Options { nodes: Some(3), steps: 0, data: true, ..options });
    let Some((leader, home)) = start_database(&mut world, Some(10)) else {
        return setup_failed(world, "no database");
    };
    let copies = world.nodes[&leader].plan(world.now).copies().unwrap_or_default();
    let Some(standby) =
        copies.iter().find(|it| it.copy.state == CopyState::Standby).map(|it| it.node)
    else {
        return setup_failed(world, "no standby");
    };

    world.accident = Some(accident);
    world.interruption = Some((parts, Interruption::PowerCut));
    if run_until(&mut world, 60_000, |world| world.accident.is_none().then_some(0)).is_none() {
        return setup_failed(world, "no update");
    }
    let last_write = world.ledger.latest;

    if accident == Accident::PrunedStandby {
        world.with_node(standby, |node, _| {
            node.files.journal = None;
            node.files.volume = EMPTY;
            node.files.is_damaged = true;
        });
        run(&mut world, 10_500);
        ask(&mut world, leader, Change::Data(DataRequest::Failover));
        run(&mut world, 2000);
        world.expect(
            world.ledger.home == Some(home),
            Check::NoHalfCopy,
            "a pruned standby has become the data",
        );
        return report(world);
    }

    run(&mut world, 20_000);
    if accident == Accident::NewData {
        ask(&mut world, home, Change::Data(DataRequest::Deleted));
    }
    run(&mut world, 25_000);
    let files = &world.nodes[&standby].files;
    let is_kept = ![EMPTY, REINITIALIZED].contains(&files.journal.unwrap_or(files.volume));
    world.expect(is_kept, Check::CopiesKept, "the standby was overwritten");

    if accident == Accident::LateDisk {
        world.expect(
            world.ledger.latest == last_write,
            Check::StartsWithData,
            "it has started without its volume",
        );
        world.with_node(home, |node, _| _ = node.engine.volumes.insert(VOLUME.to_owned(), 1));
    } else {
        let runs =
            world.nodes.values().any(|node| node.engine.running(&database::key()).next().is_some());
        world.expect(runs, Check::StartsWithData, "it does not start on an empty volume");
        ask(&mut world, leader, Change::Data(DataRequest::Failover));
    }

    if accident != Accident::NewData {
        let resumed =
            run_until(&mut world, 30_000, |world| (world.ledger.latest > last_write).then_some(0));
        world.expect(
            resumed.is_some(),
            Check::StartsWithData,
            "it does not continue with its data",
        );
    }
    report(world)
}
