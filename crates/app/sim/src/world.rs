//! The simulated world: nodes, network, users and the event queue.

use std::collections::BTreeMap;

use smr_keyspace::MEMBERS;
use smr_model::{MountKind, ReplicaKey};

use crate::{
    check::Check,
    connections::PendingStop,
    context::{Context, WorldEffect},
    database,
    disk::{Disk, Record},
    engine::{EngineOp, Job},
    ingress::Clients,
    invariants::InvariantChecker,
    ledger::Ledger,
    log::{Entry, Message, Payload},
    mirror::json,
    network::Network,
    node::Node,
    options::{Interruption, Options},
    random::Random,
    time::Ms,
    trace::Trace,
    user::Users,
    voter_config::Config,
};

/// The names of volumes that objects share. The first exists before the cluster does.
pub(crate) const VOLUMES: [&str; 2] = ["former", "common"];

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    Deliver { from: u64, to: u64, message: Message },
    Tick(u64, u64),
    Synced(u64, u64),
    Engine { node: u64, boot: u64, key: ReplicaKey, job: Job },
    Stop(Box<PendingStop>),
    Step,
    Repair(Repair),
}

/// The end of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Repair {
    Start(u64),
    Network,
    Link(u64, u64),
    Disk(u64),
    Engine(u64),
}

/// The complete state of a simulation.
pub(crate) struct World {
    pub(crate) options: Options,
    pub(crate) now: Ms,
    pub(crate) random: Random,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) network: Network,
    pub(crate) users: Users,
    pub(crate) clients: Clients,
    pub(crate) checker: InvariantChecker,
    pub(crate) ledger: Ledger,
    /// A crash that follows after this many more parts of commands.
    pub(crate) interruption: Option<(usize, Interruption)>,
    /// What happens to the data at that interruption.
    pub(crate) accident: Option<crate::Accident>,
    pub(crate) trace: Trace,
    /// The number of steps remaining (`steps`) and taken (`taken`).
    pub(crate) steps: u64,
    pub(crate) steps_taken: u64,
    /// Events so far.
    pub(crate) events: u64,
    queue: BTreeMap<(Ms, u64), Event>,
    sequence: u64,
}

impl World {
    pub(crate) fn new(options: Options) -> Self {
        let mut random = Random::new(options.seed);
        let count =
            options.nodes.unwrap_or_else(|| [1, 2, 3, 3, 3, 4, 5, 5, 7][random.below(9) as usize]);
        let mut world = Self {
            now: 0,
            random,
            nodes: BTreeMap::new(),
            network: Network::new(),
            users: Users::default(),
            clients: Clients::new(options.seed),
            checker: InvariantChecker::default(),
            ledger: Ledger::default(),
            interruption: None,
            accident: None,
            trace: Trace::new(options.trace),
            steps: options.steps,
            steps_taken: 0,
            events: 0,
            queue: BTreeMap::new(),
            sequence: 0,
            options,
        };
        for id in 1..=count {
            world.add_node(id, count);
        }
        // A volume that predates the cluster.
        let host = world.random.between(1, count);
        if let Some(node) = world.nodes.get_mut(&host) {
            node.engine.volumes.insert(VOLUMES[0].to_owned(), 3);
        }
        world.checker.seed_counter(VOLUMES[0], host, 3);
        if world.steps > 0 {
            world.schedule(1000, Event::Step);
        }
        world
    }

    /// Adds a node. The first has the initial cluster state with all members on its disk; the
    /// others join.
    fn add_node(&mut self, id: u64, count: u64) {
        let mut disk = Disk::default();
        if id == 1 {
            let config = Config { voters: [1].into(), ..Config::default() };
            let payloads = [Payload::Config(config), Payload::Command(genesis(count))];
            for (index, payload) in (1..).zip(payloads) {
                let entry = Entry { term: 1, index, payload, origin: None };
                disk.write(Record::Append(entry.into()));
            }
            disk.write(Record::Vote { term: 1, vote: Some(1) });
            disk.sync_all();
        }
        let mut out = Vec::new();
        let node = Node::new(id, disk, &mut self.context(&mut out));
        self.nodes.insert(id, node);
        self.apply_effects(out);
        self.schedule(id * 7, Event::Tick(id, 1));
    }

    fn context<'a>(&'a mut self, out: &'a mut Vec<WorldEffect>) -> Context<'a> {
        Context {
            now: self.now,
            random: &mut self.random,
            out,
            checker: &mut self.checker,
            trace: &mut self.trace,
            bug: self.options.bug,
        }
    }

