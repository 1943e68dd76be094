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
    #[error("the name `{name}` is already in use by node `{id}` at `{peer}`")]
    NodeNameTaken {
        /// The name.
        name: String,
        /// Id of the member that has it.
        id: u64,
        /// Peer address of that member.
        peer: String,
    },
    /// The key belongs to a member that has already joined and started.
    #[error(
        "this machine's key belongs to node `{id}` (`{name}`), which has already joined and started"
    )]
    AlreadyMember {
        /// Id of the member.
        id: u64,
        /// Its name.
        name: String,
    },
    /// A member that other machines cannot reach.
    #[error("node `{name}` advertises only `{peer}`, which is unreachable from other machines")]
    NodeOnLoopback {
        /// Its name.
        name: String,
        /// Its advertised peer address.
        peer: String,
    },
    /// The joining binary might ignore something that the cluster uses.
    #[error("the joining node runs an older version than every member")]
    OlderThanMembers,
    /// The caller's role does not permit joining.
    #[error("`{name}` has the role `{role}`, which is not allowed to add nodes")]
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
    #[error("no member advertises a control API address that other machines can reach")]
    NoEndpoints,
    /// The token cannot be created with these parameters.
    #[error(transparent)]
    JoinToken(#[from] JoinTokenError),
    /// A certificate was requested by a non-member.
    #[error("`{name}` is not a member of the cluster, or its certificate is no longer valid")]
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
    /// No user of this name has a valid certificate.
    #[error("no user `{name}` has a valid certificate")]
    NoUser {
        /// As given.
        name: String,
    },
    /// A new certificate would look like a lower role, while the earlier one stays valid.
    #[error("`{name}` has the role {role}, which a certificate with a lower role would not end")]
    HigherRole {
        /// The user.
        name: String,
        /// The role of a certificate that is still valid.
        role: smr_model::Role,
    },
    /// A user may not renew the certificate that the request came with.
    #[error("the certificate of `{name}` cannot renew itself, because {why}")]
    NotRenewable {
        /// The name in the certificate.
        name: String,
        /// The reason, as a clause.
        why: &'static str,
    },
    /// The authorities are not in the keyspace yet.
    #[error("the cluster has no certificate authority yet")]
    NoAuthorities,
    /// The stored CAs cannot be loaded.
    #[error("failed to load the cluster's certificate authorities")]
    Authorities {
        /// The underlying error.
        source: Box<AuthoritiesError>,
    },
    /// A CA rotation step is out of order.
    #[error(transparent)]
    Rotation(#[from] RotationError),
    /// Nodes that do not trust the new authority yet.
    #[error("{} not trust the new CA yet", list(nodes, "does", "do"))]
    NotReloaded {
        /// Their names.
        nodes: Vec<String>,
    },
    /// The node has no WireGuard key because it does not encrypt overlay traffic.
    #[error("node `{name}` has no WireGuard key: its overlay is disabled or unencrypted")]
    NoKey {
        /// Its name.
        name: String,
    },
    /// The range of the overlay is in use.
    #[error(transparent)]
    RangeChangeRejected(#[from] smr_mesh::ChangeRejected),
    /// There is no overlay.
    #[error("the cluster has no overlay network yet: no node with `overlay.enabled` has started")]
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
    #[error("{}", no_dashboard_text(node.as_deref()))]
    NoDashboard {
        /// The requested node, if other nodes serve one.
        node: Option<String>,
        /// Nodes that serve a dashboard.
        others: Vec<String>,
    },
    /// The requested role exceeds the caller's.
    #[error("`{name}` has the role `{role}` and cannot grant the role `{wanted}` to a browser")]
    RoleTooHigh {
        /// Name in the certificate.
        name: String,
        /// Role in the certificate.
        role: Role,
        /// The requested role.
        wanted: Role,
    },
    /// The caller has reached its quota of dashboard links.
    #[error(
        "`{name}` has created {limit} dashboard links in the last 5 minutes, which is the limit"
    )]
    TooManyLinks {
        /// Name in the certificate.
        name: String,
        /// The quota.
        limit: usize,
    },
    /// The dashboard link was rejected.
    #[error("this link {problem}")]
    LinkRefused {
        /// The reason.
        problem: LinkProblem,
    },
    /// The node to remove is still ready.
    #[error("cannot remove node `{name}`: it is still running and ready")]
    NodeReady {
        /// Its name.
        name: String,
    },
    /// A restricted worker cannot be promoted, because the leader could not send it the cluster's state.
    #[error(
        "node `{name}` cannot become a manager: its address `{peer}` is not reachable from this node"
    )]
    NotReachable {
        /// Its name.
        name: String,
        /// The address at which members connect to it.
        peer: String,
    },
    /// The node is the last voter.
    #[error("node `{name}` is the last voter: the cluster cannot run without it")]
    LastVoter {
        /// Its name.
        name: String,
    },
    /// Removing the voter would lose the quorum.
    #[error(
        "node `{name}` is needed for quorum: without it only {left} of {voters} voters are reachable"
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
    #[error("is unknown to this cluster: it belongs to another cluster or was deleted")]
    Unknown,
    /// It has expired.
    #[error("expired at {at}")]
    Expired {
        /// Expiry time.
        at: Timestamp,
    },
    /// It has reached its usage limit.
    #[error("has reached its usage limit ({uses})")]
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
    #[error("has already been used and is valid only once")]
    Used,
    /// It has expired.
    #[error("has expired: it is older than 5 minutes")]
    Late,
}

