//! The context passed to every event handler: time, randomness, the invariant checker and an
//! outbox.

use smr_model::ReplicaKey;

use crate::{
    bug::Bug,
    check::Check,
    engine::Job,
    invariants::InvariantChecker,
    log::{LeaderResponse, Message},
    random::Random,
    time::Ms,
    trace::Trace,
};

/// An effect outside the node.
#[derive(Debug)]
pub(crate) enum WorldEffect {
    Send {
        from: u64,
        to: u64,
        message: Message,
    },
    /// A job for a node's engine.
    Engine {
        node: u64,
        key: ReplicaKey,
        job: Job,
    },
    /// The response to a user's request.
    User {
        node: u64,
        request: u64,
        answer: LeaderResponse,
    },
}

/// The context of an event handler.
pub(crate) struct Context<'a> {
    pub(crate) now: Ms,
    pub(crate) random: &'a mut Random,
    pub(crate) out: &'a mut Vec<WorldEffect>,
    pub(crate) checker: &'a mut InvariantChecker,
    pub(crate) trace: &'a mut Trace,
    pub(crate) bug: Option<Bug>,
}

impl Context<'_> {
    pub(crate) fn send(&mut self, from: u64, to: u64, message: Message) {
        self.out.push(WorldEffect::Send { from, to, message });
    }

    pub(crate) fn log(&mut self, node: u64, line: impl FnOnce() -> String) {
        self.trace.log(self.now, node, line);
    }

    pub(crate) fn fail(&mut self, check: Check, message: String) {
        self.checker.fail(check, message);
    }
}
