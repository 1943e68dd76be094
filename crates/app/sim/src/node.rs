//! One simulated node: Raft, state, watch cache, agent and engine, plus the controllers while it is
//! the leader.

mod data;
mod injected_bugs;
mod requests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Assignment, NodeStatus, ReplicaKey};

use crate::{
    agent::Agent,
    bug::Bug,
    context::Context,
    database::{Files, Process},
    disk::Disk,
    engine::Engine,
    ingress::Ingress,
    invariants::assigned,
    leader::{Leader, WriteKind},
    log::{LeaderRequest, Message, Payload},
    mirror::Mirror,
    network::RELAYED_PING_TIMEOUT,
    raft::Raft,
    replica::State,
    time::Ms,
};

pub(crate) use requests::{Purpose, Requests};

/// The wall-clock time at the start of the simulation, without skew.
const EPOCH_MILLIS: i64 = 1_767_225_600_000;
/// The log length above which a snapshot is taken.
const SNAPSHOT_THRESHOLD: usize = 300;
/// One node.
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) up: bool,
    /// Whether the node has learned that it was removed.
    pub(crate) retired: bool,
    /// The number of starts.
    pub(crate) boot: u64,
    /// The clock skew in milliseconds.
    pub(crate) skew: i64,
    pub(crate) raft: Raft,
    pub(crate) state: State,
    pub(crate) mirror: Mirror,
    pub(crate) agent: Agent,
    pub(crate) leader: Option<Leader>,
    pub(crate) engine: Engine,
    pub(crate) ingress: Ingress,
    pub(crate) requests: Requests,
    pub(crate) files: Files,
    pub(crate) process: Process,
    /// The indirect pings in progress: requester, target, request number and deadline.
    probing: Vec<(u64, u64, u64, Ms)>,
}

impl Node {
    pub(crate) fn new(id: u64, disk: Disk, cx: &mut Context<'_>) -> Self {
        let raft = Raft::new(id, disk, cx);
        let (state, mirror) = (State::default(), Mirror::default());
        let agent = Agent::new(id, cx.now, &state.view, &mirror);
        let mut node = Self {
            id,
            up: true,
            retired: false,
            boot: 1,
            skew: 0,
            raft,
            state,
            mirror,
            agent,
            leader: None,
            engine: Engine::new(id),
            ingress: Ingress::default(),
            requests: Requests::new(1),
            files: Files::default(),
            process: Process::default(),
            probing: Vec::new(),
        };
        node.recover(cx);
        node
    }

    /// Returns the time on this node's clock.
    pub(crate) fn clock(&self, now: Ms) -> Timestamp {
        Timestamp::from_millisecond(EPOCH_MILLIS + now as i64 + self.skew).unwrap_or(Timestamp::MAX)
    }

    /// Kills the process, and with `power_loss` the whole machine.
    pub(crate) fn crash(&mut self, power_loss: bool, cx: &mut Context<'_>) {
        self.up = false;
        let lost = self.raft.disk.crash(cx.random);
        cx.log(self.id, || {
            let what = if power_loss { "loses power" } else { "is killed" };
            format!("{what}; {lost} unsynced records are lost")
        });
        self.leader = None;
        self.ingress.crash(power_loss);
        if power_loss {
            self.engine.up = false;
            self.engine.kill_all(self.clock(cx.now));
        }
    }

