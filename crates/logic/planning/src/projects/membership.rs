//! The rows that say which objects a project has. They also put concurrent applies in order.
//!
//! An apply sees only what is still in the file, so a service removed from a Compose file would
//! keep running unnoticed. Each apply of a project therefore stores its list of objects for the
//! next one to compare against.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{DIRECTORIES, OBJECTS, PROJECT_NAMES, PROJECTS, RELEASES};
use smr_model::{Definition, Kind, ObjectKey, ProjectRelease};
use smr_state::Compare;

use crate::{ApplyRequest, Error, Planner, ProjectData, TxnPart, credentials::route_credentials};

/// The rows of the projects in an apply, as they were before it.
#[derive(Default)]
pub(crate) struct StoredProjects {
    pub(crate) by_group: BTreeMap<String, StoredProject>,
    /// The project whose list of objects the apply replaces, with that list.
    listed: Option<(String, BTreeSet<ObjectKey>)>,
    /// What fails once another apply or the leader has written one of the rows.
    unchanged: Vec<Compare>,
}

pub(crate) struct StoredProject {
    pub(crate) release: Option<ProjectRelease>,
}

/// The writes of a project's name, objects and directories.
pub(crate) struct Membership {
    pub(crate) part: TxnPart,
    /// Whether any of them differs from what is stored.
    pub(crate) is_change: bool,
}

impl StoredProjects {
    /// Makes a part fail if one of the rows has changed.
    pub(crate) fn guard(&self, part: &mut TxnPart) {
        part.compares.extend(self.unchanged.iter().cloned());
    }

    /// Returns the orphans that have made way for a successor.
    pub(crate) fn displaced(&self) -> BTreeSet<&ObjectKey> {
        let releases = self.by_group.values().filter_map(|project| project.release.as_ref());
        let orphans = releases.flat_map(|release| &release.orphans);

        orphans.filter(|orphan| orphan.is_displaced).map(|orphan| &orphan.key).collect()
    }
}

