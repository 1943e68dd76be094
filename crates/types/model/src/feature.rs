//! The features that older releases lack, and which nodes have them.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Declares [`Feature`] from one row each: how a node reports it, and its name for messages.
macro_rules! features {
    ($($feature:ident: $since:expr, $name:literal;)*) => {
        /// Something that a node must support before the cluster may use it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Feature {
            $(#[doc = concat!("Support for ", $name, ".")] $feature,)*
        }

        impl Feature {
            /// Every feature, oldest first.
            pub const ALL: &[Self] = &[$(Self::$feature),*];

            const fn row(self) -> (Since, &'static str) {
                use Since::{Flag, Level};
                match self {
                    $(Self::$feature => ($since, $name),)*
                }
            }
        }
    };
}

// A new feature goes last, with the next level. Levels are stored, so they never change.
features! {
    Base: Level(0), "what every release has";
    RollingRestarts: Flag(|node| node.rolls_restarts), "rolling restarts";
    EncryptedVariables: Flag(|node| node.encrypts_variables), "encrypted variables";
    VolumeLists: Flag(|node| node.lists_volumes), "volume lists";
    NewFields: Level(1), "extended container options";
    ReleasedApplications: Level(2), "keeping the objects of a removed repository";
    ServiceAddresses: Level(3), "virtual IPs";
    StoppedReplicas: Level(4), "stopped replicas";
    Ingress: Level(5), "ingress ports and HTTP routes";
    DockerApi: Level(6), "the options of the Docker API";
    Releases: Level(7), "rollbacks of whole releases";
    Failover: Level(8), "failover rules and HTTPS backends";
    MountedSocket: Level(9), "roles for a mounted Docker socket";
    NetworkOptions: Level(10), "the options of a container on a network";
    RestrictedWorkers: Level(11), "restricted workers and a new data key";
    Schedules: Level(12), "scheduled jobs and backups";
    VolumeCopies: Level(13), "moves and standby copies of volumes";
    MaskedRuns: Level(14), "masked errors of jobs and backups";
    DataIdentity: Level(15), "the identity of data";
    JobOptions: Level(16), "the entrypoint of a job, and further forms of schedules";
    Recovery: Level(17), "loading a dump into a copy, and following a restored manager";
    Shipping: Level(18), "builds, and steps before a release";
    RouteGuards: Level(19), "the guards, headers, compression and maintenance pages of routes";
    History: Level(20), "the history of logs, usage and changes";
    ProjectReleases: Level(21), "releases of whole projects";
    Monitoring: Level(22), "alert receivers in the cluster";
    TakeOver: Level(23), "taking over from Compose and Swarm";
    PasswordHashes: Level(24), "`htpasswd`, and the `addSlash` of routes";
    SafeDefaults: Level(25), "the fields and defaults of 0.7";
}

/// The feature level of this binary.
pub const DEFINITIONS_VERSION: u32 = Feature::ALL[Feature::ALL.len() - 1].level();

/// How a node reports a feature.
#[derive(Clone, Copy)]
enum Since {
    /// By this feature level or a higher one.
    Level(u32),
    /// By a flag, from before there were levels.
    Flag(fn(&NodeFeatures) -> bool),
}

impl Feature {
    /// Returns the name for messages.
    pub const fn name(self) -> &'static str {
        self.row().1
    }

    /// Returns the lowest feature level that implies it.
    pub const fn level(self) -> u32 {
        match self.row().0 {
            Since::Level(level) => level,
            Since::Flag(_) => 1,
        }
    }
}

/// The part of a [`NodeStatus`](crate::NodeStatus) that tells its features. The default is the
/// oldest release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeFeatures {
    name: String,
    definitions: u32,
    rolls_restarts: bool,
    encrypts_variables: bool,
    lists_volumes: bool,
}

impl NodeFeatures {
    /// Stands in for a status that cannot be read: the node is not locked out, and gets nothing new.
    pub fn unreadable() -> Self {
        Self { definitions: crate::PREVIOUS_LEVEL, ..Self::default() }
    }

    /// Returns whether the node has the feature.
    pub fn has(&self, feature: Feature) -> bool {
        match feature.row().0 {
            Since::Level(level) => self.definitions >= level,
            Since::Flag(is_set) => is_set(self),
        }
    }
}

impl crate::Member {
    /// Returns whether it can follow a restored or recovered manager. An older version would delete the
    /// volumes that the restored state lacks.
    pub fn outlives_managers(&self, features: Option<&NodeFeatures>) -> bool {
        self.restricted && features.is_some_and(|it| it.has(Feature::Recovery))
    }
}

impl crate::NodeStatus {
    /// Returns the status as a restricted worker may report it. Its own labels count as those of its
    /// engine, because labels of the node would attract replicas and their secrets.
    #[must_use]
    pub fn of_restricted_worker(mut self) -> Self {
        self.engine_labels.append(&mut self.labels);
        // A lower level would turn features off for the whole cluster.
        self.definitions = self.definitions.max(crate::PREVIOUS_LEVEL);
        (self.rolls_restarts, self.encrypts_variables, self.lists_volumes) = (true, true, true);
        (self.pack_keys, self.dashboard, self.restricts_workers) = Default::default();
        self.manager_keys.clear();
        self
    }
}

impl From<&crate::NodeStatus> for NodeFeatures {
    fn from(status: &crate::NodeStatus) -> Self {
        Self {
            name: status.name.clone(),
            definitions: status.definitions,
            rolls_restarts: status.rolls_restarts,
            encrypts_variables: status.encrypts_variables,
            lists_volumes: status.lists_volumes,
        }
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
    /// Records a node's status, or its absence. Returns whether that is a change.
    pub fn set(&mut self, node: u64, features: Option<NodeFeatures>) -> bool {
        match features {
            Some(features) => self.0.insert(node, features.clone()) != Some(features),
            None => self.0.remove(&node).is_some(),
        }
    }

    /// Returns the level in a node's status.
    pub fn level(&self, node: u64) -> Option<u32> {
        self.0.get(&node).map(|it| it.definitions)
    }

    /// Returns the lowest level of all nodes that have a status.
    pub fn lowest_level(&self) -> Option<u32> {
        self.0.values().map(|it| it.definitions).min()
    }

    /// Returns whether a node has the feature.
    pub fn has(&self, node: u64, feature: Feature) -> bool {
        self.0.get(&node).is_none_or(|it| it.has(feature))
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
