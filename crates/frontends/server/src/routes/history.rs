//! Merged logs, past usage and the audit log.

use axum::{extract::State, response::Response};
use futures_util::{StreamExt as _, future::ready};
use jiff::Timestamp;
use smr_control::LogChunk;
use smr_model::ReplicaKey;
use smr_wire::{
    AuditList, AuditQuery, LineKind, LinesQuery, LogQuery, LogScope, PastUsage, PastUsageQuery,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Query},
    respond::{self, Failure},
};

pub(super) async fn lines(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<LinesQuery>,
) -> Result<Response, Failure> {
    let batches = api.runtime.history.lines(query)?.ready_chunks(64);
    let frames = batches.map(|lines| {
        Ok(lines
            .iter()
            .map(|it| smr_control::multiplexed_frame(1, &it.encode()))
            .collect::<Vec<_>>()
            .concat()
            .into())
    });
    Ok(respond::encoded_frames(frames, api.stream_end(caller)))
}

/// Serves the logs of a replica's removed containers like that of one container.
pub(super) fn removed_logs(
    api: &Api,
    caller: Caller,
    replica: &ReplicaKey,
    query: LogQuery,
) -> Result<Response, Failure> {
    let LogQuery { tail, find, timestamps, .. } = query;
    let [since, until] = [query.since, query.until].map(|it| Timestamp::from_second(it?).ok());
    let query = LinesQuery {
        of: LinesQuery::path(replica),
        containers: LogScope::Removed,
        tail,
        since,
        until,
        find,
        ..LinesQuery::default()
    };
    let lines = api.runtime.history.lines(query)?.filter(|it| ready(it.kind != LineKind::Gap));
    let chunks = lines.map(move |it| {
        Ok(LogChunk { stderr: it.kind != LineKind::Stdout, data: it.shown(timestamps).into() })
    });
    Ok(respond::frames(chunks, api.stream_end(caller)))
}

pub(super) async fn usage(
    State(api): State<Api>,
    Query(query): Query<PastUsageQuery>,
) -> Result<Json<PastUsage>, Failure> {
    Ok(Json(api.runtime.history.usage(&query).await?))
}

pub(super) async fn audit(
    State(api): State<Api>,
    Query(query): Query<AuditQuery>,
) -> Result<Json<AuditList>, Failure> {
    Ok(Json(api.runtime.history.audit(&query).await?))
}
