//! The receiving node. A request names only a run: the records say what may be written, and by whom.

use std::{
    future::{pending, ready},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use smr_copier::{Command, Report};
use smr_keyspace::COPIES;
use smr_model::{MaskedText, SetMember, VolumeCopy, spec::PullPolicy};
use smr_operations::{AllowedUsers, Failure, PassRequest, StoredCopy};
use smr_reconcile::{Action, Role};
use tokio::sync::mpsc;

use super::{
    Chunks,
    copier::{Copier, Streams, mounts, pipe},
};
use crate::{
    data::{action_failed, engine_failed},
    jobs::Jobs,
    volume_checks::create_declared,
};

/// How long a request waits for a quorum to confirm it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the requests of senders.
#[derive(Clone)]
pub struct CopyReceiver(pub(crate) Arc<Jobs>);

impl CopyReceiver {
    /// Serves a request of the node `caller`, or on a manager passes it on to a restricted worker.
    ///
    /// # Errors
    /// A message for the user, if the request is refused or has failed.
    pub async fn serve(
        &self,
        caller: u64,
        request: PassRequest,
        body: Chunks,
    ) -> Result<Chunks, MaskedText> {
        let received = self.receive(caller, &request, body).await;
        received.map_err(|failure| failure.message(&self.0.mask_of_set(&request.replica)))
    }

    async fn receive(
        &self,
        caller: u64,
        request: &PassRequest,
        body: Chunks,
    ) -> Result<Chunks, Failure> {
        let jobs = Arc::clone(&self.0);
        let admitted = || jobs.control.data().data_plan().admit_pass(caller, request);
        if admitted()?.is_none() {
            let _ = tokio::time::timeout(CONFIRM_TIMEOUT, jobs.control.strict_barrier()).await;
        }
        let copy = admitted()?.ok_or(Failure::NotAdmitted)?;
        if request.to != jobs.control.node_id() {
            return jobs.send_pass(request, body).await;
        }
        let first = request.replica.clone();
        let stored = StoredCopy { first: first.clone(), node: request.to, copy: copy.clone() };
        let journals = jobs.control.data().data_plan().needs_journal(&stored)?;
        let Some(opening) = request.opening.clone() else {
            jobs.run_receiver(&stored, Command::Receive { journals }, Some(body), None).await?;
            return Ok(stream::empty().boxed());
        };
        let _guard = jobs.copies.locks.take(&first).await;
        // An outdated keyspace may record the data as local, from before an earlier move.
        jobs.raise_fence(&first, &mounts(&copy.set.volumes), false).await?;
        jobs.prepare_copy(&copy, &opening.special).await?;
        // A failover may have come in between, and its receiver must not be replaced.
        admitted()?.ok_or(Failure::CopyDiscarded)?;
        if journals && (copy.renamed_from.is_some() || copy.former_volumes.is_some()) {
            // What cannot be recovered is listed as it is, and so gets repaired.
            let _ = jobs.verify(&first, &copy).await;
        }
        Copier::receiver(&jobs, &first, &copy)?
            .start(&copy.set, false, &copy.set.read_paths)
            .await?;
        let (output, listing) = pipe();
        let task = tokio::spawn(async move {
            let command = Command::List { update: opening.update, journals };
            let listed = jobs.run_receiver(&stored, command, None, Some(output)).await;
            listed.err().map(|failure| failure.message(&jobs.mask_of_set(&stored.first)))
        });
        Ok(end_with_failure(listing, async move { task.await.ok().flatten() }))
    }
}

/// Returns the whole frames of a listing, and then its failure, if any. A copier that is killed may
/// leave half a frame, behind which the sender could not read another.
fn end_with_failure(
    listing: Chunks,
    failure: impl Future<Output = Option<MaskedText>> + Send + 'static,
) -> Chunks {
    let mut held = Vec::<u8>::new();
    let frames = listing.map_ok(move |bytes| {
        held.extend_from_slice(&bytes);
        let rest = held.split_off(smr_copier::whole_frames(&held));
        Bytes::from(std::mem::replace(&mut held, rest))
    });
    let last = stream::once(failure)
        .filter_map(|why| ready(why.map(|why| smr_copier::failure_frame(&why).map(Bytes::from))));
    frames.try_filter(|bytes| ready(!bytes.is_empty())).chain(last).boxed()
}

impl Jobs {
    /// Runs a command of an update, until it ends or nobody reads its `output`.
    async fn run_receiver(
        &self,
        stored: &StoredCopy,
        command: Command,
        input: Option<Chunks>,
        output: Option<mpsc::Sender<Bytes>>,
    ) -> Result<(), Failure> {
        let copier = Copier::receiver(self, &stored.first, &stored.copy)?;
        let unapplied = OnceLock::<String>::new();
        let report = |report: Report| {
            if let Report::Unapplied(why) = report {
                let _ = unapplied.set(why);
            }
        };
        let streams = Streams { input, output: output.clone(), report: Some(&report) };
        let abandoned = async move {
            match output {
                Some(output) => output.closed().await,
                None => pending().await,
            }
        };
        let result = tokio::select! {
            result = copier.run_with(command, streams) => result.map(drop),
            () = abandoned => Ok(()),
        };

        if let Some(why) = unapplied.get() {
            let error = Failure::Copier(why.clone()).message(&self.mask_of_set(&stored.first));
            // Without this record, a failover still finds out when it verifies the standby.
            let record = self.try_store(|plan| plan.report_unapplied(stored, error.clone()));
            let _ = tokio::time::timeout(CONFIRM_TIMEOUT, record).await;
        }

        // A discard or a failover removes the helper, and the engine's words for that explain nothing.
        result.map_err(|failure| {
            match self.control.row(&COPIES.key((&stored.first, stored.node))) {
                Ok(copy) if !copy.as_ref().is_some_and(VolumeCopy::accepts_passes) => {
                    Failure::CopyDiscarded
                }
                _ => failure,
            }
        })
    }

    /// Makes sure that the set could start here, before anything is stopped for it.
    pub(crate) async fn prepare_copy(
        &self,
        copy: &VolumeCopy,
        special: &[usize],
    ) -> Result<(), Failure> {
        self.check_users(&copy.set, AllowedUsers::Nobody).await?;
        for member in &copy.set.members {
            let fetched = self.fetch_images(member).await;
            fetched.map_err(|cause| Failure::CouldNotStart(member.key.clone(), Box::new(cause)))?;
        }
        create_declared(&self.control, self.engine.as_ref(), |it| copy.set.has_source(&it.name))
            .await
            .map_err(action_failed)?;
        for (position, volume) in copy.set.volumes.iter().enumerate() {
            if special.contains(&position)
                && !self.engine.volume_exists(&volume.source).await.map_err(engine_failed)?
            {
                return Err(Failure::SpecialVolume(volume.source.clone()));
            }
        }
        Ok(())
    }

    async fn fetch_images(&self, member: &SetMember) -> Result<(), Failure> {
        let SetMember { key, generation, .. } = member;
        let object = self
            .control
            .objects()
            .generation(&key.object(), *generation)?
            .ok_or(Failure::DefinitionChanged)?
            .into_runnable();
        let rendered =
            self.control.objects().render_here(&object, key.index)?.map_err(Failure::Restricted)?;
        let init = rendered
            .init
            .as_ref()
            .map(|init| (Role::Init, init, &rendered.init_auth, rendered.init_pull));
        let main = (Role::Main, &rendered.main, &rendered.auth, rendered.pull);
        for (role, spec, auth, policy) in init.into_iter().chain([main]) {
            let image = match object.inputs.images.get(&spec.image) {
                Some(digest) => format!("{}@{digest}", spec.image),
                None => spec.image.clone(),
            };
            let from_registry = policy != PullPolicy::Never;
            let pull =
                Action::Pull { role, if_missing: true, image, auth: auth.clone(), from_registry };
            self.runner.run_action(key, pull).await.map_err(action_failed)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listing_that_breaks_off_ends_with_its_cause_in_place_of_half_a_frame() {
        let [whole, half, cause] =
            ["whole", "half", "killed"].map(|text| smr_copier::failure_frame(text).unwrap());
        let written = [&whole[..], &half[..half.len() - 1]].concat();
        for size in [1, 7, written.len()] {
            let chunks: Vec<std::io::Result<Bytes>> =
                written.chunks(size).map(|it| Ok(Bytes::copy_from_slice(it))).collect();
            let failure = ready(Some(MaskedText::from("killed")));
            let sent = end_with_failure(stream::iter(chunks).boxed(), failure);
            let sent: Vec<Bytes> = sent.try_collect().await.unwrap();
            assert_eq!(sent.concat(), [&whole[..], &cause[..]].concat(), "{size}");
        }
    }
}
