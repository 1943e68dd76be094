//! Loads a dump into a database without clients. Restores and checks both do it this way.

use std::time::Duration;

use bytes::Bytes;
use smr_backups::{Cleanup, DumpDigest, SCRATCH, Space, Usage, data_path, is_configuration};
use smr_engine::ExecSession;
use smr_model::Mount;
use smr_operations::Failure;
use smr_reconcile::OneOff;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    Backups, Result,
    commands::Output,
    engine_failed, helper_mounts,
    series::source_of,
    shell,
    snapshot::{OpenSnapshot, SavedFiles},
    trial::scratch_path,
};

/// Some file systems give all changes within this time the same timestamp.
const TIMESTAMP_STEP: Duration = Duration::from_secs(1);

/// A mount of the replica, and what it had when the operation began.
pub(super) struct PresentVolume {
    pub(super) mount: Mount,
    pub(super) usage: Usage,
}

impl PresentVolume {
    /// Returns whether a load into empty volumes does without files that this one has.
    pub(super) fn is_emptied(&self) -> bool {
        !self.usage.is_empty && !is_configuration(&self.mount, &self.usage)
    }
}

/// What the dumps before and after a load have shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// The load has changed the database, or that has the data of the snapshot.
    Changed,
    /// Either the data had the size of the snapshot already, or `load` does nothing.
    Unknown,
}

/// What is loaded, and for which replica.
#[derive(Clone, Copy)]
pub(super) struct DumpLoad<'a> {
    pub(super) backups: &'a Backups<'a>,
    pub(super) replica: &'a OneOff,
    pub(super) snapshot: &'a OpenSnapshot,
    /// Empty in a check while the data is lost.
    pub(super) present: &'a [PresentVolume],
    /// Whether the database starts without the present files.
    pub(super) is_fresh: bool,
}

