//! Startup catch-up and timers of the control loop.

use std::time::Duration;

use smr_store::Store;

use super::RETRY_DELAY;

/// How long a starting node waits to catch up with the cluster. Without a quorum it then continues
/// with its local state.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits until the local copy has everything that was committed and returns that revision. Returns
/// `None` on timeout.
pub(super) async fn caught_up(store: Store) -> Option<u64> {
    let poll = async {
        loop {
            match store.barrier().await {
                Ok(revision) => return revision,
                Err(error) => tracing::debug!(%error, "the cluster is not reachable yet"),
            }
            tokio::time::sleep(RETRY_DELAY / 5).await;
        }
    };
    tokio::time::timeout(CATCH_UP_TIMEOUT, poll).await.ok()
}

pub(super) async fn sleep_until(at: Option<tokio::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
