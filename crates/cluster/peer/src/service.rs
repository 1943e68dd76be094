//! The interface through which a node serves requests from other nodes.

use async_trait::async_trait;
use smr_model::{ImageOffer, ImageQuery, ImageRequest};
use smr_store::Rpc;

use crate::{
    Caller, EnrolAnswer, EnrolRequest, ImageStream, Ping, Pong, ProbeResult, RegisterRequest, Run,
};

/// The membership status of a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// It is a member.
    Member,
    /// It is a restricted worker, which may use only the routes that are meant for it.
    Worker,
    /// It is unknown to this node and may retry.
    Unknown,
    /// It was removed and stops on receiving this. The text says when, and what to do.
    Removed(String),
    /// The cluster was recovered without it after a disaster, and it stops on receiving this. The
    /// text says when, and what to do.
    Outlived(String),
    /// Its certificate was revoked, and it stops on receiving this. The text says what to do.
    Revoked(String),
    /// Its data directory is a copy, and another run of the node is authoritative. It stops on
    /// receiving this.
    Copy(String),
}

impl Membership {
    /// Returns whether the caller is permanently excluded from the cluster.
    pub(crate) fn is_excluded(&self) -> bool {
        matches!(self, Self::Removed(_) | Self::Outlived(_) | Self::Revoked(_))
    }
}

/// An error from a service. The text is sent to the calling node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServiceError(pub String);

impl From<smr_store::Error> for ServiceError {
    fn from(error: smr_store::Error) -> Self {
        let mut text = error.to_string();
        let mut source = std::error::Error::source(&error);
        while let Some(cause) = source {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        Self(text)
    }
}

/// The handlers for peer requests. Callers have been verified as members by their certificate and
/// by [`Service::membership`].
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Returns the caller's membership status. Called before every request, so it must not block.
    /// `caller` includes the certificate, so that a revocation is noticed on an open connection;
    /// `run` is set if the caller sent it.
    ///
    /// A joining node that has no state yet must treat every node as a member, or the leader could
    /// never send it the state.
    fn membership(&self, caller: &Caller, run: Option<&Run>) -> Membership;

    /// Returns the feature level in a node's stored status, if it has one. It must not block.
    fn stored_level(&self, _node: u64) -> Option<u32> {
        None
    }

    /// Handles a store RPC and returns the response of [`smr_store::Store::handle`].
    async fn raft(&self, from: u64, rpc: Rpc) -> Result<Vec<u8>, ServiceError>;

    /// Handles the leader's health check.
    async fn ping(&self, from: u64, ping: Ping) -> Pong;

    /// Checks whether this node can reach `target`; see [`crate::Peers::reach`].
    async fn probe(&self, from: u64, target: u64) -> ProbeResult;

    /// Waits up to two seconds until the DNS answers and rules of this node and its workers reflect at
    /// least `revision`, and returns the revision they reflect. A node without any is always up to date.
    async fn wait_for_dns_revision(&self, _from: u64, _revision: u64) -> u64 {
        u64::MAX
    }

    /// Waits up to about a second for the requests that this node's proxy has open at a withdrawn
    /// container of the replica with this name. Returns whether they have ended.
    async fn wait_for_requests(&self, _from: u64, _replica: String) -> bool {
        true
    }

    /// Returns the local images that match the query.
    async fn images(
        &self,
        _from: u64,
        _question: ImageQuery,
    ) -> Result<Vec<ImageOffer>, ServiceError> {
        Ok(Vec::new())
    }

    /// Streams a local image as an archive.
    async fn image(&self, _from: u64, request: ImageRequest) -> Result<ImageStream, ServiceError> {
        Err(ServiceError(format!("image `{}` not found on this node", request.id)))
    }

    /// Receives a pass of a copy, or passes it on; see [`crate::Peers::send_pass`].
    async fn volume_pass(
        &self,
        _from: u64,
        _request: &str,
        _body: ImageStream,
    ) -> Result<ImageStream, ServiceError> {
        Err(ServiceError("this node has no volumes".to_owned()))
    }

    /// Answers a request of a restricted worker; see [`crate::Peers::ask_manager`]. The caller may
    /// also be a manager, or a worker that has just become one.
    async fn worker_request(
        &self,
        _from: &Caller,
        _body: Vec<u8>,
    ) -> Result<Vec<u8>, ServiceError> {
        Err(ServiceError("this node has no workers".to_owned()))
    }

    /// Opens the feed of a restricted worker; see [`crate::Peers::open_feed`].
    async fn worker_feed(
        &self,
        _from: &Caller,
        _body: Vec<u8>,
    ) -> Result<ImageStream, ServiceError> {
        Err(ServiceError("this node has no workers".to_owned()))
    }

    /// Records the addresses of a member that cannot do so itself, because the leader has a stale
    /// address for it. Returns its current membership status.
    async fn register(
        &self,
        from: &Caller,
        request: RegisterRequest,
    ) -> Result<Membership, ServiceError>;

    /// Issues a new certificate for a member's key, even if its current one has expired. The
    /// service must check that the request uses the key in the member's record
    /// ([`smr_pki::Identity::key_id`]).
    async fn enrol(
        &self,
        from: &Caller,
        request: EnrolRequest,
    ) -> Result<EnrolAnswer, ServiceError>;
}
