//! The loop that drives the node's replica controller: tells it what happened, and carries out what it says.

mod catch_up;
mod commands;
mod engine_events;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_control::{Change, Control, Reflector, keyspace};
use smr_engine::{Container, ContainerEngine, EngineEvent, Error as EngineError};
use smr_model::ReplicaKey;
use smr_reconcile::{ActionKind, Outcome, ProblemKind};
use smr_replicas::{Command, Controller, Infrastructure, Report, watched};
use smr_store::{RangeQuery, WatchBatch};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::catch_up::{caught_up, sleep_until};
use crate::{
    actions::Executor,
    agent::EngineStatus,
    container_routes::ContainerRoutes,
    debug_log::DebugLog,
    endpoint_publisher::EndpointPublisher,
    image_source::ImageSource,
    images::Images,
    infrastructure::Desired,
    network::NodeNetwork,
    one_offs,
    past_logs::PastLogs,
    published_ports::PublishedPorts,
    records::{Records, read_all},
    reporter::Item,
    volume_lister::VolumeQuestion,
    volume_seeds::VolumeSeeds,
};

/// Something happened.
pub(crate) enum Message {
    /// The engine answers; everything from here on comes as an event.
    EngineUp,
    /// The engine does not answer.
    EngineDown(String),
    /// The engine says something.
    Engine(Box<EngineEvent>),
    /// All containers of the node, listed when `touched` was the count of changes.
    Listed { touched: u64, containers: Result<Vec<Container>, EngineError> },
    /// What became of networks and volumes.
    Infrastructure(Infrastructure),
    /// A container was started, and is like this.
    Started(Box<Container>),
    /// What the engine had to say when it made a container.
    Warned { key: ReplicaKey, warnings: Vec<String> },
    /// Files in the volumes of a replica were brought up to date, but for these; `None` when that failed.
    SeedsSynced { key: ReplicaKey, kept: Option<Vec<String>> },
    /// How far a pull is.
    Pulling { key: ReplicaKey, progress: String },
    /// A user wants to run a command beside a replica.
    OneOff(Box<one_offs::Request>),
    /// The container of such a command has these addresses; `None` when it is gone.
    OneOffAddresses { key: ReplicaKey, id: String, addresses: Option<BTreeMap<String, String>> },
    /// An action ended.
    Ended { key: ReplicaKey, kind: ActionKind, outcome: Outcome },
}

/// The safety net below the events.
const RESYNC: Duration = Duration::from_secs(300);
/// Pause before a failed reading of the keyspace or the engine is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// What the loop works with.
pub(crate) struct Parts {
    pub(crate) control: Control,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) images: Arc<ImageSource>,
    /// Container operations under way at once.
    pub(crate) parallelism: usize,
    pub(crate) messages: mpsc::UnboundedSender<Message>,
    pub(crate) reports: mpsc::UnboundedSender<Item>,
    /// The networks and volumes there should be.
    pub(crate) desired: watch::Sender<Desired>,
    pub(crate) status: watch::Sender<EngineStatus>,
    /// Notified when the engine creates or removes a network.
    pub(crate) network_changes: watch::Sender<()>,
    /// Names of networks that span nodes and that replicas here have needed.
    pub(crate) needed: watch::Sender<BTreeSet<String>>,
    /// What is asked about the volumes of the engine.
    pub(crate) volumes: watch::Sender<VolumeQuestion>,
    pub(crate) debug: DebugLog,
    pub(crate) network: watch::Receiver<NodeNetwork>,
    pub(crate) routes: Arc<ContainerRoutes>,
    pub(crate) publisher: EndpointPublisher,
    pub(crate) published_ports: PublishedPorts,
    pub(crate) past_logs: PastLogs,
    pub(crate) volume_seeds: VolumeSeeds,
}

/// The one owner of the [`Controller`].
pub(crate) struct ControlLoop {
    controller: Controller<Records>,
    records: Records,
    parts: Parts,
    executor: Arc<Executor>,
    images: Arc<Images>,
    actions: JoinSet<()>,
    /// Each drops the action under way for a replica.
    cancels: BTreeMap<ReplicaKey, CancellationToken>,
    /// Containers are being listed, and are to be listed again then.
    listing: Option<bool>,
    /// When they are listed next.
    list_at: Option<Instant>,
}

impl ControlLoop {
    pub(crate) fn new(controller: Controller<Records>, parts: Parts) -> Self {
        let executor = Executor::new(
            parts.control.clone(),
            Arc::clone(&parts.engine),
            Arc::clone(&parts.images),
            parts.parallelism,
            parts.network.clone(),
            parts.past_logs.clone(),
            parts.volume_seeds.clone(),
        );
        Self {
            controller,
            records: Records(parts.control.clone()),
            parts,
            executor: Arc::new(executor),
            images: Arc::default(),
            actions: JoinSet::new(),
            cancels: BTreeMap::new(),
            listing: None,
            list_at: None,
        }
    }

