//! The Docker engine of this machine, for the commands that move services from it and back to it.

use std::{fmt::Display, time::Duration};

use bytes::Bytes;
use http::{Method, Request, StatusCode, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, Full, Limited};
use serde_json::Value;
use smr_cli_runtime::{error::Error, settings::Settings};
use smr_engine::{ContainerEngine as _, DockerEngine, Owner};
use smr_wire::{ApiError, Code};

use crate::image::docker_host;

/// The timeout for one request.
const TIMEOUT: Duration = Duration::from_mins(2);
/// The maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

pub(crate) struct HostEngine {
    pub(crate) address: String,
    docker: DockerEngine,
}

impl HostEngine {
    /// Returns the engine that `docker` connects to, or did before it was pointed at the cluster.
    pub(crate) fn find(settings: &Settings) -> Result<Self, Error> {
        let address = docker_host::find(&settings.home)?;
        let docker =
            DockerEngine::new(&address, Owner { cluster: String::new(), node: String::new() });
        Ok(Self { address, docker })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, Error> {
        self.send(Method::GET, path, Bytes::new()).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(Method::POST, path, body.into()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<Value, Error> {
        self.send(Method::DELETE, path, Bytes::new()).await
    }

    /// Returns the last JSON value of a successful answer. An error for what does not exist has the code `NotFound`.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Value, Error> {
        let failed = |code, cause: &dyn Display| {
            Error::from(ApiError::new(
                code,
                format!("Docker has failed `{method} /{path}`: {cause}"),
            ))
        };
        let unavailable = |cause: &dyn Display| failed(Code::EngineUnavailable, cause);

        let exchange = async {
            let request = Request::builder().method(method.clone()).uri(format!("/v1.44/{path}"));
            let body = Full::new(body).map_err(Into::into).boxed_unsync();
            let request = request.header(CONTENT_TYPE, "application/json").body(body);

            let response = self.docker.relay(request.map_err(|error| unavailable(&error))?).await?;
            let status = response.status();
            let bytes = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
            let bytes = bytes.map_err(|error| unavailable(&error))?.to_bytes();

            let last = serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>().last();
            let value = last.transpose().map_err(|error| unavailable(&error))?.unwrap_or_default();
            let message = value["message"].as_str().unwrap_or(status.as_str());
            match status {
                _ if status.is_success() => Ok(value),
                StatusCode::NOT_FOUND => Err(failed(Code::NotFound, &message)),
                _ => Err(unavailable(&message)),
            }
        };
        tokio::time::timeout(TIMEOUT, exchange).await.map_err(|error| unavailable(&error))?
    }
}
