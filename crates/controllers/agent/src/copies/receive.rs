//! The receiving node. A request names only a run: the records say what may be written, and by whom.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use smr_copier::Command;
use smr_engine::VolumeRequest;
use smr_keyspace::OBJECTS;
use smr_model::{
    CopyState, DataSet, Definition, Kind, MaskedText, SetMember, Spec, VolumeCopy, spec::PullPolicy,
};
use smr_operations::{AllowedUsers, Failure, Opening, PassRequest};
use smr_reconcile::{Action, Role};

use super::{
    Chunks,
    copier::{Copier, Streams, mounts, pipe},
};
use crate::{
    data::{action_failed, engine_failed},
    jobs::Jobs,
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
        let admitted = || jobs.control.data_plan().admit_pass(caller, request);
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
        jobs.prepare(&copy, &opening).await?;
        // A failover may have come in between, and its receiver must not be replaced.
        admitted()?.ok_or(Failure::CopyDiscarded)?;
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
    async fn prepare(&self, copy: &VolumeCopy, opening: &Opening) -> Result<(), Failure> {
        self.check_users(&copy.set, AllowedUsers::Nobody).await?;
        for member in &copy.set.members {
            let fetched = self.fetch_images(member).await;
            fetched.map_err(|cause| Failure::CouldNotStart(member.key.clone(), Box::new(cause)))?;
        }
        self.create_declared_volumes(&copy.set).await?;
        for (position, volume) in copy.set.volumes.iter().enumerate() {
            if opening.special.contains(&position)
                && !self.engine.volume_exists(&volume.source).await.map_err(engine_failed)?
            {
                return Err(Failure::SpecialVolume(volume.source.clone()));
            }
        }
        Ok(())
    }

    /// Creates the volumes that have a `volume` object, with its driver and options.
    async fn create_declared_volumes(&self, set: &DataSet) -> Result<(), Failure> {
        for row in self.control.scan(OBJECTS.of_kind(Kind::Volume).query())?.kvs {
            let definition = self.control.decode(&row).map(|it| it.definition);
            let Ok(Definition { meta, spec: Spec::Volume(spec), .. }) = definition else {
                continue;
            };
            let name = spec.name_on_engine(&meta.group, &meta.name);
            if set.sources().any(|source| source == name) {
                let request = VolumeRequest {
                    name,
                    driver: spec.driver,
                    options: spec.driver_opts,
                    labels: meta.labels,
                };
                self.engine.ensure_volume(&request).await.map_err(engine_failed)?;
            }
        }
        Ok(())
    }

    async fn fetch_images(&self, member: &SetMember) -> Result<(), Failure> {
        let SetMember { key, generation, .. } = member;
        let object = self
            .control
            .generation(&key.object(), *generation)?
            .ok_or(Failure::DefinitionChanged)?
            .into_runnable();
        let rendered =
            self.control.render_here(&object, key.index)?.map_err(Failure::Restricted)?;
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
