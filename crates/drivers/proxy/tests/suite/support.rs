//! A running proxy, backends that a test controls, and clients.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, request::Builder};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use smr_proxy::{Backend, Limits, Options, Proxy, Route, Target};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::mpsc,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

pub(crate) type Body = BoxBody<Bytes, Infallible>;

/// A timeout that a test waits for.
pub(crate) const SHORT: Duration = Duration::from_millis(200);

/// A timeout that must not expire during a test.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

/// Fails the test instead of letting it hang.
pub(crate) async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("nothing happened in time")
}

pub(crate) async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns an address that refuses connections until the socket listens.
pub(crate) fn refusing() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

pub(crate) async fn accept(listener: &TcpListener) -> TcpStream {
    soon(listener.accept()).await.unwrap().0
}

pub(crate) struct Running {
    pub(crate) proxy: Proxy,
    pub(crate) http: SocketAddr,
    pub(crate) https: SocketAddr,
    pub(crate) shutdown: CancellationToken,
    pub(crate) task: JoinHandle<()>,
}

pub(crate) async fn start(routes: Vec<Route>) -> Running {
    start_with(routes, |_| {}).await
}

pub(crate) async fn start_with(routes: Vec<Route>, adjust: impl FnOnce(&mut Options)) -> Running {
    let limits = Limits {
        header_timeout: NEVER,
        idle_timeout: NEVER,
        backend_wait: NEVER,
        shutdown_grace: NEVER,
        ..Limits::default()
    };
    let mut options = Options { limits, ..Options::default() };
    adjust(&mut options);
    let proxy = Proxy::new(options);
    proxy.set_routes(routes);
    let ((plain, http), (secure, https)) = (listen().await, listen().await);
    let shutdown = CancellationToken::new();
    let task = tokio::spawn({
        let (proxy, shutdown) = (proxy.clone(), shutdown.clone());
        async move { proxy.serve(vec![plain], vec![secure], shutdown).await }
    });
    Running { proxy, http, https, shutdown, task }
}

impl Running {
    /// Sends a request on a new HTTP/1 connection.
    pub(crate) fn send(&self, request: Builder, body: Body) -> JoinHandle<Response<Incoming>> {
        let address = self.http;
        tokio::spawn(async move {
            send_http1(TcpStream::connect(address).await.unwrap(), request, body).await
        })
    }

    pub(crate) async fn ask(&self, request: Builder) -> Answer {
        answer(self.send(request, full(""))).await
    }

    /// Checks that the operator learns this cause of a 503, and the visitor does not.
    pub(crate) async fn assert_unavailable(&self, host: &str, cause: &str) {
        let page = self.ask(get(host, "/")).await;
        page.assert(503, "Try again");
        assert!(
            page.header("retry-after") == "5"
                && !page.text.contains(cause)
                && !page.text.contains("shop/web")
        );
        let problems = soon(self.proxy.problems()).await;
        assert!(matches!(&*problems, [only] if only.message.contains(cause)), "{problems:?}");
    }

    /// Opens a connection and writes `text` to it.
    pub(crate) async fn raw(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    pub(crate) async fn http2(&self) -> http2::SendRequest<Body> {
        connect_http2(TcpStream::connect(self.http).await.unwrap()).await
    }
}

pub(crate) async fn send_http1(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Builder,
    body: Body,
) -> Response<Incoming> {
    let (mut sender, driver) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driver);
    soon(sender.send_request(request.body(body).unwrap())).await.unwrap()
}

pub(crate) async fn connect_http2(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> http2::SendRequest<Body> {
    let (sender, driver) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driver);
    sender
}

pub(crate) async fn ask_http2(sender: &mut http2::SendRequest<Body>, request: Builder) -> Answer {
    read(soon(sender.send_request(request.body(full("")).unwrap())).await.unwrap()).await
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    #[track_caller]
    pub(crate) fn assert(&self, status: u16, text: &str) {
        assert!(self.status == status && self.text.contains(text), "{self:?}");
    }
}

pub(crate) async fn read(response: Response<Incoming>) -> Answer {
    let (head, body) = response.into_parts();
    let text = String::from_utf8(soon(body.collect()).await.unwrap().to_bytes().into()).unwrap();
    Answer { status: head.status.as_u16(), headers: head.headers, text }
}

pub(crate) async fn answer(sent: JoinHandle<Response<Incoming>>) -> Answer {
    read(sent.await.unwrap()).await
}

pub(crate) fn get(host: &str, path: &str) -> Builder {
    Request::get(path).header("host", host)
}

pub(crate) fn full(text: impl Into<Bytes>) -> Body {
    Full::new(text.into()).boxed()
}

/// Returns a body of unknown length that ends when the sender is dropped.
pub(crate) fn channel() -> (mpsc::UnboundedSender<Frame<Bytes>>, Body) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let frames = futures_util::stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|frame| frame.map(Ok))
    });
    (sender, StreamBody::new(frames).boxed())
}

/// Returns a plain HTTP route.
pub(crate) fn route(host: &str, backends: &[SocketAddr]) -> Route {
    let backend =
        |address: &SocketAddr| Backend { address: *address, id: format!("web-{address}") };
    route_to(host, Target::Replicas(backends.iter().map(backend).collect()))
}

pub(crate) fn route_to(host: &str, target: Target) -> Route {
    Route { tls: false, ..Route::new(host, "containers/shop/web", target) }
}

/// Serves HTTP/1 and HTTP/2. The handler also gets the address of the connection's other end.
pub(crate) fn serve<F: Future<Output = Response<Body>> + Send + 'static>(
    listener: TcpListener,
    handler: impl Fn(Request<Incoming>, SocketAddr) -> F + Send + Sync + 'static,
) {
    let handler = Arc::new(handler);
    tokio::spawn(async move {
        while let Ok((stream, peer)) = listener.accept().await {
            let handler = Arc::clone(&handler);
            let service = service_fn(move |request| {
                let response = handler(request, peer);
                async { Ok::<_, Infallible>(response.await) }
            });
            tokio::spawn(async move {
                let builder = auto::Builder::new(TokioExecutor::new());
                let _ = builder.serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
}

/// Responds with the request's body, and describes the rest in `seen-*` headers.
pub(crate) fn serve_echo(listener: TcpListener, name: &'static str) {
    serve(listener, move |request, peer| async move {
        let (head, body) = request.into_parts();
        let mut response = Response::builder()
            .header("backend", name)
            .header("seen-peer", peer.to_string())
            .header("seen-line", format!("{} {} {:?}", head.method, head.uri, head.version));
        for (name, value) in &head.headers {
            response = response.header(format!("seen-{name}"), value);
        }
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        response.body(full(body)).unwrap()
    });
}

pub(crate) async fn echo(name: &'static str) -> SocketAddr {
    let (listener, address) = listen().await;
    serve_echo(listener, name);
    address
}

/// Reads up to and including `end`.
pub(crate) async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let byte = soon(stream.read_u8()).await;
        text.push(byte.unwrap_or_else(|error| panic!("{error} after {text:?}")).into());
    }
    text
}

pub(crate) async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    read_until(stream, "\r\n\r\n").await
}

/// Reads until the peer closes or resets the connection.
pub(crate) async fn read_rest(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = soon(stream.read_to_end(&mut bytes)).await {
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(crate) async fn write(stream: &mut (impl AsyncWrite + Unpin), text: &str) {
    soon(stream.write_all(text.as_bytes())).await.unwrap();
}

pub(crate) const GET: &str = "GET / HTTP/1.1\r\nhost: shop.test\r\n\r\n";
pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