impl DumpLoad<'_> {
    /// Starts the helper with scratch volumes for these mounts, and fills them with what the database starts from.
    async fn prepare_scratch(&self, mounts: &[Mount], read_only: bool) -> Result<Vec<Mount>> {
        // An image that does not run as root needs to own its directory.
        const COPY_OWNERS: &str = r#"root=$1; shift; for path; do [ ! -d "$path" ] || {
            chown $(stat -c %u:%g "$path") "$root$path" && chmod $(stat -c %a "$path") "$root$path"; } || exit; done"#;
        let backups = self.backups;
        backups.work.remove_containers(&["trial"]).await;
        let own_mounts = helper_mounts(&self.select(|_| true), read_only);
        let paths: Vec<_> = own_mounts.iter().map(|it| it.target.clone()).collect();
        let files = self.select(|it| it.usage.is_file);
        let scratch = backups
            .start_helper_with_scratch(own_mounts, self.replica, mounts, |it| files.contains(it))
            .await?;
        backups
            .in_helper(&shell(COPY_OWNERS, [SCRATCH.to_owned()].into_iter().chain(paths)))
            .await?;
        let copied = self.select(|it| !self.is_fresh || is_configuration(&it.mount, &it.usage));
        if !copied.is_empty() {
            backups.work.begin_step("copying the present files");
            let staged = backups.stage_volumes("", &backups.coverage(&copied, &[])).await?;
            backups.copy_back(&staged, SCRATCH, Vec::new()).await?;
        }
        Ok(scratch)
    }

    /// Loads the dump into scratch volumes, and stages those that are to replace the present ones.
    /// `lost` are the sources that the dump is expected to bring back.
    pub(super) async fn stage(&self, lost: &[String]) -> Result<SavedFiles> {
        if let Some(staged) = self.try_stage(lost, self.is_fresh).await? {
            return Ok(staged);
        }
        self.test_load(&self.select(|_| true)).await?;
        self.try_stage(lost, true).await?.ok_or(Failure::LoadChangedNothing)
    }

    /// Fails if `load` does not even change an empty database.
    async fn test_load(&self, mounts: &[Mount]) -> Result<Effect> {
        let work = self.backups.work;
        work.note("the database has the size of the snapshot; testing `load` on empty volumes");
        let rehearsed = Self { is_fresh: true, ..*self }.rehearse(mounts).await;
        work.remove_containers(&["trial"]).await;
        match rehearsed {
            Ok(_) => Ok(Effect::Changed),
            Err(failure @ Failure::LoadHadNoEffect(_)) => Err(failure),
            // It may need the network, or what only the present files have, such as roles.
            Err(_) => Ok(Effect::Unknown),
        }
    }

    /// Loads the dump into scratch volumes for these mounts, and returns the id of the trial.
    pub(super) async fn rehearse(&self, mounts: &[Mount]) -> Result<String> {
        let scratch = self.prepare_scratch(mounts, true).await?;
        let trial = self.backups.start_trial(self.replica, &scratch).await?;
        self.load(&trial, self.digest_of_database(&trial).await).await?;
        Ok(trial)
    }

    /// Returns `None` if `load` is not tested, and its effect on the present data could not be seen.
    async fn try_stage(&self, lost: &[String], is_tested: bool) -> Result<Option<SavedFiles>> {
        let backups = self.backups;
        let mounts = self.select(|_| true);
        let scratch = self.prepare_scratch(&mounts, false).await?;
        let measure = || backups.measure(mounts.iter().map(scratch_path).collect());
        let settled = async || {
            let usage = measure().await;
            sleep(TIMESTAMP_STEP).await;
            usage
        };
        let before_start = settled().await?;
        let trial = backups.start_trial(self.replica, &scratch).await?;
        let present = self.digest_of_database(&trial).await;
        if !is_tested
            && present.as_ref().is_some_and(|it| it.size == self.snapshot.listed.view().bytes)
        {
            return Ok(None);
        }
        let before_load = settled().await?;
        self.load_and_stop(&trial, present).await?;
        let after = measure().await?;
        let has_changed =
            |before: &[Usage], index: usize| before[index].digest != after[index].digest;
        if !(0..mounts.len()).any(|index| has_changed(&before_load, index)) {
            return Err(Failure::LoadChangedNothing);
        }
        let mut replaced = Vec::new();
        for (index, volume) in self.present.iter().enumerate() {
            let source = source_of(&volume.mount).to_owned();
            if lost.contains(&source) && !has_changed(&before_load, index) {
                return Err(Failure::NotInDump(backups.work.replica.clone(), source));
            }
            // What an image puts into an empty volume for uploads must not replace the uploads.
            let before =
                if self.is_fresh && volume.is_emptied() { &before_load } else { &before_start };
            if has_changed(before, index) {
                replaced.push(volume.mount.clone());
            }
        }
        backups.work.begin_step("preparing the switch");
        let staged = backups.stage_volumes(SCRATCH, &backups.coverage(&replaced, &[])).await?;
        // The switch may need their space.
        let directories: Vec<_> = mounts.iter().map(scratch_path).collect();
        backups.delete_stale(&directories, Cleanup::new(&[], &[])).await?;
        Ok(Some(staged))
    }

    /// Loads the dump into the replica's own volumes.
    pub(super) async fn load_in_place(&self) -> Result<Effect> {
        let backups = self.backups;
        let mounts = self.select(|_| true);
        let emptied = backups.coverage(&self.select(|it| self.is_fresh && it.is_emptied()), &[]);
        backups.delete_stale(&emptied.paths(), Cleanup::new(&[], emptied.targets())).await?;
        let trial = backups.start_trial(self.replica, &mounts).await?;
        let effect = self.load_and_stop(&trial, self.digest_of_database(&trial).await).await?;
        let paths = mounts.iter().map(|mount| data_path(&mount.target));
        backups.in_helper(&shell(r#"sync -f "$@""#, paths)).await.map(|_| effect)
    }

    /// Loads the dump into the running replica.
    pub(super) async fn load_online(&self, container: &str, mounts: &[Mount]) -> Result<Effect> {
        let effect = self.load(container, self.digest_of_database(container).await).await?;
        let bytes = self.snapshot.listed.view().bytes;
        let can_test = effect == Effect::Unknown
            && !mounts.is_empty()
            && self
                .backups
                .measure_disk()
                .await
                .is_ok_and(|disk| Space::for_scratch(bytes, &disk).is_enough());
        if can_test { self.test_load(mounts).await } else { Ok(effect) }
    }

    /// Runs `load` in the trial. Its exit code proves little: it may hide an error in a pipe, or write a file that
    /// the server then overwrites. Binary dumps have timestamps, so their sizes are compared first.
    async fn load(&self, trial: &str, before: Option<DumpDigest>) -> Result<Effect> {
        let ended = self.backups.load(trial, self.snapshot).await?;
        // On empty volumes, such errors are about what every new database has.
        let may_double_rows = !self.is_fresh && self.backups.settings.load_ignores_errors();
        if let Some(error) = ended.first_error.filter(|_| may_double_rows) {
            return Err(Failure::LoadIgnoredError(error));
        }
        let Some(before) = before else { return Ok(Effect::Changed) };
        let after = self.digest_of_database(trial).await;
        if before.size != self.snapshot.listed.view().bytes {
            let is_same = after.is_some_and(|it| it.size == before.size);
            return if is_same {
                Err(Failure::LoadHadNoEffect(ended.error))
            } else {
                Ok(Effect::Changed)
            };
        }
        let saved = self.digest(self.backups.read_dump(self.snapshot).await?).await;
        match after.zip(saved) {
            Some((after, saved)) if after.content() == saved.content() => Ok(Effect::Changed),
            Some((after, _)) if after.content() == before.content() => {
                Err(Failure::LoadHadNoEffect(ended.error))
            }
            _ => Ok(Effect::Unknown),
        }
    }

    /// Returns the digest of a new dump, if the database can make one.
    async fn digest_of_database(&self, trial: &str) -> Option<DumpDigest> {
        let work = self.backups.work;
        work.begin_step("measuring the database");
        self.digest(work.start_in(trial, &self.backups.settings.dump, false).await.ok()?).await
    }

    async fn digest(&self, session: ExecSession) -> Option<DumpDigest> {
        let work = self.backups.work;
        let (sender, mut chunks) = mpsc::channel::<Bytes>(4);
        let mut digest = DumpDigest::default();
        let read = async {
            while let Some(chunk) = chunks.recv().await {
                digest.update(&chunk);
                work.advance(digest.size);
            }
        };
        let (ended, ()) = tokio::join!(work.finish(session, Output::Pipe(sender)), read);
        (ended.ok()?.code == 0).then_some(digest)
    }

    async fn load_and_stop(&self, trial: &str, before: Option<DumpDigest>) -> Result<Effect> {
        let work = self.backups.work;
        let started = Instant::now();
        let effect = self.load(trial, before).await?;
        work.begin_step("stopping the database");
        // The more it has loaded, the more it has to write out.
        let grace = self.replica.target.rendered.stop_timeout + started.elapsed();
        work.jobs.engine.stop(trial, None, grace).await.map_err(engine_failed)?;
        Ok(effect)
    }

    fn select(&self, is_selected: impl Fn(&PresentVolume) -> bool) -> Vec<Mount> {
        self.present.iter().filter(|it| is_selected(it)).map(|it| it.mount.clone()).collect()
    }
}

impl Backups<'_> {
    /// Fails if a load could leave one of the `lost` sources empty, and nothing would notice.
    pub(super) fn check_lost_volumes(
        &self,
        mounts: &[Mount],
        lost: &[String],
        is_staged: bool,
    ) -> Result {
        let replica = || self.work.replica.clone();
        let coverage = self.coverage(mounts, &self.settings.exclude);
        let covered: Vec<_> = coverage.mounts().iter().map(source_of).collect();
        for source in lost {
            if !covered.is_empty() && !covered.contains(&source.as_str()) {
                return Err(Failure::NotInDump(replica(), source.clone()));
            }
            if !is_staged && covered.len() != 1 && mounts.len() > 1 {
                return Err(Failure::MaybeNotInDump(replica(), source.clone()));
            }
        }
        Ok(())
    }

    /// Measures these mounts, which the helper must have.
    pub(super) async fn present_volumes(&self, mounts: &[Mount]) -> Result<Vec<PresentVolume>> {
        let usage =
            self.measure(mounts.iter().map(|mount| data_path(&mount.target)).collect()).await?;
        Ok(mounts
            .iter()
            .cloned()
            .zip(usage)
            .map(|(mount, usage)| PresentVolume { mount, usage })
            .collect())
    }
}
