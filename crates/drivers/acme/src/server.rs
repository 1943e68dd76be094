//! The connection to a CA: trusted roots, limits, error responses and renewal information.

use std::{net::IpAddr, pin::Pin, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header::RETRY_AFTER};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use jiff::Timestamp;
use reqwest::{Url, redirect::Policy};
use serde::{Deserialize, de::DeserializeOwned};
use smr_https::{Protocols, Trust, is_loopback};

use crate::{Error, Problem, Window, error::one_line};

/// The directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of a response. The largest is a certificate chain of a few kilobytes.
const MAX_RESPONSE_BYTES: usize = 128 << 10;
/// The longest accepted `Retry-After`. No known rate limit has a window of more than a week.
const MAX_RETRY_AFTER: Duration = Duration::from_hours(8 * 24);

/// Returns the staging directory that belongs to `directory`. Only Let's Encrypt has a known one.
pub fn staging_directory(directory: &str) -> Option<&'static str> {
    (directory == LETS_ENCRYPT).then_some(LETS_ENCRYPT_STAGING)
}

/// Returns the profile with which to order `host`. Let's Encrypt certifies IP addresses only with
/// `shortlived`, which the names of other routes should not have to use.
pub fn profile_for<'a>(directory: &str, host: &str, configured: &'a str) -> &'a str {
    let is_lets_encrypt = [LETS_ENCRYPT, LETS_ENCRYPT_STAGING].contains(&directory);
    if is_lets_encrypt && host.parse::<IpAddr>().is_ok() { "shortlived" } else { configured }
}

/// An ACME server. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Server {
    directory: String,
    client: reqwest::Client,
}

impl Server {
    /// Prepares a client for `directory`, without connecting. It trusts the CAs of
    /// [`Trust::load`] and the PEM certificates in `authorities`.
    ///
    /// # Errors
    /// [`Error::Settings`].
    pub fn new(directory: &str, authorities: Option<&str>) -> Result<Self, Error> {
        let url = Url::parse(directory).ok().filter(|url| {
            let has_login = !url.username().is_empty() || url.password().is_some();
            url.scheme() == "https" && !has_login && directory.parse::<http::Uri>().is_ok()
        });
        let url = url.ok_or(Error::Settings(
            "the ACME directory must be an `https://` URL without a user name or password",
        ))?;
        let mut trust = Trust::load();
        if authorities.is_some_and(|pem| trust.add_pem(pem.as_bytes()).valid == 0) {
            return Err(Error::Settings("the CA file does not contain a certificate (X.509, PEM)"));
        }
        let options = smr_https::Options {
            redirects: Policy::none(),
            is_https_only: true,
            uses_proxy: !is_loopback(&url),
            protocols: Protocols::Http1,
            connect_timeout: None,
            timeout: Some(REQUEST_TIMEOUT),
            user_agent: concat!("smr/", env!("CARGO_PKG_VERSION")),
        };
        let client =
            smr_https::client(trust, options).map_err(|error| unreachable(&url, &error))?;
        Ok(Self { directory: directory.to_owned(), client })
    }

    /// Returns the URL of the directory.
    pub fn directory(&self) -> &str {
        &self.directory
    }

