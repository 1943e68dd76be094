//! Authorizes and routes requests from other nodes.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde::{Serialize, de::DeserializeOwned};
use smr_model::{ProgramAge, require_supported};
use smr_pki::Role;
use smr_store::Rpc;

use super::Shared;
use crate::{
    Body, Caller, Membership, OnBehalfOf, Refusal, Run, ServiceError,
    body::{self, ReadError},
    protocol,
};

/// Maximum size of a message other than a store RPC.
const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// Maximum size of a worker's request: the largest transaction, with room for its encoding.
const MAX_WORKER_REQUEST_BYTES: usize = 4 << 20;

/// A rejection with its explanation.
struct Refused(Refusal, String);

/// The reason a request was not served.
enum Failure {
    Refused(Refused),
    Failed(ServiceError),
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        Self::Failed(error)
    }
}

/// The client of a connection.
pub(super) struct PeerClient {
    /// Its identity, or the reason it has none.
    pub(super) caller: Result<Caller, String>,
    /// Whether an earlier request on this connection was admitted.
    pub(super) is_known: AtomicBool,
}

/// Handles one request.
pub(super) async fn handle(
    shared: &Shared,
    client: &PeerClient,
    request: Request<Incoming>,
) -> Response<Body> {
    let result = match admit(shared, &client.caller, &request) {
        Ok((caller, delay)) => {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if client.is_known.swap(true, Relaxed) {
                shared.peers.record_contact(caller.id);
            } else {
                shared.peers.heard_from(caller.id);
            }
            route(shared, caller, request).await
        }
        Err(refused) => Err(refused.into()),
    };
    match result {
        Ok(response) => response,
        Err(Failure::Refused(Refused(refusal, text))) => {
            tracing::debug!(refusal = refusal.as_str(), %text, "rejected a peer request");
            let mut response = Response::new(body::full(text));
            *response.status_mut() = refusal.status();
            let value = HeaderValue::from_static(refusal.as_str());
            response.headers_mut().insert(protocol::REFUSAL, value);
            response
        }
        Err(Failure::Failed(error)) => {
            let mut response = Response::new(body::full(error.0));
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            response
        }
    }
}

/// Checks the headers and the caller's membership, and returns the caller if it is admitted, with
/// the time for which its request must wait.
fn admit<'a>(
    shared: &Shared,
    caller: &'a Result<Caller, String>,
    request: &Request<Incoming>,
) -> Result<(&'a Caller, Duration), Refused> {
    let caller = caller.as_ref().map_err(|text| Refused(Refusal::Role, text.clone()))?;
    let headers = request.headers();
    let (major, minor) = protocol::PROTOCOL;
    let version = header_text(headers, &protocol::VERSION);
    let Some((_, sent_level)) = protocol::version(version).filter(|it| it.0 == major) else {
        let text = format!(
            "node `{}` uses peer protocol version {major}.{minor} and does not support version `{version}`; upgrade \
             the older node",
            shared.peers.id(),
        );
        return Err(Refused(Refusal::Protocol, text));
    };
    require_cluster(shared, headers)?;
    require_node_ids(shared, caller, headers)?;

    let run = Run::parse(header_text(headers, &protocol::RUN));
    let membership = shared.service.membership(caller, run.as_ref());
    let is_worker = membership == Membership::Worker || !caller.identity.role.is_node();
    require_member(shared, caller, membership)?;
    require_level(shared, caller, sent_level)?;
    if request.uri().path() != protocol::ENROL && caller.is_expired() {
        let text = format!(
            "the certificate of node `{}` expired at {}; the node must request a new one",
            caller.id, caller.identity.not_after
        );
        return Err(Refused(Refusal::Expired, text));
    }

    if !is_worker {
        return Ok((caller, Duration::ZERO));
    }
    if !protocol::is_for_workers(request.uri().path()) {
        let text =
            format!("node `{}` is a restricted worker; only managers may do this", caller.id);
        return Err(Refused(Refusal::Role, text));
    }
    let delay = shared.worker_rates.delay(caller.id).ok_or_else(|| {
        Refused(Refusal::Message, format!("node `{}` sends too many requests", caller.id))
    })?;
    Ok((caller, delay))
}

