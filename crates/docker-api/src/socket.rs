//! Serves the API on a Unix socket.

use std::{
    convert::Infallible,
    fs, io,
    os::unix::fs::{FileTypeExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use hyper::{body::Incoming, service::Service};
use smr_control::Actor;
use smr_listener::{Http, ShutdownSignals};
use smr_pki::Role;
use tokio::net::{UnixListener, UnixStream};

use crate::DockerApi;

/// How long an idle connection stays open. Go clients reuse one for 30 seconds, and a request fails
/// if the server closes it at that moment.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The API on its Unix socket.
pub struct SocketServer {
    path: PathBuf,
    signals: ShutdownSignals,
}

impl SocketServer {
    /// Creates the socket and its directory, replacing a socket that nothing listens on.
    pub fn start(path: &Path, api: DockerApi) -> io::Result<Self> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let is_socket = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket());
        if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        let signals = ShutdownSignals::default();
        tokio::spawn(accept(listener, api, signals.clone()));
        Ok(Self { path: path.to_owned(), signals })
    }

    /// Removes the socket and closes its connections.
    pub async fn shutdown(self) {
        let _ = fs::remove_file(&self.path);
        self.signals.abort.cancel();
    }
}

async fn accept(listener: UnixListener, api: DockerApi, signals: ShutdownSignals) {
    let http = Arc::new(Http::new(IDLE_TIMEOUT));
    while let Some(Ok((stream, _))) = signals.abort.run_until_cancelled(listener.accept()).await {
        tokio::spawn(serve(stream, Arc::clone(&http), api.clone(), signals.clone()));
    }
}

async fn serve(stream: UnixStream, http: Arc<Http>, api: DockerApi, signals: ShutdownSignals) {
    let Ok(user) = stream.peer_cred() else { return };
    // A user who may use Docker is root on the node anyway.
    let actor = Actor { name: format!("uid-{}", user.uid()), role: Role::Admin };
    http.serve_stream(stream, signals, service(api, actor)).await;
}

/// The body of a response. With a boxed error type, the compiler cannot prove that the connection
/// is `Send`.
type ResponseBody = UnsyncBoxBody<Bytes, io::Error>;

fn service(
    api: DockerApi,
    actor: Actor,
) -> impl Service<
    Request<Incoming>,
    Response = Response<ResponseBody>,
    Error = Infallible,
    Future: Send + 'static,
> + Send
+ 'static {
    hyper::service::service_fn(move |request: Request<Incoming>| {
        let (api, actor) = (api.clone(), actor.clone());
        let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        async move {
            let response = api.handle(actor, request).await;
            Ok(response.map(|body| body.map_err(io::Error::other).boxed_unsync()))
        }
        .boxed()
    })
}
