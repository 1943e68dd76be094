//! Transfers leadership to a better-connected node after a partial partition.
//!
//! A node without a link to the leader receives no changes and cannot write, even though it is
//! alive and other nodes reach it. Raft messages are not relayed, so the only remedy is a different
//! leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::failure_detector::{Check, Requests, Step};

/// Number of times that, in turns, the leader must fail to reach a node and the candidate succeed.
/// After an outage, the leader's connection to the node can stay stalled for a moment while the
/// candidate's works. One failed check therefore does not show a broken link.
const REQUIRED_ROUNDS: u32 = 3;

/// The purpose of a handoff request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    /// Checks that the candidate reaches a node that the leader reaches.
    SharedPeer,
    /// Checks that the candidate reaches this node, which the leader does not.
    ExtraPeer(u64),
    /// Checks that the leader cannot reach this node with the same kind of check either. A node that
    /// is merely slow, or fails only pings, would not be heard by the next leader.
    LeaderReach(u64),
}

/// A search for a better leader. Candidates are tried in turn, and the first eligible one that
/// reaches all of the leader's nodes plus at least one more wins. Each new leader reaches more
/// nodes than the previous one, so the transfers terminate.
#[derive(Debug)]
pub(crate) struct Handoff {
    /// Untried candidates, each with the nodes that it reached and the leader does not.
    candidates: BTreeMap<u64, BTreeSet<u64>>,
    /// The nodes that the leader reaches, including itself.
    reachable: BTreeSet<u64>,
    trial: Option<Trial>,
}

/// The candidate being tested.
#[derive(Debug)]
struct Trial {
    candidate: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The candidate must reach all of the leader's nodes; `missing` responses are outstanding. The
    /// `unheard` nodes are checked next.
    SharedPeers { missing: usize, unreachable: BTreeSet<u64> },
    /// The candidate must repeatedly reach a node that the leader cannot. Counts each node's rounds.
    ExtraPeers(BTreeMap<u64, u32>),
    /// The candidate should become leader.
    Transfer,
    /// The candidate is not better connected.
    Failed,
}

impl Handoff {
    pub(crate) fn new(candidates: BTreeMap<u64, BTreeSet<u64>>, reachable: BTreeSet<u64>) -> Self {
        Self { candidates, reachable, trial: None }
    }

    /// Starts testing the next candidate unless a test is in progress. Returns `false` if no
    /// candidates are left.
    pub(crate) fn advance(
        &mut self,
        could_lead: impl Fn(u64) -> bool,
        requests: &mut Requests,
        steps: &mut Vec<Step>,
    ) -> bool {
        while self.trial.is_none() {
            let Some((candidate, unreachable)) = self.candidates.pop_first() else { return false };
            if could_lead(candidate) {
                let peers = self.reachable.iter().copied().filter(|it| *it != candidate);
                let pings = peers.map(|target| {
                    let question = Check::IndirectPing { via: candidate, target };
                    requests.register_handoff(question, Purpose::SharedPeer)
                });
                let before = steps.len();
                steps.extend(pings);
                let stage = Stage::SharedPeers { missing: steps.len() - before, unreachable };
                self.trial = Some(Trial { candidate, stage });
            }
        }
        true
    }

    /// Applies a response and adds the resulting actions to `steps`.
    pub(crate) fn record_response(
        &mut self,
        purpose: Purpose,
        is_reached: bool,
        requests: &mut Requests,
        steps: &mut Vec<Step>,
    ) {
        let Some(trial) = &mut self.trial else { return };
        trial.record_response(purpose, is_reached, requests, steps);
        if matches!(trial.stage, Stage::Failed) {
            self.try_next(requests);
        }
    }

    /// Abandons the current candidate.
    pub(crate) fn try_next(&mut self, requests: &mut Requests) {
        self.trial = None;
        requests.forget_handoff();
    }
}

impl Trial {
    fn record_response(
        &mut self,
        purpose: Purpose,
        is_reached: bool,
        requests: &mut Requests,
        steps: &mut Vec<Step>,
    ) {
        let via = self.candidate;
        match (&mut self.stage, purpose) {
            (Stage::SharedPeers { .. }, Purpose::SharedPeer) if !is_reached => {
                self.stage = Stage::Failed
            }
            (Stage::SharedPeers { missing, unreachable }, Purpose::SharedPeer) => {
                *missing -= 1;
                if *missing > 0 {
                    return;
                }
                let unreachable = std::mem::take(unreachable);
                for node in unreachable.iter().copied() {
                    steps.push(
                        requests.register_handoff(Check::Reach(node), Purpose::LeaderReach(node)),
                    );
                }
                self.stage = Stage::ExtraPeers(unreachable.into_iter().map(|it| (it, 0)).collect());
            }
            (Stage::ExtraPeers(nodes), Purpose::ExtraPeer(node) | Purpose::LeaderReach(node)) => {
                let is_leader = matches!(purpose, Purpose::LeaderReach(_));
                let Some(rounds) = nodes.get_mut(&node) else { return };
                if is_leader == is_reached {
                    // The leader reaches this node after all, or the candidate does not.
                    nodes.remove(&node);
                    if nodes.is_empty() {
                        self.stage = Stage::Failed;
                    }
                    return;
                }
                if is_leader {
                    let probe = Check::IndirectPing { via, target: node };
                    steps.push(requests.register_handoff(probe, Purpose::ExtraPeer(node)));
                    return;
                }
                *rounds += 1;
                if *rounds < REQUIRED_ROUNDS {
                    steps.push(
                        requests.register_handoff(Check::Reach(node), Purpose::LeaderReach(node)),
                    );
                } else {
                    self.stage = Stage::Transfer;
                    requests.forget_handoff();
                    steps.push(Step::TransferLeadership { to: via });
                }
            }
            _ => {}
        }
    }
}
