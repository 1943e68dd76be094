//! Serves Docker's API on its two endpoints: the Unix socket and the port of the control API.

use std::{io, os::unix::net::UnixListener, path::Path};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use smr_config::Config;
use smr_control::{Actor, RelayBody};
use smr_docker_api::{DockerApi, SocketFile, SocketServer};
use smr_server::DockerHandler;

/// Adapts Docker's API to the server of the control API.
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

/// The listening socket. It stays open while `docker swarm` restarts the node's components, so that
/// clients wait in its backlog.
pub(super) type Socket = Option<(SocketFile, UnixListener)>;

/// Starts serving on the socket. The node works without the socket, so a failure is only logged.
pub(super) fn start_socket(
    config: &Config,
    api: DockerApi,
    socket: &mut Socket,
) -> Option<SocketServer> {
    if socket.is_none() {
        *socket = bind(config);
    }
    let listener = socket.as_ref()?.1.try_clone().and_then(tokio::net::UnixListener::from_std);
    let listener =
        listener.inspect_err(|error| tracing::warn!(%error, "cannot serve Docker's API"));
    Some(SocketServer::start(listener.ok()?, api))
}

fn bind(config: &Config) -> Socket {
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
    match bound.and_then(|(file, listener)| Ok((file, listener.into_std()?))) {
        Ok(bound) => {
            tracing::info!(%path, "serving Docker's API");
            Some(bound)
        }
        Err(error) => {
            tracing::warn!(%path, %error, "cannot serve Docker's API on its socket; set `docker_api.socket`");
            None
        }
    }
}
