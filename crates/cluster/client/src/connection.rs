//! The connection to one cluster with one set of credentials: sends requests and reads responses.

use std::{fmt, sync::Arc, time::Duration};

use http::Method;
use reqwest::ResponseBuilderExt as _;
use rustls::{ClientConfig, RootCertStore};
use smr_pki::{Alpn, Context, Credentials};
use smr_wire::{ApiError, Code, ErrorBody};
use tokio::sync::OnceCell;

use crate::{
    endpoints::{Endpoints, PROBE_TIMEOUT},
    error::{Error, transport_error},
    in_process::{self, Connect},
    shared_connection::{SharedConnection, Turn},
};

/// The value of `User-Agent`.
pub(crate) const PRODUCT: &str = concat!("smrctl/", env!("CARGO_PKG_VERSION"));

/// Client timeouts.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Timeout for connecting, including the TLS handshake.
    pub connect: Duration,
    /// How long a response may take to begin, and a complete one to continue.
    pub response: Duration,
    /// Idle timeout for streams. The cluster sends something at least this often.
    pub stream_idle: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(5),
            response: Duration::from_mins(1),
            stream_idle: Duration::from_secs(90),
        }
    }
}

/// A client for one control API. Cheap to clone; connections are pooled and shared.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    transport: Transport,
    endpoints: Arc<Endpoints>,
    options: Options,
    /// Whether reads are served from the node's local copy.
    stale: bool,
    /// The group that lists are restricted to.
    group: Option<String>,
    /// Present if the node's version is checked, and set once that has passed.
    version_check: Option<Arc<OnceCell<()>>>,
    pub(crate) on_change: Option<ChangeHook>,
}

/// Called before each request that changes the cluster.
#[derive(Clone)]
pub(crate) struct ChangeHook(pub(crate) Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for ChangeHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChangeHook")
    }
}

/// The transport for requests.
#[derive(Clone)]
pub(crate) enum Transport {
    /// Over the network.
    Network {
        /// The credentials, for HTTP/1.1.
        tls: Arc<ClientConfig>,
        /// The connection of a user. A node has none: it acts for many users, whose uploads must not wait for each other.
        shared: Option<Arc<SharedConnection>>,
    },
    /// In-process.
    InProcess(Connect),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Network { .. }) { "Network" } else { "InProcess" })
    }
}

impl Client {
    /// Creates a client for a context's cluster.
    ///
    /// # Errors
    /// [`Error::Context`] and [`Error::Credentials`] when the bundle cannot be used.
    pub fn new(context: &Context, options: Options) -> Result<Self, Error> {
        let credentials = context.credentials().map_err(|err| Error::Context(Box::new(err)))?;
        let mut client = Self::with_credentials(context.api_url(), &credentials, options)?;

        if let Transport::Network { tls, shared } = &mut client.transport {
            *shared =
                Some(Arc::new(SharedConnection::new(ClientConfig::clone(tls), options.connect)));
        }
        Ok(client)
    }

    /// Like [`new`](Self::new), but turns to one of the `others` when its node accepts no connection.
    /// `on_switch` receives both URLs. It [checks the node's version](Self::with_version_check).
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn with_failover(
        context: &Context,
        others: Vec<String>,
        on_switch: impl Fn(&str, &str) + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let mut options = Options::default();
        if !others.is_empty() {
            options.connect = PROBE_TIMEOUT;
        }

        let endpoints = Arc::new(Endpoints::new(context.api_url(), others, Box::new(on_switch)));
        Ok(Self { endpoints, ..Self::new(context, options)? }.with_version_check())
    }

    /// Makes requests and streams fail once the node has been silent for this long. It is not for uploads, behind
    /// which a ping can wait much longer.
    #[must_use]
    pub fn with_silence_limit(mut self, limit: Duration) -> Self {
        if let Transport::Network { shared: Some(shared), .. } = &mut self.transport {
            *shared = Arc::new(shared.with_silence_limit(limit));
        }
        self
    }

    /// Creates a client for the control API at `url` (`https://host:port`).
    ///
    /// # Errors
    /// [`Error::Credentials`] when the credentials cannot be used.
    pub fn with_credentials(
        url: &str,
        credentials: &Credentials,
        options: Options,
    ) -> Result<Self, Error> {
        Self::with_tls(url, smr_pki::client_config(credentials, Alpn::Http1), options)
    }

    /// Creates a manager's client for the control API of the restricted worker with this id.
    ///
    /// # Errors
    /// [`Error::Credentials`] when the credentials cannot be used.
    pub fn for_worker(
        (url, id): (&str, u64),
        credentials: &Credentials,
        options: Options,
    ) -> Result<Self, Error> {
        Self::with_tls(url, smr_pki::worker_client_config(credentials, id), options)
    }

