//! The list of all credentials in the files of a member, and what makes each of them worthless.
//!
//! Removal, recovery, restore and CA rotation act on this list, and their commands print what
//! remains of it. Add every new key or token that a node stores, in a file or in the keyspace.

/// A credential that can be read from the files of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberCredential {
    /// The node's key and its certificates.
    NodeCertificate,
    /// The certificates that the node issued for the administrators of its machine.
    LocalAdmin,
    /// The node's key in the overlay network.
    WireGuardKey,
    /// The key of the cluster's CA, which signs for any name and role.
    AuthorityKey,
    /// The token that the node joined with, and the stored tokens of Swarm clients.
    JoinTokens,
    /// Dashboard links, and the key that signs sessions.
    DashboardSessions,
    /// The key of the CA for private host names.
    WebAuthorityKey,
    /// The keys of the accounts at ACME servers.
    AcmeAccountKeys,
    /// The keys of the certificates of routes.
    RouteKeys,
    /// Confidential values of objects, and the external account key for ACME.
    Secrets,
    /// The key that encrypts the confidential parts of the state and of backups.
    DataKey,
}

/// What makes a credential worthless, in the order in which an administrator does it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remedy {
    /// Removing the node, also by a recovery or restore.
    Removal,
    /// A complete CA rotation.
    CaRotation,
    /// The `routes` step of `cert rotate-ca`.
    RouteRotation,
    /// `cert rotate-data-key`.
    DataKeyRotation,
    /// Only its owner can change it.
    Manual,
}

impl MemberCredential {
    const ALL: [Self; 11] = [
        Self::NodeCertificate,
        Self::LocalAdmin,
        Self::WireGuardKey,
        Self::AuthorityKey,
        Self::JoinTokens,
        Self::DashboardSessions,
        Self::WebAuthorityKey,
        Self::AcmeAccountKeys,
        Self::RouteKeys,
        Self::Secrets,
        Self::DataKey,
    ];

    fn name_and_remedy(self) -> (&'static str, Remedy) {
        match self {
            Self::NodeCertificate => ("node certificates", Remedy::Removal),
            Self::LocalAdmin => {
                ("administrator certificates (also in contexts exported there)", Remedy::Removal)
            }
            Self::WireGuardKey => ("WireGuard keys", Remedy::Removal),
            Self::AuthorityKey => ("the CA's key", Remedy::CaRotation),
            Self::JoinTokens => ("join tokens", Remedy::CaRotation),
            Self::DashboardSessions => ("the key of dashboard sessions", Remedy::CaRotation),
            Self::WebAuthorityKey => ("the web CA's key", Remedy::RouteRotation),
            Self::AcmeAccountKeys => ("ACME account keys", Remedy::RouteRotation),
            Self::RouteKeys => ("the keys of routes", Remedy::RouteRotation),
            Self::Secrets => ("secrets and variables", Remedy::Manual),
            Self::DataKey => ("the data key", Remedy::DataKeyRotation),
        }
    }
}

impl Remedy {
    /// Returns the credentials that this remedy makes worthless.
    pub fn credentials(self) -> impl Iterator<Item = MemberCredential> {
        MemberCredential::ALL.into_iter().filter(move |it| it.name_and_remedy().1 == self)
    }

    /// Returns the names of those credentials, separated by commas.
    pub fn credential_names(self) -> String {
        self.credentials().map(|it| it.name_and_remedy().0).collect::<Vec<_>>().join(", ")
    }

    /// Returns a note that lists what a removed machine still has after this remedy, and what to do.
    pub fn remaining_note(self) -> String {
        let later = [
            (Self::CaRotation, "run `smrctl cert rotate-ca`"),
            (Self::RouteRotation, "run `smrctl cert rotate-ca routes`"),
            (Self::DataKeyRotation, "run `smrctl cert rotate-data-key`"),
            (Self::Manual, "change their values"),
        ];
        let mut lines =
            vec!["note: unless its disk was erased, a removed machine still has".to_owned()];
        for (remedy, advice) in later.into_iter().filter(|(remedy, _)| *remedy > self) {
            lines.push(format!("  {}: {advice}", remedy.credential_names()));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_exactly_the_credentials_that_remain() {
        for done in [Remedy::Removal, Remedy::CaRotation, Remedy::RouteRotation] {
            for (name, remedy) in MemberCredential::ALL.map(MemberCredential::name_and_remedy) {
                assert_eq!(done.remaining_note().contains(name), remedy > done, "{name}");
            }
        }
    }
}
