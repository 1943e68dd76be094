//! Sends and receives the volumes of moves and standbys, and prevents replicas from starting on a copy.
//!
//! The sender is the run of a job (`send.rs`). The receiver keeps no state between requests but its
//! helper container (`receive.rs`), and [`Jobs::reconcile_copies`] later promotes or deletes the copy.

mod asides;
mod copier;
mod fences;
mod receive;
mod send;
mod socket;

use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{future::join_all, stream::BoxStream};
use smr_copier::Command;
use smr_keyspace::{COPIES, JOB_RUNS};
use smr_model::{CopyState, Mask, ReplicaKey, VolumeCopy};
use smr_operations::{Failure, Fences, PassRequest, StoredCopy};

use self::copier::Copier;
pub use self::receive::CopyReceiver;
use crate::{
    data::{ReplicaLocks, Result, engine_failed, lock},
    jobs::{Jobs, back_off},
};

/// The body of a request or response.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Delivers requests to the node that receives a copy.
#[async_trait]
pub trait CopyTransport: Send + Sync {
    /// Sends a request to its receiver, or to a manager that passes it on.
    async fn send(&self, request: &PassRequest, body: Chunks) -> Result<Chunks>;
}

/// What moves and standby copies need. With the default, the node sends none.
#[derive(Default)]
pub struct CopyOptions {
    /// The directory that remembers which data may have gone to another node.
    pub fences: Option<PathBuf>,
    /// The transport to other nodes.
    pub transport: Option<Arc<dyn CopyTransport>>,
    /// The address of Docker, for the process that ends a pause if this one is killed.
    pub docker_host: Option<String>,
}

/// This node's part in copies.
pub(crate) struct Copies {
    transport: Option<Arc<dyn CopyTransport>>,
    fences: Mutex<Fences>,
    fence_directory: Option<PathBuf>,
    pub(crate) docker_host: Option<String>,
    /// Lets one request or task at a time create or remove a receiver's container.
    pub(crate) locks: ReplicaLocks,
    /// Held while the copier's image is loaded.
    image_lock: tokio::sync::Mutex<()>,
    /// The first replicas of the sets that may have a state volume here.
    with_state: Mutex<BTreeSet<ReplicaKey>>,
    /// Those that may have a receiver's container.
    with_receiver: Mutex<BTreeSet<ReplicaKey>>,
}

impl Copies {
    pub(crate) fn open(CopyOptions { fences, transport, docker_host }: CopyOptions) -> Self {
        Self {
            transport,
            fences: Mutex::new(Fences::new(
                fences.as_deref().map(fences::read_all).unwrap_or_default(),
            )),
            fence_directory: fences,
            docker_host,
            locks: ReplicaLocks::default(),
            image_lock: tokio::sync::Mutex::default(),
            with_state: Mutex::default(),
            with_receiver: Mutex::default(),
        }
    }
}

impl Jobs {
    /// Finishes failovers, deletes discarded copies, and removes what no copy needs any more.
    pub(crate) async fn reconcile_copies(&self) {
        let mut changes = self.control.reflector([COPIES.range(), JOB_RUNS.range()]);
        loop {
            let recorded = self.control.data().data_plan().copied_sets();
            let mut must_retry = recorded.is_err();
            let mut sets = recorded.unwrap_or_default();
            sets.extend(lock(&self.copies.with_state).iter().cloned());
            let results = join_all(sets.iter().map(|first| self.reconcile_copy(first))).await;
            for (first, result) in sets.iter().zip(results) {
                let Err(failure) = result else { continue };
                must_retry = true;
                let error = failure.message(&self.mask_of_set(first));
                if lock(&self.copies.fences).note_error(first, &error) {
                    tracing::warn!(replica = %first, "cannot finish the work on a copy of its volumes, retrying: {error}");
                    let _ = self.review_fences();
                }
            }
            tokio::select! {
                () = changes.changed() => {}
                () = back_off(), if must_retry => {}
            }
        }
    }

    /// Returns the confidential values of a set's replicas. The engine may quote the options of a volume.
    fn mask_of_set(&self, first: &ReplicaKey) -> Mask {
        let copy = self.control.row(&COPIES.key((first, self.control.node_id()))).ok().flatten();
        let mut mask = Mask::default();
        for member in copy.iter().flat_map(|it| &it.set.members) {
            if let Ok(Some(object)) =
                self.control.objects().generation(&member.key.object(), member.generation)
                && let Ok(Ok(rendered)) =
                    self.control.objects().render_here(&object.into_runnable(), member.key.index)
            {
                mask.merge(&rendered.mask);
            }
        }
        mask
    }

