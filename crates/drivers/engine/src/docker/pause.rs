//! Pausing a container.
//!
//! In Docker 20.10, an exec that starts at the moment of a pause is frozen with a lock of dockerd. The
//! next inspection waits for that lock and blocks the unpause forever. Before Docker 26, a pause waits
//! for starting execs, and the container is not inspected while it lasts.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use bollard::query_parameters::InspectContainerOptions;
use smr_model::EngineState;

use super::{
    DockerEngine,
    client::{Api, ApiVersion},
    convert::from_inspect,
    failure::OperationContext,
};
use crate::{ErrorClass, error::Error, types::Container};

/// How long an exec takes from its creation to its start.
const EXEC_START: Duration = Duration::from_millis(50);
/// How often a pause waits for new execs.
const MAX_WAITS: usize = 40;
/// With cgroup v1, runc gives up on a process that waits for a busy disk or CPU, and resumes the others.
const ATTEMPTS: usize = 5;

impl DockerEngine {
    pub(super) fn paused(&self) -> MutexGuard<'_, HashMap<String, Container>> {
        self.paused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached inspection of a container that is still paused.
    pub(super) async fn cached_if_paused(&self, name: &str) -> Result<Option<Container>, Error> {
        let known = self.paused().values().find(|it| it.id == name || it.name == name).cloned();
        let Some(known) = known else { return Ok(None) };
        // A list takes no lock of a container.
        let listed = self.running_containers().await?.into_iter().find(|it| it.id == known.id);
        let listed = listed.filter(|it| it.state == EngineState::Paused);
        Ok(listed.map(|Container { name, state, .. }| Container { name, state, ..known }))
    }

    async fn wait_for_execs(&self, context: &OperationContext, id: &str) -> Result<(), Error> {
        let mut seen = Vec::new();
        for _ in 0..MAX_WAITS {
            let inspect = |api: Arc<Api>| async move {
                api.docker.inspect_container(id, None::<InspectContainerOptions>).await
            };
            let found = self.connection.try_call(context, self.connection.limits.read, inspect);
            let Ok(mut found) = found.await? else { break };
            let execs = found.exec_ids.take().unwrap_or_default();
            self.paused().insert(id.to_owned(), from_inspect(found));
            if execs.iter().all(|it| seen.contains(it)) {
                break;
            }
            seen = execs;
            tokio::time::sleep(EXEC_START).await;
        }
        Ok(())
    }

    pub(super) async fn pause_container(&self, id: &str, is_paused: bool) -> Result<(), Error> {
        for _ in 1..ATTEMPTS {
            match self.try_pause(id, is_paused).await {
                // A timeout is not repeated, because the container may be frozen meanwhile.
                Err(error) if error.class() != ErrorClass::Unavailable => {}
                result => return result,
            }
        }
        self.try_pause(id, is_paused).await
    }

    async fn try_pause(&self, id: &str, is_paused: bool) -> Result<(), Error> {
        let context = OperationContext::container(if is_paused { "pause" } else { "unpause" }, id);
        let Some(id) = self.owned_id(&context, id).await? else { return Ok(()) };
        let id = id.as_str();
        if is_paused && self.connection.api().await?.version < ApiVersion::PAUSE_DURING_EXEC {
            self.wait_for_execs(&context, id).await?;
        }
        let change = |api: Arc<Api>| async move {
            if is_paused {
                api.docker.pause_container(id).await
            } else {
                api.docker.unpause_container(id).await
            }
        };
        let result =
            self.connection.try_call(&context, self.connection.limits.write, change).await?;
        self.evict_inspection(id);
        if !is_paused {
            self.paused().remove(id);
        }
        let Err(error) = result else { return Ok(()) };
        // Engines have no code for a container that is in the wanted state, or has exited.
        let state =
            self.inspect_container(id).await?.filter(Container::is_running).map(|it| it.state);
        let is_done = state.is_none_or(|it| (it == EngineState::Paused) == is_paused);
        if is_done { Ok(()) } else { Err(self.classify(&context, error)) }
    }
}
