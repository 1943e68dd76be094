//! The caller of an operation.

use smr_model::Role;

/// The authenticated caller of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    /// Name, as in the certificate.
    pub name: String,
    /// Role.
    pub role: Role,
}

impl Actor {
    /// Returns the actor for operations that the node starts itself (manifests, GitOps).
    pub fn node(name: impl Into<String>) -> Self {
        Self { name: name.into(), role: Role::Node }
    }
}
