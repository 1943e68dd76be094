//! What a replica has written to single mounted files is in no volume. A snapshot has it as one more file,
//! and those that are too large for that in one more directory. A dump links to a snapshot with only these.

use smr_backups::{OUTGROWN, Series, WRITTEN, written_arguments};
use smr_engine::Role;
use smr_model::Mount;
use smr_operations::{Failure, Quote};

use super::{
    Backups, Result, Work, commands::Output, engine_failed, lock, shell, snapshot::OpenSnapshot,
    words, writers::sources,
};
use crate::{
    convert::error_chain,
    volume_seeds::{Staging, WrittenFiles},
};

fn failed(error: Box<dyn std::error::Error + Send + Sync>) -> Failure {
    let cause = error_chain(&*error);
    Failure::Engine(Quote::new(&format!("cannot read or write its mounted files: {cause}")))
}

impl Work<'_> {
    /// Saves what the containers with these mounts have written, for their successors on another node.
    pub(crate) async fn save_written_files(&self, mounts: &[Mount]) -> Result {
        let (executor, sources) = (&self.jobs.runner.executor, sources(mounts));
        let containers = self.jobs.engine.list().await.map_err(engine_failed)?;
        for container in &containers {
            let Some(owner) = container.ownership.as_ref() else { continue };
            if owner.role == Role::Main && container.mounts.iter().any(|it| sources.covers(it)) {
                let replica = executor.files_of(&owner.replica);
                executor.volume_seeds.save_copies(replica, &container.id).await.map_err(failed)?;
            }
        }
        Ok(())
    }
}

impl Backups<'_> {
    async fn written_files(&self) -> Result<WrittenFiles> {
        let spec = lock(&self.work.spec).clone().unwrap_or_default();
        let replica = self.work.jobs.runner.executor.files_of(self.work.replica);
        let mut files = replica.written_files().await.map_err(failed)?;
        replica.add_originals(&mut files, &spec, self.image().await?).await.map_err(failed)?;
        Ok(files)
    }

    /// Saves the written files after a dump. Returns the arguments of `restic tag` that link it to them.
    pub(super) async fn save_files_beside_dump(&self) -> Result<Vec<String>> {
        let (written, _) = self.stage_written_files().await?;
        if written.is_empty() {
            return Ok(Vec::new());
        }
        let ended = self.restic(&[self.series.beside_dump_arguments(), written].concat()).await?;
        Ok(Series::link_arguments(&ended.saved.ok_or(Failure::NothingSaved)?.0))
    }

    /// Puts the written files into the helper. Returns the arguments of `restic backup` that add them,
    /// and their size.
    pub(super) async fn stage_written_files(&self) -> Result<(Vec<String>, u64)> {
        let files = self.written_files().await?;
        if files.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let large = self.stage_large_files(&files).await?;

        let json = serde_json::to_vec(&files).map_err(|error| failed(error.into()))?;
        let size = json.len() + large.unwrap_or(0);
        let write = shell(r#"umask 077 && cat >"$1""#, [WRITTEN.to_owned()]);
        let session = self.start_in_helper(write, true).await?;
        self.feed(session, json.into()).await?.success("`cat` in the helper")?;

        let mut arguments = written_arguments(size);
        arguments.extend(large.map(|_| OUTGROWN.to_owned()));
        Ok((arguments, size as u64))
    }

    /// Streams the large ones of these files into the helper. Returns their size, if there are any.
    async fn stage_large_files(&self, files: &WrittenFiles) -> Result<Option<usize>> {
        const MAKE_PARENTS: &str = r#"for file; do mkdir -p "${file%/*}" || exit; done"#;
        const SIZE: &str = r#"find "$1" -type f -exec stat -c %s {} + |
            awk '{ sum += $1 } END { printf "%.0f\n", sum }'"#;

        let paths: Vec<String> =
            files.large_paths().iter().map(|path| format!("{OUTGROWN}{path}")).collect();
        if paths.is_empty() {
            return Ok(None);
        }
        self.in_helper(&shell(MAKE_PARENTS, paths)).await?;

        let helper = self.work.container_name("helper");
        let to = Staging { container: &helper, root: OUTGROWN, image: self.image().await? };
        let replica = self.work.jobs.runner.executor.files_of(self.work.replica);
        replica.stage_large(files, to).await.map_err(failed)?;

        let size = self.in_helper(&shell(SIZE, [OUTGROWN.to_owned()])).await?;
        Ok(Some(size.parse().unwrap_or(0)))
    }

    /// Reads the written files of a snapshot, if it has any.
    pub(super) async fn read_written_files(&self, snapshot: &OpenSnapshot) -> Result<WrittenFiles> {
        let Some(id) = snapshot.listed.written_in() else { return Ok(WrittenFiles::default()) };
        let dump = words(&format!("dump --no-lock {id} {WRITTEN}"));
        let session = self.start_restic(&dump, false).await?;

        let mut json: Vec<u8> = Vec::new();
        let mut read = |line: &[u8]| json = line.to_vec();
        self.work.finish(session, Output::Lines(&mut read)).await?.restic_success()?;
        // The parser's message may quote the content.
        serde_json::from_slice(&json).map_err(|_| failed("the snapshot's list is damaged".into()))
    }

    /// Returns the files of a snapshot, without the versions of the project that it has replaced since.
    fn files_to_restore(&self, snapshot: &OpenSnapshot) -> WrittenFiles {
        let mut files = snapshot.written.clone();
        // Another cluster may never have got the version that was applied from the file itself.
        if snapshot.listed.view().origin == self.series.origin {
            files.drop_superseded(&lock(&self.work.spec).clone().unwrap_or_default());
        }
        files
    }

    /// Restarts the replica with the files of a snapshot, unless it has them.
    pub(super) async fn replace_written_files(&self, snapshot: &OpenSnapshot) -> Result {
        if self.written_files().await?.includes(&self.files_to_restore(snapshot)) {
            return Ok(());
        }
        self.work.begin_step("restarting the replica with the files of the snapshot");
        self.work.stop_writers(&[]).await?;
        self.restore_written_files(snapshot, None).await?;
        self.work.resume_writers().await;
        Ok(())
    }

    /// Gives the stopped replica the files of a snapshot. `staged` selects a local copy of that.
    pub(super) async fn restore_written_files(
        &self,
        snapshot: &OpenSnapshot,
        staged: Option<&str>,
    ) -> Result {
        let Some(id) = snapshot.listed.written_in() else { return Ok(()) };
        let mut files = self.files_to_restore(snapshot);
        if !files.large_paths().is_empty() {
            // The save of the present data has left its own there.
            let clear = r#"rm -rf -- "$1"/* "$1"/.[!.]* "$1"/..?*"#;
            self.in_helper(&shell(clear, [OUTGROWN.to_owned()])).await?;
            let restore = format!(
                "restore {}:{OUTGROWN} --target {OUTGROWN} --json --no-lock --verify",
                staged.filter(|_| !snapshot.is_dump()).unwrap_or(id)
            );
            self.restic(&words(&restore)).await?;
        }

        let helper = self.work.container_name("helper");
        let from = Staging { container: &helper, root: OUTGROWN, image: self.image().await? };
        let executor = &self.work.jobs.runner.executor;
        let replica = executor.files_of(self.work.replica);
        let spec = lock(&self.work.spec).clone().unwrap_or_default();
        for note in replica.restore_originals(&mut files, &spec, from).await.map_err(failed)? {
            self.work.note(&note);
        }
        if files.is_empty() {
            return Ok(());
        }
        executor.volume_seeds.restore_copies(replica, &files, from).await.map_err(failed)
    }
}
