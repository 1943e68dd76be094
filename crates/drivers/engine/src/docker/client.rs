//! The connection to a Docker API. It is opened lazily, pooled, and renegotiated after the engine
//! is restarted or replaced.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use bollard::{
    API_DEFAULT_VERSION, BollardRequest, Docker, errors::Error as ApiError, models::ImageInspect,
};
use futures_util::TryFutureExt;
use http::{HeaderValue, Uri};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connect, HttpConnector},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use tokio::net::UnixStream;

use super::{
    failure::{OperationContext, classify, is_version_mismatch},
    shared_lookups::SharedLookups,
    socket::SocketActivationGuard,
};
use crate::error::Error;

/// The address of an engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Endpoint {
    /// A Unix socket path.
    Unix(PathBuf),
    /// `host:port`, without encryption.
    Tcp(String),
}

impl Endpoint {
    pub(super) fn parse(text: &str) -> Self {
        for scheme in ["tcp://", "http://"] {
            if let Some(address) = text.strip_prefix(scheme) {
                return Self::Tcp(address.trim_end_matches('/').to_owned());
            }
        }
        Self::Unix(PathBuf::from(text.strip_prefix("unix://").unwrap_or(text)))
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
        }
    }
}

/// A version of the API, for example 1.41.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ApiVersion(pub(super) usize, pub(super) usize);

impl ApiVersion {
    /// A version below all real ones.
    pub(super) const OLDEST: Self = Self(0, 0);
    /// First version that can choose the network with the default route.
    pub(super) const GATEWAY_PRIORITY: Self = Self(1, 48);
    /// First version in which interface sysctls are endpoint options.
    pub(super) const ENDPOINT_SYSCTLS: Self = Self(1, 48);
    /// First version that can name a container's interface.
    pub(super) const INTERFACE_NAME: Self = Self(1, 48);
    /// First version in which each endpoint has its own MAC address.
    pub(super) const ENDPOINT_MAC_ADDRESS: Self = Self(1, 44);
    /// First version that passes annotations to the runtime.
    pub(super) const ANNOTATIONS: Self = Self(1, 43);
    /// First version that can mount a directory of a volume.
    pub(super) const VOLUME_SUBPATH: Self = Self(1, 45);
    /// First version that can make the mounts below a bind mount read-only.
    pub(super) const RECURSIVE_READ_ONLY: Self = Self(1, 44);
    /// First version that names layers by digest in image archives.
    pub(super) const ARCHIVE_OF_BLOBS: Self = Self(1, 44);
    /// First version that can create a container with several networks.
    pub(super) const MANY_NETWORKS: Self = Self(1, 44);
    /// First version known not to deadlock when a container is paused while an exec starts.
    pub(super) const PAUSE_DURING_EXEC: Self = Self(1, 45);
    /// First version whose stop call accepts a signal.
    pub(super) const STOP_SIGNAL: Self = Self(1, 42);

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }
}

impl std::fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// A negotiated connection pool.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) docker: Docker,
    pub(super) version: ApiVersion,
    /// The oldest version that the engine accepts.
    pub(super) min_version: ApiVersion,
}

/// Request timeouts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Timeout of read-only calls.
    pub(super) read: Duration,
    /// Timeout of mutating calls, in addition to any requested wait.
    pub(super) write: Duration,
    /// Maximum time without progress during a pull.
    pub(super) pull_stall: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            read: Duration::from_secs(30),
            write: Duration::from_mins(2),
            pull_stall: Duration::from_mins(5),
        }
    }
}

/// The engine's address and, while it is reachable, a connection pool.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    pub(super) limits: Limits,
    api: RwLock<Option<Arc<Api>>>,
    pub(super) activation_guard: Arc<SocketActivationGuard>,
    pub(super) image_lookups: SharedLookups<ImageInspect>,
}