/// Rejects a request that is meant for another cluster.
fn require_cluster(shared: &Shared, headers: &HeaderMap) -> Result<(), Refused> {
    let cluster = header_text(headers, &protocol::CLUSTER);
    if cluster != shared.peers.cluster() {
        let text = format!(
            "node `{}` belongs to cluster `{}`, not to `{cluster}`; correct the address",
            shared.peers.id(),
            shared.peers.cluster(),
        );
        return Err(Refused(Refusal::Cluster, text));
    }
    Ok(())
}

/// Rejects a request whose sender is not the caller, or whose target is not this node.
fn require_node_ids(shared: &Shared, caller: &Caller, headers: &HeaderMap) -> Result<(), Refused> {
    let (sender, target) =
        (header_text(headers, &protocol::SENDER), header_text(headers, &protocol::TARGET));
    if sender.parse() != Ok(caller.id) {
        let text = format!(
            "the certificate belongs to node `{}`, but the request claims to be from node `{sender}`",
            caller.id
        );
        return Err(Refused(Refusal::Node, text));
    }
    if target.parse() != Ok(shared.peers.id()) {
        let text = format!("this is node `{}`, not node `{target}`", shared.peers.id());
        return Err(Refused(Refusal::Node, text));
    }
    Ok(())
}

/// Rejects a caller that is older than the previous release.
///
/// Releases up to 0.6 all send 0, so only their stored status tells them apart. That of a newer
/// sender does not count: it is outdated when all nodes were upgraded at once.
fn require_level(shared: &Shared, caller: &Caller, sent: u32) -> Result<(), Refused> {
    let level = if sent == 0 { shared.service.stored_level(caller.id) } else { Some(sent) };
    let Some(level) = level else { return Ok(()) };

    let who = || format!("node `{}`", caller.identity.name);
    let Err(error) = require_supported(ProgramAge::Level(level), who) else { return Ok(()) };

    // Those releases report any refusal as a missing leader, so only this log can name the cause.
    if shared.too_old.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(caller.id) {
        tracing::error!("{error}");
    }
    Err(Refused(Refusal::Protocol, error.to_string()))
}

/// Rejects a caller that is not a member.
fn require_member(shared: &Shared, caller: &Caller, membership: Membership) -> Result<(), Refused> {
    match membership {
        Membership::Member | Membership::Worker => Ok(()),
        Membership::Removed(text) => Err(Refused(Refusal::Removed, text)),
        Membership::Outlived(text) => Err(Refused(Refusal::Outlived, text)),
        Membership::Revoked(text) => Err(Refused(Refusal::Revoked, text)),
        Membership::Copy(text) => Err(Refused(Refusal::Copy, text)),
        Membership::Unknown => {
            let text = format!(
                "node `{}` does not recognize node `{}` as a member",
                shared.peers.id(),
                caller.id
            );
            Err(Refused(Refusal::Unknown, text))
        }
    }
}

