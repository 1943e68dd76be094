//! Drives the real failure detector, voter selection and garbage collection on simulated time.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use smr_membership::{Change, Check, CheckResult, PingResult, Request, Settings, Step, voters};
use smr_model::{Health, NodeHealth, ReplicaState};
use smr_placement::{RaftMembers, Removal, garbage};
use smr_state::{Command, MemoryView};

use super::{Leader, WriteKind};
use crate::{
    bug::Bug,
    context::Context,
    log::Message,
    mirror::Mirror,
    network::RELAYED_PING_TIMEOUT,
    raft::{Raft, TRANSFER_TIMEOUT},
    time::Ms,
    voter_config::Config,
};

const PING_INTERVAL: Ms = 1000;
/// The timeout of an indirect ping through a second node.
const PROBE_TIMEOUT: Ms = 2000;
/// The maximum number of log entries that a member may lag and still become a voter.
const MAX_VOTER_LAG: u64 = 200;

/// An outstanding request of the failure detector.
pub(super) struct PendingCheck {
    check: Check,
    /// The deadline for the reply.
    until: Ms,
}

/// A leadership transfer.
pub(super) struct Transfer {
    to: u64,
    until: Ms,
    /// Whether the target has been told to take over, which happens once it has every entry.
    is_notified: bool,
}

impl Leader {
    /// Pings all nodes and returns the health verdicts to write.
    pub(crate) fn detect_failures(
        &mut self,
        clock: Timestamp,
        raft: &Raft,
        cx: &mut Context<'_>,
    ) -> Vec<(WriteKind, Command)> {
        let now = Duration::from_millis(cx.now);
        self.detector.set_members(now, &self.placement.nodes().member_states());
        let expired = self.pending_checks.iter().filter(|(_, it)| it.until <= cx.now);
        let expired: Vec<u64> = expired.map(|(id, _)| *id).collect();
        for id in expired {
            self.on_check_result(id, CheckResult::None, cx);
        }
        if cx.now >= self.ping_at {
            self.ping_at = cx.now + PING_INTERVAL;
            for request in self.detector.ping() {
                self.send_check(request, cx);
            }
        }
        self.advance_transfer(raft, cx);
        let electors = raft.config.electors();
        let could_lead = |id: u64| electors.contains(&id) && !self.disk_full.contains(&id);
        let steps = self.detector.evaluate(now, &Settings::default(), could_lead);
        steps.into_iter().filter_map(|step| self.execute(step, clock, cx)).collect()
    }

    /// Executes a step of the detector, or returns the write that it requires.
    fn execute(
        &mut self,
        step: Step,
        clock: Timestamp,
        cx: &mut Context<'_>,
    ) -> Option<(WriteKind, Command)> {
        let (node, state, cause, message) = match step {
            Step::Send(request) => {
                self.send_check(request, cx);
                return None;
            }
            Step::TransferLeadership { to } => {
                self.begin_transfer(to, cx);
                return None;
            }
            Step::Down { node, cause, message } => (node, Health::Down, Some(cause), message),
            Step::Ready { node } => (node, Health::Ready, None, String::new()),
        };
        if !self.pending_verdicts.insert(node) {
            return None;
        }
        let health = NodeHealth { state, since: clock, cause, message };
        let txn = self.placement.nodes().health_txn(node, &health);
        Some((WriteKind::Verdict(node, state, cause), Command::Txn(txn)))
    }

    fn send_check(&mut self, Request { id, check: question }: Request, cx: &mut Context<'_>) {
        let (to, message, limit) = match question {
            Check::Ping(node) => (node, Message::Ping { number: id }, PING_INTERVAL),
            Check::Reach(node) => (node, Message::Ping { number: id }, RELAYED_PING_TIMEOUT),
            Check::IndirectPing { via, target } => {
                (via, Message::Probe { target, number: id }, PROBE_TIMEOUT)
            }
        };
        self.pending_checks.insert(id, PendingCheck { check: question, until: cx.now + limit });
        cx.send(self.me, to, message);
    }

    /// Handles the reply to a request, or its timeout.
    fn on_check_result(&mut self, id: u64, result: CheckResult, cx: &mut Context<'_>) {
        let Some(PendingCheck { check: question, .. }) = self.pending_checks.remove(&id) else {
            return;
        };
        let mut result = result;
        match question {
            Check::Ping(node) if result == CheckResult::None => {
                self.responsive.remove(&node);
                self.disk_full.remove(&node);
            }
            Check::Ping(node) => drop(self.responsive.insert(node)),
            // Injected bug: assume that the candidate reaches every node that the leader reaches.
            Check::IndirectPing { target, .. }
                if cx.bug == Some(Bug::AnyRival)
                    && (target == self.me || self.responsive.contains(&target)) =>
            {
                result = CheckResult::Probed(PingResult::Reached);
            }
            Check::IndirectPing { .. } | Check::Reach(_) => {}
        }
        for step in self.detector.record_response(Duration::from_millis(cx.now), id, result) {
            match step {
                Step::Send(request) => self.send_check(request, cx),
                Step::TransferLeadership { to } => self.begin_transfer(to, cx),
                Step::Down { .. } | Step::Ready { .. } => {
                    unreachable!("recording a response never marks a node down or ready")
                }
            }
        }
    }

