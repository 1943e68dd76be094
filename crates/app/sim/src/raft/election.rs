//! Leader election.

use std::collections::BTreeSet;

use super::{Deferred, ELECTION_TIMEOUT, Peer, Raft, Role};
use crate::{
    context::Context,
    log::{Message, Payload},
};

impl Raft {
    /// Asks the voters whether they would vote for this node, without changing any term.
    pub(super) fn start_pre_vote(&mut self, cx: &mut Context<'_>) {
        self.defer_election(cx);
        self.leader = None;
        self.role = Role::PreCandidate(BTreeSet::from([self.id]));
        let (term, last) = (self.term + 1, self.last());
        for voter in self.config.electors().into_iter().filter(|id| *id != self.id) {
            cx.send(self.id, voter, Message::PreVote { term, last });
        }
        self.count_pre_vote(self.id, cx);
    }

    fn count_pre_vote(&mut self, from: u64, cx: &mut Context<'_>) {
        let Role::PreCandidate(votes) = &mut self.role else { return };
        votes.insert(from);
        let votes = votes.clone();
        if self.config.majority(|id| votes.contains(&id)) {
            self.start_election(false, cx);
        }
    }

    /// Asks for votes in the next term.
    fn start_election(&mut self, by_transfer: bool, cx: &mut Context<'_>) {
        self.defer_election(cx);
        self.term += 1;
        self.vote = Some(self.id);
        self.leader = None;
        self.role = Role::Candidate(BTreeSet::new());
        let position = self.save_vote();
        let (id, term, last) = (self.id, self.term, self.last());
        cx.log(id, || format!("stands for term {term}"));
        for voter in self.config.electors() {
            let action = if voter == id {
                Deferred::OwnVote(term)
            } else {
                Deferred::Send(voter, Message::Vote { term, last, by_transfer })
            };
            self.after_sync(position, action, cx);
        }
    }

    pub(super) fn count_vote(&mut self, from: u64, cx: &mut Context<'_>) {
        let Role::Candidate(votes) = &mut self.role else { return };
        votes.insert(from);
        let votes = votes.clone();
        if self.config.majority(|id| votes.contains(&id)) {
            self.become_leader(cx);
        }
    }

    fn become_leader(&mut self, cx: &mut Context<'_>) {
        self.role = Role::Leader;
        self.leader = Some(self.id);
        self.leader_since = cx.now;
        self.peers.clear();
        let (id, term) = (self.id, self.term);
        cx.log(id, || format!("becomes leader in term {term}"));
        cx.checker.check_elected(
            id,
            term,
            self.base.0,
            self.log.iter().map(|it| (it.index, it.term)),
        );
        self.sync_peers(cx);
        self.first_index = self.last().0 + 1;
        // A leader that cannot write its first entry steps down.
        if self.propose(Payload::Noop, None, cx).is_none() {
            self.become_follower(self.term, None, cx);
        }
    }

    /// Updates the replication state to match the current members.
    pub(super) fn sync_peers(&mut self, cx: &Context<'_>) {
        let all: BTreeSet<u64> = self.config.all().filter(|id| *id != self.id).collect();
        self.peers.retain(|id, _| all.contains(id));
        let next = self.last().0.max(self.base.0) + 1;
        for id in all {
            let fresh = || Peer { next, last_contact: cx.now, ..Peer::default() };
            self.peers.entry(id).or_insert_with(fresh);
        }
    }

    /// Becomes a follower in this term.
    pub(super) fn become_follower(&mut self, term: u64, leader: Option<u64>, cx: &mut Context<'_>) {
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.save_vote();
        }
        if self.role != Role::Follower {
            self.role = Role::Follower;
            self.defer_election(cx);
        }
        self.leader = leader;
    }

    /// Returns whether a candidate's log is at least as up to date as ours.
    fn is_up_to_date(&self, last: (u64, u64)) -> bool {
        let own = self.last();
        (last.1, last.0) >= (own.1, own.0)
    }

    fn has_heard_leader(&self, cx: &Context<'_>) -> bool {
        self.is_leader()
            || (self.leader.is_some() && self.leader_contact + ELECTION_TIMEOUT.0 > cx.now)
    }

    pub(super) fn pre_vote(
        &mut self,
        from: u64,
        term: u64,
        last: (u64, u64),
        cx: &mut Context<'_>,
    ) {
        let granted = term > self.term && self.is_up_to_date(last) && !self.has_heard_leader(cx);
        let term = if granted { term } else { self.term };
        cx.send(self.id, from, Message::PreVoted { term, granted });
    }

    pub(super) fn pre_voted(&mut self, from: u64, term: u64, granted: bool, cx: &mut Context<'_>) {
        if granted && term == self.term + 1 {
            self.count_pre_vote(from, cx);
        } else if !granted && term > self.term {
            // Adopt the newer term, or every later pre-vote would be rejected too.
            self.become_follower(term, None, cx);
        }
    }

    pub(super) fn vote(
        &mut self,
        from: u64,
        term: u64,
        last: (u64, u64),
        by_transfer: bool,
        cx: &mut Context<'_>,
    ) {
        if term > self.term {
            if self.has_heard_leader(cx) && !by_transfer {
                return;
            }
            self.become_follower(term, None, cx);
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let granted = term == self.term && free && self.is_up_to_date(last);
        if granted && self.vote.is_none() {
            self.vote = Some(from);
            self.save_vote();
            self.defer_election(cx);
        }
        let position = self.disk.written();
        let response = Message::Voted { term: self.term, granted };
        self.after_sync(position, Deferred::Send(from, response), cx);
    }

    pub(super) fn voted(&mut self, from: u64, term: u64, granted: bool, cx: &mut Context<'_>) {
        if term > self.term {
            self.become_follower(term, None, cx);
        } else if term == self.term && granted {
            self.count_vote(from, cx);
        }
    }

    /// Handles the leader's request to take over leadership.
    pub(super) fn take_over(&mut self, from: u64, term: u64, cx: &mut Context<'_>) {
        if term == self.term
            && self.leader == Some(from)
            && self.config.electors().contains(&self.id)
        {
            self.start_election(true, cx);
        }
    }
}
