//! The receiving node. A request names only a run: the records say what may be written, and by whom.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use smr_copier::Command;
use smr_copies::{CopyState, Member, Opening, PassRequest, VolumeCopy, may_still_switch};
use smr_engine::VolumeRequest;
use smr_keyspace::{COPIES, JOB_RUNS, OBJECTS};
use smr_model::{DataJob, Kind, Spec, spec::PullPolicy};
use smr_reconcile::{Action, Role};

use super::{
    Chunks,
    copier::{Copier, Streams, pipe},
};
use crate::{
    data::{Step, failed},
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
    ) -> Result<Chunks, String> {
        let jobs = &self.0;
        let copy = match jobs.admit(caller, &request) {
            Some(copy) => copy,
            None => {
                let _ = tokio::time::timeout(CONFIRM_TIMEOUT, jobs.control.strict_barrier()).await;
                jobs.admit(caller, &request).ok_or("no operation lets this node send that copy")?
            }
        };
        if request.to != jobs.control.node_id() {
            return jobs
                .copies
                .transport
                .as_ref()
                .ok_or("no other node is known")?
                .send(&request, body)
                .await;
        }
        let journals = copy.state == CopyState::Standby;
        let Some(opening) = request.opening else {
            let streams = Streams { input: Some(body), ..Streams::default() };
            Copier::receiver(jobs, &request.replica, &copy)?
                .run_with(Command::Receive { journals }, streams)
                .await?;
            return Ok(stream::empty().boxed());
        };
        let _turn = jobs.copies.turns.take(&request.replica).await;
        jobs.prepare(&copy, &opening).await?;
        // A failover may have come in between, and its receiver must not be replaced.
        let current = jobs.control.row(&COPIES.key((&request.replica, request.to))).ok().flatten();
        current.filter(|it| it.state.receives()).ok_or("its copy was discarded or promoted")?;
        Copier::receiver(jobs, &request.replica, &copy)?
            .start(&copy.set, false, &copy.set.read_paths)
            .await?;
        let ((output, listing), jobs) = (pipe(), Arc::clone(jobs));
        tokio::spawn(async move {
            let Ok(copier) = Copier::receiver(&jobs, &request.replica, &copy) else { return };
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
    /// Returns the copy that a request may write to.
    fn admit(&self, caller: u64, request: &PassRequest) -> Option<VolumeCopy> {
        let (control, PassRequest { replica, run: (number, job), from, to, .. }) =
            (&self.control, request);
        let is_trusted =
            |node| control.member(node).ok().flatten().is_some_and(|it| !it.restricted);
        let is_for_me = *to == control.node_id();
        let may_ask = if is_for_me {
            caller == *from || is_trusted(caller)
        } else {
            caller == *from && !control.is_restricted_worker()
        };
        let run = control.row(&JOB_RUNS.key((replica, (*number, job)))).ok()??;
        let copy = control.row(&COPIES.key((replica, *to))).ok()??;
        let is_its_copy = match DataJob::named(job)? {
            DataJob::Move => {
                run.move_task().is_some_and(|it| it.to == *to && it.estimates.is_empty())
                    && copy.state.receives()
            }
            DataJob::Standby => copy.state.is_updated(),
            _ => false,
        };
        let is_sending = may_still_switch(&run) && run.progress.node_id == Some(*from);
        (may_ask && is_its_copy && is_sending && from != to).then_some(copy)
    }

    /// Makes sure that the set could start here, before anything is stopped for it.
    async fn prepare(&self, copy: &VolumeCopy, opening: &Opening) -> Step {
        self.publish_holds().map_err(|it| it.to_string())?;
        self.check_users(&copy.set, |_, _| false).await?;
        let rows = self
            .control
            .scan(OBJECTS.of_kind(Kind::Volume).query())
            .map_err(|it| it.to_string())?
            .kvs;
        for definition in
            rows.iter().filter_map(|kv| Some(self.control.decode(kv).ok()?.definition))
        {
            let (Spec::Volume(spec), meta) = (definition.spec, definition.meta) else { continue };
            let name = spec.name_on_engine(&meta.group, &meta.name);
            if copy.set.sources().any(|it| it == name) {
                let request = VolumeRequest {
                    name,
                    driver: spec.driver,
                    options: spec.driver_opts,
                    labels: meta.labels,
                };
                self.engine.ensure_volume(&request).await.map_err(|it| failed(&it))?;
            }
        }
        for (_, volume) in
            copy.set.volumes.iter().enumerate().filter(|it| opening.special.contains(&it.0))
        {
            if !self.engine.volume_exists(&volume.source).await.map_err(|it| failed(&it))? {
                return Err(format!(
                    "the volume `{}` has a driver or options; create it here first",
                    volume.source
                ));
            }
        }
        for member in &copy.set.members {
            self.fetch_images(member)
                .await
                .map_err(|why| format!("{} could not start: {why}", member.key.generated_name()))?;
        }
        Ok(())
    }

    async fn fetch_images(&self, Member { key, generation, .. }: &Member) -> Step {
        let object =
            self.control.generation(&key.object(), *generation).map_err(|it| it.to_string())?;
        let object = object.ok_or("its definition has changed")?.into_runnable();
        let rendered = self
            .control
            .render_here(&object, key.index)
            .map_err(|it| it.to_string())?
            .map_err(|it| it.message)?;
        let init = rendered
            .init
            .iter()
            .map(|it| (Role::Init, it, &rendered.init_auth, rendered.init_pull));
        for (role, spec, auth, policy) in
            init.chain([(Role::Main, &rendered.main, &rendered.auth, rendered.pull)])
        {
            let pinned = object
                .inputs
                .images
                .get(&spec.image)
                .map(|digest| format!("{}@{digest}", spec.image));
            let (image, from_registry) =
                (pinned.unwrap_or_else(|| spec.image.clone()), policy != PullPolicy::Never);
            let pull =
                Action::Pull { role, if_missing: true, image, auth: auth.clone(), from_registry };
            self.runner.run_action(key, pull).await.map_err(|it| rendered.mask.own(&it.message))?;
        }
        Ok(())
    }
}
