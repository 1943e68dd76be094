//! Collects what the plan of a take-over is made from. Nothing here changes anything.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_control::{ApplyRequest, Control, Error};
use smr_keyspace::OBJECTS;
use smr_model::{Availability, Definition, Kind, Spec, project_group, spec::PortMode};
use smr_takeover::{ComposeProject, Plan, Refusal, SwarmServices, TakeOver};
use smr_wire::{ApiError, Code, NodeNeighbours, TakeOverPhase};

use super::{
    engine::{Engine, encoded, is_managed},
    refuse,
};

const BY_HAND: &str = "remove the services with `smrctl remove DIR --wait`, and run `docker stack deploy` against Swarm, \
    with a file that gives each service the node and the volumes that `smrctl volume ls` lists";

/// Returns the node on which Compose has the project of an apply.
pub(super) fn find_project<'n>(
    control: &Control,
    apply: &ApplyRequest,
    nodes: &'n [NodeNeighbours],
    is_client_on_this_node: bool,
) -> Result<&'n NodeNeighbours, ApiError> {
    let ([project], true) = (&apply.compose.projects[..], apply.compose.is_whole_project) else {
        return Err(refuse(
            "a take-over needs exactly one Compose project",
            "give its directory or its files",
        ));
    };
    if control.nodes().has_services(&project_group(project))? {
        let hint = format!(
            "apply it without `--take-over`, or run `smrctl remove {project} --wait` first, which keeps its volumes"
        );
        return Err(refuse(format!("`{project}` has services in the cluster already"), hint));
    }

    let with = |must_run: bool| -> Vec<&NodeNeighbours> {
        let is_match = |it: &smr_model::Neighbour| {
            ComposeProject::has(project, it) && (it.is_running || !must_run)
        };
        nodes.iter().filter(|node| node.containers.iter().any(is_match)).collect()
    };
    let found =
        Some(with(true)).filter(|running| !running.is_empty()).unwrap_or_else(|| with(false));

    let node = match found[..] {
        [node] => node,
        [] => return Err(not_found(project, nodes)),
        [one, other, ..] => {
            let message = format!(
                "Compose has a project `{project}` on both `{}` and `{}`",
                one.node, other.node
            );
            return Err(refuse(
                message,
                "a name means one project in a cluster, so stop the other one with `docker compose stop`",
            ));
        }
    };

    let name = &node.node;
    if is_client_on_this_node && node.node_id != control.node_id() {
        let hint = if control.nodes().member(node.node_id)?.is_some_and(|it| it.restricted) {
            "run this command on a computer that is no node, because a restricted worker accepts no applies"
        } else {
            "run this command there, or on a computer that is no node"
        };
        return Err(refuse(
            format!("`{project}` runs on `{name}`, which has other files than this node"),
            hint,
        ));
    }
    if control.nodes().node_view(name)?.availability != Availability::Active {
        let hint = format!("run `smrctl node uncordon {name}` first");
        return Err(refuse(
            format!("`{project}` runs on `{name}`, which accepts no replicas"),
            hint,
        ));
    }
    Ok(node)
}

fn not_found(project: &str, nodes: &[NodeNeighbours]) -> ApiError {
    let silent = nodes.iter().filter(|node| !node.error.is_empty());
    let silent: Vec<_> = silent
        .map(|node| format!("; `{}` was not asked, because {}", node.node, node.error))
        .collect();

    let others =
        nodes.iter().flat_map(|node| &node.containers).filter_map(|it| it.creator.project());
    let hint = match Vec::from_iter(others.collect::<BTreeSet<_>>()).join(", ") {
        others if others.is_empty() => {
            "to start it anew, apply it without `--take-over`".to_owned()
        }
        others => format!("if it has another name there, add `-p NAME`; the nodes have {others}"),
    };
    refuse(
        format!("no node has a container of the Compose project `{project}`{}", silent.concat()),
        hint,
    )
}

/// Returns the networks of others that have the name of one in the definitions.
async fn networks_in_the_way(
    engine: Engine<'_>,
    definitions: &[Definition],
) -> Result<Vec<Value>, ApiError> {
    let names: Vec<&str> = ComposeProject::network_names(definitions).collect();

    let mut networks = Vec::new();
    for name in names {
        networks.extend(engine.network(name).await?.filter(|network| !is_managed(network)));
    }
    Ok(networks)
}