    /// Handles a ping reply.
    pub(crate) fn on_pong(&mut self, from: u64, id: u64, disk_full: bool, cx: &mut Context<'_>) {
        if self.pending_checks.contains_key(&id) {
            if disk_full {
                self.disk_full.insert(from);
            } else {
                self.disk_full.remove(&from);
            }
            self.on_check_result(id, CheckResult::Pong { disk_stalled: Duration::ZERO }, cx);
        }
    }

    /// Handles the result of an indirect ping.
    pub(crate) fn on_probe_result(&mut self, id: u64, reached: bool, cx: &mut Context<'_>) {
        let result = if reached { PingResult::Reached } else { PingResult::Unreachable };
        self.on_check_result(id, CheckResult::Probed(result), cx);
    }

    fn begin_transfer(&mut self, to: u64, cx: &mut Context<'_>) {
        if cx.bug == Some(Bug::KeepLead) {
            self.detector.transfer_finished(Duration::from_millis(cx.now), false);
            return;
        }
        cx.log(self.me, || format!("transfers leadership to n{to}, which reaches more nodes"));
        self.transfer = Some(Transfer { to, until: cx.now + TRANSFER_TIMEOUT, is_notified: false });
    }

    /// Tells the next leader to take over once it has every entry, or gives up at the deadline.
    fn advance_transfer(&mut self, raft: &Raft, cx: &mut Context<'_>) {
        let Some(transfer) = &mut self.transfer else { return };
        if cx.now >= transfer.until {
            self.transfer = None;
            self.detector.transfer_finished(Duration::from_millis(cx.now), false);
        } else if !transfer.is_notified && raft.is_caught_up(transfer.to) {
            transfer.is_notified = true;
            cx.send(self.me, transfer.to, Message::Transfer { term: raft.term });
        }
    }

    /// Returns the next Raft membership change. Changing voters takes two steps. As in production,
    /// a change that a previous leader left unfinished is completed with the union of old and new
    /// voters.
    pub(crate) fn next_members(
        &mut self,
        clock: Timestamp,
        raft: &Raft,
        cx: &mut Context<'_>,
    ) -> Option<Config> {
        if raft.is_changing() || raft.commit < raft.first_index {
            return None;
        }
        if raft.config.is_joint() {
            let all_voters = raft.config.electors();
            if std::mem::replace(&mut self.changing_voters, true)
                || all_voters == raft.config.voters
            {
                return Some(raft.config.completed());
            }
            cx.log(self.me, || format!("resumes a membership change with voters {all_voters:?}"));
            return Some(raft.config.towards(all_voters));
        }
        let last = raft.last().0;
        let is_caught_up =
            |id: &u64| raft.peers.get(id).is_some_and(|it| it.matched + MAX_VOTER_LAG >= last);
        let members = RaftMembers {
            voters: raft.config.voters.clone(),
            learners: raft.config.learners.clone(),
            caught_up: raft.config.all().filter(is_caught_up).collect::<BTreeSet<_>>(),
        };
        let electorate = self.placement.nodes().membership_state(self.me, members)?;
        let mut config = raft.config.clone();
        match voters(clock, &Settings::default(), &electorate)? {
            Change::AddLearner(id) => {
                config.learners.insert(id);
            }
            Change::Remove(id) => {
                config.learners.remove(&id);
            }
            Change::SetVoters(wanted) => {
                config = config.towards(wanted);
                self.changing_voters = true;
            }
            Change::Transfer(id) => {
                let term = self.term;
                cx.log(self.me, || format!("wants n{id} to lead"));
                cx.send(self.me, id, Message::Transfer { term });
                return None;
            }
        }
        cx.log(self.me, || format!("changes the voters to {:?}", config.voters));
        Some(config)
    }

    /// Returns the transactions that delete unneeded records.
    pub(crate) fn collect_garbage(
        &self,
        view: &MemoryView,
        mirror: &Mirror,
        clock: Timestamp,
    ) -> Vec<Command> {
        let read = |query: &_| smr_state::range(view, query);
        let has_ended = |replica: &_, node| {
            let assigned = mirror.assignments.get(replica).and_then(|(it, _)| it.node);
            let status = mirror.statuses.get(replica).and_then(|by_node| by_node.get(&node));
            assigned == Some(node)
                && status.is_some_and(|(it, _)| {
                    matches!(it.state, ReplicaState::Completed | ReplicaState::Failed)
                })
        };
        let removals = garbage(self.placement.nodes(), clock, read, has_ended);
        let removals = removals.expect("reading an in-memory map cannot fail");
        Removal::transactions(removals).into_iter().map(Command::Txn).collect()
    }
}
