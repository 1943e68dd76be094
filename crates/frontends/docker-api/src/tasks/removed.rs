//! The tasks of a stack's removed services. `docker stack rm --detach=false` polls until they are
//! gone.

use std::collections::BTreeMap;

use serde_json::json;
use smr_docker_spec::Filters;
use smr_model::{
    EngineState, Kind,
    docker_names::{GROUP, swarm_id},
};
use smr_swarm_spec::{
    identity::{self, STACK_LABEL},
    task::{self, Placement, TaskContext, TaskState},
};

use super::FILTERS;
use crate::{call::Call, reply::Failure};

/// Appends the tasks that are still stopping to a JSON array, if the filters select one whole stack.
/// Only their statuses are left, so they match no other filter.
pub(super) async fn write_tasks(
    call: &Call,
    filters: &Filters,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let [label] = filters.values("label") else { return Ok(()) };
    let Some((STACK_LABEL, stack)) = label.split_once('=') else { return Ok(()) };
    let labels = BTreeMap::from([(STACK_LABEL.to_owned(), stack.to_owned())]);
    let group = identity::object_key(Kind::Containers, &format!("{stack}_x"), &labels).group;
    if group == GROUP || FILTERS.iter().any(|it| *it != "label" && !filters.values(it).is_empty()) {
        return Ok(());
    }
    let (revision, views) = call.control().replicas().replica_views(Some(&group), None)?;
    for status in views.iter().map(|it| &it.status) {
        let is_stopping = !status.node_down && status.engine_state == Some(EngineState::Running);
        if !is_stopping || call.control().object(&status.key.object()).await?.is_some() {
            continue;
        }
        let service_id = swarm_id(&status.key.object().short());
        let mut task = task::replica_tasks(&service_id, status, Placement::Removed, None).remove(0);
        // The client miscounts tasks that have ended, and may then wait forever.
        task.state = TaskState::Running;
        let context = TaskContext {
            service_id: &service_id,
            slot: status.key.index,
            revision,
            job_iteration: None,
            networks: &[],
        };
        let spec = json!({ "ContainerSpec": { "Image": status.image, "Labels": labels } });
        out.extend((out.len() > 1).then_some(b','));
        task.write_json(&context, &spec.to_string(), out);
    }
    Ok(())
}
