//! The client for one registry: sends requests and answers authentication challenges.

mod blobs;
mod manifests;
mod packs;
mod referrers;
mod signatures;
mod tags;

use std::{
    fmt,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::StreamExt as _;
use reqwest::{
    Method, Response, StatusCode, Url,
    header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE},
};
use secrecy::{ExposeSecret as _, zeroize::Zeroizing};
use serde::Deserialize;

pub use self::{
    manifests::RawManifest,
    packs::{Inspection, Pulled, Pushed},
    signatures::{Verdict, Verification},
    tags::versions_of,
};
use crate::{
    Credential, Error, Options, PACK_LIMIT, Reference, ReferenceError,
    challenge::Challenge,
    error::Cause,
    reference::registry_name,
    transport::{self, NO_ENCRYPTION},
};

/// Maximum size in bytes of token and error responses.
const ANSWER_LIMIT: u64 = 1 << 20;

/// A client of one registry.
pub struct Client {
    registry: String,
    /// The base URL of the API.
    base: Url,
    http: reqwest::Client,
    credential: Option<Credential>,
    /// The last `Authorization` header that was accepted.
    authorization: Mutex<Option<HeaderValue>>,
    timeout: Duration,
    transfer_timeout: Duration,
    pack_limit: u64,
    quotes_errors: bool,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("registry", &self.registry).finish_non_exhaustive()
    }
}

/// A request that can be resent after a challenge.
struct Request {
    method: Method,
    url: Url,
    accept: Option<&'static str>,
    /// Media type and contents.
    body: Option<(String, Bytes)>,
    timeout: Duration,
}

impl Client {
    /// Creates a client for the registry `HOST[:PORT]` without connecting.
    ///
    /// # Errors
    /// Fails if the name or the certificates in `options` are invalid.
    pub fn new(
        registry: &str,
        credential: Option<Credential>,
        options: &Options,
    ) -> Result<Self, Error> {
        let registry = registry_name(registry)?;
        let scheme = if options.is_plain(&registry) { "http" } else { "https" };
        // Docker Hub's API host differs from its registry name.
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { &registry };
        let base = Url::parse(&format!("{scheme}://{host}/v2/"))
            .map_err(|_| ReferenceError::Registry { registry: registry.clone() })?;
        Ok(Self {
            http: transport::http_client(&registry, options)?,
            base,
            credential,
            authorization: Mutex::default(),
            timeout: options.timeout,
            transfer_timeout: options.transfer_timeout,
            pack_limit: options.pack_limit.min(PACK_LIMIT),
            quotes_errors: options.quotes_errors,
            registry,
        })
    }

    /// Checks that the server is a registry and accepts the credentials.
    ///
    /// # Errors
    /// Fails if it is unreachable, is not a registry, or rejects the credentials.
    pub async fn ping(&self) -> Result<(), Error> {
        let response = self.send(&self.request(Method::GET, self.base.clone())).await?;
        match response.status() {
            StatusCode::OK => Ok(()),
            StatusCode::NOT_FOUND => Err(self.protocol_error("`/v2/` not found")),
            _ => Err(self.response_error(response).await),
        }
    }

