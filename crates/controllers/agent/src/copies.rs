//! Sends and receives the volumes of moves and standbys, and keeps replicas off mere copies.
//!
//! The sender is the run of a job (`send.rs`). The receiver keeps no state between requests but its
//! helper container (`receive.rs`), and [`Jobs::tend_copies`] does what the records ask of it later.

mod copier;
mod fences;
mod receive;
mod send;
mod socket;

use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{future::join_all, stream::BoxStream};
use smr_copier::Command;
use smr_copies::{CopyState, PassRequest, VolumeCopy};
use smr_keyspace::{COPIES, JOB_RUNS, LOCATIONS};
use smr_model::{DataJob, JobRun, JobRunState, ReplicaKey};
use smr_store::Txn;

pub use self::receive::CopyReceiver;
use self::{copier::Copier, fences::Fences};
use crate::{
    data::{Step, Turns, failed},
    jobs::Jobs,
};

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The body of a request or response.
pub type Chunks = BoxStream<'static, Result<Bytes, io::Error>>;

/// The way to the receiver of a copy.
#[async_trait]
pub trait CopyTransport: Send + Sync {
    /// Sends a request to its receiver, or to a manager that passes it on.
    async fn send(&self, request: &PassRequest, body: Chunks) -> Result<Chunks, String>;
}

/// What moves and standby copies need. With the default, the node sends none.
#[derive(Default)]
pub struct CopyOptions {
    /// The directory that remembers which data may have gone to another node.
    pub fences: Option<PathBuf>,
    /// The way to other nodes.
    pub transport: Option<Arc<dyn CopyTransport>>,
}

/// This node's part in copies.
pub(crate) struct Copies {
    transport: Option<Arc<dyn CopyTransport>>,
    fences: Mutex<Fences>,
    /// Lets one request or task at a time create or remove a receiver's container.
    pub(crate) turns: Turns,
    /// Held while the copier's image is loaded.
    image_turn: tokio::sync::Mutex<()>,
    /// The first replicas of the sets that may have a state volume here.
    with_state: Mutex<BTreeSet<ReplicaKey>>,
    /// Those that may have a receiver's container.
    with_receiver: Mutex<BTreeSet<ReplicaKey>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Copies {
    pub(crate) fn open(CopyOptions { fences, transport }: CopyOptions) -> Self {
        Self {
            transport,
            fences: Mutex::new(Fences::load(fences)),
            turns: Turns::default(),
            image_turn: tokio::sync::Mutex::default(),
            with_state: Mutex::default(),
            with_receiver: Mutex::default(),
        }
    }
}

impl Jobs {
    /// Returns a replica's moves and updates of its standby that a node has claimed and not ended.
    fn running_copies(
        &self,
        replica: &ReplicaKey,
    ) -> Result<Vec<(DataJob, JobRun)>, smr_control::Error> {
        let rows = self.control.scan(JOB_RUNS.under(replica).query())?.kvs;
        let runs = JOB_RUNS
            .readable(&rows)
            .filter_map(|((_, (_, job)), run, _)| Some((DataJob::named(&job)?, run)));
        Ok(runs
            .filter(|(job, run)| {
                !DataJob::OF_BACKUP.contains(job) && run.progress.state == JobRunState::Running
            })
            .collect())
    }

    /// Returns the copies of the set that begins with this replica, each with its node.
    fn copies_of(&self, first: &ReplicaKey) -> Step<Vec<(u64, VolumeCopy)>> {
        let rows = self.control.scan(COPIES.under(first).query()).map_err(|it| it.to_string())?.kvs;
        Ok(COPIES.readable(&rows).map(|((_, node), copy, _)| (node, copy)).collect())
    }

    fn has_data_of(&self, replica: &ReplicaKey) -> bool {
        let known = self.control.row(&LOCATIONS.key(replica)).ok().flatten().unwrap_or_default();
        known.volumes.iter().any(|it| it.node == self.control.node_id())
    }

