//! A rollback as a release: which one it returns to, and its own record.
//!
//! The leader carries out the release of the last apply, and a rollback ends the gates and orphans of
//! that one. So the rollback is recorded inside of it, and does not replace it.

use std::collections::BTreeMap;

use smr_keyspace::RELEASES;
use smr_model::{Kind, ObjectKey, ProjectRelease, ReleaseState};
use smr_placement::release;
use smr_wire::{AppliedRelease, RollbackResult};

use crate::{
    Actor, Error, Planner, TxnPart,
    projects::releases::KEPT_RELEASES,
    rollback::targets::{Selection, Target},
};

impl Planner<'_> {
    /// Returns the kept releases of a project with its rollbacks, newest first. The leader stores no
    /// verdict on a rollback.
    pub fn listed_releases(&self, group: &str) -> Result<Vec<ProjectRelease>, Error> {
        let mut listed: Vec<ProjectRelease> = Vec::new();

        for mut applied in self.release_records(group)?.0.into_iter().rev() {
            let rollbacks = std::mem::take(&mut applied.rollbacks);
            listed.push(applied);

            for rollback in rollbacks {
                let left = listed.iter_mut().rev();
                for left in left.take_while(|it| Some(it.number) > rollback.restores) {
                    if left.status.state != ReleaseState::Failed {
                        left.status = ReleaseState::RolledBack.into();
                    }
                }
                listed.push(rollback);
            }
        }
        listed.reverse();
        listed.truncate(KEPT_RELEASES as usize + 1);
        Ok(listed)
    }

    /// Selects the services that differ from what they were in a release.
    pub(super) fn select_release(&self, group: &str, number: u64) -> Result<Selection, Error> {
        let listed = self.listed_releases(group)?;
        let Some(at) = listed.iter().position(|it| it.number == number) else {
            let problem = format!("`{group}` has no release {number}");
            let hint = format!("`smrctl rollout history {group}` lists those that it keeps");
            return Err(Error::Rollback { problem, hint });
        };
        let (release, later) = (&listed[at], &listed[..at]);
        let mut selection = Selection::default();

        for (name, generation) in &release.services {
            if release.steps.contains(name) {
                continue;
            }
            let key = ObjectKey::new(Kind::Containers, group, name);
            let kept = self.generations(&key)?;

            // A service that was created again counts its generations from the start.
            let is_same_service = |it: &&crate::DecryptedObject| {
                it.created <= release.time || later.last().is_none_or(|next| it.created < next.time)
            };
            let Some(current) = kept.last().filter(is_same_service) else {
                let problem = format!("`{}` was removed after release {number}", key.service());
                let hint =
                    "nothing was changed; deploy the earlier file, or roll back single services"
                        .to_owned();
                return Err(Error::Rollback { problem, hint });
            };
            let Some(original) = kept.iter().find(|it| it.generation == *generation) else {
                let problem =
                    format!("`{}` no longer has its version of release {number}", key.service());
                let hint = "nothing was changed; deploy the earlier file".to_owned();
                return Err(Error::Rollback { problem, hint });
            };

            if !self.is_same_release(original, current) {
                let keeps_count = release::is_scaled(&self.summarize(&kept)?);
                selection.targets.push(Target::new(&key, kept, *generation, keeps_count)?);
            }
        }

        let newest = &listed[0];
        for name in newest.services.keys() {
            if !release.services.contains_key(name) && !newest.steps.contains(name) {
                selection.notes.push(format!(
                    "`{group}/{name}` came after release {number}, and stays; `smrctl remove {group}/{name}` removes it"
                ));
            }
        }
        if selection.targets.is_empty() {
            selection
                .notes
                .push(format!("`{group}` has no service that differs from release {number}"));
        }
        selection.release = Some(number);
        Ok(selection)
    }

    /// Plans the record of a user's rollback, unless the group is no project. `asked` is the release that
    /// they have named.
    pub(super) fn record_rollback(
        &self,
        group: &str,
        results: &[&RollbackResult],
        asked: Option<u64>,
        actor: &Actor,
    ) -> Result<Option<(TxnPart, AppliedRelease)>, Error> {
        let row = RELEASES.key(group);
        let Some((mut applied, seen)) = self.row_with_revision(&row)? else { return Ok(None) };
        let is_service = |it: &&&RollbackResult| !applied.steps.contains(&it.key.name);
        let had_them = |release: &&ProjectRelease| {
            let mut services = results.iter().filter(is_service);
            services.all(|it| release.services.get(&it.key.name).is_some_and(|g| *g <= it.restores))
        };
        let listed = self.listed_releases(group)?;
        let restores = asked.or(listed.iter().find(had_them).map(|it| it.number));

        let mut services = BTreeMap::new();
        for name in applied.services.keys() {
            let stored = self.stored_object(&ObjectKey::new(Kind::Containers, group, name))?;
            services.extend(stored.map(|it| (name.clone(), it.generation)));
        }
        services.extend(results.iter().map(|it| (it.key.name.clone(), it.generation)));

        let rollback = ProjectRelease {
            number: applied.latest().number + 1,
            time: self.now,
            by: actor.name.clone(),
            services,
            steps: applied.steps.clone(),
            changed: results.iter().filter(is_service).map(|it| it.key.name.clone()).collect(),
            is_started: true,
            status: ReleaseState::Superseded.into(),
            // 0 stands for a state that no kept release had.
            restores: Some(restores.unwrap_or_default()),
            ..ProjectRelease::default()
        };
        let summary = AppliedRelease::new(group, &rollback);

        applied.rollbacks.push(rollback);
        applied.rollbacks.drain(..applied.rollbacks.len().saturating_sub(KEPT_RELEASES as usize));
        let mut part = TxnPart::unconditional(row.put(&applied));
        part.compares.push(row.unchanged(seen));
        Ok(Some((part, summary)))
    }
}
