//! Decides what happens to a request: challenge, route, redirect, guards, forwarding.

use std::{convert::Infallible, sync::Arc};

use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
    header::{
        AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, SET_COOKIE, TRANSFER_ENCODING, UPGRADE,
    },
    request::Parts,
    uri::{PathAndQuery, Scheme},
};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};

use crate::{
    BackendProtocol, HEALTH_PATH,
    body::{Content, RequestBody, ResponseBody},
    compress::Negotiation,
    connection::Client,
    exchange::Exchange,
    forward::{Delivery, Failure},
    forward_auth::{self, AuthServer, Verdict},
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
    let mut response = match decide(&client, &head, &mut exchange).await {
        Decision::Respond(response) => response,
        Decision::Forward(route, authority) => {
            let origin = Origin {
                address: &client.forwarded_for,
                authority: &authority,
                is_https: is_https(&client, &head),
                is_trusted: client.is_trusted,
                options: &client.shared.options,
            };
            let forwarded = match &route.auth_server {
                None => forward(&client, &route, &origin, None, head, body, &mut exchange).await,
                // Boxed, because the future of every request would otherwise have its size.
                Some(server) => {
                    Box::pin(ask_and_forward(
                        &client,
                        &route,
                        &origin,
                        server,
                        head,
                        body,
                        &mut exchange,
                    ))
                    .await
                }
            };
            forwarded.unwrap_or_else(|failure| fail(&client, &route, &failure))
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
        || client.permit.pass.refusal().is_some();
    if is_http1 && is_closing && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    client.activity.set_body_rejected(has_body && !response.status().is_success());
    exchange.record_response(response.status());
    Ok(response.map(|content| ResponseBody::new(content, exchange)))
}

enum Decision {
    /// The proxy responds itself.
    Respond(Response<Content>),
    /// The request for this authority goes to the auth server and the target of the route.
    Forward(Arc<Entry>, HeaderValue),
}

fn fail(client: &Client, route: &Entry, failure: &Failure) -> Response<Content> {
    client.shared.problems.record(route, failure);
    page::failure(failure)
}

fn reject(status: StatusCode, message: &str) -> Decision {
    Decision::Respond(page::error(status, message))
}

async fn decide(client: &Client, head: &Parts, exchange: &mut Exchange) -> Decision {
    let shared = &client.shared;
    if head.method == Method::CONNECT || headers::has_unknown_coding(&head.headers) {
        return reject(StatusCode::NOT_IMPLEMENTED, "The method or encoding is not supported.");
    }
    if head.uri.path() == HEALTH_PATH {
        return Decision::Respond(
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
        return Decision::Respond(page::local(StatusCode::OK, "text/plain", answer));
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
    match answer_locally(client, head, &host, &route) {
        Some(response) => Decision::Respond(response),
        None => Decision::Forward(route, authority.clone()),
    }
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

/// Returns the response to a request that its route does not forward.
fn answer_locally(
    client: &Client,
    head: &Parts,
    host: &str,
    route: &Entry,
) -> Option<Response<Content>> {
    let certificates = &client.shared.certificates;
    if direct_server_name(client).is_some_and(|name| !certificates.are_same(name, host)) {
        let message = "This connection was made for another host.";
        return Some(page::error(StatusCode::MISDIRECTED_REQUEST, message));
    }
    let https_port = client.shared.options.https_port;
    let path_and_query = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let is_https = is_https(client, head);
    if route.uses_tls && !is_https {
        if !certificates.is_ready(host) {
            let message = format!("{host} has no certificate yet. Try again in a few minutes.");
            return Some(page::error(StatusCode::SERVICE_UNAVAILABLE, &message));
        }
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let location = page::location(&host, Some(https_port), path_and_query);
        return Some(page::redirect(location));
    }
    if let Some(allowed) = &route.allow {
        let visitor = if client.is_trusted {
            headers::visitor(&head.headers, client.address, &client.shared.options)
        } else {
            Some(client.address)
        };
        if !visitor
            .is_some_and(|address| allowed.iter().any(|it| it.contains(&address.to_canonical())))
        {
            return Some(page::error(
                StatusCode::FORBIDDEN,
                "This site is not available from your network.",
            ));
        }
    }
    if route.credentials.is_some_and(|credentials| !credentials.are_in(&head.headers)) {
        let message = "This site requires a user name and password.";
        return Some(page::error(StatusCode::UNAUTHORIZED, message));
    }
    headers::is_looping(&head.headers).then(|| fail(client, route, &Failure::Loop))
}

fn redirect(route: &Entry, target: &str, head: &Parts, origin: &Origin<'_>) -> Response<Content> {
    let path_and_query = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let stripped = route.strip_path.then(|| route.prefix.strip(path_and_query));
    let rest = stripped.as_deref().unwrap_or(path_and_query);
    let mut response = page::redirect(page::location(
        target,
        origin.is_https.then_some(origin.options.https_port),
        rest,
    ));
    headers::set_all(response.headers_mut(), &route.headers);
    response
}

async fn ask_and_forward(
    client: &Client,
    route: &Arc<Entry>,
    origin: &Origin<'_>,
    server: &AuthServer,
    head: Parts,
    body: Incoming,
    exchange: &mut Exchange,
) -> Result<Response<Content>, Failure> {
    let answer = match server.ask(&client.shared, &head, origin).await? {
        Verdict::Admitted(answer) => answer,
        Verdict::Denied(response) => return Ok(response),
    };
    let forwarded = forward(client, route, origin, Some(&answer), head, body, exchange).await;
    let mut response = forwarded.unwrap_or_else(|failure| fail(client, route, &failure));
    forward_auth::copy_cookies(&answer, response.headers_mut());
    Ok(response)
}

/// Passes a request to the route's target. `admission` has the headers of the auth server's answer.
async fn forward(
    client: &Client,
    route: &Arc<Entry>,
    origin: &Origin<'_>,
    admission: Option<&HeaderMap>,
    mut head: Parts,
    body: Incoming,
    exchange: &mut Exchange,
) -> Result<Response<Content>, Failure> {
    match &route.action {
        Action::Forward(_) => {}
        Action::Refuse(failure) => return Err(failure.clone()),
        Action::Redirect(target) => return Ok(redirect(route, target, &head, origin)),
    }
    if route.max_body.is_some_and(|limit| body.size_hint().lower() > limit) {
        return Err(Failure::BodyTooLarge);
    }
    let body = RequestBody::new(body, head.version, route, exchange.started());
    let compression = route.compress.then(|| Negotiation::new(&head));
    let cookies = if route.is_sticky { headers::sticky_cookies(&head.headers) } else { Vec::new() };
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.and_then(|it| Some((it, headers::requested_upgrade(&head.headers)?)));
    let uses_http2 = upgrade.is_none()
        && (route.protocol == BackendProtocol::H2c || headers::is_grpc(&head.headers));
    let protocol = if uses_http2 { Protocol::Http2 } else { Protocol::Http1 };

    let host = origin.authority.to_str().ok().and_then(host::parse_authority).unwrap_or_default();
    let target = head.uri.path_and_query().cloned();
    let requested = (&*host, target.as_ref().map_or("/", PathAndQuery::path));
    let is_get = head.method == http::Method::GET;
    let requested_target = target.as_ref().map_or("/", PathAndQuery::as_str);

    if rewrite(&mut head, &body, route, origin, protocol).is_err() {
        return Ok(page::error(StatusCode::BAD_REQUEST, "The request target is invalid."));
    }
    if let Some((server, answer)) = route.auth_server.as_ref().zip(admission) {
        server.copy_identity(answer, &mut head.headers);
    }
    let upgrade = upgrade.map(|(upgrade, protocols)| {
        headers::set_upgrade(&mut head.headers, protocols);
        upgrade
    });

    let mut delivery =
        Delivery::new(&client.shared, Arc::clone(route), requested, protocol, &cookies);
    let (response, lease) = delivery.send(Request::from_parts(head, body)).await?;
    exchange.set_backend(lease.upstream().name());
    if is_get && headers::redirects_to(&response, origin, requested_target) {
        route.outcomes.record_failure("the application redirects each request to itself");
    } else {
        route.outcomes.record_response(response.status());
    }
    lease.upstream().outcomes.record_response(response.status());

    let cookie = &lease.upstream().cookie;
    let set_cookie = (route.is_sticky && !cookies.contains(cookie))
        .then(|| headers::set_sticky_cookie(cookie, route.prefix.as_str(), origin.is_https));

    let mut response = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgrade = upgrade.ok_or(Failure::BadResponse)?;
        let mut response = Box::pin(switch_protocols(client, upgrade, response, lease)).await?;
        headers::set_all(response.headers_mut(), &route.headers);
        response
    } else {
        let mut response = response.map(|body| Content::Forwarded(body, lease));
        headers::rewrite_response(response.headers_mut());
        headers::set_all(response.headers_mut(), &route.headers);
        if let Some(compression) = compression {
            compression.apply(&mut response, &client.shared.compressors);
        }
        response
    };
    // The backend's version says nothing about the client's connection; hyper adapts this one.
    *response.version_mut() = Version::HTTP_11;
    if let Some(set_cookie) = set_cookie.flatten() {
        response.headers_mut().append(SET_COOKIE, set_cookie);
    }
    Ok(response)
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
