//! What the node with the data, and the one that receives it, decide.

mod fences;
mod moves;
mod receiver;
mod restore;
mod runs;
mod sender;
mod standby;

pub use self::{
    fences::{Fence, Fences, Review},
    moves::Move,
    receiver::{Opening, PassRequest},
    restore::{Restore, RestoreCommand},
    runs::RunResult,
    sender::Destination,
    standby::StandbyUpdate,
};
