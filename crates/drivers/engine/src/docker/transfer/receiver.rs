//! A registry on loopback that takes one push from the engine.
//!
//! An export reads every layer, which takes seconds with the containerd store. A push asks first
//! which blobs are missing.
//!
//! Every user of the machine can reach the port. Uploads are therefore kept under the digests of their
//! contents, and only those that the image names are used.

use std::{
    collections::{BTreeSet, HashMap},
    convert::Infallible,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header::LOCATION};
use http_body_util::{BodyExt as _, Empty};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use sha2::{Digest as _, Sha256};
use tokio::{net::TcpListener, sync::Semaphore, task::JoinSet};

/// The uploads stay in memory, because the engine gives up on a registry that is as slow as a link may be.
const MAX_BYTES: usize = 64 << 20;

/// Contents by digest.
pub(super) type Blobs = HashMap<String, Bytes>;

/// The blobs for which `HEAD` returns 200, so that the engine skips their upload.
pub(super) enum Known {
    All,
    Digests(BTreeSet<String>),
}

pub(super) struct Receiver {
    listener: TcpListener,
    state: Arc<State>,
}

struct State {
    known: Known,
    blobs: Mutex<Blobs>,
    free_bytes: Semaphore,
}

impl Receiver {
    pub(super) async fn bind(known: Known) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let state = State { known, blobs: Mutex::default(), free_bytes: Semaphore::new(MAX_BYTES) };
        Ok(Self { listener, state: Arc::new(state) })
    }

    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `push` ends. Returns the blobs and manifests.
    pub(super) async fn during(
        self,
        push: impl Future<Output = io::Result<()>>,
    ) -> io::Result<Blobs> {
        let (mut push, mut connections) = (std::pin::pin!(push), JoinSet::new());
        loop {
            tokio::select! {
                pushed = &mut push => break pushed?,
                accepted = self.listener.accept() => {
                    let state = Arc::clone(&self.state);
                    let service = service_fn(move |request| answer(Arc::clone(&state), request));
                    let socket = TokioIo::new(accepted?.0);
                    connections.spawn(http1::Builder::new().serve_connection(socket, service));
                }
            }
        }
        let mut blobs = self.state.blobs.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(std::mem::take(&mut *blobs))
    }
}

async fn answer(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<Response<Empty<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let blob = head.uri.path().rsplit_once("/blobs/").map(|(_, digest)| digest);

    let response = Response::builder();
    let response = match (head.method, blob) {
        (Method::HEAD, Some(digest)) if state.knows(digest) => response.status(StatusCode::OK),
        (Method::POST, Some(_)) => {
            response.status(StatusCode::ACCEPTED).header(LOCATION, head.uri.path())
        }
        (Method::PUT, _) => match state.keep(body).await {
            Some(digest) => {
                response.status(StatusCode::CREATED).header("docker-content-digest", digest)
            }
            None => response.status(StatusCode::PAYLOAD_TOO_LARGE),
        },
        _ => response.status(StatusCode::NOT_FOUND),
    };
    Ok(response.body(Empty::new()).unwrap_or_default())
}

impl State {
    fn knows(&self, digest: &str) -> bool {
        match &self.known {
            Known::All => true,
            Known::Digests(digests) => digests.contains(digest),
        }
    }

    /// Returns the digest of an upload, unless it is too large or incomplete.
    async fn keep(&self, body: Incoming) -> Option<String> {
        let size = u32::try_from(body.size_hint().exact()?).ok()?;
        self.free_bytes.try_acquire_many(size).ok()?.forget();

        let bytes = body.collect().await.ok()?.to_bytes();
        let hash = move || (format!("sha256:{}", hex::encode(Sha256::digest(&bytes))), bytes);
        let (digest, bytes) = tokio::task::spawn_blocking(hash).await.ok()?;
        self.blobs.lock().unwrap_or_else(PoisonError::into_inner).insert(digest.clone(), bytes);
        Some(digest)
    }
}
