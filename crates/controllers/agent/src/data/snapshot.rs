//! Reads a snapshot, for restores and for checks. Nothing here needs a lock, or write access to the target.

use std::collections::BTreeSet;

use bytes::Bytes;
use smr_backups::{Cleanup, Coverage, DUMP, Line, ListedSnapshot, VERIFY, data_path};
use smr_model::Mount;
use smr_operations::Failure;
use tokio::sync::mpsc;

use super::{
    Backups, Result,
    commands::{ExecOutcome, Output},
    shell, words,
};
use crate::volume_seeds::WrittenFiles;

/// A snapshot, and the volumes that it really has. restic also lists those that it has excluded.
pub(super) struct OpenSnapshot {
    pub(super) listed: ListedSnapshot,
    /// The paths of its volumes in the helper; none for a dump.
    pub(super) volumes: BTreeSet<String>,
    /// Those of them that are single files.
    pub(super) files: BTreeSet<String>,
    /// What the replica had written to the project's single files.
    pub(super) written: WrittenFiles,
}

/// Files in a repository: the target's, or the one for staged data.
#[derive(Clone)]
pub(super) struct SavedFiles {
    /// restic's arguments that select the snapshot, with its id last.
    pub(super) selector: String,
    /// The paths of its volumes in the helper.
    pub(super) volumes: Vec<String>,
    /// The patterns of what it has left out.
    pub(super) excludes: Vec<String>,
}

impl OpenSnapshot {
    pub(super) fn saved_files(&self) -> SavedFiles {
        SavedFiles {
            selector: self.listed.id.clone(),
            volumes: self.volumes.iter().cloned().collect(),
            excludes: self.listed.excludes.clone(),
        }
    }

    pub(super) fn is_dump(&self) -> bool {
        self.listed.paths == [DUMP]
    }

    pub(super) fn is_file(&self, mount: &Mount) -> bool {
        self.files.contains(&data_path(&mount.target))
    }

    /// Returns the mounts that it has data for. Fails if it has a volume that none of them would receive.
    pub(super) fn select(&self, mounts: &[Mount]) -> Result<Vec<Mount>> {
        if self.is_dump() {
            return Ok(mounts.to_vec());
        }
        let receiver = |path: &String| {
            let mount = mounts.iter().find(|mount| data_path(&mount.target) == *path);
            mount.cloned().ok_or_else(|| Failure::PathNotMounted(path.clone()))
        };
        self.volumes.iter().map(receiver).collect()
    }
}

