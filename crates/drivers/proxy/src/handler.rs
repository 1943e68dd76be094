//! Decides what happens to a request: challenge, route, redirect, guards, forwarding.

use std::{borrow::Cow, convert::Infallible, net::IpAddr, sync::Arc};

use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
    header::{
        AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, HOST, SET_COOKIE, TRANSFER_ENCODING,
        UPGRADE,
    },
    request::Parts,
    uri::{PathAndQuery, Scheme},
};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};

use crate::{
    BackendProtocol, BasicAuth, HEALTH_PATH,
    auth::Login,
    body::{Content, RequestBody, ResponseBody},
    compress::Negotiation,
    connection::Client,
    exchange::Exchange,
    finish::Finish,
    forward::{Delivery, Failure},
    forward_auth::{AuthServer, Verdict},
    headers::{self, Origin},
    host, page,
    path::AmbiguousPath,
    table::{Action, Entry},
    tunnel::Tunnel,
    upstream::{Lease, Protocol},
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// Answers one request.
pub(crate) async fn handle(
    client: Arc<Client>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let (head, body) = request.into_parts();
    let is_http1 = head.version < Version::HTTP_2;
    let is_head = head.method == Method::HEAD;
    let has_body = !body.is_end_stream();
    let mut exchange = Exchange::begin(Arc::clone(&client), &head, has_body);
    let expects_continue = has_body && headers::expects_continue(&head);

    let mut response = match find_route(&client, &head, &mut exchange).await {
        Lookup::Answered(response) => response,
        Lookup::Found(route, authority) => {
            let origin = Origin {
                address: &client.forwarded_for,
                authority: &authority,
                is_https: is_https(&client, &head),
                is_trusted: client.is_trusted,
                options: &client.shared.options,
            };
            let visit = Visit { client: &client, route: &route, origin };
            let mut finish = Finish::default();

            let served = visit.serve(head, body, &mut exchange, &mut finish).await;
            let mut response = served.unwrap_or_else(|failure| {
                client.shared.problems.record(&route, &failure);
                page::failure(&failure)
            });
            finish.apply(&mut response, &route, &client.shared);
            response
        }
    };

    // hyper omits the body only for HTTP/1.
    if is_head
        && !is_http1
        && let Content::Local(page) = response.body_mut()
    {
        let length = std::mem::take(page).len();
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    // Behind a TCP load balancer, only a new connection leads to another node.
    let is_closing = client.is_draining()
        || client.shared.health.is_stopping()
        || client.permit.pass.refusal().is_some()
        // The client may or may not send the body, so the start of its next request is unknown.
        || (expects_continue && !response.status().is_success());
    if is_http1 && is_closing && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    client.activity.set_body_rejected(has_body && !response.status().is_success());
    exchange.record_response(response.status());
    Ok(response.map(|content| ResponseBody::new(content, exchange)))
}

enum Lookup {
    /// The proxy responds without a route.
    Answered(Response<Content>),
    /// The route of the request, and the requested authority.
    Found(Arc<Entry>, HeaderValue),
}

fn reject(status: StatusCode, message: &str) -> Lookup {
    Lookup::Answered(page::error(status, message))
}

async fn find_route(client: &Client, head: &Parts, exchange: &mut Exchange) -> Lookup {
    let shared = &client.shared;
    if head.method == Method::CONNECT || headers::has_unknown_coding(&head.headers) {
        return reject(StatusCode::NOT_IMPLEMENTED, "The method or encoding is not supported.");
    }
    if head.uri.path() == HEALTH_PATH {
        return Lookup::Answered(
            shared.health.answer(client.address, client.server_name.is_some()),
        );
    }
    shared.health.record_request(exchange.started());
    let authority = authority(head);
    let host = authority.as_ref().and_then(|it| host::parse_authority(it.to_str().ok()?));
    let (Some(authority), Some(host)) = (&authority, host) else {
        return reject(StatusCode::BAD_REQUEST, "The request must name exactly one valid host.");
    };
    exchange.set_host(&host);
    // Also over TLS: the authority follows the redirect of a proxy in front.
    if head.method == Method::GET
        && let Some(token) = head.uri.path().strip_prefix(CHALLENGE_PATH)
        && let Some(answer) = Box::pin(shared.challenges.key_authorization(token)).await
    {
        return Lookup::Answered(page::local(StatusCode::OK, "text/plain", answer));
    }
    // Challenges come first, so that certificates are renewed under overload too.
    if let Some(status) = exchange.overload() {
        return reject(status, "Too many connections or requests are open. Try again later.");
    }
    // Prefer the release of an object that would serve this request, and keep a browser on it.
    let rank = |route: &Entry| {
        let cookies = headers::sticky_cookies(&head.headers);
        (
            route.uses_tls == is_https(client, head),
            !matches!(route.action, Action::Refuse(_)),
            route.is_sticky && route.backends().iter().any(|it| cookies.contains(&it.cookie)),
        )
    };
    let route = match shared.table.load().find(&host, head.uri.path(), rank) {
        Ok(Some(route)) if route.uses_tls || direct_server_name(client).is_none() => route,
        Ok(_) => return reject(StatusCode::NOT_FOUND, "There is no site at this address."),
        Err(AmbiguousPath) => return reject(StatusCode::BAD_REQUEST, "The path is ambiguous."),
    };
    exchange.set_route(&route);

    let certificates = &shared.certificates;
    if direct_server_name(client).is_some_and(|name| !certificates.are_same(name, &host)) {
        return reject(
            StatusCode::MISDIRECTED_REQUEST,
            "This connection was made for another host.",
        );
    }
    Lookup::Found(route, authority.clone())
}

/// Returns the requested `HOST[:PORT]`. The request target overrides `Host` (RFC 9112, 3.2.2).
fn authority(head: &Parts) -> Option<HeaderValue> {
    if let Some(authority) = head.uri.authority() {
        return HeaderValue::from_str(authority.as_str()).ok();
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    hosts.next().filter(|_| hosts.next().is_none()).cloned()
}

/// Returns the name that limits which hosts a TLS connection serves. A load balancer uses one
/// connection for all hosts.
fn direct_server_name(client: &Client) -> Option<&str> {
    client.server_name.as_deref().filter(|_| !client.is_balanced)
}

fn is_https(client: &Client, head: &Parts) -> bool {
    client.server_name.is_some() || (client.is_trusted && headers::was_https(&head.headers))
}

/// A request whose route is known.
struct Visit<'a> {
    client: &'a Client,
    route: &'a Arc<Entry>,
    origin: Origin<'a>,
}

impl Visit<'_> {
    /// Applies the guards of the route, and passes an admitted request on.
    async fn serve(
        &self,
        head: Parts,
        body: Incoming,
        exchange: &mut Exchange,
        finish: &mut Finish,
    ) -> Result<Response<Content>, Failure> {
        if let Some(response) = self.require_https(&head).or_else(|| self.check_address(&head)) {
            return Ok(response);
        }
        // The checks are boxed, because the future of every request would otherwise have their size.
        if let Some(users) = &self.route.credentials
            && let Some(response) = Box::pin(self.check_password(users, &head)).await
        {
            return Ok(response);
        }
        if headers::is_looping(&head.headers) {
            return Err(Failure::Loop);
        }

        let mut admission = None;
        if let Some(server) = &self.route.auth_server {
            let answer =
                match Box::pin(server.admit(&self.client.shared, self.route, &head, &self.origin))
                    .await?
                {
                    Verdict::Admitted(answer) => answer,
                    Verdict::Denied(response) => return Ok(response),
                };
            finish.cookies.extend(answer.get_all(SET_COOKIE).iter().cloned());
            admission = Some(Box::new((&**server, answer)));
        }

        match &self.route.action {
            Action::Forward(_)
                if self.route.add_slash && head.uri.path() == self.route.prefix.as_str() =>
            {
                let query = head.uri.query().map(|it| format!("?{it}")).unwrap_or_default();
                Ok(page::redirect(format!("{}/{query}", head.uri.path())))
            }
            Action::Forward(_) => {
                self.forward(admission.as_deref(), head, body, exchange, finish).await
            }
            Action::Refuse(failure) => Err(failure.clone()),
            Action::Redirect(target) => {
                finish.is_from_target = true;
                Ok(self.redirect(target, &head))
            }
        }
    }

    fn host(&self) -> Cow<'_, str> {
        self.origin.authority.to_str().ok().and_then(host::parse_authority).unwrap_or_default()
    }

    fn require_https(&self, head: &Parts) -> Option<Response<Content>> {
        if !self.route.uses_tls || self.origin.is_https {
            return None;
        }
        let host = self.host();
        if !self.client.shared.certificates.is_ready(&host) {
            let message = format!("{host} has no certificate yet. Try again in a few minutes.");
            return Some(page::error(StatusCode::SERVICE_UNAVAILABLE, &message));
        }

        let host = if host.contains(':') { format!("[{host}]") } else { host.into_owned() };
        let path_and_query = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let https_port = Some(self.origin.options.https_port);
        Some(page::redirect(page::location(&host, https_port, path_and_query)))
    }

    /// Returns the visitor's address, unless a trusted proxy has named an invalid one.
    fn visitor(&self, head: &Parts) -> Option<IpAddr> {
        let Client { address, is_trusted, shared, .. } = self.client;
        if *is_trusted {
            headers::visitor(&head.headers, *address, &shared.options)
        } else {
            Some(*address)
        }
    }

    fn check_address(&self, head: &Parts) -> Option<Response<Content>> {
        let allowed = self.route.allow.as_ref()?;
        let is_allowed =
            |address: IpAddr| allowed.iter().any(|it| it.contains(&address.to_canonical()));
        let message = "This site is not available from your network.";
        (!self.visitor(head).is_some_and(is_allowed))
            .then(|| page::error(StatusCode::FORBIDDEN, message))
    }

    async fn check_password(&self, users: &BasicAuth, head: &Parts) -> Option<Response<Content>> {
        let visitor = self.visitor(head).unwrap_or(self.client.address);
        let (status, message) =
            match self.client.shared.passwords.check(users, &head.headers, visitor).await {
                Login::Accepted => return None,
                Login::Refused => {
                    (StatusCode::UNAUTHORIZED, "This site requires a user name and password.")
                }
                Login::Busy => {
                    (StatusCode::TOO_MANY_REQUESTS, "Too many logins are waiting. Try again later.")
                }
            };
        Some(page::error(status, message))
    }

    fn redirect(&self, target: &str, head: &Parts) -> Response<Content> {
        let Self { route, origin, .. } = self;
        let path_and_query = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let stripped = route.strip_path.then(|| route.prefix.strip(path_and_query));
        let rest = stripped.as_deref().unwrap_or(path_and_query);
        let https_port = origin.is_https.then_some(origin.options.https_port);
        page::redirect(page::location(target, https_port, rest))
    }

    /// Passes a request to a backend. `admission` is the auth server with the headers of its answer.
    async fn forward(
        &self,
        admission: Option<&(&AuthServer, HeaderMap)>,
        mut head: Parts,
        body: Incoming,
        exchange: &mut Exchange,
        finish: &mut Finish,
    ) -> Result<Response<Content>, Failure> {
        let Self { client, route, origin } = self;
        if route.max_body.is_some_and(|limit| body.size_hint().lower() > limit) {
            return Err(Failure::BodyTooLarge);
        }
        let body = RequestBody::new(body, head.version, route, exchange.started());
        let compression = route.compress.then(|| Negotiation::begin(&mut head));
        let cookies =
            if route.is_sticky { headers::sticky_cookies(&head.headers) } else { Vec::new() };
        let upgrade = head.extensions.remove::<OnUpgrade>();
        let upgrade = upgrade.and_then(|it| Some((it, headers::requested_upgrade(&head.headers)?)));
        let uses_http2 = upgrade.is_none()
            && (route.protocol == BackendProtocol::H2c || headers::is_grpc(&head.headers));
        let protocol = if uses_http2 { Protocol::Http2 } else { Protocol::Http1 };
        // hyper does not report the interim responses of HTTP/2, so there the proxy answers itself.
        let passes_expectation =
            !uses_http2 && !body.is_end_stream() && headers::expects_continue(&head);

        let host = self.host();
        let target = head.uri.path_and_query().cloned();
        let requested = (&*host, target.as_ref().map_or("/", PathAndQuery::path));
        let is_get = head.method == http::Method::GET;
        let requested_target = target.as_ref().map_or("/", PathAndQuery::as_str);

        if rewrite(&mut head, &body, route, origin, protocol).is_err() {
            return Ok(page::error(StatusCode::BAD_REQUEST, "The request target is invalid."));
        }
        if let Some((server, answer)) = admission {
            server.copy_identity(answer, &mut head.headers);
        }
        let upgrade = upgrade.map(|(upgrade, protocols)| {
            headers::set_upgrade(&mut head.headers, protocols);
            upgrade
        });
        let mut request = Request::from_parts(head, body);
        if passes_expectation {
            request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
            RequestBody::hold_until_continue(&mut request);
        }

        let mut delivery =
            Delivery::new(&client.shared, Arc::clone(route), requested, protocol, &cookies);
        let (response, lease) = delivery.send(request).await?;
        exchange.set_backend(lease.upstream().name());
        if is_get && headers::redirects_to(&response, origin, requested_target) {
            route.outcomes.record_failure("the application redirects each request to itself");
        } else {
            route.outcomes.record_response(response.status());
        }
        lease.upstream().outcomes.record_response(response.status());

        let cookie = &lease.upstream().cookie;
        if route.is_sticky && !cookies.contains(cookie) {
            let path = route.prefix.as_str();
            finish.cookies.extend(headers::set_sticky_cookie(cookie, path, origin.is_https));
        }

        let mut response = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let upgrade = upgrade.ok_or(Failure::BadResponse)?;
            Box::pin(switch_protocols(client, upgrade, response, lease)).await?
        } else {
            let mut response = response.map(|body| Content::Forwarded(body, lease));
            headers::rewrite_response(response.headers_mut());
            response
        };
        // The backend's version says nothing about the client's connection; hyper adapts this one.
        *response.version_mut() = Version::HTTP_11;
        (finish.is_from_target, finish.compression) = (true, compression);
        Ok(response)
    }
}