    pub(crate) fn schedule(&mut self, wait: Ms, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + wait, self.sequence), event);
    }

    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.log(self.now, 0, line);
    }

    /// Returns the next logical timestamp.
    pub(crate) fn next_timestamp(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Runs `action` on a node and schedules the resulting effects.
    pub(crate) fn with_node<T>(
        &mut self,
        id: u64,
        action: impl FnOnce(&mut Node, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let mut out = Vec::new();
        let mut node = self.nodes.remove(&id)?;
        let result = action(&mut node, &mut self.context(&mut out));
        node.update_ingress(self.now, self.options.bug);
        let disk = &mut node.raft.disk;
        if node.up && disk.syncing.is_none() && disk.synced() < disk.written() {
            disk.syncing = Some(disk.written());
            let wait = self.random.between(1, 8) * if disk.slow { 40 } else { 1 };
            let boot = node.boot;
            self.schedule(wait, Event::Synced(id, boot));
        }
        self.nodes.insert(id, node);
        self.apply_effects(out);
        Some(result)
    }

    fn apply_effects(&mut self, out: Vec<WorldEffect>) {
        for it in out {
            match it {
                WorldEffect::Send { from, to, message } => {
                    let times =
                        self.network.route(self.now, (from, to), &message, &mut self.random);
                    for at in times {
                        let message = message.clone();
                        self.schedule(at - self.now, Event::Deliver { from, to, message });
                    }
                }
                WorldEffect::Engine { node, key, job } => match job.what {
                    EngineOp::Stop(_) | EngineOp::Remove(_) => self.begin_stop(node, key, job),
                    _ => self.start_job(node, key, job),
                },
                WorldEffect::User { node, request, answer } => {
                    self.on_user_response(node, request, answer)
                }
            }
        }
    }

    /// Starts an engine job.
    pub(crate) fn start_job(&mut self, id: u64, key: ReplicaKey, job: Job) {
        if let EngineOp::Create { generation, .. } = &job.what {
            self.check_stop_first(id, &key, *generation);
        }
        let Some(node) = self.nodes.get(&id) else { return };
        let boot = node.boot;
        let wait = node.engine.duration(&job.what, &mut self.random);
        self.schedule(wait, Event::Engine { node: id, boot, key, job });
    }

    /// Processes the next event. Returns `false` if there is none or an invariant was violated.
    pub(crate) fn advance(&mut self) -> bool {
        let Some(((at, _), event)) = self.queue.pop_first() else { return false };
        self.now = at;
        self.events += 1;
        match event {
            Event::Deliver { from, to, message } => {
                if self.nodes.get(&to).is_some_and(|node| node.up) {
                    self.with_node(to, |node, cx| node.receive(from, message, cx));
                }
            }
            Event::Tick(id, boot) => {
                if self.nodes.get(&id).is_some_and(|node| node.up && node.boot == boot) {
                    self.with_node(id, |node, cx| node.tick(cx));
                    if self.options.data {
                        self.tick_data(id);
                    }
                    self.open_connections();
                    let wait = self.random.between(30, 70);
                    self.schedule(wait, Event::Tick(id, boot));
                }
            }
            Event::Synced(id, boot) => {
                if self.nodes.get(&id).is_some_and(|node| node.up && node.boot == boot) {
                    self.with_node(id, |node, cx| node.synced(cx));
                }
            }
            Event::Engine { node, boot, key, job } => self.finish_job(node, boot, &key, &job),
            Event::Stop(stop) => self.continue_stop(*stop),
            Event::Step => self.step(),
            Event::Repair(repair) => self.repair(&repair),
        }
        self.checker.failure().is_none()
    }

    fn finish_job(&mut self, id: u64, boot: u64, key: &ReplicaKey, job: &Job) {
        self.with_node(id, |node, cx| {
            let clock = node.clock(cx.now);
            for id in job.what.containers() {
                if node.engine.containers.get(id).is_some_and(|it| it.labels.is_none()) {
                    let why = format!("n{} modifies unmanaged container {id}", node.id);
                    cx.fail(Check::ForeignUntouched, why);
                }
            }
            let started = match &job.what {
                EngineOp::Start(id) => Some(id),
                // The engine skips a resume that an earlier attempt has carried out.
                EngineOp::Resume(id, last_start) => Some(id).filter(|id| {
                    node.engine
                        .containers
                        .get(*id)
                        .is_some_and(|it| it.observed.started_at == *last_start)
                }),
                _ => None,
            };
            let uses_data = *key == database::key()
                && (started.is_some() || matches!(job.what, EngineOp::Create { .. }));
            let refusal = if uses_data && node.engine.up { node.check_start(cx.now) } else { None };
            let outcome =
                refusal.unwrap_or_else(|| node.engine.execute(clock, key, &job.what, cx.random));
            // The ledger checks the database, whose data does move.
            if started.is_some() && *key == database::key() {
                node.files.started_in = boot;
            } else if let Some(id) = started
                && let Some(container) = node.engine.containers.get(id)
                && container.observed.is_running()
            {
                let sources = container.observed.mounts.iter().map(|mount| mount.source.as_str());
                cx.checker.check_data_location(node.id, key, sources);
                let mounts = container.observed.mounts.iter();
                for volume in mounts.filter(|mount| mount.kind == MountKind::Volume) {
                    let count =
                        node.engine.volumes.get(&volume.source).copied().unwrap_or_default();
                    cx.checker.check_counter(node.id, key, &volume.source, count);
                }
            }
            if node.up && node.boot == boot {
                node.agent.on_engine_result(key, job, outcome, clock, &mut node.engine);
            }
        });
    }
}

/// Returns the initial command, which registers the members.
fn genesis(count: u64) -> smr_state::Command {
    let mut txn = smr_state::Txn::new();
    for id in 1..=count {
        let member = serde_json::json!({
            "id": id,
            "name": format!("n{id}"),
            "peer": format!("10.0.0.{id}:9212"),
            "epoch": 1,
            "joined": "2026-01-01T00:00:00Z",
        });
        txn = txn.then(MEMBERS.view().key(id).put_raw(json(&member)));
    }
    smr_state::Command::Txn(txn)
}