impl ClusterError {
    pub(super) fn code(&self) -> Code {
        match self {
            Self::NoNode { .. }
            | Self::NoToken { .. }
            | Self::NoCertificate { .. }
            | Self::NoUser { .. } => Code::NotFound,
            Self::NodeNameTaken { .. }
            | Self::AlreadyMember { .. }
            | Self::NodeOnLoopback { .. }
            | Self::OlderThanMembers
            | Self::Rotation(_)
            | Self::NotReloaded { .. }
            | Self::NoKey { .. }
            | Self::RangeChangeRejected(_)
            | Self::NoNetwork
            | Self::OldCertificates { .. }
            | Self::HigherRole { .. }
            | Self::NoDashboard { .. }
            | Self::TooManyLinks { .. }
            | Self::NodeReady { .. }
            | Self::LastVoter { .. }
            | Self::NotReachable { .. }
            | Self::VoterNeeded { .. } => Code::Conflict,
            Self::MayNotJoin { .. }
            | Self::TokenRefused { .. }
            | Self::NotAMember { .. }
            | Self::NotRenewable { .. }
            | Self::RoleTooHigh { .. } => Code::Forbidden,
            Self::LinkRefused { .. } => Code::Unauthenticated,
            Self::JoinToken(JoinTokenError::Addresses { .. } | JoinTokenError::BadUrl { .. })
            | Self::NoEndpoints => Code::BadRequest,
            Self::Pki(
                PkiError::BadRequest { .. }
                | PkiError::BadName { .. }
                | PkiError::BadDomain { .. }
                | PkiError::UnknownRole(_)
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
            Self::NoNode { known, .. } => format!("available nodes: {}", known.join(", ")),
            Self::NodeNameTaken { name, .. } => format!(
                "set a different `node.name`, or omit it to have the cluster assign one; if that node is permanently \
                 gone, `smrctl node rm {name}` frees its name"
            ),
            Self::AlreadyMember { name, .. } => format!(
                "start it with its original data directory; if that is lost, run `smrctl node rm {name}`, empty the \
                 directory and join as a new node"
            ),
            Self::NodeOnLoopback { name, .. } => format!(
                "set `cluster.listen`, and `cluster.address` or `node.domains` or `node.ips`, in \
                 the configuration of `{name}` and restart it"
            ),
            Self::OlderThanMembers => {
                "upgrade it to the newest version of smr in the cluster, and join again".into()
            }
            Self::MayNotJoin { .. } => {
                "join with a join token (`smrctl token create`) or an administrator's context"
                    .into()
            }
            Self::TokenRefused { problem: TokenProblem::Unknown, .. } => {
                "check that the address belongs to the cluster that issued the token, or create a new token there \
                 with `smrctl token create`"
                    .into()
            }
            Self::TokenRefused { .. } => "create a new token with `smrctl token create`".into(),
            Self::NoToken { .. } => "`smrctl token ls` lists the tokens".into(),
            Self::NoEndpoints => {
                "specify the address when creating the token (`--endpoint https://HOST:1443`), or set the members' \
                 `api.listen` and `node.domains` to addresses that other machines can reach"
                    .into()
            }
            Self::NotAMember { .. } => {
                "`smrctl node ls` shows the members; empty the data directory and join again".into()
            }
            Self::NoCertificate { .. } => {
                "`smrctl cert ls` shows the certificates that were issued".into()
            }
            Self::NoUser { .. } => "`smrctl user ls` shows the users".into(),
            Self::HigherRole { name, .. } => format!(
                "run `smrctl user rm {name}` first, or choose another name; only another administrator can \
                 remove you"
            ),
            Self::NotRenewable { .. } => {
                "an administrator issues a new one with `smrctl user create NAME --role ROLE`".into()
            }
            Self::NoAuthorities => {
                "the first node creates it at startup; try again in a moment".into()
            }
            Self::Authorities { .. } => {
                "restore the data key of the cluster (`data.key`) on this node".into()
            }
            Self::Rotation(_) => "`smrctl cert rotate-ca status` shows the progress".into(),
            Self::NoKey { .. } => {
                "`smrctl net status` shows the backend, which is set by `overlay.backend`".into()
            }
            Self::RangeChangeRejected(_) => {
                "`smrctl net set --dry-run` shows the conflicts without changing anything".into()
            }
            Self::NoNetwork => "`smrctl net status` shows what is missing".into(),
            Self::NotReloaded { .. } => {
                "wait for all nodes to trust it; remove nodes that are permanently down with `smrctl node rm`, or \
                 skip them with `--force`"
                    .into()
            }
            Self::OldCertificates { .. } => {
                "nodes renew their certificates automatically; issue new contexts to users, or use `--force` to end \
                 their access"
                    .into()
            }
            Self::NoDashboard { others, .. } if others.is_empty() => {
                "set `dashboard.listen` in a node's `smr.toml` and restart it, or run `smrctl dashboard` without \
                 `--at`"
                    .into()
            }
            Self::NoDashboard { others, .. } => format!(
                "set `dashboard.listen` in its `smr.toml` and restart it, or use {}",
                others.join(" or ")
            ),
            Self::TooManyLinks { .. } => "use one of them, or try again in 5 minutes".into(),
            Self::RoleTooHigh { .. } => "request your own role or a lower one".into(),
            Self::LinkRefused { .. } => {
                "create a new link with `smrctl dashboard --at`".into()
            }
            Self::NodeReady { name } => {
                format!("run `smrctl node drain {name}` and stop the node first, or use `--force`")
            }
            Self::NotReachable { name, .. } => format!(
                "start the machine, or open its ports; behind a router, forward 1443 and 9212 (TCP) and 51820 (UDP), and \
                 run `smrctl machine add {name} --address PUBLIC_ADDRESS`"
            ),
            Self::LastVoter { .. } => {
                "join another node as a voter or promote one first".into()
            }
            Self::VoterNeeded { .. } => {
                "restore a node that is down first, or remove that node and wait for the voters to change (`smrctl \
                 cluster status`)"
                    .into()
            }
            Self::Pki(_) | Self::JoinToken(_) => return None,
        })
    }
}

fn list(names: &[String], singular: &str, plural: &str) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    match quoted.as_slice() {
        [only] => format!("node {only} {singular}"),
        all => format!("nodes {} {plural}", all.join(", ")),
    }
}

fn no_dashboard_text(node: Option<&str>) -> String {
    match node {
        Some(node) => format!("node `{node}` does not serve a dashboard"),
        None => "no node in the cluster serves a dashboard".to_owned(),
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
    format!("{} from the old CA", parts.join("; "))
}
