//! Copies this node's diverged copies into other volumes, and deletes those that a user has discarded.

use smr_copier::Command;
use smr_keyspace::{ASIDE_COPIES, COPIES};
use smr_model::{AsideState, VolumeContents};
use smr_operations::{AllowedUsers, AsideTask, Failure, StoredAside};

use super::copier::Copier;
use crate::{
    data::{Result, engine_failed},
    jobs::{Jobs, back_off},
};

/// Returns the name of the volume that marks a copy as incomplete. A restored keyspace may be outdated, so
/// files are deleted automatically only while this marker exists.
fn state_volume(stored: &StoredAside) -> String {
    format!("{}.smr.copier", stored.name)
}

fn helper_name(stored: &StoredAside) -> String {
    format!("{}.aside", stored.aside.first.generated_name())
}

impl Jobs {
    /// Works on this node's rows in [`ASIDE_COPIES`], one at a time, because they compete for one disk.
    pub(crate) async fn set_copies_aside(&self) {
        let node = self.control.node_id();
        let mut changes =
            self.control.reflector([ASIDE_COPIES.under(node).range(), COPIES.range()]);
        loop {
            let all = self.control.data().data_plan().asides();
            let mut must_retry = all.is_err();
            for stored in all.iter().flatten().filter(|it| it.node == node) {
                must_retry |= stored.aside.state != AsideState::Kept;
                if let Err(failure) = self.work_on_aside(stored).await {
                    let error = failure.message(&self.mask_of_set(&stored.aside.first));
                    tracing::debug!(volume = %stored.name, "cannot finish the work on a copy yet: {error}");
                }
            }
            tokio::select! {
                () = changes.changed() => {}
                () = back_off(), if must_retry => {}
            }
        }
    }

    async fn work_on_aside(&self, stored: &StoredAside) -> Result {
        let task = || self.control.data().data_plan().aside_task(stored);
        if task()?.is_none() {
            return Ok(());
        }
        // After a crash, the local keyspace may ask for a copy whose original has been overwritten since.
        self.control.strict_barrier().await?;
        let row = self.control.row(&ASIDE_COPIES.key((stored.node, &stored.name)))?;
        let Some(task) = task()?.filter(|_| row.as_ref() == Some(&stored.aside)) else {
            return Ok(());
        };

        if task != AsideTask::Copy {
            self.remove_aside(stored, task == AsideTask::Delete).await?;
            return self.try_store(|plan| plan.forget_aside(stored)).await;
        }
        let copied = self.copy_aside(stored).await;
        self.remove_helper(&helper_name(stored)).await?;
        let error = copied.err().map(|it| it.message(&self.mask_of_set(&stored.aside.first)));
        if error.is_some() {
            self.remove_aside(stored, false).await?;
        }
        self.try_store(|plan| plan.report_aside(stored, error.clone())).await?;
        self.engine.remove_any_volume(&state_volume(stored)).await.map_err(engine_failed)
    }

    async fn copy_aside(&self, stored: &StoredAside) -> Result {
        let (engine, aside) = (&self.engine, &stored.aside);
        let is_resumed =
            engine.volume_exists(&state_volume(stored)).await.map_err(engine_failed)?;
        for volume in &aside.volumes {
            if !is_resumed && engine.volume_exists(&volume.name).await.map_err(engine_failed)? {
                return Err(Failure::VolumeExists(volume.name.clone()));
            }
            if volume.may_be_unmounted {
                let found = engine.volume_contents(&volume.from.source).await;
                if !matches!(found.map_err(engine_failed)?, VolumeContents::Files(_)) {
                    return Err(Failure::CopyUnmounted(volume.from.source.clone()));
                }
            }
        }

        // Holding this lock for the whole copy would hold up the failovers to this node.
        drop(self.copies.locks.take(&aside.first).await);
        let mut both = aside.originals();
        both.volumes.extend(aside.targets().volumes);
        let mut copier = Copier::new(self, &aside.first, helper_name(stored), &both.volumes)?;
        copier.state = state_volume(stored);

        // The former container may not have stopped yet, or a user may be rescuing rows.
        self.check_users(&both, AllowedUsers::Nobody).await?;
        copier.start_reading(&both, aside.volumes.len(), &[]).await?;
        copier.run(Command::Duplicate).await?;
        self.check_users(&both, AllowedUsers::Nobody).await
    }

    /// Deletes the volumes of a copy that is discarded or was never complete.
    async fn remove_aside(&self, stored: &StoredAside, is_discarded: bool) -> Result {
        let state = state_volume(stored);
        self.remove_helper(&helper_name(stored)).await?;
        if is_discarded || self.engine.volume_exists(&state).await.map_err(engine_failed)? {
            for name in stored.aside.volumes.iter().map(|it| &it.name).chain([&state]) {
                self.engine.remove_any_volume(name).await.map_err(engine_failed)?;
            }
        }
        Ok(())
    }
}
