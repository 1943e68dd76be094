//! Decides the next step of a run of `image.update`. Start at [`next_step`].
//!
//! A run asks the registry, backs up the project, releases one digest, and waits for the verdicts.
//! Each step follows from stored rows, so a new leader continues where the last one stopped.
//!
//! Invariants: nothing is released before its backup is complete, and no digest is released twice.

mod checks;
mod endings;
#[cfg(test)]
mod tests;

use std::{cmp::Ordering, collections::BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    ImageCheck, ImageState, ImageUpdate, JobRun,
    JobRunState::{self, Failed, Skipped},
    ReleaseState, ReleaseStatus, ReplicaStatus,
    spec::AutoUpdate,
};

pub use self::checks::{Finding, TagAnswer, has_version, newer_tag, record_answer};

/// `apply --wait` returns while its replicas are still monitored, and a run just after it should not be skipped.
const ROLLOUT_PATIENCE: SignedDuration = SignedDuration::from_mins(2);
/// Updates take turns, so one whose backup hangs must not hold up the others for good.
const BACKUP_LIMIT: SignedDuration = SignedDuration::from_hours(6);
/// The same for a release that neither becomes ready nor fails.
const RELEASE_LIMIT: SignedDuration = SignedDuration::from_hours(1);
/// After a long time without a leader, a return to the backup would lose all writes of that time.
const MAX_BACKUP_AGE: SignedDuration = SignedDuration::from_mins(15);

/// A service or step that uses the image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageUser {
    /// Its name.
    pub name: String,
    /// Its current generation.
    pub generation: u64,
    /// The digests of that generation; none until a container has run.
    pub running: BTreeSet<String>,
    /// The digests of its earlier generations.
    pub earlier: BTreeSet<String>,
    /// Whether it is a `pre_start` step.
    pub is_step: bool,
    /// Whether its containers write to a volume.
    pub has_data: bool,
    /// Whether a backup covers its data.
    pub has_backup: bool,
    /// The generation with which the update in progress has released it, if it has.
    pub released: Option<Released>,
}

/// A generation that an update has stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Released {
    /// Its number.
    pub generation: u64,
    /// When it was stored.
    pub time: Timestamp,
    /// The leader's verdict on it.
    pub status: ReleaseStatus,
    /// Whether its replicas show that none has got as far as a container.
    pub has_never_run: bool,
}

/// Returns whether a replica is known to have started no container of a generation that was stored at `time`.
pub fn has_never_run(replica: &ReplicaStatus, generation: u64, time: Timestamp) -> bool {
    !replica.node_down
        && match replica.generation.cmp(&generation) {
            Ordering::Less => true,
            Ordering::Equal => {
                matches!(replica.image_state, ImageState::Pulling | ImageState::Failed)
            }
            // After a rollback, the previous container must never have been replaced or restarted.
            Ordering::Greater => {
                replica.started_at < Some(time)
                    && replica.past.iter().all(|it| it.generation < generation)
            }
        }
}

/// How far the backup of an update has got, or before that, whether it can begin.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum BackupProgress {
    /// No service of the project has `backup`.
    #[default]
    Unneeded,
    /// It has yet to be requested.
    Wanted,
    /// It is running, or waits for another backup or a restore.
    Running,
    /// All its parts were complete at this time.
    Complete(Timestamp),
    /// A part has failed for this reason.
    Failed(String),
}

/// What came of the previous step. It is not stored, so a new leader repeats that step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Attempt {
    /// There was none, or the rows show its result.
    #[default]
    None,
    /// The registry was asked, and its answer is stored.
    Asked,
    /// It had no effect, for this reason.
    Refused(String),
}

