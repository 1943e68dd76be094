//! The event loop that drives the replica controller: feeds it events and executes its commands.

mod catch_up;
mod commands;
mod engine_events;
mod power_off;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_control::{Change, Control, Reflector};
use smr_engine::ContainerEngine;
use smr_keyspace::STATUSES;
use smr_model::ReplicaKey;
use smr_reconcile::{ActionErrorKind, ActionKind, Outcome};
use smr_replicas::{Command, Controller, Quorum, Report, watch_range};
use smr_store::WatchBatch;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::catch_up::{caught_up, sleep_until};
use crate::{
    actions::Executor,
    container_routes::ContainerRoutes,
    debug_log::DebugLog,
    endpoint_publisher::EndpointPublisher,
    image_digests::ImageDigestCache,
    image_source::ImageSource,
    infrastructure::Desired,
    message::{Message, Waiter},
    monitor::EngineStatus,
    network::NodeNetwork,
    past_logs::PastLogs,
    published_ports::PublishedPorts,
    records::{Records, read_all},
    reporter::Item,
    shared_storage,
    volume_lister::VolumeQuery,
    volume_seeds::VolumeSeeds,
};

/// Interval of the full resync, which covers lost events.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Delay before retrying a failed read of the keyspace or the engine.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The control loop's dependencies and output channels.
pub(crate) struct LoopDependencies {
    pub(crate) control: Control,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) images: Arc<ImageSource>,
    /// Maximum number of concurrent container operations.
    pub(crate) parallelism: usize,
    pub(crate) messages: mpsc::UnboundedSender<Message>,
    pub(crate) reports: mpsc::UnboundedSender<Item>,
    /// The desired networks and volumes.
    pub(crate) desired: watch::Sender<Desired>,
    pub(crate) status: watch::Sender<EngineStatus>,
    /// Notified when the engine creates or removes a network.
    pub(crate) network_changes: watch::Sender<()>,
    /// Names of the overlay networks that local replicas have needed.
    pub(crate) needed_networks: watch::Sender<BTreeSet<String>>,
    /// The current query for the volume lister.
    pub(crate) volume_query: watch::Sender<VolumeQuery>,
    pub(crate) debug: DebugLog,
    pub(crate) network: watch::Receiver<NodeNetwork>,
    pub(crate) routes: Arc<ContainerRoutes>,
    pub(crate) publisher: EndpointPublisher,
    pub(crate) published_ports: PublishedPorts,
    pub(crate) past_logs: PastLogs,
    pub(crate) volume_seeds: VolumeSeeds,
    /// Cancelled before the loop is stopped, if the machine shuts down.
    pub(crate) power_off: CancellationToken,
}

/// The sole owner of the [`Controller`].
pub(crate) struct ControlLoop {
    controller: Controller<Records>,
    records: Records,
    deps: LoopDependencies,
    executor: Arc<Executor>,
    images: Arc<ImageDigestCache>,
    actions: JoinSet<()>,
    /// Cancellation tokens of the actions in progress, by replica.
    cancels: BTreeMap<ReplicaKey, CancellationToken>,
    /// The repeated checks for the primary, which end when they are dropped.
    primary_checks: BTreeMap<ReplicaKey, tokio_util::sync::DropGuard>,
    /// What other tasks wait for.
    waiters: Vec<Waiter>,
    /// `Some` while containers are being listed; `Some(true)` if another list must follow.
    listing: Option<bool>,
    /// When to list containers next.
    list_at: Option<Instant>,
}

impl ControlLoop {
    pub(crate) fn new(controller: Controller<Records>, deps: LoopDependencies) -> Self {
        let executor = Executor::new(
            deps.control.clone(),
            Arc::clone(&deps.engine),
            Arc::clone(&deps.images),
            deps.parallelism,
            deps.network.clone(),
            deps.past_logs.clone(),
            deps.volume_seeds.clone(),
        );
        Self {
            controller,
            records: Records(deps.control.clone()),
            deps,
            executor: Arc::new(executor),
            images: Arc::default(),
            actions: JoinSet::new(),
            cancels: BTreeMap::new(),
            primary_checks: BTreeMap::new(),
            waiters: Vec::new(),
            listing: None,
            list_at: None,
        }
    }

