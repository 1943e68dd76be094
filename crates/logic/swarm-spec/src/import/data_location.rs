//! Makes the replicas of an imported service start where Swarm's tasks left their data.
//!
//! A volume that exists on only one node is marked `external`: the leader finds that node, and the
//! replica waits if no node has the volume. The leader cannot locate host directories, or a volume
//! whose name several nodes use for different data. A service with such mounts is constrained to
//! the nodes that its tasks ran on.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_docker_spec::{InvalidRequest, create::RequestedVolume};
use smr_model::{
    is_directory, is_on_one_node,
    spec::{ContainersSpec, Spread, SpreadKind, VolumeType},
};

use super::{Swarm, text};
use crate::service::Names as _;

/// Returns the node on which each slot of a service last had a container.
pub(super) fn nodes_by_slot(swarm: &Swarm, service: &str) -> BTreeMap<u64, String> {
    let mut tasks: Vec<_> = swarm.tasks.iter().filter(|it| it["ServiceID"] == service).collect();
    tasks.retain(|it| !text(&it["Status"]["ContainerStatus"]["ContainerID"]).is_empty());
    tasks.sort_by_cached_key(|it| text(&it["CreatedAt"]).parse::<Timestamp>().ok());
    let located = tasks
        .iter()
        .map(|it| Some((it["Slot"].as_u64().unwrap_or(0), swarm.node(text(&it["NodeID"]))?)));
    located.flatten().collect()
}

/// Adjusts the mounts and the placement so that replicas start where their data is. Returns notes
/// for the user. `with_options` lists the volumes that have a driver or options.
pub(super) fn keep_with_data(
    spec: &mut ContainersSpec,
    with_options: &[RequestedVolume],
    slots: &BTreeMap<u64, String>,
) -> Result<Vec<String>, InvalidRequest> {
    let sources = || spec.volumes.iter().flat_map(|mount| [&mount.name, &mount.host_path]);
    if let Some(source) = sources().find(|source| source.contains(".nodeId")) {
        return Err(InvalidRequest(format!(
            "volume `{source}` is named after node ids, which change; use {{{{.Node.Hostname}}}} and copy the data"
        )));
    }
    if spec.is_global() {
        return Ok(Vec::new());
    }

    let nodes: BTreeSet<&str> = slots.values().map(String::as_str).collect();
    let listed = nodes.iter().copied().collect::<Vec<_>>().join(", ");
    let count = spec.replica_count();
    let is_distributed = count > 1 && nodes.len() > 1;
    let (mut notes, mut has_slot_volumes, mut has_node_volumes) = (Vec::new(), false, false);
    let mut needs_constraint = false;
    // Whether any mount has per-slot data that the leader cannot locate.
    let mut has_unfindable_slots = false;

    for mount in &mut spec.volumes {
        let name = mount.name.clone();
        let is_per_slot = name.contains(".index");
        // A per-slot volume is listed under its expanded names, so match it by prefix.
        let prefix = name.split("((").next().unwrap_or_default();
        let options = with_options
            .iter()
            .find(|it| it.name == name || (is_per_slot && it.name.starts_with(prefix)));
        match (mount.kind, options) {
            (VolumeType::Bind, _) => {
                needs_constraint |= !mount.read_only;
                has_unfindable_slots |= mount.host_path.contains(".index");
            }
            (VolumeType::Tmpfs | VolumeType::Files, _) => {}
            (_, Some(it)) if !is_on_one_node(&it.driver, &it.options) => {}
            (_, Some(it)) if is_directory(&it.options) => {
                needs_constraint = true;
                has_unfindable_slots |= is_per_slot;
                notes.push(format!(
                    "volume `{name}` is a host directory; apply the service on the node that has it"
                ));
            }
            // Every task gets a new volume, so there is no data to preserve.
            _ if name.contains(".taskId") => {}
            _ if name.contains("(( .node") => {
                (needs_constraint, has_unfindable_slots) =
                    (true, has_unfindable_slots || is_per_slot);
            }
            _ if is_per_slot => {
                (mount.external, has_slot_volumes) = (true, true);
                if slots.keys().any(|slot| *slot > count.into()) {
                    let slots: Vec<String> = slots.keys().map(u64::to_string).collect();
                    notes.push(format!(
                        "its tasks have the slots {}, but replicas count from 1 to {count}; \
                         copy the volumes `{name}` accordingly",
                        slots.join(", ")
                    ));
                }
            }
            _ if is_distributed => has_node_volumes = true,
            _ => {
                (mount.external, mount.shared) = (true, count > 1);
                if !nodes.is_empty() {
                    notes.push(format!("volume `{name}` was last used on {listed}"));
                }
            }
        }
    }

    if is_distributed && has_unfindable_slots {
        return Err(InvalidRequest(
            "each slot has data on its node that cannot be searched for, so its replicas could start on the wrong \
             nodes; define one object for each slot"
                .to_owned(),
        ));
    }
    if has_node_volumes && has_slot_volumes {
        return Err(InvalidRequest(
            "it has volumes for each slot and volumes for each node, so its replicas could start on the wrong nodes; \
             define one object for each slot"
                .to_owned(),
        ));
    }

    if (needs_constraint || has_node_volumes) && !nodes.is_empty() {
        let escaped: Vec<String> = nodes.iter().map(|it| it.replace('.', r"\.")).collect();
        let placement = spec.placement.get_or_insert_default();
        placement.constraints.push(match nodes.len() {
            1 => format!("node.name=={listed}"),
            _ => format!("node.name==/^({})$/", escaped.join("|")),
        });
        notes.push(format!("a constraint keeps it on the nodes that have its data: {listed}"));
        // With `spread`, every one of these nodes gets a replica, which uses that node's volume.
        if has_node_volumes {
            placement.strategy = None;
            // Limit the replicas per node: while a node is down, its replicas must wait instead of
            // starting on another node with that node's volume.
            let most = max_replicas_per_node(slots, &nodes, count as usize);
            placement.max_per_node = placement.max_per_node.or(u32::try_from(most).ok());
            spec.spread = Some(Spread { spread: SpreadKind::Uniform, agents: Vec::new() });
        }
    }
    Ok(notes)
}

/// Returns the most slots that one of `nodes` had, but at least enough for `count` replicas.
fn max_replicas_per_node(
    slots: &BTreeMap<u64, String>,
    nodes: &BTreeSet<&str>,
    count: usize,
) -> usize {
    let on_node = |node: &&str| slots.values().filter(|it| it == node).count();
    nodes.iter().map(on_node).max().unwrap_or(1).max(count.div_ceil(nodes.len()))
}
