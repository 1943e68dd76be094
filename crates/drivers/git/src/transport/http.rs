//! Git's smart HTTP protocol: one request per action, with a streamed response.

use std::{
    io::{self, Read, Write},
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use git2::transport::Service;
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use reqwest::{Client, Method, Response, StatusCode, Url, header, redirect::Policy};
use secrecy::ExposeSecret as _;
use smr_https::{Protocols, Trust};

use super::{Session, program};
use crate::{Credentials, Error, Source};

/// Maximum number of redirects.
const MAX_REDIRECTS: usize = 5;

/// One request and its response.
pub(super) struct Exchange {
    session: Arc<Session>,
    client: Client,
    service: Service,
    body: Vec<u8>,
    response: Option<Response>,
    unread: Bytes,
}

impl Exchange {
    pub(super) fn new(session: Arc<Session>, service: Service) -> io::Result<Self> {
        let client = client().map_err(|why| session.fail(session.unreachable(why)))?;
        Ok(Self {
            session,
            client,
            service,
            body: Vec::new(),
            response: None,
            unread: Bytes::new(),
        })
    }

    /// Sends the request. If the URL has a user but no password, tries anonymously first.
    ///
    /// Such a user is either a token or an account name, which hosts reject without its password
    /// even for public repositories. Hosts reject anonymous clients in many ways (401, 404, a rate
    /// limit, a sign-in page), so every failure is retried with the user.
    async fn request(&mut self) -> Result<Response, Error> {
        let body = Bytes::from(std::mem::take(&mut self.body));
        match self.send(&body).await {
            Err(anonymous) if self.withholds_user() => {
                self.session.needs_login.store(true, Ordering::Relaxed);
                // After an outage, a rejected user does not prove that a login is needed: report
                // the outage.
                let is_outage = matches!(anonymous, Error::Busy { .. } | Error::Unreachable { .. });
                self.send(&body).await.map_err(|error| if is_outage { anonymous } else { error })
            }
            result => result,
        }
    }

    fn withholds_user(&self) -> bool {
        let Source { address, credentials, .. } = &self.session.source;
        !matches!(credentials, Credentials::Password { .. })
            && !address.user.is_empty()
            && address.password.is_none()
            && !self.session.needs_login.load(Ordering::Relaxed)
    }

    /// Sends the request, follows redirects, and checks that the response is from a Git server.
    async fn send(&self, body: &Bytes) -> Result<Response, Error> {
        let name = program(self.service);
        let is_list = matches!(self.service, Service::UploadPackLs | Service::ReceivePackLs);
        let base = self.base();
        let (method, url, wanted) = if is_list {
            let url = format!("{base}/info/refs?service={name}");
            (Method::GET, url, format!("application/x-{name}-advertisement"))
        } else {
            (Method::POST, format!("{base}/{name}"), format!("application/x-{name}-result"))
        };
        let mut url = Url::parse(&url).map_err(|error| self.session.unreachable(error))?;
        let mut redirects = 0;
        let response = loop {
            let mut request =
                self.client.request(method.clone(), url.clone()).header(header::ACCEPT, &wanted);
            if let Some((user, password)) = self.login().filter(|_| self.is_same_origin(&url)) {
                request = request.basic_auth(user, Some(password));
            }
            if !is_list {
                let kind = format!("application/x-{name}-request");
                request = request.header(header::CONTENT_TYPE, kind).body(body.clone());
            }
            let response =
                request.send().await.map_err(|it| self.session.unreachable(root_cause(it)))?;
            let Some(next) = redirect(&response) else { break response };
            redirects += 1;
            if let Some(why) = redirect_refusal(&url, &next, redirects, is_list) {
                return Err(self.redirect_error(&next, why));
            }
            url = next;
        };
        self.check(&response, &wanted)?;
        if is_list {
            let end = format!("/info/refs?service={name}");
            let found = response.url().as_str().strip_suffix(&end).map(str::to_owned);
            *self.session.redirected_base.lock().unwrap_or_else(PoisonError::into_inner) = found;
        }
        Ok(response)
    }

    /// Returns whether `url` has the repository's scheme, host and port, and so may receive the
    /// credentials.
    fn is_same_origin(&self, url: &Url) -> bool {
        Url::parse(&self.session.address()).is_ok_and(|own| own.origin() == url.origin())
    }

    fn redirect_error(&self, to: &Url, why: &'static str) -> Error {
        let repo_path = to.path().trim_end_matches("/info/refs");
        let to = format!("{}{repo_path}", to.origin().ascii_serialization());
        Error::Redirected { address: self.session.address(), to, why }
    }

    fn check(&self, response: &Response, wanted: &str) -> Result<(), Error> {
        let address = self.session.address();
        let status = response.status();
        let is_login = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if is_login && self.login().is_some() && !self.is_same_origin(response.url()) {
            let why = "but credentials are not forwarded to another server";
            return Err(self.redirect_error(response.url(), why));
        }
        if is_login {
            let remedy = match (self.login(), &self.service) {
                (None, _) => "set `httpAuthRef` to an `httpauth` object",
                (_, Service::ReceivePackLs | Service::ReceivePack) => {
                    "the user or token needs write permission"
                }
                _ => "check the username and password, and whether the token has expired",
            };
            let who = match (&self.session.source.credentials, self.login()) {
                (Credentials::Password { user, .. }, _) => format!("user `{user}`"),
                // Hide the user name: it may be a token.
                (_, Some(_)) => "the user in the URL".to_owned(),
                (_, None) => "anonymous users".to_owned(),
            };
            return Err(Error::Unauthorized { address, who, remedy });
        }
        if matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE) {
            return Err(Error::NoRepository { address });
        }
        if status.is_server_error()
            || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
        {
            let value = response.headers().get(header::RETRY_AFTER);
            let retry_after = value.and_then(|it| retry_after(it.to_str().ok()?, Timestamp::now()));
            return Err(Error::Busy { address, status: status.to_string(), retry_after });
        }
        if !status.is_success() {
            return Err(Error::NotGit { address, why: format!("status {status}") });
        }
        let kind = response.headers().get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let kind = kind.unwrap_or("none");
        if kind.split(';').next().map(str::trim) != Some(wanted) {
            return Err(Error::NotGit { address, why: format!("content type `{kind}`") });
        }
        Ok(())
    }

    /// Returns the base URL, after any redirect.
    fn base(&self) -> String {
        if let Some(moved) =
            &*self.session.redirected_base.lock().unwrap_or_else(PoisonError::into_inner)
        {
            return moved.clone();
        }
        self.session.address()
    }

    fn login(&self) -> Option<(&str, &str)> {
        let source = &self.session.source;
        if let Credentials::Password { user, password } = &source.credentials {
            return Some((user, password.expose_secret()));
        }
        let password = source.address.password.as_ref().map(|it| it.expose_secret());
        let is_named = !source.address.user.is_empty() && !self.withholds_user();
        is_named.then(|| (source.address.user.as_str(), password.unwrap_or_default()))
    }
}