    /// Runs until `stop`; then lets actions that must not be cut short finish.
    pub(crate) async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<Message>,
        stop: CancellationToken,
    ) {
        let mut changes = self.watch();
        let mut caught_up = std::pin::pin!(caught_up(self.parts.control.store().clone()));
        let mut resync = tokio::time::interval_at(Instant::now() + RESYNC, RESYNC);
        loop {
            // Everything that has happened already is known before anything is planned.
            while let Ok(message) = inbox.try_recv() {
                self.handle(message);
            }
            self.reconcile();
            let (wake, list) = (self.wake_at(), self.list_at);
            tokio::select! {
                () = stop.cancelled() => break,
                Some(message) = inbox.recv() => self.handle(message),
                change = changes.next() => match change {
                    Change::One(batch) => self.changed(&batch),
                    Change::Everything => self.reload(&mut changes),
                },
                revision = &mut caught_up, if self.controller.is_behind() => {
                    self.begin(revision, &mut changes);
                }
                // The sender lives as long as the node; one that is gone changes nothing.
                Ok(()) = self.parts.network.changed() => if !self.controller.is_behind() {
                    self.update_infrastructure();
                    self.list_within(LIST_SOON);
                },
                () = sleep_until(wake) => {}
                () = sleep_until(list) => {
                    self.list_at = None;
                    self.list();
                }
                _ = resync.tick() => self.resync(),
                Some(ended) = self.actions.join_next(), if !self.actions.is_empty() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "an action panicked");
                    }
                }
            }
        }
        self.finish(inbox).await;
    }

    /// Has the controller look at what has changed, and does what it says.
    fn reconcile(&mut self) {
        loop {
            self.controller.reconcile(Timestamp::now(), &self.records);
            for (key, addresses) in self.controller.take_moved() {
                self.parts.publisher.publish_containers(key, addresses);
            }
            let commands = self.controller.take_commands();
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.carry_out(command);
            }
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        let left = self.controller.wake_at()?.duration_since(Timestamp::now());
        Some(Instant::now() + Duration::try_from(left).unwrap_or_default())
    }

    /// Cancels what may be cancelled, waits for the rest and reports what came of it.
    async fn finish(mut self, mut inbox: mpsc::UnboundedReceiver<Message>) {
        self.executor.close();
        self.controller.stop();
        for command in self.controller.take_commands() {
            if let Command::Cancel(key) = command {
                self.cancel(&key);
            }
        }
        while self.actions.join_next().await.is_some() {}
        while let Ok(message) = inbox.try_recv() {
            if let Message::Ended { key, kind, outcome } = message {
                self.controller.ended(Timestamp::now(), &key, kind, outcome);
            }
        }
        for report in self.controller.finish() {
            self.report(report);
        }
    }

    fn watch(&self) -> Reflector {
        Reflector::since(self.parts.control.store(), watched(), self.controller.revision())
    }

    /// The local copy is as new as `revision`, or nobody could tell: knows that and begins to plan.
    fn begin(&mut self, revision: Option<u64>, changes: &mut Reflector) {
        match revision {
            Some(revision) if revision > self.controller.revision() => self.reload(changes),
            Some(_) => {}
            None => {
                tracing::warn!("the cluster does not answer; this node goes on with what it knows");
            }
        }
        self.controller.begin();
    }

    /// Reads everything.
    fn reload(&mut self, changes: &mut Reflector) {
        match read_all(&self.parts.control) {
            Ok((revision, kvs)) => self.controller.load(revision, &kvs, &self.records),
            Err(error) => {
                tracing::warn!(%error, "objects cannot be read, trying again");
                changes.again();
            }
        }
    }

    /// The keyspace changed.
    fn changed(&mut self, batch: &WatchBatch) {
        self.controller.changed(batch.revision, &batch.events, &self.records);
    }

    fn resync(&mut self) {
        let statuses = self.parts.control.store().range(&RangeQuery::prefix(keyspace::STATUSES));
        let statuses = statuses.inspect_err(|error| {
            tracing::warn!(%error, "statuses cannot be read");
        });
        self.controller.resync(&statuses.map(|found| found.kvs).unwrap_or_default());
        self.parts.routes.forget_all();
        self.list();
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Ended { key, kind, outcome } => self.ended(&key, kind, outcome),
            Message::Started(container) => {
                if let Some(container) = self.listed_container(&container) {
                    self.controller.container_started(&container);
                }
            }
            Message::Pulling { key, progress } => self.controller.pulling(&key, progress),
            Message::Warned { key, warnings } => {
                self.controller.warned(Timestamp::now(), &key, warnings);
            }
            Message::SeedsSynced { key, kept } => {
                self.controller.seeds_synced(Timestamp::now(), &key, kept);
            }
            Message::OneOff(request) => self.run_one_off(*request),
            Message::OneOffAddresses { key, id, addresses } => {
                self.controller.one_off_addresses(&key, &id, addresses);
            }
            Message::Infrastructure(made) => self.controller.infrastructure_changed(made),
            // What happened before is in the list.
            Message::EngineUp => self.list(),
            Message::EngineDown(why) => self.engine_down(&why),
            Message::Engine(event) => self.engine_event(&event),
            Message::Listed { touched, containers } => self.listed(touched, containers),
        }
    }

    fn ended(&mut self, key: &ReplicaKey, kind: ActionKind, outcome: Outcome) {
        let now = Timestamp::now();
        self.cancels.remove(key);
        self.parts.publisher.ended(key, kind);
        if let Outcome::Failed(problem) = &outcome {
            let text = format!("{kind:?} failed: {} ({})", problem.message, problem.code);
            self.parts.debug.add(key, now, &text);
            if !matches!(problem.kind, ProblemKind::Cancelled | ProblemKind::ImageMissing) {
                tracing::warn!(replica = %key, action = ?kind, error = %problem.message,
                    "{key}: {}", problem.message);
            }
        }
        self.controller.ended(now, key, kind, outcome);
    }

    /// Hands a report on.
    fn report(&mut self, report: Report) {
        self.parts.published_ports.update(&report.key, report.status.as_deref());
        let number = self.parts.publisher.publish(&report.key, report.status.as_deref());
        if self.parts.reports.send(Item::Report { report, number }).is_err() {
            tracing::error!("the reporter is gone; statuses are not stored any more");
        }
    }
}

/// Addresses are read once for a burst of changes.
const LIST_SOON: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
