//! Plans an apply, as a function of the request, the rows of the keyspace and the time.
//!
//! Nothing here writes or waits: what registries and other nodes know is asked beforehand. So a
//! dry run, a retry after a conflict and the simulator all get the same plan from the same rows.

pub(crate) mod container_name;
pub(crate) mod endpoint_mode;
pub(crate) mod engine_name;
pub(crate) mod normalize;
pub(crate) mod objects;
pub(crate) mod one_offs;
pub(crate) mod origin;
pub(crate) mod request;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use smr_model::{Definition, Kind, ObjectKey, Role};
use smr_wire::{AppliedRelease, ApplyResponse, ApplyResult, NodeNeighbours, Warning};

use crate::{
    Actor, ApplyRequest, Error, Home, OrphanPolicy, Planner, ProjectData, Resolved, TxnPart,
    apply::objects::{ObjectPlan, Orphans},
    losses::Planned,
    projects::membership::StoredProjects,
};

/// The writes of an apply, and what to tell its user.
pub struct ApplyPlan {
    /// In the order of their commit. They form one transaction, unless that would be too large.
    pub parts: Vec<TxnPart>,
    /// The objects of the request in order, and then the others that change with them.
    pub results: Vec<(usize, ApplyResult)>,
    /// The keys of the requested objects. Results with a higher index are followers.
    pub requested: Vec<ObjectKey>,
    /// Orphans whose removal depends on the new generations, and so has to be planned after them.
    pub remove_last: Vec<ObjectKey>,
    /// The response, without results.
    pub response: ApplyResponse,
}

/// What registries and engines have answered. They can take seconds, so they are asked only once.
#[derive(Debug, Default)]
pub struct Answers {
    /// The digests and platforms of each object's images.
    pub digests: BTreeMap<ObjectKey, Resolved>,
    /// The containers that are not the cluster's, if the request has to be checked against them.
    pub neighbours: Option<Vec<NodeNeighbours>>,
}

/// The new services of an apply that drops others.
#[derive(Debug)]
pub struct Successors {
    /// The images that they have to pull.
    pub images: BTreeSet<String>,
    /// The objects that they may replace.
    pub orphans: Vec<ObjectKey>,
}

/// The inputs of one attempt.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    /// What is asked for.
    pub request: &'a ApplyRequest,
    /// What is known from outside the keyspace.
    pub answers: &'a Answers,
    /// Why the orphans have to stay, if a new service lacks its image.
    pub missing_image: Option<&'a str>,
    /// Who asks.
    pub actor: &'a Actor,
    /// The objects that earlier transactions of this apply have stored.
    pub stored: &'a BTreeMap<ObjectKey, ApplyResult>,
}

