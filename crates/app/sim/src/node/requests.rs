//! Requests that a node forwards to the leader, each answered once.

use std::{collections::BTreeMap, rc::Rc};

use smr_keyspace::{LOCATIONS, Writer};
use smr_model::{ReasonCode, ReplicaVolumes};
use smr_placement::{ClaimCheck, check_claims};
use smr_state::{Command, CommandResult, RangeQuery, Response};

use super::Node;
use crate::{
    agent::Claim,
    bug::Bug,
    context::{Context, WorldEffect},
    leader::WriteKind,
    log::{Entry, LeaderRequest, LeaderResponse, Message, Origin, Payload},
    time::Ms,
};

/// The request timeout.
const REQUEST_TIMEOUT: Ms = 3000;

/// The purpose of a request.
#[derive(Debug, Clone)]
pub(crate) enum Purpose {
    /// The agent's statuses.
    Report,
    /// A claim on volumes, with the record that is stored if it succeeds.
    Claim(Box<(Claim, ReplicaVolumes)>),
    /// The read index that a restarted node must catch up to.
    Barrier,
    /// A write of an operation, or the barrier of the fences. Both are repeated until they have worked.
    Operation,
    /// A user.
    User,
    /// A real operation, for a user or for the leader.
    Call,
    /// A controller of the leader of this term.
    Leader(u64, WriteKind),
}

impl Purpose {
    /// Returns the roles in which a node writes for this purpose.
    fn roles(&self) -> &'static [Writer] {
        match self {
            Self::Report | Self::Claim(_) | Self::Barrier | Self::Operation => {
                &[Writer::NodeInKey, Writer::AnyNode]
            }
            Self::User => &[Writer::User, Writer::Admin],
            Self::Call => &[Writer::User, Writer::Leader, Writer::AnyNode, Writer::NodeInKey],
            Self::Leader(..) => &[Writer::Leader],
        }
    }
}

/// The requests of one process lifetime.
#[derive(Debug)]
pub(crate) struct Requests {
    next: u64,
    /// Unanswered local requests, with their deadlines.
    pending: BTreeMap<u64, (Purpose, Ms)>,
    /// The entries proposed here, by index: term, requesting node and its request number.
    proposed: BTreeMap<u64, (u64, u64, u64)>,
    /// The reads waiting for a quorum: index, round, requesting node and its request number.
    reads: Vec<(u64, u64, u64, u64)>,
    /// Local reads waiting for the local copy to reach an index: index, request number and purpose.
    awaiting_apply: Vec<(u64, u64, Purpose)>,
}

impl Requests {
    pub(crate) fn new(boot: u64) -> Self {
        Self {
            next: boot * 1_000_000,
            pending: BTreeMap::new(),
            proposed: BTreeMap::new(),
            reads: Vec::new(),
            awaiting_apply: Vec::new(),
        }
    }

    /// Returns the number of the next request.
    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }
}

impl Node {
    /// Sends a request to the leader. Returns the request number.
    pub(crate) fn send_request(
        &mut self,
        purpose: Purpose,
        ask: LeaderRequest,
        cx: &mut Context<'_>,
    ) -> u64 {
        if let LeaderRequest::Propose(Command::Txn(txn), _) = &ask {
            cx.checker.check_writer(self.id, purpose.roles(), txn);
        }
        let request = self.requests.next;
        self.requests.next += 1;
        self.requests.pending.insert(request, (purpose, cx.now + REQUEST_TIMEOUT));
        let fenced =
            matches!(ask, LeaderRequest::Propose(_, Some(_))) && cx.bug != Some(Bug::NoFence);
        if self.raft.is_leader() || fenced {
            self.serve(self.id, request, ask, cx);
        } else if let Some(leader) = self.raft.leader {
            cx.send(self.id, leader, Message::Request { request, ask });
        } else {
            self.on_response(request, LeaderResponse::Refused("there is no leader"), cx);
        }
        request
    }

