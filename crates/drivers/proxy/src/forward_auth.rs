//! Asks another route whether to admit a request.
//!
//! A login page answers 200 to everybody, so a `url` that names one would admit everybody. The answer to
//! a visitor cannot tell: the visitor chooses its format, and some real checks answer a valid session with
//! a page. So the server is also asked without credentials, and a page in reply to that closes the route.

use std::{
    collections::{HashMap, HashSet},
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri,
    header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION},
    request::Parts,
};
use hyper::body::{Body as _, Incoming};
use tokio::time::{Instant, timeout};

use crate::{
    BackendProtocol, ForwardAuth, Route,
    body::{Content, RequestBody},
    forward::{Delivery, Failure},
    handler::rewrite,
    headers::{self, Origin},
    host, page,
    path::{self, Prefix},
    problems,
    proxy::Shared,
    table::Entry,
    upstream::{Lease, Protocol},
};

/// How long the body of an admitting answer is read, so that its connection can be reused.
const BODY_WAIT: Duration = Duration::from_millis(50);

/// How long an auth server may take to answer the proxy's own request.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long that answer counts. A login page is asked again sooner, so that its repair shows.
const ANSWER_LIFETIME: Duration = Duration::from_mins(1);
const LOGIN_PAGE_LIFETIME: Duration = Duration::from_secs(5);
/// How much of that answer is searched for the beginning of a page. A licence may come first.
const PAGE_HEAD_BYTES: usize = 16 << 10;

pub(crate) const LOGIN_PAGE: &str = "the auth server answers a request without credentials with a web page, \
    which would admit everybody; the `url` of `forwardAuth` must name its check, not its login page";

/// Some auth servers prefer these to `X-Forwarded-*`, so a visitor could choose the rule that applies.
const REQUEST_CLAIMS: [&str; 5] = [
    "x-original-url",
    "x-original-uri",
    "x-original-method",
    "x-forwarded-prefix",
    "x-forwarded-port",
];

/// The headers that an object's replicas trust. Frameworks read any punctuation in a name as `_`.
#[derive(Default, Clone)]
pub(crate) struct IdentityHeaders(HashSet<String>);

fn fold(name: &str) -> String {
    name.chars()
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .collect()
}

impl IdentityHeaders {
    pub(crate) fn by_object(routes: &[Route]) -> HashMap<String, Arc<Self>> {
        let mut all = HashMap::<String, Arc<Self>>::new();
        for route in routes {
            let names = route.forward_auth.iter().flat_map(|it| &it.headers).map(|it| fold(it));
            // These two are credentials that the application checks itself, also on its open routes.
            for name in names.filter(|it| it != "authorization" && it != "cookie") {
                Arc::make_mut(all.entry(route.object.clone()).or_default()).0.insert(name);
            }
        }
        all
    }

    pub(crate) fn remove_from(&self, headers: &mut HeaderMap) {
        let sent: Vec<_> =
            headers.keys().filter(|it| self.0.contains(&fold(it.as_str()))).cloned().collect();
        for name in sent {
            headers.remove(name);
        }
    }
}

/// A [`ForwardAuth`], prepared for serving.
pub(crate) struct AuthServer {
    url: Uri,
    prefix: Option<Prefix>,
    headers: Vec<HeaderName>,
    /// Its last answer to a stranger, and until when that counts. Requests share one new answer.
    stranger_answer: tokio::sync::Mutex<Option<(Option<StrangerAnswer>, Instant)>>,
}

impl PartialEq for AuthServer {
    fn eq(&self, other: &Self) -> bool {
        (&self.url, &self.prefix, &self.headers) == (&other.url, &other.prefix, &other.headers)
    }
}

/// What an auth server answers to a request without credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StrangerAnswer {
    Denied,
    /// A success without a page, as for a path that its rules leave open.
    Admitted,
    /// A success with a whole HTML page.
    LoginPage,
}

pub(crate) enum Verdict {
    /// With the headers of the answer.
    Admitted(HeaderMap),
    Denied(Response<Content>),
}

impl AuthServer {
    pub(crate) fn new(auth: &ForwardAuth) -> Self {
        let headers = auth.headers.iter().filter_map(|it| it.parse().ok()).collect();
        Self {
            url: auth.url.parse().unwrap_or_default(),
            prefix: auth.route_path.as_deref().map(Prefix::new),
            headers,
            stranger_answer: Default::default(),
        }
    }

