//! Which services the last apply of a project has changed.
//!
//! The records of its releases say so. A change that has none, such as an apply of plain definitions or one
//! by an earlier version, is recognized by its revision instead.

use std::collections::BTreeSet;

use smr_keyspace::{OBJECTS, PAST_RELEASES, RELEASES};
use smr_model::{
    DEFAULT_PREFIX, Kind, ObjectKey, ProjectRelease, ReleaseState, annotations::SWARM_ID,
};
use smr_state::Revision;

use crate::{Error, Planner};

/// The last change of a service that was more than a scale, a restart or a rollback.
#[derive(Debug)]
struct LastChange {
    key: ObjectKey,
    generation: u64,
    revision: Revision,
    /// The service, if this is one of its steps.
    step_of: Option<ObjectKey>,
    is_first: bool,
    is_rolled_back: bool,
}

/// The recorded applies of a project, newest first.
pub(crate) struct Records(pub(crate) Vec<ProjectRelease>);

impl Records {
    fn with_previous(&self) -> impl Iterator<Item = (&ProjectRelease, Option<&ProjectRelease>)> {
        self.0.iter().enumerate().map(|(at, release)| (release, self.0.get(at + 1)))
    }

    /// Returns the number of the release that has stored this generation of a service.
    pub(super) fn release_of(&self, name: &str, generation: u64) -> Option<u64> {
        let lists = |release: &ProjectRelease| release.services.get(name) == Some(&generation);
        let (release, _) = self.with_previous().find(|(release, previous)| {
            release.changed.contains(name) && lists(release) && !previous.is_some_and(lists)
        })?;
        Some(release.number)
    }

    /// Tells how to get back the data from before the earliest release that is left and has a backup.
    /// `returns_to` has the generation that each service returns to.
    pub(super) fn backup_note(&self, group: &str, returns_to: &[(String, u64)]) -> Option<String> {
        let is_left = |release: &ProjectRelease| {
            let mut services = returns_to.iter();
            services.any(|(name, to)| release.services.get(name).is_some_and(|it| it > to))
        };
        let ProjectRelease { number, backup, .. } =
            self.0.iter().rfind(|it| !it.backup.is_empty() && is_left(it))?;
        Some(format!(
            "the data stays as it is; `smrctl volume restore {group} --snapshot {backup}` returns it to \
             before release {number}"
        ))
    }

    /// A removal erases a service with its secrets, so nothing can bring it back. The earlier code would run
    /// without it, and after an apply that has only removed, the one before that would be undone.
    fn refuse_across_removal(&self, group: &str, changes: &[LastChange]) -> Result<(), Error> {
        let [last, earlier @ ..] = &self.0[..] else { return Ok(()) };
        let is_of_last =
            |it: &LastChange| self.release_of(&it.key.name, it.generation) == Some(last.number);
        let is_superseded = |it: &LastChange| {
            last.services.get(&it.key.name).is_some_and(|released| *released < it.generation)
        };

        // Orphans go once a release is ready, or at once if it changes nothing else. A failure must stay reversible.
        let has_removed = match last.status.state {
            ReleaseState::Ready => true,
            ReleaseState::Failed => false,
            _ => !changes.iter().any(is_of_last),
        };
        if !has_removed || !last.rollbacks.is_empty() || changes.iter().any(is_superseded) {
            return Ok(());
        }

        let good = earlier.iter().find(|it| it.status.state != ReleaseState::Failed);
        let Some(good) = good else { return Ok(()) };
        let is_gone = |name: &&String| {
            !good.steps.contains(*name)
                && !last.services.contains_key(*name)
                && changes.iter().all(|it| it.key.name != **name)
        };
        let Some(gone) = good.services.keys().find(is_gone) else { return Ok(()) };

        let is_updated = |it: &&LastChange| !it.is_first && it.step_of.is_none() && is_of_last(it);
        let updated: Vec<String> =
            changes.iter().filter(is_updated).map(|it| it.key.service().to_string()).collect();
        let problem = format!(
            "release {} has removed `{group}/{gone}`, which a rollback cannot bring back",
            last.number
        );
        let mut hint = "nothing was changed; deploy the earlier file".to_owned();
        if !updated.is_empty() {
            hint =
                format!("{hint}, or go back without it: `smrctl rollback {}`", updated.join(" "));
        }
        Err(Error::Rollback { problem, hint })
    }