/// What the leader knows of a run.
#[derive(Debug, Clone, Copy)]
pub struct UpdateFacts<'a> {
    /// The time.
    pub now: Timestamp,
    /// The group of the service.
    pub group: &'a str,
    /// Whether the service belongs to the releases of a Compose project.
    pub is_project: bool,
    /// The service's settings.
    pub settings: &'a AutoUpdate,
    /// The run.
    pub run: &'a JobRun,
    /// The service's row.
    pub check: &'a ImageCheck,
    /// The service, followed by the others of its project with its image.
    pub users: &'a [ImageUser],
    /// Why no registry is asked about its image.
    pub obstacle: Option<&'a str>,
    /// A service that a release would affect and whose rollout is unfinished, with its verdict.
    pub unsettled: Option<(&'a str, ReleaseState)>,
    /// The project's backup.
    pub backup: &'a BackupProgress,
    /// The previous step.
    pub attempt: &'a Attempt,
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateStep {
    /// Asks the registry, and stores its answer.
    Ask,
    /// Stores the update, and marks the run as running.
    Store(ImageUpdate),
    /// Requests the project's backup, and stores the update with its name in the same transaction.
    BackUp(ImageUpdate),
    /// Releases the digest, if the generations are still those of the update.
    Release(ImageUpdate),
    /// Returns a service to a generation.
    RollBack(String, u64),
    /// Looks again later.
    Wait,
    /// Ends the run.
    End(Box<Ending>),
}

/// The end of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// Its state.
    pub state: JobRunState,
    /// What has happened.
    pub message: String,
    /// The service's new row.
    pub check: ImageCheck,
}

/// Returns the next step of an active run.
pub fn next_step(facts: &UpdateFacts<'_>) -> UpdateStep {
    match facts.update() {
        None => facts.begin(),
        Some(update) if facts.released().next().is_none() => facts.prepare(update),
        Some(update) if update.failure.is_empty() => facts.watch(update),
        Some(update) => facts.recover(update),
    }
}

