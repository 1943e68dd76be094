//! Sends readers and further replicas to their volumes.
//!
//! In a definition, each node has its own volume of a name. In a Compose file, a name is one volume.

use smr_model::spec::{ContainersSpec, Volume, VolumeType};

use super::DeployedProject;

impl DeployedProject<'_> {
    /// Marks the mounts of a service so that all its replicas run where the volumes are. Returns
    /// warnings about those for which that is impossible. Any node may reach the `remote_volumes`.
    pub fn share_volumes(
        &self,
        name: &str,
        spec: &mut ContainersSpec,
        has_host_ports: bool,
        remote_volumes: &[String],
    ) -> Vec<String> {
        if spec.members.is_some() {
            return Vec::new();
        }

        let (count, obstacle) = (spec.replica_count(), obstacle(spec, has_host_ports));
        let is_growing = self.services.get(name).is_none_or(|(it, _)| it.replica_count() < count);
        let is_one_volume = |it: &Volume| {
            it.kind == VolumeType::Volume
                && !it.name.contains("((")
                && !it.movable
                && !remote_volumes.contains(&it.name)
                && !spec.is_movable_path(&it.mount_point)
        };
        let (mut volumes, mut warnings) = (spec.volumes.clone(), Vec::new());
        for mount in volumes.iter_mut().filter(|it| is_one_volume(it)) {
            let (stored, nodes) = (self.stored_mount(name, mount), self.nodes_with(&mount.name));
            let subject = format!("the replicas of `{}/{name}`", self.group);
            let volume = &mount.name;
            // For a global service that is the usual intent, so it is said only once.
            if spec.is_global() && stored.is_some() && self.services[name].0.is_global() {
                continue;
            }
            if let Some((cause, remedy)) = obstacle {
                warnings.push(format!(
                    "{subject} cannot share the volume `{volume}` because of {cause}, so each node has its own, which \
                     starts empty; for one volume, {remedy}"
                ));
                continue;
            }
            // The scheduler ignores a read-only mount unless the volume must exist.
            if mount.read_only && !mount.exact_name {
                let reader = stored.filter(|it| it.read_only);
                mount.external = reader.is_some_and(|it| it.external)
                    || (nodes.len() == 1 && (reader.is_none() || is_growing));
            }
            mount.shared = count > 1
                && match stored {
                    Some(stored) => stored.shared || is_growing,
                    // A renamed service inherits separate volumes by the index of each replica.
                    None => nodes.len() < 2,
                };
            if count > 1 && nodes.len() > 1 {
                let nodes: Vec<String> = nodes.iter().map(|it| self.node_name(*it)).collect();
                warnings.push(format!(
                    "{subject} have separate volumes `{volume}` on {}, and stay with them; `smrctl volume ls` lists them",
                    nodes.join(" and ")
                ));
            }
        }
        spec.volumes = volumes;
        warnings
    }
}

/// Returns what keeps the replicas from running on one node, and what to change.
fn obstacle(spec: &ContainersSpec, has_host_ports: bool) -> Option<(&'static str, &'static str)> {
    if spec.is_global() {
        return Some(("`mode: global`", "use shared storage"));
    }
    let count = spec.replica_count();
    let placement = spec.placement.as_ref().filter(|_| count > 1)?;
    if placement.max_per_node.is_some_and(|most| most < count) {
        Some(("`max_replicas_per_node`", "remove that limit"))
    } else if !placement.spread_over.is_empty() {
        Some(("`placement.preferences`", "remove them"))
    } else {
        has_host_ports
            .then_some(("a host port", "give the port `mode: ingress`, or use `x-routes`"))
    }
}