    /// Finishes failovers, deletes discarded copies, and removes what no copy needs any more.
    pub(crate) async fn tend_copies(&self) {
        let mut changes = self.control.reflector([COPIES.range(), JOB_RUNS.range()]);
        loop {
            let is_here = |(first, node): &(ReplicaKey, u64)| {
                *node == self.control.node_id() || self.has_data_of(first)
            };
            let recorded =
                self.control.keys(&COPIES).unwrap_or_default().into_iter().filter(is_here);
            let mut sets: BTreeSet<ReplicaKey> = recorded.map(|it| it.0).collect();
            sets.extend(lock(&self.copies.with_state).iter().cloned());
            let results = join_all(sets.iter().map(|first| self.tend(first))).await;
            let problems: Vec<_> = sets
                .iter()
                .zip(results)
                .filter_map(|(first, it)| Some((first, it.err()?)))
                .collect();
            for (first, why) in &problems {
                if lock(&self.copies.fences).note_problem(first, why) {
                    tracing::warn!(replica = %first, "cannot finish the work on a copy of its volumes, retrying: {why}");
                    let _ = self.publish_holds();
                }
            }
            tokio::select! {
                () = changes.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !problems.is_empty() => {}
            }
        }
    }

    async fn tend(&self, first: &ReplicaKey) -> Step {
        let is_running =
            || self.running_copies(first).map(|it| !it.is_empty()).map_err(|it| it.to_string());
        let row = COPIES.key((first, self.control.node_id()));
        let own = || self.control.row_with_revision(&row).map_err(|it| it.to_string());
        let is_due = |it: &(VolumeCopy, u64)| {
            matches!(it.0.state, CopyState::Promoted | CopyState::Discarded)
        };
        // A receiver has its turn for as long as it fetches images.
        if !own()?.as_ref().is_some_and(is_due) && is_running()? {
            return Ok(());
        }
        let _turn = self.copies.turns.take(first).await;
        if let Some((copy, revision)) = own()?.filter(is_due) {
            let is_promoted = copy.state == CopyState::Promoted;
            let copier = Copier::receiver(self, first, &copy)?;
            copier.start(&copy.set, false, &[]).await?;
            copier.run(if is_promoted { Command::Recover } else { Command::Clear }).await?;
            if !is_promoted {
                self.remove_receiver(first).await?;
                self.remove_empty_volumes(&copy).await?;
            }
            let txn = Txn::new().when(row.unchanged(revision)).then(row.delete());
            self.control.store().txn(txn).await.map_err(|it| it.to_string())?;
        }
        if is_running()? {
            return Ok(());
        }
        if lock(&self.copies.with_receiver).contains(first) {
            self.remove_receiver(first).await?;
        }
        let is_needed = |(node, copy): &(u64, VolumeCopy)| {
            let is_own = *node == self.control.node_id();
            let is_settled = matches!(copy.state, CopyState::Old | CopyState::Diverged);
            if is_own { !is_settled } else { copy.state.is_updated() && self.has_data_of(first) }
        };
        if self.copies_of(first)?.iter().any(is_needed) {
            lock(&self.copies.with_state).insert(first.clone());
        } else if lock(&self.copies.with_state).contains(first) {
            self.engine
                .remove_any_volume(&copier::state_volume(first))
                .await
                .map_err(|it| failed(&it))?;
            lock(&self.copies.with_state).remove(first);
        }
        Ok(())
    }

    /// A volume with a driver or options was made by someone else.
    async fn remove_empty_volumes(&self, copy: &VolumeCopy) -> Step {
        let remove = async |name: &str| {
            let is_plain = self.engine.volume(name).await?.is_some_and(|it| copier::is_plain(&it));
            if is_plain && self.engine.volume_is_empty(name).await? {
                self.engine.remove_any_volume(name).await?;
            }
            Ok::<_, smr_engine::Error>(())
        };
        for volume in copy.set.volumes.iter().filter(|it| !it.is_directory) {
            // A container that has exited may still refer to it.
            match remove(&volume.source).await {
                Err(error) if error.class() != smr_engine::ErrorClass::Conflict => {
                    return Err(failed(&error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
