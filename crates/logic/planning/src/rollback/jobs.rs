//! Keeps a rollback from running an old migration against a newer schema.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::ReplicaState;
use smr_placement::release::RollbackCause;
use smr_wire::ReleaseOutcome;

use crate::{
    Error, Planner,
    projects::pre_start::awaited_jobs,
    rollback::targets::{Selection, Target},
    stored::inputs::Skip,
};

impl Planner<'_> {
    /// Adds the steps of the selected services, and marks all jobs that precede a release as skipped.
    pub(crate) fn skip_jobs(
        &self,
        selection: Selection,
        cause: RollbackCause,
    ) -> Result<Selection, Error> {
        let Selection { targets: selected, mut notes, release } = selection;
        let (mut steps, mut targets, mut awaited) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
        for service in &selected {
            steps.extend(self.step_targets(service)?.into_iter().map(|it| (it.current.key(), it)));
        }
        // A job that rolls itself back has no service that returns with it.
        let groups = selected
            .iter()
            .filter(|_| cause != RollbackCause::Failure)
            .map(|it| it.current.key().group);
        for group in groups.collect::<BTreeSet<_>>() {
            awaited.extend(
                self.services_in(Some(&group), |_| true)?
                    .iter()
                    .flat_map(|it| awaited_jobs(&it.definition)),
            );
        }
        for mut target in selected.into_iter().filter(|it| !steps.contains_key(&it.current.key())) {
            let key = target.current.key();
            if let Some(service) = target.current.definition.step_of()
                && let Some(stored) = self.stored_object(&service)?
                && self.outcome(&stored)? != ReleaseOutcome::Completed
            {
                let problem = format!("`{service}` waits for `{key}`, and would start without it");
                return Err(Error::Rollback {
                    problem,
                    hint: format!("run `smrctl rollback {service}`"),
                });
            }
            target.skip = awaited.contains(&key).then_some(Skip::Restored);
            targets.push(target);
        }
        targets.extend(steps.into_values());
        let skipped = targets.iter().filter(|it| it.skip.is_some()).map(|it| it.current.key());
        notes.extend(skipped.map(|key| format!("a rollback neither runs nor undoes `{key}`")));
        Ok(Selection { targets, notes, release })
    }

    /// Returns each step to what it was when the restored generation of its service ended.
    fn step_targets(&self, service: &Target) -> Result<Vec<Target>, Error> {
        let next = self.generation(&service.current.key(), service.original.generation + 1)?;
        let end = next.as_ref().unwrap_or(&service.current).generation_revision();
        let has_failed =
            next.is_some_and(|it| it.lineage.previous_outcome == Some(ReleaseOutcome::Failed));
        if has_failed
            && service.rollout.is_none()
            && !self.stored_steps(&service.original.definition)?.is_empty()
        {
            let problem = format!(
                "generation {} of `{}` failed, and would start without its steps",
                service.original.generation,
                service.current.key()
            );
            return Err(Error::Rollback {
                problem,
                hint: "apply that version again, which runs them".to_owned(),
            });
        }
        let mut targets = Vec::new();
        for current in self.stored_steps(&service.current.definition)? {
            let earlier = self
                .generations(&current.key())?
                .into_iter()
                .rfind(|it| it.generation_revision() < end);
            let (original, skip) = match earlier.filter(|it| it.generation < current.generation) {
                Some(original) => {
                    (original.clone(), original.inputs.skip.unwrap_or(Skip::Restored))
                }
                None if self.step_state(&current)? == Some(ReplicaState::Completed) => continue,
                None => (current.clone(), Skip::Cancelled),
            };
            targets.push(Target {
                current,
                original,
                endpoint: None,
                keeps_count: false,
                rollout: None,
                skip: Some(skip),
            });
        }
        Ok(targets)
    }
}