    /// Decides about a visitor's request to `route`.
    pub(crate) async fn admit(
        &self,
        shared: &Shared,
        route: &Entry,
        head: &Parts,
        origin: &Origin<'_>,
    ) -> Result<Verdict, Failure> {
        let verdict = self.ask(shared, head, origin).await?;
        let Verdict::Admitted(answer) = &verdict else { return Ok(verdict) };

        let may_be_page = answer.get(CONTENT_TYPE).is_some_and(is_html);
        match self.recent_stranger_answer(shared, route, may_be_page).await {
            Some(StrangerAnswer::LoginPage) => Err(Failure::Refused(LOGIN_PAGE.to_owned())),
            None if may_be_page => Err(Failure::Refused(format!(
                "the auth server `{}` does not answer a request without credentials",
                self.url
            ))),
            _ => Ok(verdict),
        }
    }

    /// Some servers drop such requests, so the lack of an answer is remembered too, unless one `is_needed`.
    async fn recent_stranger_answer(
        &self,
        shared: &Shared,
        route: &Entry,
        is_needed: bool,
    ) -> Option<StrangerAnswer> {
        let mut known = self.stranger_answer.lock().await;
        if let Some((answer, until)) = *known
            && Instant::now() < until
            && (answer.is_some() || !is_needed)
        {
            return answer;
        }

        let answer = self.ask_as_stranger(shared, route).await;
        let is_login_page = answer == Some(StrangerAnswer::LoginPage);
        let lifetime = if is_login_page { LOGIN_PAGE_LIFETIME } else { ANSWER_LIFETIME };
        *known = Some((answer, Instant::now() + lifetime));
        answer
    }

    async fn ask(
        &self,
        shared: &Shared,
        head: &Parts,
        origin: &Origin<'_>,
    ) -> Result<Verdict, Failure> {
        // The server may admit `/public/../admin` by its prefix.
        if path::may_traverse(head.uri.path()) {
            return Ok(Verdict::Denied(page::error(
                StatusCode::BAD_REQUEST,
                "The path is ambiguous.",
            )));
        }
        let failed = |cause: &str| {
            Failure::Refused(format!("the auth server `{}` is unavailable: {cause}", self.url))
        };
        let sent =
            timeout(shared.options.limits.backend_wait, self.send(shared, head, origin)).await;
        let sent = sent.map_err(|_| failed("it does not answer, or has no ready replica"))?;
        let (response, lease) =
            sent.map_err(|it| failed(problems::cause(&it).unwrap_or("it was stopped or changed")))?;
        let (mut answer, body) = response.into_parts();
        // The auth server speaks for this proxy, so its challenge is meant for the visitor.
        let mut challenges = HeaderMap::new();
        copy(&PROXY_AUTHENTICATE, &answer.headers, &mut challenges);
        headers::rewrite_response(&mut answer.headers);
        answer.headers.extend(challenges);
        answer.version = http::Version::HTTP_11;
        if answer.status.is_success() {
            let _ = timeout(BODY_WAIT, discard(body, lease)).await;
            return Ok(Verdict::Admitted(answer.headers));
        } else if answer.status.is_informational() {
            return Err(failed("it switches protocols"));
        }
        let body = if head.method == Method::HEAD {
            Content::EMPTY
        } else {
            Content::Forwarded(body, lease)
        };
        Ok(Verdict::Denied(Response::from_parts(answer, body)))
    }

    /// Returns its answer to a request to `route` that has no credentials, if it gives one.
    pub(crate) async fn ask_as_stranger(
        &self,
        shared: &Shared,
        route: &Entry,
    ) -> Option<StrangerAnswer> {
        let request =
            Request::get(format!("{}/", route.prefix.as_str())).header(ACCEPT, "text/html");
        let (head, ()) = request.body(()).ok()?.into_parts();
        let origin = Origin {
            // Reserved for documentation, so that no rule for a local network applies.
            address: &HeaderValue::from_static("203.0.113.1"),
            authority: &route.host.replace('*', "any").try_into().ok()?,
            is_https: route.uses_tls,
            is_trusted: false,
            options: &shared.options,
        };

        let asking = async {
            let (response, _lease) = self.send(shared, &head, &origin).await.ok()?;
            Some(match response.status() {
                // It may still be starting.
                status if status.is_server_error() => return None,
                status if !status.is_success() => StrangerAnswer::Denied,
                _ if is_page(response).await? => StrangerAnswer::LoginPage,
                _ => StrangerAnswer::Admitted,
            })
        };
        timeout(STRANGER_TIMEOUT, asking).await.ok()?
    }