    /// Asks when to renew the certificate with this identifier (RFC 9773). Returns `None` if the CA
    /// does not offer renewal information.
    pub async fn renewal_window(&self, renewal_id: &str) -> Result<Option<Window>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Directory {
            renewal_info: Option<String>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct RenewalInfo {
            suggested_window: Window,
        }
        let directory: Directory = self.get(&self.directory).await?;
        let Some(base) = directory.renewal_info else { return Ok(None) };
        let url = format!("{}/{renewal_id}", base.trim_end_matches('/'));
        let window = self.get::<RenewalInfo>(&url).await?.suggested_window;
        if window.end <= window.start {
            return Err(Error::protocol("the renewal window ends before it starts"));
        }
        Ok(Some(window))
    }

    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let request = Request::get(url).body(Bytes::new()).map_err(Error::protocol)?;
        serde_json::from_slice(self.send(request).await?.body()).map_err(Error::protocol)
    }

    /// Sends a request. Error responses become errors here, because `instant-acme` would discard
    /// their status and `Retry-After`. The exception is a rejected nonce, which `instant-acme`
    /// retries.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let request = reqwest::Request::try_from(request).map_err(Error::protocol)?;
        let url = request.url().clone();
        let failed = |error: reqwest::Error| unreachable(&url, &error);
        let mut incoming = self.client.execute(request).await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = incoming.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(Error::protocol(format!("more than {MAX_RESPONSE_BYTES} bytes")));
            }
            body.extend_from_slice(&chunk);
        }
        let (status, mut headers) = (incoming.status(), incoming.headers().clone());
        let retry_after = retry_after(&headers, Timestamp::now());
        if !status.is_success() {
            let problem = serde_json::from_slice::<instant_acme::Problem>(&body).ok();
            let problem = problem.filter(|it| it.r#type.is_some() || it.detail.is_some());
            let problem = problem
                .map_or_else(|| Problem::untyped(format!("HTTP {status}")), |it| (&it).into());
            if status != StatusCode::BAD_REQUEST || !problem.is("badNonce") {
                return Err(Error::Refused { status: status.as_u16(), problem, retry_after });
            }
        }
        // `instant-acme` adds this delay to the current time, and panics if that overflows.
        headers.remove(RETRY_AFTER);
        headers.extend(retry_after.map(|delay| (RETRY_AFTER, delay.as_secs().into())));
        let mut response = Response::new(Bytes::from(body));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }

    pub(crate) fn account_builder(&self) -> instant_acme::AccountBuilder {
        instant_acme::Account::builder_with_http(Box::new(Transport(self.clone())))
    }
}

/// The adapter through which `instant-acme` sends its requests.
struct Transport(Server);

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let server = self.0.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            match server.send(Request::from_parts(parts, body.to_bytes())).await {
                Ok(response) => Ok(response.map(Full::new).into()),
                Err(error) => Err(instant_acme::Error::Other(Box::new(error))),
            }
        })
    }
}

fn unreachable(url: &Url, error: &(dyn std::error::Error + 'static)) -> Error {
    let cause = std::iter::successors(Some(error), |it| it.source()).last().unwrap_or(error);
    let host = one_line(url.host_str().unwrap_or_default());
    Error::Unreachable { host, cause: one_line(&cause.to_string()) }
}

/// Parses `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let delay = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
            Duration::try_from(time.duration_since(now)).ok()?
        }
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_bounded_delay_or_a_date() {
        let parse = |value: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            retry_after(&headers, "2026-01-01T00:00:00Z".parse().unwrap())
        };
        assert_eq!(parse("120"), Some(Duration::from_mins(2)));
        assert_eq!(parse("Thu, 01 Jan 2026 01:00:00 GMT"), Some(Duration::from_hours(1)));
        assert_eq!(parse("18446744073709551615"), Some(MAX_RETRY_AFTER));
        assert_eq!(parse("Wed, 31 Dec 2025 23:00:00 GMT"), None);
        assert_eq!(parse("soon"), None);
    }

    #[test]
    fn only_addresses_at_lets_encrypt_get_the_short_lived_profile() {
        assert_eq!(profile_for(LETS_ENCRYPT, "192.0.2.1", ""), "shortlived");
        assert_eq!(profile_for(LETS_ENCRYPT_STAGING, "192.0.2.1", "tlsserver"), "shortlived");
        assert_eq!(profile_for(LETS_ENCRYPT, "shop.example.com", "tlsserver"), "tlsserver");
        assert_eq!(profile_for("https://ca.test/dir", "192.0.2.1", ""), "");
    }

    #[test]
    fn unusable_settings_are_rejected_without_a_request() {
        for directory in ["http://127.0.0.1/dir", "https://a:b@127.0.0.1/", "https://127.0.0.1/a b"]
        {
            assert!(matches!(Server::new(directory, None), Err(Error::Settings(_))), "{directory}");
        }
        assert!(matches!(Server::new("https://127.0.0.1/", Some("x")), Err(Error::Settings(_))));
        assert_eq!(staging_directory("https://127.0.0.1/"), None);
    }
}
