//! Connects Docker's API to its two ways in: the Unix socket and the port of the control API.

use std::{io, path::Path};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use smr_config::Config;
use smr_control::{Actor, RelayBody};
use smr_docker_api::{DockerApi, SocketFile, SocketServer};
use smr_server::DockerHandler;

/// Docker's API as the control API's server sees it.
pub(super) struct OnControlPort(pub(super) DockerApi);

impl DockerHandler for OnControlPort {
    fn serves(&self, path: &str) -> bool {
        DockerApi::serves(path)
    }

    fn handle(
        &self,
        actor: Actor,
        request: Request<RelayBody>,
        ended: BoxFuture<'static, String>,
    ) -> BoxFuture<'_, Response<RelayBody>> {
        Box::pin(self.0.handle(actor, request, ended))
    }
}

/// Starts the socket. The node is useful without it, so a failure is only logged.
pub(super) fn start_socket(config: &Config, api: DockerApi) -> Option<SocketServer> {
    let engine_socket = Path::new(config.docker.host.trim_start_matches("unix://"));
    let group = SocketFile::group_id(&config.docker_api.group, engine_socket).unwrap_or_else(|error| {
        tracing::warn!(%error, "only the node's user can use Docker's API on its socket; set `docker_api.group`");
        None
    });
    let mut path = config.docker_api.socket.clone();
    let mut bound = SocketFile::bind(&path, group);
    // Only root can write to `/run`.
    if bound.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        path = config.data.dir.join("docker.sock");
        bound = SocketFile::bind(&path, None);
    }
    let path = path.display();
    match bound {
        Ok(bound) => {
            tracing::info!(%path, "serving Docker's API");
            Some(SocketServer::start(bound, api))
        }
        Err(error) => {
            tracing::warn!(%path, %error, "cannot serve Docker's API on its socket; set `docker_api.socket`");
            None
        }
    }
}
