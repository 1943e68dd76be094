//! The members' public keys, which identify them when their certificates are signed by different
//! CAs.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use crate::Identity;

/// The members' public key IDs, by node ID. A member's key never changes, so a node that missed a
/// CA rotation can still be recognized and can recognize the others. Clones share one list; an
/// empty list matches no node.
///
/// The holder of a member's key can present any certificate for it. The list must therefore exclude
/// removed nodes and nodes with a revoked certificate.
#[derive(Clone, Default)]
pub struct MemberKeys {
    keys: Arc<RwLock<BTreeMap<u64, String>>>,
}

impl MemberKeys {
    /// Replaces the whole list. The values are as in [`Identity::key_id`].
    pub fn replace(&self, keys: BTreeMap<u64, String>) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
    }

    /// Returns whether the certificate has the key of the member it names.
    pub fn has(&self, identity: &Identity) -> bool {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let known = identity.node_id.and_then(|id| keys.get(&id));
        known.is_some_and(|key| !key.is_empty() && *key == identity.key_id)
    }
}

impl fmt::Debug for MemberKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        f.debug_tuple("MemberKeys").field(&keys.keys().collect::<Vec<_>>()).finish()
    }
}