    async fn reconcile_copy(&self, first: &ReplicaKey) -> Result {
        let is_receiving = || self.control.data().data_plan().is_receiving(first);
        // Check before locking: a receiver holds the lock while it pulls images.
        if is_receiving()? {
            return Ok(());
        }
        let _guard = self.copies.locks.take(first).await;
        let unchecked = self.control.data().data_plan().unchecked_standby(first)?;
        if let Some(stored) = unchecked {
            self.finish_joint_update(&stored).await?;
            let error = self
                .verify(first, &stored.copy)
                .await
                .err()
                .map(|it| it.message(&self.mask_of_set(first)));
            self.try_store(|plan| plan.report_check(&stored, error.clone())).await?;
        }
        let due = self.control.data().data_plan().due_copy(first)?;
        if let Some(stored) = due {
            self.take_over_or_delete(&stored).await?;
            self.try_store(|plan| plan.forget_copy(&stored)).await?;
        }
        // This also ends a pass whose copy a restore has replaced.
        // One under a former name is removed by the task that has started it.
        if !is_receiving()?
            && lock(&self.copies.with_receiver).contains(first)
            && !self.control.data().data_plan().has_renamed_copy(first)?
        {
            self.remove_receiver(first).await?;
        }
        if self.control.data().data_plan().needs_copier_state(first)? {
            lock(&self.copies.with_state).insert(first.clone());
        } else if lock(&self.copies.with_state).contains(first) {
            self.engine
                .remove_any_volume(&copier::state_volume(first))
                .await
                .map_err(engine_failed)?;
            lock(&self.copies.with_state).remove(first);
        }
        Ok(())
    }

    /// A restore replaces this node's copy by deleting its record, while the copier may still fill, promote
    /// or delete that copy. Returns once no copier works on a copy without a record.
    pub(crate) async fn end_orphaned_receivers(&self) -> Result {
        let sets = lock(&self.copies.with_receiver).clone();
        for first in &sets {
            let is_recorded = || self.control.has_row(&COPIES.key((first, self.control.node_id())));
            if is_recorded()? {
                continue;
            }
            let _guard = self.copies.locks.take(first).await;
            if !is_recorded()? {
                self.remove_receiver(first).await?;
            }
        }
        Ok(())
    }

    /// An update of several standbys at once may be committed, although it is not recorded. Each of them
    /// then has that moment, and must still pass its own check. The caller has the lock of `checked`.
    async fn finish_joint_update(&self, checked: &StoredCopy) -> Result {
        let around = self.control.data().data_plan().copy_around(checked)?;
        let joint = around.as_ref().unwrap_or(checked);
        let within = self.control.data().data_plan().standbys_within(joint)?;
        if within.is_empty() {
            return Ok(());
        }
        let _guard = match &around {
            Some(joint) => Some(self.copies.locks.take(&joint.first).await),
            None => None,
        };

        // This also ends the passes that are under way.
        if self.recover(&joint.first, &joint.copy).await.is_ok() {
            for StoredCopy { first, copy, .. } in &within {
                let name = format!("{}.adopter", first.generated_name());
                let copier = Copier::new(self, first, name.clone(), &copy.set.volumes)?;
                copier.start(&copy.set, true, &[]).await?;
                let adopted = copier.run(Command::Adopt).await;
                self.remove_helper(&name).await?;
                adopted?;
            }
        }
        Ok(())
    }

    /// Applies a standby's journal, and fails unless its files are those of a complete update.
    async fn verify(&self, first: &ReplicaKey, copy: &VolumeCopy) -> Result {
        let before_change = copy.before_change();
        let mut result = Ok(());
        // An update under a new name, or with other volumes, may be complete although it is not recorded.
        for copy in before_change.iter().chain([copy]) {
            for name in [first].into_iter().chain(&copy.renamed_from) {
                result = self.recover(name, copy).await;
                if result.is_ok() {
                    return result;
                }
            }
        }
        result
    }

    /// Like [`verify`](Self::verify), with the journal that is kept under the name of `first`.
    async fn recover(&self, first: &ReplicaKey, copy: &VolumeCopy) -> Result {
        let copier = Copier::receiver(self, first, copy)?;
        copier.start(&copy.set, false, &[]).await?;
        let recovered = copier.run(Command::Recover).await;
        self.remove_receiver(first).await?;
        recovered.map(drop)
    }

    async fn take_over_or_delete(&self, stored: &StoredCopy) -> Result {
        let StoredCopy { first, copy, .. } = stored;
        if copy.state == CopyState::Promoted {
            return self.verify(first, copy).await;
        }
        let copier = Copier::receiver(self, first, copy)?;
        copier.start(&copy.set, false, &[]).await?;
        copier.run(Command::Clear).await?;
        self.remove_receiver(first).await?;
        self.remove_empty_volumes(copy).await
    }

    async fn send_pass(&self, request: &PassRequest, body: Chunks) -> Result<Chunks> {
        self.copies.transport.as_ref().ok_or(Failure::NoTransport)?.send(request, body).await
    }

    /// A volume with a driver or options was made by someone else, and stays.
    async fn remove_empty_volumes(&self, copy: &VolumeCopy) -> Result {
        let remove = async |name: &str| {
            let is_plain =
                self.engine.volume(name).await?.is_some_and(|volume| copier::is_plain(&volume));
            if is_plain && self.engine.volume_is_empty(name).await? {
                self.engine.remove_any_volume(name).await?;
            }
            Ok::<_, smr_engine::Error>(())
        };
        for volume in copy.set.volumes.iter().filter(|it| !it.is_directory) {
            // A container that has exited may still refer to it.
            match remove(&volume.source).await {
                Err(error) if error.class() != smr_engine::ErrorClass::Conflict => {
                    return Err(engine_failed(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
