//! A fake control API that responds through a callback, and a context for it.

use std::{
    convert::Infallible,
    net::TcpListener,
    sync::{Arc, Mutex},
    time::Duration,
};

use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::Timestamp;
use smr_pki::{Authority, Context, ContextStore, Role, Subject};

use crate::run::Sandbox;

const DAY: Duration = Duration::from_hours(24);

/// A request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The request line, such as `GET /api/v1/nodes?stale=true`.
    pub(crate) line: String,
    pub(crate) body: String,
}

impl Request {
    pub(crate) fn is(&self, line: &str) -> bool {
        self.line == line
    }
}

/// Status and body.
pub(crate) type Answer = (u16, String);

pub(crate) fn ok(body: &serde_json::Value) -> Answer {
    (200, body.to_string())
}

/// Builds a finite stream with one JSON document per line.
pub(crate) fn stream(items: &[serde_json::Value]) -> Answer {
    let lines = items.iter().map(|item| format!("{item}\n"));
    (200, lines.collect())
}

pub(crate) fn error(status: u16, code: &str, message: &str) -> Answer {
    let hint = "do what helps";
    let error = serde_json::json!({ "code": code, "message": message, "hint": hint });
    (status, serde_json::json!({ "error": error }).to_string())
}

/// The fake server, which records its requests.
pub(crate) struct Fake {
    asked: Arc<Mutex<Vec<Request>>>,
    port: u16,
}

impl Fake {
    /// Starts the server and makes it the active context. It runs until the test ends.
    pub(crate) fn start(
        place: &Sandbox,
        respond: impl Fn(&Request) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let now = Timestamp::now();
        let authority = Authority::create(DAY, now).unwrap();
        let node = Subject::node("n1", &[], &[]).unwrap();
        let tls = smr_pki::server_config(&authority.issue(&node, DAY, now).unwrap()).unwrap();
        let user = Subject::user("me", Role::Admin).unwrap();
        let bundle = authority.issue(&user, DAY, now).unwrap().bundle();
        let listener = TcpListener::bind("localhost:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let contexts = ContextStore::open(place.home().join(".smrctl/contexts"));
        let api = format!("https://localhost:{port}");
        contexts.save(&Context::new("fake", &api, bundle).unwrap()).unwrap();
        contexts.switch("fake").unwrap();
        let asked: Arc<Mutex<Vec<Request>>> = Arc::default();
        let log = Arc::clone(&asked);
        let respond = Arc::new(move |request: Request| {
            // Every command asks this, at no fixed point among its other requests.
            if request.is("GET /api/v1/version") {
                return ok(
                    &serde_json::json!({"version": env!("CARGO_PKG_VERSION"), "node": "n1"}),
                );
            }
            log.lock().unwrap().push(request.clone());
            respond(&request)
        });

        std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(serve(listener, tls.into(), respond));
        });
        Self { asked, port }
    }

    /// Returns the request lines received so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|request| request.line.clone()).collect()
    }

    /// Replaces the address, which differs between runs.
    pub(crate) fn clean(&self, text: &str) -> String {
        text.replace(&format!("localhost:{}", self.port), "FAKE")
    }
}

type Responder = Arc<dyn Fn(Request) -> Answer + Send + Sync>;

async fn serve(listener: TcpListener, tls: tokio_rustls::TlsAcceptor, respond: Responder) {
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();

    while let Ok((stream, _)) = listener.accept().await {
        let (handshake, respond) = (tls.accept(stream), Arc::clone(&respond));
        tokio::spawn(async move {
            let Ok(stream) = handshake.await else { return };
            let service = service_fn(|request| answer(request, Arc::clone(&respond)));
            let _ = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn answer(
    request: hyper::Request<Incoming>,
    respond: Responder,
) -> Result<hyper::Response<String>, Infallible> {
    let line = format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
    let body = request.into_body().collect().await.map(|it| it.to_bytes()).unwrap_or_default();
    let request = Request { line, body: String::from_utf8_lossy(&body).into_owned() };

    // A callback may block.
    let (status, body) = tokio::task::spawn_blocking(move || respond(request)).await.unwrap();
    Ok(hyper::Response::builder().status(status).body(body).unwrap())
}
