//! Certificate revocation.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use crate::issuing_node;

/// The serial numbers of revoked certificates. Clones share one list, so a revocation applies to
/// every TLS configuration that holds a clone, from the next handshake on. Open connections are not
/// closed: check [`RevocationList::is_revoked`] with [`crate::Identity::serial`] on each request.
#[derive(Clone, Default)]
pub struct RevocationList {
    serials: Arc<RwLock<Arc<BTreeSet<String>>>>,
    issuers: Arc<RwLock<RemovedIssuers>>,
    workers: Arc<RwLock<BTreeSet<u64>>>,
}

/// The removed nodes, and the serial numbers of their local admin certificates that are recorded.
#[derive(Default)]
struct RemovedIssuers {
    nodes: BTreeSet<u64>,
    recorded: BTreeSet<String>,
}

impl RevocationList {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the whole list. Serial numbers are hex, as in [`crate::Identity::serial`].
    pub fn replace(&self, serials: impl IntoIterator<Item = String>) {
        let serials = serials.into_iter().map(|serial| serial.to_ascii_lowercase()).collect();
        *self.serials.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(serials);
    }

    /// Revokes the local admin certificates that `nodes` issued, except those in `recorded`, for
    /// which the list of serial numbers decides.
    pub fn replace_removed_issuers(&self, nodes: BTreeSet<u64>, recorded: BTreeSet<String>) {
        *self.issuers.write().unwrap_or_else(PoisonError::into_inner) =
            RemovedIssuers { nodes, recorded };
    }

    /// Replaces the ids of the restricted workers.
    pub fn replace_workers(&self, ids: BTreeSet<u64>) {
        *self.workers.write().unwrap_or_else(PoisonError::into_inner) = ids;
    }

    /// Returns whether the member with this id is a restricted worker.
    pub fn is_worker(&self, id: u64) -> bool {
        self.workers.read().unwrap_or_else(PoisonError::into_inner).contains(&id)
    }

    /// Returns whether a certificate is that of a restricted worker. One that was a manager still
    /// has a certificate with that role, so its member record counts too.
    pub fn is_restricted(&self, identity: &crate::Identity) -> bool {
        identity.role == crate::Role::Worker
            || identity.node_id.is_some_and(|id| self.is_worker(id))
    }

    /// Adds one serial number.
    pub fn revoke(&self, serial: &str) {
        let mut serials = self.serials.write().unwrap_or_else(PoisonError::into_inner);
        Arc::make_mut(&mut serials).insert(serial.to_ascii_lowercase());
    }

    /// Returns whether the certificate with this serial number (lowercase hex) is revoked.
    pub fn is_revoked(&self, serial: &str) -> bool {
        self.current().contains(serial)
            || issuing_node(serial).is_some_and(|node| {
                let issuers = self.issuers.read().unwrap_or_else(PoisonError::into_inner);
                issuers.nodes.contains(&node) && !issuers.recorded.contains(serial)
            })
    }

    /// Returns the number of revoked certificates.
    pub fn len(&self) -> usize {
        self.current().len()
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn current(&self) -> Arc<BTreeSet<String>> {
        self.serials.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for RevocationList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RevocationList({} serials)", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_one_list_and_replacing_forgets_the_old_one() {
        let list = RevocationList::new();
        let other = list.clone();
        other.revoke("0A");
        assert!(list.is_revoked("0a") && !list.is_revoked("0b"));
        list.replace(["0B".to_owned()]);
        assert!(other.is_revoked("0b") && !other.is_revoked("0a"));
        assert_eq!((other.len(), other.is_empty()), (1, false));
    }
}
