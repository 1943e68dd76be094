//! Roles, which determine the permissions of a certificate's holder.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The role in a certificate's subject (`OU`). Users have exactly one of `Viewer`, `Operator` and
/// `Admin`. `Node` is for managers, `Worker` for restricted workers and `Join` for joining hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The role of a join token. It can only request to join the cluster.
    Join,
    /// Reads objects, status, logs and events; no secret values.
    Viewer,
    /// A viewer's access, plus changes to workloads: apply, remove, restart and exec. The API hides
    /// secret values from it, but it can start a container that receives one.
    Operator,
    /// Everything, including secret values, users, nodes and backups.
    Admin,
    /// A cluster member. It has a viewer's access on user-facing routes; node-to-node operations
    /// require exactly this role.
    Node,
    /// A restricted worker. No route of the control API or of Docker's API allows it.
    Worker,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] =
        [Self::Join, Self::Viewer, Self::Operator, Self::Admin, Self::Node, Self::Worker];

    /// Returns the role's name in the certificate.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Node => "node",
            Self::Worker => "worker",
        }
    }

    /// Returns whether the role may read objects, status, logs and events, without secret values.
    pub fn may_read(self) -> bool {
        !matches!(self, Self::Join | Self::Worker)
    }

    /// Returns whether the role may change workloads and run commands in them.
    pub fn may_change(self) -> bool {
        matches!(self, Self::Operator | Self::Admin)
    }

    /// Returns whether the role may read secret values and manage users, nodes and backups.
    pub fn may_admin(self) -> bool {
        matches!(self, Self::Admin)
    }

    /// Returns whether the role may request to join the cluster.
    pub fn may_join(self) -> bool {
        matches!(self, Self::Join | Self::Admin)
    }

    /// Returns whether this role has every permission of the user role `other`.
    pub fn covers(self, other: Self) -> bool {
        match other {
            Self::Viewer => matches!(self, Self::Viewer | Self::Operator | Self::Admin),
            Self::Operator => self.may_change(),
            Self::Admin => self.may_admin(),
            Self::Join | Self::Node | Self::Worker => false,
        }
    }

    /// Returns whether this is the role of a cluster member, restricted or not.
    pub fn is_member(self) -> bool {
        matches!(self, Self::Node | Self::Worker)
    }

    /// Returns whether this is the role of a member that is not restricted.
    pub fn is_node(self) -> bool {
        matches!(self, Self::Node)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A name that is no role in this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown role `{0}`; use admin, operator, viewer or node")]
pub struct UnknownRole(String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        Self::ALL
            .into_iter()
            .find(|role| role.as_str() == text)
            .ok_or_else(|| UnknownRole(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_grow_from_viewer_to_admin_and_joiners_may_only_join() {
        let rights = |r: Role| [r.may_read(), r.may_change(), r.may_admin(), r.may_join()];
        assert_eq!(rights(Role::Join), [false, false, false, true]);
        assert_eq!(rights(Role::Viewer), [true, false, false, false]);
        assert_eq!(rights(Role::Operator), [true, true, false, false]);
        assert_eq!(rights(Role::Admin), [true, true, true, true]);
        assert_eq!(rights(Role::Node), [true, false, false, false]);
        assert_eq!(rights(Role::Worker), [false; 4]);
    }

    #[test]
    fn a_role_cannot_grant_more_than_it_has() {
        let covered = |role: Role| Role::ALL.into_iter().filter(|it| role.covers(*it)).count();
        assert_eq!(Role::ALL.map(covered), [0, 1, 2, 3, 0, 0]);
        assert!(Role::Operator.covers(Role::Viewer) && !Role::Operator.covers(Role::Admin));
    }

    #[test]
    fn role_names_round_trip_and_others_are_refused() {
        for role in Role::ALL {
            assert_eq!(role.as_str().parse::<Role>().unwrap(), role);
        }
        let message = "Admin".parse::<Role>().unwrap_err().to_string();
        assert_eq!(message, "unknown role `Admin`; use admin, operator, viewer or node");
    }
}
