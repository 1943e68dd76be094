//! Everything that an apply asks for, whichever way it arrives.

use std::{collections::BTreeSet, sync::Arc};

use smr_model::{Definition, DirectoryMount, ObjectKey, Owner};
use smr_state::Revision;
use smr_wire::{BuiltImage, Warning};

use crate::ProjectData;

/// The input of an apply.
#[derive(Debug, Clone, Default)]
pub struct ApplyRequest {
    /// The definitions to store, for distinct objects.
    pub definitions: Vec<Definition>,
    /// The source's other definitions, which stay as they are stored.
    pub unchanged: Vec<Arc<Definition>>,
    /// The warnings from parsing the definitions. `None` if they have yet to be validated.
    pub parse_warnings: Option<Vec<Warning>>,
    /// What the Compose files among the sources add.
    pub compose: ComposeInput,
    /// What happens to objects that the source no longer has.
    pub orphans: OrphanPolicy,
    /// The repository that applies them. No other one can change them afterwards.
    pub owner: Option<Owner>,
    /// Where replicas without placement rules run.
    pub home: Home,
    /// What must hold, or the apply fails with [`Error::Contended`](crate::Error::Contended).
    pub preconditions: Vec<Precondition>,
    /// The confirmation of a dry run whose losses a user has accepted; empty if nobody was asked.
    pub confirmed: String,
    /// Services that get a changed secret or config only with their next update. A stack sends that
    /// next, and their previous image must not first start with the new content.
    pub deferred_users: Vec<ObjectKey>,
    /// The Git commit of the sources, or nothing.
    pub commit: String,
    /// The name of the project's backup that was made for it, or nothing.
    pub backup: String,
    /// Whether a user asked for it, so that what has failed is tried again.
    pub is_requested: bool,
    /// Whether a user has sent it as files, and not through Docker's API.
    pub is_from_files: bool,
    /// The take-over that makes it.
    pub taking_over: Option<crate::TakingOver>,
    /// Whether an image whose registry gives no digest is only a warning.
    pub ignores_pull_failures: bool,
    /// Whether to return the plan without committing it.
    pub dry_run: bool,
}

/// The parts of an apply that come from Compose files.
#[derive(Debug, Clone, Default)]
pub struct ComposeInput {
    /// The names of the projects.
    pub projects: Vec<String>,
    /// Whether the definitions are exactly one project, so that what it lacks is an orphan.
    pub is_whole_project: bool,
    /// Whether they come from a file such as `tools.yaml`, beside the project's usual one.
    pub is_further_file: bool,
    /// Otherwise, the objects that are services of Compose files.
    pub services: BTreeSet<ObjectKey>,
    /// The services whose profiles are inactive. They are still in the file, so they are no orphans.
    pub inactive: BTreeSet<String>,
    /// Where the projects come from. GitOps and the clients of 0.6 do not say.
    pub origins: Vec<smr_model::ProjectOrigin>,
    /// The relative directories that the services mount.
    pub directories: Vec<DirectoryMount>,
    /// How the variables of each project were filled in.
    pub variables: Vec<smr_model::VariableUse>,
    /// The result of [`Planner::plan_data`](crate::Planner::plan_data), if the caller has called that.
    pub fitted: Option<ProjectData>,
    /// The pushed builds to release.
    pub builds: Vec<BuiltImage>,
    /// For an image update, which has no files: the project's group, and the release that it follows.
    /// The project's name, variables and list of objects stay as they are.
    pub updated: Option<(String, u64)>,
}

/// What an apply does with objects that its source no longer has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OrphanPolicy {
    /// It reports those of a Compose project.
    #[default]
    Report,
    /// It removes those of a Compose project, except volumes.
    Remove,
    /// It removes these. A repository knows its objects by their owner, in any group.
    RemoveThese(Vec<ObjectKey>),
}

/// How an apply chooses the home node of its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Home {
    /// No user chose the node that handles the request. New objects get it, and others keep theirs.
    #[default]
    Kept,
    /// A user sent the apply to this node.
    Applied {
        /// Whether to move objects that run where they were applied to this node.
        here: bool,
        /// Whether the definitions mount directories of this node's machine.
        mounts_here: bool,
    },
}

/// A condition of an apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Precondition {
    /// The object has this revision; 0 if it must not exist.
    Revision(ObjectKey, Revision),
    /// A Docker client found its new ports free at this revision of [`smr_keyspace::ROUTE_CLAIM`].
    RouteClaim(Revision),
}

impl Home {
    /// An apply at this node that moves nothing.
    pub const THIS_NODE: Self = Self::Applied { here: false, mounts_here: false };

    pub(crate) fn is_moving_here(self) -> bool {
        matches!(self, Self::Applied { here: true, .. })
    }
}

impl ApplyRequest {
    /// Creates a request for definitions that were not parsed from text. Objects keep their home.
    pub fn new(definitions: Vec<Definition>) -> Self {
        Self { definitions, ..Self::default() }
    }

    /// Creates a request for one object, which must have this revision; with 0 it must not exist.
    pub fn at_revision(definition: Definition, revision: Revision) -> Self {
        let preconditions = vec![Precondition::Revision(definition.key(), revision)];
        Self { preconditions, ..Self::new(vec![definition]) }
    }

    /// Creates a user's request for definitions that have been parsed and validated.
    pub fn parsed(definitions: Vec<Definition>, warnings: Vec<Warning>) -> Self {
        Self {
            parse_warnings: Some(warnings),
            home: Home::THIS_NODE,
            is_requested: true,
            ..Self::new(definitions)
        }
    }

    pub(crate) fn is_compose_service(&self, key: &ObjectKey) -> bool {
        self.compose.is_whole_project || self.compose.services.contains(key)
    }

    /// Returns the revision of the route claim at which a Docker client chose its ports.
    pub(crate) fn route_claim(&self) -> Option<Revision> {
        self.preconditions.iter().find_map(|precondition| match precondition {
            Precondition::RouteClaim(revision) => Some(*revision),
            Precondition::Revision(..) => None,
        })
    }
}
