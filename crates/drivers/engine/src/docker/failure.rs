//! Classifies engine errors as [`Error`]s. Docker reports most causes only as free text.

use std::time::Duration;

use bollard::errors::Error as ApiError;
use smr_model::RegistryAuth;

use super::client::Endpoint;
use crate::error::{Conflict, Error, PullFailure};

/// A description of the current operation, for error messages.
#[derive(Debug, Clone)]
pub(super) struct OperationContext {
    /// For example `create container `a-b-1``.
    pub(super) operation: String,
    /// For example `container `a-b-1``.
    pub(super) subject: String,
    /// Name of the resource.
    pub(super) name: String,
    /// The image reference, for operations that can fail on a missing image.
    pub(super) image: Option<String>,
}

impl OperationContext {
    fn new(verb: &str, kind: &str, name: &str) -> Self {
        let what = format!("{kind} `{name}`");
        Self {
            operation: format!("{verb} {what}"),
            subject: what,
            name: name.to_owned(),
            image: None,
        }
    }

    pub(super) fn container(verb: &str, id_or_name: &str) -> Self {
        // Shorten full ids for readability.
        let is_id = id_or_name.len() == 64 && id_or_name.bytes().all(|b| b.is_ascii_hexdigit());
        Self::new(verb, "container", if is_id { &id_or_name[..12] } else { id_or_name })
    }

    pub(super) fn network(verb: &str, name: &str) -> Self {
        Self::new(verb, "network", name)
    }

    pub(super) fn volume(verb: &str, name: &str) -> Self {
        Self::new(verb, "volume", name)
    }

    pub(super) fn image(verb: &str, reference: &str) -> Self {
        Self::new(verb, "image", reference)
    }

    pub(super) fn engine(verb: &str) -> Self {
        Self {
            operation: verb.to_owned(),
            subject: "the engine".to_owned(),
            name: String::new(),
            image: None,
        }
    }

    pub(super) fn with_image(mut self, image: &str) -> Self {
        self.image = Some(image.to_owned());
        self
    }

    pub(super) fn timeout(&self, limit: Duration) -> Error {
        Error::Timeout { operation: self.operation.clone(), limit }
    }

    pub(super) fn refused(&self, reason: impl Into<String>) -> Error {
        Error::Refused { operation: self.operation.clone(), source: message_source(reason) }
    }

    pub(super) fn other(&self, reason: impl Into<String>) -> Error {
        Error::Other { operation: self.operation.clone(), source: message_source(reason) }
    }

    pub(super) fn not_found(&self) -> Error {
        Error::NotFound { what: self.subject.clone(), source: None }
    }

    pub(super) fn conflict(&self, conflict: Conflict) -> Error {
        Error::Conflict { operation: self.operation.clone(), conflict, source: None }
    }

    pub(super) fn not_ours(&self) -> Error {
        Error::NotOurs { what: self.subject.clone() }
    }
}

/// An error message from the engine.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct EngineMessage(String);

fn message_source(text: impl Into<String>) -> Box<dyn std::error::Error + Send + Sync> {
    let text = text.into();
    // The engine echoes a malformed variable in full, and its value may be secret.
    if text.contains("environment variable") {
        return Box::new(EngineMessage("an environment variable is malformed".to_owned()));
    }
    Box::new(EngineMessage(text.trim().to_owned()))
}

/// Returns whether the engine was unreachable or the connection broke.
pub(super) fn is_connection_error(error: &ApiError) -> bool {
    matches!(
        error,
        ApiError::IOError { .. }
            | ApiError::HyperResponseError { .. }
            | ApiError::HyperLegacyError { .. }
            | ApiError::SocketNotFoundError(_)
            | ApiError::RequestTimeoutError
    )
}

/// Returns whether the engine rejected the negotiated API version, as after it was replaced.
pub(super) fn is_version_mismatch(error: &ApiError) -> bool {
    matches!(error, ApiError::DockerResponseServerError { status_code: 400, message }
        if message.contains("client version"))
}

