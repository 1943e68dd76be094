//! Decides what a node does next: pure functions of wanted, seen and now.
//!
//! Start reading at [`plan`]: it compares one replica's wanted and observed state and returns the
//! next status and the next action. [`render`] turns a definition into what a container is created
//! from, [`dependencies`] says whether a replica may start, [`handover`] which of the nodes
//! that know a replica runs it, [`rollout()`] how a change reaches the replicas. There is no clock, no engine, no store and no
//! randomness here: time is an argument, and planning twice without a change in the world gives no
//! second action.
//!
//! # How it works
//!
//! **Rollouts** ([`rollout()`]) move assignments from one generation to the next, a few at a time, gated by readiness; a record in
//! the keyspace is all they remember, so a new leader goes on. A change of the count alone is none.
//!
//! **What a generation is** (`smr-control`, `mark.rs`): a definition, what it looks up, the digests of its images, and the last restart of all replicas.
//!
//! **Hand-over** ([`handover`]): the assigned node runs the replica. Stop-first: it waits (`transfering`) while another node that is not down has a
//! container of it. Start-first: it starts, and the other one removes its container once the new one is ready. Without an assignment: remove. At a start
//! an agent adopts at once, but waits up to 3 s for the present state before it creates anything, so that a returning node drops what is no longer its
//! own first; without a quorum it goes on with what it knows.

mod backoff;
mod dependencies;
mod desired;
mod handover;
mod one_off;
mod plan;
mod render;
mod rollout;
mod seen;
mod spread;
mod variables;
mod volume_names;
mod volumes;

pub use backoff::{crash_delay, recovery_period, retry_delay};
pub use dependencies::{DependencyState, Peer, Peers, dependencies, is_job};
pub use desired::{Desired, ReplicaView};
pub use handover::{
    OtherNode, RemoteStatus, ReplicaRole, handover, handover_order, has_container, replacement_mode,
};
pub use one_off::OneOff;
pub use plan::{
    Action, ActionKind, DATA_ELSEWHERE, HOST_PORT_TAKEN, Memory, NOT_CLAIMED, Outcome, PREVIOUS,
    Part, Plan, Problem, ProblemKind, Replica, Role, Target, Wanted, is_doubtful, is_previous,
    plan, record_outcome,
};
pub use render::{NodeFacts, Objects, Probe, ProbeCheck, Rendered, render};
pub use rollout::{
    RolloutInput, RolloutReplica, RolloutSeen, RolloutStep, generation_of_new,
    is_same_but_for_count, rollout,
};
pub use seen::ObservedContainer;
pub use spread::local_indexes;
pub use volume_names::{NamedVolume, has_named_volumes, named_volumes};
pub use volumes::{
    Located, WantedVolume, binding_volumes, data_on, image_volume, keeps, shares_volumes,
};
