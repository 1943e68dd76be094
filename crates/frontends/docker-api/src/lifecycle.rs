//! Starts, stops, changes and removes containers.
//!
//! Requests are written to the keyspace and carried out by the container's node. Each response is
//! delayed until the status shows the result, so that the client's next call sees it.

mod changes;
mod follower;
mod removal;
mod wait;

use std::time::Duration;

use http::{Method, StatusCode};
use smr_control::RelayBody;
use smr_docker_spec::lifecycle::{SIGKILL, ends_container, signal_number, stop_options};
use smr_model::{
    Availability, EngineState, ReasonCode, ReplicaState, ReplicaStatus, StartRequest, StartStatus,
    StopOptions,
    spec::{Reschedule, RestartPolicy},
};

use self::follower::{Follower, Interruption};
use crate::{
    call::Call,
    container::Container,
    reply::{Failure, Reply, empty},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(POST "/containers/{}/start", Operator, start),
    route!(POST "/containers/{}/stop", Operator, stop),
    route!(POST "/containers/{}/restart", Operator, restart),
    route!(POST "/containers/{}/kill", Operator, kill),
    route!(POST "/containers/{}/pause", Operator, pause),
    route!(POST "/containers/{}/unpause", Operator, unpause),
    route!(POST "/containers/{}/wait", Viewer, wait::wait),
    route!(POST "/containers/{}/rename", Operator, changes::rename),
    route!(POST "/containers/{}/update", Operator, changes::update),
    route!(DELETE "/containers/{}", Operator, removal::remove),
    route!(POST "/containers/prune", Operator, removal::prune),
];

/// How long a node has to carry out a request, in addition to any grace period.
const ACTION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a status may lag behind the engine.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The stop grace period if the definition does not set one.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

