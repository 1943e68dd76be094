//! Deletes the volumes that users have removed, also if their names have been applied again since.

use futures_util::future::join_all;
use smr_engine::ErrorClass;
use smr_keyspace::VOLUME_REMOVALS;
use smr_model::Mask;

use super::{Jobs, back_off};
use crate::data::{Result, engine_failed};

impl Jobs {
    /// Carries out this node's rows in [`VOLUME_REMOVALS`], and retries while a container has a volume.
    pub(super) async fn remove_volumes(&self) {
        let own = VOLUME_REMOVALS.under(self.control.node_id());
        let mut changes = self.control.reflector([own.range()]);

        loop {
            let rows = self.control.scan(own.query()).map(|found| found.kvs);
            let mut must_retry = rows.is_err();
            let pending = VOLUME_REMOVALS.keys(&rows.unwrap_or_default());

            let results = join_all(pending.iter().map(|(_, name)| self.remove_volume(name))).await;
            for ((_, name), result) in pending.iter().zip(results) {
                let Err(failure) = result else { continue };
                must_retry = true;
                let error = failure.message(&Mask::default());
                tracing::debug!(volume = %name, "cannot delete a removed volume yet: {error}");
            }

            tokio::select! {
                () = changes.changed() => {}
                () = back_off(), if must_retry => {}
            }
        }
    }

    async fn remove_volume(&self, name: &str) -> Result {
        // After a crash, the local keyspace may have a row that this node has carried out before.
        self.control.strict_barrier().await?;
        let row = VOLUME_REMOVALS.key((self.control.node_id(), name));
        let seen = self.control.revision_of(&row)?;
        let Some(removal) = self.control.row(&row)?.filter(|_| seen != 0) else { return Ok(()) };

        let volume = self.engine.volume(name).await.map_err(engine_failed)?;
        // Other nodes may have written to a plugin's volume since. It goes only while no object names it.
        let is_local = volume.is_none_or(|it| matches!(it.driver.as_str(), "" | "local"));
        let is_due = is_local && self.control.data().data_plan().is_due_for_removal(name)?;

        let remove = async {
            match self.engine.remove_volume(name).await {
                Err(error) if error.class() == ErrorClass::NotOurs && removal.is_of_member => {
                    self.engine.remove_any_volume(name).await
                }
                Err(error) if error.class() == ErrorClass::NotOurs => {
                    self.engine.remove_image_volume(name).await
                }
                removed => removed,
            }
        };
        let is_deleted = is_due
            && match remove.await {
                Ok(()) => true,
                Err(error) if error.class() == ErrorClass::NotOurs => false,
                Err(error) => return Err(engine_failed(error)),
            };

        self.control
            .data()
            .store_decision(name, |plan| plan.end_removal(name, seen, is_deleted))
            .await?;
        Ok(())
    }
}
