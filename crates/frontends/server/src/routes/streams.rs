//! Events and watches.

use axum::{extract::State, response::Response};
use http::StatusCode;
use smr_wire::{EventQuery, WatchQuery};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Query, ReadControl},
    respond::{Failure, Unchecked, json, lines},
};

pub(super) async fn events(
    State(api): State<Api>,
    caller: Caller,
    ReadControl(control): ReadControl,
    Query(query): Query<EventQuery>,
) -> Result<Unchecked, Failure> {
    if !query.follow {
        return Ok(Unchecked(json(StatusCode::OK, &control.events().list(&query).await?)));
    }
    Ok(Unchecked(lines(control.events().follow_events(&query).await?, api.stream_end(caller))))
}

pub(super) async fn watch(
    State(api): State<Api>,
    caller: Caller,
    ReadControl(control): ReadControl,
    Query(query): Query<WatchQuery>,
) -> Result<Response, Failure> {
    Ok(lines(control.events().watch(&query).await?, api.stream_end(caller)))
}