pub(super) async fn from_compose(
    control: &Control,
    node: &NodeNeighbours,
    apply: &ApplyRequest,
) -> Result<Plan, ApiError> {
    let (name, engine) = (&apply.compose.projects[0], Engine::new(control, node.node_id));
    let inspections = inspect_project(engine, node, name).await?;
    let image_ids = local_image_ids(engine, &apply.definitions).await;

    let project = ComposeProject {
        name,
        definitions: &apply.definitions,
        directories: &apply.compose.directories,
        node,
        inspections: &inspections,
        networks: &networks_in_the_way(engine, &apply.definitions).await?,
        image_ids: &image_ids,
    };
    let mut plan = project.plan();

    // A running container keeps a directory that was moved. Its successor would get an empty one.
    let running =
        node.containers.iter().filter(|it| it.is_running && ComposeProject::has(name, it));
    let mounts = running.flat_map(|it| &it.mounts).filter(|it| !it.is_volume());
    for path in mounts.map(|mount| &mount.source).collect::<BTreeSet<_>>() {
        plan.refusals.extend(engine.why_unmountable(path).await?.map(|reason| {
            Refusal::new(
                format!("the running containers have mounted {path}, which may have been moved since: {reason}"),
                "run `docker compose up -d --force-recreate` in the project's present directory first",
            )
        }));
    }

    for (old, service, path) in project.copied_files() {
        match engine.file_permissions(&old.id, path).await {
            Ok((ids, mode)) => {
                let kept = plan.record.kept.services.entry(service.to_owned()).or_default();
                kept.record_file(path, ids, mode);
            }
            Err(why) => plan.refusals.push(Refusal::new(
                format!("the owner and mode of `{path}` in container `{}` are unknown: {why}", old.name),
                "run `docker compose up -d --force-recreate` in the project's present directory first",
            )),
        }
    }

    // These are in the cluster, and in no registry.
    let built: Vec<_> =
        apply.compose.builds.iter().map(|build| smr_model::full_image_name(&build.image)).collect();
    plan.record.new_images.retain(|image| {
        !built.contains(&smr_model::full_image_name(image))
            && !matches!(control.images().pushed_image(image), Ok(Some(_)))
    });
    Ok(plan)
}

/// Returns what [`ComposeProject::inspections`] needs for the project `name`.
async fn inspect_project(
    engine: Engine<'_>,
    node: &NodeNeighbours,
    name: &str,
) -> Result<BTreeMap<String, Value>, ApiError> {
    let mut inspections = BTreeMap::new();
    for container in &node.containers {
        let is_own = ComposeProject::has(name, container);
        if is_own || container.is_running {
            let found = engine.get(&format!("containers/{}/json", encoded(&container.id))).await?;
            inspections.insert(container.id.clone(), found.unwrap_or_default());
        }

        let image = &container.image_id;
        if is_own && !inspections.contains_key(image) {
            let found = engine.get(&format!("images/{}/json", encoded(image))).await.ok().flatten();
            inspections.extend(found.map(|found| (image.clone(), found)));
        }
    }

    // The replicas of a project that has moved already are no neighbours.
    let own = node.containers.iter().filter(|it| ComposeProject::has(name, it));
    let networks: BTreeSet<&String> = own.flat_map(|it| &it.networks).collect();
    for network in networks {
        let network = engine.network(network).await?.unwrap_or_default();
        let attached: Vec<&String> =
            network["Containers"].as_object().into_iter().flatten().map(|it| it.0).collect();

        for id in attached {
            if !inspections.contains_key(id) {
                let found = engine.get(&format!("containers/{}/json", encoded(id))).await?;
                inspections.insert(id.clone(), found.unwrap_or_default());
            }
        }
    }
    Ok(inspections)
}

/// Returns the id that each image reference of the definitions has on the engine.
async fn local_image_ids(
    engine: Engine<'_>,
    definitions: &[Definition],
) -> BTreeMap<String, String> {
    let mut image_ids = BTreeMap::new();
    for definition in definitions {
        let Spec::Containers(spec, _) = &definition.spec else { continue };
        let reference = spec.image_reference();
        let found =
            engine.get(&format!("images/{}/json", encoded(&reference))).await.ok().flatten();
        image_ids
            .extend(found.and_then(|image| Some((reference, image["Id"].as_str()?.to_owned()))));
    }
    image_ids
}

