//! The signature policy for packs.
//!
//! Each node configures its own (`[packs]` in `smr.toml`) and publishes it in its status. A pack
//! must satisfy all of them, so no existing or joining node can weaken the policy of the others.

use smr_model::ReasonCode;
use smr_registry::{Bundle, PublicKey, SignatureStatus, TrustedKey};

use crate::{Gitops, failure::Failure};

/// The trusted keys of each node that requires signatures.
#[derive(Debug)]
pub(crate) struct SignaturePolicy(Vec<(String, Vec<TrustedKey>)>);

impl Gitops {
    /// Returns the current combined policy of all nodes.
    pub(crate) async fn signature_policy(&self) -> Result<SignaturePolicy, Failure> {
        let control = self.control();
        let others = control.nodes().list().await?.items.into_iter().map(|node| node.status);
        let others = others.filter(|node| node.id != control.node_id());
        // This node's published status may predate its last start, so use its configuration.
        let own = (control.node_name().to_owned(), self.options.pack_keys.clone());
        let all = others.map(|node| (node.name, node.pack_keys)).chain([own]);
        Ok(SignaturePolicy::new(all))
    }
}

impl SignaturePolicy {
    fn new(nodes: impl Iterator<Item = (String, Vec<String>)>) -> Self {
        let enforcing = nodes.filter(|(_, keys)| !keys.is_empty());
        let trusted = |(node, keys): (String, Vec<String>)| {
            // Skipping an invalid key fails closed: fewer packs are accepted.
            let keys = keys.iter().filter_map(|pem| PublicKey::from_pem(pem).ok());
            let keys = keys.map(|key| TrustedKey { name: key.fingerprint(), key }).collect();
            (node, keys)
        };
        Self(enforcing.map(trusted).collect())
    }

    /// Rejects a pack unless it satisfies every node's policy.
    pub(crate) fn check(&self, bundle: &Bundle) -> Result<(), Failure> {
        let pack = &bundle.reference;
        for (node, trusted) in &self.0 {
            let why = match bundle.verify(trusted) {
                SignatureStatus::Signed(_) => continue,
                SignatureStatus::Unsigned => format!(
                    "`{pack}` is not signed, but node `{node}` requires a signature (`packs.require_signature`); sign \
                     it with `smrctl pack push REPOSITORY --sign KEY`"
                ),
                SignatureStatus::OtherKey(keys) => format!(
                    "`{pack}` is signed only with untrusted keys ({}); node `{node}` trusts the keys in \
                     `packs.trusted_keys`",
                    keys.join(", ")
                ),
                SignatureStatus::Altered => format!(
                    "`{pack}` was modified after it was signed; do not use it, and notify its publisher"
                ),
            };
            return Err(Failure::git(ReasonCode::Signature, why));
        }
        Ok(())
    }
}