impl Read for Exchange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let session = Arc::clone(&self.session);
        if self.response.is_none() {
            self.response = Some(session.wait(self.request())?);
        }
        let Some(response) = &mut self.response else { return Ok(0) };
        while self.unread.is_empty() {
            let more = session.wait(async {
                let chunk =
                    response.chunk().await.map_err(|it| session.unreachable(root_cause(it)))?;
                session.charge_received(chunk.as_ref().map_or(0, Bytes::len))?;
                Ok(chunk)
            })?;
            match more {
                Some(chunk) => self.unread = chunk,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.unread.len());
        buffer[..count].copy_from_slice(&self.unread.split_to(count));
        Ok(count)
    }
}

impl Write for Exchange {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.body.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn client() -> Result<Client, String> {
    let options = smr_https::Options {
        // Follow redirects manually, to decide for each hop whether it gets the credentials.
        redirects: Policy::none(),
        is_https_only: false,
        uses_proxy: true,
        protocols: Protocols::Http1,
        // The session has one deadline for all its requests.
        connect_timeout: None,
        timeout: None,
        // Some servers offer the smart protocol only to `git/` user agents.
        user_agent: concat!("git/2.0 (smr ", env!("CARGO_PKG_VERSION"), ")"),
    };
    smr_https::client(Trust::load(), options).map_err(root_cause)
}

/// Parses a `Retry-After` header: a number of seconds, or a date in the future.
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    DateTimeParser::new().parse_timestamp(value).ok()?.duration_since(now).try_into().ok()
}

/// Returns the target if the response is a redirect.
fn redirect(response: &Response) -> Option<Url> {
    let target =
        response.headers().get(header::LOCATION).filter(|_| response.status().is_redirection());
    response.url().join(target?.to_str().ok()?).ok()
}

/// Returns the reason not to follow a redirect, if any.
fn redirect_refusal(from: &Url, to: &Url, count: usize, is_list: bool) -> Option<&'static str> {
    if !matches!(to.scheme(), "http" | "https") {
        Some("which is not an HTTP or HTTPS URL")
    } else if from.scheme() == "https" && to.scheme() != "https" {
        Some("which is not encrypted")
    } else if count > MAX_REDIRECTS {
        Some("after too many redirects")
    } else if !is_list {
        Some("but only the initial request may be redirected")
    } else {
        None
    }
}

/// Returns the root cause of a reqwest error, whose own message only describes the request.
fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut deepest: &dyn std::error::Error = &error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = "2026-12-21T21:04:00Z".parse().unwrap();
        let seconds = |value| retry_after(value, now).map(|it| it.as_secs());
        assert_eq!(seconds("120"), Some(120));
        assert_eq!(seconds("Mon, 21 Dec 2026 21:04:30 GMT"), Some(30));
        assert_eq!(["Mon, 21 Dec 2026 21:03:00 GMT", "-1", ""].map(seconds), [None; 3]);
    }

    #[test]
    fn redirects_never_downgrade_tls_or_loop() {
        let refused = |from: &str, to: &str, count, is_list| {
            redirect_refusal(&from.parse().unwrap(), &to.parse().unwrap(), count, is_list)
        };
        assert_eq!(refused("https://a/x", "https://b/y", 1, true), None);
        assert_eq!(refused("http://a/x", "https://a/x", 1, true), None);
        assert_eq!(refused("http://a/x", "http://a/y", MAX_REDIRECTS, true), None);
        assert!(refused("https://a/x", "http://a/x", 1, true).is_some());
        assert!(refused("https://a/x", "file:///x", 1, true).is_some());
        assert!(refused("http://a/x", "http://a/y", MAX_REDIRECTS + 1, true).is_some());
        assert!(refused("http://a/x", "http://a/y", 1, false).is_some());
    }
}
