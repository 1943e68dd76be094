//! The entry point for requests from any listener.

use std::sync::Arc;

use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use percent_encoding::percent_decode_str;
use smr_control::{Actor, Control, EngineRelay, RelayBody, Runtime};
use smr_docker_spec::{ApiVersion, Query};

use crate::{
    call::Call,
    reply::{Failure, Reply},
    route,
};

/// Docker's API for the cluster. Clones share the same state.
#[derive(Clone)]
pub struct DockerApi {
    pub(crate) control: Control,
    pub(crate) runtime: Runtime,
    pub(crate) engines: Arc<dyn EngineRelay>,
    pub(crate) image_configs: Arc<crate::inspect::ImageConfigs>,
}

impl DockerApi {
    /// Creates the API.
    pub fn new(control: Control, runtime: Runtime, engines: Arc<dyn EngineRelay>) -> Self {
        Self { control, runtime, engines, image_configs: Arc::default() }
    }

    /// Answers a request from an authenticated caller.
    pub async fn handle(&self, actor: Actor, request: Request<RelayBody>) -> Response<RelayBody> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let mut response =
            self.dispatch(actor, request).await.unwrap_or_else(Failure::into_response);
        tracing::debug!(%method, path = uri.path(), status = response.status().as_u16(), "answered");
        let headers = response.headers_mut();
        if let Ok(version) = HeaderValue::try_from(ApiVersion::CURRENT.to_string()) {
            headers.insert("api-version", version);
        }
        headers.insert("ostype", HeaderValue::from_static("linux"));
        headers.insert("docker-experimental", HeaderValue::from_static("false"));
        headers.insert(header::SERVER, HeaderValue::from_static("smr"));
        response
    }

    async fn dispatch(&self, actor: Actor, request: Request<RelayBody>) -> Reply {
        let (mut parts, body) = request.into_parts();
        let (version, path) = ApiVersion::split_path(parts.uri.path());
        if version < ApiVersion::OLDEST {
            return Err(Failure::invalid(format!(
                "client version {version} is too old. Minimum supported API version is {}, please upgrade your \
                 client to a newer version",
                ApiVersion::OLDEST
            )));
        }
        let (route, name) = route::find(parts.method.as_str(), path)
            .ok_or_else(|| Failure::not_found("page not found"))?;
        if !route.access.allows(actor.role) {
            let (role, user, method) = (actor.role, &actor.name, &parts.method);
            let message = format!("role `{role}` of `{user}` is not allowed to {method} {path}");
            return Err(Failure::new(StatusCode::FORBIDDEN, message));
        }
        let call = Call {
            api: self.clone(),
            actor,
            version,
            name: percent_decode_str(name).decode_utf8_lossy().into_owned(),
            query: Query::parse(parts.uri.query().unwrap_or_default()),
            upgrade: parts.extensions.remove::<OnUpgrade>(),
            method: parts.method,
            headers: parts.headers,
        };
        (route.handler)(call, body).await
    }
}
