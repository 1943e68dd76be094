//! Handles a stalled disk, on which I/O neither completes nor fails: a dying device, an unreachable
//! file server or a frozen file system.
//!
//! Every durable write then blocks indefinitely while the node still looks healthy on the network.
//! Once the stall has lasted as long as the leader timeout, the node therefore stops sending
//! heartbeats so that the others elect a new leader (`transport`), starts no elections
//! (`election`), and rejects messages that need a write, which would only pile up (`handle`).

#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::{Error, Store, cluster::Cluster, store::Inner, wal::Wal};

impl Cluster {
    /// Returns how long the log's disk has been stalled, or `None` if it is working or merely slow.
    pub(crate) fn disk_stalled(&self, wal: &Wal) -> Option<Duration> {
        Some(wal.busy_for()).filter(|busy| *busy >= self.leader_timeout())
    }

    /// Resolves with the duration of the stall once further waiting is pointless. A slow disk may
    /// still respond, so this is no earlier than the leader timeout.
    pub(crate) async fn wait_disk_timeout(&self, wal: &Wal) -> Duration {
        let limit = self.leader_timeout().max(self.propose_timeout / 2);
        loop {
            let busy = wal.busy_for();
            if busy >= limit {
                return busy;
            }
            tokio::time::sleep(limit - busy).await;
        }
    }
}

impl Store {
    /// Returns how long the log's disk has been stalled, or `None` if it is working or merely slow.
    /// A stalled node receives no changes and cannot be the leader.
    pub fn disk_stalled(&self) -> Option<Duration> {
        self.inner().ok().and_then(|inner| inner.cluster.disk_stalled(&inner.wal))
    }
}

impl Inner {
    /// Fails if the disk is stalled.
    pub(crate) fn check_disk(&self) -> Result<(), Error> {
        self.cluster
            .disk_stalled(&self.wal)
            .map_or(Ok(()), |after| Err(self.forwarder.space.stalled(after)))
    }

    /// Replaces a no-leader or no-quorum error with its root cause if the local disk is stalled: a
    /// leader that waits for its disk sends no heartbeats.
    pub(crate) fn blame_disk(&self, error: Error) -> Error {
        let after = self.wal.busy_for();
        match error {
            Error::NoQuorum | Error::NoLeader { .. } if after >= self.cluster.election_timeout => {
                self.forwarder.space.stalled(after)
            }
            _ => error,
        }
    }

    /// Resolves with an error once further waiting for the disk is pointless.
    pub(crate) async fn wait_disk_timeout(&self) -> Error {
        let after = self.cluster.wait_disk_timeout(&self.wal).await;
        self.forwarder.space.stalled(after)
    }
}