impl Backups<'_> {
    /// Finds the snapshot with this id, or else the latest backup. Its volumes determine the mounts of
    /// the helper that restores it, and a failed lookup must create none, so this has a helper of its own.
    pub(super) async fn open_snapshot(&self, id: Option<&str>) -> Result<OpenSnapshot> {
        self.start_helper(Vec::new(), None, Vec::new()).await?;
        let listing = self.open_repository(false).await?;
        let listed = match id {
            Some(id) => listing.find(id).ok_or_else(|| Failure::NoSnapshot(id.to_owned()))?,
            None => listing.latest(&self.series).ok_or(Failure::NoBackupYet)?,
        };
        let mut snapshot = OpenSnapshot {
            listed: listed.clone(),
            volumes: BTreeSet::new(),
            files: BTreeSet::new(),
            written: WrittenFiles::default(),
        };
        if !snapshot.is_dump() && !listed.has_only_written_files() {
            self.list_entries(&format!("{} /data", listed.id), |path, is_directory| {
                if listed.paths.contains(&path) {
                    snapshot.files.extend((!is_directory).then(|| path.clone()));
                    snapshot.volumes.insert(path);
                }
            })
            .await?;
            // Its restore would only delete files.
            let has_nothing = snapshot.files.is_empty() && listed.excludes_every_file();
            if snapshot.volumes.is_empty() || has_nothing {
                return Err(Failure::EmptySnapshot);
            }
        }
        snapshot.written = self.read_written_files(&snapshot).await?;
        Ok(snapshot)
    }

    /// Passes each entry that `restic ls` prints to `add`, with whether it is a directory.
    async fn list_entries(
        &self,
        selection: &str,
        mut add: impl FnMut(String, bool) + Send,
    ) -> Result {
        let mut read = |line: &[u8]| {
            if let Some(Line::Node { path, kind, .. }) = Line::parse(line) {
                add(path, kind == "dir");
            }
        };
        let list = words(&format!("ls --json --no-lock {selection}"));
        let session = self.start_restic(&list, false).await?;
        self.work.finish(session, Output::Lines(&mut read)).await?.restic_success().map(drop)
    }

    /// Downloads and authenticates all that a snapshot has, and stores nothing.
    pub(super) async fn verify(&self, snapshot: &OpenSnapshot) -> Result {
        let id = snapshot.listed.id.as_str();
        if let Some(beside) = snapshot.listed.written_in().filter(|it| *it != id) {
            self.verify_one(beside).await?;
        }
        self.verify_one(id).await
    }

    async fn verify_one(&self, id: &str) -> Result {
        let dump = words(&format!("dump --no-lock {id} /"));
        let command = shell(VERIFY, self.repository.command(&dump));
        let mut bytes = 0;
        let mut count = |_: &[u8]| {
            self.work.advance(bytes);
            bytes += 8 << 20;
        };
        let session = self.start_in_helper(command, false).await?;
        self.work.finish(session, Output::Lines(&mut count)).await?.restic_success().map(drop)
    }

    /// Makes volumes equal to a snapshot, apart from the directories that it has left out.
    pub(super) async fn replace_files(&self, files: &SavedFiles, coverage: &Coverage) -> Result {
        self.work.begin_step("restoring");
        let mut cleanup = Cleanup::new(&files.excludes, coverage.targets());
        self.list_entries(&files.selector, |path, is_directory| {
            cleanup.add_saved(&path, is_directory)
        })
        .await?;
        self.delete_stale(&files.volumes, cleanup).await?;
        self.copy_back(files, "", coverage.restore_arguments()).await
    }

    /// Deletes what is below these paths, unless `cleanup` keeps it.
    pub(super) async fn delete_stale(&self, paths: &[String], mut cleanup: Cleanup) -> Result {
        // `find` would take its working directory.
        if paths.is_empty() {
            return Ok(());
        }
        for (test, is_directory) in [("-type d", true), ("! -type d", false)] {
            let find = format!("find {} -mindepth 1 {test} -print0", paths.join(" "));
            self.find_files(words(&find), |path| cleanup.add_present(path, is_directory)).await?;
        }
        let deletions = cleanup.into_deletions();
        if !deletions.is_empty() {
            let session = self.start_in_helper(words("xargs -0 rm -rf --"), true).await?;
            self.feed(session, deletions.into()).await?.success("`rm` in the helper")?;
        }
        Ok(())
    }

    /// Passes each path that a `find -print0` prints to `add`.
    async fn find_files(&self, find: Vec<String>, mut add: impl FnMut(&[u8]) + Send) -> Result {
        let (sender, mut chunks) = mpsc::channel::<Bytes>(4);
        let session = self.start_in_helper(find, false).await?;
        let read = async {
            let mut path = Vec::new();
            while let Some(chunk) = chunks.recv().await {
                for piece in chunk.split_inclusive(|byte| *byte == 0) {
                    path.extend_from_slice(piece);
                    if let Some(complete) = path.strip_suffix(&[0]) {
                        add(complete);
                        path.clear();
                    }
                }
            }
        };
        let (ended, ()) = tokio::join!(self.work.finish(session, Output::Pipe(sender)), read);
        ended?.success("`find` in the helper").map(drop)
    }

    /// Writes files to the volumes under `{root}/data` in the helper, and syncs them.
    pub(super) async fn copy_back(
        &self,
        files: &SavedFiles,
        root: &str,
        options: Vec<String>,
    ) -> Result {
        // Restoring each volume by its own path would lose the owner and mode of its root.
        let restore = format!(
            "restore {}:/data --target {root}/data --json --no-lock --sparse --verify",
            files.selector
        );
        self.restic(&[words(&restore), options].concat()).await?;
        let paths = files.volumes.iter().map(|path| format!("{root}{path}"));
        self.in_helper(&words("sync -f").into_iter().chain(paths).collect::<Vec<_>>())
            .await
            .map(drop)
    }

    pub(super) async fn load(
        &self,
        container: &str,
        snapshot: &OpenSnapshot,
    ) -> Result<ExecOutcome> {
        self.work.begin_step("loading the dump");
        let dump = self.read_dump(snapshot).await?;
        let load = self.work.start_in(container, &self.settings.load, true).await?;
        let (dump, load) = self.work.pipe(dump, load).await?;
        let load = load.success("`load`")?;
        dump.restic_success().map(|_| load)
    }

    /// Starts the command that prints the dump of a snapshot.
    pub(super) async fn read_dump(
        &self,
        snapshot: &OpenSnapshot,
    ) -> Result<smr_engine::ExecSession> {
        self.start_restic(&words(&format!("dump --no-lock {} {DUMP}", snapshot.listed.id)), false)
            .await
    }
}
