//! Sends services to the node that has their host directories.
//!
//! The scheduler finds a volume by its name, but any node can create a path. Until a replica has
//! run, only its placement keeps it from starting elsewhere on an empty directory.

use std::collections::BTreeMap;

use smr_model::{
    DirectorySource, ProjectDirectories,
    spec::{ContainersSpec, Placement, Strategy, VolumeType},
};

use super::{Converted, DeployedProject, ReusedDirectories, Services, mount_at};

/// The node that a service and its followers must run on.
struct Target {
    node: u64,
    /// Whether a directory there was in use before this apply.
    has_data: bool,
    has_new_mount: bool,
}

impl DeployedProject<'_> {
    /// Adjusts placements to the sources in `result`, of which `known` existed before.
    pub(super) fn send_to_directories(
        &self,
        services: &mut Services<'_>,
        converted: &[Converted<'_>],
        known: &ProjectDirectories,
        result: &mut ReusedDirectories,
    ) {
        // By the service that others follow.
        let mut targets: BTreeMap<String, Target> = BTreeMap::new();
        for (mount, _) in converted {
            let Some(DirectorySource::Host { node, .. }) = result.directories.get(&mount.path)
            else {
                continue;
            };
            let (name, spec) = (&*mount.service, &*services[&*mount.service]);
            let volume = mount_at(spec, &mount.mount_point).filter(|it| spec.is_pinned_by(it));
            let Some(volume) = volume else { continue };
            let is_new = self.stored_mount(name, volume).is_none();
            let target = targets.entry(leader_of(name, spec).to_owned());
            let target =
                target.or_insert(Target { node: *node, has_data: false, has_new_mount: false });
            target.has_new_mount |= is_new;
            target.has_data |= known.contains_key(&mount.path);
            let mut volumes = spec.volumes.iter().filter(|it| spec.is_pinned_by(it));
            let apart = volumes.find_map(|it| {
                let nodes = self.nodes_with(&it.name);
                nodes.first().copied().filter(|_| !nodes.contains(node))
            });
            let apart = apart.or(Some(target.node).filter(|it| it != node));
            if let Some(other) = apart.filter(|_| target.has_new_mount && target.has_data) {
                let (node, other) = (self.node_name(*node), self.node_name(other));
                let message = format!(
                    "{}: `{}` is on {node}, but other data of `{name}` is on {other}",
                    mount.position, mount.written
                );
                let hint = "bring both to one node first; `smrctl volume move` moves a volume";
                result.refusals.push((message, hint.to_owned()));
            }
        }
        for (name, spec) in services.iter_mut() {
            if let Some(target) = targets.get(leader_of(name, spec)) {
                self.send_to(name, spec, target);
            }
        }
        if converted.iter().any(|(_, it)| it.kind == VolumeType::Bind) {
            self.keep_placements(services);
        }
    }

    fn send_to(&self, name: &str, spec: &mut ContainersSpec, target: &Target) {
        let Target { node, has_data, has_new_mount } = *target;
        let (required, preferred) = (format!("node.id=={node}"), format!("node.id==~{node}"));
        let (stored, count) = (self.services.get(name), spec.replica_count());
        let before = stored.and_then(|(it, _)| it.placement.as_ref());
        let before = before.map_or(&[][..], |it| &it.constraints);
        let has_new_replicas = stored.is_none_or(|(it, _)| it.replica_count() < count);
        let is_changing = has_new_mount || has_new_replicas;
        let was_sent = before.iter().any(|it| *it == required || it.starts_with("node.id==~"));
        // A preference yields to a port that the predecessor still holds, but a requirement blocks
        // moves and failovers. So it lasts only until the replicas are held by their locations.
        let located = self.locations.iter().filter(|(it, at)| *it == name && at.node == node);
        let is_starting = before.contains(&required) && located.count() < count as usize;
        let is_required = has_data && (is_changing || is_starting) && spec.standby.is_none();
        let Some(placement) = spec.placement.as_mut().filter(|it| has_written_rules(it)) else {
            let is_home = stored.map_or(self.this_node, |(_, home)| *home) == node;
            let is_needed = has_data && (was_sent || (is_changing && !is_home));
            let constraints = vec![if is_required { required } else { preferred }];
            spec.placement = is_needed.then(|| Placement { constraints, ..Placement::default() });
            return;
        };
        let is_spread = placement.strategy == Some(Strategy::Global)
            || (count > 1 && !placement.spread_over.is_empty());
        if is_spread || placement.constraints.contains(&required) || !(is_changing || was_sent) {
            return;
        }
        // The rules may name another node on purpose, unless a service runs here under the same ones.
        let is_there =
            |name: &str| self.locations.iter().any(|(it, at)| *it == name && at.node == node);
        let others = self.services.iter().filter(|(name, _)| is_there(name));
        let mut others = others.filter_map(|(_, (it, _))| it.placement.as_ref());
        let fits = count == 1
            && (is_starting || others.any(|it| it.constraints.starts_with(&placement.constraints)));
        placement.constraints.push(if is_required && fits { required } else { preferred });
    }

    /// On a node, the conversion ties services to it because of their directories. If those have
    /// all turned out to be volumes, the services keep the placement that they have.
    fn keep_placements(&self, services: &mut Services<'_>) {
        let has_directory = |spec: &ContainersSpec| {
            spec.volumes.iter().any(|it| it.kind == VolumeType::Bind && spec.is_pinned_by(it))
        };
        if services.values().any(|it| has_directory(it)) {
            return;
        }
        for (name, (stored, _)) in &self.services {
            if services.contains_key(leader_of(name, stored))
                && let Some(spec) = services.get_mut(*name).filter(|it| it.placement.is_none())
            {
                spec.placement = stored.placement.clone().filter(|it| !has_written_rules(it));
            }
        }
    }
}

/// Returns the service that determines the node of this one.
pub(super) fn leader_of<'a>(name: &'a str, spec: &'a ContainersSpec) -> &'a str {
    let affinity =
        spec.placement.as_ref().and_then(|it| it.affinity.iter().find(|it| !it.starts_with('~')));
    affinity.and_then(|it| it.rsplit('/').next()).unwrap_or(name)
}

/// Returns whether a placement has more than the conversion gives every service.
pub(super) fn has_written_rules(placement: &Placement) -> bool {
    placement.strategy == Some(Strategy::Global)
        || !placement.constraints.is_empty()
        || !placement.spread_over.is_empty()
        || placement.max_per_node.is_some()
}
