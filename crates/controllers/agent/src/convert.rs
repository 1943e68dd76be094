//! Converts engine types to planner types.

use smr_engine::{Conflict, Container, Error, ErrorClass, Health};
use smr_listener::PortHolder;
use smr_model::ReasonCode;
use smr_reconcile::{ActionError, ActionErrorKind, ContainerDetails, ObservedContainer};

/// Docker's helper process that binds published ports.
const DOCKER_PROXY: &str = "docker-proxy";

/// Converts a managed container, which always has ownership labels, to its observed state.
pub(crate) fn observed_container(container: &Container) -> ObservedContainer {
    ObservedContainer {
        id: container.id.clone(),
        state: container.state,
        exit_code: container.exit_code,
        oom_killed: container.oom_killed,
        started_at: container.started_at,
        finished_at: container.finished_at,
        spec_hash: container.ownership.as_ref().map(|o| o.spec_hash.clone()).unwrap_or_default(),
        mounts: container.mounts.clone(),
        details: Box::new(container_details(container)),
    }
}

/// Returns the command of a container's health check, also if that is the image's.
pub(crate) fn health_command(container: &Container) -> Vec<String> {
    container.health_check.as_ref().map(|check| check.command.clone()).unwrap_or_default()
}

/// Returns what only the status needs to know about a container.
pub(crate) fn container_details(container: &Container) -> ContainerDetails {
    ContainerDetails {
        image_id: container.image_id.clone(),
        health: health_text(container.health),
        health_output: match container.health {
            Health::Unhealthy => container.health_output.clone(),
            _ => String::new(),
        },
        health_command: match container.health {
            Health::Unhealthy => health_command(container),
            _ => Vec::new(),
        },
        ports: container.ports.clone(),
        entrypoint: container.entrypoint.clone(),
        command: container.command.clone(),
    }
}

/// Returns the result of a health check; empty if there is no check.
pub(crate) fn health_text(health: Health) -> &'static str {
    if health == Health::None { "" } else { health.as_str() }
}

/// Converts an engine error. The message includes all causes, because it is shown in a status.
pub(crate) fn action_error(error: &Error) -> ActionError {
    let (kind, code) = match error.class() {
        ErrorClass::Unavailable => (ActionErrorKind::Unavailable, ReasonCode::EngineUnavailable),
        ErrorClass::NotFound => (ActionErrorKind::NotFound, ReasonCode::NotFound),
        ErrorClass::Conflict => (ActionErrorKind::Refused, ReasonCode::Conflict),
        ErrorClass::ImageMissing => (ActionErrorKind::ImageMissing, ReasonCode::ImageMissing),
        ErrorClass::PullFailed => (ActionErrorKind::PullFailed, ReasonCode::ImagePullFailed),
        // Another pull may fetch the right platform.
        ErrorClass::WrongPlatform => (ActionErrorKind::ImageMissing, ReasonCode::WrongPlatform),
        ErrorClass::Refused => (ActionErrorKind::Refused, ReasonCode::EngineRefused),
        ErrorClass::NotOurs => (ActionErrorKind::Refused, ReasonCode::NotOurs),
        ErrorClass::Other => (ActionErrorKind::Refused, ReasonCode::EngineFailed),
    };
    let mut problem = ActionError { kind, code, message: error_chain(error) };
    if matches!(error, Error::PullFailed { failure: smr_engine::PullFailure::Denied, .. }) {
        problem.message.push_str("; `smrctl registry login` stores credentials for all nodes");
    }
    if matches!(error, Error::Secrets { .. }) {
        problem.code = ReasonCode::SecretsUnavailable;
    }
    if let Error::Conflict { conflict: Conflict::Port(port), .. } = error {
        problem.code = ReasonCode::HostPortTaken;
        if let Some(holder) = describe_port_holder(port) {
            problem.message =
                format!("host port `{port}` is in use by {holder}: {}", problem.message);
        }
    }
    problem
}

/// Like [`action_error`], with only the engine's own message. Docker clients derive exit codes from it.
pub(crate) fn engine_problem(error: &Error) -> ActionError {
    let problem = action_error(error);
    match std::error::Error::source(error) {
        Some(source) if problem.kind != ActionErrorKind::Unavailable => {
            ActionError { message: error_chain(source), ..problem }
        }
        _ => problem,
    }
}

/// Describes the process that holds a host port. `port` may be prefixed with an address.
fn describe_port_holder(port: &str) -> Option<String> {
    let PortHolder { name, pid: process } =
        PortHolder::find_any(port.rsplit(':').next()?.parse().ok()?)?;
    Some(match name.as_str() {
        DOCKER_PROXY => "another container".to_owned(),
        name => format!("`{name}` (process {process})"),
    })
}

/// Formats an error and its causes on one line.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let message = inner.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = inner.source();
    }
    text.replace('\n', " ")
}
