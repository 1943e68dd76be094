//! Everything that an apply asks for, whichever way it arrives.

use std::{collections::BTreeSet, sync::Arc};

use smr_model::{Definition, DirectoryMount, Kind, ObjectKey, Owner};
use smr_state::Revision;
use smr_wire::{ApplyQuery, BuiltImage, Warning};

use crate::{Error, ProjectData, documents::Documents, images::builds};

/// The input of [`Control::apply_request`](crate::Control::apply_request).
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
    /// What must hold, or the apply fails with [`Error::Contended`].
    pub preconditions: Vec<Precondition>,
    /// Services that get a changed secret or config only with their next update. A stack sends that
    /// next, and their previous image must not first start with the new content.
    pub deferred_users: Vec<ObjectKey>,
    /// The Git commit of the sources, or nothing.
    pub commit: String,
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
    /// Otherwise, the objects that are services of Compose files.
    pub services: BTreeSet<ObjectKey>,
    /// The services whose profiles are inactive. They are still in the file, so they are no orphans.
    pub inactive: BTreeSet<String>,
    /// The relative directories that the services mount.
    pub directories: Vec<DirectoryMount>,
    /// The result of [`Control::fit_to_data`](crate::Control::fit_to_data), if the caller has called that.
    pub fitted: Option<ProjectData>,
    /// The pushed builds to release.
    pub builds: Vec<BuiltImage>,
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

    /// Creates a user's request for the output of [`read_definitions`](crate::read_definitions).
    pub fn parsed(definitions: Vec<Definition>, warnings: Vec<Warning>) -> Self {
        Self {
            parse_warnings: Some(warnings),
            home: Home::THIS_NODE,
            is_requested: true,
            ..Self::new(definitions)
        }
    }

    /// Decodes the request of the control API: YAML or JSON documents, and the query.
    ///
    /// # Errors
    /// All errors of the documents, or an invalid parameter.
    pub fn decode(body: &str, source: &str, query: &ApplyQuery) -> Result<Self, Error> {
        let Documents { definitions, warnings } = Documents::read(body, source)?;

        let mut request = Self::parsed(definitions, warnings).with_query(query)?;
        request.compose.directories = DirectoryMount::from_comments(body);
        Ok(request)
    }

    /// Sets what the query of the control API says.
    ///
    /// # Errors
    /// An invalid parameter.
    pub fn with_query(self, query: &ApplyQuery) -> Result<Self, Error> {
        let is_commit =
            query.commit.len() <= 64 && query.commit.bytes().all(|it| it.is_ascii_hexdigit());
        if !is_commit {
            let allowed = "the hexadecimal id of a Git commit".to_owned();
            return Err(Error::Parameter { name: "commit", value: query.commit.clone(), allowed });
        }

        let services = split_list(&query.compose_services).filter_map(|service| {
            let (group, name) = service.split_once('/')?;
            Some(ObjectKey::new(Kind::Containers, group, name))
        });
        let compose = ComposeInput {
            projects: split_list(&query.projects).collect(),
            is_whole_project: query.project,
            services: services.collect(),
            inactive: split_list(&query.inactive).collect(),
            builds: builds::parse(&query.builds)?,
            ..ComposeInput::default()
        };

        Ok(Self {
            compose,
            orphans: if query.remove_orphans { OrphanPolicy::Remove } else { OrphanPolicy::Report },
            home: Home::Applied { here: query.here, mounts_here: query.mounts_here },
            commit: query.commit.clone(),
            dry_run: query.dry_run,
            // A preview also precedes the build of an image that no registry has.
            ignores_pull_failures: query.ignore_pull_failures || query.dry_run,
            is_from_files: true,
            ..self
        })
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

/// Splits a parameter that is a list separated by commas.
pub(crate) fn split_list(list: &str) -> impl Iterator<Item = String> {
    list.split(',').filter(|item| !item.is_empty()).map(str::to_owned)
}
