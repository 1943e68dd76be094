//! A TLS server that responds through a callback.

use std::{
    convert::Infallible,
    future::Future,
    io,
    net::TcpListener as StdListener,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    service::service_fn,
    upgrade::Upgraded,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use jiff::Timestamp;
use smr_client::{Client, Options};
use smr_pki::{Authority, Context, Credentials, Role, Subject};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{handshake::derive_accept_key, protocol},
};

const DAY: Duration = Duration::from_hours(24);

/// A test cluster's CA.
pub(crate) struct World {
    authority: Authority,
}

impl World {
    pub(crate) fn new() -> Self {
        Self { authority: Authority::create(DAY, Timestamp::now()).unwrap() }
    }

    fn user(&self) -> Credentials {
        let subject = Subject::user("me", Role::Admin).unwrap();
        self.authority.issue(&subject, DAY, Timestamp::now()).unwrap()
    }

    pub(crate) fn client(&self, port: u16) -> Client {
        self.client_with(port, Options::default())
    }

    pub(crate) fn client_with(&self, port: u16, options: Options) -> Client {
        client(&self.user(), port, options)
    }

    /// Creates a client that trusts this CA's server but presents a certificate from another CA.
    pub(crate) fn client_with_certificate_of(&self, other: &World, port: u16) -> Client {
        use smr_pki::ExposeSecret as _;
        let bundle = other.user().bundle().expose_secret().to_owned();
        let own = self.authority.certificate_pem();
        let theirs = other.authority.certificate_pem();
        let mixed = bundle.replace(theirs.trim(), own.trim());
        client(&Credentials::from_bundle(&mixed, "the test").unwrap(), port, Options::default())
    }
}

fn client(credentials: &Credentials, port: u16, options: Options) -> Client {
    let context = Context::new("fake", &format!("https://localhost:{port}"), credentials.bundle());
    Client::new(&context.unwrap(), options).unwrap()
}

pub(crate) struct Request {
    pub(crate) line: String,
    pub(crate) body: String,
}

type Body = StreamBody<futures_util::stream::BoxStream<'static, io::Result<Frame<Bytes>>>>;

/// A response, or `None` if there never is one.
pub(crate) type Answer = Option<Response<Body>>;

pub(crate) fn answer(status: u16, body: &str) -> Answer {
    let mut response = stream(&[body], false)?;
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    Some(response)
}

pub(crate) fn ok(body: &str) -> Answer {
    answer(200, body)
}

/// Builds a body of several chunks, which ends in an error if `cut` is set.
pub(crate) fn stream(pieces: &[&str], cut: bool) -> Answer {
    let frames = pieces.iter().map(|piece| Ok(Frame::data(Bytes::from(piece.to_string()))));
    let frames: Vec<_> = frames.chain(cut.then(|| Err(io::Error::other("cut")))).collect();

    // A reset would discard what the connection has not written yet.
    let one_by_one = futures_util::stream::iter(frames).then(async |frame| {
        tokio::task::yield_now().await;
        frame
    });
    Some(Response::new(StreamBody::new(one_by_one.boxed())))
}

pub(crate) fn never() -> Answer {
    None
}

pub(crate) fn unused_port() -> u16 {
    StdListener::bind("localhost:0").unwrap().local_addr().unwrap().port()
}

pub(crate) struct Fake {
    pub(crate) port: u16,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Fake {
    pub(crate) async fn start(
        world: &World,
        respond: impl Fn(Request) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let respond = Arc::new(respond);
        Self::serve(world, move |request| {
            let respond = respond.clone();
            async move {
                let line =
                    format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
                let body = request.into_body().collect().await.unwrap().to_bytes();
                respond(Request { line, body: String::from_utf8_lossy(&body).into_owned() })
            }
        })
        .await
    }

    /// Starts a server that takes websockets over HTTP/1.1 and HTTP/2.
    pub(crate) async fn start_websocket<F: Future<Output = ()> + Send>(
        world: &World,
        talk: impl Fn(WebSocketStream<TokioIo<Upgraded>>) -> F + Send + Sync + 'static,
    ) -> Self {
        let talk = Arc::new(talk);
        Self::serve(world, move |request| {
            let mut response = stream(&[], false).unwrap();
            if request.method() != Method::CONNECT {
                let accept =
                    derive_accept_key(request.headers()[header::SEC_WEBSOCKET_KEY].as_bytes());
                let headers = [
                    (header::SEC_WEBSOCKET_ACCEPT, &*accept),
                    (header::UPGRADE, "websocket"),
                    (header::CONNECTION, "upgrade"),
                ];
                response
                    .headers_mut()
                    .extend(headers.map(|(name, value)| (name, value.parse().unwrap())));
                *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            }

            let talk = talk.clone();
            tokio::spawn(async move {
                let stream = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                talk(WebSocketStream::from_raw_socket(stream, protocol::Role::Server, None).await)
                    .await;
            });
            std::future::ready(Some(response))
        })
        .await
    }

    /// Returns how many connections it has accepted.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }

    async fn serve<F: Future<Output = Answer> + Send + 'static>(
        world: &World,
        handle: impl Fn(http::Request<Incoming>) -> F + Clone + Send + Sync + 'static,
    ) -> Self {
        let subject = Subject::node("n1", &[], &[]).unwrap();
        let node = world.authority.issue(&subject, DAY, Timestamp::now()).unwrap();
        let acceptor = TlsAcceptor::from(smr_pki::server_config(&node).unwrap());
        let listener = TcpListener::bind("localhost:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http2().enable_connect_protocol();
        let service = service_fn(move |request| {
            let answer = handle(request);
            async move {
                let Some(response) = answer.await else { return std::future::pending().await };
                Ok::<_, Infallible>(response)
            }
        });

        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Relaxed);
                let (handshake, builder, service) =
                    (acceptor.accept(stream), builder.clone(), service.clone());
                tokio::spawn(async move {
                    if let Ok(stream) = handshake.await {
                        let _ = builder
                            .serve_connection_with_upgrades(TokioIo::new(stream), service)
                            .await;
                    }
                });
            }
        });
        Self { port, connections, task }
    }
}
