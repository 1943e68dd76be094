//! The decisions of the source node and the receiving node in a data operation.

mod backup;
mod contents;
mod fences;
mod moves;
mod receiver;
mod removals;
mod restore;
mod runs;
mod sender;
mod series;
mod standby;

pub use self::{
    backup::{BackupCommand, VolumeBackup},
    contents::StartVerdict,
    fences::{Fence, Fences, Review},
    moves::Move,
    receiver::{Opening, PassRequest},
    restore::{Restore, RestoreCommand},
    runs::{NOT_STARTED, RunResult},
    sender::Destination,
    standby::StandbyUpdate,
};
