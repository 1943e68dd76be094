//! One-off containers, which run a single command next to a replica (`smrctl run`).
//!
//! Such a container lives as long as its user's session. Its labels carry a separate role, so the
//! planner ignores it. Leftovers from an earlier smr process are removed.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use smr_engine::{
    Container, ContainerEngine, ExecControl, ExecRequest, ExecSession, Role, TerminalSize,
};
use smr_model::{ReplicaKey, spec::PullPolicy};
use smr_reconcile::{Action, ActionError, ActionErrorKind, ObservedContainer, OneOff, Outcome};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    actions::Executor,
    container_routes::ContainerRoutes,
    convert::{action_error, error_chain},
    message::{Message, OneOffRequest},
};

/// Identifies this process's containers. Stored in the digest label.
pub(crate) static PROCESS_TOKEN: LazyLock<String> =
    LazyLock::new(|| format!("{:x}", Timestamp::now().as_millisecond()));
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Grace period for stopping a leftover container.
const LEFTOVER_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle for starting one-off containers on this node.
#[derive(Clone)]
pub struct OneOffs(pub(crate) mpsc::UnboundedSender<Message>);

impl OneOffs {
    /// Starts a container. It is stopped and removed when the session's control is dropped.
    pub(crate) async fn start(
        &self,
        key: &ReplicaKey,
        command: ExecRequest,
        entrypoint: Option<String>,
    ) -> Result<ExecSession, ActionError> {
        let (reply, response) = oneshot::channel();
        let request = OneOffRequest { key: key.clone(), command, entrypoint, reply };
        let _ = self.0.send(Message::OneOff(Box::new(request)));
        response.await.unwrap_or_else(|_| Err(cancelled()))
    }
}

/// Runs one container from creation to removal.
pub(crate) struct Runner {
    pub(crate) executor: Arc<Executor>,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) routes: Arc<ContainerRoutes>,
    pub(crate) messages: mpsc::UnboundedSender<Message>,
}

impl Runner {
    pub(crate) async fn run(self, one_off: OneOff, request: OneOffRequest) {
        let container = match self.create(&one_off, &request).await {
            Ok(container) => container,
            Err(problem) => return request.refuse(problem),
        };
        let session_closed = CancellationToken::new();
        let guard = session_closed.clone().drop_guard();
        let session = self.start(&one_off, &request, &container).await.map(|session| {
            let control = Box::new(StopOnDrop { control: session.control, _guard: guard });
            ExecSession { control, ..session }
        });
        drop(request.reply.send(session));
        session_closed.cancelled().await;
        let id = container.id;
        remove(self.engine.as_ref(), &id, one_off.target.rendered.stop_timeout).await;
        let _ =
            self.messages.send(Message::OneOffAddresses { key: request.key, id, addresses: None });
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
        spec.command.clone_from(&command.command);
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
        let (key, id) = (&request.key, &container.id);
        self.claim_volumes(key, one_off, container).await?;
        let session =
            self.engine.attach(id, request.command.stdin).await.map_err(|it| action_error(&it))?;
        // Do not start if the user gave up, for example during a long pull: they assume the command
        // did not run.
        if request.reply.is_closed() {
            return Err(cancelled());
        }
        self.engine.start(id).await.map_err(|it| action_error(&it))?;
        self.announce(key, id).await;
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

    /// Gives a container that has started the routes and names of its replica.
    pub(crate) async fn announce(&self, key: &ReplicaKey, id: &str) {
        if let Some(started) = self.executor.inspect(id).await {
            let addresses =
                started.addresses.iter().map(|(network, ip)| (network.clone(), ip.to_string()));
            let (key, id, addresses) = (key.clone(), id.to_owned(), Some(addresses.collect()));
            let _ = self.messages.send(Message::OneOffAddresses { key, id, addresses });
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
    let is_leftover = |it: &&Container| {
        it.ownership.as_ref().is_some_and(|owner| {
            owner.role == Role::OneOff
                && owner.spec_hash != *PROCESS_TOKEN
                && crate::run_key::RunKey::of_container(owner).is_none()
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
        let (engine, id) = (Arc::clone(engine), container.id.clone());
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

fn cancelled() -> ActionError {
    let (code, message) = ("Cancelled".to_owned(), "the node is shutting down".to_owned());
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
