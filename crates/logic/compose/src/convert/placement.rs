//! Placement constraints and update strategies of services.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{MOVABLE_LABEL, VolumeScope, is_same_path, paths_in_label};

use super::{
    Converter,
    checks::explicit_replicas,
    content::Directories,
    mounts::{Destination, destination},
    network_mode::network_owner,
    objects::volume_scope,
    service_object_name, string_list,
    unsupported::location_of,
};
use crate::{
    deploy::UpdateRules,
    document::{Map, Yaml},
    files::Files,
    location::Located,
    model::Project,
    mount::Mount,
    service::Service,
};

/// Services that must run on the same node because they share something node-local.
#[derive(Default)]
pub(super) struct Colocation {
    /// Maps a service to the member of its group that determines the node.
    leaders: BTreeMap<String, String>,
    /// Services with data on the machine that receives the definitions, and those grouped with
    /// them.
    pinned: BTreeSet<String>,
}

impl Colocation {
    pub(super) fn from_project(
        project: &Project,
        local: bool,
        files: &dyn Files,
        directories: &Directories,
    ) -> Self {
        // For each shared resource: the services that use it, and whether any writes to it.
        let mut shared: BTreeMap<String, (Vec<&str>, bool)> = BTreeMap::new();
        let mut pinned: BTreeSet<&str> = BTreeSet::new();
        for (name, service) in &project.services.entries {
            let mut share = |what: String, writes: bool| {
                let (names, written) = shared.entry(what).or_default();
                names.push(name);
                *written |= writes;
            };

            for mount in service.volumes.iter().flat_map(|it| &it.0) {
                let writes = !mount.is_read_only();
                if let Some(volume) = mount.volume_name() {
                    if project
                        .volumes
                        .get(volume)
                        .is_none_or(|it| volume_scope(it) == VolumeScope::Local)
                    {
                        share(format!("volume {volume}"), writes);
                    }
                } else if let Some(path) = mount.path() {
                    match destination(mount, local, files, directories) {
                        Destination::Host { is_data: true } if !is_movable(service, mount) => {
                            pinned.insert(name);
                        }
                        Destination::Volume { .. } => {
                            share(format!("path {}", path.path.display()), writes);
                        }
                        _ => {}
                    }
                }
            }

            for other in service.volumes_from.iter().flat_map(|it| &it.0) {
                let other = other.split_once(':').map_or(other.as_str(), |(name, _)| name);
                share(format!("service {other}"), true);
            }
            for mode in [&service.pid, &service.ipc, &service.network_mode].into_iter().flatten() {
                if let Some(other) = mode.strip_prefix("service:") {
                    share(format!("service {other}"), true);
                }
            }
            share(format!("service {name}"), false);
        }

        let mut groups = Groups::default();
        for (names, _) in shared.values().filter(|(_, written)| *written) {
            for name in names {
                groups.join(names[0], name);
            }
        }
        let pinned_roots: BTreeSet<&str> = pinned.iter().map(|name| groups.root(name)).collect();

        let mut leaders = BTreeMap::new();
        let mut first: BTreeMap<&str, &str> = BTreeMap::new();
        // A service whose network others share also has their ports, so it determines the node.
        for owner in project.services.entries.values().filter_map(|it| network_owner(it)) {
            first.entry(groups.root(owner)).or_insert(owner);
        }
        for name in project.services.names() {
            let group = groups.root(name);
            let leader = *first.entry(group).or_insert(name);
            if pinned_roots.contains(group) {
                pinned.insert(name);
            } else if leader != name {
                leaders.insert(name.to_owned(), leader.to_owned());
            }
        }
        Self { leaders, pinned: pinned.into_iter().map(str::to_owned).collect() }
    }
}

impl Colocation {
    /// Returns whether a service is pinned to the machine that receives the definitions.
    pub(super) fn is_pinned(&self, name: &str) -> bool {
        self.pinned.contains(name)
    }
}

/// A union-find structure over service names.
#[derive(Default)]
struct Groups<'p>(BTreeMap<&'p str, &'p str>);

impl<'p> Groups<'p> {
    /// Returns the representative of a service's group.
    fn root(&self, name: &'p str) -> &'p str {
        let mut root = name;
        while let Some(next) = self.0.get(root) {
            root = next;
        }
        root
    }

    fn join(&mut self, one: &'p str, other: &'p str) {
        let (root, added) = (self.root(one), self.root(other));
        // Path compression.
        for name in [one, other, added] {
            if name != root {
                self.0.insert(name, root);
            }
        }
    }
}

/// Returns whether a service's label declares the data of a mount disposable or on every node.
fn is_movable(service: &Service, mount: &Mount) -> bool {
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    let labels = service.labels.iter().chain(deployed).flat_map(|it| it.0.with_values());
    let mut values = labels.filter(|(name, _)| *name == MOVABLE_LABEL).map(|(_, it)| it.value);
    values
        .next()
        .is_some_and(|it| paths_in_label(it).any(|path| is_same_path(path, mount.target())))
}

impl Converter<'_> {
    /// Returns whether the file alone shows that several replicas can use one volume. The mode of a
    /// port may depend on the cluster, so [`crate::DeployedProject::share_volumes`] has the last word.
    pub(super) fn shares_volumes(&self, name: &str) -> bool {
        let Some(service) = self.project.services.get(name) else { return false };
        let deploy = service.deploy.as_ref();
        let is_global =
            deploy.and_then(|it| it.mode.as_ref()).is_some_and(|it| it.starts_with("global"));
        let rules = deploy.and_then(|it| it.placement.as_ref());
        let is_spread =
            rules.is_some_and(|it| it.preferences.is_some() || it.max_replicas_per_node.is_some());
        let mut ports = service.ports.iter().flat_map(|it| &it.0);
        let publishes = ports.any(|it| !it.host().is_empty()) || service.x_ports.is_some();
        explicit_replicas(service).is_some_and(|it| it.0 > 1)
            && !(is_global || is_spread || publishes || super::members::has_members(service))
    }