    /// Returns the repository of a reference, which must point to this registry.
    fn repository<'a>(&self, reference: &'a Reference) -> &'a str {
        debug_assert_eq!(
            reference.registry, self.registry,
            "a client is used only for its own registry"
        );
        &reference.repository
    }

    /// Builds a URL under a repository.
    fn url(&self, repository: &str, rest: &str) -> Result<Url, Error> {
        self.join(&self.base, &format!("{repository}/{rest}"))
    }

    fn join(&self, base: &Url, address: &str) -> Result<Url, Error> {
        base.join(address).map_err(|_| self.protocol_error("it returned an invalid URL"))
    }

    fn request(&self, method: Method, url: Url) -> Request {
        Request { method, url, accept: None, body: None, timeout: self.timeout }
    }

    /// Sends a request, and resends it with credentials if the registry challenges it.
    async fn send(&self, request: &Request) -> Result<Response, Error> {
        // Send credentials only to the registry, not to its blob storage.
        let is_same_origin = request.url.origin() == self.base.origin();
        let known = if is_same_origin { self.authorization().clone() } else { None };
        let response = self.send_once(request, known).await?;
        if response.status() != StatusCode::UNAUTHORIZED || !is_same_origin {
            return Ok(response);
        }
        let headers = response.headers().get_all(WWW_AUTHENTICATE);
        let challenge = Challenge::choose(headers.iter().filter_map(|value| value.to_str().ok()));
        drop(response);
        let authorization = match (challenge, &self.credential) {
            (Some(Challenge::Basic), Some(credential)) => basic(credential),
            (Some(Challenge::Bearer { realm, service, scope }), _) => {
                self.token(&realm, service.as_deref(), scope.as_deref()).await?
            }
            (Some(Challenge::Basic) | None, _) => return Err(self.unauthorized()),
        };
        let response = self.send_once(request, Some(authorization.clone())).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            return Err(self.unauthorized());
        }
        *self.authorization() = Some(authorization);
        Ok(response)
    }

    async fn send_once(
        &self,
        original: &Request,
        authorization: Option<HeaderValue>,
    ) -> Result<Response, Error> {
        let mut request = self.http.request(original.method.clone(), original.url.clone());
        request = request.timeout(original.timeout);
        if let Some(accept) = original.accept {
            request = request.header(ACCEPT, accept);
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some((media_type, body)) = &original.body {
            request = request.header(CONTENT_TYPE, media_type).body(body.clone());
        }
        // reqwest omits the length of an empty body, which strict registries and proxies reject
        // with 411.
        let is_empty = original.body.as_ref().is_none_or(|(_, body)| body.is_empty());
        if is_empty && matches!(original.method, Method::POST | Method::PUT) {
            request = request.header(CONTENT_LENGTH, 0);
        }
        let response = request.send().await;
        let response =
            response.map_err(|err| transport::classify(&self.registry, original.timeout, err))?;
        tracing::debug!(
            registry = self.registry,
            method = %original.method,
            path = original.url.path(),
            status = response.status().as_u16(),
            "registry request"
        );
        Ok(response)
    }

    /// Fetches a token from the token service named in the challenge.
    async fn token(
        &self,
        realm: &str,
        service: Option<&str>,
        scope: Option<&str>,
    ) -> Result<HeaderValue, Error> {
        #[derive(Deserialize)]
        struct Answer {
            token: Option<String>,
            access_token: Option<String>,
        }
        let mut url =
            Url::parse(realm).map_err(|_| self.protocol_error("invalid token endpoint URL"))?;
        self.check_encryption(&url)?;
        {
            let mut query = url.query_pairs_mut();
            query.extend_pairs(service.map(|service| ("service", service)));
            let scopes = scope.into_iter().flat_map(|scope| scope.split(' '));
            query.extend_pairs(scopes.map(|scope| ("scope", scope)));
        }
        let response = self
            .send_once(&self.request(Method::GET, url), self.credential.as_ref().map(basic))
            .await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Err(self.unauthorized()),
            _ => return Err(self.response_error(response).await),
        }
        let answer =
            Zeroizing::new(self.read_body(response, ANSWER_LIMIT, "the response", |_| ()).await?);
        let answer = serde_json::from_slice::<Answer>(&answer).ok();
        let token = answer.and_then(|it| it.token.or(it.access_token)).map(Zeroizing::new);
        let value = token.and_then(|token| secret_header(&format!("Bearer {}", *token)));
        value.ok_or_else(|| self.protocol_error("it returned no token"))
    }

    /// Rejects an unencrypted URL, unless it is on the registry's host and the registry uses plain
    /// HTTP.
    fn check_encryption(&self, url: &Url) -> Result<(), Error> {
        let is_as_before = url.scheme() == self.base.scheme() && url.host() == self.base.host();
        if url.scheme() == "https" || is_as_before {
            return Ok(());
        }
        Err(Error::Redirect { registry: self.registry.clone(), source: Cause::new(NO_ENCRYPTION) })
    }

    /// Reads a response body of at most `limit` bytes, passing each chunk to `on_chunk`.
    async fn read_body(
        &self,
        response: Response,
        limit: u64,
        what: &str,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        let started = Instant::now();
        let mut parts = response.bytes_stream();
        let stalled = |_| Error::Timeout { registry: self.registry.clone(), after: self.timeout };
        while let Some(chunk) =
            tokio::time::timeout(self.timeout, parts.next()).await.map_err(stalled)?
        {
            let chunk =
                chunk.map_err(|err| transport::classify(&self.registry, started.elapsed(), err))?;
            if bytes.len() as u64 + chunk.len() as u64 > limit {
                return Err(Error::TooLarge { what: what.to_owned(), limit });
            }
            on_chunk(&chunk);
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    /// Converts an error response to an error that includes the registry's message.
    async fn response_error(&self, response: Response) -> Error {
        let status = response.status();
        let body = self.read_body(response, ANSWER_LIMIT, "the response", |_| ()).await;
        let body = body.ok().filter(|_| self.quotes_errors).unwrap_or_default();
        let (registry, message) = (self.registry.clone(), error_message(&body));
        match status {
            StatusCode::UNAUTHORIZED => self.unauthorized(),
            StatusCode::FORBIDDEN => Error::Forbidden { registry, message },
            StatusCode::TOO_MANY_REQUESTS => {
                Error::Busy { registry, status: status.as_u16(), message }
            }
            status if status.is_server_error() => {
                Error::Busy { registry, status: status.as_u16(), message }
            }
            status => Error::Refused { registry, status: status.as_u16(), message },
        }
    }

    fn unauthorized(&self) -> Error {
        let user = self.credential.as_ref().map(|credential| credential.username.clone());
        Error::Unauthorized { registry: self.registry.clone(), user }
    }

    fn protocol_error(&self, what: &'static str) -> Error {
        Error::Protocol { registry: self.registry.clone(), what }
    }

    fn authorization(&self) -> std::sync::MutexGuard<'_, Option<HeaderValue>> {
        self.authorization.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn basic(credential: &Credential) -> HeaderValue {
    let Credential { username, password } = credential;
    let user_password = Zeroizing::new(format!("{username}:{}", password.expose_secret()));
    let encoded = Zeroizing::new(BASE64_STANDARD.encode(user_password.as_bytes()));
    secret_header(&format!("Basic {}", *encoded)).expect("base64 is always a valid header value")
}

/// Builds a header value that is marked as sensitive, so it is not logged.
fn secret_header(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Returns the first message of an error response, truncated and on one line.
fn error_message(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Refusal {
        errors: Vec<Message>,
    }
    #[derive(Deserialize)]
    struct Message {
        #[serde(default)]
        message: String,
    }
    let refusal = serde_json::from_slice::<Refusal>(body).ok();
    let message = refusal.and_then(|refusal| refusal.errors.into_iter().next());
    let message = message.map(|message| message.message).unwrap_or_default();
    message.chars().filter(|letter| !letter.is_control()).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_includes_the_message_of_the_registry() {
        let output = error_message(br#"{"errors":[{"code":"DENIED","message":"not\n yours"},{}]}"#);
        assert_eq!(output, "not yours");
        assert_eq!(error_message(b"<html>"), "");
        assert_eq!(
            error_message(
                format!(r#"{{"errors":[{{"message":"{}"}}]}}"#, "a".repeat(999)).as_bytes()
            )
            .len(),
            200
        );
    }
}
