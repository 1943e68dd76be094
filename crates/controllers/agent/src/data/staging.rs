//! Measures volumes, and stages files on the node's own disk. All of it is removed with the helper.

use smr_backups::{CACHE, Coverage, MEASURE, STAGED, Usage};
use smr_operations::Failure;

use super::{
    Backups, Result,
    commands::Output,
    shell,
    snapshot::{OpenSnapshot, SavedFiles},
    words,
};

impl Backups<'_> {
    /// Returns what is at each of these paths in the helper.
    pub(super) async fn measure(&self, paths: Vec<String>) -> Result<Vec<Usage>> {
        let count = paths.len();
        let mut all = Vec::new();
        let mut read = |line: &[u8]| all.extend(Usage::parse(&String::from_utf8_lossy(line)));
        let session = self.start_in_helper(shell(MEASURE, paths), false).await?;
        self.work.finish(session, Output::Lines(&mut read)).await?;
        if all.len() == count { Ok(all) } else { Err(Failure::SpaceUnknown) }
    }

    /// Measures the disk of the engine, which has the scratch volumes.
    pub(super) async fn measure_disk(&self) -> Result<Usage> {
        self.measure(vec![CACHE.to_owned()]).await?.pop().ok_or(Failure::SpaceUnknown)
    }

    /// Stages a snapshot of the target. restic authenticates all that it copies.
    pub(super) async fn download(&self, snapshot: &OpenSnapshot) -> Result<SavedFiles> {
        let from_target = r#"export RESTIC_FROM_REPOSITORY="$RESTIC_REPOSITORY" RESTIC_FROM_PASSWORD="$RESTIC_PASSWORD""#;
        let selector = self
            .stage(from_target, words(&format!("copy --no-lock {}", snapshot.listed.id)))
            .await?;
        // It passes over data that is missing from the target's index.
        self.restic(&words(&format!("--repo {STAGED} check --no-lock --quiet"))).await?;
        Ok(SavedFiles { selector, ..snapshot.saved_files() })
    }

    /// Stages the covered volumes under `{root}/data`.
    pub(super) async fn stage_volumes(
        &self,
        root: &str,
        coverage: &Coverage,
    ) -> Result<SavedFiles> {
        // With relative paths, the snapshot is the same for any root.
        let relative = coverage
            .backup_arguments()
            .into_iter()
            .map(|word| word.trim_start_matches('/').to_owned());
        let backup = words("backup --json").into_iter().chain(relative).collect();
        let selector = self.stage(&format!("cd {root}/"), backup).await?;
        Ok(SavedFiles { selector, volumes: coverage.paths(), excludes: Vec::new() })
    }

    /// Replaces what is staged by the snapshot that restic makes with these arguments, and returns its selector.
    async fn stage(&self, setup: &str, arguments: Vec<String>) -> Result<String> {
        let repository = format!("--repo {STAGED} --no-cache");
        let script = format!(
            r#"rm -rf {STAGED} && restic {repository} init >/dev/null && {setup} && exec "$@""#
        );
        let command = self.repository.command(&[words(&repository), arguments].concat());
        let session = self.start_in_helper(shell(&script, command), false).await?;
        self.work.finish(session, Output::Log).await?.restic_success()?;
        Ok(format!("{repository} latest"))
    }
}
