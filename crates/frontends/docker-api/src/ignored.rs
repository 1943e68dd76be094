//! Options that are accepted without effect.
//!
//! Many responses have no field for warnings, and the `docker` command prints only some of those
//! that do. Each warning is therefore also an event, which `smrctl events` shows.

use serde_json::Value;
use smr_control::{Actor, Control, RelayBody};
use smr_docker_spec::request::{REQUESTS, Request};
use smr_model::{Event, Kind, ObjectKey};

use crate::{
    call::{Call, read_json},
    reply::Failure,
};

/// The maximum number of events for one request.
const MAX_EVENTS: usize = 32;

/// Reads a request of a type in [`REQUESTS`]. Returns it with its keys in canonical case, and
/// warnings about the fields that will not be read. A field of the wrong type is refused, as in
/// Docker, or `"Internal": "true"` would give an open network.
pub(crate) async fn read_request(
    body: RelayBody,
    kind: &str,
) -> Result<(Value, Vec<String>), Failure> {
    let Request { body, ignored, mistyped } =
        REQUESTS.read(&read_json(body).await?, kind, "the request");
    match mistyped.first() {
        Some(problem) => Err(Failure::invalid(format!("invalid JSON: {problem}"))),
        None => Ok((body, ignored)),
    }
}

/// Returns the subject of events about the swarm's settings.
pub fn swarm_settings() -> ObjectKey {
    ObjectKey::new(Kind::Custom, "settings", "swarm")
}

/// Records each warning as an event about `object`. Viewers read events, so a warning must quote no
/// confidential value. The request has been carried out, so a failure is only logged.
pub async fn report_ignored(
    control: &Control,
    object: &ObjectKey,
    warnings: &[String],
    actor: &Actor,
) {
    if warnings.is_empty() {
        return;
    }
    let event = |warning: &String| Event {
        object: object.clone(),
        ..control.cluster_event("option_ignored", "", "", &format!("{warning}; requested"), actor)
    };
    let events: Vec<Event> = warnings.iter().take(MAX_EVENTS).map(event).collect();
    let written = async { control.write(vec![control.event_op(&events).await?]).await };
    if let Err(error) = written.await {
        tracing::warn!(%object, ?warnings, %error, "failed to record options that have no effect");
    }
}

impl Call {
    /// Calls [`report_ignored`] for this request.
    pub(crate) async fn report_ignored(&self, object: &ObjectKey, warnings: &[String]) {
        report_ignored(self.control(), object, warnings, &self.actor).await;
    }
}
