//! The reconcile loop for networks and volumes. It runs on every change and retries blocked
//! operations with backoff, such as removing a network that still has containers.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use smr_control::Control;
use smr_engine::{ContainerEngine, Error, ErrorClass};
use smr_model::{Kind, MadeState, ObjectKey};
use smr_replicas::Infrastructure;
use tokio::{
    sync::{Semaphore, mpsc::UnboundedSender, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::{
    Desired, inventory_reporter,
    provisioner::Provisioner,
    work_queue::{Outcome, Request, Task, WorkQueue},
};
use crate::{
    convert::error_chain,
    host::Host,
    message::Message,
    network::{BRIDGE, Networks},
};

/// Concurrency limit per driver, so that an unresponsive driver blocks only its own objects.
const MAX_CONCURRENT_PER_DRIVER: usize = 8;

/// The network and volume reconciler.
pub(crate) struct Reconciler {
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) host: Option<Arc<dyn Host>>,
    pub(crate) control: Control,
    pub(crate) messages: UnboundedSender<Message>,
    /// Publishes the existing networks.
    pub(crate) networks: watch::Sender<Networks>,
    /// Changes whenever the engine creates or removes a network.
    pub(crate) network_changes: watch::Receiver<()>,
}

/// The result of a finished task.
enum TaskResult {
    Ensured(ObjectKey, Outcome),
    NetworksListed(u64, Result<Networks, Error>),
    VolumesListed(u64, Result<Vec<String>, Error>),
    Removed(Kind, String, Result<(), Error>),
}

impl Reconciler {
    /// Runs until `stop` is cancelled. The engine finishes requests in flight on its own.
    pub(crate) async fn run(
        mut self,
        mut desired: watch::Receiver<Desired>,
        stop: CancellationToken,
    ) {
        // An unreadable inventory is rewritten.
        let stored = self.control.objects().inventory().unwrap_or_default();
        let mut queue = WorkQueue::from_inventory(&stored);
        let (inventory, updates) = watch::channel(stored.clone());
        let reporter = inventory_reporter::run(self.control.clone(), stored, updates, stop.clone());
        let reporter = tokio::spawn(reporter);
        let mut limits: BTreeMap<String, Arc<Semaphore>> = BTreeMap::new();
        let mut tasks: JoinSet<TaskResult> = JoinSet::new();
        let mut ready = Infrastructure::new();
        loop {
            for task in queue.take_due(Instant::now()) {
                self.spawn(task, &mut limits, &mut tasks);
            }
            let next = queue.next_due().map(tokio::time::Instant::from_std);
            tokio::select! {
                () = stop.cancelled() => break,
                changed = desired.changed() => match changed {
                    Ok(()) => queue.set_desired(&desired.borrow_and_update(), Instant::now()),
                    Err(_) => break,
                },
                Some(done) = tasks.join_next() => {
                    self.task_finished(&mut queue, done);
                    // Collect all finished tasks into one update.
                    while let Some(done) = tasks.try_join_next() {
                        self.task_finished(&mut queue, done);
                    }
                }
                Ok(()) = self.network_changes.changed() => queue.retry_networks(Instant::now()),
                () = sleep_until(next) => continue,
            }
            let now = queue.readiness();
            if now != ready {
                ready.clone_from(&now);
                let _ = self.messages.send(Message::Infrastructure(now));
            }
            let now = queue.inventory();
            inventory.send_if_modified(|current| {
                let changed = *current != now;
                *current = now;
                changed
            });
        }
        // The reporter exits on `stop` or when its sender is dropped.
        drop(inventory);
        let _ = reporter.await;
    }

    fn spawn(
        &self,
        task: Task,
        limits: &mut BTreeMap<String, Arc<Semaphore>>,
        tasks: &mut JoinSet<TaskResult>,
    ) {
        let (engine, host) = (Arc::clone(&self.engine), self.host.clone());
        let control = self.control.clone();
        match task {
            Task::Ensure(key, request) => {
                let driver = match &request {
                    Request::Volume(volume, _) => format!("volume {}", volume.driver),
                    Request::Network(network) => format!("network {}", network.driver),
                    Request::Overlay(..) | Request::PendingCluster(_) => "spanning".to_owned(),
                };
                let limit = limits
                    .entry(driver)
                    .or_insert_with(|| Arc::new(Semaphore::new(MAX_CONCURRENT_PER_DRIVER)));
                let limit = Arc::clone(limit);
                tasks.spawn(async move {
                    let _turn = limit.acquire().await;
                    let provisioner = Provisioner {
                        control: &control,
                        engine: engine.as_ref(),
                        host: host.as_deref(),
                    };
                    let outcome = provisioner.ensure(&key, &request).await;
                    TaskResult::Ensured(key, outcome)
                });
            }
            Task::List(Kind::Volume, revision) => {
                tasks.spawn(async move {
                    let volumes = engine.list_volumes().await;
                    let names = volumes.map(|all| all.into_iter().map(|it| it.name).collect());
                    TaskResult::VolumesListed(revision, names)
                });
            }
            Task::List(_, revision) => {
                tasks.spawn(async move {
                    TaskResult::NetworksListed(revision, list_networks(engine.as_ref()).await)
                });
            }
            Task::Remove(kind, name) => {
                tasks.spawn(async move {
                    let removed = match kind {
                        Kind::Volume => engine.remove_volume(&name).await,
                        _ => engine.remove_network(&name).await,
                    };
                    if kind == Kind::Volume && removed.is_ok() {
                        crate::volume_checks::report_deletion(&control, &name, true).await;
                    }
                    TaskResult::Removed(kind, name, removed)
                });
            }
        }
    }

    fn task_finished(
        &self,
        queue: &mut WorkQueue,
        done: Result<TaskResult, tokio::task::JoinError>,
    ) {
        let now = Instant::now();
        match done {
            Ok(TaskResult::Ensured(key, outcome)) => {
                if queue.is_new_outcome(&key, &outcome) {
                    match outcome.state {
                        MadeState::Ready => {
                            tracing::info!(object = %key, "{key} is ready on the engine")
                        }
                        MadeState::Waiting | MadeState::Unused => {
                            tracing::debug!(object = %key, "{key}: {}", outcome.message)
                        }
                        _ => tracing::warn!(object = %key, state = outcome.state.as_str(),
                            "{key}: {}", outcome.message),
                    }
                }
                queue.record_outcome(&key, outcome, now);
            }
            Ok(TaskResult::NetworksListed(revision, networks)) => {
                let managed = networks.map(|networks| {
                    let managed: Vec<String> =
                        networks.keys().filter(|name| *name != BRIDGE).cloned().collect();
                    self.networks
                        .send_if_modified(|known| std::mem::replace(known, networks) != *known);
                    managed
                });
                record_listing(queue, Kind::Network, revision, managed);
            }
            Ok(TaskResult::VolumesListed(revision, names)) => {
                record_listing(queue, Kind::Volume, revision, names)
            }
            Ok(TaskResult::Removed(kind, name, Ok(()))) => {
                tracing::info!(name, "removed {kind} `{name}`");
                queue.record_removal(kind, &name, None, now);
            }
            Ok(TaskResult::Removed(kind, name, Err(error))) => {
                let why = error_chain(&error);
                // A conflict is expected while containers are being removed or others still use it.
                // Retry later.
                if error.class() != ErrorClass::Conflict {
                    tracing::warn!(name, error = %why, "cannot remove {kind} `{name}`");
                }
                queue.record_removal(kind, &name, Some(why), now);
            }
            // The next change triggers another reconciliation.
            Err(error) => tracing::error!(%error, "a network or volume task panicked"),
        }
    }
}

fn record_listing(
    queue: &mut WorkQueue,
    kind: Kind,
    revision: u64,
    names: Result<Vec<String>, Error>,
) {
    let names = names.inspect_err(|error| {
        tracing::debug!(error = %error_chain(error), "failed to list the engine's {kind}s");
    });
    queue.record_listing(kind, revision, names.ok(), Instant::now());
}

/// Returns the managed networks and the engine's default one.
pub(crate) async fn list_networks(engine: &dyn ContainerEngine) -> Result<Networks, Error> {
    let managed = engine.list_networks().await?;
    let all = managed.into_iter().chain(engine.network(BRIDGE).await?);
    Ok(all.map(|it| (it.name.clone(), it)).collect())
}

async fn sleep_until(at: Option<tokio::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
