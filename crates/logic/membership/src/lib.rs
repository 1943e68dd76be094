//! Decides which nodes are down and which vote, as pure functions of the leader's observations and
//! the time.
//!
//! Start reading at [`FailureDetector`] (the state machine that the leader drives), [`decide`]
//! (which nodes are down or ready again) and [`voters`] (the next membership change). There is no
//! clock, network or randomness here: time is an argument, and the same inputs give the same
//! result.
//!
//! Not here: sending pings and writing health records (`smr-leader`, and `smr-sim` on simulated
//! time).
//!
//! # How it works
//!
//! **Membership.** A joining node becomes a learner. [`voters`] makes one change at a time. There
//! are at most `voters` (5) voters, always an odd number. A voter that has been down for 5 min is
//! replaced if another node is eligible, and no change may leave the voters without a ready
//! majority. Ids count up from 1 and are never reused. Peers answer a removed id with 410, and that
//! node then removes its containers and exits (`removal.rs`).
//!
//! **Copied data directories.** At every start a node increments its *epoch* and writes it to its
//! member record. An epoch that the cluster has already seen means that the directory is a copy,
//! and the node exits. Every peer message carries the epoch and process instance, so any member can
//! reject a copy, regardless of the leader. A starting node contacts all members it knows
//! (`smr-node`, `peer_registration.rs`) and does not vote until a majority has accepted it as the
//! original. If the leader has an outdated address for it, another member registers the new one.
//!
//! **Health.** The leader pings every member once a second. After half of `down_after` (5 s)
//! without a response, it asks two other nodes to ping indirectly. `Down` requires the full time
//! and a failed indirect ping (with two nodes: twice the time). Three consecutive responses make a
//! node ready again. A new leader judges no other node for four fifths of `down_after`, and never
//! while it hears from none. A responding node whose engine has been unavailable for 30 s is also
//! `Down` if another engine works, but it keeps its vote.
//!
//! **Leadership transfers.** A leader whose disk is full transfers to a voter whose ping responses
//! report free space (`smr-leader`, `disk_space.rs`). A leader that cannot reach a node which
//! others can transfers to a voter that reaches strictly more nodes (`handoff.rs`). A leader whose
//! disk hangs goes silent (`smr-store`, `stall.rs`); any node with a hung disk reports that in its
//! ping responses and is `Down`.

mod failure_detector;
mod handoff;
mod health;
mod settings;
mod voters;

pub use failure_detector::{Check, CheckResult, FailureDetector, MemberState, Request, Step};
pub use health::{
    Action, IndirectPing, Observation, Observations, PingResult, decide, leader_candidates,
    responsive_nodes,
};
pub use settings::Settings;
pub use voters::{Change, MembershipState, voters};
