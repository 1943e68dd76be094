//! `docker wait`, and the exit code of `docker run`.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::once;
use serde_json::json;
use smr_control::RelayBody;
use smr_model::ReplicaStatus;

use super::follower::Interruption;
use crate::{
    call::Call,
    reply::{Failure, Reply, stream},
};

/// The exit code of a container that was removed while it ran.
const KILLED: i64 = 137;

/// Sends the headers immediately, because the client waits for them before it starts the container.
/// The status counts exits, so an exit between two status updates is not missed.
pub(super) async fn wait(call: Call, body: RelayBody) -> Reply {
    let condition = call.query.text("condition").to_owned();
    if !matches!(condition.as_str(), "" | "not-running" | "next-exit" | "removed") {
        return Err(Failure::invalid(format!("invalid condition: {condition:?}")));
    }
    let container = call.api.find_container(&call.name).await?;
    if !container.spec().keep_container {
        let (node, id) = container.location()?;
        return call.relay(node, &format!("/containers/{id}/wait"), body).await;
    }
    let is_starting = call.is_starting(&container)?;
    let mut follower = call.follow(&container)?;
    let exits = container.status.run.as_ref().map_or(0, |run| run.exits);
    let answer = async move {
        let has_ended = |status: &ReplicaStatus| {
            let has_exited = status.run.as_ref().is_some_and(|run| run.exits > exits);
            match condition.as_str() {
                "removed" => false,
                "next-exit" => has_exited,
                _ => {
                    let has_changed = !is_starting || status.run != container.status.run;
                    // As in Docker, an exit ends the wait even if a restart follows.
                    has_exited || (status.is_at_rest() && has_changed)
                }
            }
        };
        let end = follower.until(Duration::MAX, &has_ended).await;
        let run = follower.status.and_then(|status| status.run).unwrap_or_default();
        let answer = match end {
            Err(Interruption::Lost(why)) => {
                let message = format!("lost track of container {}: {why}", container.name);
                json!({ "StatusCode": -1, "Error": { "Message": message } })
            }
            _ => {
                json!({ "StatusCode": if run.is_up && end.is_err() { KILLED } else { run.exit_code } })
            }
        };
        Bytes::from(format!("{answer}\n"))
    };
    Ok(stream("application/json", once(answer)))
}