impl Connection {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        let (limits, guard) = (Limits::default(), Arc::default());
        let image_lookups = SharedLookups::default();
        Self { endpoint, limits, api: RwLock::new(None), activation_guard: guard, image_lookups }
    }

    /// Returns the pool, negotiating one if needed. Callers negotiate concurrently, because
    /// queueing behind a hung engine would add up their timeouts.
    pub(super) async fn api(&self) -> Result<Arc<Api>, Error> {
        let known = self.api.read().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(api) = known {
            return Ok(api);
        }
        let context = OperationContext::engine("report its version");
        let negotiation = negotiate(&self.endpoint, &self.activation_guard);
        let api = match tokio::time::timeout(self.limits.read, negotiation).await {
            Ok(result) => Arc::new(result.map_err(|e| classify(&self.endpoint, &context, e))?),
            Err(_) => return Err(context.timeout(self.limits.read)),
        };
        *self.api.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&api));
        tracing::debug!(endpoint = %self.endpoint, api = %api.version, "connected to engine");
        Ok(api)
    }

    /// Fails if the engine has begun to shut down. It then refuses new connections, but still serves
    /// those in the pool. A container that is started through one of them is left half started, with
    /// mounts that block its removal.
    pub(super) async fn check_listening(&self, context: &OperationContext) -> Result<(), Error> {
        let probed = self.probe_socket().await;
        probed.map_err(|err| classify(&self.endpoint, context, ApiError::IOError { err }))
    }

    /// Returns a check of whether the engine's Unix socket accepts connections.
    pub(super) fn probe_socket(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let (endpoint, guard) = (self.endpoint.clone(), Arc::clone(&self.activation_guard));
        async move {
            let Endpoint::Unix(path) = endpoint else { return Ok(()) };
            guard.check(&path)?;
            match UnixStream::connect(path).await {
                // A full backlog means that the engine is busy.
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
                _ => Ok(()),
            }
        }
    }

    /// Drops the pool, so that the next call negotiates again.
    pub(super) fn invalidate(&self, api: &Arc<Api>) {
        let mut known = self.api.write().unwrap_or_else(PoisonError::into_inner);
        if known.as_ref().is_some_and(|current| Arc::ptr_eq(current, api)) {
            *known = None;
        }
    }

    /// Makes one call with a timeout. Returns API errors unclassified, for callers that interpret
    /// them.
    pub(super) async fn try_call<T, F>(
        &self,
        context: &OperationContext,
        limit: Duration,
        call: impl Fn(Arc<Api>) -> F,
    ) -> Result<Result<T, ApiError>, Error>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut negotiated_again = false;
        loop {
            let api = self.api().await?;
            let outcome = tokio::time::timeout(limit, call(Arc::clone(&api))).await;
            return match outcome {
                Ok(Err(error)) if is_version_mismatch(&error) && !negotiated_again => {
                    self.invalidate(&api);
                    negotiated_again = true;
                    continue;
                }
                Ok(Err(error)) => {
                    if super::failure::is_connection_error(&error) {
                        self.invalidate(&api);
                    }
                    Ok(Err(error))
                }
                Ok(Ok(value)) => Ok(Ok(value)),
                Err(_) => Err(context.timeout(limit)),
            };
        }
    }

    /// Makes one call with a timeout and classifies any error.
    pub(super) async fn call<T, F>(
        &self,
        context: &OperationContext,
        limit: Duration,
        call: impl Fn(Arc<Api>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        self.try_call(context, limit, call).await?.map_err(|e| classify(&self.endpoint, context, e))
    }
}

async fn negotiate(
    endpoint: &Endpoint,
    guard: &Arc<SocketActivationGuard>,
) -> Result<Api, ApiError> {
    let docker = match endpoint {
        Endpoint::Unix(path) => {
            let path: Arc<std::path::Path> = path.as_path().into();
            let guard = Arc::clone(guard);
            let connector = tower::service_fn(move |_: Uri| {
                let (path, guard) = (Arc::clone(&path), Arc::clone(&guard));
                Box::pin(async move {
                    guard.check(&path)?;
                    UnixStream::connect(path).await.map(TokioIo::new)
                })
            });
            pooled(connector, "http://docker")?
        }
        Endpoint::Tcp(address) => {
            let mut connector = HttpConnector::new();
            connector.set_connect_timeout(Some(Duration::from_secs(10)));
            connector.set_keepalive(Some(Duration::from_secs(30)));
            connector.set_nodelay(true);
            pooled(connector, &format!("http://{address}"))?
        }
    };
    let docker = docker.negotiate_version().await?;
    let reported = docker.version().await?;
    // A node that took a cluster for its engine would pass every request on to itself.
    if reported.components.iter().flatten().any(|component| component.name == "smr") {
        let message = "this is the Docker API of a cluster, not an engine; set `docker.host` to the socket of dockerd";
        return Err(ApiError::IOError { err: io::Error::other(message) });
    }
    let min_version = reported.min_api_version.as_deref().and_then(ApiVersion::parse);
    let agreed = docker.client_version();
    let version = ApiVersion(agreed.major_version, agreed.minor_version);
    guard.record_response();
    Ok(Api { docker, version, min_version: min_version.unwrap_or(ApiVersion::OLDEST) })
}

/// Builds a client with connection pooling, which bollard lacks.
/// Bollard's own timeout is effectively disabled, because it has one-second resolution and also
/// applies to streams.
fn pooled<C>(connector: C, base: &str) -> Result<Docker, ApiError>
where
    C: Connect + Clone + Send + Sync + 'static,
{
    const NO_LIMIT: u64 = 10 * 365 * 24 * 3600;
    let client = Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(Duration::from_mins(1))
        .pool_max_idle_per_host(32)
        .build(connector);
    let transport = move |mut request: BollardRequest| {
        url_safe_credentials(&mut request);
        client.request(request).map_err(ApiError::from)
    };
    Docker::connect_with_custom_transport(transport, Some(base), NO_LIMIT, API_DEFAULT_VERSION)
}

/// Converts the auth header to URL-safe base64. Bollard uses the standard alphabet, which engines
/// silently ignore.
fn url_safe_credentials(request: &mut BollardRequest) {
    const NAME: &str = "x-registry-auth";
    let Some(value) = request.headers().get(NAME).and_then(|value| value.to_str().ok()) else {
        return;
    };
    let safe = value.replace('+', "-").replace('/', "_");
    if let Ok(mut value) = HeaderValue::try_from(safe) {
        value.set_sensitive(true);
        request.headers_mut().insert(NAME, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_default_to_unix_sockets() {
        let socket = Endpoint::Unix("/run/docker.sock".into());
        assert_eq!(Endpoint::parse("/run/docker.sock"), socket);
        assert_eq!(Endpoint::parse("unix:///run/docker.sock"), socket);
        assert_eq!(Endpoint::parse("tcp://h:2375"), Endpoint::Tcp("h:2375".into()));
        assert_eq!(Endpoint::parse("http://h:2375/"), Endpoint::Tcp("h:2375".into()));
    }
}