    pub(super) fn placement(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let deploy = service.deploy.as_ref();
        let rules = deploy.and_then(|it| it.placement.as_ref());
        let mut map = Map::default();
        let mode = deploy.and_then(|it| it.mode.as_ref());
        let is_global = mode.is_some_and(|it| it.starts_with("global"));
        if let Some(mode) = mode
            && !matches!(mode.as_str(), "replicated" | "global" | "replicated-job" | "global-job")
        {
            let message = format!("unknown mode `{}`", mode.value);
            let hint = "allowed: `replicated`, `global`, `replicated-job`, `global-job`";
            self.error(name, "deploy.mode", &mode.location, &message, hint);
        }
        let constraints = rules.and_then(|it| it.constraints.as_ref());
        let preferences = rules.and_then(|it| it.preferences.as_ref());
        let max_per_node =
            rules.and_then(|it| it.max_replicas_per_node.as_ref()).filter(|it| it.0 > 0);
        let has_rules =
            is_global || constraints.is_some() || preferences.is_some() || max_per_node.is_some();
        if self.colocation.is_pinned(name) && !has_rules {
            let message = "runs on the node that has its directories";
            self.note(name, "volumes", &service.location, message, "");
            return;
        }
        if let Some(rules) =
            rules.filter(|_| self.convert_options.local && self.colocation.is_pinned(name))
        {
            let message = "a replica that these rules send to another node mounts that node's directories, which may be empty";
            self.note(name, "deploy.placement", &rules.location, message, "");
        }
        match mode.filter(|_| is_global) {
            Some(mode) => map.put("strategy", "global", &mode.location),
            None => map = map.with("strategy", "spread"),
        }
        if let Some(constraints) = constraints {
            map.put("constraints", string_list(&constraints.0), &constraints.location);
        }
        if let Some(preferences) = preferences {
            let spread_keys = preferences.0.iter().filter_map(|it| it.spread.as_ref());
            let spread_keys = spread_keys.map(|it| (it.as_str().into(), Some(it.location.clone())));
            map.put("spreadOver", spread_keys.collect::<Vec<(Yaml, _)>>(), &preferences.location);
        }
        if let Some(max_per_node) = max_per_node {
            map.put("maxPerNode", max_per_node.0, &max_per_node.location);
        }
        if let Some(platform) = &service.platform {
            map.put("platforms", std::slice::from_ref(&platform.value), &platform.location);
        }
        if let Some(leader) = self.colocation.leaders.get(name) {
            let other =
                format!("containers/{}/{}", self.group, service_object_name(&self.group, leader));
            map = map.with("affinity", [other].as_slice());
        }
        let location = rules.filter(|_| has_rules).map_or(&service.location, |it| &it.location);
        spec.put("placement", map, location);
    }

    pub(super) fn update(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let deploy = service.deploy.as_ref();
        if let Some(rollback) = deploy.and_then(|it| it.rollback_config.as_ref()) {
            let ignored = [
                ("order", location_of(rollback.order.as_ref())),
                ("failure_action", location_of(rollback.failure_action.as_ref())),
                ("max_failure_ratio", location_of(rollback.max_failure_ratio.as_ref())),
            ];
            for (field, location) in ignored.into_iter().filter_map(|(it, at)| Some((it, at?))) {
                let hint = "a rollback has the order of `update_config`, and pauses if it fails";
                self.warning(
                    name,
                    &format!("deploy.rollback_config.{field}"),
                    location,
                    "has no effect",
                    hint,
                );
            }
            let map = pace(rollback);
            if !map.is_empty() {
                spec.put("rollback", map, &rollback.location);
            }
        }

        let update = deploy.and_then(|it| it.update_config.as_ref());
        let mut map = update.map(|it| update_rules(it)).unwrap_or_default();
        if let Some(canary) = &service.x_canary {
            map.put("canary", canary.0, &canary.location);
        }
        if !map.is_empty() {
            spec.put("update", map, update.map_or(&service.location, |it| &it.location));
        }
    }
}

fn update_rules(rules: &UpdateRules) -> Map {
    let mut map = pace(rules);
    for (field, text) in [("order", &rules.order), ("onFailure", &rules.failure_action)] {
        if let Some(text) = text {
            map.put(field, text.as_str(), &text.location);
        }
    }
    if let Some(ratio) = &rules.max_failure_ratio {
        map.put("maxFailureRatio", Yaml::Literal(ratio.0.to_string()), &ratio.location);
    }
    map
}

/// Converts the fields that updates and rollbacks have in common.
fn pace(rules: &UpdateRules) -> Map {
    let mut map = Map::default();
    if let Some(parallelism) = &rules.parallelism {
        map.put("parallelism", parallelism.0, &parallelism.location);
    }
    for (field, period) in [("delay", &rules.delay), ("monitor", &rules.monitor)] {
        if let Some(period) = period.as_ref().filter(|it| !it.0.0.is_zero()) {
            map.put(field, period.0.to_string(), &period.location);
        }
    }
    map
}

/// Returns whether a mount refers to an absolute host path rather than a project path.
pub(super) fn is_absolute(mount: &Mount) -> bool {
    mount.path().is_some_and(|path| !path.relative)
}
