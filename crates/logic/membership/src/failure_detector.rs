//! The leader's failure detector: decides which pings to send and acts on the responses.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_model::{DownCause, Health};

use crate::{
    Action, Observation, Observations, PingResult, Settings, decide,
    handoff::{self, Handoff},
    leader_candidates, responsive_nodes,
};

/// A member's stored state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberState {
    /// Its recorded health; `None` if it has never been judged.
    pub health: Option<Health>,
    /// Whether it is recorded as down because of its engine.
    pub down_by_engine: bool,
    /// Whether the node reports that its engine does not respond.
    pub engine_down: bool,
    /// Whether it is a restricted worker.
    pub is_restricted: bool,
    /// The number of starts that it has registered.
    pub epoch: u64,
}

/// A check that the leader runs against other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// A direct ping, which also returns the node's status.
    Ping(u64),
    /// An indirect ping: whether `via` can reach `target`.
    IndirectPing {
        /// The node that is asked to ping.
        via: u64,
        /// The node to ping.
        target: u64,
    },
    /// Whether the leader can reach this node, using the same check as an indirect ping.
    Reach(u64),
}

/// A check with the id that identifies its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// The request id.
    pub id: u64,
    /// The check to run.
    pub check: Check,
}

/// The result of a check. The driver applies timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    /// The response to a direct ping.
    Pong {
        /// How long the node's disk has been stalled; zero if it is not.
        disk_stalled: Duration,
    },
    /// The result of any other check.
    Probed(PingResult),
    /// No response in time.
    None,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send the request and pass the result to [`FailureDetector::record_response`].
    Send(Request),
    /// Record the node as down, then call [`FailureDetector::health_written`].
    Down {
        /// The node.
        node: u64,
        /// Machine-readable cause.
        cause: DownCause,
        /// Human-readable cause.
        message: String,
    },
    /// Record the node as ready, then call [`FailureDetector::health_written`].
    Ready {
        /// The node.
        node: u64,
    },
    /// Transfer leadership, then call [`FailureDetector::transfer_finished`].
    TransferLeadership {
        /// The target, which reaches more nodes than the leader.
        to: u64,
    },
}

/// The purpose of a pending request.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    Ping(u64),
    Verdict { via: u64, target: u64 },
    Handoff(handoff::Purpose),
}

/// Pending requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    last_id: u64,
    pending: BTreeMap<u64, Purpose>,
}

impl Requests {
    fn register(&mut self, check: Check, purpose: Purpose) -> Request {
        self.last_id += 1;
        self.pending.insert(self.last_id, purpose);
        Request { id: self.last_id, check }
    }

    pub(crate) fn register_handoff(&mut self, check: Check, it: handoff::Purpose) -> Step {
        Step::Send(self.register(check, Purpose::Handoff(it)))
    }

    /// Drops all pending handoff requests, so that their responses are ignored.
    pub(crate) fn forget_handoff(&mut self) {
        self.pending.retain(|_, purpose| !matches!(purpose, Purpose::Handoff(_)));
    }
}

/// Detects failed nodes, and better-connected leader candidates, during one term.
///
/// The driver calls [`ping`](Self::ping) and [`evaluate`](Self::evaluate) periodically, performs
/// the returned actions and reports their results. Times are durations on a monotonic clock.
#[derive(Debug)]
pub struct FailureDetector {
    observations: Observations,
    requests: Requests,
    /// Nodes with a ping in flight.
    pinging: BTreeSet<u64>,
    /// Time of the last evaluation.
    evaluated_at: Duration,
    /// The search for a better leader, if one is in progress.
    handoff: Option<Handoff>,
    /// Time the last search ended.
    handoff_ended_at: Option<Duration>,
}

impl FailureDetector {
    /// Creates the detector for a new term of node `me`.
    #[must_use]
    pub fn new(me: u64, now: Duration) -> Self {
        Self {
            observations: Observations { me, leading_since: now, nodes: BTreeMap::new() },
            requests: Requests::default(),
            pinging: BTreeSet::new(),
            evaluated_at: now,
            handoff: None,
            handoff_ended_at: None,
        }
    }

    /// Sets the members, including the leader, and their stored state.
    pub fn set_members(&mut self, now: Duration, members: &BTreeMap<u64, MemberState>) {
        // The members of the first call joined before this term.
        let started_at = (!self.observations.nodes.is_empty()).then_some(now);
        self.observations.nodes.retain(|id, _| members.contains_key(id));
        for (id, state) in members {
            let new = || Observation { started_at, epoch: state.epoch, ..Observation::default() };
            let observation = self.observations.nodes.entry(*id).or_insert_with(new);
            observation.record_epoch(now, state.epoch);
            observation.health = state.health;
            observation.is_restricted = state.is_restricted;
            observation.down_by_engine = state.down_by_engine;
            observation.engine_down_since =
                state.engine_down.then(|| observation.engine_down_since.unwrap_or(now));
        }
    }