impl Planner<'_> {
    pub(crate) fn stored_projects(&self, request: &ApplyRequest) -> Result<StoredProjects, Error> {
        let unchanged = self.guard_take_overs(request)?;
        let mut projects = StoredProjects { unchanged, ..StoredProjects::default() };
        let mut groups: BTreeSet<String> =
            request.compose.projects.iter().map(|name| smr_model::project_group(name)).collect();
        groups.extend(request.compose.updated.iter().map(|(group, _)| group.clone()));

        // A repository knows its objects by their owner, and needs no list.
        let first = request.definitions.first().or(request.unchanged.first().map(|it| &**it));
        let is_listed = request.compose.is_whole_project && request.owner.is_none();
        if let Some(group) = first.map(|first| &first.meta.group).filter(|_| is_listed) {
            let path = PROJECTS.key(group);
            let (objects, seen) = self.row_with_revision(&path)?.unwrap_or_default();

            projects.unchanged.push(path.unchanged(seen));
            projects.listed = Some((group.clone(), objects));
            // Older clients send no name.
            if groups.is_empty() {
                groups.insert(group.clone());
            }
        }

        let defined: BTreeSet<&String> = (request.definitions.iter().map(|it| &it.meta.group))
            .chain(request.unchanged.iter().map(|it| &it.meta.group))
            .collect();
        for group in groups.into_iter().filter(|group| defined.contains(group)) {
            let name = PROJECT_NAMES.key(&group);
            projects.unchanged.push(name.unchanged(self.revision_of(&name)?));

            let path = RELEASES.key(&group);
            let (release, seen) = self.row_with_revision(&path)?.unzip();
            // An update would otherwise drop the services of a later release from the project.
            let number = release.as_ref().map(|it: &ProjectRelease| it.number);
            if request.compose.updated.as_ref().is_some_and(|(_, it)| Some(*it) != number) {
                return Err(Error::Contended { key: format!("project {group}") });
            }
            projects.unchanged.push(path.unchanged(seen.unwrap_or_default()));
            projects.by_group.insert(group, StoredProject { release });
        }
        Ok(projects)
    }

    /// Returns the objects of a project's earlier applies that it no longer defines. Volumes are
    /// left out, because removing them would delete their data.
    pub(crate) fn dropped_objects(
        &self,
        projects: &StoredProjects,
        defined: &BTreeSet<ObjectKey>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let mut dropped = self.listed_objects(projects)?;
        dropped.retain(|key| !defined.contains(key) && key.kind != Kind::Volume);
        Ok(dropped)
    }

    /// Leaves out the passwords of routes that a rollback of one of the `defined` services would need. They stay
    /// on the project's list, so a later release removes them.
    pub(crate) fn without_returnable_logins(
        &self,
        mut orphans: Vec<ObjectKey>,
        defined: &BTreeSet<ObjectKey>,
    ) -> Result<Vec<ObjectKey>, Error> {
        if orphans.iter().all(|key| key.kind != Kind::Httpauth) {
            return Ok(orphans);
        }

        for key in defined.iter().filter(|key| key.kind == Kind::Containers) {
            // An unreadable object is about to be replaced.
            let Some(stored) = self.stored_object(key).ok().flatten() else { continue };
            let earlier = stored.lineage.last_completed.map(|it| self.generation(key, it));

            for object in earlier.transpose()?.flatten().iter().chain([&stored]) {
                let needed = route_credentials(&object.definition);
                orphans.retain(|key| key.kind != Kind::Httpauth || !needed.contains(key));
            }
        }
        Ok(orphans)
    }

    /// Returns the listed objects that still exist.
    fn listed_objects(&self, projects: &StoredProjects) -> Result<Vec<ObjectKey>, Error> {
        let mut existing = Vec::new();
        for key in projects.listed.iter().flat_map(|(_, objects)| objects) {
            if self.has_row(&OBJECTS.key(key))? {
                existing.push(key.clone());
            }
        }
        Ok(existing)
    }

    /// Returns the services of a project that go on running if the objects `removed` are deleted.
    pub fn services_left_by(
        &self,
        group: &str,
        removed: &[ObjectKey],
    ) -> Result<Vec<ObjectKey>, Error> {
        let mut left = Vec::new();
        for key in self.project(group)?.objects {
            let is_left = key.kind == Kind::Containers && !removed.contains(&key);
            if is_left && self.has_row(&OBJECTS.key(&key))? {
                left.push(key);
            }
        }
        Ok(left)
    }

    /// Plans the rows of the projects, or refuses a project whose group another one has.
    pub(crate) fn plan_membership(
        &self,
        request: &ApplyRequest,
        projects: &StoredProjects,
        all: &[&Definition],
        data: &ProjectData,
    ) -> Result<Membership, Error> {
        let mut part = TxnPart::default();
        let mut is_change = false;

        for (group, mut name) in self.claim_groups(&request.compose.projects, all)? {
            let release = projects.by_group.get(&group).and_then(|it| it.release.as_ref());
            if let Some(origin) = request.compose.origins.iter().find(|it| it.project == name.name)
            {
                self.admit_origin(&mut name, origin, release, all)?;
            }

            let path = PROJECT_NAMES.key(&group);
            is_change |= self.row(&path)?.as_ref() != Some(&name);
            part.add([path.put(&name)]);
            part.claimed_groups.push(group);
        }

        for group in projects.by_group.keys().filter(|_| request.compose.updated.is_none()) {
            is_change |= self.check_variables(request, group, all, &mut part)?;
        }

        // Orphans stay on the list until they are deleted.
        if let Some((group, before)) = &projects.listed {
            let defined = all.iter().map(|definition| definition.key());
            let after: BTreeSet<ObjectKey> =
                defined.chain(self.listed_objects(projects)?).collect();
            is_change |= after != *before;
            part.add([PROJECTS.key(group).put(&after)]);
        }

        for (group, mounted) in &data.directories {
            let path = DIRECTORIES.key(group);
            let (before, seen) = self.row_with_revision(&path)?.unwrap_or_default();

            // The name of a deleted volume may have gone to another directory.
            let mut after = before.clone();
            after.retain(|_, source| mounted.values().all(|it| it != source));
            after.extend(mounted.clone());

            if after != before {
                is_change = true;
                part.compares.push(path.unchanged(seen));
                part.add([path.put(&after)]);
            }
        }
        Ok(Membership { part, is_change })
    }
}