    /// Answers a request as the leader.
    pub(super) fn serve(
        &mut self,
        from: u64,
        request: u64,
        ask: LeaderRequest,
        cx: &mut Context<'_>,
    ) {
        if !self.raft.is_leader() {
            return self.respond(
                from,
                request,
                LeaderResponse::Refused("this node is not the leader"),
                cx,
            );
        }
        match ask {
            LeaderRequest::Propose(command, term) => {
                let fenced = cx.bug != Some(Bug::NoFence);
                if fenced && term.is_some_and(|term| term != self.raft.term || from != self.id) {
                    return self.respond(
                        from,
                        request,
                        LeaderResponse::Refused("the term has ended"),
                        cx,
                    );
                }
                let origin = Some(Origin { node: from, request, term });
                // Register the request first, because the entry may commit immediately.
                let index = self.raft.last().0 + 1;
                self.requests.proposed.insert(index, (self.raft.term, from, request));
                if self.raft.propose(Payload::Command(command), origin, cx).is_none() {
                    self.requests.proposed.remove(&index);
                    self.respond(from, request, LeaderResponse::Refused("the disk is full"), cx);
                }
            }
            LeaderRequest::ReadIndex if cx.bug == Some(Bug::ReadWithoutQuorum) => {
                self.respond(from, request, LeaderResponse::ReadAt(self.raft.commit), cx);
            }
            LeaderRequest::ReadIndex if self.raft.commit < self.raft.first_index => {
                self.respond(
                    from,
                    request,
                    LeaderResponse::Refused("the leader has not committed an entry yet"),
                    cx,
                );
            }
            LeaderRequest::ReadIndex => {
                let commit = self.raft.commit;
                self.raft.heartbeat(cx);
                self.requests.reads.push((commit, self.raft.round, from, request));
            }
        }
        self.apply(cx);
    }

    fn respond(&mut self, to: u64, request: u64, answer: LeaderResponse, cx: &mut Context<'_>) {
        if to == self.id {
            self.on_response(request, answer, cx);
        } else {
            cx.send(self.id, to, Message::Response { request, answer });
        }
    }

    /// Answers the reads that a quorum has confirmed. After losing leadership, fails all pending
    /// requests.
    pub(super) fn serve_reads(&mut self, cx: &mut Context<'_>) {
        if self.raft.is_leader() {
            let raft = &self.raft;
            let ready = |it: &mut (u64, u64, u64, u64)| raft.is_confirmed(it.1);
            let ready: Vec<_> = self.requests.reads.extract_if(.., ready).collect();
            for (index, _, from, request) in ready {
                self.respond(from, request, LeaderResponse::ReadAt(index), cx);
            }
        } else {
            for (_, _, from, request) in std::mem::take(&mut self.requests.reads) {
                self.respond(
                    from,
                    request,
                    LeaderResponse::Refused("this node is no longer the leader"),
                    cx,
                );
            }
            for (_, (_, from, request)) in std::mem::take(&mut self.requests.proposed) {
                self.respond(from, request, LeaderResponse::Unknown, cx);
            }
        }
    }

    /// Answers the requests that were waiting for this entry to be applied.
    pub(super) fn on_applied(
        &mut self,
        entry: &Rc<Entry>,
        result: Option<CommandResult>,
        cx: &mut Context<'_>,
    ) {
        if let Some((term, from, request)) = self.requests.proposed.remove(&entry.index) {
            let answer = match result {
                Some(result) if term == entry.term => {
                    LeaderResponse::Done { index: entry.index, result }
                }
                // A different entry was committed at this index.
                _ => LeaderResponse::Unknown,
            };
            self.respond(from, request, answer, cx);
        }
        let applied = self.state.applied;
        let ready: Vec<_> =
            self.requests.awaiting_apply.extract_if(.., |(index, ..)| *index <= applied).collect();
        for (index, request, purpose) in ready {
            self.read_at(index, request, purpose, cx);
        }
    }

