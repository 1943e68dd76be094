//! Executes the controller's commands.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use jiff::Timestamp;
use smr_engine::{Container, PullProgress};
use smr_model::{EngineSpec, ReasonCode, ReplicaKey, SecretFile};
use smr_reconcile::{Action, ActionError, ActionErrorKind, ActionKind, Outcome};
use smr_replicas::{Command, PrimaryCheck};
use tokio_util::sync::CancellationToken;

use super::{ControlLoop, Message};
use crate::{
    controller_handle::ControllerHandle,
    convert::{action_error, error_chain},
    infrastructure::Desired,
    one_offs,
    reporter::Item,
};

/// Delay before a failed rewrite of secrets is repeated.
const REWRITE_RETRY_DELAY: Duration = Duration::from_secs(5);

impl ControlLoop {
    pub(super) fn execute(&mut self, command: Command) {
        match command {
            Command::Run { key, action } => self.run_action(key, action),
            Command::Cancel(key) => self.cancel(&key),
            Command::Report(report) => {
                for event in &report.events {
                    let text = format!("{} {}", event.kind, event.message);
                    self.deps.debug.add(&report.key, event.time, text.trim_end());
                }
                if report.status.is_none() {
                    self.deps.past_logs.forget_removed(&self.deps.control);
                    self.deps.volume_seeds.forget(&report.key);
                }
                self.report(report);
            }
            Command::List(delay) => self.list_within(delay),
            Command::Settled(revision) => {
                // If the reporter has exited, the next report logs it.
                let _ = self.deps.reports.send(Item::Settled(revision));
            }
            Command::Reconnect { key, container, spec, networks } => {
                self.reconnect(key, container, *spec, networks);
            }
            Command::SyncSeeds { key, spec } => self.sync_seeds(key, *spec),
            Command::RewriteSecrets { key, container, secrets } => {
                self.rewrite_secrets(key, container, secrets);
            }
            Command::CheckPrimary { key, check } => self.check_primary(key, check),
            Command::InstallRoutes(container) => {
                self.deps.routes.check(&self.deps.engine, &container);
            }
            Command::ForgetRoutes(container) => self.deps.routes.forget(&container),
            Command::UpdateInfrastructure => self.update_infrastructure(),
            Command::CheckInfrastructure => {
                self.deps.desired.send_modify(|desired| desired.engine_epoch += 1);
            }
            Command::NeedNetworks(names) => drop(self.deps.needed_networks.send_replace(names)),
            Command::FindVolumes { volumes, revision } => {
                self.deps.volume_query.send_modify(|it| it.search(volumes, revision));
            }
        }
    }

    pub(super) fn cancel(&self, key: &ReplicaKey) {
        if let Some(cancel) = self.cancels.get(key) {
            cancel.cancel();
        }
    }

    /// Publishes the desired networks and volumes to the infrastructure reconciler.
    pub(super) fn update_infrastructure(&mut self) {
        let (definitions, unreadable) =
            (self.controller.definitions(), self.controller.unreadable());
        let used = self.controller.needed_volumes();
        let mut desired =
            Desired::from_definitions(definitions, unreadable, used, &self.deps.network.borrow());
        desired.keep_volumes(self.controller.outlines());
        desired.recovery =
            self.deps.control.nodes().last_recovery().unwrap_or_else(|_| "unknown".to_owned());
        desired.revision = self.controller.infrastructure_revision();
        self.controller.networks_lost(&desired.lost_bridges);
        self.deps.desired.send_if_modified(|current| {
            desired.engine_up = current.engine_up;
            desired.engine_epoch = current.engine_epoch;
            let changed = *current != desired;
            *current = desired;
            changed
        });
    }