    async fn send(
        &self,
        shared: &Shared,
        visit: &Parts,
        origin: &Origin<'_>,
    ) -> Result<(Response<Incoming>, Lease), Failure> {
        let (host, path) = (host::canonical(self.url.host().unwrap_or_default()), self.url.path());
        let found = shared.table.load().find(&host, path, |_| ()).ok().flatten();
        let route = found.filter(|it| it.host == host && Some(&it.prefix) == self.prefix.as_ref());
        let route =
            route.ok_or_else(|| Failure::Refused("it has no route of its own".to_owned()))?;
        let protocol =
            if route.protocol == BackendProtocol::H2c { Protocol::Http2 } else { Protocol::Http1 };
        let (mut head, body) = Request::new(RequestBody::default()).into_parts();
        head.headers = visit.headers.clone();
        head.headers.remove(CONTENT_LENGTH);
        let mut prepare = || {
            let query = self.url.query().map(|it| format!("?{it}")).unwrap_or_default();
            head.uri = format!("{path}{query}").try_into()?;
            rewrite(
                &mut head,
                &body,
                &route,
                &Origin { authority: &host.as_str().try_into()?, ..*origin },
                protocol,
            )?;
            copy(&PROXY_AUTHORIZATION, &visit.headers, &mut head.headers);
            describe(&mut head.headers, visit, origin)
        };
        prepare()
            .map_err(|_| Failure::Refused("the request cannot be described to it".to_owned()))?;
        Delivery::new(shared, route, (&host, path), protocol, &[])
            .send(Request::from_parts(head, body))
            .await
    }

    /// Replaces the listed headers of a request with those of the answer.
    pub(crate) fn copy_identity(&self, answer: &HeaderMap, request: &mut HeaderMap) {
        for name in &self.headers {
            request.remove(name);
            copy(name, answer, request);
        }
    }
}

fn copy(name: &HeaderName, from: &HeaderMap, to: &mut HeaderMap) {
    for value in from.get_all(name) {
        to.append(name, value.clone());
    }
}

/// Describes the visitor's request. Even a trusted proxy may pass on the visitor's own claims, so all are replaced.
fn describe(
    headers: &mut HeaderMap,
    visit: &Parts,
    origin: &Origin<'_>,
) -> Result<(), http::Error> {
    IdentityHeaders(REQUEST_CLAIMS.map(str::to_owned).into()).remove_from(headers);
    let authority =
        origin.authority.to_str().unwrap_or_default().to_ascii_lowercase().replace(".:", ":");
    let (scheme, default_port) = if origin.is_https { ("https", ":443") } else { ("http", ":80") };
    let authority =
        authority.strip_suffix(default_port).unwrap_or(&authority).trim_end_matches([':', '.']);
    let target = visit.uri.path_and_query().map_or("/", |it| it.as_str());
    let address = headers.get("x-real-ip").unwrap_or(origin.address).clone();
    headers.insert("x-forwarded-for", address);
    headers.insert("x-forwarded-host", authority.try_into()?);
    headers.insert("x-forwarded-method", visit.method.as_str().try_into()?);
    headers.insert("x-forwarded-proto", HeaderValue::from_static(scheme));
    headers.insert("x-forwarded-uri", target.try_into()?);
    headers.insert("x-forwarded-port", headers::requested_port(headers));
    Ok(())
}

fn is_html(content_type: &HeaderValue) -> bool {
    content_type.to_str().is_ok_and(|it| it.to_ascii_lowercase().contains("html"))
}

/// Returns whether a response is a whole HTML page, or `None` if it breaks off. Its type is not enough:
/// many frameworks send `OK` as `text/html`.
async fn is_page(response: Response<Incoming>) -> Option<bool> {
    if !response.headers().get(CONTENT_TYPE).is_none_or(is_html) {
        return Some(false);
    }

    let (mut body, mut head) = (response.into_body(), Vec::new());
    while head.len() < PAGE_HEAD_BYTES
        && let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        head.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
    }

    let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
    Some(["<!doctype html", "<html"].iter().any(|start| head.contains(start)))
}

async fn discard(mut body: Incoming, lease: Lease) {
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        if frame.is_err() {
            return;
        }
    }
    lease.release(Instant::now());
}
