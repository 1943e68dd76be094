//! Alerts and test notifications.

use axum::{extract::State, response::Response};
use http::StatusCode;

use crate::{
    api::Api,
    extract::ReadControl,
    respond::{Failure, json},
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.alerts().await?))
}

pub(super) async fn test(State(api): State<Api>) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &api.runtime.alerts.test().await?))
}
