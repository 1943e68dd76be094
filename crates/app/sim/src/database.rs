//! The one object whose data is moved, failed over and restored, and what a node has of it.
//!
//! Its volume has two blocks. A write sets both to its number, and a copy takes one at a time, so a
//! volume whose blocks differ was never a state of the database.

use std::collections::BTreeMap;

use smr_model::{
    GoDuration, Mount, MountKind, ReplicaKey, Task,
    spec::{Backup, ContainersSpec, Probe, Standby, Volume, VolumeType},
};
use smr_operations::{
    CopyCommand, Fence, Fences, Machine, OperationStep, RestoreCommand, RunKey, RunResult,
};
use smr_reconcile::Sources;
use smr_state::Txn;

use crate::time::Ms;

pub(crate) const NAME: &str = "db";
pub(crate) const VOLUME: &str = "rows";

pub(crate) type Blocks = [u64; 2];

/// A volume without files.
pub(crate) const EMPTY: Blocks = [0; 2];
/// What a database writes that has initialized itself after an accident. Nodes only see that it has files.
pub(crate) const REINITIALIZED: Blocks = [u64::MAX; 2];

pub(crate) fn key() -> ReplicaKey {
    ReplicaKey::new("app", NAME, 1)
}

pub(crate) fn mounts() -> Vec<Mount> {
    vec![Mount { kind: MountKind::Volume, source: VOLUME.to_owned(), ..Mount::default() }]
}

pub(crate) fn sources() -> Sources {
    Sources::Mounted([VOLUME.to_owned()].into())
}

/// Returns its definition, with a standby if that has an interval.
pub(crate) fn spec(tag: u64, standby_every: Option<u64>) -> ContainersSpec {
    let standby = |seconds| {
        Box::new(Standby { every: Some(GoDuration::from_secs(seconds)), ..Standby::default() })
    };
    ContainersSpec {
        image: "app".to_owned(),
        tag: tag.to_string(),
        volumes: vec![Volume {
            name: VOLUME.to_owned(),
            kind: VolumeType::Volume,
            mount_point: "/rows".to_owned(),
            shared: true,
            ..Volume::default()
        }],
        readiness: vec![Probe { command: vec!["true".to_owned()], ..Probe::default() }],
        backup: Some(Box::new(Backup { to: "app/target".to_owned(), ..Backup::default() })),
        standby: standby_every.map(standby),
        ..ContainersSpec::default()
    }
}

/// What outlasts a crash.
#[derive(Default)]
pub(crate) struct Files {
    pub(crate) volume: Blocks,
    /// An update that is committed, and not completely applied.
    pub(crate) journal: Option<Blocks>,
    pub(crate) fences: BTreeMap<ReplicaKey, Fence>,
    /// The start of smr in which the last container was started.
    pub(crate) started_in: u64,
    /// Whether something other than the copier has changed the copy, which its digest shows.
    pub(crate) is_damaged: bool,
}

impl Files {
    pub(crate) fn apply_journal(&mut self) {
        self.volume = self.journal.take().unwrap_or(self.volume);
    }
}

/// What one process has in its memory.
#[derive(Default)]
pub(crate) struct Process {
    pub(crate) fences: Fences,
    /// The revision at which the fences were last reviewed.
    pub(crate) reviewed: u64,
    /// The revision at which it last found nothing to do.
    pub(crate) idle_at: u64,
    pub(crate) barrier_at: Ms,
    /// The transaction to send next, and the earliest time for one.
    pub(crate) outbox: Option<Txn>,
    pub(crate) write_at: Ms,
    pub(crate) run: Option<(RunKey, StartState)>,
    pub(crate) pauses: bool,
    /// When the one-off container ends that writes beside the replica.
    pub(crate) one_off_until: Option<Ms>,
}

/// How far the run of a process has got.
pub(crate) enum StartState {
    Claiming(Task),
    /// It waits for its destination and for its access, until this time.
    Preparing(Task, Ms),
    Copying(Box<Execution<CopyCommand>>, Transfer),
    Restoring(Box<Execution<RestoreCommand>>),
    Finishing(RunResult),
}

/// A machine and its current command.
pub(crate) struct Execution<C> {
    pub(crate) machine: Box<dyn Machine<Command = C>>,
    pub(crate) began: Ms,
    pub(crate) step: Option<OperationStep<C>>,
    pub(crate) step_began: Ms,
    /// The parts of the command that are done. A crash may come between any two.
    pub(crate) part: usize,
    pub(crate) next_part_at: Ms,
}

/// The state of a sender's copier.
#[derive(Default)]
pub(crate) struct Transfer {
    pub(crate) to: u64,
    /// The start of smr on the receiver whose helper it talks to.
    pub(crate) receiver_boot: u64,
    pub(crate) journals: bool,
    pub(crate) read: Blocks,
    /// For the update of a standby, the last write before it began.
    pub(crate) must_have: Option<u64>,
}
