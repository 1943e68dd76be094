//! Errors of requests about members, tokens, certificates and settings.

use jiff::Timestamp;
use smr_pki::{AuthoritiesError, JoinTokenError, PkiError, Role, RotationError};
use smr_wire::Code;

/// A failed cluster administration request. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// No such node.
    #[error("node `{node}` does not exist")]
    NoNode {
        /// Id or name, as given.
        node: String,
        /// Names of the existing nodes.
        known: Vec<String>,
    },
    /// Another member has the name.
    #[error("the name `{name}` belongs to node `{id}` of the cluster, reached at `{peer}`")]
    NodeNameTaken {
        /// The name.
        name: String,
        /// Id of the member that has it.
        id: u64,
        /// Peer address of that member.
        peer: String,
    },
    /// The key belongs to a member that has already joined and started.
    #[error("this machine's key is that of node `{id}` (`{name}`), which has joined and started")]
    AlreadyMember {
        /// Id of the member.
        id: u64,
        /// Its name.
        name: String,
    },
    /// A member that other machines cannot reach.
    #[error("node `{name}` is reached at `{peer}` only, which is no address for other machines")]
    NodeHidden {
        /// Its name.
        name: String,
        /// Its advertised peer address.
        peer: String,
    },
    /// The caller's role does not permit joining.
    #[error("`{name}` has the role `{role}`, which cannot admit a node")]
    MayNotJoin {
        /// Name in the certificate.
        name: String,
        /// Role in the certificate.
        role: Role,
    },
    /// The join token was rejected.
    #[error("join token `{id}` {problem}")]
    TokenRefused {
        /// Id of the token.
        id: String,
        /// The reason.
        problem: TokenProblem,
    },
    /// No such token.
    #[error("join token `{id}` does not exist")]
    NoToken {
        /// As given.
        id: String,
    },
    /// No member advertises a control API address.
    #[error("no member says where other machines reach its control API")]
    NoEndpoints,
    /// The token cannot be created with these parameters.
    #[error(transparent)]
    JoinToken(#[from] JoinTokenError),
    /// A certificate was requested by a non-member.
    #[error("`{name}` is no member of the cluster, or its certificate is not good any more")]
    NotAMember {
        /// Name in the certificate.
        name: String,
    },
    /// No certificate matches the serial number or name.
    #[error("no certificate has the serial number or name `{wanted}`")]
    NoCertificate {
        /// As given.
        wanted: String,
    },
    /// The authorities are not in the keyspace yet.
    #[error("the cluster has no certificate authority yet")]
    NoAuthorities,
    /// The stored CAs cannot be loaded.
    #[error("the cluster's certificate authorities cannot be opened")]
    Authorities {
        /// The underlying error.
        source: Box<AuthoritiesError>,
    },
    /// A CA rotation step is out of order.
    #[error(transparent)]
    Rotation(#[from] RotationError),
    /// Nodes that do not trust the new authority yet.
    #[error("{} not trust the new authority yet", list(nodes, "does", "do"))]
    NotReloaded {
        /// Their names.
        nodes: Vec<String>,
    },
    /// The node has no WireGuard key because it does not encrypt overlay traffic.
    #[error("node `{name}` has no WireGuard key: its overlay is off, or does not encrypt")]
    NoKey {
        /// Its name.
        name: String,
    },
    /// The range of the overlay is in use.
    #[error(transparent)]
    NetworkStays(#[from] smr_mesh::Refused),
    /// There is no overlay.
    #[error("the cluster has no network yet: no node with `overlay.enabled` has started")]
    NoNetwork,
    /// Certificates that would stop working.
    #[error("{}", old_certificates(nodes, users))]
    OldCertificates {
        /// Names of nodes that present a certificate from the old CA.
        nodes: Vec<String>,
        /// Names of users that have one.
        users: Vec<String>,
    },
    /// A key, name or address is invalid in a certificate, or signing failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The target serves no dashboard.
    #[error("{}", no_pages(node.as_deref()))]
    NoDashboard {
        /// The requested node, if other nodes serve one.
        node: Option<String>,
        /// Nodes that serve a dashboard.
        others: Vec<String>,
    },
    /// The requested role exceeds the caller's.
    #[error("`{name}` has the role `{role}`, and cannot give a browser the role `{wanted}`")]
    RoleTooHigh {
        /// Name in the certificate.
        name: String,
        /// Role in the certificate.
        role: Role,
        /// The requested role.
        wanted: Role,
    },
    /// The dashboard link was rejected.
    #[error("this link {problem}")]
    LinkRefused {
        /// The reason.
        problem: LinkProblem,
    },
    /// The node to remove is still ready.
    #[error("node `{name}` is ready: removing it takes it from the cluster while it works")]
    NodeReady {
        /// Its name.
        name: String,
    },
    /// The node is the last voter.
    #[error("node `{name}` is the last one with a vote: without it there is no cluster")]
    LastVoter {
        /// Its name.
        name: String,
    },
    /// Removing the voter would lose the quorum.
    #[error(
        "node `{name}` has a vote that is needed: without it {left} of {voters} voters answer, too few \
         to agree on anything"
    )]
    VoterNeeded {
        /// Its name.
        name: String,
        /// Number of other voters that are up.
        left: usize,
        /// Total number of voters.
        voters: usize,
    },
}

