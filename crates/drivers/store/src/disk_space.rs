//! Checks whether a node has the disk space to act as the leader.

use crate::{Error, Store};

impl Store {
    /// Checks that the local log has free space, as is done before every proposal. May block
    /// briefly while a file is allocated.
    ///
    /// # Errors
    ///
    /// [`Error::DiskFull`] if a write would be rejected, [`Error::Stopped`] if the log has failed.
    pub async fn check_disk_space(&self) -> Result<(), Error> {
        self.check_running()?;
        self.inner()?.forwarder.space.check(0).await
    }
}