    /// Executes an action in the background.
    fn run_action(&mut self, key: ReplicaKey, action: Action) {
        let drain = self
            .deps
            .publisher
            .drain(&key, &action)
            .filter(|_| !self.controller.is_failing_over(&key));
        let names_known = self.deps.publisher.names_known(&key, &action);

        let text = match &action {
            // It may name a host path that an older version recorded.
            Action::Claim { .. } => self.controller.masked(&key, &action.to_string()),
            _ => action.to_string(),
        };
        tracing::debug!(replica = %key, action = %text, "starting action");
        // These repeat for as long as the container runs, and would displace the steps of its start.
        if !matches!(action, Action::Connect { .. }) {
            self.deps.debug.add(&key, Timestamp::now(), &text);
        }

        let cancel = CancellationToken::new();
        self.cancels.insert(key.clone(), cancel.clone());
        let kind = action.kind();
        let started = match &action {
            Action::Start { id, .. }
            | Action::RestartOld { id }
            | Action::Resume { id, .. }
            | Action::Update { id, .. } => Some(id.clone()),
            _ => None,
        };
        let secrets = match &action {
            Action::Start { id, .. } | Action::Resume { id, .. } => {
                Some((id.clone(), self.controller.secrets_of(&key, id)))
            }
            _ => None,
        };
        let files = match &action {
            Action::Start { id, .. } | Action::Resume { id, .. } => {
                self.controller.seeded_spec_of(&key, id)
            }
            _ => None,
        };

        let engine = Arc::clone(&self.deps.engine);
        let (executor, routes) = (Arc::clone(&self.executor), Arc::clone(&self.deps.routes));
        let messages = self.deps.messages.clone();
        let (control, reports) = (self.deps.control.clone(), self.deps.reports.clone());
        self.actions.spawn(async move {
            if let Some(drain) = drain
                && let Some(event) = drain.wait(&control).await
            {
                // If the reporter has exited, the next report logs it.
                let _ = reports.send(Item::Event(Box::new(event)));
            }
            // The engine refuses to join a network whose subnet is covered by a route. Changed
            // options make the container leave a network and join it again.
            if let Action::Update { id, spec: Some(spec), .. } = &action
                && let Some(container) = executor.inspect(id).await
                && joins_network(spec, &container)
            {
                routes.suspend(&container).await;
            }

            let report = |progress: PullProgress| {
                let (key, progress) = (key.clone(), progress.to_string());
                let _ = messages.send(Message::PullProgress { key, progress });
            };
            let run = async {
                if let Some(names_known) = names_known {
                    names_known.await;
                }
                if let Some((id, secrets)) = secrets.filter(|(_, secrets)| !secrets.is_empty())
                    && let Err(error) = engine.write_secrets(&id, &secrets).await
                {
                    return Outcome::Failed(action_error(&error));
                }
                // A restore may have come since its creation. The sync after the start reports the result.
                if let Some(target) = &files {
                    executor.sync_files(&key, &target.rendered.main).await;
                }
                executor.run(&key, action, &report).await
            };
            // Catch panics, or the replica would stay busy forever.
            let run = AssertUnwindSafe(run).catch_unwind();
            let outcome = tokio::select! {
                outcome = run => outcome.unwrap_or_else(|_| Outcome::Failed(ActionError {
                    kind: ActionErrorKind::Refused,
                    code: ReasonCode::Panicked,
                    message: format!("the action {kind:?} panicked; see the node's log"),
                })),
                () = cancel.cancelled() => Outcome::Failed(ActionError {
                    kind: ActionErrorKind::Cancelled,
                    code: ReasonCode::Cancelled,
                    message: "no longer needed".to_owned(),
                }),
            };

            if let Some(id) = started.as_ref().filter(|_| kind == ActionKind::Update) {
                routes.resume(id);
            }
            let is_started = matches!(outcome, Outcome::Started | Outcome::Resumed(_));
            if let Some(id) = started.filter(|_| is_started || kind == ActionKind::Update)
                && let Some(container) = executor.inspect(&id).await
            {
                // Install the routes before the container's address is published.
                if kind == ActionKind::Resume {
                    routes.forget(&id);
                }
                routes.started(&container).await;
                let _ = messages.send(Message::Started(Box::new(container)));
            }

            if let Outcome::Created(created) = &outcome {
                let warnings = executor.warnings(&key, &created.id);
                let _ = messages.send(Message::Warnings { key: key.clone(), warnings });
            }
            if let Some(failure) = executor.take_hook_failure(&key) {
                let _ =
                    messages.send(Message::Warnings { key: key.clone(), warnings: vec![failure] });
            }
            let _ = messages.send(Message::ActionFinished { key, kind, outcome });
        });
    }

