//! Access to the objects that a definition refers to.

use std::collections::BTreeMap;

use smr_model::{Definition, ObjectKey};

/// Lookup of objects by key.
pub trait Objects {
    /// Returns the definition with confidential values decrypted.
    fn get(&self, key: &ObjectKey) -> Option<&Definition>;
}

impl Objects for BTreeMap<ObjectKey, Definition> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        BTreeMap::get(self, key)
    }
}
