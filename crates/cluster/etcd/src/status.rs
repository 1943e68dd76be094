//! etcd's gRPC errors. Clients compare both the code and the text.

use smr_state::Refusal;
use tonic::{Code, Status};

pub(crate) fn empty_key() -> Status {
    Status::invalid_argument("etcdserver: key is not provided")
}

pub(crate) fn value_provided() -> Status {
    Status::invalid_argument("etcdserver: value is provided")
}

pub(crate) fn lease_provided() -> Status {
    Status::invalid_argument("etcdserver: lease is provided")
}

pub(crate) fn key_not_found() -> Status {
    Status::invalid_argument("etcdserver: key not found")
}

pub(crate) fn too_many_ops() -> Status {
    Status::invalid_argument("etcdserver: too many operations in txn request")
}

pub(crate) fn too_large() -> Status {
    Status::invalid_argument("etcdserver: request is too large")
}

pub(crate) fn invalid_sort() -> Status {
    Status::invalid_argument("etcdserver: invalid sort option")
}

pub(crate) fn compacted() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision has been compacted")
}

pub(crate) fn future_revision() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision is a future revision")
}

pub(crate) fn lease_not_found() -> Status {
    Status::not_found("etcdserver: requested lease not found")
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(crate) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(crate) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

/// Returns the error for a write outside the network prefix.
pub(crate) fn outside_prefix(key: &[u8]) -> Status {
    let network = crate::area::NETWORK_PREFIX;
    denied(&format!("`{}` is not under `{network}`, the only writable prefix", key.escape_ascii()))
}

/// Returns the error for a write by an unprivileged local user.
pub(crate) fn not_root() -> Status {
    denied("only root can change the network keys; other users have read-only access")
}

/// Returns the error for an operation that a views-only server does not allow.
pub(crate) fn views_only() -> Status {
    denied("containers can only read `custom` objects")
}

/// A restricted worker has no `custom` objects.
pub(crate) fn no_views() -> Status {
    denied("a restricted worker has `custom` objects only with the label `io.smr.edge=true`")
}

/// Returns etcd's permission error. Clients match its exact text, so the reason is logged instead,
/// at debug level because a container could flood the log.
fn denied(why: &str) -> Status {
    tracing::debug!("an etcd client was refused: {why}");
    Status::permission_denied("etcdserver: permission denied")
}

/// Returns the error for a compare that is unsupported on views of objects.
pub(crate) fn compare_of_view(what: &str) -> Status {
    Status::unimplemented(format!("{what} is not supported; use a range request instead"))
}

/// Converts a store error.
pub(crate) fn from_store_error(error: smr_store::Error) -> Status {
    use smr_store::Error;
    match error {
        Error::Refused(refusal) => refused(&refusal),
        Error::Compacted { .. } => compacted(),
        Error::NotLeader { .. } => Status::unavailable("etcdserver: leader changed"),
        Error::NoLeader { .. } | Error::NoManager => no_leader(),
        Error::Restricted { reason } => denied(&reason),
        Error::NoQuorum | Error::Unknown { .. } => timed_out(),
        Error::Stopped => stopped(),
        Error::DiskFull { .. } => {
            Status::resource_exhausted("etcdserver: mvcc: database space exceeded")
        }
        Error::Storage { .. } => Status::internal("the stored keyspace cannot be read"),
        other => Status::unavailable(other.to_string()),
    }
}

fn refused(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::Compacted { .. } => compacted(),
        Refusal::FutureRevision { .. } => future_revision(),
        Refusal::EmptyKey => empty_key(),
        Refusal::KeyTooLong { .. } | Refusal::TooLarge { .. } => too_large(),
        Refusal::TooManyOps { .. } => too_many_ops(),
        Refusal::DuplicateKey { .. } => {
            Status::invalid_argument("etcdserver: duplicate key given in txn request")
        }
        Refusal::KeyNotFound { .. } => key_not_found(),
        Refusal::LeaseNotFound { .. } => lease_not_found(),
        Refusal::LeaseExists { .. } => {
            Status::failed_precondition("etcdserver: lease already exists")
        }
        Refusal::LeaseTtl { .. } => Status::out_of_range("etcdserver: too large lease TTL"),
        other => Status::new(Code::FailedPrecondition, other.to_string()),
    }
}