async fn start(call: Call, _: RelayBody) -> Reply {
    let container = call.find_for_change().await?;
    if container.status.engine_state == Some(EngineState::Paused) {
        return Err(Failure::conflict("cannot start a paused container, try unpause instead"));
    }
    if container.spec().keep_container {
        return call.start_same_container(&container, StartRequest::Start, Duration::ZERO).await;
    }
    let (key, mut follower) = (&container.status.key, call.follow(&container)?);
    let name = key.generated_name();
    if !call.control().replicas().set_stopped(&key.group, &name, false, &call.actor).await?.changed
    {
        if container.status.state.is_inactive() {
            let message =
                format!("{name} has run to its end; use `docker restart` to run it again");
            return Err(Failure::conflict(message));
        }
        return Ok(empty(StatusCode::NOT_MODIFIED));
    }
    let status = follower.until(ACTION_TIMEOUT, &has_come_up).await;
    status.map_err(|it| it.failure("start", &container))?;
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn restart(call: Call, _: RelayBody) -> Reply {
    let options = stop_options(&call.query)?;
    let container = call.find_for_change().await?;
    let grace = grace(&container, &options);
    if container.spec().keep_container {
        return call.start_same_container(&container, StartRequest::Restart(options), grace).await;
    }
    let (before, mut follower) = (&container.status, call.follow(&container)?);
    call.control()
        .replicas()
        .restart(&before.key.group, &before.key.generated_name(), &call.actor)
        .await?;
    let is_new = |it: &ReplicaStatus| it.restart_token != before.restart_token && has_come_up(it);
    let status = follower.until(ACTION_TIMEOUT + grace, &is_new).await;
    status.map_err(|it| it.failure("restart", &container))?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns whether the container has started, for a replica that is recreated on each start.
fn has_come_up(status: &ReplicaStatus) -> bool {
    let is_starting = status.engine_state.is_none_or(|it| it == EngineState::Created);
    !is_starting && !matches!(status.state, ReplicaState::Stopped | ReplicaState::Kill)
}

fn grace(container: &Container, options: &StopOptions) -> Duration {
    let defined = container.spec().stop_timeout.map_or(DEFAULT_GRACE, |it| it.0);
    options.timeout.filter(|_| container.spec().keep_container).unwrap_or(defined)
}

async fn stop(call: Call, _: RelayBody) -> Reply {
    let options = stop_options(&call.query)?;
    let container = call.find_for_change().await?;
    let was_running = call.stop_container(&container, options).await?;
    Ok(empty(if was_running { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED }))
}

async fn kill(call: Call, _: RelayBody) -> Reply {
    let signal = Some(call.query.text("signal")).filter(|it| !it.is_empty());
    let signal = signal.map_or(Ok(SIGKILL), signal_number)?;
    let container = call.api.find_container(&call.name).await?;
    let (spec, before) = (container.spec(), &container.status);
    if !container.state().is_running() && !call.is_starting(&container)? {
        let (name, id) = (&call.name, &container.id);
        let message = format!("cannot kill container: {name}: container {id} is not running");
        return Err(Failure::conflict(message));
    }
    let mut follower = call.follow(&container)?;
    if spec.keep_container && spec.restart != RestartPolicy::Never && ends_container(signal, spec) {
        // Disable restarts before sending the signal, or the node would restart the container.
        call.control()
            .replicas()
            .request_start(&before.key, &StartRequest::NoRestart, &call.actor)
            .await?;
        let knows = |it: &ReplicaStatus| it.run.iter().any(|run| run.is_last);
        let status = follower.until(REPORT_TIMEOUT, &knows).await;
        if status.map_err(|it| it.failure("kill", &container))?.state.is_inactive() {
            return Ok(empty(StatusCode::NO_CONTENT));
        }
    }
    call.tell_engine(&container, &format!("kill?signal={signal}")).await?;
    if signal == SIGKILL {
        let has_exited = |it: &ReplicaStatus| match &it.run {
            Some(run) => !run.is_active(),
            None => it.container_id != before.container_id || it.exit_code.is_some(),
        };
        // The kill has succeeded even if the status is not updated in time.
        let _ = follower.until(REPORT_TIMEOUT, &has_exited).await;
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn pause(call: Call, _: RelayBody) -> Reply {
    set_paused(call, "pause", true).await
}

async fn unpause(call: Call, _: RelayBody) -> Reply {
    set_paused(call, "unpause", false).await
}

async fn set_paused(call: Call, action: &str, is_paused: bool) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    let mut follower = call.follow(&container)?;
    call.tell_engine(&container, action).await?;
    let shows = |it: &ReplicaStatus| (it.engine_state == Some(EngineState::Paused)) == is_paused;
    let _ = follower.until(REPORT_TIMEOUT, &shows).await;
    Ok(empty(StatusCode::NO_CONTENT))
}

impl Call {
    /// Finds the container in the path. A change must not be based on a stale copy, so without a
    /// quorum the request fails.
    async fn find_for_change(&self) -> Result<Container, Failure> {
        self.control().strict_barrier().await?;
        self.api.find_local_container(&self.name).await
    }

    fn follow(&self, container: &Container) -> Result<Follower, Failure> {
        Follower::new(self.control().clone(), container.status.key.clone())
    }

    /// Returns whether a `keep_container` replica has a start request that its status does not show
    /// yet.
    fn is_starting(&self, container: &Container) -> Result<bool, Failure> {
        let (spec, status) = (container.spec(), &container.status);
        let (state, _) = self.control().replicas().start_state(&status.key)?;
        Ok(spec.keep_container && state.has_pending_start(spec.manual_start, status.run.as_ref()))
    }

    /// Posts an action to the container's engine. Errors use the container id that the client sees.
    async fn tell_engine(&self, container: &Container, action: &str) -> Result<(), Failure> {
        let (node, id) = container.location()?;
        let target = format!("/containers/{id}/{action}");
        let answer = self.engine_json(node, Method::POST, &target, None);
        let timed_out = |_| Interruption::TimedOut(None).failure("reach", container);
        let answer = tokio::time::timeout(ACTION_TIMEOUT, answer).await.map_err(timed_out)?;
        let rename = |it: Failure| Failure::new(it.status, it.message.replace(id, &container.id));
        answer.map(drop).map_err(rename)
    }

    /// Refuses to start a container that a drain would move at once. Its command would be
    /// interrupted, and run again on the next node without its files.
    fn check_not_drained(&self, container: &Container) -> Result<(), Failure> {
        let (name, node) = (&container.name, &container.status.node);
        let is_drained = self
            .control()
            .nodes()
            .node_view(node)
            .is_ok_and(|it| it.availability == Availability::Drain);
        let is_at_rest = matches!(
            container.status.engine_state,
            Some(EngineState::Created | EngineState::Exited)
        );
        if is_drained && is_at_rest && container.spec().reschedule != Reschedule::Never {
            return Err(Failure::conflict(format!(
                "cannot start container {name}: its node `{node}` is drained; run `smrctl node uncordon {node}`, or \
                 create a new container"
            )));
        }
        Ok(())
    }

    async fn start_same_container(
        &self,
        container: &Container,
        request: StartRequest,
        grace: Duration,
    ) -> Reply {
        let (key, mut follower) = (&container.status.key, self.follow(container)?);
        // Fail now. A stored request would start the container unexpectedly when the node returns.
        if let Some(loss) = follower.loss() {
            return Err(loss.failure("start", container));
        }
        self.check_not_drained(container)?;
        let state = self.control().replicas().request_start(key, &request, &self.actor).await?;
        let is_handled = |run: &StartStatus| run.starts >= Some(state.starts);
        if container.status.run.as_ref().is_some_and(is_handled) {
            return Ok(empty(StatusCode::NOT_MODIFIED));
        }
        let is_handled = |it: &ReplicaStatus| it.run.as_ref().is_some_and(is_handled);
        let status = follower.until(ACTION_TIMEOUT + grace, &is_handled).await;
        let status = status.map_err(|it| it.failure("start", container))?;
        let is_refused =
            status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::StartRefused);
        match status.run.as_ref().map_or("", |run| &run.start_error) {
            "" => Ok(empty(StatusCode::NO_CONTENT)),
            error if is_refused => Err(Failure::invalid(error)),
            error => Err(Failure::internal(error)),
        }
    }

    /// Stops a container and returns whether it was running. If its node is down, the request is
    /// stored and carried out when the node returns.
    async fn stop_container(
        &self,
        container: &Container,
        options: StopOptions,
    ) -> Result<bool, Failure> {
        let (key, timeout) = (&container.status.key, ACTION_TIMEOUT + grace(container, &options));
        if container.status.state.is_inactive() && !self.is_starting(container)? {
            return Ok(false);
        }
        let mut follower = self.follow(container)?;
        let mut starts = None;
        if container.spec().keep_container {
            let state = self
                .control()
                .replicas()
                .request_start(key, &StartRequest::Stop(options), &self.actor)
                .await?;
            starts = Some(state.starts).filter(|starts| *starts > 0);
        } else {
            self.control()
                .replicas()
                .set_stopped(&key.group, &key.generated_name(), true, &self.actor)
                .await?;
        }
        let is_stopped = |it: &ReplicaStatus| {
            let handled = it.run.as_ref().and_then(|run| run.starts);
            // Another client may have started it again already.
            (it.state.is_inactive() && handled >= starts) || (starts.is_some() && handled > starts)
        };
        if follower.has_node()
            && let Err(late @ Interruption::TimedOut(_)) =
                follower.until(timeout, &is_stopped).await
        {
            return Err(late.failure("stop", container));
        }
        Ok(true)
    }
}

/// Refuses to change a replica that was not created by `docker run`. Such a replica can only be
/// changed through its definition.
fn check_standalone(container: &Container, verb: &str, command: &str) -> Result<(), Failure> {
    if container.is_standalone() {
        return Ok(());
    }
    let (name, object) = (&container.name, container.status.key.object().short());
    Err(Failure::conflict(format!(
        "cannot {verb} container {name}: it is a replica of `{object}`; use `smrctl {command} {object}`"
    )))
}