    /// Returns a ping for every node that has none in flight.
    pub fn ping(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        for node in self.observations.nodes.keys().copied() {
            if node != self.observations.me && self.pinging.insert(node) {
                requests.push(self.requests.register(Check::Ping(node), Purpose::Ping(node)));
            }
        }
        requests
    }

    /// Applies the response to a request and returns the immediate follow-up actions.
    pub fn record_response(
        &mut self,
        now: Duration,
        request: u64,
        answer: CheckResult,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        match self.requests.pending.remove(&request) {
            Some(Purpose::Ping(node)) => {
                self.pinging.remove(&node);
                let stalled = match answer {
                    CheckResult::Pong { disk_stalled } => Some(disk_stalled),
                    CheckResult::Probed(_) | CheckResult::None => None,
                };
                if let Some(observation) = self.observations.nodes.get_mut(&node) {
                    observation.record_ping(now, stalled.is_some());
                    observation.disk_stalled = stalled.unwrap_or_default();
                }
            }
            Some(Purpose::Verdict { via, target }) => {
                if let Some(observation) = self.observations.nodes.get_mut(&target) {
                    observation.record_result(now, via, answer.result());
                }
            }
            Some(Purpose::Handoff(purpose)) => {
                if let Some(handoff) = &mut self.handoff {
                    let is_reached = answer.result() == PingResult::Reached;
                    handoff.record_response(purpose, is_reached, &mut self.requests, &mut steps);
                }
            }
            // The request was dropped, so this response is stale.
            None => {}
        }
        steps
    }

    /// Returns the actions to perform now. `could_lead` tells whether a node is a voter that can
    /// write.
    pub fn evaluate(
        &mut self,
        now: Duration,
        settings: &Settings,
        could_lead: impl Fn(u64) -> bool,
    ) -> Vec<Step> {
        // If the detector itself was stalled, by a blocked write or a frozen machine, missing
        // responses prove nothing. Restart the grace period.
        if now.saturating_sub(self.evaluated_at) > settings.down_after / 2 {
            self.observations.leading_since = now;
        }
        self.evaluated_at = now;
        let mut steps = Vec::new();
        for action in decide(now, settings, &self.observations) {
            steps.push(match action {
                Action::PingVia { target, via } => {
                    if let Some(observation) = self.observations.nodes.get_mut(&target) {
                        observation.record_indirect_ping(now, via);
                    }
                    let check = Check::IndirectPing { via, target };
                    Step::Send(self.requests.register(check, Purpose::Verdict { via, target }))
                }
                Action::Down { node, cause, message } => Step::Down { node, cause, message },
                Action::Ready { node } => Step::Ready { node },
            });
        }
        self.advance_handoff(now, settings, could_lead, &mut steps);
        steps
    }

    /// Returns whether all nodes are ready and have answered their last ping. No evaluation finds
    /// anything to do then, until half of `down_after` has passed without a new response.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let is_well = |(node, it): (&u64, &Observation)| {
            it.health == Some(Health::Ready)
                && it.engine_down_since.is_none()
                && it.disk_stalled.is_zero()
                && (it.consecutive_pongs > 0 || *node == self.observations.me)
        };
        self.pinging.is_empty()
            && self.handoff.is_none()
            && self.observations.nodes.iter().all(is_well)
    }

    /// Searches for a better leader if one of this leader's links is broken. Searches are
    /// rate-limited.
    fn advance_handoff(
        &mut self,
        now: Duration,
        settings: &Settings,
        could_lead: impl Fn(u64) -> bool,
        steps: &mut Vec<Step>,
    ) {
        let is_recent = |at: Duration| now.saturating_sub(at) < settings.down_after * 2;
        if self.handoff.is_none() && !self.handoff_ended_at.is_some_and(is_recent) {
            let candidates = leader_candidates(now, settings, &self.observations);
            if !candidates.is_empty() {
                let mut reachable = responsive_nodes(now, settings, &self.observations);
                reachable.insert(self.observations.me);
                self.handoff = Some(Handoff::new(candidates, reachable));
            }
        }
        if let Some(handoff) = &mut self.handoff
            && !handoff.advance(could_lead, &mut self.requests, steps)
        {
            self.handoff = None;
            self.handoff_ended_at = Some(now);
        }
    }

    /// Records that a node's health was stored, so that the action is not repeated before the watch
    /// delivers the write.
    pub fn health_written(&mut self, node: u64, health: Health, cause: Option<DownCause>) {
        if let Some(observation) = self.observations.nodes.get_mut(&node) {
            observation.health = Some(health);
            observation.down_by_engine = cause == Some(DownCause::Engine);
        }
    }

    /// Records the outcome of a leadership transfer.
    pub fn transfer_finished(&mut self, now: Duration, succeeded: bool) {
        if succeeded {
            self.handoff = None;
            self.handoff_ended_at = Some(now);
        } else if let Some(handoff) = &mut self.handoff {
            handoff.try_next(&mut self.requests);
        }
    }
}

impl CheckResult {
    fn result(self) -> PingResult {
        match self {
            Self::Probed(result) => result,
            Self::Pong { .. } => PingResult::Reached,
            Self::None => PingResult::NoAnswer,
        }
    }
}
