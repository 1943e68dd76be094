//! Plans the release of each project in an apply, and which orphans wait for it.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{OBJECTS, PAST_RELEASES, RELEASES, service_of};
use smr_model::{Definition, Kind, ObjectKey, Orphan, ProjectRelease, ReleaseState};
use smr_placement::project::{Author, Member, ProjectChange, StoredOrphan, plan_release};
use smr_wire::{ApplyAction, ApplyResult};

use crate::{
    Attempt, DecryptedObject, Error, Planner, Resolved, TxnPart, images,
    projects::membership::StoredProjects,
};

/// The number of earlier releases that a project keeps.
pub(crate) const KEPT_RELEASES: u64 = 10;

/// The releases of an apply.
#[derive(Default)]
pub(crate) struct PlannedReleases {
    pub(crate) parts: Vec<TxnPart>,
    /// The release of each project after the apply, by group.
    pub(crate) current: BTreeMap<String, ProjectRelease>,
    /// The orphans that wait for no release.
    pub(crate) remove_now: Vec<ObjectKey>,
    pub(crate) warnings: Vec<String>,
}

impl Planner<'_> {
    /// Plans a release for each project. `results` are those of the objects that the apply plans.
    pub(crate) fn plan_releases<'r>(
        &self,
        attempt: Attempt<'_>,
        digests: &BTreeMap<ObjectKey, Resolved>,
        projects: &StoredProjects,
        all: &[&Definition],
        results: impl Iterator<Item = &'r ApplyResult>,
        leaving: &BTreeSet<ObjectKey>,
    ) -> Result<PlannedReleases, Error> {
        let Attempt { request, actor, .. } = attempt;
        let mut planned = PlannedReleases::default();

        if projects.by_group.is_empty() {
            planned.remove_now = leaving.iter().cloned().collect();
            return Ok(planned);
        }

        let results: BTreeMap<_, _> = results.map(|result| (&result.key, result)).collect();
        let mut orphans = Vec::new();
        for key in leaving {
            match self.stored_object(key) {
                Ok(stored) => orphans.extend(stored),
                // An unreadable object serves nobody.
                Err(_) => planned.remove_now.push(key.clone()),
            }
        }
        let volumes = if orphans.is_empty() { BTreeMap::new() } else { self.volume_objects(all)? };
        let author = Author {
            name: &actor.name,
            commit: &request.commit,
            backup: &request.backup,
            is_user: request.is_requested,
        };

        for (group, project) in &projects.by_group {
            let services = self.stored_services(group, all)?;
            let members: Vec<_> = (services.iter())
                .filter_map(|(wanted, stored)| member(wanted, stored.as_ref(), &results, digests))
                .collect();

            // The orphans of a renamed project are in its former group.
            let is_own = |it: &&DecryptedObject| {
                projects.by_group.len() == 1 || it.definition.meta.group == *group
            };
            let orphans = (orphans.iter().filter(is_own))
                .map(|orphan| self.stored_orphan(orphan))
                .collect::<Result<Vec<_>, _>>()?;

            let previous = self.without_removed_services(group, project.release.clone())?;
            let change = ProjectChange {
                author,
                members: &members,
                orphans: &orphans,
                volumes: &volumes,
                previous: previous.as_ref(),
            };
            let plan = plan_release(&change, self.now);

            planned.remove_now.extend(plan.remove_now);
            planned.warnings.extend(plan.warnings);
            if let Some(release) = &plan.release {
                let earlier = self.release_records(group)?.0;
                planned.parts.push(release_part(group, release, previous.as_ref(), &earlier));
            }
            planned.current.extend(plan.release.or(previous).map(|it| (group.clone(), it)));
        }
        Ok(planned)
    }

    /// Returns the services of a group among the definitions, each with its stored object.
    fn stored_services<'d>(
        &self,
        group: &str,
        all: &[&'d Definition],
    ) -> Result<Vec<(&'d Definition, Option<DecryptedObject>)>, Error> {
        let is_member = |it: &&&Definition| service_of(&it.key()).is_some_and(|it| it.0 == group);
        all.iter().filter(is_member).map(|it| Ok((*it, self.stored_object(&it.key())?))).collect()
    }

    /// Returns the `volume` objects as they are after the apply.
    fn volume_objects(
        &self,
        all: &[&Definition],
    ) -> Result<BTreeMap<ObjectKey, Definition>, Error> {
        let stored = self.scan(OBJECTS.of_kind(Kind::Volume).query())?.kvs;
        let stored = stored.iter().filter_map(|kv| Some(self.decode(kv).ok()?.definition));
        let applied = all.iter().filter(|it| it.kind() == Kind::Volume).map(|it| (*it).clone());

        Ok(stored.chain(applied).map(|volume| (volume.key(), volume)).collect())
    }

    fn stored_orphan<'a>(&self, orphan: &'a DecryptedObject) -> Result<StoredOrphan<'a>, Error> {
        let has_virtual_address = !self.service_addresses_of(&orphan.definition.key())?.is_empty();
        Ok(StoredOrphan { definition: &orphan.definition, uid: &orphan.uid, has_virtual_address })
    }

    /// Drops the gates of services that were removed. They must not hold a new one of that name.
    fn without_removed_services(
        &self,
        group: &str,
        release: Option<ProjectRelease>,
    ) -> Result<Option<ProjectRelease>, Error> {
        let Some(mut release) = release else { return Ok(None) };

        for name in release.gates.keys().cloned().collect::<Vec<_>>() {
            if !self.has_row(&OBJECTS.key(ObjectKey::new(Kind::Containers, group, &name)))? {
                release.gates.remove(&name);
            }
        }
        Ok(Some(release))
    }

    /// Returns the orphans that the current releases have yet to remove.
    pub(crate) fn unremoved_orphans(
        &self,
        projects: &StoredProjects,
    ) -> Result<Vec<ObjectKey>, Error> {
        let releases = projects.by_group.values().filter_map(|project| project.release.as_ref());
        self.existing_orphans(releases.flat_map(|release| &release.orphans))
    }

    /// Adds the orphans of each release whose services are all among `keys`. They are no longer in
    /// the project's file, so the removal of that file would leave them behind for good.
    pub fn with_pending_orphans(&self, mut keys: Vec<ObjectKey>) -> Result<Vec<ObjectKey>, Error> {
        let requested: BTreeSet<ObjectKey> = keys.iter().cloned().collect();

        for group in requested.iter().map(|key| &key.group).collect::<BTreeSet<_>>() {
            let Some(release) = self.row(&RELEASES.key(group))? else { continue };
            let is_requested =
                |name| requested.contains(&ObjectKey::new(Kind::Containers, group, name));

            if release.services.keys().all(is_requested) {
                let orphans = self.existing_orphans(&release.orphans)?;
                keys.extend(orphans.into_iter().filter(|key| !requested.contains(key)));
            }
        }
        Ok(keys)
    }

    /// Returns the keys of those orphans that are still stored.
    pub fn existing_orphans<'o>(
        &self,
        orphans: impl IntoIterator<Item = &'o Orphan>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let mut existing = Vec::new();

        for orphan in orphans {
            let Some(kv) = self.raw_row(&OBJECTS.key(&orphan.key))? else { continue };
            let is_same = |stored: DecryptedObject| {
                stored.uid == orphan.uid && stored.definition.meta.owner == orphan.owner
            };
            if self.decode(&kv).is_ok_and(is_same) {
                existing.push(orphan.key.clone());
            }
        }
        Ok(existing)
    }
}

