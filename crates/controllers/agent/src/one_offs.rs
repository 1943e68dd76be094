//! One-off containers, which run a single command next to a replica (`smrctl run`).
//!
//! Such a container lives as long as its user's session. Its labels carry a separate role, so the
//! planner ignores it. Leftovers from an earlier smr process are removed.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use jiff::Timestamp;
use smr_engine::{
    Channel, Chunk, Container, ContainerEngine, ExecControl, ExecRequest, ExecSession, Role,
    TerminalSize,
};
use smr_model::{Mount, Reason, ReasonCode, ReplicaKey, spec::PullPolicy};
use smr_operations::RunKey;
use smr_reconcile::{
    Access, Action, ActionError, ActionErrorKind, Cause, ContainerKind, ObservedContainer, OneOff,
    Outcome,
};
use smr_replicas::OneOffContainer;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    actions::Executor,
    container_routes::ContainerRoutes,
    controller_handle::ControllerHandle,
    convert::{action_error, error_chain},
};

/// Identifies this process's containers. Stored in the digest label.
pub(crate) static PROCESS_TOKEN: LazyLock<String> =
    LazyLock::new(|| format!("{:x}", Timestamp::now().as_millisecond()));
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Grace period for stopping a leftover container.
const LEFTOVER_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle for starting one-off containers on this node.
#[derive(Clone)]
pub struct OneOffs(pub(crate) Arc<Runner>);

/// A user's request for a one-off container.
struct OneOffRequest {
    key: ReplicaKey,
    command: ExecRequest,
    entrypoint: Option<String>,
    reply: oneshot::Sender<Result<ExecSession, ActionError>>,
}

impl OneOffs {
    /// Starts a container. It is stopped and removed when the session's control is dropped.
    pub(crate) async fn start(
        &self,
        key: &ReplicaKey,
        command: ExecRequest,
        entrypoint: Option<String>,
    ) -> Result<ExecSession, ActionError> {
        let replica = key.clone();
        let prepared = self.0.controller.until(move |replicas| {
            let access =
                replicas.replica(&replica).map(|found| found.access(ContainerKind::OneOff));
            // A pause is short.
            (access != Some(Access::NoStart(Cause::OperationPauses)))
                .then(|| replicas.one_off(&replica, ContainerKind::OneOff))
        });
        let one_off = prepared.await.map_err(refused)?;
        let (reply, response) = oneshot::channel();
        let request = OneOffRequest { key: key.clone(), command, entrypoint, reply };
        tokio::spawn(Arc::clone(&self.0).run(one_off, request));
        response.await.unwrap_or_else(|_| Err(cancelled()))
    }
}

/// Runs one container from creation to removal.
pub(crate) struct Runner {
    pub(crate) executor: Arc<Executor>,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) routes: Arc<ContainerRoutes>,
    pub(crate) controller: ControllerHandle,
}

impl Runner {
    async fn run(self: Arc<Self>, one_off: OneOff, request: OneOffRequest) {
        let container = match self.create(&one_off, &request).await {
            Ok(container) => container,
            Err(problem) => return drop(request.reply.send(Err(problem))),
        };
        let session_closed = CancellationToken::new();
        let guard = session_closed.clone().drop_guard();
        let (explain, mut explanation) = oneshot::channel();
        let last_words = stream::poll_fn(move |_| Poll::Ready(explanation.try_recv().ok().map(Ok)));
        let session = self.start(&one_off, &request, &container).await.map(|session| ExecSession {
            control: Box::new(StopOnDrop { control: session.control, _guard: guard }),
            output: session.output.chain(last_words).boxed(),
            ..session
        });
        drop(request.reply.send(session));
        let grace = one_off.target.rendered.stop_timeout;
        let revoked =
            self.controller.revoked(&request.key, &container.mounts, ContainerKind::OneOff);
        if let Some(reason) = session_closed.run_until_cancelled(revoked).await {
            let bytes = format!("smr has stopped the command: {}\n", reason.message).into();
            let _ = explain.send(Chunk { channel: Channel::Stderr, bytes });
            // The session still needs the container for its exit code.
            if self.engine.stop(&container.id, None, grace).await.is_ok() {
                self.forget(&container.id);
                session_closed.cancelled().await;
            }
        }
        remove(self.engine.as_ref(), &container.id, grace).await;
        self.forget(&container.id);
    }

