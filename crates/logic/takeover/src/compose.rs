//! Plans the take-over of a Compose project. The file defines the services, and the old containers say where the data is.

mod mounts;
mod process;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use smr_compose::service_object_name;
use smr_model::{
    Creator, Definition, DirectoryMount, Kind, Neighbour, Spec, is_same_path, project_group,
    spec::ContainersSpec,
};
use smr_wire::NodeNeighbours;

use crate::{OldContainer, OldNetwork, Plan, Refusal, TakeOver};

/// The way out when the file is not the one that the containers were made from.
const MATCH_FIRST: &str =
    "use the file, variables and profiles that Compose runs, and make your changes afterwards";
/// The engine's default for the seconds that a container gets to stop.
const STOP_SECONDS: u64 = 10;

/// A Compose project as its file and its engine show it.
#[derive(Debug, Clone, Copy)]
pub struct ComposeProject<'a> {
    /// Its name.
    pub name: &'a str,
    /// The converted file.
    pub definitions: &'a [Definition],
    /// The relative directories that the file mounts.
    pub directories: &'a [DirectoryMount],
    /// The node that runs it, with all of its neighbours.
    pub node: &'a NodeNeighbours,
    /// By id, the engine's description of each of its containers, of their images, and of the other running
    /// containers, including replicas on its networks.
    pub inspections: &'a BTreeMap<String, Value>,
    /// The engine's description of each network that has the name of one in the file.
    pub networks: &'a [Value],
    /// The id that each image reference of the file has on the node.
    pub image_ids: &'a BTreeMap<String, String>,
}

/// An old container and the service that replaces it.
struct Replacement<'a> {
    old: &'a Neighbour,
    object: &'a str,
    spec: &'a ContainersSpec,
    /// Whether the service has, or gets, further containers.
    has_siblings: bool,
}

fn service_of(neighbour: &Neighbour) -> &str {
    match &neighbour.creator {
        Creator::Compose { service, .. } => service,
        _ => "",
    }
}

/// Returns the networks of a container, each with its settings there.
fn endpoints(inspection: &Value) -> impl Iterator<Item = (&String, &Value)> {
    inspection["NetworkSettings"]["Networks"].as_object().into_iter().flatten()
}

fn aliases(endpoint: &Value) -> impl Iterator<Item = String> {
    endpoint["Aliases"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_lowercase)
}

impl<'a> ComposeProject<'a> {
    /// Returns whether a container belongs to the Compose project of this name.
    pub fn has(name: &str, neighbour: &Neighbour) -> bool {
        matches!(&neighbour.creator, Creator::Compose { project, .. } if project == name)
    }