/// Returns whether the response had this HTTP status.
pub(super) fn is_status(error: &ApiError, status: u16) -> bool {
    matches!(error, ApiError::DockerResponseServerError { status_code, .. } if *status_code == status)
}

/// Classifies an error by how the caller can react to it.
pub(super) fn classify(endpoint: &Endpoint, context: &OperationContext, error: ApiError) -> Error {
    if is_connection_error(&error) {
        let source: Box<dyn std::error::Error + Send + Sync> = match error {
            // The wrapper's message adds nothing to its cause.
            ApiError::HyperLegacyError { err } => Box::new(err),
            other => Box::new(other),
        };
        return Error::Unavailable { endpoint: endpoint.to_string(), source };
    }

    let (status, message) = match error {
        ApiError::DockerResponseServerError { status_code, message } => (status_code, message),
        ApiError::DockerStreamError { error } => (500, error),
        other => {
            return Error::Other { operation: context.operation.clone(), source: Box::new(other) };
        }
    };

    let lower = message.to_lowercase();
    let conflict = |conflict| Error::Conflict {
        operation: context.operation.clone(),
        conflict,
        source: Some(message_source(message.clone())),
    };

    if let Some(port) = port_in_use(&lower) {
        return conflict(Conflict::Port(port));
    }
    if let Some((_, path)) = message.split_once("bind source path does not exist: ") {
        return Error::NoDirectory {
            path: path.trim().to_owned(),
            source: message_source(message),
        };
    }
    if let Some(image) = context.image.as_ref().filter(|_| contains_any(&lower, &WRONG_PLATFORM)) {
        return Error::WrongPlatform { image: image.clone(), source: message_source(message) };
    }

    match status {
        404 => match &context.image {
            Some(image) if lower.contains("no such image") => {
                Error::ImageMissing { image: image.clone(), source: Some(message_source(message)) }
            }
            _ => {
                let what = missing_network(&message)
                    .map(|n| format!("network `{n}`"))
                    .unwrap_or_else(|| context.subject.clone());
                Error::NotFound { what, source: Some(message_source(message)) }
            }
        },
        409 if lower.contains("is paused") => conflict(Conflict::Paused),
        403 | 409 if lower.contains("active endpoints") || lower.contains("is in use") => {
            conflict(Conflict::InUse(context.subject.clone()))
        }
        _ if lower.contains("pool overlaps") => {
            conflict(Conflict::InUse("the address range".to_owned()))
        }
        // Left over from an engine crash during a start. This is not a name conflict, but the
        // container can never start again.
        _ if task_exists(&lower) => context.other(message),
        403 | 409 if lower.contains("already in use") || lower.contains("already exists") => {
            conflict(Conflict::Name(context.name.clone()))
        }
        400 | 403 => context.refused(message),
        503 => {
            Error::Unavailable { endpoint: endpoint.to_string(), source: message_source(message) }
        }
        _ if is_permanent(&lower) => context.refused(message),
        _ => context.other(message),
    }
}

/// Messages for an image that exists only for other platforms, locally or in the registry.
const WRONG_PLATFORM: [&str; 4] = [
    "does not provide any platform",
    "does not provide the specified platform",
    "does not match the specified platform",
    "no matching manifest for",
];

/// Returns whether the message contains `task <container id> already exists`.
fn task_exists(lower: &str) -> bool {
    let words: Vec<&str> = lower.split_whitespace().collect();
    let is_id = |word: &str| word.len() == 64 && word.bytes().all(|b| b.is_ascii_hexdigit());
    words.windows(3).any(|window| window[0] == "task" && is_id(window[1]) && window[2] == "already")
}

