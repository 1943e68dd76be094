//! The receiving node. A request names only a run: the records say what may be written, and by whom.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use smr_copier::Command;

use smr_model::{CopyState, MaskedText, SetMember, VolumeCopy, spec::PullPolicy};
use smr_operations::{AllowedUsers, Failure, PassRequest};
use smr_reconcile::{Action, Role};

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
        let journals = copy.state == CopyState::Standby;
        let Some(opening) = request.opening.clone() else {
            let streams = Streams { input: Some(body), ..Streams::default() };
            Copier::receiver(&jobs, &first, &copy)?
                .run_with(Command::Receive { journals }, streams)
                .await?;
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
        tokio::spawn(async move {
            let Ok(copier) = Copier::receiver(&jobs, &first, &copy) else { return };
            let streams = Streams { output: Some(output.clone()), ..Streams::default() };
            tokio::select! {
                _ = copier.run_with(Command::List { update: opening.update, journals }, streams) => {}
                () = output.closed() => {}
            }
        });
        Ok(listing)
    }
}

impl Jobs {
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