/// Turns the head of a client's request into that for the backend.
pub(crate) fn rewrite(
    head: &mut Parts,
    body: &RequestBody,
    route: &Entry,
    origin: &Origin<'_>,
    protocol: Protocol,
) -> Result<(), http::Error> {
    let headers = &mut head.headers;
    if let Some(identity) = &route.identity_headers {
        identity.remove_from(headers);
    }
    headers::rewrite_request(headers, origin);
    if route.credentials.is_some() {
        headers.remove(AUTHORIZATION);
    }
    let mut target = std::mem::take(&mut head.uri).into_parts().path_and_query;
    if route.strip_path {
        let stripped = route.prefix.strip(target.as_ref().map_or("/", PathAndQuery::as_str));
        target = Some(stripped.as_ref().try_into()?);
        headers.insert(headers::X_FORWARDED_PREFIX, route.prefix.as_str().try_into()?);
    }
    let target = target.unwrap_or_else(|| PathAndQuery::from_static("/"));
    match protocol {
        Protocol::Http1 => {
            if body.size_hint().exact().is_none() {
                // Without this, hyper drops the body of a GET request.
                headers.remove(CONTENT_LENGTH);
                headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
            head.version = Version::HTTP_11;
            head.uri = Uri::from(target);
        }
        Protocol::Http2 => {
            headers.remove(HOST);
            head.version = Version::HTTP_2;
            let scheme =
                if route.protocol == BackendProtocol::Https { Scheme::HTTPS } else { Scheme::HTTP };
            let uri = Uri::builder().scheme(scheme).authority(origin.authority.as_bytes());
            head.uri = uri.path_and_query(target).build()?;
        }
    }
    Ok(())
}

/// Prepares the tunnel that the client's connection becomes after this response.
async fn switch_protocols(
    client: &Client,
    client_upgrade: OnUpgrade,
    mut response: Response<Incoming>,
    lease: Lease,
) -> Result<Response<Content>, Failure> {
    let protocol = response.headers().get(UPGRADE).cloned().ok_or(Failure::BadResponse)?;
    let backend = hyper::upgrade::on(&mut response).await.map_err(|_| Failure::BadResponse)?;
    client.set_tunnel(Tunnel::new(client_upgrade, backend, lease.into_load()));
    headers::rewrite_response(response.headers_mut());
    headers::set_upgrade(response.headers_mut(), protocol);
    Ok(response.map(|_| Content::EMPTY))
}