    /// Waits for operations on the data, and asks whether a container may start now. If so, it counts
    /// as a user of its volumes until [`forget`](Self::forget).
    pub(crate) async fn admit(
        &self,
        key: &ReplicaKey,
        id: &str,
        mounts: &[Mount],
    ) -> Result<(), Reason> {
        let container =
            OneOffContainer { replica: key.clone(), mounts: mounts.to_vec(), is_starting: true };
        let id = id.to_owned();
        let admitted = self.controller.until(move |replicas| {
            match replicas
                .access(&container.replica, &container.mounts, ContainerKind::OneOff)
                .cause()
            {
                Some(Cause::OperationPauses | Cause::OperationStops) => None,
                Some(cause) => Some(Err(cause.reason())),
                None => {
                    replicas.track_one_off(&id, container.clone());
                    Some(Ok(()))
                }
            }
        });
        admitted.await
    }

    /// Tells the controller that a container no longer runs.
    pub(crate) fn forget(&self, id: &str) {
        let id = id.to_owned();
        self.controller.change(move |replicas| replicas.one_off_ended(&id));
    }

    async fn create(
        &self,
        one_off: &OneOff,
        request: &OneOffRequest,
    ) -> Result<ObservedContainer, ActionError> {
        let OneOffRequest { key, command, entrypoint, .. } = request;
        let mut spec = one_off.spec.clone();
        spec.name = format!(
            "{}.run-{}-{}",
            spec.name,
            *PROCESS_TOKEN,
            NEXT_ID.fetch_add(1, Ordering::Relaxed)
        );
        // As in Docker, the service's command belongs to its entry point.
        if !command.command.is_empty() || entrypoint.is_some() {
            spec.command.clone_from(&command.command);
        }
        for variable in &command.env {
            spec.env.retain(|it| it.split('=').next() != variable.split('=').next());
            spec.env.push(variable.clone());
        }
        if let Some(directory) = &command.working_dir {
            spec.working_dir.clone_from(directory);
        }
        if let Some(entrypoint) = entrypoint {
            spec.entrypoint = vec![entrypoint.clone()];
        }
        if let Some(user) = &command.user {
            spec.user.clone_from(user);
        }
        (spec.options.tty, spec.options.stdin_open) = (command.tty, command.stdin);
        self.create_from(key, one_off, &spec, &PROCESS_TOKEN).await
    }

    /// Creates a container with `token` as its digest, and fetches its image if that is missing.
    pub(crate) async fn create_from(
        &self,
        key: &ReplicaKey,
        one_off: &OneOff,
        spec: &smr_model::EngineSpec,
        token: &str,
    ) -> Result<ObservedContainer, ActionError> {
        let create = || {
            self.executor.create(
                key,
                Role::OneOff,
                spec.clone(),
                token.to_owned(),
                one_off.generation,
                "",
            )
        };
        match create().await {
            Err(problem) if problem.kind == ActionErrorKind::ImageMissing => {
                let rendered = &one_off.target.rendered;
                let pull = Action::Pull {
                    role: smr_reconcile::Role::Main,
                    if_missing: false,
                    image: spec.image.clone(),
                    auth: rendered.auth.clone(),
                    from_registry: rendered.pull != PullPolicy::Never,
                };
                self.run_action(key, pull).await?;
                create().await
            }
            created => created,
        }
    }

    async fn start(
        &self,
        one_off: &OneOff,
        request: &OneOffRequest,
        container: &ObservedContainer,
    ) -> Result<ExecSession, ActionError> {
        let key = &request.key;
        let id = &container.id;
        self.claim_volumes(key, one_off, container).await?;
        let session = self
            .engine
            .attach(id, request.command.stdin)
            .await
            .map_err(|error| action_error(&error))?;
        self.admit(key, id, &container.mounts).await.map_err(refused)?;
        // Do not start if the user gave up, for example during a long pull: they assume the command
        // did not run.
        if request.reply.is_closed() {
            return Err(cancelled());
        }
        self.engine.start(id).await.map_err(|error| action_error(&error))?;
        self.announce(key, id, &container.mounts).await;
        if let Some(size) = request.command.size.filter(|_| request.command.tty) {
            // The command may have exited already.
            let _ = session.control.resize(size).await;
        }
        Ok(session)
    }