async fn route(
    shared: &Shared,
    caller: &Caller,
    request: Request<Incoming>,
) -> Result<Response<Body>, Failure> {
    let limits = shared.limits;
    let path = request.uri().path();
    if let Some(kind) = protocol::kind(path) {
        let body = read(request, limits.message_bytes, limits.message_timeout).await?;
        let response = shared.service.raft(caller.id, Rpc { kind, body }).await?;
        return Ok(Response::new(body::full(response)));
    }
    if let Some(target) = path.strip_prefix(protocol::PROBE) {
        let target = target
            .parse()
            .map_err(|_| Refused(Refusal::Message, format!("invalid node ID `{target}`")))?;
        return json(&shared.service.probe(caller.id, target).await);
    }
    if let Some(revision) = path.strip_prefix(protocol::ZONE) {
        let revision = revision
            .parse()
            .map_err(|_| Refused(Refusal::Message, format!("`{revision}` is not a revision")))?;
        return json(&shared.service.wait_for_dns_revision(caller.id, revision).await);
    }

    match path {
        protocol::PING => {
            let ping = parse(request, limits.message_timeout).await?;
            json(&shared.service.ping(caller.id, ping).await)
        }
        protocol::IMAGES => {
            let query = parse(request, limits.message_timeout).await?;
            json(&shared.service.images(caller.id, query).await?)
        }
        protocol::IMAGE => {
            let image = parse(request, limits.message_timeout).await?;
            let chunks = shared.service.image(caller.id, image).await?;
            Ok(Response::new(body::from_stream(chunks)))
        }
        protocol::VOLUME => {
            let pass = header_text(request.headers(), &protocol::PASS).to_owned();
            let chunks = shared
                .service
                .volume_pass(caller.id, &pass, body::chunks(request.into_body()))
                .await?;
            Ok(Response::new(body::from_stream(chunks)))
        }
        protocol::REQUESTS => {
            let replica = parse(request, limits.message_timeout).await?;
            json(&shared.service.wait_for_requests(caller.id, replica).await)
        }
        protocol::WORKER_REQUEST => {
            let body = read(request, MAX_WORKER_REQUEST_BYTES, limits.message_timeout).await?;
            Ok(Response::new(body::full(shared.service.worker_request(caller, body).await?)))
        }
        protocol::WORKER_FEED => {
            let body = read(request, MAX_MESSAGE_BYTES, limits.message_timeout).await?;
            Ok(Response::new(body::from_stream(shared.service.worker_feed(caller, body).await?)))
        }
        protocol::ALIVE => Ok(Response::new(body::empty())),
        protocol::REGISTER => {
            let register = parse(request, limits.message_timeout).await?;
            require_member(shared, caller, shared.service.register(caller, register).await?)?;
            Ok(Response::new(body::empty()))
        }
        protocol::ENROL => {
            let enrol = parse(request, limits.message_timeout).await?;
            json(&shared.service.enrol(caller, enrol).await?)
        }
        path if path == protocol::API || path.starts_with("/api/") => {
            serve_proxied(shared, caller, request).await
        }
        path => {
            let text = format!("unknown peer API path `{path}`; upgrade the older node");
            Err(Refused(Refusal::Path, text).into())
        }
    }
}

/// Passes a user request that another node has authenticated to the control API.
async fn serve_proxied(
    shared: &Shared,
    caller: &Caller,
    request: Request<Incoming>,
) -> Result<Response<Body>, Failure> {
    let Some(api) = &shared.api else {
        let text = "this node has no control API".to_owned();
        return Err(Refused(Refusal::Path, text).into());
    };
    let user = header_text(request.headers(), &protocol::USER).to_owned();
    let Ok(role) = header_text(request.headers(), &protocol::ROLE).parse::<Role>() else {
        let text = "the forwarded request does not identify a user".to_owned();
        return Err(Refused(Refusal::Message, text).into());
    };
    if user.is_empty() {
        let text = "the forwarded request does not identify a user".to_owned();
        return Err(Refused(Refusal::Message, text).into());
    }
    let mut request = request.map(body::streamed);
    for name in protocol::PEER_HEADERS {
        request.headers_mut().remove(name);
    }
    request.extensions_mut().insert(OnBehalfOf { user, role });
    request.extensions_mut().insert(caller.clone());
    Ok(api.call(request).await)
}

async fn read(
    request: Request<Incoming>,
    limit: usize,
    timeout: Duration,
) -> Result<Vec<u8>, Refused> {
    let refused = |text: String| Err(Refused(Refusal::Message, text));
    match tokio::time::timeout(timeout, body::read(request.into_body(), limit)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(ReadError::TooLarge)) => {
            refused(format!("the message is larger than {limit} bytes"))
        }
        Ok(Err(ReadError::Broken(error))) => {
            refused(format!("the message was interrupted: {error}"))
        }
        Err(_) => refused(format!("the message did not arrive within {timeout:?}")),
    }
}

async fn parse<T: DeserializeOwned>(
    request: Request<Incoming>,
    timeout: Duration,
) -> Result<T, Refused> {
    let bytes = read(request, MAX_MESSAGE_BYTES, timeout).await?;
    serde_json::from_slice(&bytes)
        .map_err(|error| Refused(Refusal::Message, format!("cannot parse the message: {error}")))
}

fn json(message: &impl Serialize) -> Result<Response<Body>, Failure> {
    let bytes = serde_json::to_vec(message).map_err(|error| ServiceError(error.to_string()))?;
    Ok(Response::new(body::full(bytes)))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default()
}
