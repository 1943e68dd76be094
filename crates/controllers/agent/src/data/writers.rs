//! Pauses or stops the containers that write to a replica's data, and resumes them.

use std::{path::Path, time::Duration};

use smr_engine::{Container, Role};
use smr_model::{EngineSpec, EngineState, Mount};
use smr_operations::Failure;
use smr_reconcile::{Cause, Sources, written_sources};
use tokio::time::timeout;

use super::{Result, Work, create_helper, engine_failed, lock};
use crate::{helpers::is_helper, message::Replicas, pause_guard::PauseGuard};

/// How long the containers may take to come to rest, beyond their own grace period.
const REST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a pause waits for a replica to become ready. One that never does still needs its copies.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn sources(mounts: &[Mount]) -> Sources {
    Sources::Mounted(written_sources(mounts).into_iter().map(str::to_owned).collect())
}

impl Work<'_> {
    /// Returns the running containers that can write to one of these mounts. Without any, the data is
    /// in the single files of the replica's own container.
    async fn writers(&self, mounts: &[Mount]) -> Result<Vec<Container>> {
        let sources = sources(mounts);
        let mut all = self.jobs.engine.list().await.map_err(engine_failed)?;
        all.retain(|container| {
            let owner = container.ownership.as_ref();
            let is_own =
                owner.is_some_and(|it| it.role == Role::Main && it.replica == *self.replica);
            let writes = container.mounts.iter().any(|it| !it.read_only && sources.covers(it));
            container.is_running()
                && !is_helper(container)
                && (writes || is_own && mounts.is_empty())
        });
        Ok(all)
    }

    /// Fails if a container that is not the cluster's writes to one of these mounts. Nothing here may stop it.
    pub(crate) async fn refuse_neighbours(&self, mounts: &[Mount]) -> Result {
        let (engine, sources) = (&self.jobs.engine, sources(mounts));
        let mut running = engine.all_running().await.map_err(engine_failed)?;
        running.retain(|container| !engine.owner().owns(&container.labels));

        let restored = written_sources(mounts);
        for Container { name, mounts, .. } in running {
            // The node's own container, or a backup program, mounts a whole disk and leaves the data alone.
            let is_writer = |mount: &Mount| {
                !mount.read_only
                    && sources.covers(mount)
                    && restored.iter().any(|source| Path::new(&mount.source).starts_with(source))
            };
            if let Some(Mount { source, .. }) = mounts.into_iter().find(is_writer) {
                let node = self.jobs.control.node_name().to_owned();
                return Err(Failure::OtherUser { container: name, node, source });
            }
        }
        Ok(())
    }

    /// Returns whether something becomes true of the containers with these mounts within `limit`.
    async fn wait_until(
        &self,
        mounts: &[Mount],
        limit: Duration,
        is_true: fn(&Replicas, &Sources) -> bool,
    ) -> bool {
        let sources = sources(mounts);
        timeout(
            limit,
            self.jobs.controller.until(move |replicas| is_true(replicas, &sources).then_some(())),
        )
        .await
        .is_ok()
    }

    /// The engine restarts the interval of a health check after a pause, so frequent pauses could keep a
    /// new container from ever becoming ready.
    pub(crate) async fn await_ready(&self, mounts: &[Mount]) {
        self.wait_until(mounts, READY_TIMEOUT, |replicas, sources| !replicas.is_starting(sources))
            .await;
    }

    /// A stop would end the jobs that use the data, and a backup or a move is no reason for that.
    pub(crate) async fn await_jobs(&self, mounts: &[Mount], limit: Duration) -> Result {
        let have_ended = self.wait_until(mounts, limit, |replicas, sources| {
            replicas.one_offs_using(sources).next().is_none()
        });
        if have_ended.await {
            Ok(())
        } else {
            Err(Failure::StillWriting("a job or `smrctl run`".to_owned()))
        }
    }

    /// Lets no container with these mounts start or be replaced.
    pub(crate) async fn block_starts(&self, mounts: &[Mount]) -> Result {
        self.restrict(mounts, Cause::OperationPauses).await
    }

    /// Stops the containers with these mounts, and lets none start.
    pub(crate) async fn stop_writers(&self, mounts: &[Mount]) -> Result {
        self.stop_writers_for(mounts, Cause::OperationStops).await
    }

    /// Like [`stop_writers`](Self::stop_writers), with the cause that decides which helpers may go on.
    pub(super) async fn stop_writers_for(&self, mounts: &[Mount], cause: Cause) -> Result {
        self.restrict(mounts, cause).await?;
        // The controller does not know the one-off containers that an earlier process has left.
        for writer in self.writers(mounts).await? {
            let _ = timeout(REST_TIMEOUT, self.jobs.engine.wait(&writer.id)).await;
            if self
                .jobs
                .engine
                .inspect(&writer.id)
                .await
                .map_err(engine_failed)?
                .is_some_and(|found| found.is_running())
            {
                return Err(Failure::StillWriting(writer.name));
            }
        }
        Ok(())
    }

    async fn restrict(&self, mounts: &[Mount], cause: Cause) -> Result {
        let controller = &self.jobs.controller;
        let key = self.replica.clone();
        let restricted = sources(mounts);
        controller.change(move |replicas| replicas.restrict_for_operation(&key, restricted, cause));
        let (key, restricted) = (self.replica.clone(), sources(mounts));
        let grace = controller.ask(move |replicas| {
            let own = replicas.replica(&key).and_then(|it| it.last_stop_timeout);
            replicas.longest_stop(&restricted).max(own.unwrap_or_default())
        });
        let limit = grace.await.saturating_add(REST_TIMEOUT);

        let (key, restricted) = (self.replica.clone(), sources(mounts));
        let at_rest = controller.until(move |replicas| {
            (replicas.is_at_rest(&restricted) && replicas.is_replica_at_rest(&key)).then_some(())
        });
        if timeout(limit, at_rest).await.is_ok() {
            return Ok(());
        }
        let name = self.writers(mounts).await?.pop().map(|it| it.name);
        Err(Failure::StillWriting(name.unwrap_or_else(|| "a container".to_owned())))
    }

    /// Pauses the writers, except those that a user has paused. A marker names them first, so that the
    /// next process resumes them if this one dies. A guard does that sooner, and also soon after `limit`.
    pub(crate) async fn pause_writers(
        &self,
        mounts: &[Mount],
        image: &str,
        limit: Duration,
    ) -> Result {
        let mut writers = self.writers(mounts).await?;
        writers.retain(|writer| writer.state != EngineState::Paused);
        let ids: Vec<&str> = writers.iter().map(|it| it.id.as_str()).collect();
        let marker = EngineSpec {
            name: self.container_name("paused"),
            image: image.to_owned(),
            network_mode: "none".to_owned(),
            entrypoint: vec!["true".to_owned()],
            ..EngineSpec::default()
        };
        create_helper(self.jobs.engine.as_ref(), self.replica, marker, &ids.join(" ")).await?;
        if let Some(host) = self.jobs.copies.docker_host.as_ref().filter(|_| !ids.is_empty()) {
            match PauseGuard::start(host, self.jobs.engine.owner(), &ids, limit) {
                Ok(guard) => *lock(&self.pause_guard) = Some(guard),
                Err(error) => {
                    self.note(&format!("the pause has no guard against a crash: {error}"))
                }
            }
        }
        for id in ids {
            self.jobs.engine.set_paused(id, true).await.map_err(engine_failed)?;
        }
        Ok(())
    }

    /// Fails unless all writers are still paused or stopped.
    pub(crate) async fn check_no_writer_runs(&self, mounts: &[Mount]) -> Result {
        match self
            .writers(mounts)
            .await?
            .into_iter()
            .find(|writer| writer.state != EngineState::Paused)
        {
            Some(writer) => Err(Failure::Resumed(writer.name)),
            None => Ok(()),
        }
    }

    /// Undoes a pause and a stop, as far as they have happened.
    pub(crate) async fn resume_writers(&self) {
        self.remove_containers(&["paused"]).await;
        let guard = lock(&self.pause_guard).take();
        if let Some(guard) = guard {
            guard.dismiss().await;
        }
        let key = self.replica.clone();
        self.jobs.controller.change(move |replicas| replicas.end_operation(&key));
    }
}