    pub(crate) fn controller_handle(&self) -> ControllerHandle {
        ControllerHandle(self.deps.messages.clone())
    }

    pub(crate) fn runner(&self) -> one_offs::Runner {
        one_offs::Runner {
            executor: Arc::clone(&self.executor),
            engine: Arc::clone(&self.deps.engine),
            routes: Arc::clone(&self.deps.routes),
            controller: self.controller_handle(),
        }
    }

    fn check_primary(&mut self, key: ReplicaKey, check: Option<PrimaryCheck>) {
        self.primary_checks.remove(&key);
        let Some(check) = check else { return };
        let end = CancellationToken::new();
        self.primary_checks.insert(key.clone(), end.clone().drop_guard());

        let (engine, messages) = (Arc::clone(&self.deps.engine), self.deps.messages.clone());
        tokio::spawn(end.run_until_cancelled_owned(async move {
            let report = |result| {
                let (key, container) = (key.clone(), check.container.clone());
                let _ = messages.send(Message::Change(Box::new(move |replicas| {
                    replicas.primary_checked(Timestamp::now(), &key, &container, result);
                })));
            };
            crate::probes::follow_primary(engine.as_ref(), &check, report).await;
        }));
    }

    /// Syncs the seeded files in a replica's volumes in the background.
    fn sync_seeds(&self, key: ReplicaKey, spec: EngineSpec) {
        let (executor, messages) = (Arc::clone(&self.executor), self.deps.messages.clone());
        tokio::spawn(async move {
            let report = executor.sync_files(&key, &spec).await;
            let _ = messages.send(Message::SeedsSynced { key, report });
        });
    }

    /// Rewrites the secret files of a running container in the background.
    fn rewrite_secrets(&self, key: ReplicaKey, id: String, secrets: Vec<SecretFile>) {
        let (engine, messages) = (Arc::clone(&self.deps.engine), self.deps.messages.clone());
        tokio::spawn(async move {
            let mut error = None;
            if let Err(failure) = engine.write_secrets(&id, &secrets).await {
                // A container that has ended needs no warning: its successor gets the current files.
                let has_ended =
                    engine.inspect(&id).await.is_ok_and(|it| !it.is_some_and(|it| it.is_running()));
                if !has_ended {
                    error = Some(error_chain(&failure));
                    tokio::time::sleep(REWRITE_RETRY_DELAY).await;
                }
            }
            let _ = messages.send(Message::SecretsRewritten { key, error });
        });
    }

    /// Reconnects a container to networks that it was disconnected from.
    fn reconnect(&self, key: ReplicaKey, id: String, mut spec: EngineSpec, networks: Vec<String>) {
        self.deps.network.borrow().configure(&key, &mut spec);
        self.deps.network.borrow().hide_own_names(&self.deps.control, &key.group, &mut spec);
        let engine = Arc::clone(&self.deps.engine);
        // Completion arrives as an engine event.
        tokio::spawn(async move {
            for network in networks {
                match engine.join(&id, &spec, &network).await {
                    Ok(()) => tracing::info!(replica = %key, network,
                        "{key} was disconnected from network `{network}` and has been reconnected"),
                    Err(error) => {
                        tracing::warn!(replica = %key, network, error = %error_chain(&error),
                        "failed to reconnect {key} to network `{network}`")
                    }
                }
            }
        });
    }
}

/// Returns whether an update to `spec` may make the container join a network.
fn joins_network(spec: &EngineSpec, container: &Container) -> bool {
    !spec.options.network_options.is_empty()
        // A join that failed leaves an address, but no gateway.
        || spec.networks.iter().any(|it| !container.gateways.contains_key(&it.network))
}