    fn containers(self) -> impl Iterator<Item = &'a Neighbour> {
        self.node.containers.iter().filter(move |it| Self::has(self.name, it))
    }

    fn others(self) -> impl Iterator<Item = &'a Neighbour> {
        self.node.containers.iter().filter(move |it| !Self::has(self.name, it))
    }

    fn inspection(self, container: &Neighbour) -> &'a Value {
        self.inspections.get(&container.id).unwrap_or(&Value::Null)
    }

    fn services(self) -> impl Iterator<Item = (&'a str, &'a ContainersSpec)> {
        self.definitions.iter().filter_map(|definition| match &definition.spec {
            Spec::Containers(spec, _) => Some((definition.meta.name.as_str(), &**spec)),
            _ => None,
        })
    }

    /// Matches the containers with the file.
    pub fn plan(self) -> Plan {
        let record = TakeOver {
            name: project_group(self.name),
            node: self.node.node_id,
            ..TakeOver::default()
        };
        let mut plan = Plan { record, ..Plan::default() };

        // The container of a hook names no directory.
        let directory = self.containers().find_map(|it| match &it.creator {
            Creator::Compose { directory, .. } => Some(directory).filter(|it| !it.is_empty()),
            _ => None,
        });
        if let Some(directory) = directory {
            plan.lines.push(format!(
                "`{}` runs with Compose on `{}`, in {directory}",
                self.name, self.node.node
            ));
        }
        plan.record.networks = self.networks.iter().map(OldNetwork::from_inspection).collect();

        let foreign_names = self.foreign_names();
        for old in self.containers() {
            let replacement = self.replacement_of(old);
            let container = self.describe(old, replacement.is_some(), &plan.record.networks);

            match replacement {
                Some(replacement) => {
                    self.match_mounts(&replacement, &mut plan);
                    self.match_process(&replacement, &mut plan);
                    self.match_endpoints(&replacement, &foreign_names, &mut plan);
                }
                None if old.is_running => plan.refusals.push(Refusal::new(
                    format!("container `{}` runs, and is no service of the file", old.name),
                    format!("stop it, or {MATCH_FIRST}"),
                )),
                None => {
                    let parked = container.parked_name();
                    plan.lines.push(format!("container `{}` is no active service of the file, and stays stopped as `{parked}`", old.name));
                    self.keep_for_later(old, &mut plan);
                }
            }
            plan.record.containers.push(container);
        }

        plan.record.kept.services.values_mut().for_each(|it| it.has_chosen_ports = true);
        self.check_networks(&mut plan);
        self.check_namespaces(&mut plan);
        let references = self.services().map(|(_, spec)| spec.image_reference());
        plan.record.new_images = references
            .filter(|it| !self.image_ids.contains_key(it) && !it.contains("(("))
            .collect();

        // The containers of one service say the same.
        let mut seen = BTreeSet::new();
        plan.lines.retain(|line| seen.insert(line.clone()));
        plan.refusals.retain(|refusal| seen.insert(refusal.message.clone()));
        plan
    }

    /// Lists the mounted files of which a replica may get a copy: the old container, the service and the path.
    pub fn copied_files(self) -> Vec<(&'a Neighbour, &'a str, &'a str)> {
        let mut files = Vec::new();
        for Replacement { old, object, spec, .. } in
            self.containers().filter_map(|old| self.replacement_of(old))
        {
            let paths = spec.resources.iter().map(|file| file.mount_point.as_str());
            let mounted =
                paths.filter(|path| old.mounts.iter().any(|it| is_same_path(&it.target, path)));
            files.extend(mounted.map(|path| (old, object, path)));
        }
        files
    }

    fn replacement_of(self, old: &'a Neighbour) -> Option<Replacement<'a>> {
        let wanted = service_object_name(&project_group(self.name), service_of(old));
        let (object, spec) = self.services().find(|(name, _)| *name == wanted)?;

        let count = self.containers().filter(|it| service_of(it) == service_of(old)).count();
        Some(Replacement { old, object, spec, has_siblings: count > 1 || spec.replica_count() > 1 })
    }

    /// Returns the services that a container waits for, each with whether that must be healthy.
    fn dependencies(
        self,
        container: &Neighbour,
    ) -> impl Iterator<Item = (&'a str, bool)> + use<'a> {
        let label =
            &self.inspection(container)["Config"]["Labels"]["com.docker.compose.depends_on"];

        label.as_str().unwrap_or_default().split(',').filter_map(|entry| {
            let (service, condition) = entry.split_once(':')?;
            Some((service, condition.starts_with("service_healthy")))
        })
    }

    /// Returns the length of a container's longest chain of dependencies. Labels may have a cycle.
    fn level(self, container: &Neighbour) -> usize {
        let mut front: BTreeSet<&str> =
            self.dependencies(container).map(|(name, _)| name).collect();
        let mut level = 0;

        while !front.is_empty() && level < self.inspections.len() {
            let reached = self.containers().filter(|it| front.contains(service_of(it)));
            let next = reached.flat_map(|it| self.dependencies(it)).map(|(name, _)| name).collect();
            front = next;
            level += 1;
        }
        level
    }

    fn describe(self, old: &Neighbour, is_replaced: bool, removed: &[OldNetwork]) -> OldContainer {
        let inspection = self.inspection(old);
        let mut awaited = self.containers().flat_map(|it| self.dependencies(it));

        let endpoint = |network: &OldNetwork| {
            let found = inspection["NetworkSettings"]["Networks"].get(&network.name)?;
            let settings = json!({"Aliases": found["Aliases"], "IPAMConfig": found["IPAMConfig"],
                "Links": found["Links"], "DriverOpts": found["DriverOpts"]});
            Some((network.name.clone(), settings))
        };

        OldContainer {
            id: old.id.clone(),
            name: old.name.clone(),
            was_running: old.is_running,
            is_replaced,
            level: self.level(old),
            is_awaited: awaited.any(|dependency| dependency == (service_of(old), true)),
            stop_seconds: inspection["Config"]["StopTimeout"].as_u64().unwrap_or(STOP_SECONDS),
            restart_policy: inspection["HostConfig"]["RestartPolicy"].clone(),
            endpoints: removed.iter().filter_map(endpoint).collect(),
        }
    }

    fn check_networks(self, Plan { record, lines, refusals }: &mut Plan) {
        for (network, inspection) in record.networks.iter().zip(self.networks) {
            let name = &network.name;
            lines.extend(network.address_change());

            // The replicas of a project that has moved already are no neighbours, but the engine lists them here.
            let attached = inspection["Containers"].as_object().into_iter().flatten();
            let mut attached = attached.filter(|(id, _)| self.containers().all(|it| it.id != **id));
            let neighbour = self.others().find(|it| it.networks.contains(name));
            let user = neighbour
                .map(ToString::to_string)
                .or_else(|| Some(format!("container `{}`", attached.next()?.1["Name"].as_str()?)));

            refusals.extend(user.map(|user| {
                Refusal::new(
                    format!(
                        "the cluster needs the name of the network `{name}`, which {user} uses too"
                    ),
                    format!(
                        "declare it with `name: {name}` and `external: true`, so that it stays"
                    ),
                )
            }));
        }
    }

    /// Returns the names that the containers of others have on the networks of this project.
    fn foreign_names(self) -> BTreeSet<String> {
        let networks: BTreeSet<_> = self.containers().flat_map(|it| &it.networks).collect();
        let others =
            self.inspections.iter().filter(|(id, _)| self.containers().all(|it| it.id != **id));

        let shared = others
            .flat_map(|(_, other)| endpoints(other))
            .filter(|(name, _)| networks.contains(name));
        shared.flat_map(|(_, endpoint)| aliases(endpoint)).collect()
    }

    /// Keeps what the other users of a network know a container by.
    fn match_endpoints(
        self,
        Replacement { old, object, .. }: &Replacement<'_>,
        foreign_names: &BTreeSet<String>,
        plan: &mut Plan,
    ) {
        let Plan { record, refusals, .. } = plan;

        for (network, endpoint) in endpoints(self.inspection(old)) {
            let is_external = record.networks.iter().all(|removed| removed.name != *network);

            // The engine answers before the cluster does. Without its own `db` there, a project would get another's.
            let needed =
                aliases(endpoint).filter(|alias| is_external || foreign_names.contains(alias));
            let kept = record.kept.services.entry((*object).to_owned()).or_default();
            for alias in needed {
                kept.aliases.entry(network.clone()).or_default().insert(alias);
            }

            // Clients outside, such as those of a DNS server on a macvlan, know nothing but that address.
            let address = endpoint["IPAMConfig"]["IPv4Address"].as_str().unwrap_or_default();
            if is_external && !address.is_empty() {
                refusals.push(Refusal::new(
                    format!("container `{}` would lose its address {address} on the external network `{network}`", old.name),
                    "leave this project to Compose, or remove `ipv4_address` and run `docker compose up -d` first",
                ));
            }
        }
    }

    /// A container that has joined the namespace of another loses it for good when that one is replaced.
    fn check_namespaces(self, plan: &mut Plan) {
        for other in self.others() {
            let settings = &self.inspection(other)["HostConfig"];
            let modes = ["NetworkMode", "PidMode", "IpcMode"].map(|mode| settings[mode].as_str());

            for joined in modes.into_iter().filter_map(|mode| mode?.strip_prefix("container:")) {
                let owner = self.containers().find(|it| it.id == joined || it.name == joined);
                plan.refusals.extend(owner.map(|owner| {
                    Refusal::new(
                        format!("{other} shares a namespace with `{}`, and would lose it", owner.name),
                        format!(
                            "make it a service of this project with `service:{}`, or stop it now and recreate it afterwards",
                            service_of(owner)
                        ),
                    )
                }));
            }
        }
    }

    /// Returns the name on the engine of a `volume` object in the file.
    fn engine_name(self, object: &str) -> Option<String> {
        self.definitions.iter().find_map(|Definition { meta, spec, .. }| match spec {
            Spec::Volume(volume) if meta.name == object => {
                Some(volume.name_on_engine(&meta.group, object))
            }
            _ => None,
        })
    }

    /// Returns the names that the networks of these definitions get on the engines.
    pub fn network_names(definitions: &[Definition]) -> impl Iterator<Item = &str> {
        definitions.iter().filter(|it| it.kind() == Kind::Network).map(|it| it.meta.name.as_str())
    }
}
