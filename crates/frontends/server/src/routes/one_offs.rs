//! Prepares a command from a project's files, and cleans up when its client has gone.

use std::time::Duration;

use axum::{extract::State, response::Response};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use smr_control::{Actor, TemporaryService};
use smr_model::{Kind, ObjectKey};
use smr_wire::{ApplyQuery, Code, StreamItem};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::objects::DEFAULT_SOURCE;
use crate::{
    api::Api,
    caller::{Caller, stopping},
    extract::{Path, Query, Text},
    respond::{Failure, lines},
};

/// Lets both ends detect a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Delay after a failed cleanup, as without a quorum.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
pub(super) struct ServicePath {
    group: String,
    name: String,
}

pub(super) async fn prepare(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ServicePath>,
    Query(query): Query<ApplyQuery>,
    Text(body): Text,
) -> Result<Response, Failure> {
    let source = query.source.as_deref().unwrap_or(DEFAULT_SOURCE);
    let request = smr_control::decode_apply(&body, source, &query)?;
    if query.dry_run || !query.project {
        let message = "a one-off command needs `project`, and has no `dry_run`";
        return Err(Failure::new(Code::BadRequest, message).hint("send one whole Compose project"));
    }

    let service = ObjectKey::new(Kind::Containers, path.group, path.name);
    let temporary = api.control.projects().temporary_service(&request, &service)?;

    // A client can go at any moment, so the writes and their cleanup belong to a task that outlives it.
    let client_gone = CancellationToken::new();
    let connection = client_gone.clone().drop_guard();
    let (reply, prepared) = oneshot::channel();
    let (own, actor) = (api.clone(), caller.actor());
    tokio::spawn(async move {
        let projects = own.control.projects();
        let result = projects.prepare_one_off(&request, &service, &temporary, &actor).await;
        drop((reply.send(result), request));
        client_gone.cancelled().await;
        clean_up(&own, &temporary, &actor).await;
    });
    let event = prepared.await.map_err(|_| stopping())??;

    let heartbeats = stream::unfold((api.clone(), connection), |(api, connection)| async move {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        Some((StreamItem::Progress(api.control.revision()), (api, connection)))
    });
    Ok(lines(stream::iter([StreamItem::Event(event)]).chain(heartbeats), api.stream_end(caller)))
}

/// Tries until the server stops. The leader removes what is left then.
async fn clean_up(api: &Api, temporary: &TemporaryService, actor: &Actor) {
    while let Err(error) = api.control.projects().end_one_off(temporary, actor).await {
        tracing::warn!(%error, "cannot remove the temporary service of a command yet");
        if api.stop.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await.is_none() {
            return;
        }
    }
}