/// Returns whether this is a bad request that Docker reports as an internal error.
fn is_permanent(lower: &str) -> bool {
    const SIGNS: [&str; 12] = [
        "executable file not found",
        "oci runtime create failed",
        "failed to create shim",
        "invalid mount",
        "invalid reference",
        "is not an absolute path",
        "unable to find user",
        "no matching entries in",
        "unable to find group",
        "error gathering device information",
        "unknown runtime",
        "network-scoped alias",
    ];
    SIGNS.iter().any(|sign| lower.contains(sign))
}

/// Extracts the network name from `network shop not found` or `No such network: shop`.
fn missing_network(message: &str) -> Option<&str> {
    let rest = message.strip_prefix("network ").and_then(|rest| rest.strip_suffix(" not found"));
    rest.or_else(|| message.strip_prefix("No such network: "))
}

/// Extracts the host port from messages such as `Bind for 0.0.0.0:8080 failed: port is already
/// allocated` and `listen tcp4 127.0.0.1:8080: bind: address already in use`.
fn port_in_use(lower: &str) -> Option<String> {
    let is_in_use = lower.contains("port is already allocated")
        || (lower.contains("address already in use") && !lower.contains("pool"));
    if !is_in_use {
        return None;
    }
    let address = lower.split([' ', '/', ';', ',']).rev().find_map(|word| {
        let word = word.trim_end_matches(':').trim_matches(['(', ')']);
        // In `host:port:container:port`, take the host side.
        let host_end = match word.split(':').collect::<Vec<_>>().as_slice() {
            [host, port, _, _] if host.contains('.') => format!("{host}:{port}"),
            _ => word.to_owned(),
        };
        let (host, port) = host_end.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let host = host.trim_matches(['[', ']']);
        let is_wildcard = matches!(host, "" | "0.0.0.0" | "::" | ":");
        let is_address = is_wildcard || host.parse::<std::net::IpAddr>().is_ok();
        is_address.then(|| if is_wildcard { port.to_string() } else { format!("{host}:{port}") })
    });
    Some(address.unwrap_or_else(|| "unknown".to_owned()))
}

/// Lowercase message fragments by cause. The first match wins, because a rate limit message may
/// also suggest logging in.
const PULL_FAILURES: [(PullFailure, &[&str]); 5] = [
    (PullFailure::DiskFull, &["no space left on device", "disk quota exceeded"]),
    (
        PullFailure::Busy,
        &[
            "toomanyrequests",
            "too many requests",
            "rate limit",
            "bad gateway",
            "service unavailable",
            "gateway timeout",
            "internal server error",
        ],
    ),
    (PullFailure::Untrusted, &["x509:", "server gave http response to https client"]),
    (
        PullFailure::Denied,
        &[
            "denied",
            "unauthorized",
            "authentication required",
            "no basic auth",
            "incorrect username",
            "403 forbidden",
        ],
    ),
    (PullFailure::NotFound, &["manifest unknown", "not found", "name unknown"]),
];

fn contains_any(message: &str, patterns: &[&str]) -> bool {
    let lower = message.to_lowercase();
    patterns.iter().any(|pattern| lower.contains(pattern))
}

/// Lowercase message fragments that explain a [`PullFailure::Network`].
const NETWORK_FAILURES: [&str; 9] = [
    "connection refused",
    "connection reset",
    "no such host",
    "no route to host",
    "network is unreachable",
    "server misbehaving",
    "timeout",
    "deadline exceeded",
    "unexpected eof",
];
const INVALID_REFERENCE: [&str; 3] = ["invalid reference", "invalid tag", "repository name must"];

/// Returns the known fragments in the message of a failed pull, and nothing else of it.
fn known_fragments(message: &str) -> String {
    let lower = message.to_lowercase();
    let causes = PULL_FAILURES.iter().flat_map(|(_, patterns)| *patterns);
    let known = causes.chain(&NETWORK_FAILURES).chain(&INVALID_REFERENCE).chain(&WRONG_PLATFORM);

    let found: Vec<_> =
        known.filter(|it| lower.contains(**it)).map(|it| it.trim_end_matches(':')).collect();
    if found.is_empty() {
        "`docker pull` on the node shows why".to_owned()
    } else {
        found.join(", ")
    }
}

