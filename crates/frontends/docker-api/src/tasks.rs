//! The tasks of services, and their logs.

mod index;
mod logs;
mod removed;
mod service;

use std::collections::BTreeSet;

use http::StatusCode;
use smr_control::RelayBody;
use smr_docker_spec::Filters;
use smr_model::Kind;
use smr_swarm_spec::{identity, node, task};

use self::service::{ServiceTasks, TaskWriter};
use crate::{
    DockerApi,
    call::Call,
    reply::{Failure, Reply, full, with_body},
    route::{Route, route},
    swarm_objects::SwarmObject,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/tasks", Viewer, list),
    route!(GET "/tasks/{}", Viewer, inspect),
    route!(GET "/tasks/{}/logs", Viewer, logs::task_logs),
    route!(GET "/services/{}/logs", Viewer, logs::service_logs),
];

const FILTERS: &[&str] =
    &["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];
/// The states that the filter `desired-state` accepts.
const STATES: &str = "new pending assigned accepted preparing ready starting running complete shutdown \
                      failed rejected remove orphaned";

async fn list(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(FILTERS)?;
    let is_unknown = |value: &&String| !STATES.split(' ').any(|it| it.eq_ignore_ascii_case(value));
    if let Some(value) = filters.values("desired-state").iter().find(is_unknown) {
        return Err(Failure::invalid(format!("Invalid desired-state filter: '{value}'")));
    }
    let services = selected_services(&call.api, &filters).await?;
    let nodes = selected_nodes(&call.api, &filters)?;
    let only_current = !filters.values("_up-to-date").is_empty();
    let mut writer = TaskWriter::new(&call);
    let mut out = vec![b'['];
    for service in services {
        let service = ServiceTasks::read(&call.api, service).await?;
        let listed = |task| if only_current { service.as_progress(task) } else { Some(task) };
        for task in service.tasks().filter_map(listed) {
            let name = || {
                task::task_name(
                    &service.service.name,
                    service.slot(&task),
                    &task.status.node,
                    &task.id,
                )
            };
            let desired = task.desired_state(service.is_job).as_str();
            if (nodes.is_empty() || nodes.contains(&task.status.node_id))
                && filters.matches("desired-state", |it| it.eq_ignore_ascii_case(desired))
                && filters.matches("id", |it| task.id.starts_with(it))
                && filters.matches("name", |it| name().starts_with(it))
            {
                index::record(&task.id, &service.service.id);
                out.extend((out.len() > 1).then_some(b','));
                writer.write(&service, &task, &mut out).await?;
            }
        }
    }
    removed::write_tasks(&call, &filters, &mut out).await?;
    out.extend_from_slice(b"]\n");
    Ok(with_body(StatusCode::OK, "application/json", full(out)))
}

/// Returns the services whose tasks can match. A task has the labels of its service.
async fn selected_services(
    api: &DockerApi,
    filters: &Filters,
) -> Result<Vec<SwarmObject>, Failure> {
    let mut services = Vec::new();
    for reference in filters.values("service") {
        let service = api.find_swarm_object(Kind::Containers, "service", reference).await?;
        if services.iter().all(|it: &SwarmObject| it.id != service.id) {
            services.push(service);
        }
    }
    if services.is_empty() {
        api.catch_up().await;
        services = api.swarm_objects(Kind::Containers).await?;
    }
    if !filters.values("label").is_empty() {
        services.retain(|it| filters.matches_labels(&identity::labels(&it.object.definition)));
    }
    services.retain(|_| filters.matches("runtime", |it| it == "container"));
    Ok(services)
}

/// Resolves the filter `node`, whose values are names, ids or prefixes of ids.
fn selected_nodes(api: &DockerApi, filters: &Filters) -> Result<BTreeSet<u64>, Failure> {
    let mut selected = BTreeSet::new();
    if filters.values("node").is_empty() {
        return Ok(selected);
    }
    let nodes = api.swarm_nodes()?;
    for reference in filters.values("node") {
        let found = node::find(&nodes, reference)?;
        selected.insert(only(Vec::from_iter(found), "node", reference)?.member.id);
    }
    Ok(selected)
}

fn only<T>(mut found: Vec<T>, noun: &str, reference: &str) -> Result<T, Failure> {
    match found.len() {
        0 => Err(Failure::not_found(format!("{noun} {reference} not found"))),
        1 => Ok(found.remove(0)),
        count => Err(Failure::invalid(format!(
            "{noun} {reference} is ambiguous ({count} matches found)"
        ))),
    }
}

/// Finds a task by id, name or a unique prefix of its id. Returns its service and its id.
async fn find_task(api: &DockerApi, reference: &str) -> Result<(SwarmObject, String), Failure> {
    api.catch_up().await;
    let services = api.swarm_objects(Kind::Containers).await?;
    let hint = index::service_of(reference);
    let is_likely = |it: &&SwarmObject| {
        hint.as_ref() == Some(&it.id) || reference.starts_with(&format!("{}.", it.name))
    };
    let likely: Vec<SwarmObject> = services.iter().filter(is_likely).cloned().collect();
    for service in likely {
        let service = ServiceTasks::read(api, service).await?;
        let task = service.tasks().find(|task| is_exactly(&service, task, reference));
        if let Some(task) = task {
            return Ok((service.service.clone(), task.id));
        }
    }
    let (mut exact, mut found, mut renumbered) = (None, Vec::new(), Vec::new());
    for service in services {
        let service = ServiceTasks::read(api, service).await?;
        let SwarmObject { id, object, .. } = &service.service;
        for task in service.tasks() {
            index::record(&task.id, id);
            if is_exactly(&service, &task, reference) {
                exact = Some((service.service.clone(), task.id));
            } else if task.id.starts_with(reference) {
                found.push((service.service.clone(), task.id));
            } else if task.next_id(&object.uid) == reference {
                // At the end of a start-first update, the status omits the container that is
                // stopping. Until that container is removed, its successor has a lower task number,
                // and therefore a different id.
                renumbered.push((service.service.clone(), task.id));
            }
        }
    }
    exact.map_or_else(
        || only(if found.is_empty() { renumbered } else { found }, "task", reference),
        Ok,
    )
}

/// Returns whether `reference` is the task's id or name.
fn is_exactly(service: &ServiceTasks, task: &task::Task<'_>, reference: &str) -> bool {
    let name = &service.service.name;
    task.id == reference
        || (reference.starts_with(name)
            && task::task_name(name, service.slot(task), &task.status.node, &task.id) == reference)
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let (service, id) = find_task(&call.api, &call.name).await?;
    let service = ServiceTasks::read(&call.api, service).await?;
    let task = only(service.tasks().filter(|it| it.id == id).collect(), "task", &call.name)?;
    let mut out = Vec::new();
    TaskWriter::new(&call).write(&service, &task, &mut out).await?;
    out.push(b'\n');
    Ok(with_body(StatusCode::OK, "application/json", full(out)))
}