impl<'a> UpdateFacts<'a> {
    fn update(&self) -> Option<&'a ImageUpdate> {
        self.check.update.as_ref().filter(|update| update.run == self.run.due)
    }

    fn released(&self) -> impl Iterator<Item = (&'a ImageUser, &'a Released)> + use<'a> {
        self.users.iter().filter_map(|user| Some((user, user.released.as_ref()?)))
    }

    fn refusal(&self) -> Option<&'a str> {
        if let Attempt::Refused(why) = self.attempt { Some(why) } else { None }
    }

    /// Decides whether there is something to release.
    fn begin(&self) -> UpdateStep {
        let (group, ImageCheck { image, digest, error, .. }) = (self.group, self.check);
        if self.run.cancelled {
            return self.end(Skipped, "it was cancelled");
        }
        if let Some(obstacle) = self.obstacle {
            return self.end(Skipped, obstacle);
        }
        if let Some((name, state)) = self.unsettled.filter(|_| !self.settings.notify) {
            let is_going = matches!(state, ReleaseState::Progressing | ReleaseState::Monitoring);
            if is_going && self.now.duration_since(self.run.due) < ROLLOUT_PATIENCE {
                return UpdateStep::Wait;
            }
            return self.end(Skipped, &format!("the rollout of `{group}/{name}` is not ready"));
        }
        if *self.attempt != Attempt::Asked {
            return UpdateStep::Ask;
        }
        if !error.is_empty() {
            return self.end(Failed, &format!("cannot check `{image}`: {error}"));
        }

        let finding = Finding::new(self.check, self.users, Some(self.settings), self.now);
        if finding != Finding::Due {
            return self.end_without_release(&finding);
        }

        let behind = || self.users.iter().filter(|user| !user.running.contains(digest));
        if let Some(user) = behind().find(|it| it.has_data && !it.has_backup && !it.is_step) {
            let message = format!(
                "nothing is released, because `{group}/{}` writes to a volume and has no backup; add `x-backup` to that service",
                user.name
            );
            return self.end(Failed, &message);
        }
        UpdateStep::Store(ImageUpdate {
            run: self.run.due,
            began: self.now,
            digest: digest.clone(),
            generations: behind().map(|user| (user.name.clone(), user.generation)).collect(),
            ..ImageUpdate::default()
        })
    }

    /// Backs up the project, and then releases.
    fn prepare(&self, update: &ImageUpdate) -> UpdateStep {
        if self.run.cancelled {
            return self.end(Skipped, "it was cancelled");
        }
        let behind = self.users.iter().filter(|user| !user.running.contains(&update.digest));
        let generations = behind.map(|user| (user.name.clone(), user.generation)).collect();
        if self.obstacle.is_some() || self.unsettled.is_some() || update.generations != generations
        {
            return self.end(Skipped, "the project has changed meanwhile, so nothing is released");
        }

        let fail = |why: &str| self.end(Failed, &format!("nothing is released, because {why}"));
        let is_overdue = self.now.duration_since(update.began) > BACKUP_LIMIT;
        match (self.backup, self.refusal()) {
            (BackupProgress::Running, _) if is_overdue => {
                fail("the backup has not ended within 6 hours; see `smrctl operation ls`")
            }
            (BackupProgress::Running, _) => UpdateStep::Wait,
            (BackupProgress::Wanted, None) => UpdateStep::BackUp(update.clone()),
            (BackupProgress::Wanted, Some(why)) => fail(&format!("the backup was refused: {why}")),
            (BackupProgress::Failed(why), _) => fail(&format!("the backup has failed: {why}")),
            (BackupProgress::Complete(time), _)
                if self.now.duration_since(*time) > MAX_BACKUP_AGE =>
            {
                fail("the update was interrupted, and its backup is no longer recent")
            }
            (BackupProgress::Complete(_) | BackupProgress::Unneeded, Some(why)) => {
                self.end(Failed, &format!("nothing is released: {why}"))
            }
            (BackupProgress::Complete(_) | BackupProgress::Unneeded, None) => {
                UpdateStep::Release(update.clone())
            }
        }
    }

    /// Waits for the verdicts on the release.
    fn watch(&self, update: &ImageUpdate) -> UpdateStep {
        use ReleaseState as State;
        let find =
            |states: &[State]| self.released().find(|(_, it)| states.contains(&it.status.state));

        if let Some((user, released)) = find(&[State::Failed, State::RolledBack]) {
            let ReleaseStatus { state, message } = &released.status;
            let why = if message.is_empty() { state.as_str() } else { message };
            let failure = format!("`{}/{}`: {why}", self.group, user.name);
            let has_never_run = self.released().all(|(_, it)| it.has_never_run);
            return UpdateStep::Store(ImageUpdate { failure, has_never_run, ..update.clone() });
        }
        if find(&[State::Superseded, State::Removed]).is_some() {
            return self.end(Skipped, "another change has replaced its release");
        }
        if let Some((user, _)) = find(&[State::Canary, State::Paused]) {
            return self.end_released(update, Some(&user.name));
        }

        match find(&[State::Progressing, State::Monitoring]) {
            None => self.end_released(update, None),
            Some(_) if self.run.cancelled => {
                self.end(Skipped, "it was cancelled, and its release continues")
            }
            // It may only be slow, so it is not rolled back.
            Some((user, released)) if self.now.duration_since(released.time) > RELEASE_LIMIT => {
                self.end_failed(
                    update,
                    &format!("`{}/{}` is not ready after an hour", self.group, user.name),
                )
            }
            Some(_) => UpdateStep::Wait,
        }
    }

    /// Rolls back after a failure. The new version may have converted files that the old one would damage,
    /// so if it has run and one of the services has data, all follow their own `onFailure`.
    fn recover(&self, update: &ImageUpdate) -> UpdateStep {
        let services = || self.released().filter(|(user, _)| !user.is_step);
        if !update.has_never_run && services().any(|(user, _)| user.has_data) {
            return self.end_failed(update, &update.failure);
        }

        let next = services().find(|(user, released)| user.generation == released.generation);
        let target = next.and_then(|(user, _)| update.generations.get_key_value(&user.name));
        match (target, self.refusal()) {
            (Some((name, generation)), None) => UpdateStep::RollBack(name.clone(), *generation),
            (Some(_), Some(why)) => self.end_failed(
                update,
                &format!("{}; its rollback has failed too: {why}", update.failure),
            ),
            (None, _) => self.end_failed(update, &update.failure),
        }
    }
}