/// Classifies the error of a pull, or of a query to a registry.
///
/// The engine quotes the registry, which may repeat a password or a token in any form, and these errors
/// are stored for viewers. After a login, they therefore keep only words of our own lists.
pub(super) fn pull_error(
    endpoint: &Endpoint,
    image: &str,
    auth: Option<&RegistryAuth>,
    error: ApiError,
) -> Error {
    let message = match error {
        ApiError::DockerResponseServerError { message, .. } => message,
        ApiError::DockerStreamError { error } => error,
        other => return classify(endpoint, &OperationContext::image("pull", image), other),
    };
    let shown = if auth.is_some() { known_fragments(&message) } else { message.clone() };

    if contains_any(&message, &INVALID_REFERENCE) {
        return OperationContext::image("pull", image).refused(shown);
    }
    if contains_any(&message, &WRONG_PLATFORM) {
        return Error::WrongPlatform { image: image.to_owned(), source: message_source(shown) };
    }
    let failure = PULL_FAILURES
        .iter()
        .find(|(_, patterns)| contains_any(&message, patterns))
        .map_or(PullFailure::Network, |(failure, _)| *failure);
    Error::PullFailed { image: image.to_owned(), failure, source: message_source(shown) }
}

/// Returns the error for a stalled pull.
pub(super) fn pull_stalled(image: &str, limit: Duration) -> Error {
    Error::PullFailed {
        image: image.to_owned(),
        failure: PullFailure::Network,
        source: message_source(format!("no progress for {} s", limit.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorClass;

    fn sort(status_code: u16, message: &str) -> Error {
        let context = OperationContext::container("start", "a-b-1").with_image("app:1");
        let error = ApiError::DockerResponseServerError { status_code, message: message.into() };
        classify(&Endpoint::parse("/x.sock"), &context, error)
    }

    #[test]
    fn taken_ports_are_named() {
        let cases = [
            (
                "driver failed programming external connectivity on endpoint a-b-1 (0a): Bind for 0.0.0.0:8080 failed: port is already allocated",
                "8080",
            ),
            ("failed: Bind for 127.0.0.1:81 failed: port is already allocated", "127.0.0.1:81"),
            (
                "Error starting userland proxy: listen tcp4 0.0.0.0:80: bind: address already in use",
                "80",
            ),
            ("listen tcp6 [::]:443: bind: address already in use", "443"),
            (
                "failed to bind host port for 0.0.0.0:8080:172.17.0.2:80/tcp: address already in use",
                "8080",
            ),
            ("failed to bind host port 0.0.0.0:9090/tcp: address already in use", "9090"),
        ];
        for (message, port) in cases {
            match sort(500, message) {
                Error::Conflict { conflict: Conflict::Port(found), .. } => {
                    assert_eq!(found, port, "{message}");
                }
                other => panic!("{message}: {other:?}"),
            }
        }
    }

    #[test]
    fn engine_errors_are_classified_by_remedy() {
        let cases = [
            (404, "No such image: app:1", ErrorClass::ImageMissing),
            (404, "No such container: x", ErrorClass::NotFound),
            (404, "network shop not found", ErrorClass::NotFound),
            (
                404,
                "image with reference app:1 was found but does not provide any platform",
                ErrorClass::WrongPlatform,
            ),
            (
                409,
                "Container 0a is paused, unpause the container before exec",
                ErrorClass::Conflict,
            ),
            (
                409,
                "Conflict. The container name \"/x\" is already in use by container \"0\".",
                ErrorClass::Conflict,
            ),
            (409, "network with name task already exists", ErrorClass::Conflict),
            (
                409,
                "task 4b7e0d1c4b7e0d1c4b7e0d1c4b7e0d1c4b7e0d1c4b7e0d1c4b7e0d1c4b7e0d1c already exists: unknown",
                ErrorClass::Other,
            ),
            (
                403,
                "error while removing network: network n id 1 has active endpoints",
                ErrorClass::Conflict,
            ),
            (409, "remove v: volume is in use - [00]", ErrorClass::Conflict),
            (
                400,
                "invalid mount config for type \"bind\": bind source path does not exist: /x",
                ErrorClass::Refused,
            ),
            (
                500,
                "OCI runtime create failed: exec: \"x\": executable file not found in $PATH",
                ErrorClass::Refused,
            ),
            (500, "something unheard of", ErrorClass::Other),
            (503, "This node is locked", ErrorClass::Unavailable),
        ];
        for (status, message, class) in cases {
            assert_eq!(sort(status, message).class(), class, "{message}");
        }
        let missing = sort(404, "network shop not found");
        assert_eq!(missing.to_string(), "network `shop` does not exist");
    }

    #[test]
    fn causes_of_failed_pulls_are_told_apart() {
        let cases = [
            (
                "pull access denied for x, repository does not exist or may require 'docker login': denied: requested access to the resource is denied",
                PullFailure::Denied,
            ),
            ("Get \"http://r:5000/v2/\": no basic auth credentials", PullFailure::Denied),
            (
                "manifest for r:5000/x:9 not found: manifest unknown: manifest unknown",
                PullFailure::NotFound,
            ),
            (
                "toomanyrequests: You have reached your pull rate limit. You may increase the limit by authenticating and upgrading",
                PullFailure::Busy,
            ),
            ("received unexpected HTTP status: 503 Service Unavailable", PullFailure::Busy),
            (
                "Get \"https://r:5443/v2/\": x509: certificate signed by unknown authority",
                PullFailure::Untrusted,
            ),
            (
                "Get \"https://r:5000/v2/\": http: server gave HTTP response to HTTPS client",
                PullFailure::Untrusted,
            ),
            (
                "failed to register layer: write /usr/lib/x: no space left on device",
                PullFailure::DiskFull,
            ),
            (
                "Get \"https://registry.example.com/v2/\": dial tcp: lookup registry.example.com: connection refused",
                PullFailure::Network,
            ),
        ];
        for (message, expected) in cases {
            let error =
                ApiError::DockerResponseServerError { status_code: 500, message: message.into() };
            match pull_error(&Endpoint::parse("/x.sock"), "x:9", None, error) {
                Error::PullFailed { failure, .. } => assert_eq!(failure, expected, "{message}"),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn the_text_of_a_registry_is_kept_only_if_it_got_no_credentials() {
        let login = RegistryAuth { username: "ci".to_owned(), password: "s3cret".to_owned() };
        let message = |auth| {
            let error = "unauthorized: Basic Y2k6czNjcmV0 has expired".to_owned();
            let error = ApiError::DockerStreamError { error };
            pull_error(&Endpoint::parse("/x.sock"), "x:9", auth, error).full_message()
        };

        assert!(message(None).ends_with("has expired"));
        assert!(message(Some(&login)).ends_with("and the image name: unauthorized"));
    }

    #[test]
    fn an_image_for_another_architecture_is_not_reported_as_missing() {
        let message = "no matching manifest for linux/arm64/v8 in the manifest list entries";
        let error = ApiError::DockerStreamError { error: message.into() };
        let error = pull_error(&Endpoint::parse("/x.sock"), "x:9", None, error);
        assert_eq!(error.class(), ErrorClass::WrongPlatform);
        let text = "image `x:9` is not available for this node's CPU architecture";
        assert_eq!(error.to_string(), text);
    }

    #[test]
    fn values_of_environment_variables_are_redacted() {
        let error = sort(400, "invalid environment variable: =hunter2");
        assert!(!error.full_message().contains("hunter2"));
    }
}