    /// Creates a client for the node with this id, at an address that its certificate does not name.
    ///
    /// # Errors
    /// [`Error::Credentials`] when the credentials cannot be used.
    pub fn for_node(
        (url, id): (&str, u64),
        credentials: &Credentials,
        options: Options,
    ) -> Result<Self, Error> {
        Self::with_tls(url, smr_pki::node_client_config(credentials, id), options)
    }

    fn with_tls(
        url: &str,
        tls: Result<ClientConfig, smr_pki::PkiError>,
        options: Options,
    ) -> Result<Self, Error> {
        let tls = tls.map_err(|err| Error::Credentials(Box::new(err)))?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.clone())
            .https_only(true)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(options.connect)
            .user_agent(PRODUCT)
            .build()
            .map_err(|err| transport_error(url, err.into(), true))?;
        let endpoints = Arc::new(Endpoints::single(url));
        Ok(Self {
            http,
            transport: Transport::Network { tls: Arc::new(tls), shared: None },
            endpoints,
            options,
            stale: false,
            group: None,
            version_check: None,
            on_change: None,
        })
    }

    /// Creates a client for a control API in this process. `connect` opens a plain HTTP connection
    /// that carries the caller's identity. `url` is only used in messages.
    ///
    /// # Errors
    /// When the HTTP client cannot be initialised.
    pub fn in_process(url: &str, connect: Connect, options: Options) -> Result<Self, Error> {
        // This HTTP client only builds requests. With no trusted roots, it could not send any.
        let provider = smr_pki::provider();
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|err| transport_error(url, err.into(), true))?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let http = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().build();
        let http = http.map_err(|err| transport_error(url, err.into(), true))?;
        let endpoints = Arc::new(Endpoints::single(url));
        Ok(Self {
            http,
            transport: Transport::InProcess(connect),
            endpoints,
            options,
            stale: false,
            group: None,
            version_check: None,
            on_change: None,
        })
    }

    /// Returns a copy that, if `stale` is set, reads from the local copy of the node at
    /// [`Client::url`] ([`smr_wire::ReadQuery`]). Such reads may be out of date, but work without
    /// a quorum.
    #[must_use]
    pub fn with_stale_reads(&self, stale: bool) -> Self {
        Self { stale, ..self.clone() }
    }

    /// Returns a copy whose watches, and lists of objects, replicas, events, routes, volumes, projects and risks, cover
    /// only this group, unless a query names another. A node of 0.6 may send more, so callers still filter.
    #[must_use]
    pub fn for_group(&self, group: Option<&str>) -> Self {
        Self { group: group.map(str::to_owned), ..self.clone() }
    }

    /// Returns the group of a request whose query names `own`.
    pub(crate) fn group_or(&self, own: Option<&String>) -> Option<String> {
        own.or(self.group.as_ref()).cloned()
    }

    /// Asks for the list of this client's group. A node of 0.6 refuses that parameter, and is asked for all.
    pub(crate) async fn list_of_group<T, F: Future<Output = Result<T, Error>>>(
        &self,
        list: impl Fn(smr_wire::GroupQuery) -> F,
    ) -> Result<T, Error> {
        match list(smr_wire::GroupQuery { group: self.group.clone() }).await {
            Err(Error::Api(it))
                if it.code == smr_wire::Code::BadRequest && self.group.is_some() => {}
            answer => return answer,
        }
        list(smr_wire::GroupQuery::default()).await
    }

    /// Has `hook` called before each request that changes the cluster.
    #[must_use]
    pub fn with_change_hook(self, hook: impl Fn() + Send + Sync + 'static) -> Self {
        Self { on_change: Some(ChangeHook(Arc::new(hook))), ..self }
    }

    /// Makes every request fail if the node is older than the previous release.
    #[must_use]
    pub fn with_version_check(self) -> Self {
        Self { version_check: Some(Arc::default()), ..self }
    }

    pub(crate) fn version_check(&self) -> Option<&OnceCell<()>> {
        self.version_check.as_deref()
    }

    /// Returns a copy with a different response timeout.
    pub(crate) fn with_response_timeout(&self, timeout: Duration) -> Self {
        Self { options: Options { response: timeout, ..self.options }, ..self.clone() }
    }

    /// Returns the address of the control API, `https://host:port`.
    pub fn url(&self) -> &str {
        self.endpoints.url()
    }

    /// Returns the address of a node that accepts connections, if there is one, for another program to use.
    pub async fn responding_url(&self) -> &str {
        self.endpoints.settle().await;
        self.url()
    }

    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    pub(crate) fn options(&self) -> Options {
        self.options
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) fn reads_stale(&self) -> bool {
        self.stale
    }

    pub(crate) fn raw_request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url()))
    }

    /// Sends a request and waits for the response headers.
    pub(crate) async fn execute(
        &self,
        request: reqwest::RequestBuilder,
    ) -> Result<reqwest::Response, Error> {
        self.execute_if_supported(request.build().map_err(|err| self.request_error(err))?).await
    }

    /// Like [`execute`](Self::execute), whatever the node's version.
    pub(crate) async fn transmit(
        &self,
        request: reqwest::Request,
    ) -> Result<reqwest::Response, Error> {
        match &self.transport {
            Transport::InProcess(connect) => {
                let result = in_process::send(connect(), request).await;
                result.map_err(|err| transport_error(self.url(), err, false))
            }
            Transport::Network { shared: None, .. } => {
                self.http.execute(request).await.map_err(|err| self.request_error(err))
            }
            Transport::Network { shared: Some(shared), .. } => {
                self.execute_shared(shared, request).await
            }
        }
    }

    async fn execute_shared(
        &self,
        shared: &SharedConnection,
        mut request: reqwest::Request,
    ) -> Result<reqwest::Response, Error> {
        let turn = self.turn(shared).await?;
        let url = rebased(request.url(), turn.url());
        *request.url_mut() = url.clone();

        let request = request.try_into().map_err(|err| self.request_error(err))?;
        let response =
            turn.send(request).await.map_err(|err| transport_error(self.url(), err, false))?;

        let (parts, body) = response.into_parts();
        let response =
            http::Response::builder().status(parts.status).url(url).body(reqwest::Body::wrap(body));
        let mut response = response.expect("the status is that of a response");
        *response.headers_mut() = parts.headers;
        Ok(response.into())
    }

    /// Waits for the connection to this client's node, or to another one if that accepts none.
    pub(crate) async fn turn<'a>(
        &'a self,
        shared: &'a SharedConnection,
    ) -> Result<Turn<'a>, Error> {
        self.endpoints.connect(|url| shared.turn(url)).await
    }

    /// Limits the time of an exchange to that of a response.
    pub(crate) async fn in_time<T>(
        &self,
        exchange: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let after = self.options.response;
        let timed_out = |_| Error::Timeout { url: self.url().to_owned(), after };
        tokio::time::timeout(after, exchange).await.map_err(timed_out)?
    }

    /// Reads the whole body of a response.
    pub(crate) async fn body(&self, response: reqwest::Response) -> Result<bytes::Bytes, Error> {
        self.in_time(async { response.bytes().await.map_err(|err| self.request_error(err)) }).await
    }

    /// Sends a request and converts an error status to an `Error`. The timeout does not cover the
    /// body, so streams are unlimited.
    pub(crate) async fn send(
        &self,
        request: reqwest::RequestBuilder,
    ) -> Result<reqwest::Response, Error> {
        let response = self.in_time(self.execute(request)).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.error_from_response(response).await)
    }

    /// Reads the error envelope of a failed response.
    async fn error_from_response(&self, response: reqwest::Response) -> Error {
        let status = response.status().as_u16();
        let url = response.url().path().to_owned();

        match self.body(response).await {
            Ok(body) => parse_error_body(&url, status, &body),
            Err(error) => error,
        }
    }

    pub(crate) fn request_error(&self, err: reqwest::Error) -> Error {
        if err.is_timeout() && !err.is_connect() {
            return Error::Timeout { url: self.url().to_owned(), after: self.options.response };
        }
        let connecting = err.is_connect();
        transport_error(self.url(), err.without_url().into(), connecting)
    }
}

/// Returns the same path and query at another node.
pub(crate) fn rebased(url: &reqwest::Url, base: &str) -> reqwest::Url {
    let Ok(mut moved) = reqwest::Url::parse(base) else { return url.clone() };
    moved.set_path(url.path());
    moved.set_query(url.query());
    moved
}

/// Parses an error envelope. Any other body is a protocol error, except for the few statuses that
/// layers below the API send themselves.
pub(crate) fn parse_error_body(url: &str, status: u16, body: &[u8]) -> Error {
    if let Ok(body) = serde_json::from_slice::<ErrorBody>(body) {
        return body.error.into();
    }
    let text = String::from_utf8_lossy(body);
    let first_line = text.lines().next().unwrap_or_default().chars().take(200).collect::<String>();
    match status {
        401 => ApiError::new(Code::Unauthenticated, "the client certificate was rejected").into(),
        413 => ApiError::new(Code::TooLarge, "the request is larger than the node accepts").into(),
        _ if first_line.is_empty() => {
            Error::Protocol { url: url.to_owned(), what: format!("status {status}") }
        }
        _ => Error::Protocol {
            url: url.to_owned(),
            what: format!("status {status}, `{first_line}`"),
        },
    }
}