    /// Handles the response to a local request. Only the first response counts.
    pub(super) fn on_response(
        &mut self,
        request: u64,
        answer: LeaderResponse,
        cx: &mut Context<'_>,
    ) {
        let Some((purpose, _)) = self.requests.pending.remove(&request) else { return };
        if let LeaderResponse::ReadAt(index) = answer {
            if index > self.state.applied {
                self.requests.awaiting_apply.push((index, request, purpose));
            } else {
                self.read_at(index, request, purpose, cx);
            }
            return;
        }
        let succeeded = match &answer {
            LeaderResponse::Done { index, result } => {
                cx.checker.acknowledge(*index, (self.id, request));
                Some(matches!(result, Ok(Response::Txn(it)) if it.succeeded))
            }
            LeaderResponse::Refused(_) => Some(false),
            LeaderResponse::ReadAt(_) | LeaderResponse::Unknown => None,
        };
        match purpose {
            Purpose::Report => self.agent.reporter.on_write_result(cx.now, succeeded == Some(true)),
            Purpose::Claim(it) => {
                let (claim, known) = *it;
                let known = if succeeded == Some(true) {
                    Ok(known)
                } else {
                    Err(ReasonCode::VolumeNotClaimed)
                };
                self.agent.on_claim_result(&claim, known, self.clock(cx.now));
            }
            Purpose::Barrier => {
                // Retry until the deadline.
                if self.agent.catch_up_until.is_some_and(|until| cx.now < until) {
                    self.requests.pending.insert(request, (Purpose::Barrier, cx.now + 200));
                }
            }
            Purpose::Operation => {}
            Purpose::User | Purpose::Call => {
                cx.out.push(WorldEffect::User { node: self.id, request, answer })
            }
            Purpose::Leader(term, kind) => {
                let clock = self.clock(cx.now);
                if let Some(leader) = self.leader.as_mut().filter(|it| it.term == term)
                    && leader.on_write_result(&kind, succeeded)
                {
                    leader.load(&self.state.view, clock);
                }
            }
        }
    }

    /// Completes a read once the local copy has reached its index.
    fn read_at(&mut self, index: u64, request: u64, purpose: Purpose, cx: &mut Context<'_>) {
        match purpose {
            Purpose::Barrier => {
                self.agent.catch_up_until = self.agent.catch_up_until.map(|_| cx.now)
            }
            Purpose::Operation => {
                self.process.fences.caught_up();
                self.review_fences(cx.now);
            }
            Purpose::User | Purpose::Call => {
                let answer = LeaderResponse::ReadAt(index);
                cx.out.push(WorldEffect::User { node: self.id, request, answer });
            }
            Purpose::Report | Purpose::Claim(_) | Purpose::Leader(..) => {}
        }
    }

    /// Records that the volumes are on this node, before anything is written to them.
    pub(super) fn claim(&mut self, claim: Claim, cx: &mut Context<'_>) {
        let row = LOCATIONS.key(&claim.key);
        let stored = self.mirror.locations.get(&claim.key);
        let (mut known, seen) = stored.cloned().unwrap_or_default();
        let mut claims = claim.claims.clone();
        if cx.bug == Some(Bug::LeaveData) {
            for it in &mut claims {
                it.movable = true;
            }
        }
        let clock = self.clock(cx.now);
        let read = |query: &RangeQuery| smr_state::range(&self.state.view, query);
        let check = match known.claim(&claims) {
            Ok(false) => return self.agent.on_claim_result(&claim, Ok(known), clock),
            Ok(true) => check_claims(&claim.key, self.id, &claims, read)
                .expect("reading an in-memory map cannot fail"),
            Err(volume) => ClaimCheck::Elsewhere(volume),
        };
        match check {
            ClaimCheck::Elsewhere(_) => {
                self.agent.on_claim_result(&claim, Err(ReasonCode::DataElsewhere), clock)
            }
            ClaimCheck::Reassigned => {
                self.agent.on_claim_result(&claim, Err(ReasonCode::VolumeNotClaimed), clock)
            }
            ClaimCheck::Allowed(txn) => {
                let txn = txn.when(row.unchanged(seen)).then(row.put(&known));
                let purpose = Purpose::Claim(Box::new((claim, known)));
                self.send_request(purpose, LeaderRequest::Propose(Command::Txn(txn), None), cx);
            }
        }
    }

    /// Times out expired requests.
    pub(super) fn time_out(&mut self, cx: &mut Context<'_>) {
        let open = self.requests.pending.iter().filter(|(_, (_, at))| *at <= cx.now);
        for request in open.map(|(request, _)| *request).collect::<Vec<_>>() {
            let is_barrier =
                matches!(self.requests.pending.get(&request), Some((Purpose::Barrier, _)));
            if is_barrier {
                self.requests.pending.remove(&request);
                if self.agent.catch_up_until.is_some_and(|until| cx.now < until) {
                    self.send_request(Purpose::Barrier, LeaderRequest::ReadIndex, cx);
                }
            } else {
                self.on_response(request, LeaderResponse::Unknown, cx);
            }
        }
    }
}