    /// Runs until `stop` is cancelled, then waits for non-cancellable actions.
    pub(crate) async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<Message>,
        stop: CancellationToken,
    ) {
        let mut changes = self.watch();
        let mut caught_up = std::pin::pin!(caught_up(self.deps.control.store().clone()));
        let mut resync =
            tokio::time::interval_at(Instant::now() + RESYNC_INTERVAL, RESYNC_INTERVAL);

        let (needs_quorum, is_needed) = watch::channel(false);
        let (standing, mut quorum) = watch::channel(Quorum::Unconfirmed);
        self.controller.set_quorum(Quorum::Unconfirmed);
        let (control, engine) = (self.deps.control.clone(), Arc::clone(&self.deps.engine));
        let mut storage_tasks = JoinSet::new();
        storage_tasks.spawn(shared_storage::watch_quorum(control.clone(), is_needed, standing));
        storage_tasks
            .spawn(shared_storage::hold_without_engine(control.clone(), self.controller_handle()));
        let engine_status = self.deps.status.subscribe();
        storage_tasks.spawn(shared_storage::complete_records(
            control,
            engine,
            engine_status,
            quorum.clone(),
        ));

        loop {
            // Apply all queued messages before planning.
            while let Ok(message) = inbox.try_recv() {
                self.handle(message);
            }
            self.reconcile();
            let has_writers = self.controller.has_sole_writers();
            needs_quorum.send_if_modified(|it| std::mem::replace(it, has_writers) != has_writers);

            let (wake, list) = (self.wake_at(), self.list_at);
            tokio::select! {
                () = stop.cancelled() => break,
                Some(message) = inbox.recv() => self.handle(message),
                change = changes.next() => match change {
                    Change::One(batch) => self.apply_events(&batch),
                    Change::Everything => self.reload(&mut changes),
                },
                revision = &mut caught_up, if self.controller.is_behind() => {
                    self.begin(revision, &mut changes);
                }
                // The sender lives as long as the node, and a closed channel needs no handling.
                Ok(()) = self.deps.network.changed() => if !self.controller.is_behind() {
                    self.update_infrastructure();
                    self.list_within(LIST_DEBOUNCE);
                },
                Ok(()) = quorum.changed() => {
                    let standing = *quorum.borrow_and_update();
                    // The replicas may have moved meanwhile, and the watch may not show it yet.
                    if standing == Quorum::Confirmed && has_writers {
                        self.reload(&mut changes);
                    }
                    self.controller.set_quorum(standing);
                }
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

        storage_tasks.shutdown().await;
        self.finish(inbox).await;
    }

    /// Runs the controller and executes its commands until it emits no more.
    fn reconcile(&mut self) {
        loop {
            self.controller.reconcile(Timestamp::now(), &self.records);
            for (key, addresses) in self.controller.take_address_changes() {
                self.deps.publisher.publish_containers(key, addresses);
            }
            let commands = self.controller.take_commands();
            if commands.is_empty() && !self.wake_waiters() {
                return;
            }
            for command in commands {
                self.execute(command);
            }
        }
    }

    /// Returns whether a wait has ended, which may have changed the controller.
    fn wake_waiters(&mut self) -> bool {
        let before = self.waiters.len();
        if !self.controller.is_behind() {
            self.waiters.retain_mut(|is_over| !is_over(&mut self.controller));
        }
        self.waiters.len() < before
    }

    fn wake_at(&self) -> Option<Instant> {
        let remaining = self.controller.wake_at()?.duration_since(Timestamp::now());
        Some(Instant::now() + Duration::try_from(remaining).unwrap_or_default())
    }

    /// Cancels the cancellable actions, waits for the rest and reports the outcomes.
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
            if let Message::ActionFinished { key, kind, outcome } = message {
                self.controller.action_finished(Timestamp::now(), &key, kind, outcome);
            }
        }
        if self.deps.power_off.is_cancelled() {
            return self.stop_remaining().await;
        }
        let writers = self.controller.running_sole_writers();
        shared_storage::hold(&self.deps.control, self.deps.engine.as_ref(), writers).await;
        for report in self.controller.finish() {
            self.report(report);
        }
    }

    fn watch(&self) -> Reflector {
        Reflector::since(self.deps.control.store(), watch_range(), self.controller.revision())
            .without(self.deps.control.objects().withheld())
    }

    /// Catches the controller up to `revision` and lets it start planning. `None` means that the
    /// cluster did not respond.
    fn begin(&mut self, revision: Option<u64>, changes: &mut Reflector) {
        match revision {
            Some(revision) if revision > self.controller.revision() => self.reload(changes),
            Some(_) => {}
            None => {
                tracing::warn!(
                    "the cluster is unreachable; this node continues with its last known state"
                );
            }
        }
        self.controller.begin();
    }

    /// Reloads the controller's state from the local store.
    fn reload(&mut self, changes: &mut Reflector) {
        match read_all(&self.deps.control) {
            Ok((revision, kvs)) => self.controller.load(revision, &kvs, &self.records),
            Err(error) => {
                tracing::warn!(%error, "failed to read objects, retrying");
                changes.resync();
            }
        }
    }

    /// Passes a batch of keyspace events to the controller.
    fn apply_events(&mut self, batch: &WatchBatch) {
        self.controller.apply_events(batch.revision, &batch.events, &self.records);
    }

    fn resync(&mut self) {
        let statuses = self.deps.control.store().range(&STATUSES.query());
        let statuses = statuses.inspect_err(|error| {
            tracing::warn!(%error, "failed to read statuses");
        });
        self.controller.resync(&statuses.map(|found| found.kvs).unwrap_or_default());
        self.deps.routes.forget_all();
        self.list();
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::ActionFinished { key, kind, outcome } => {
                self.action_finished(&key, kind, outcome)
            }
            Message::Started(container) => {
                if let Some(container) = self.listed_container(&container) {
                    self.controller.container_started(&container);
                }
            }
            Message::PullProgress { key, progress } => {
                self.controller.report_pull_progress(&key, progress)
            }
            Message::Warnings { key, warnings } => {
                self.controller.set_warnings(Timestamp::now(), &key, warnings);
            }
            Message::SeedsSynced { key, report } => {
                self.controller.seeds_synced(Timestamp::now(), &key, report);
            }
            Message::SecretsRewritten { key, error } => {
                self.controller.secrets_rewritten(Timestamp::now(), &key, error);
            }
            Message::Change(change) => change(&mut self.controller),
            Message::Wait(waiter) => self.waiters.push(waiter),
            Message::Infrastructure(state) => self.controller.infrastructure_changed(state),
            // The list covers changes from before the event stream opened.
            Message::EngineUp => self.list(),
            Message::EngineDown(why) => self.engine_down(&why),
            Message::Engine(event) => self.engine_event(&event),
            Message::Listed { change_counter, containers } => {
                self.apply_list(change_counter, containers)
            }
        }
    }

    fn action_finished(&mut self, key: &ReplicaKey, kind: ActionKind, outcome: Outcome) {
        let now = Timestamp::now();
        self.cancels.remove(key);
        self.deps.publisher.action_finished(key, kind);
        if let Some(problem) = self.controller.action_finished(now, key, kind, outcome) {
            let text = format!("{kind:?} failed: {} ({})", problem.message, problem.code);
            self.deps.debug.add(key, now, &text);
            if !matches!(problem.kind, ActionErrorKind::Cancelled | ActionErrorKind::ImageMissing) {
                tracing::warn!(replica = %key, action = ?kind, error = %problem.message,
                    "{key}: {}", problem.message);
            }
        }
    }

    /// Publishes a report locally and queues it for the reporter.
    fn report(&mut self, report: Report) {
        self.deps.published_ports.update(&report.key, report.status.as_deref());
        let sequence = self.deps.publisher.publish(&report.key, report.status.as_deref());
        if self.deps.reports.send(Item::Report { report, sequence }).is_err() {
            tracing::error!("the status reporter has exited; statuses are no longer stored");
        }
    }
}

/// Delay before listing containers, so that one list covers a burst of changes.
const LIST_DEBOUNCE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