pub(super) async fn from_swarm(
    control: &Control,
    request: &smr_wire::SwarmServices,
    apply: &ApplyRequest,
    nodes: &[NodeNeighbours],
) -> Result<Plan, ApiError> {
    let manager = Engine::new(control, request.manager);
    if !manager.is_swarm_manager().await? {
        return Err(refuse(
            "that node's engine is not a Swarm manager",
            "run this command on a manager",
        ));
    }
    if let Some(NodeNeighbours { node, error, .. }) = nodes.iter().find(|it| !it.error.is_empty()) {
        let hint =
            "it may have tasks with data, so bring it back or remove it from the cluster first";
        return Err(refuse(format!("the containers of `{node}` are unknown: {error}"), hint));
    }

    let networks = networks_in_the_way(manager, &apply.definitions).await?;
    Ok(SwarmServices { request, nodes, networks: &networks }.plan())
}

/// Gives each port without a `mode` the one that it has under Compose. The record does so for later applies.
pub(super) fn keep_ports_on_host(definitions: &mut [Definition]) {
    for definition in definitions {
        let Spec::Containers(spec, _) = &mut definition.spec else { continue };
        for port in &mut spec.ports {
            port.mode.take_if(|mode| *mode == PortMode::Auto);
        }
    }
}

/// Adds the objects that an undo must remove.
pub(super) fn add_cluster_facts(
    control: &Control,
    apply: &ApplyRequest,
    plan: &mut Plan,
) -> Result<(), Error> {
    plan.record.runner = control.node_id();

    for key in apply.definitions.iter().map(Definition::key) {
        if !control.has_row(&OBJECTS.key(&key))? {
            plan.record.objects.push(key);
        } else if key.kind == Kind::Containers {
            let hint = format!("run `smrctl remove {key} --wait` first, which keeps its volumes");
            plan.refusals
                .push(Refusal::new(format!("`{key}` exists in the cluster already"), hint));
        }
    }
    Ok(())
}

/// Refuses each network, secret and config that the old services need, and that Swarm has lost since, as to a prune.
async fn missing_in_swarm(
    manager: Engine<'_>,
    record: &TakeOver,
) -> Result<Vec<Refusal>, ApiError> {
    let mut refusals = Vec::new();

    for (kind, id, name) in record.needs_in_swarm() {
        if manager.get(&format!("{kind}s/{}", encoded(id))).await?.is_none() {
            let hint = match kind {
                "network" => format!(
                    "run `docker network create --driver overlay {name}` against Swarm first"
                ),
                _ => BY_HAND.to_owned(),
            };
            refusals.push(Refusal::new(format!("Swarm no longer has the {kind} `{name}`"), hint));
        }
    }
    Ok(refusals)
}

/// Returns the record of a take-over whose services Swarm can run as they are now, and the lines of the plan.
pub(super) async fn back_to_swarm(
    control: &Control,
    name: &str,
) -> Result<(TakeOver, Vec<String>), ApiError> {
    let stored =
        control.projects().take_over(name)?.filter(|(record, _)| !record.services.is_empty());
    let Some((record, _)) = stored.filter(|(record, _)| record.phase == TakeOverPhase::Done) else {
        return Err(ApiError::new(
            Code::NotFound,
            format!("the cluster has no complete take-over `{name}`"),
        )
        .hint(BY_HAND));
    };
    if !Engine::new(control, record.node).is_swarm_manager().await? {
        return Err(refuse(
            "the Swarm that the services came from is gone",
            format!("make a new one, {BY_HAND}"),
        ));
    }

    let mut refusals = missing_in_swarm(Engine::new(control, record.node), &record).await?;
    for (key, generation) in &record.generations {
        if control.object(key).await?.is_none_or(|object| object.generation != *generation) {
            refusals.push(Refusal::new(
                format!("`{}` has changed since the take-over", key.short()),
                BY_HAND,
            ));
        }
    }

    let names = control.nodes().node_names()?;
    for (replica, known) in control
        .data()
        .replica_volumes()?
        .iter()
        .filter(|it| record.objects.contains(&it.0.object()))
    {
        for volume in &known.volumes {
            let before = record.volume_nodes.get(&volume.source);
            if before.map_or(record.task_nodes.contains(&volume.node), |node| *node == volume.node)
            {
                continue;
            }
            let node = before
                .or(record.task_nodes.first())
                .and_then(|id| names.get(id))
                .cloned()
                .unwrap_or_default();
            refusals.push(Refusal::new(
                format!("`{}` has moved to another node since the take-over", volume.source),
                format!(
                    "run `smrctl volume move {}/{} {node} --wait` first",
                    replica.group,
                    replica.generated_name()
                ),
            ));
        }
    }
    if !refusals.is_empty() {
        return Err(Error::from(refusals).into());
    }

    let returning = record.services.iter().filter(|service| service.spec.is_some());
    let lines = returning
        .map(|service| format!("{}: returns to Swarm with its volumes", service.name))
        .collect();
    Ok((record, lines))
}
