//! An object with its replicas, as the scheduler sees it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_model::{
    DataLayout, Reason,
    spec::{ContainersSpec, Reschedule},
};

use crate::rules::{Request, Rules};

/// A `containers` object and the assignments of its replicas.
#[derive(Debug, Clone)]
pub struct Workload {
    /// Group of the object.
    pub group: String,
    /// Name of the object.
    pub name: String,
    /// Its labels, which affinities match against.
    pub labels: BTreeMap<String, String>,
    /// The node that the object was applied at.
    pub home: u64,
    /// Nodes on which a process outside the cluster holds a host port that the object publishes.
    pub blocked: BTreeSet<u64>,
    /// Its replicas that already have an assignment, in any order. Missing ones are treated as new.
    pub replicas: Vec<Replica>,
    /// The platforms that its image is built for; any when empty. Set by
    /// [`with_image_platforms`](Self::with_image_platforms).
    pub(crate) image_platforms: Vec<String>,
    /// How many more replicas may leave drained nodes now; any number if `None`.
    pub(crate) max_moves: Option<u32>,
    /// Whether the user accepts that a drain leaves the files of a kept container behind.
    pub(crate) moves_on_drain: bool,
    /// The names of the networks that its containers join.
    pub(crate) networks: Vec<String>,
    /// Set for a service of a Compose project, by [`in_project`](Self::in_project).
    pub(crate) layout: Option<Arc<DataLayout>>,
    /// The set of members that its replicas belong to, within its group.
    pub(crate) member_set: Option<String>,
    pub(crate) rules: Arc<Rules>,
}

/// The container of a replica with `keepContainer`, on the replica's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeptContainer {
    /// It exists, and may hold the only copy of what it wrote.
    Created,
    /// A drain has stopped it, and it has yet to start again.
    Stopped,
}

/// An existing replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replica {
    /// The 1-based index, or the node id with the `global` strategy.
    pub index: u32,
    /// Its assigned node.
    pub node: Option<u64>,
    /// Whether it is switching from another generation to the current one. Its node is then
    /// re-evaluated, and it stays if the node fits and matches `spread`.
    pub changed: bool,
    /// Whether it runs on a node that violates its rules because no other node fit. It moves once
    /// one does.
    pub misplaced: bool,
    /// Its reservations under the old definition, until the rollout reaches it. Meanwhile it stays
    /// on its node unless that is lost or drained.
    pub old_request: Option<Box<Request>>,
    /// The node that its data pins it to. It runs there or not at all.
    pub data_on: Option<u64>,
    /// The reason it cannot be placed while its data location is unknown. An assigned replica stays
    /// on its node.
    pub blocked_reason: Option<Reason>,
    /// Engine names of shared volumes that do not exist yet. Each must be created on only one node,
    /// so all replicas that need it follow the first.
    pub creates_volumes: Vec<String>,
    /// Whether it has run to completion. It is not run again if its node is lost, drained or
    /// removed, or for rebalancing.
    pub done: bool,
    /// Whether it is ready on its node, so that moving it counts against
    /// [`with_max_moves`](Workload::with_max_moves).
    pub is_ready: bool,
    /// Its container, if it keeps one.
    pub kept: Option<KeptContainer>,
    /// The platforms of its image, if a rollout gives it another image than new replicas.
    pub image_platforms: Option<Vec<String>>,
    /// Whether its node has yet to run its image: the rollout is giving it another one, or the node
    /// has refused it. Only then do the image's platforms move an assigned replica.
    pub starts_new_image: bool,
    /// Whether the engine of its node fails to pull, create or start it. It then leaves a node that
    /// is short of disk space.
    pub cannot_start: bool,
    /// The nodes, its own among them, that have failed to start it. It moves to another if one fits.
    pub failed_on: Vec<u64>,
}

impl Workload {
    /// Creates a workload without replicas. `labels` come from `meta`; the spec's labels are added
    /// to them.
    pub fn new(
        group: impl Into<String>,
        name: impl Into<String>,
        labels: &BTreeMap<String, String>,
        home: u64,
        spec: &ContainersSpec,
    ) -> Self {
        let mut all = labels.clone();
        all.extend(spec.labels.clone());
        if !spec.engine_name.is_empty() {
            // Definitions cannot have this label, so affinities can use it to match container names.
            all.insert("smr.engineName".to_owned(), spec.engine_name.clone());
        }
        let name = name.into();
        Self {
            member_set: spec.member_set(&name).map(str::to_owned),
            group: group.into(),
            name,
            labels: all,
            home,
            blocked: BTreeSet::new(),
            replicas: Vec::new(),
            image_platforms: Vec::new(),
            max_moves: None,
            moves_on_drain: spec.reschedule == Reschedule::Always
                || spec.placement.as_ref().is_some_and(|it| it.move_on_drain),
            networks: spec.networks.iter().map(|it| it.name.clone()).collect(),
            layout: None,
            rules: Arc::new(Rules::from_spec(spec)),
        }
    }

    /// Marks it as a service of the Compose project that has its group. Its new volumes then join the
    /// project's other data.
    pub fn in_project(mut self, spec: &ContainersSpec) -> Self {
        self.layout = Some(Arc::new(DataLayout::new(spec)));
        self
    }

    /// Sets the existing replicas.
    pub fn with_replicas(mut self, replicas: Vec<Replica>) -> Self {
        self.replicas = replicas;
        self
    }

    /// Sets the platforms that the image is built for, such as `linux/amd64`. They filter like
    /// `placement.platforms`, which overrides them, but never take a replica from its container or
    /// its data.
    pub fn with_image_platforms(mut self, platforms: Vec<String>) -> Self {
        self.image_platforms = platforms;
        self
    }

    /// Limits the number of ready replicas that leave drained nodes until the workload is set again.
    pub fn with_max_moves(mut self, limit: Option<u32>) -> Self {
        self.max_moves = limit;
        self
    }

    /// Sets the blocked nodes.
    pub fn with_blocked(mut self, nodes: BTreeSet<u64>) -> Self {
        self.blocked = nodes;
        self
    }

    /// Returns whether its volumes pin a replica to the node that has them.
    pub fn is_pinned(&self) -> bool {
        self.rules.pinned
    }
}