/// Why a join token was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenProblem {
    /// The cluster does not know it.
    #[error("is not known to this cluster: it is of another cluster, or was deleted")]
    Unknown,
    /// It has expired.
    #[error("expired at {at}")]
    Expired {
        /// Expiry time.
        at: Timestamp,
    },
    /// It has reached its usage limit.
    #[error("was used {uses} times, which is as often as it may")]
    UsedUp {
        /// The usage limit.
        uses: u32,
    },
    /// Its certificate was revoked.
    #[error("was revoked")]
    Revoked,
}

/// Why a dashboard link was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkProblem {
    /// The cluster does not know it.
    #[error("is not known to this cluster")]
    Unknown,
    /// Another browser already used it.
    #[error("was used before, and is good only once")]
    Used,
    /// It has expired.
    #[error("is older than 5 minutes")]
    Late,
}

impl ClusterError {
    pub(super) fn code(&self) -> Code {
        match self {
            Self::NoNode { .. } | Self::NoToken { .. } | Self::NoCertificate { .. } => {
                Code::NotFound
            }
            Self::NodeNameTaken { .. }
            | Self::AlreadyMember { .. }
            | Self::NodeHidden { .. }
            | Self::Rotation(_)
            | Self::NotReloaded { .. }
            | Self::NoKey { .. }
            | Self::NetworkStays(_)
            | Self::NoNetwork
            | Self::OldCertificates { .. }
            | Self::NoDashboard { .. }
            | Self::NodeReady { .. }
            | Self::LastVoter { .. }
            | Self::VoterNeeded { .. } => Code::Conflict,
            Self::MayNotJoin { .. }
            | Self::TokenRefused { .. }
            | Self::NotAMember { .. }
            | Self::RoleTooHigh { .. } => Code::Forbidden,
            Self::LinkRefused { .. } => Code::Unauthenticated,
            Self::JoinToken(JoinTokenError::Addresses { .. } | JoinTokenError::BadUrl { .. })
            | Self::NoEndpoints => Code::BadRequest,
            Self::Pki(
                PkiError::BadRequest { .. }
                | PkiError::BadName { .. }
                | PkiError::BadDomain { .. }
                | PkiError::UnknownRole { .. }
                | PkiError::NodeRoleForUser { .. },
            ) => Code::BadRequest,
            Self::NoAuthorities => Code::Unavailable,
            Self::JoinToken(_) | Self::Authorities { .. } | Self::Pki(_) => Code::Internal,
        }
    }

    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::NoAuthorities)
    }

    pub(super) fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NoNode { known, .. } if known.is_empty() => {
                "`smrctl node ls` shows the nodes".into()
            }
            Self::NoNode { known, .. } => format!("there are {}", known.join(", ")),
            Self::NodeNameTaken { name, .. } => format!(
                "give another `node.name`, or none to be named by the cluster; if that node is \
                 gone for good, `smrctl node rm {name}` frees its name"
            ),
            Self::AlreadyMember { name, .. } => format!(
                "start it with the data directory it had; if that is lost, `smrctl node rm {name}`, \
                 empty the directory and join as a new node"
            ),
            Self::NodeHidden { name, .. } => format!(
                "set `cluster.listen`, and `cluster.address` or `node.domains` or `node.ips`, in \
                 the configuration of `{name}` and restart it"
            ),
            Self::MayNotJoin { .. } => {
                "join with a join token (`smrctl token create`) or an administrator's context"
                    .into()
            }
            Self::TokenRefused { problem: TokenProblem::Unknown, .. } => {
                "check that the address is that of the cluster the token is of; `smrctl token \
                 create` makes a new one there"
                    .into()
            }
            Self::TokenRefused { .. } => "`smrctl token create` makes a new one".into(),
            Self::NoToken { .. } => "`smrctl token ls` shows the tokens there are".into(),
            Self::NoEndpoints => {
                "give the address with the token (`--endpoint https://HOST:1443`), or let \
                 `api.listen` and `node.domains` of the members be reachable from other machines"
                    .into()
            }
            Self::NotAMember { .. } => {
                "`smrctl node ls` shows the members; empty the data directory and join again".into()
            }
            Self::NoCertificate { .. } => {
                "`smrctl cert ls` shows the certificates that were issued".into()
            }
            Self::NoAuthorities => {
                "the first node puts it there when it starts; try again in a moment".into()
            }
            Self::Authorities { .. } => {
                "restore the data key of the cluster (`data.key`) on this node".into()
            }
            Self::Rotation(_) => "`smrctl cert rotate-ca status` shows how far it is".into(),
            Self::NoKey { .. } => {
                "`smrctl net status` shows the backend, `overlay.backend` says which it is".into()
            }
            Self::NetworkStays(_) => {
                "`smrctl net set --dry-run` shows what is in the way without a change".into()
            }
            Self::NoNetwork => "`smrctl net status` shows what is missing".into(),
            Self::NotReloaded { .. } => {
                "wait until they do; nodes that are down for good are removed with `smrctl node \
                 rm`, or left behind with `--force`"
                    .into()
            }
            Self::OldCertificates { .. } => {
                "nodes renew theirs by themselves; give users new contexts, or cut them off with \
                 `--force`"
                    .into()
            }
            Self::NoDashboard { others, .. } if others.is_empty() => {
                "set `dashboard.listen` in the `smr.toml` of a node and restart it; `smrctl \
                 dashboard` without `--at` needs no such node"
                    .into()
            }
            Self::NoDashboard { others, .. } => format!(
                "set `dashboard.listen` in its `smr.toml` and restart it, or use {}",
                others.join(" or ")
            ),
            Self::RoleTooHigh { .. } => "ask for that role or a lesser one".into(),
            Self::LinkRefused { .. } => {
                "make another one with `smrctl dashboard --at` and open that".into()
            }
            Self::NodeReady { name } => {
                format!("`smrctl node drain {name}` and stop it first, or use `--force`")
            }
            Self::LastVoter { .. } => {
                "let another node join as a voter, or promote one, first".into()
            }
            Self::VoterNeeded { .. } => {
                "bring a node that is down back first, or remove that one and wait until the voters \
                 are others (`smrctl cluster status`)"
                    .into()
            }
            Self::Pki(_) | Self::JoinToken(_) => return None,
        })
    }
}

fn list(names: &[String], one: &str, more: &str) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    match quoted.as_slice() {
        [only] => format!("node {only} {one}"),
        all => format!("nodes {} {more}", all.join(", ")),
    }
}

fn no_pages(node: Option<&str>) -> String {
    match node {
        Some(node) => format!("node `{node}` serves no dashboard"),
        None => "no node of the cluster serves a dashboard".to_owned(),
    }
}

fn old_certificates(nodes: &[String], users: &[String]) -> String {
    let mut parts = Vec::new();
    if !nodes.is_empty() {
        parts.push(list(nodes, "still presents", "still present") + " a certificate");
    }
    if !users.is_empty() {
        let users: Vec<String> = users.iter().map(|user| format!("`{user}`")).collect();
        parts.push(format!("users {} still have certificates", users.join(", ")));
    }
    format!("{} of the old authority", parts.join("; "))
}