    /// Restarts the process from its disk.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        self.up = true;
        self.boot += 1;
        let disk = std::mem::take(&mut self.raft.disk);
        self.raft = Raft::new(self.id, disk, cx);
        self.requests = Requests::new(self.boot);
        self.probing.clear();
        self.recover(cx);
        let (id, applied) = (self.id, self.state.applied);
        cx.log(id, || format!("starts with its state as of entry {applied}"));
    }

    fn recover(&mut self, cx: &mut Context<'_>) {
        self.leader = None;
        self.state = self.raft.snapshot.as_deref().map(State::restored).unwrap_or_default();
        self.mirror = Mirror::load(&self.state.view);
        self.apply(cx);
        self.agent = Agent::new(self.id, cx.now, &self.state.view, &self.mirror);
        self.load_fences(cx.now);
        self.engine.events.clear();
        self.engine.needs_listing = true;
        self.send_request(Purpose::Barrier, LeaderRequest::ReadIndex, cx);
    }

    /// Handles a message.
    pub(crate) fn receive(&mut self, from: u64, message: Message, cx: &mut Context<'_>) {
        if self.mirror.removed.contains(&from) {
            if !matches!(message, Message::Removed) {
                cx.send(self.id, from, Message::Removed);
            }
            return;
        }
        match message {
            Message::Request { request, ask } => self.serve(from, request, ask, cx),
            Message::Response { request, answer } => self.on_response(request, answer, cx),
            Message::Ping { number } => {
                let disk_full = self.raft.disk.full;
                cx.send(self.id, from, Message::Pong { number, disk_full });
            }
            Message::Pong { number, disk_full } => {
                let probes = self.probing.extract_if(.., |(_, target, ..)| *target == from);
                for (requester, _, number, _) in probes {
                    cx.send(self.id, requester, Message::ProbeResult { number, reached: true });
                }
                if let Some(leader) = &mut self.leader {
                    leader.on_pong(from, number, disk_full, cx);
                }
            }
            Message::Probe { target, number } => {
                self.probing.push((from, target, number, cx.now + RELAYED_PING_TIMEOUT));
                cx.send(self.id, target, Message::Ping { number: 0 });
            }
            Message::ProbeResult { number, reached } => {
                if let Some(leader) = &mut self.leader {
                    leader.on_probe_result(number, reached, cx);
                }
            }
            Message::Removed => {
                if self.mirror.members.len() > 1 || !self.raft.is_leader() {
                    cx.log(self.id, || "learns that it was removed, and stops".to_owned());
                    self.up = false;
                    self.retired = true;
                    self.leader = None;
                }
            }
            other => self.raft.receive(from, other, cx),
        }
        self.process_commits(cx);
    }

    /// Advances the node's timers.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        self.raft.tick(cx);
        let now = cx.now;
        for (requester, _, number, _) in self.probing.extract_if(.., |it| it.3 <= now) {
            cx.send(self.id, requester, Message::ProbeResult { number, reached: false });
        }
        self.time_out(cx);
        self.run_controllers(cx);
        self.process_commits(cx);
        let clock = self.clock(cx.now);
        self.agent.tick(clock, &self.state.view, &self.mirror, &mut self.engine, cx);
        for claim in self.agent.take_claims() {
            self.claim(claim, cx);
        }
        if let Some(command) = self.agent.reporter.next(cx.now, &self.status(clock)) {
            self.send_request(Purpose::Report, LeaderRequest::Propose(command, None), cx);
        }
        self.process_commits(cx);
    }

    /// Returns this node's status.
    fn status(&self, clock: Timestamp) -> NodeStatus {
        let zone = if self.id.is_multiple_of(2) { "east" } else { "west" };
        NodeStatus {
            id: self.id,
            name: format!("n{}", self.id),
            cpus: 4,
            memory: 8 << 30,
            os: "Debian GNU/Linux 12".to_owned(),
            arch: "x86_64".to_owned(),
            engine_labels: Default::default(),
            labels: BTreeMap::from([("zone".to_owned(), zone.to_owned())]),
            started_at: clock,
            rolls_restarts: true,
            encrypts_variables: true,
            lists_volumes: true,
            external_networks: std::collections::BTreeSet::new(),
            usable_networks: None,
            definitions: smr_model::DEFINITIONS_VERSION,
            pack_keys: Vec::new(),
            dashboard: String::new(),
            ..serde_json::from_value(serde_json::json!({
                "id": 0, "name": "", "addresses": [], "version": "", "engine": "",
                "engineReady": true, "startedAt": "2026-01-01T00:00:00Z",
            }))
            .expect("the literal has all required fields of a node status")
        }
    }

    /// Runs the controllers while this node is the leader and has applied the entries of previous
    /// leaders.
    fn run_controllers(&mut self, cx: &mut Context<'_>) {
        let is_leading = self.raft.is_leader() && self.state.applied >= self.raft.first_index;
        let clock = self.clock(cx.now);
        let same_term = self.leader.as_ref().is_some_and(|it| it.term == self.raft.term);
        if is_leading && !same_term {
            let stale = cx.bug == Some(Bug::StaleView);
            let leader =
                Leader::new(self.id, self.raft.term, cx.now, clock, &self.state.view, stale);
            self.leader = Some(leader);
        }
        if !is_leading && cx.bug != Some(Bug::NoFence) {
            self.leader = None;
        }
        let Some(mut leader) = self.leader.take() else { return };
        let mut writes = leader.detect_failures(clock, &self.raft, cx);
        for (name, command) in leader.decide(&self.mirror, clock) {
            cx.checker.check_assignments(self.id, &self.mirror, &command);
            for (key, assignment) in assigned(&command) {
                cx.log(self.id, || describe_assignment(&key, assignment.as_ref()));
            }
            writes.push((WriteKind::Assign(name), command));
        }
        if cx.now >= leader.data_at && leader.pending_writes == 0 {
            leader.data_at = cx.now + 400;
            let decided = self.lead_data(cx.now).into_iter();
            writes.extend(decided.map(|txn| (WriteKind::Other, smr_state::Command::Txn(txn))));
        }
        if cx.now >= leader.gc_at {
            leader.gc_at = cx.now + 5000;
            let garbage = leader.collect_garbage(&self.state.view, &self.mirror, clock);
            writes.extend(garbage.into_iter().map(|it| (WriteKind::Other, it)));
        }
        if cx.now >= leader.compact_at {
            leader.compact_at = cx.now + 30_000;
            let revision = self.state.revision().saturating_sub(100);
            if revision > 0 {
                writes.push((WriteKind::Other, smr_state::Command::Compact { revision }));
            }
        }
        let term = leader.term;
        leader.pending_writes += writes.len();
        let config = if is_leading && (cx.now >= leader.voters_at || self.raft.config.is_joint()) {
            leader.voters_at = cx.now + 2000;
            leader.next_members(clock, &self.raft, cx)
        } else {
            None
        };
        self.leader = Some(leader);
        if let Some(config) = config {
            self.raft.propose(Payload::Config(config), None, cx);
        }
        for (kind, command) in writes {
            self.send_request(
                Purpose::Leader(term, kind),
                LeaderRequest::Propose(command, Some(term)),
                cx,
            );
        }
    }

    /// Handles a completed disk sync.
    pub(crate) fn synced(&mut self, cx: &mut Context<'_>) {
        self.raft.synced(cx);
        self.process_commits(cx);
    }

    /// Applies committed entries, serves pending reads and takes a snapshot if one is due.
    pub(crate) fn process_commits(&mut self, cx: &mut Context<'_>) {
        self.apply(cx);
        self.serve_reads(cx);
        if self.raft.log.len() > SNAPSHOT_THRESHOLD && self.state.applied > self.raft.base.0 {
            self.snapshot();
        }
    }

    fn snapshot(&mut self) {
        let applied = self.state.applied;
        let Some(term) = self.raft.entry(applied).map(|it| it.term) else { return };
        // The configuration as of the snapshot: the newest one up to there.
        let log = self.raft.log.iter().rev().filter(|it| it.index <= applied);
        let mut configs = log.filter_map(|it| match &it.payload {
            Payload::Config(config) => Some(config.clone()),
            Payload::Noop | Payload::Command(_) => None,
        });
        let config = configs
            .next()
            .or_else(|| self.raft.snapshot.as_ref().map(|it| it.config.clone()))
            .unwrap_or_default();
        let snapshot = self.state.snapshot(term, config);
        self.raft.compact(snapshot);
    }

    /// Applies the committed entries.
    fn apply(&mut self, cx: &mut Context<'_>) {
        if self.raft.base.0 > self.state.applied
            && let Some(snapshot) = self.raft.snapshot.clone()
        {
            self.state = State::restored(&snapshot);
            self.mirror = Mirror::load(&self.state.view);
            cx.checker.check_applied(self.id, &self.state);
            self.agent.reload(&self.state.view, &self.mirror);
            cx.log(self.id, || format!("installs a snapshot at entry {}", snapshot.index));
        }
        while self.state.applied < self.raft.commit {
            let Some(entry) = self.raft.entry(self.state.applied + 1).cloned() else { return };
            let effect = self.state.apply(&entry);
            cx.checker.check_applied(self.id, &self.state);
            for commit in &effect.commits {
                self.mirror.apply(commit);
                cx.checker.removed.extend(&self.mirror.removed);
                let events = injected_bugs::events(self.id, &commit.events, cx);
                self.agent.apply_events(commit.revision, &events, &self.mirror);
                let clock = self.clock(cx.now);
                if let Some(leader) = &mut self.leader {
                    leader.apply(commit, clock);
                }
            }
            self.on_applied(&entry, effect.result, cx);
        }
    }
}

/// Describes an assignment for the trace.
fn describe_assignment(key: &ReplicaKey, assignment: Option<&Assignment>) -> String {
    let Some(it) = assignment else { return format!("unassigns {key}") };
    let node = it.node.map_or_else(|| "no node".to_owned(), |node| format!("n{node}"));
    let why = it.reason.as_ref().map(|why| format!(": {}", why.message)).unwrap_or_default();
    format!("assigns {key} at generation {} to {node}{why}", it.generation)
}
