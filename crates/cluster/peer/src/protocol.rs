//! Names on the wire: headers, paths, versions.

use smr_store::RpcKind;

/// Version of the peer protocol. A node rejects an unknown major version. The minor version is the
/// sender's feature level, or 0 from a release up to 0.6.
pub const PROTOCOL: (u32, u32) = (1, smr_model::DEFINITIONS_VERSION);

/// Header with the version, such as `1.25`.
pub(crate) const VERSION: http::HeaderName = http::HeaderName::from_static("smr-protocol");
/// Header with the id of the cluster.
pub(crate) const CLUSTER: http::HeaderName = http::HeaderName::from_static("smr-cluster");
/// Header with the id of the sender.
pub(crate) const SENDER: http::HeaderName = http::HeaderName::from_static("smr-node");
/// Header with the id of the intended recipient.
pub(crate) const TARGET: http::HeaderName = http::HeaderName::from_static("smr-target");
/// Header with the sender's run: its epoch, a slash and its unique instance ID.
pub(crate) const RUN: http::HeaderName = http::HeaderName::from_static("smr-run");
/// Header with the reason for a rejection.
pub(crate) const REFUSAL: http::HeaderName = http::HeaderName::from_static("smr-refusal");
/// Header with the user on whose behalf a request is proxied.
pub(crate) const USER: http::HeaderName = http::HeaderName::from_static("smr-user");
/// Header with the role of that user.
pub(crate) const ROLE: http::HeaderName = http::HeaderName::from_static("smr-role");

/// The protocol's request headers, which are stripped from proxied requests.
pub(crate) const PEER_HEADERS: [http::HeaderName; 7] =
    [VERSION, CLUSTER, SENDER, TARGET, RUN, USER, ROLE];

/// Path prefix of the store RPCs.
pub(crate) const RAFT: &str = "/peer/v1/raft/";
/// Path of pings.
pub(crate) const PING: &str = "/peer/v1/ping";
/// Path prefix of probes, followed by the ID of the node to probe.
pub(crate) const PROBE: &str = "/peer/v1/probe/";
/// Path prefix for waiting on DNS answers, followed by the revision they must reflect.
pub(crate) const ZONE: &str = "/peer/v1/zone/";
/// Path for waiting on the requests that a node's proxy has open at a replica.
pub(crate) const REQUESTS: &str = "/peer/v1/requests";
/// Path of liveness checks.
pub(crate) const ALIVE: &str = "/peer/v1/alive";
/// Path of requests for a certificate.
pub(crate) const ENROL: &str = "/peer/v1/enrol";
/// Path for registering the addresses of a node that has no contact with a leader.
pub(crate) const REGISTER: &str = "/peer/v1/register";
/// Path for listing images.
pub(crate) const IMAGES: &str = "/peer/v1/images";
/// Path for fetching an image.
pub(crate) const IMAGE: &str = "/peer/v1/image";
/// Path of the passes that copy volumes.
pub(crate) const VOLUME: &str = "/peer/v1/volume";
/// Header that says which pass a request has.
pub(crate) const PASS: http::HeaderName = http::HeaderName::from_static("smr-pass");
/// Path of a restricted worker's requests.
pub(crate) const WORKER_REQUEST: &str = "/peer/v1/worker/request";
/// Path of a restricted worker's feed.
pub(crate) const WORKER_FEED: &str = "/peer/v1/worker/feed";
/// Path prefix of the control API.
pub(crate) const API: &str = "/api";

/// ALPN name of HTTP/2.
pub(crate) const H2: &[u8] = b"h2";
/// ALPN name of HTTP/2 for everything but consensus and pings. It is offered together with [`H2`].
pub(crate) const H2_BULK: &[u8] = b"smr-bulk";
/// ALPN name of HTTP/1.1, used for websocket upgrades.
pub(crate) const H1: &[u8] = b"http/1.1";

/// Returns whether a restricted worker may use a path. The service checks what it asks for there.
pub(crate) fn is_for_workers(path: &str) -> bool {
    [ALIVE, ENROL, IMAGE, IMAGES, REGISTER, REQUESTS, VOLUME, WORKER_FEED, WORKER_REQUEST]
        .contains(&path)
        || path.starts_with(ZONE)
}

/// Returns the path of an RPC kind.
pub(crate) fn path(kind: RpcKind) -> String {
    format!("{RAFT}{}", kind.name())
}

/// Returns the RPC kind of a path.
pub(crate) fn kind(path: &str) -> Option<RpcKind> {
    let name = path.strip_prefix(RAFT)?;
    RpcKind::ALL.into_iter().find(|kind| kind.name() == name)
}

/// Parses a version such as `1.0`.
pub(crate) fn version(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_message_has_a_path_of_its_own() {
        for known in RpcKind::ALL {
            assert_eq!(kind(&path(known)), Some(known));
        }
        assert_eq!(kind("/peer/v1/raft/nonsense"), None);
    }

    #[test]
    fn versions_are_two_numbers() {
        assert_eq!(version("1.0"), Some((1, 0)));
        assert_eq!(version("12.34"), Some((12, 34)));
        for bad in ["", "1", "1.x", "1.0.0", "-1.0"] {
            assert_eq!(version(bad), None, "{bad}");
        }
    }
}