/// Describes a service after the apply. Returns `None` if it is neither applied nor stored.
fn member<'a>(
    wanted: &'a Definition,
    stored: Option<&'a DecryptedObject>,
    results: &BTreeMap<&ObjectKey, &ApplyResult>,
    digests: &'a BTreeMap<ObjectKey, Resolved>,
) -> Option<Member<'a>> {
    let result = results.get(&wanted.key());
    let generation = result.map(|it| it.generation).or(stored.map(|it| it.generation))?;
    let stored = stored.map(|stored| &stored.definition);
    let is_changed = result.is_some_and(|result| result.action != ApplyAction::Unchanged);

    let resolved = digests.get(&wanted.key()).zip(images(wanted).into_iter().next());
    let is_built = resolved.as_ref().is_some_and(|(it, image)| it.built.contains_key(image));
    let digest = resolved.and_then(|(it, image)| it.digests.get(&image)).map(String::as_str);

    let definition = if is_changed { wanted } else { stored.unwrap_or(wanted) };
    Some(Member { definition, stored, digest, is_built, generation, is_changed })
}

/// Stores a release, moves the previous one to the history, and deletes the oldest of the `earlier` ones.
fn release_part(
    group: &str,
    release: &ProjectRelease,
    previous: Option<&ProjectRelease>,
    earlier: &[ProjectRelease],
) -> TxnPart {
    let mut part = TxnPart::unconditional(RELEASES.key(group).put(release));

    if let Some(previous) = previous {
        let mut past = previous.clone();
        match past.status.state {
            ReleaseState::Monitoring => past.status = ReleaseState::Ready.into(),
            ReleaseState::Progressing | ReleaseState::Canary | ReleaseState::Paused => {
                past.status = ReleaseState::Superseded.into();
            }
            _ => {}
        }
        part.add([PAST_RELEASES.key((group, past.number)).put(&past)]);

        let is_expired = |it: &&ProjectRelease| it.latest().number + KEPT_RELEASES < release.number;
        let expired = earlier.iter().filter(is_expired).filter(|it| it.number < past.number);
        part.add(expired.map(|it| PAST_RELEASES.key((group, it.number)).delete()));
    }
    part
}
