//! Decides how a project moves in from Compose or Swarm and out again, and what a node's other containers keep from an apply.
//!
//! Start reading at [`TakeOver`], whose phases name the commands for a node. [`ComposeProject`] and [`SwarmServices`]
//! make one from what the engines show, and [`Kept`] is what later applies of the project inherit. [`Claims`] checks
//! an ordinary apply, and [`HandBack`] finds what Compose must be told about the data.
//!
//! Out of scope: talking to engines (`smr-runtime`, `smr-ctl`), and storing the record (`smr-control`).
//!
//! Invariants: the old containers and the replicas never run together; no command deletes a volume; every command
//! may be repeated; a take-over that is interrupted before its replicas are ready is undone.

mod claims;
mod compose;
mod hand_back;
mod kept;
mod machine;
mod names;
mod record;
mod swarm;
#[cfg(test)]
mod tests;

pub use crate::{
    claims::{Claims, Findings, PortClaim, second_writers},
    compose::ComposeProject,
    hand_back::{HandBack, UsedMount},
    kept::{Kept, KeptService},
    machine::Command,
    names::{NamedService, shadowed_names},
    record::{OldContainer, OldNetwork, OldService, Plan, Refusal, TakeOver, VolumeHolder},
    swarm::SwarmServices,
};
