//! Waits until a new container exists on an engine, or is refused.

use std::time::Duration;

use http::StatusCode;
use smr_control::ReplicaView;
use smr_docker_spec::identity::container_key;
use smr_keyspace::{ASSIGNMENTS, MEMBERS, OBJECTS, STATUSES};
use smr_model::{ImageState, ReasonCode, ReplicaKey, ReplicaState};
use tokio::time::{Instant, timeout_at};

use super::no_resources;
use crate::{DockerApi, reply::Failure};

/// How long creating a container may take, excluding the image pull. This allows for a leader
/// election and for rescheduling from a node that has just failed.
const CREATE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a node may take to fetch the image.
const PULL_TIMEOUT: Duration = Duration::from_hours(1);

/// Returns the engine's warnings or the reason for a refusal, or `None` while there is no result.
/// A refusal names the node if there are others.
fn outcome(view: &ReplicaView, has_peers: bool) -> Option<Result<Vec<String>, Failure>> {
    let (status, assignment) = (&view.status, view.assignment.as_ref()?);
    if assignment.node.is_none() {
        let reason =
            status.reason.as_ref().filter(|reason| reason.code != ReasonCode::VolumeSearch)?;
        return Some(Err(no_resources(&reason.message)));
    }
    if !status.container_id.is_empty() {
        return Some(Ok(status.warnings.clone()));
    }
    let reason = status.reason.as_ref()?;
    let has_failed = status.state == ReplicaState::DaemonFailure
        || (status.state == ReplicaState::Pending && status.retry_at.is_some());
    let code = match reason.code {
        _ if status.node_down => return None,
        ReasonCode::TemplateFailed | ReasonCode::InvalidDefinition => StatusCode::BAD_REQUEST,
        _ if !has_failed => return None,
        ReasonCode::EngineRefused | ReasonCode::MissingObject => StatusCode::BAD_REQUEST,
        ReasonCode::Conflict => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let own = &reason.message;
    let message = if has_peers { format!("{own} (on {})", status.node) } else { own.clone() };
    Some(Err(Failure::new(code, message)))
}

impl DockerApi {
    /// Returns the engine's warnings once the container with this id exists.
    pub(super) async fn wait_until_created(&self, id: &str) -> Result<Vec<String>, Failure> {
        let key = container_key(id);
        let replica = ReplicaKey::new(&key.group, &key.name, 1);
        let object = OBJECTS.key(&key);
        let mut changes = self.control.reflector([
            object.range(),
            ASSIGNMENTS.key(&replica).range(),
            STATUSES.under(&replica).range(),
        ]);
        let is_absent = || matches!(self.control.has_row(&object), Ok(false));
        // The write may have been acknowledged before it reached the local copy.
        if is_absent() {
            self.control.strict_barrier().await?;
        }
        let (start, has_peers) = (Instant::now(), self.control.keys(&MEMBERS)?.len() > 1);
        let (mut deadline, mut is_pulling, mut last) =
            (start + CREATE_TIMEOUT, false, String::new());
        while timeout_at(deadline, changes.changed()).await.is_ok() {
            if is_absent() {
                return Err(Failure::conflict(
                    "the container was removed while it was being created",
                ));
            }
            let (_, views) =
                self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
            let Some(view) = views.first() else { continue };
            if let Some(outcome) = outcome(view, has_peers) {
                return outcome;
            }
            let was_pulling = is_pulling;
            is_pulling = view.status.image_state == ImageState::Pulling;
            if is_pulling != was_pulling {
                let rest = Instant::now() + CREATE_TIMEOUT;
                deadline = if is_pulling { start + PULL_TIMEOUT } else { rest };
            }
            let reason = view.status.reason.as_ref();
            last = reason.map(|reason| format!(": {}", reason.message)).unwrap_or_default();
        }
        let message =
            format!("the container was not created within {} s{last}", start.elapsed().as_secs());
        Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Assignment, Reason, ReplicaStatus};

    use super::*;

    #[test]
    fn only_a_refusal_or_a_failed_attempt_ends_the_wait() {
        let since = Timestamp::UNIX_EPOCH;
        let code = |node, state, code: ReasonCode, retry_at| {
            let status = ReplicaStatus::new(ReplicaKey::new("docker", "c", 1), "n", 1, since);
            let reason = Some(Reason::new(code, "why"));
            let assignment = Assignment {
                node,
                uid: String::new(),
                generation: 1,
                reason: None,
                search: None,
                unused_volumes: Vec::new(),
                has_started: false,
                displaced_from: None,
                since,
            };
            let status = ReplicaStatus { state, reason, retry_at, ..status };
            let view = ReplicaView { status, assignment: Some(assignment), is_reported: true };
            outcome(&view, true).map(|outcome| outcome.unwrap_err().status.as_u16())
        };
        let (pending, failed) = (ReplicaState::Pending, ReplicaState::DaemonFailure);
        assert_eq!(code(None, pending, ReasonCode::VolumeSearch, None), None);
        assert_eq!(code(None, pending, ReasonCode::Unschedulable, None), Some(500));
        assert_eq!(
            code(Some(1), pending, ReasonCode::MissingObject, None),
            None,
            "a network is being created"
        );
        assert_eq!(code(Some(1), failed, ReasonCode::EngineRefused, Some(since)), Some(400));
        assert_eq!(
            code(Some(1), failed, ReasonCode::ImageMissing, Some(since)),
            Some(500),
            "404 would start a pull"
        );
    }
}
