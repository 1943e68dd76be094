//! Keeps the files of [`Fences`](smr_operations::Fences), and passes their restrictions to the controller.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use smr_keyspace::{COPIES, JOB_RUNS};
use smr_model::{Mount, ReplicaKey};
use smr_operations::{Failure, Fence, PlanError, Review};
use smr_reconcile::written_sources;

use crate::{
    data::lock,
    jobs::{Jobs, back_off},
    records::{self, Records},
};

/// The extensions of a file that is being written, by this or an older version, and so is not in force yet.
const TEMPORARY: [&str; 2] = ["tmp", "new"];

/// Returns the fences in a directory, with `None` for whatever cannot be read.
pub(super) fn read_all(directory: &Path) -> Vec<Option<Fence>> {
    let listed = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Ok(paths) => paths,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return vec![log_read_result(directory, Err(error))],
    };
    paths.retain(|path| {
        path.extension().is_none_or(|found| TEMPORARY.iter().all(|it| found != *it))
    });
    let read = |path: &Path| Ok(serde_json::from_slice(&fs::read(path)?)?);
    paths.iter().map(|path| log_read_result(path, read(path))).collect()
}

fn log_read_result(path: &Path, fence: io::Result<Fence>) -> Option<Fence> {
    match &fence {
        Ok(fence) => {
            tracing::info!(replica = %fence.first, "its data may have gone to another node, so it starts only with a quorum")
        }
        Err(error) => tracing::warn!(path = %path.display(), %error,
            "cannot read which data may have gone to another node, so replicas with volumes start only with a quorum"),
    }
    fence.ok()
}

fn path_of(directory: &Path, first: &ReplicaKey) -> PathBuf {
    directory.join(format!("{}.{}.{}", first.group, first.name, first.index))
}

fn write(directory: &Path, fence: &Fence) -> io::Result<()> {
    let bytes = serde_json::to_vec(fence)?;
    smr_pki::write_private(&path_of(directory, &fence.first), &bytes).map_err(io::Error::other)?;

    // The directory may be new too.
    directory.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

impl Jobs {
    /// Returns once a fence around these mounts is on the disk.
    pub(crate) async fn raise_fence(
        &self,
        first: &ReplicaKey,
        mounts: &[Mount],
        awaits_switch: bool,
    ) -> Result<(), Failure> {
        let directory = self.copies.fence_directory.clone();
        let directory =
            directory.ok_or(Failure::FenceNotWritten(io::ErrorKind::Unsupported.into()))?;
        let sources = written_sources(mounts).into_iter().map(str::to_owned).collect();
        let fence =
            lock(&self.copies.fences).raise(Fence { first: first.clone(), sources }, awaits_switch);
        self.review_fences()?;
        let written = tokio::task::spawn_blocking(move || write(&directory, &fence)).await;
        written.map_err(io::Error::other).flatten().map_err(Failure::FenceNotWritten)
    }

    /// Tells the controller where nothing may start, and deletes obsolete fences.
    pub(crate) fn review_fences(&self) -> Result<(), PlanError> {
        // The lock keeps the messages in the order of the states that they were made from.
        let mut fences = lock(&self.copies.fences);
        let Review { restrictions, obsolete } = fences.review(&self.control.data().data_plan())?;
        self.controller.change(|replicas| replicas.restrict_copies(restrictions));
        if let Some(directory) = &self.copies.fence_directory {
            for first in &obsolete {
                let _ = fs::remove_file(path_of(directory, first));
            }
        }
        Ok(())
    }

    /// Reviews the fences after each change, and after the barrier that they need.
    pub(crate) async fn follow_fences(&self) {
        let mut changes = self.control.reflector([COPIES.range(), JOB_RUNS.range()]);
        let mut barrier = std::pin::pin!(async {
            while self.catch_up().await.is_err() {
                back_off().await;
            }
        });
        loop {
            let has_failed = self.review_fences().is_err();
            let needs_barrier = lock(&self.copies.fences).needs_barrier();
            tokio::select! {
                () = changes.changed() => {}
                () = &mut barrier, if needs_barrier => lock(&self.copies.fences).caught_up(),
                () = back_off(), if has_failed => {}
            }
        }
    }

    /// Brings the local keyspace up to date, and also the controller, whose watch may lag behind that.
    async fn catch_up(&self) -> Result<(), smr_control::Error> {
        self.control.strict_barrier().await?;
        let records = Records(self.control.clone());
        let reloaded = self.controller.ask(move |replicas| {
            let (revision, rows) = records::read_all(&records.0)?;
            replicas.load(revision, &rows, &records);
            Ok(())
        });
        reloaded.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_directory_or_an_unfinished_file_counts_as_no_fence() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("fences");
        assert_eq!(read_all(&directory), []);
        let fence =
            Fence { first: ReplicaKey::new("g", "db", 1), sources: ["data".to_owned()].into() };
        write(&directory, &fence).unwrap();
        fs::write(directory.join("g.db.2.new"), "{").unwrap();
        assert_eq!(read_all(&directory), [Some(fence)]);
        fs::write(directory.join("g.db.1"), "{").unwrap();
        assert_eq!(read_all(&directory), [None]);
        assert_eq!(read_all(&directory.join("g.db.1")), [None]);
    }
}
