//! Alerts and test notifications.

use axum::{extract::State, response::Response};
use http::StatusCode;

use crate::{
    api::Api,
    extract::Reading,
    respond::{Failure, json},
};

pub(super) async fn list(Reading(control): Reading) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.alerts().await?))
}

pub(super) async fn test(State(api): State<Api>) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &api.runtime.alerts.test().await?))
}
