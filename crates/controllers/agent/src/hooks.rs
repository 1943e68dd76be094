//! Runs the `postStart` and `preStop` commands of a container.
//!
//! A container may be stopped when its definition is gone or has changed, also by a process of smr
//! that never saw that definition. So it carries its hooks in a label.

use std::time::Duration;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use smr_engine::{Container, ContainerEngine, Error, ExecRequest};
use smr_model::{EngineSpec, ReasonCode, spec::Hook};
use smr_reconcile::{ActionError, ActionErrorKind};
use tokio::time::{Instant, timeout_at};

use crate::convert::{action_error, error_chain};

const LABEL: &str = "smr.hooks";
/// A start cannot be cancelled, so a hook that hangs would block every later action of its replica.
const POST_START_TIMEOUT: Duration = Duration::from_mins(5);
/// The time for the stop signal when the hooks have used up the grace period.
const MIN_GRACE: Duration = Duration::from_secs(1);

/// The value of the label.
#[derive(Default, Serialize, Deserialize)]
struct Hooks {
    /// The container's digest. Containers inherit the labels of their image, whose author must not
    /// get to run privileged commands, and cannot know this.
    spec_hash: String,
    post_start: Vec<Hook>,
    pre_stop: Vec<Hook>,
}

impl Hooks {
    fn of_running(container: Option<Container>) -> Option<Self> {
        let container = container.filter(Container::is_running)?;
        let hooks: Self = serde_json::from_str(container.labels.get(LABEL)?).ok()?;
        (hooks.spec_hash == container.ownership?.spec_hash).then_some(hooks)
    }
}

/// Adds the label to the spec of a container that has hooks.
pub(crate) fn add_label(spec: &mut EngineSpec, spec_hash: &str) {
    if spec.post_start.is_empty() && spec.pre_stop.is_empty() {
        return;
    }

    let hooks = Hooks {
        spec_hash: spec_hash.to_owned(),
        post_start: spec.post_start.clone(),
        pre_stop: spec.pre_stop.clone(),
    };
    spec.labels.insert(LABEL.to_owned(), serde_json::json!(hooks).to_string());
}

/// Runs the `postStart` hooks of a container that was just started.
pub(crate) async fn after_start(engine: &dyn ContainerEngine, id: &str) -> Result<(), ActionError> {
    let inspect = async || engine.inspect(id).await.map_err(|error| action_error(&error));
    let hooks = Hooks::of_running(inspect().await?).unwrap_or_default().post_start;

    let deadline = Instant::now() + POST_START_TIMEOUT;
    let Err(message) = run_all(engine, id, "postStart", &hooks, deadline).await else {
        return Ok(());
    };

    // An exit of the main process ends its hooks, and is the better explanation.
    if inspect().await.is_ok_and(|found| found.is_none_or(|it| !it.is_running())) {
        return Ok(());
    }
    Err(ActionError {
        kind: ActionErrorKind::CheckFailed,
        code: ReasonCode::ReadinessFailed,
        message,
    })
}

/// Runs the `preStop` hooks of a container and stops it. Returns why a hook failed, if one did.
///
/// The hooks share the grace period with the signal, because other nodes count on a container being
/// gone after that time.
pub async fn stop(
    engine: &dyn ContainerEngine,
    id: &str,
    signal: Option<&str>,
    grace: Duration,
) -> Result<Option<String>, Error> {
    let hooks = Hooks::of_running(engine.inspect(id).await?).unwrap_or_default().pre_stop;
    if hooks.is_empty() || grace.is_zero() {
        return engine.stop(id, signal, grace).await.map(|()| None);
    }

    let deadline = Instant::now() + grace;
    let failure = run_all(engine, id, "preStop", &hooks, deadline).await.err();
    if let Some(failure) = &failure {
        tracing::warn!(container = id, "{failure}");
    }

    let rest = deadline.saturating_duration_since(Instant::now());
    engine.stop(id, signal, rest.max(MIN_GRACE)).await.map(|()| failure)
}

/// Runs hooks until one fails. The message has neither the command nor its output, which may
/// contain secrets.
async fn run_all(
    engine: &dyn ContainerEngine,
    id: &str,
    field: &str,
    hooks: &[Hook],
    deadline: Instant,
) -> Result<(), String> {
    for (index, hook) in hooks.iter().enumerate() {
        let failure = match timeout_at(deadline, run(engine, id, hook)).await {
            Ok(Ok(0)) => continue,
            Ok(Ok(code)) => format!("exited with code {code}"),
            Ok(Err(error)) => format!("could not run: {}", error_chain(&error)),
            Err(_) => "did not end in time".to_owned(),
        };
        return Err(format!("the hook `{field}[{index}]` {failure}"));
    }
    Ok(())
}

async fn run(engine: &dyn ContainerEngine, id: &str, hook: &Hook) -> Result<i64, Error> {
    let unless_empty = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
    let request = ExecRequest {
        command: hook.command.clone(),
        env: hook.envs.clone(),
        user: unless_empty(&hook.user),
        working_dir: unless_empty(&hook.working_dir),
        privileged: hook.privileged,
        ..ExecRequest::default()
    };

    let mut session = engine.exec(id, request).await?;
    while session.output.try_next().await?.is_some() {}
    session.control.exit_code().await
}

#[cfg(test)]
mod tests {
    use smr_engine::{Ownership, Role};
    use smr_model::{EngineState, ReplicaKey};

    use super::*;

    #[test]
    fn a_label_that_comes_from_an_image_is_no_hook() {
        let mut spec = EngineSpec { pre_stop: vec![Hook::default()], ..EngineSpec::default() };
        add_label(&mut spec, "own");
        let container = |spec_hash: &str| Container {
            state: EngineState::Running,
            labels: spec.labels.clone(),
            ownership: Some(Ownership {
                cluster: "c".to_owned(),
                node: "1".to_owned(),
                replica: ReplicaKey::new("shop", "web", 1),
                role: Role::Main,
                spec_hash: spec_hash.to_owned(),
                generation: 1,
            }),
            ..Container::default()
        };

        assert!(Hooks::of_running(Some(container("own"))).is_some());
        assert!(Hooks::of_running(Some(container("other"))).is_none());
    }
}
