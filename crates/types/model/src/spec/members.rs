//! `members`: replicas that form one cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::containers::{ContainersSpec, EndpointMode, Probe, Volume, VolumeType};

/// Makes the replicas members of a cluster that replicates itself, such as etcd or Patroni. They get
/// separate nodes and their own addresses, and one is stopped only while all others are ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Members {
    /// The services of a group that have the same name here form one cluster. The service's own name
    /// when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// A URL, a command, or a check as in `liveness`, which only the primary passes. The service's name,
    /// routes and ports then lead only there. It runs every second, and may take 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<Probe>,
}

impl ContainersSpec {
    /// Returns the name, within its group, of the set that the replicas of `service` belong to.
    pub fn member_set<'a>(&'a self, service: &'a str) -> Option<&'a str> {
        let set = &self.members.as_ref()?.set;
        Some(if set.is_empty() { service } else { set })
    }

    /// Returns the check that finds the primary among its members.
    pub fn primary_check(&self) -> Option<&Probe> {
        self.members.as_ref()?.primary.as_ref()
    }

    /// Returns whether the service is one member of a set, so that its name is that member's.
    pub fn is_single_member(&self) -> bool {
        self.members.as_ref().is_some_and(|it| !it.set.is_empty()) && self.replica_count() == 1
    }

    /// Returns how the name of a service with members resolves, unless `endpoint` says so.
    ///
    /// A member connects from its own address, so behind a virtual one its peers would know it twice.
    /// Only the way to the primary needs an address that stays.
    pub fn members_endpoint(&self) -> Option<EndpointMode> {
        let leads_to_primary = self.members.as_ref()?.primary.is_some()
            && !self.is_single_member()
            && self.has_addresses();
        Some(if leads_to_primary { EndpointMode::Vip } else { EndpointMode::Dns })
    }

    /// Returns whether its members are spread although it has no placement rules. A host directory with
    /// data is on the node of the apply, and would be empty on any other.
    pub fn spreads_members(&self) -> bool {
        let is_directory = |it: &Volume| it.kind == VolumeType::Bind && self.is_pinned_by(it);
        self.members.is_some() && !self.volumes.iter().any(is_directory)
    }

    /// Returns whether its members cannot double up, because two on one node would write to the same data.
    pub fn has_one_member_per_node(&self) -> bool {
        self.members.is_some()
            && self.volumes.iter().any(|it| self.is_pinned_by(it) && !it.is_per_replica())
    }
}
