//! A backup of a running node.

use std::{path::PathBuf, sync::Arc};

use anyhow::Context as _;
use async_trait::async_trait;
use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_control::{Backups, Control};
use smr_pki::KeyLock;
use smr_wire::{ApiError, Code};

use crate::{data_dir::complete_backup, identity::Identity};

/// Creates backups from the local copy of the keyspace.
pub(crate) struct OnlineBackups {
    pub(crate) control: Control,
    pub(crate) identity: Arc<Identity>,
    /// Directory in which backups are staged before they are sent.
    pub(crate) scratch: PathBuf,
}

#[async_trait]
impl Backups for OnlineBackups {
    async fn backup(&self, lock: Option<&str>) -> Result<tokio::fs::File, ApiError> {
        let lock = lock.map(KeyLock::parse).transpose().map_err(|error| {
            let header = smr_wire::routes::BACKUP_LOCK;
            ApiError::new(Code::BadRequest, format!("invalid `{header}` header: {error}"))
        })?;
        let internal = |what: String| ApiError::new(Code::Internal, what);
        let name = format!("backup-{}.smr", Timestamp::now().as_nanosecond());
        let path = self.scratch.join(name);
        let key = self.control.admin().data_key_of_backup()?;
        self.control
            .store()
            .backup(&path)
            .await
            .map_err(|error| internal(format!("the backup cannot be written: {error}")))?;
        // The key must open this very backup, even for someone who has no other.
        let after = self.control.admin().data_key_of_backup()?.map(|it| it.id());
        let key = key.filter(|it| Some(it.id()) == after);
        let completed = {
            let (path, identity) = (path.clone(), Arc::clone(&self.identity));
            let cluster = self.control.cluster_id().map_err(|error| internal(error.to_string()))?;
            let complete = move || {
                let key = key.context("the data key is being replaced; try again")?;
                complete_backup(
                    &path,
                    &identity.record,
                    &key,
                    cluster.unwrap_or_default(),
                    lock.as_ref(),
                )
            };
            tokio::task::spawn_blocking(complete).await
        };
        let completed = completed.map_err(anyhow::Error::from).and_then(|completed| completed);
        if let Err(error) = completed {
            let _ = tokio::fs::remove_file(&path).await;
            return Err(internal(format!("the backup cannot be completed: {error:#}")));
        }
        let file = tokio::fs::File::open(&path).await;
        // Unlink the file now; the open handle stays readable.
        let removed = tokio::fs::remove_file(&path).await;
        if let Err(error) = removed {
            tracing::warn!(path = %path.display(), %error, "cannot remove the temporary backup file");
        }
        file.map_err(|error| internal(format!("the backup cannot be read: {error}")))
    }
}
