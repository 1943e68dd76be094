//! The roles that may use a route of the control API or of the Docker API.

/// The roles that may use a route. A user's role includes the weaker ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Every role except join tokens, for reading state and logs.
    Viewer,
    /// For changes to workloads, and for reading inside a container or image.
    Operator,
    /// Operators, and nodes that forward an operator's request.
    OperatorOrNode,
    /// For changes to nodes or the cluster, and for reading credentials.
    Admin,
    /// Administrators, and nodes that forward an administrator's request.
    AdminOrNode,
    /// Administrators and holders of a join token, for joining the cluster.
    Join,
    /// Cluster members, for requests about themselves and their own work.
    Node,
}

impl Access {
    /// Returns the allowed roles, by their names in certificates.
    pub fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Viewer => &["viewer", "operator", "admin", "node"],
            Self::Operator => &["operator", "admin"],
            Self::OperatorOrNode => &["operator", "admin", "node"],
            Self::Admin => &["admin"],
            Self::AdminOrNode => &["admin", "node"],
            Self::Join => &["admin", "join"],
            Self::Node => &["node"],
        }
    }

    /// Returns whether the role of this name is allowed.
    pub fn allows(self, role: &str) -> bool {
        self.roles().contains(&role)
    }
}