    /// Returns the changes of the newest release that has any, unless a change without a record came later.
    fn last_apply<'a>(&self, changes: &'a [LastChange]) -> Option<Vec<&'a LastChange>> {
        for (release, previous) in self.with_previous() {
            let is_later = |change: &LastChange| {
                release.services.get(&change.key.name).is_some_and(|it| *it < change.generation)
            };
            if changes.iter().any(is_later) {
                return None;
            }

            // `changed` also has what an unfinished release has started. That is this one's only if it was held back.
            let is_own = |change: &&LastChange| {
                let name = &change.key.name;
                let was_held = previous.is_some_and(|it| it.gates.contains_key(name));
                release.changed.contains(name)
                    && (was_held
                        || self.release_of(name, change.generation) == Some(release.number))
            };
            let own: Vec<_> = changes.iter().filter(is_own).collect();
            if !own.is_empty() {
                return Some(own);
            }
        }
        None
    }
}

/// An apply writes its objects in one transaction, so its changes are those of the newest revision.
fn infer_last_apply(changes: &[LastChange]) -> Vec<&LastChange> {
    let last = changes.iter().map(|change| change.revision).max();
    changes.iter().filter(|change| Some(change.revision) == last).collect()
}

impl Planner<'_> {
    pub(crate) fn release_records(&self, group: &str) -> Result<Records, Error> {
        let past = self.scan(PAST_RELEASES.under(group).query())?.kvs;
        let mut releases: Vec<_> = PAST_RELEASES.readable(&past).map(|(_, it, _)| it).collect();
        releases.extend(self.row(&RELEASES.key(group))?);

        releases.reverse();
        Ok(Records(releases))
    }

    /// Returns the services that a rollback of a project takes back, and adds notes on those that stay.
    pub(super) fn changed_by_last_apply(
        &self,
        group: &str,
        notes: &mut Vec<String>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let all = self.last_changes(group)?;
        let records = self.release_records(group)?;
        records.refuse_across_removal(group, &all)?;
        let recorded = records.last_apply(&all);
        let mut changes = recorded.unwrap_or_else(|| infer_last_apply(&all));

        // A step returns with its service, unless it has changed alone.
        let keys: BTreeSet<_> = changes.iter().map(|change| change.key.clone()).collect();
        changes.retain(|change| change.step_of.as_ref().is_none_or(|it| !keys.contains(it)));

        if changes.is_empty() {
            let problem = format!("project `{group}` has no services");
            let hint = "`smrctl ps` lists them as GROUP/NAME; for a single one, use `containers/GROUP/NAME`";
            return Err(Error::Rollback { problem, hint: hint.to_owned() });
        }
        if changes.iter().all(|change| change.is_first && !change.is_rolled_back) {
            let problem = format!(
                "the last apply of `{group}` only created services, which have no earlier release"
            );
            let hint = "remove them, or apply a working file".to_owned();
            return Err(Error::Rollback { problem, hint });
        }

        // Orphans stay on the project's list until its next apply.
        let listed = self.project(group)?.objects;
        for key in listed.iter().filter(|it| it.kind == Kind::Containers) {
            if !self.has_row(&OBJECTS.key(key))? {
                notes.push(format!(
                    "`{}` was removed, and is not restored; apply the earlier file to get it back",
                    key.service()
                ));
            }
        }

        // After an automatic rollback nothing returns, but the data may still need to.
        if changes.iter().all(|change| change.is_rolled_back || change.is_first) {
            let before = |it: &&LastChange| (it.key.name.clone(), it.generation.saturating_sub(1));
            let returned_to: Vec<_> = changes.iter().map(before).collect();
            notes.extend(records.backup_note(group, &returned_to));
        }

        let mut returning = Vec::new();
        for LastChange { key, is_first, is_rolled_back, .. } in changes {
            if *is_rolled_back {
                notes.push(format!("`{key}` was already rolled back"));
            } else if *is_first {
                notes.push(format!("`{key}` has no earlier release, and stays"));
            } else {
                returning.push(key.clone());
            }
        }
        Ok(returning)
    }

    fn last_changes(&self, group: &str) -> Result<Vec<LastChange>, Error> {
        let objects = OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(Kind::Containers), Some(group));
        let found = self.scan(objects.query().keys_only())?.kvs;

        let mut changes = Vec::new();
        for key in OBJECTS.keys(&found) {
            let kept = self.generations(&key)?;
            if kept.iter().any(|it| it.definition.meta.annotations.contains_key(SWARM_ID)) {
                let problem =
                    format!("`{group}` is a stack, whose services are deployed one by one");
                let hint = format!("name the services, as in `smrctl rollback {key}`");
                return Err(Error::Rollback { problem, hint });
            }

            let is_change = |at: &usize| {
                kept[*at].rollback().is_none() && (*at == 0 || !kept[*at].continues(&kept[at - 1]))
            };
            let Some(at) = (0..kept.len()).rev().find(is_change) else { continue };
            changes.push(LastChange {
                key,
                generation: kept[at].generation,
                revision: kept[at].generation_revision(),
                step_of: kept[at].definition.step_of(),
                is_first: at == 0,
                is_rolled_back: kept[at..].iter().any(|it| it.rollback().is_some()),
            });
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use smr_model::Gate;

    use super::*;

    /// Returns a release that gives the services `a` and `b` these generations.
    fn release(number: u64, generations: [u64; 2], changed: &[&str]) -> ProjectRelease {
        ProjectRelease {
            number,
            services: ["a", "b"].map(str::to_owned).into_iter().zip(generations).collect(),
            changed: changed.iter().map(|name| (*name).to_owned()).collect(),
            ..ProjectRelease::default()
        }
    }

    /// Returns the services of the last apply. Each has changed in a transaction of its own.
    fn last_apply(newest_first: &[&ProjectRelease], generations: [u64; 2]) -> Option<String> {
        let change = |((name, generation), revision)| LastChange {
            key: ObjectKey::new(Kind::Containers, "shop", name),
            generation,
            revision,
            step_of: None,
            is_first: false,
            is_rolled_back: false,
        };
        let changes: Vec<_> =
            ["a", "b"].into_iter().zip(generations).zip(1..).map(change).collect();

        let records = Records(newest_first.iter().copied().cloned().collect());
        Some(records.last_apply(&changes)?.iter().map(|it| it.key.name.as_str()).collect())
    }

    #[test]
    fn the_record_names_the_services_of_an_apply_however_many_transactions_it_took() {
        let (first, second) = (release(1, [1, 1], &["a", "b"]), release(2, [2, 2], &["a", "b"]));
        assert_eq!(last_apply(&[&second, &first], [2, 2]).unwrap(), "ab");

        let scale = release(3, [3, 2], &["a"]);
        assert_eq!(last_apply(&[&scale, &second, &first], [2, 2]).unwrap(), "ab");
    }

    #[test]
    fn a_service_of_an_unfinished_release_belongs_to_the_next_only_if_it_was_held_back() {
        let (mut failed, fix) = (release(2, [2, 2], &["a", "b"]), release(3, [2, 3], &["a", "b"]));
        assert_eq!(last_apply(&[&fix, &failed], [2, 3]).unwrap(), "b");

        failed.gates.insert("a".to_owned(), Gate::default());
        assert_eq!(last_apply(&[&fix, &failed], [2, 3]).unwrap(), "ab");
    }

    #[test]
    fn a_rollback_names_the_backup_from_before_the_earliest_release_that_it_leaves() {
        let with_backup = |number: u64| ProjectRelease {
            backup: format!("B{number}"),
            ..release(number, [number, 1], &["a"])
        };
        let records = Records([3, 2, 1].map(with_backup).into());
        let note = |to: u64| records.backup_note("shop", &[("a".to_owned(), to)]);

        assert!(note(2).unwrap().contains("`smrctl volume restore shop --snapshot B3`"));
        assert!(note(1).unwrap().contains("--snapshot B2`"));
        assert_eq!(note(3), None);
    }

    #[test]
    fn a_later_change_without_a_record_is_left_to_the_revisions() {
        assert_eq!(last_apply(&[&release(1, [1, 1], &["a", "b"])], [2, 1]), None);
        assert_eq!(last_apply(&[], [1, 1]), None);
    }
}
