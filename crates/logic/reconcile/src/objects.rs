//! Access to the objects that a definition refers to.

use std::collections::BTreeMap;

use smr_model::{Definition, ObjectKey};

/// Lookup of objects by key.
pub trait Objects {
    /// Returns the definition with confidential values decrypted.
    fn get(&self, key: &ObjectKey) -> Option<&Definition>;

    /// Returns the key of the network with this name, in any group. Only a node that must create it needs to know.
    fn network_named(&self, _name: &str) -> Option<ObjectKey> {
        None
    }
}

impl Objects for BTreeMap<ObjectKey, Definition> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        BTreeMap::get(self, key)
    }
}
