//! `docker rm` and `docker container prune`.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::json;
use smr_control::RelayBody;
use smr_docker_spec::{create, lifecycle::SIGKILL, resource::until_filter};
use smr_model::{EngineState, StopOptions};

use super::{ACTION_TIMEOUT, check_standalone, follower::Interruption};
use crate::{
    call::Call,
    container::Container,
    inspect::SIZE_TIMEOUT,
    reply::{Failure, Reply, empty, json},
};

/// The number of containers that a prune removes at a time.
const PRUNE_PARALLELISM: usize = 8;

pub(super) async fn remove(call: Call, _: RelayBody) -> Reply {
    if call.query.flag("link") {
        return remove_link(&call).await;
    }
    let container = call.find_for_change().await?;
    check_standalone(&container, "remove", "remove")?;
    let is_forced = call.query.flag("force");
    if is_forced {
        // Stop it first, so that clients that wait for it get its exit code.
        let kill = StopOptions { signal: Some(SIGKILL.to_string()), timeout: Some(Duration::ZERO) };
        call.stop_container(&container, kill).await?;
    }
    // Clients see a container without a reachable node as not running.
    let is_forced = is_forced || container.status.node_down || container.status.node_id == 0;
    if !call.remove_container(&container, call.query.flag("v"), is_forced).await? {
        let why = match container.status.engine_state {
            Some(EngineState::Paused) => "container is paused and must be unpaused first",
            _ => "container is running: stop the container before removing or force remove",
        };
        return Err(Failure::conflict(format!(
            "cannot remove container \"/{}\": {why}",
            container.name
        )));
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn remove_link(call: &Call) -> Reply {
    let Some((name, alias)) = call.name.trim_start_matches('/').split_once('/') else {
        return Err(Failure::invalid("the name of a link is CONTAINER/ALIAS"));
    };
    let container = call.api.find_container(name).await?;
    call.change_definition(&container, None, |spec| Ok(create::remove_link(spec, alias)?)).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn prune(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["label", "label!", "until"])?;
    let until = until_filter(&filters, Timestamp::now())?;
    call.control().strict_barrier().await?;
    let mut containers = call.api.listed_containers().await?;
    containers.retain(|it| {
        it.is_standalone()
            && it.status.is_at_rest()
            && it.created() < until
            && filters.matches_labels(&it.labels())
    });
    let call = &call;
    let removals = stream::iter(containers).map(|container| async move {
        let bytes = call.written_bytes(&container).await;
        Ok(call.remove_container(&container, false, false).await?.then_some((container.id, bytes)))
    });
    let results: Vec<Result<_, Failure>> = removals.buffered(PRUNE_PARALLELISM).collect().await;
    let (deleted, sizes): (Vec<String>, Vec<u64>) =
        results.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?;
    let bytes: u64 = sizes.iter().sum();
    Ok(json(StatusCode::OK, &json!({ "ContainersDeleted": deleted, "SpaceReclaimed": bytes })))
}

impl Call {
    /// Returns the size of a container's writable layer, or 0 if its engine does not tell.
    async fn written_bytes(&self, container: &Container) -> u64 {
        let (Ok((node, id)), false) = (container.location(), container.status.node_down) else {
            return 0;
        };
        let found =
            self.ask_engine(node, &format!("/containers/{id}/json?size=1"), SIZE_TIMEOUT).await;
        found["SizeRw"].as_u64().unwrap_or(0)
    }

    /// Deletes the container's object and waits until the engines have released its name. Returns
    /// `false` if it is running and not `is_forced`.
    async fn remove_container(
        &self,
        container: &Container,
        with_volumes: bool,
        is_forced: bool,
    ) -> Result<bool, Failure> {
        let (key, mut follower) = (container.status.key.object(), self.follow(container)?);
        if !self
            .control()
            .replicas()
            .remove_container(&key, with_volumes, is_forced, &self.actor)
            .await?
        {
            return Ok(false);
        }
        let gone = tokio::time::timeout(ACTION_TIMEOUT, follower.until_gone()).await;
        let reason = follower.status.and_then(|status| status.reason);
        gone.map_err(|_| Interruption::TimedOut(reason).failure("remove", container))??;
        Ok(true)
    }
}
