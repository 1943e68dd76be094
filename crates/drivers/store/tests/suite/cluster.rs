//! Tests of several members in one process, with injected network faults.

mod barrier;
mod commits;
mod election;
mod forwarding;
mod loss;
mod membership;
mod recovery;
mod reverted;
mod slow;
mod support;
mod transfer;
