//! Serves the API on a Unix socket.

use std::{convert::Infallible, io, os::fd::AsFd as _, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use hyper::{body::Incoming, service::Service};
use smr_control::Actor;
use smr_listener::{
    Admission, ClientId, Counted, Http, Permitted, Priority, Quota, Quotas, Refusal,
    ShutdownSignals,
};
use smr_pki::Role;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::mpsc,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{Connection, DockerApi, MountedListener};

/// How long an idle connection stays open. Go clients reuse one for 30 seconds, and a request fails
/// if the server closes it at that moment.
pub const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// The connections per user and in total. `docker stats` opens one connection per container.
const CONNECTIONS: Quota = Quota::new(4096, 6144);
/// The same for the sockets that containers mount, where an object is one user.
const MOUNTED_CONNECTIONS: Quota = Quota::new(1024, 3072);
/// The retry delay when file descriptors are exhausted; there is no event for their release.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The API on its Unix socket.
pub struct SocketServer {
    signals: ShutdownSignals,
    tasks: TaskTracker,
}

impl SocketServer {
    /// Serves the API on a socket that [`crate::SocketFile::bind`] has created.
    pub fn start(listener: UnixListener, api: DockerApi) -> Self {
        let acceptor = Acceptor::new(api, CONNECTIONS);
        let server = acceptor.server();
        server.tasks.spawn(async move { acceptor.accept(listener, None).await });
        server
    }

    /// Serves the API on each socket that [`crate::MountedSockets`] creates.
    pub fn start_mounted(
        mut sockets: mpsc::UnboundedReceiver<MountedListener>,
        api: DockerApi,
    ) -> Self {
        let acceptor =
            Arc::new(Acceptor::new(DockerApi { is_mounted: true, ..api }, MOUNTED_CONNECTIONS));
        let server = acceptor.server();
        server.tasks.spawn(async move {
            let closed = &acceptor.signals.closed;
            while let Some(Some(socket)) = closed.run_until_cancelled(sockets.recv()).await {
                let (MountedListener { listener, actor, removed }, own) =
                    (socket, Arc::clone(&acceptor));
                acceptor.tasks.spawn(async move {
                    removed.run_until_cancelled(own.accept(listener, Some(actor))).await
                });
            }
        });
        server
    }

    /// Stops accepting, ends the streams, and gives other requests up to `grace` to finish.
    pub async fn shutdown(self, grace: Duration) {
        self.signals.closed.cancel();
        self.tasks.close();
        let _ = tokio::time::timeout(grace, self.tasks.wait()).await;
        self.signals.abort.cancel();
    }
}

/// What the sockets of one server share.
struct Acceptor {
    api: DockerApi,
    http: Arc<Http>,
    admission: Admission,
    signals: ShutdownSignals,
    tasks: TaskTracker,
}

impl Acceptor {
    fn new(api: DockerApi, connections: Quota) -> Self {
        Self {
            api,
            http: Arc::new(Http::new(IDLE_TIMEOUT)),
            admission: Admission::new(Quotas::for_connections(connections)),
            signals: ShutdownSignals::default(),
            tasks: TaskTracker::new(),
        }
    }

    fn server(&self) -> SocketServer {
        SocketServer { signals: self.signals.clone(), tasks: self.tasks.clone() }
    }

    /// Serves every client as `owner`, or else as an administrator.
    async fn accept(&self, listener: UnixListener, owner: Option<Actor>) {
        let Self { api, http, admission, signals, tasks } = self;
        while let Some(accepted) = signals.closed.run_until_cancelled(listener.accept()).await {
            match accepted.and_then(|(it, _)| Ok((it.peer_cred()?.uid(), second_handle(&it)?, it)))
            {
                Ok((uid, connection, stream)) => {
                    let abandon = connection.abandon.clone();
                    // A user who may use Docker is root on the node anyway.
                    let name = || if uid == 0 { "root".to_owned() } else { format!("uid-{uid}") };
                    let user = || Actor { name: name(), role: Role::Admin };
                    let actor = owner.clone().unwrap_or_else(user);
                    let client = ClientId::Named(actor.name.clone());
                    let Some(pass) = admission.admit(client, Priority::High) else { continue };
                    let stream = Permitted::new(stream, pass.clone(), |it: &UnixStream| {
                        it.try_write(&[]).err()
                    });
                    let service = service(api.clone(), actor, connection, signals.closed.clone());
                    let service = Counted::new(service, pass.clone(), explain);
                    let (http, signals) = (Arc::clone(http), signals.clone());
                    tasks.spawn(async move {
                        let served =
                            pass.limit_if_refused(http.serve_stream(stream, signals, service));
                        abandon.run_until_cancelled(served).await;
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection to Docker's API, retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

fn second_handle(stream: &UnixStream) -> io::Result<Connection> {
    let stream = Arc::new(stream.as_fd().try_clone_to_owned()?.into());
    Ok(Connection { stream, abandon: CancellationToken::new() })
}

/// The body of a response. With a boxed error type, the compiler cannot prove that the connection
/// is `Send`.
type ResponseBody = UnsyncBoxBody<Bytes, io::Error>;

fn explain(refusal: Refusal) -> Response<ResponseBody> {
    let error = serde_json::json!({ "message": format!("{refusal}; {}", refusal.hint()) });
    let body = Full::new(Bytes::from(error.to_string())).map_err(|never| match never {});
    let mut response = Response::new(body.boxed_unsync());
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn service(
    api: DockerApi,
    actor: Actor,
    connection: Connection,
    closed: CancellationToken,
) -> impl Service<
    Request<Incoming>,
    Response = Response<ResponseBody>,
    Error = Infallible,
    Future: Send + 'static,
> + Send
+ 'static {
    hyper::service::service_fn(move |request: Request<Incoming>| {
        let (api, actor) = (api.clone(), actor.clone());
        let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        request.extensions_mut().insert(connection.clone());
        let ended = closed.clone().cancelled_owned().map(|()| "the node is stopping".to_owned());
        async move {
            let response = api.handle(actor, request, ended.boxed()).await;
            Ok(response.map(|body| body.map_err(io::Error::other).boxed_unsync()))
        }
        .boxed()
    })
}
