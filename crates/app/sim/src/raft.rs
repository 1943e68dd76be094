//! An exact model of Raft: terms, votes persisted before they are granted, log matching, commit by
//! a quorum of synced logs, snapshots, joint consensus, pre-vote, follower leases and leadership
//! transfer.
//!
//! It stands in for openraft, whose tasks cannot be scheduled deterministically. The simulation
//! tests everything around consensus, and its contract with the disk and the network.

mod election;
mod replication;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use crate::{
    bug::Bug,
    check::Check,
    context::Context,
    disk::{Disk, Record, RecoveredState},
    log::{Entry, Message, Origin, Payload},
    snapshot::Snapshot,
    time::Ms,
    voter_config::Config,
};

pub(crate) const HEARTBEAT_INTERVAL: Ms = 250;
const ELECTION_TIMEOUT: (Ms, Ms) = (1000, 2000);
/// How long a leader may go without hearing from a quorum before it steps down.
const LEADER_LEASE: Ms = 5000;

/// How long the next leader may take to catch up and be elected.
pub(crate) const TRANSFER_TIMEOUT: Ms = 2 * ELECTION_TIMEOUT.0;

/// A node's Raft role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Role {
    Follower,
    PreCandidate(BTreeSet<u64>),
    Candidate(BTreeSet<u64>),
    Leader,
}

/// The leader's replication state for one member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peer {
    pub(crate) next: u64,
    pub(crate) matched: u64,
    pub(crate) last_contact: Ms,
    pub(crate) round: u64,
    /// When a snapshot was last sent.
    installing: Ms,
}

/// An action that waits for a disk sync.
#[derive(Debug)]
enum Deferred {
    Send(u64, Message),
    /// Count this node's own vote in this term.
    OwnVote(u64),
}

/// The Raft state of one node.
#[derive(Debug)]
pub(crate) struct Raft {
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) vote: Option<u64>,
    pub(crate) role: Role,
    pub(crate) leader: Option<u64>,
    pub(crate) log: Vec<Rc<Entry>>,
    /// The disk position of each log entry.
    positions: Vec<usize>,
    pub(crate) base: (u64, u64),
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    pub(crate) commit: u64,
    pub(crate) config: Config,
    pub(crate) peers: BTreeMap<u64, Peer>,
    pub(crate) disk: Disk,
    deferred: Vec<(usize, Deferred)>,
    election_at: Ms,
    heartbeat_at: Ms,
    leader_contact: Ms,
    pub(crate) round: u64,
    pub(crate) leader_since: Ms,
    /// The index of the first entry of this leader's term.
    pub(crate) first_index: u64,
}

impl Raft {
    pub(crate) fn new(id: u64, mut disk: Disk, cx: &mut Context<'_>) -> Self {
        let RecoveredState { term, vote, snapshot, entries, commit } = disk.read();
        let base = snapshot.as_ref().map_or((0, 0), |it| (it.index, it.term));
        let positions = vec![0; entries.len()];
        let mut raft = Self {
            id,
            term,
            vote,
            role: Role::Follower,
            leader: None,
            log: entries,
            positions,
            base,
            snapshot,
            commit,
            config: Config::default(),
            peers: BTreeMap::new(),
            disk,
            deferred: Vec::new(),
            election_at: 0,
            heartbeat_at: 0,
            leader_contact: 0,
            round: 0,
            leader_since: 0,
            first_index: 0,
        };
        raft.find_config();
        raft.defer_election(cx);
        raft
    }

    /// Returns the index and term of the last entry.
    pub(crate) fn last(&self) -> (u64, u64) {
        self.log.last().map_or(self.base, |it| (it.index, it.term))
    }