impl Planner<'_> {
    /// Plans an apply.
    pub fn plan_apply(&self, attempt: Attempt<'_>) -> Result<ApplyPlan, Error> {
        let Attempt { request, actor, stored, .. } = attempt;
        let mut response = ApplyResponse::default();

        // Every apply of a project rewrites its rows. They are read before anything else, so the
        // commit fails if another apply has come between any two reads.
        let projects = self.stored_projects(request)?;
        let of_neighbours = self.check_neighbours(attempt)?;
        let digests = &self.pinned_images(attempt)?;

        let (definitions, data) = self.fitted_definitions(request)?;
        response.warnings.extend(data.warnings.iter().cloned());
        let unchanged = request.unchanged.iter().map(|definition| &**definition);
        let all: Vec<&Definition> = definitions.iter().chain(unchanged).collect();

        let mut membership = self.plan_membership(request, &projects, &all, &data)?;
        let leaving = self.select_orphans(attempt, &projects, &all, &mut response)?;

        let is_active = |key: &&ObjectKey| !request.compose.inactive.contains(&key.name);
        let omitted: BTreeSet<&ObjectKey> =
            response.left.iter().filter(is_active).chain(&leaving).collect();
        self.check_renames(&definitions, &self.possibly_renamed(request, &omitted, &leaving)?)?;

        let mut holds = Vec::new();
        // Other sources apply only what has changed, so they omit nothing by that.
        if actor.role != Role::Node || request.orphans != OrphanPolicy::Report {
            let warnings;
            (holds, warnings) = self.plan_holds(&all, &leaving, &projects.displaced())?;
            response.warnings.extend(warnings);
        }

        let orphans = Orphans { leaving: &leaving, omitted: &omitted };
        let objects = self.plan_objects(request, &definitions, digests, stored, orphans, actor)?;
        let results = stored.values().chain(objects.results.iter().map(|(_, result)| result));
        let left_data = self.left_data_warnings(&response.left, results.clone(), &definitions)?;
        let releases = self.plan_releases(attempt, digests, &projects, &all, results, &leaving)?;

        let (removals, remove_last) =
            self.plan_orphan_removal(request, &releases.remove_now, &objects, actor)?;
        response.removed = removals.iter().filter_map(TxnPart::object).collect();
        response.releases =
            releases.current.iter().map(|(group, it)| AppliedRelease::new(group, it)).collect();

        // Gates and holds come first, so that no node and no leader sees an object without them.
        // If anything is written, so are the project's rows.
        let ObjectPlan { parts: writes, results, warnings, displaced, .. } = objects;
        let mut parts: Vec<TxnPart> =
            [releases.parts, holds, writes, removals].into_iter().flatten().collect();
        if !parts.is_empty() || membership.is_change {
            projects.guard(&mut membership.part);
            parts.insert(0, membership.part);
        }

        response.warnings.extend(warnings);
        response.warnings.extend(releases.warnings.into_iter().map(|message| Warning { message }));
        response.warnings.extend(of_neighbours.into_iter().chain(left_data));
        response.displaced = displaced;

        let planned = Planned {
            request,
            projects: &projects,
            definitions: &definitions,
            all: &all,
            results: &results,
            leaving: &leaving,
        };
        self.report_losses(&planned, &mut response)?;
        data.report_differences(&all, attempt.answers.neighbours.as_deref(), &mut response);

        let requested = definitions.iter().map(Definition::key).collect();
        Ok(ApplyPlan { parts, results, requested, remove_last, response })
    }

    /// Returns the images that new services have to pull, and the orphans that stay if one is missing.
    /// Sources that nobody watches refuse such a change beforehand.
    pub fn successor_images(&self, attempt: Attempt<'_>) -> Result<Option<Successors>, Error> {
        let Attempt { request, actor, .. } = attempt;
        if !request.compose.is_whole_project
            || actor.role == Role::Node
            || request.home == Home::Kept
        {
            return Ok(None);
        }

        let defined = request.definitions.iter().map(Definition::key).collect();
        let dropped = self.dropped_objects(&self.stored_projects(request)?, &defined)?;
        let (orphans, _) = self.separate_steps(dropped, &defined);
        if orphans.is_empty() {
            return Ok(None);
        }

        let digests = self.pinned_images(attempt)?;
        let is_pulled = |definition: &&Definition| {
            digests.get(&definition.key()).is_none_or(|resolved| resolved.built.is_empty())
        };
        let images = self.images_of_new(request.definitions.iter().filter(is_pulled));
        Ok(Some(Successors { images, orphans }))
    }

    /// Adds builds, and the images of containers that are taken over, to what the registries have answered.
    pub(crate) fn pinned_images(
        &self,
        attempt: Attempt<'_>,
    ) -> Result<BTreeMap<ObjectKey, Resolved>, Error> {
        let Attempt { request, answers, .. } = attempt;
        let mut digests = answers.digests.clone();

        if request.home != Home::Kept {
            self.resolve_builds(&request.definitions, &request.compose, &mut digests)?;
        }
        self.keep_old_images(request, &mut digests)?;
        Ok(digests)
    }

    /// Returns the definitions as they have to be for Compose services to find their data.
    pub(crate) fn fitted_definitions<'r>(
        &self,
        request: &'r ApplyRequest,
    ) -> Result<(Cow<'r, [Definition]>, ProjectData), Error> {
        let compose = &request.compose;
        let has_services = compose.is_whole_project
            || !compose.services.is_empty()
            || !compose.directories.is_empty();
        if compose.fitted.is_some() || !has_services {
            let data = compose.fitted.clone().unwrap_or_default();
            return Ok((Cow::Borrowed(&request.definitions), data));
        }

        let mut definitions = request.definitions.clone();
        let is_service = |key: &ObjectKey| request.is_compose_service(key);
        let is_moving_here = request.home.is_moving_here();
        let taken_over = self.taken_over(&definitions, request.taking_over.as_ref())?;
        let data = self.plan_data(
            &mut definitions,
            &compose.directories,
            &is_service,
            is_moving_here,
            &taken_over,
        )?;
        Ok((Cow::Owned(definitions), data))
    }

    /// Returns the objects that the apply or its release removes, and reports the others.
    fn select_orphans(
        &self,
        attempt: Attempt<'_>,
        projects: &StoredProjects,
        all: &[&Definition],
        response: &mut ApplyResponse,
    ) -> Result<BTreeSet<ObjectKey>, Error> {
        let request = attempt.request;
        let defined: BTreeSet<ObjectKey> = all.iter().map(|definition| definition.key()).collect();

        let dropped = self.dropped_objects(projects, &defined)?;
        let (left, unused_steps) = self.separate_steps(dropped, &defined);
        response.left = self.without_returnable_logins(left, &defined)?;
        if let Some(message) = attempt.missing_image {
            response.left.clear();
            response.warnings.push(Warning { message: message.to_owned() });
        }

        let is_active = |key: &&ObjectKey| {
            key.kind != Kind::Containers || !request.compose.inactive.contains(&key.name)
        };
        let requested = match &request.orphans {
            OrphanPolicy::Report => Vec::new(),
            OrphanPolicy::Remove => response.left.iter().filter(is_active).cloned().collect(),
            OrphanPolicy::RemoveThese(keys) => keys.clone(),
        };
        // An owner lists the steps of its services itself.
        let requested =
            if request.owner.is_none() { self.with_steps(requested)? } else { requested };

        let unfinished = self.unremoved_orphans(projects)?;
        let leaving = [requested, unused_steps, unfinished].into_iter().flatten();
        Ok(leaving.filter(|key| !defined.contains(key)).collect())
    }

    /// Plans the removal of orphans that wait for no release. Also returns those to remove last.
    fn plan_orphan_removal(
        &self,
        request: &ApplyRequest,
        orphans: &[ObjectKey],
        objects: &ObjectPlan,
        actor: &Actor,
    ) -> Result<(Vec<TxnPart>, Vec<ObjectKey>), Error> {
        if orphans.is_empty() {
            return Ok(Default::default());
        }

        let owner = request.owner.as_ref();
        if objects.parts.is_empty() {
            let unused = self.without_needed(orphans, owner)?;
            return Ok((self.plan_removal(&unused, owner, actor)?.guarded_parts(), Vec::new()));
        }

        // Whether a network is in use, and which versions of a secret must be kept, follows from the
        // generations that this apply writes. Nor can one transaction both pin a version in a
        // service and delete that service.
        let is_independent =
            |key: &ObjectKey| key.kind == Kind::Containers && !objects.affected.contains(key);
        let (services, others): (Vec<_>, Vec<_>) =
            orphans.iter().cloned().partition(is_independent);
        Ok((self.plan_deletions(&services, owner, actor)?.parts, others))
    }
}