    /// Records where the replica's volumes are, before the container writes to them.
    pub(crate) async fn claim_volumes(
        &self,
        key: &ReplicaKey,
        one_off: &OneOff,
        container: &ObservedContainer,
    ) -> Result<(), ActionError> {
        let claims = one_off.claims(Timestamp::now(), container);
        if claims.is_empty() {
            Ok(())
        } else {
            self.run_action(key, Action::Claim { claims }).await
        }
    }

    /// Records that a container runs, and gives it the routes and names of its replica.
    pub(crate) async fn announce(&self, key: &ReplicaKey, id: &str, mounts: &[Mount]) {
        let started = self.executor.inspect(id).await;
        let addresses = started.iter().flat_map(|it| &it.addresses);
        let addresses = addresses.map(|(network, ip)| (network.clone(), ip.to_string())).collect();
        let container =
            OneOffContainer { replica: key.clone(), mounts: mounts.to_vec(), is_starting: false };
        let id = id.to_owned();
        self.controller.change(move |replicas| {
            replicas.one_off_addresses(&container.replica, &id, Some(addresses));
            replicas.track_one_off(&id, container);
        });
        if let Some(started) = started {
            self.routes.started(&started).await;
        }
    }

    pub(crate) async fn run_action(
        &self,
        key: &ReplicaKey,
        action: Action,
    ) -> Result<(), ActionError> {
        match self.executor.run(key, action, &|_| {}).await {
            Outcome::Failed(problem) => Err(problem),
            _ => Ok(()),
        }
    }
}

/// Removes one-off containers of earlier processes in the background, since their sessions are
/// gone.
pub(crate) fn remove_leftovers(engine: &Arc<dyn ContainerEngine>, containers: &[Container]) {
    let is_leftover = |container: &&Container| {
        container.ownership.as_ref().is_some_and(|owner| {
            owner.role == Role::OneOff
                && owner.spec_hash != *PROCESS_TOKEN
                && RunKey::from_token(&owner.replica, &owner.spec_hash).is_none()
        })
    };
    let (helpers, others): (Vec<_>, Vec<_>) =
        containers.iter().filter(is_leftover).cloned().partition(crate::helpers::is_helper);
    let own = Arc::clone(engine);
    tokio::spawn(async move {
        if let Err(error) = crate::helpers::remove_helpers(own.as_ref(), helpers).await {
            tracing::warn!(error = %error_chain(&error), "failed to end what an interrupted backup has left");
        }
    });
    for container in others {
        let engine = Arc::clone(engine);
        let id = container.id.clone();
        tokio::spawn(async move { remove(engine.as_ref(), &id, LEFTOVER_STOP_TIMEOUT).await });
    }
}

pub(crate) async fn remove(engine: &dyn ContainerEngine, id: &str, timeout: Duration) {
    let removed = async {
        engine.stop(id, None, timeout).await?;
        engine.remove_with_volumes(id).await
    };
    if let Err(error) = removed.await {
        tracing::warn!(container = id, error = %error_chain(&error), "failed to remove a one-off container; it will be \
            removed when the node restarts");
    }
}

fn refused(Reason { code, message }: Reason) -> ActionError {
    ActionError { kind: ActionErrorKind::Refused, code, message }
}

fn cancelled() -> ActionError {
    let code = ReasonCode::Cancelled;
    let message = "the node is shutting down".to_owned();
    ActionError { kind: ActionErrorKind::Cancelled, code, message }
}

/// A session control that stops the container when dropped.
struct StopOnDrop {
    control: Box<dyn ExecControl>,
    _guard: DropGuard,
}

impl ExecControl for StopOnDrop {
    fn resize(&self, size: TerminalSize) -> BoxFuture<'_, Result<(), smr_engine::Error>> {
        self.control.resize(size)
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<i64, smr_engine::Error>> {
        self.control.exit_code()
    }
}