    /// Describes the state for a failure report.
    pub(crate) fn describe(&self, up: bool) -> String {
        let (index, term) = self.last();
        let (voters, outgoing) = (&self.config.voters, &self.config.outgoing);
        let (role, own, commit) = (&self.role, self.term, self.commit);
        let state = if up { "up" } else { "off" };
        format!(
            "{state}, {role:?} in term {own}, last log index {index} (term {term}), commit index \
             {commit}, voters {voters:?}, outgoing voters {outgoing:?}"
        )
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Returns whether a member has every entry of this leader.
    pub(crate) fn is_caught_up(&self, id: u64) -> bool {
        self.peers.get(&id).is_some_and(|it| it.matched >= self.last().0)
    }

    /// Returns the entry at an index, if it is in the log.
    pub(crate) fn entry(&self, index: u64) -> Option<&Rc<Entry>> {
        self.log.get(index.checked_sub(self.base.0 + 1)? as usize)
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 { Some(self.base.1) } else { self.entry(index).map(|it| it.term) }
    }

    /// Adopts the newest configuration in the log, whether or not it is committed.
    fn find_config(&mut self) {
        let config_of = |entry: &Rc<Entry>| match &entry.payload {
            Payload::Config(config) => Some(config.clone()),
            Payload::Noop | Payload::Command(_) => None,
        };
        self.config = self
            .log
            .iter()
            .rev()
            .find_map(config_of)
            .or_else(|| self.snapshot.as_ref().map(|it| it.config.clone()))
            .unwrap_or_default();
    }

    /// Returns whether a membership change is still uncommitted.
    pub(crate) fn is_changing(&self) -> bool {
        self.log.iter().any(|it| it.index > self.commit && matches!(it.payload, Payload::Config(_)))
    }

    /// Appends an entry unless the disk is full. Only for leaders.
    pub(crate) fn propose(
        &mut self,
        payload: Payload,
        origin: Option<Origin>,
        cx: &mut Context<'_>,
    ) -> Option<u64> {
        if self.disk.full {
            return None;
        }
        let index = self.last().0 + 1;
        let is_config = matches!(payload, Payload::Config(_));
        self.append(Rc::new(Entry { term: self.term, index, payload, origin }));
        if is_config {
            self.sync_peers(cx);
        }
        self.replicate(cx);
        self.advance(cx);
        Some(index)
    }

    fn append(&mut self, entry: Rc<Entry>) {
        let is_config = matches!(entry.payload, Payload::Config(_));
        let position = self.disk.write(Record::Append(Rc::clone(&entry)));
        self.log.push(entry);
        self.positions.push(position);
        if is_config {
            self.find_config();
        }
    }

    fn truncate(&mut self, from: u64, cx: &mut Context<'_>) {
        let (commit, id) = (self.commit, self.id);
        if from <= commit {
            cx.fail(
                Check::CommittedStays,
                format!("n{id} drops entry {from}, which it knows to be committed"),
            );
        }
        self.disk.write(Record::Truncate(from));
        let keep = (from - self.base.0 - 1) as usize;
        self.log.truncate(keep);
        self.positions.truncate(keep);
        self.find_config();
    }

    /// Returns the last durable index.
    fn synced_index(&self, bug: Option<Bug>) -> u64 {
        if bug == Some(Bug::SkipSync) {
            return self.last().0;
        }
        let durable = self.disk.synced();
        let count = self.positions.partition_point(|position| *position <= durable);
        self.base.0 + count as u64
    }

    fn save_vote(&mut self) -> usize {
        self.disk.write(Record::Vote { term: self.term, vote: self.vote })
    }

    fn after_sync(&mut self, position: usize, action: Deferred, cx: &mut Context<'_>) {
        if position <= self.disk.synced() || cx.bug == Some(Bug::SkipSync) {
            self.release(action, cx);
        } else {
            self.deferred.push((position, action));
        }
    }

    fn release(&mut self, action: Deferred, cx: &mut Context<'_>) {
        match action {
            Deferred::Send(to, message) => cx.send(self.id, to, message),
            Deferred::OwnVote(term) => {
                if self.term == term {
                    self.count_vote(self.id, cx);
                }
            }
        }
    }

    /// Handles a completed disk sync.
    pub(crate) fn synced(&mut self, cx: &mut Context<'_>) {
        self.disk.sync_done();
        let durable = self.disk.synced();
        let ready =
            self.deferred.extract_if(.., |(position, _)| *position <= durable).collect::<Vec<_>>();
        for (_, action) in ready {
            self.release(action, cx);
        }
        if self.is_leader() {
            self.replicate(cx);
        }
        self.advance(cx);
    }

    /// Stores the snapshot and drops the entries that it covers.
    pub(crate) fn compact(&mut self, snapshot: Rc<Snapshot>) {
        self.disk.write(Record::Snapshot(Rc::clone(&snapshot)));
        let covered = (snapshot.index - self.base.0) as usize;
        self.log.drain(..covered.min(self.log.len()));
        self.positions.drain(..covered.min(self.positions.len()));
        self.base = (snapshot.index, snapshot.term);
        self.snapshot = Some(snapshot);
    }

    fn defer_election(&mut self, cx: &mut Context<'_>) {
        self.election_at = cx.now + cx.random.between(ELECTION_TIMEOUT.0, ELECTION_TIMEOUT.1);
    }

    fn defer_heartbeat(&mut self, now: Ms) {
        self.heartbeat_at = now + HEARTBEAT_INTERVAL;
    }

    /// Advances the election and heartbeat timers.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        if self.is_leader() {
            let is_responsive = |id| {
                id == self.id
                    || self.peers.get(&id).is_some_and(|it| it.last_contact + LEADER_LEASE > cx.now)
            };
            if cx.now > self.leader_since + LEADER_LEASE && !self.config.majority(is_responsive) {
                let id = self.id;
                cx.log(id, || "lost contact with a quorum, steps down".to_owned());
                self.become_follower(self.term, None, cx);
                return;
            }
            if cx.now >= self.heartbeat_at {
                self.heartbeat(cx);
            }
        } else if cx.now >= self.election_at && self.config.electors().contains(&self.id) {
            self.start_pre_vote(cx);
        }
    }
}
