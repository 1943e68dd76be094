//! Makes a snapshot, and removes old ones once it is complete.

use smr_backups::{Line, Listing, Series, Unsettled, data_path};
use smr_model::{Mount, Snapshot, spec::BackupMode};
use smr_reconcile::OneOff;
use tokio::time::{Instant, timeout_at};

use super::{Operation, Step, restic::Output, under_data, words};

/// Every backup with a multiple of this as its number also frees the space of removed snapshots.
const PRUNE_EVERY: u64 = 7;
const NO_SNAPSHOT: &str = "restic has saved no snapshot";

impl Operation<'_> {
    pub(super) async fn back_up(&self, number: u64) -> Step<Snapshot> {
        let ((replica, mounts), mode) = (self.replica_data().await?, self.backup.mode);
        if let Some(hold) = &replica.locations.hold {
            return Err(hold.message.clone());
        }
        let own = if mode == BackupMode::Dump { Vec::new() } else { under_data(&mounts, true) };
        let helper = self.start_helper(own, Some(&replica), Vec::new()).await?;
        let before = self.open_repository(true).await?;
        let (parent, mut paused) = (before.parent(&self.series, mode), String::new());
        let (id, bytes) = match mode {
            BackupMode::Dump => {
                let container = self.ready_container().await?;
                self.run_before().await?;
                self.save_dump(&container).await?
            }
            BackupMode::Live => {
                self.run_before().await?;
                self.enter("copying");
                self.save_files(&mounts, parent).await?
            }
            BackupMode::Pause | BackupMode::Stop => {
                let unsettled =
                    Unsettled::new(helper.started_at.ok_or("its helper has not started")?);
                let first = self.first_pass(&mounts, parent, unsettled).await?;
                let first = self.has_exact_timestamps(&mounts).await?.then_some(first.as_str());
                self.run_before().await?;
                let since = Instant::now();
                let saved = self.last_pass(&replica, &mounts, first).await?;
                paused =
                    format!("; the {} took {:.1} s", mode.as_str(), since.elapsed().as_secs_f64());
                saved
            }
        };
        let after = self.release().await;
        if bytes == 0 && before.latest(&self.series).is_some_and(|it| it.view().bytes > 0) {
            return Err("the data is empty, but that of the last backup was not; check for an unmounted disk".to_owned());
        }
        self.restic(&Series::finish(&id, true)).await?;
        let listing = self.open_repository(false).await?;
        let snapshot = listing.successor(&id).ok_or(NO_SNAPSHOT)?.view();
        let complete = format!("snapshot {} is complete", snapshot.id);
        after.map_err(|why| format!("{complete}, but {why}"))?;
        let removed = self.remove_old(&listing, number).await;
        removed.map_err(|why| format!("{complete}, but old ones were not removed: {why}"))?;
        self.enter(&(complete + &paused));
        Ok(snapshot)
    }

    /// Returns the id and the size of a snapshot of the dump.
    pub(super) async fn save_dump(&self, container: &str) -> Step<(String, u64)> {
        self.enter("dumping");
        let restic = self
            .start_restic(
                &[words("--retry-lock 10m"), self.series.backup(BackupMode::Dump, None)].concat(),
                true,
            )
            .await?;
        let (dump, restic) =
            self.pipe(self.start_in(container, &self.backup.dump, false).await?, restic).await?;
        dump.success("`dump`")?;
        let saved = restic.of_restic()?.saved.filter(|(_, bytes)| *bytes > 0);
        saved.ok_or_else(|| "`dump` has printed nothing".to_owned())
    }

    async fn save_files(&self, mounts: &[Mount], parent: Option<&str>) -> Step<(String, u64)> {
        self.restic(&self.arguments(mounts, parent))
            .await?
            .saved
            .ok_or_else(|| NO_SNAPSHOT.to_owned())
    }

    fn arguments(&self, mounts: &[Mount], parent: Option<&str>) -> Vec<String> {
        let mount_points: Vec<&str> = mounts.iter().map(|it| it.target.as_str()).collect();
        [
            self.series.backup(self.backup.mode, parent),
            Series::files(&mount_points, &self.backup.exclude),
        ]
        .concat()
    }

    async fn sync(&self, mounts: &[Mount]) -> Step {
        let paths = mounts.iter().map(|it| data_path(&it.target));
        self.in_helper(&words("sync -f").into_iter().chain(paths).collect::<Vec<_>>())
            .await
            .map(drop)
    }

    /// Returns whether a write through `mmap` changes a timestamp on all these mounts. If not, the last
    /// pass reads everything.
    async fn has_exact_timestamps(&self, mounts: &[Mount]) -> Step<bool> {
        /// The magic numbers of ext4, XFS and Btrfs.
        const EXACT: [&str; 3] = ["ef53", "58465342", "9123683e"];
        let paths = mounts.iter().map(|it| data_path(&it.target)).collect::<Vec<_>>().join(" ");
        let types = self
            .in_helper(&["sh", "-c", &format!("echo $(stat -f -c %t {paths})")].map(str::to_owned))
            .await?;
        Ok(types.split(' ').all(|it| EXACT.contains(&it)))
    }

    /// Copies the files while the service runs. Returns a snapshot with those that can be trusted.
    async fn first_pass(
        &self,
        mounts: &[Mount],
        parent: Option<&str>,
        mut unsettled: Unsettled,
    ) -> Step<String> {
        self.enter("copying");
        self.sync(mounts).await?;
        let mut ended = self.try_restic(&self.arguments(mounts, parent), "").await?;
        // Files may disappear under it.
        if ended.code != smr_backups::Exit::INCOMPLETE {
            ended = ended.of_restic()?;
        }
        let (id, _) = ended.saved.ok_or(NO_SNAPSHOT)?;
        let mut read = |line: &[u8]| {
            if let Some(Line::Node { path, kind, ctime }) = Line::parse(line)
                && kind == "file"
            {
                unsettled.add(&path, ctime);
            }
        };
        let session =
            self.start_restic(&words(&format!("ls --json --no-lock {id}")), false).await?;
        self.finish(session, Output::Lines(&mut read)).await?.of_restic()?;
        let patterns = unsettled.into_lines();
        if patterns.is_empty() {
            return Ok(id);
        }
        let rewrite = words(&format!("rewrite --quiet --exclude-file /dev/stdin --forget {id}"));
        self.try_restic(&rewrite, &patterns).await?.of_restic()?;
        Ok(self.open_repository(false).await?.successor(&id).ok_or(NO_SNAPSHOT)?.id.clone())
    }

    /// Copies what has changed while nothing writes. The caller lets the service go on.
    async fn last_pass(
        &self,
        replica: &OneOff,
        mounts: &[Mount],
        first: Option<&str>,
    ) -> Step<(String, u64)> {
        let (stops, limit) = (self.backup.mode == BackupMode::Stop, self.backup.pause_limit());
        self.enter(if stops {
            "copying the rest during a stop"
        } else {
            "copying the rest during a pause"
        });
        self.hold(mounts, stops, replica.target.rendered.stop_timeout).await?;
        let copy = async {
            if !stops {
                self.pause(mounts, self.target.spec.restic_image()).await?;
            }
            // A page that stayed dirty could change again without a new timestamp, and the next
            // backup would take its file from this one.
            Ok::<_, String>(tokio::try_join!(self.save_files(mounts, first), self.sync(mounts))?.0)
        };
        let saved = timeout_at(Instant::now() + limit, copy).await.map_err(|_| {
            format!("the changes took longer than `maxPause` ({} s) to copy; raise it, or use `mode: dump`", limit.as_secs_f64())
        })??;
        self.check_still(mounts).await.map(|()| saved)
    }

    async fn remove_old(&self, listing: &Listing, number: u64) -> Step {
        let Some(forget) = self.series.forget(self.backup.retention()) else { return Ok(()) };
        self.enter("removing old snapshots");
        let leftovers: Vec<String> = listing.leftovers(&self.series).take(1000).collect();
        if !leftovers.is_empty() {
            self.restic(&[words("forget"), leftovers].concat()).await?;
        }
        if listing.views().len() > 1 {
            self.restic(&forget).await?;
        }
        if number.is_multiple_of(PRUNE_EVERY) {
            self.restic(&words("prune")).await?;
        }
        Ok(())
    }
}
