//! What this release has and the previous one lacks, and which nodes have it.
//!
//! A gate lives for one release. It only refuses or postpones something new while a member has the
//! previous level, and never selects a second implementation.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::{
    PREVIOUS_LEVEL,
    definition::{Definition, Spec},
    spec::ContainersSpec,
};

/// The feature level of this binary. Each release has one, and nodes store it in their status.
pub const DEFINITIONS_VERSION: u32 = PREVIOUS_LEVEL + 1;

/// The first level at which a worker can follow a restored manager. Backups have lower ones too.
const FOLLOWS_RESTORED_MANAGERS: u32 = 17;

/// Something that every node must support before the cluster may use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// The fields and defaults of 0.7.
    SafeDefaults,
}

impl Feature {
    /// Returns the name for messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SafeDefaults => "the fields and defaults of 0.7",
        }
    }

    /// Returns the lowest feature level that has it.
    pub const fn level(self) -> u32 {
        match self {
            Self::SafeDefaults => 25,
        }
    }
}

// Once the levels are raised after a release, its gates must go.
const _: () = assert!(Feature::SafeDefaults.level() == DEFINITIONS_VERSION);

impl Definition {
    /// Returns the paths of the fields in use that a node without `feature` would ignore.
    pub fn fields_requiring(&self, feature: Feature) -> Vec<String> {
        match (feature, &self.spec) {
            (Feature::SafeDefaults, Spec::Resource(spec)) if !spec.large_data.is_empty() => {
                vec!["spec.largeData".to_owned()]
            }
            (Feature::SafeDefaults, Spec::Configuration(spec) | Spec::Resource(spec))
                if spec.is_stored_compressed() =>
            {
                vec!["spec.data".to_owned()]
            }
            (Feature::SafeDefaults, Spec::Containers(spec, _)) => new_container_fields(spec),
            _ => Vec::new(),
        }
    }
}

fn new_container_fields(spec: &ContainersSpec) -> Vec<String> {
    let fields = [
        ("volumesFrom", !spec.volumes_from.is_empty()),
        ("standby.together", spec.standby.as_ref().is_some_and(|it| it.together)),
        ("autoUpdate", spec.auto_update.is_some()),
        ("postStart", !spec.post_start.is_empty()),
        ("members", spec.members.is_some()),
        ("preStop", !spec.pre_stop.is_empty()),
        ("healthcheck", spec.healthcheck.as_ref().is_some_and(|it| it.inherits_command())),
        ("networkOptions", spec.engine.networks_with_fixed_address().next().is_some()),
        ("updatedLimits", !spec.engine.updated_limits.is_empty()),
    ];
    let used = fields.iter().filter(|it| it.1).map(|(name, _)| format!("spec.{name}"));

    let verified = spec.routes.iter().enumerate().filter(|it| it.1.verifies_target());
    used.chain(verified.map(|(index, _)| format!("spec.routes[{index}].verify"))).collect()
}

/// The part of a [`NodeStatus`](crate::NodeStatus) that tells its features. The default is the
/// oldest release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeFeatures {
    name: String,
    definitions: u32,
}

impl NodeFeatures {
    /// Stands in for a status that cannot be read: the node is not locked out, and gets nothing new.
    pub fn unreadable() -> Self {
        Self { definitions: PREVIOUS_LEVEL, ..Self::default() }
    }

    /// Returns whether the node has the feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.definitions >= feature.level()
    }
}

impl crate::Member {
    /// Returns whether it can follow a restored or recovered manager. An older version would delete the
    /// volumes that the restored state lacks.
    pub fn outlives_managers(&self, features: Option<&NodeFeatures>) -> bool {
        self.restricted && features.is_some_and(|it| it.definitions >= FOLLOWS_RESTORED_MANAGERS)
    }
}

impl crate::NodeStatus {
    /// Returns the status as a restricted worker may report it. Its own labels count as those of its
    /// engine, because labels of the node would attract replicas and their secrets.
    #[must_use]
    pub fn of_restricted_worker(mut self) -> Self {
        self.engine_labels.append(&mut self.labels);
        // A lower level would turn features off for the whole cluster.
        self.definitions = self.definitions.max(PREVIOUS_LEVEL);
        (self.rolls_restarts, self.encrypts_variables, self.lists_volumes) = (true, true, true);
        (self.pack_keys, self.dashboard, self.restricts_workers) = Default::default();
        self.manager_keys.clear();
        self
    }
}

impl From<&crate::NodeStatus> for NodeFeatures {
    fn from(status: &crate::NodeStatus) -> Self {
        Self { name: status.name.clone(), definitions: status.definitions }
    }
}

/// The name of a node that lacks a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OlderNode(pub String);

/// The features of a cluster's nodes, by id.
///
/// A node without a status counts as having every feature: it has not started yet, its join was
/// checked against the oldest member, and one that never starts must not block the cluster.
#[derive(Debug, Clone, Default)]
pub struct Support(BTreeMap<u64, NodeFeatures>);

impl Support {
    /// Records a node's status, or its absence.
    pub fn set(&mut self, node: u64, features: Option<NodeFeatures>) {
        match features {
            Some(features) => self.0.insert(node, features),
            None => self.0.remove(&node),
        };
    }

    /// Returns the level in a node's status.
    pub fn level(&self, node: u64) -> Option<u32> {
        self.0.get(&node).map(|it| it.definitions)
    }

    /// Returns the lowest level of all nodes that have a status.
    pub fn lowest_level(&self) -> Option<u32> {
        self.0.values().map(|it| it.definitions).min()
    }

    /// Checks that every node has the feature.
    ///
    /// # Errors
    /// The first node that lacks it.
    pub fn require(&self, feature: Feature) -> Result<(), OlderNode> {
        let older = self.0.values().find(|it| !it.has(feature));
        older.map_or(Ok(()), |it| Err(OlderNode(it.name.clone())))
    }
}
