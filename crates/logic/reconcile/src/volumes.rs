//! Volume locality: which volumes pin a replica to a node, and which claims a node must persist.
//!
//! Volumes are local to a node, so a replica that started elsewhere would silently get empty ones.
//! A node therefore claims the volumes before it starts a container with them, and the replica then
//! starts only on that node.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{
    DataMount, Definition, EngineSpec, LocatedVolume, Mobility, Mount, MountKind, Reason,
    ReplicaVolumes, Spec, VolumeClaim, VolumeFacts, VolumeOrigin, VolumeScope, alias_of,
    is_same_path,
    spec::{ContainersSpec, Placement, Strategy, Volume, VolumeType},
};

use crate::{
    empty_start::{is_anonymous, is_of_former_service, paths_overlap},
    observed_container::ObservedContainer,
    role::Role,
};

/// Settings of a volume that are not part of its mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeSettings {
    /// Its path in the container.
    pub mount_point: String,
    /// Its name in the definition, before templates are rendered.
    pub name: String,
    /// Whether the replica may move and leave the data behind.
    pub movable: bool,
}

/// One node's view of a replica's volume locations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeLocations {
    /// The local node's id.
    pub node: u64,
    /// The replica's volumes on all nodes.
    pub volumes: ReplicaVolumes,
    /// Set while its data is on another node, which prevents it from starting here.
    pub elsewhere: Option<Reason>,
    /// Whether the object was deleted, so that its image-declared volumes are removed if they are
    /// empty or discarded.
    pub is_removed: bool,
    /// The start of its Swarm id; empty unless it is a Swarm service.
    pub service: String,
    /// The mounts that do not pin it.
    pub movable: MovableMounts,
    /// Its confidential host paths; see [`Mask::aliases`](smr_model::Mask::aliases).
    pub aliases: BTreeMap<String, String>,
}

/// The mounts of a replica that let it move.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MovableMounts {
    /// The recorded volumes that may pass to another node.
    recorded: Vec<LocatedVolume>,
    /// Container paths of the mounts whose data this node must already reach.
    shares: Vec<String>,
}

impl MovableMounts {
    pub(crate) fn new(known: &ReplicaVolumes, definition: &Definition) -> Self {
        let Spec::Containers(spec, init) = &definition.spec else { return Self::default() };
        let is_share = |volume: &&Volume| {
            spec.mobility(DataMount::Declared(volume), facts_of(Some(known), volume))
                == Mobility::Shared
        };
        let shares = declared(spec, init.as_deref()).filter(is_share);
        let recorded = known
            .volumes
            .iter()
            .filter(|it| mobility(it, definition).is_some_and(|it| it != Mobility::Pinned));
        Self {
            recorded: recorded.cloned().collect(),
            shares: shares.map(|it| it.mount_point.clone()).collect(),
        }
    }

    fn is_share(&self, mount: &Mount) -> bool {
        self.shares.iter().any(|path| is_same_path(path, &mount.target))
    }
}

impl VolumeSettings {
    /// Returns the data volumes of the main and the init container.
    pub(crate) fn from_specs(spec: &ContainersSpec, init: Option<&ContainersSpec>) -> Vec<Self> {
        let settings = |volume: &Volume| Self {
            mount_point: volume.mount_point.clone(),
            name: name(volume).to_owned(),
            movable: !spec.is_pinned_by(volume),
        };
        declared(spec, init).filter(|volume| volume.may_hold_data()).map(settings).collect()
    }
}

/// Returns the mounts of the main and the init container.
pub(crate) fn declared<'a>(
    spec: &'a ContainersSpec,
    init: Option<&'a ContainersSpec>,
) -> impl Iterator<Item = &'a Volume> {
    spec.volumes.iter().chain(init.into_iter().flat_map(|init| &init.volumes))
}

/// Returns whether a record is that of a mount of the definition.
pub(crate) fn is_record_of(known: &LocatedVolume, volume: &Volume) -> bool {
    let is_same_kind = match known.kind {
        VolumeOrigin::Bind => volume.kind == VolumeType::Bind,
        VolumeOrigin::Volume => volume.kind == VolumeType::Volume,
        VolumeOrigin::Image => false,
    };
    is_same_kind
        && (name(volume) == known.source || (name(volume) == known.name && !volume.exact_name))
}

/// Returns what is recorded about a mount, or the facts of a new one.
pub(crate) fn facts_of(known: Option<&ReplicaVolumes>, volume: &Volume) -> VolumeFacts {
    let records = known.iter().flat_map(|it| &it.volumes).filter(|it| is_record_of(it, volume));
    records.max_by_key(|it| it.since).map_or(VolumeFacts::NEW, |it| it.facts)
}

/// Returns whether the definition mounts nothing at the path of an image's volume.
pub(crate) fn is_left_to_image(
    path: &str,
    spec: &ContainersSpec,
    init: Option<&ContainersSpec>,
) -> bool {
    let mut mounted = declared(spec, init).map(|it| &it.mount_point).chain(spec.tmpfs.keys());
    !mounted.any(|it| is_same_path(it, path))
}

/// Returns what a recorded volume means for a move, or `None` if the definition does not use it.
pub(crate) fn mobility(known: &LocatedVolume, definition: &Definition) -> Option<Mobility> {
    let Spec::Containers(spec, init) = &definition.spec else { return None };
    let (path, init) = (known.mount_point.as_str(), init.as_deref());
    let is_of_image = known.kind == VolumeOrigin::Image && is_left_to_image(path, spec, init);
    // A step often uses the image of a database only for its client.
    if is_of_image && definition.step_of().is_some() {
        return Some(Mobility::NoData);
    }

    let mounts = declared(spec, init).filter(|it| is_record_of(known, it)).map(DataMount::Declared);
    let mounts = mounts.chain(is_of_image.then_some(DataMount::Image(path)));
    mounts.map(|mount| spec.mobility(mount, known.facts)).max()
}

/// Returns the volume that pins a replica of this definition to a node, if any.
pub fn pinning_volume<'v>(
    known: &'v ReplicaVolumes,
    definition: &Definition,
) -> Option<&'v LocatedVolume> {
    let pins = |known: &&LocatedVolume| mobility(known, definition) == Some(Mobility::Pinned);
    known.volumes.iter().filter(pins).max_by_key(|volume| volume.since)
}

/// Returns all volumes that pin a replica of this definition, each with whether it writes to it.
pub fn pinning_volumes<'v>(
    known: &'v ReplicaVolumes,
    definition: &Definition,
) -> Vec<(&'v LocatedVolume, bool)> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    let pins = |it: &&LocatedVolume| mobility(it, definition) == Some(Mobility::Pinned);
    let is_written = |known: &LocatedVolume| {
        known.kind == VolumeOrigin::Image
            || declared(spec, init.as_deref()).any(|it| !it.read_only && is_record_of(known, it))
    };
    known.volumes.iter().filter(pins).map(|it| (it, is_written(it))).collect()
}

/// Returns whether a definition mounts a recorded volume.
pub fn is_mounted_by(known: &LocatedVolume, definition: &Definition) -> bool {
    mobility(known, definition).is_some()
}

/// Returns the earlier volumes of a replica whose place a new one takes. A volume that is still mounted
/// loses its place only to one that the image brings, because the user has not asked for that.
pub fn displaced_volumes<'v>(
    known: &'v ReplicaVolumes,
    new: &LocatedVolume,
    definition: &Definition,
) -> Vec<&'v LocatedVolume> {
    let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
    let is_asked_for = new.kind != VolumeOrigin::Image || is_anonymous(spec, new);

    let is_displaced = |old: &&LocatedVolume| {
        let is_mounted = mobility(old, definition).is_some();
        old.since < new.since
            && paths_overlap(old, new)
            && !(is_mounted && is_asked_for)
            && !is_of_former_service(old, new)
    };
    known.volumes.iter().filter(is_displaced).collect()
}

/// Returns where a definition mounts a recorded volume, if that is not at its recorded path.
pub fn changed_mount_point<'d>(
    known: &LocatedVolume,
    definition: &'d Definition,
) -> Option<&'d str> {
    let Spec::Containers(spec, init) = &definition.spec else { return None };
    let mounts = || declared(spec, init.as_deref()).filter(|it| is_record_of(known, it));
    let has_changed = mounts().all(|it| !is_same_path(&it.mount_point, &known.mount_point));
    mounts().next().filter(|_| has_changed).map(|it| it.mount_point.as_str())
}

/// Returns the node that has a replica's data, if the definition pins the replica to it. Without a
/// claim, as for containers started by an older smr version, it falls back to `container_on`, the
/// node that has a container of the replica.
pub fn data_on(
    known: Option<&ReplicaVolumes>,
    definition: &Definition,
    container_on: impl FnOnce() -> Option<u64>,
) -> Option<u64> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    if let Some(volume) = known.and_then(|known| pinning_volume(known, definition)) {
        return Some(volume.node);
    }
    let pins = |volume: &Volume| {
        spec.mobility(DataMount::Declared(volume), facts_of(known, volume)) == Mobility::Pinned
    };
    if spec.volumes.iter().any(pins) { container_on() } else { None }
}

/// Returns whether `wanted` is the unchanged Compose service that an older version converted to
/// `stored`. That version marked more mounts as `movable`, and spread a service with such a host path.
pub fn is_same_service(
    wanted: &ContainersSpec,
    stored: &ContainersSpec,
    known: &ReplicaVolumes,
) -> bool {
    let mut stored = stored.clone();
    let mut had_host_path = false;
    for (old, new) in stored.volumes.iter_mut().zip(&wanted.volumes) {
        let facts = facts_of(Some(known), old);
        let is_ignored = old.kind == VolumeType::Bind || facts.scope != Some(VolumeScope::Local);
        if old.movable && !new.movable && facts.is_converted && is_ignored {
            old.movable = false;
            had_host_path |= old.kind == VolumeType::Bind;
        }
    }
    let spread = Placement { strategy: Some(Strategy::Spread), ..Placement::default() };
    stored.placement.take_if(|it| had_host_path && wanted.placement.is_none() && *it == spread);
    stored == *wanted
}

/// Returns whether two definitions share a volume that pins a replica.
pub fn shares_volumes(one: &Definition, other: &Definition) -> bool {
    let pins = |definition: &'_ Definition| -> Vec<(VolumeType, String)> {
        let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
        let volumes = spec.volumes.iter().filter(|volume| spec.is_pinned_by(volume));
        volumes.map(|volume| (volume.kind, name(volume).to_owned())).collect()
    };
    let one = pins(one);
    pins(other).iter().any(|volume| one.contains(volume))
}

pub(crate) fn name(volume: &Volume) -> &str {
    match volume.kind {
        VolumeType::Bind => &volume.host_path,
        VolumeType::Volume | VolumeType::Tmpfs | VolumeType::Files => &volume.name,
    }
}

/// Returns the engine name of the volume that an image declares at `mount_point`. All containers of
/// a replica get the same name, so the data survives recreation.
pub fn image_volume(container: &str, mount_point: &str) -> String {
    let path = mount_point.trim_matches('/');
    let path: String =
        path.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    format!("{container}.{path}")
}

/// Like [`image_volume`], for a replica that may belong to a Swarm service. A service that is
/// created again starts with new volumes, as in Swarm, so their names end with `service`.
pub fn service_image_volume(container: &str, mount_point: &str, service: &str) -> String {
    let name = image_volume(container, mount_point);
    if service.is_empty() { name } else { format!("{name}-{service}") }
}

/// Returns the Swarm service in the name of an image-declared volume, or an empty string.
pub fn service_of(volume: &str) -> &str {
    let service = volume.rsplit_once('.').and_then(|(_, path)| path.split_once('-'));
    service.map_or("", |(_, service)| service)
}

impl VolumeLocations {
    /// Adds local volume state to a container spec: remounts earlier image-declared volumes, and
    /// marks previously used volumes and shared storage as required to exist.
    pub(crate) fn prepare(&self, role: Role, spec: &mut EngineSpec) {
        for mount in spec.mounts.iter_mut().filter(|mount| self.movable.is_share(mount)) {
            (mount.must_exist, mount.is_share) = (true, true);
        }
        let local = self.volumes.volumes.iter().filter(|volume| volume.node == self.node);
        for volume in local {
            let is_same_kind = |mount: &&mut Mount| match volume.kind {
                VolumeOrigin::Bind => mount.kind == MountKind::Bind,
                VolumeOrigin::Volume | VolumeOrigin::Image => mount.kind == MountKind::Volume,
            };
            if let Some(mount) = spec
                .mounts
                .iter_mut()
                .filter(is_same_kind)
                .find(|mount| self.recorded_source(mount) == volume.source)
            {
                mount.must_exist = true;
                continue;
            }
            let is_free = spec.mounts.iter().all(|mount| mount.target != volume.mount_point)
                && !spec.tmpfs.contains_key(&volume.mount_point);
            if role == Role::Main && self.is_reused(volume) && is_free {
                spec.mounts.push(Mount {
                    kind: MountKind::Volume,
                    source: volume.source.clone(),
                    target: volume.mount_point.clone(),
                    must_exist: true,
                    ..Default::default()
                });
            }
        }
    }

    /// Returns a mount's source as its record has it. Records are not encrypted, so a confidential
    /// host path has an alias, unless the path itself is recorded already.
    pub(crate) fn recorded_source<'a>(&'a self, mount: &'a Mount) -> &'a str {
        let source = trimmed_source(mount);
        let is_recorded = self.volumes.volumes.iter().any(|it| it.source == source);
        alias_of(&self.aliases, source).filter(|_| !is_recorded).unwrap_or(source)
    }

    /// Returns whether a volume is image-declared and passes to the replica's next container.
    pub(crate) fn is_reused(&self, volume: &LocatedVolume) -> bool {
        let service = service_of(&volume.source);
        volume.kind == VolumeOrigin::Image
            && (service.is_empty() || self.service.is_empty() || service == self.service)
    }

    /// Returns the claims to persist before this container may run: its volumes that are not yet
    /// recorded on this node.
    pub(crate) fn unclaimed(
        &self,
        now: Timestamp,
        container: &ObservedContainer,
        name: &str,
        settings: &[VolumeSettings],
    ) -> Vec<VolumeClaim> {
        let claim = |mount: &Mount| {
            let declared = settings.iter().find(|volume| volume.mount_point == mount.target);
            let kind = match (origin(mount.kind)?, declared) {
                (kind, Some(_)) => kind,
                (VolumeOrigin::Volume, None) if is_image_volume(mount, name) => VolumeOrigin::Image,
                // Read-only, or not a data volume.
                _ => return None,
            };
            let source = self.recorded_source(mount).to_owned();
            let declared_name = declared.map(|volume| volume.name.clone()).unwrap_or_default();
            let volume = LocatedVolume {
                kind,
                name: if declared_name == source { String::new() } else { declared_name },
                source,
                mount_point: mount.target.clone(),
                node: self.node,
                since: now,
                is_discarded: false,
                facts: VolumeFacts {
                    // The agent looks when it records the claim.
                    has_files: (kind == VolumeOrigin::Bind && self.movable.is_share(mount))
                        .then_some(false),
                    ..VolumeFacts::NEW
                },
            };
            let is_here = self.volumes.find(&volume).is_some_and(|it| it.covers(&volume));
            let movable = declared.is_some_and(|it| it.movable)
                || self.movable.recorded.iter().any(|it| it.is_same(&volume));
            (!is_here).then_some(VolumeClaim { volume, movable })
        };
        container.mounts.iter().filter_map(claim).collect()
    }

    /// Returns the image-declared volumes on this node.
    pub(crate) fn image_volumes(&self) -> Vec<LocatedVolume> {
        let is_local_image = |volume: &&LocatedVolume| {
            volume.kind == VolumeOrigin::Image && volume.node == self.node
        };
        self.volumes.volumes.iter().filter(is_local_image).cloned().collect()
    }
}

/// Returns whether a volume is image-declared: its name was generated by [`image_volume`] or by the
/// engine.
fn is_image_volume(mount: &Mount, container: &str) -> bool {
    let is_anonymous =
        mount.source.len() == 64 && mount.source.chars().all(|c| c.is_ascii_hexdigit());
    // An image cannot declare a read-only volume, so a user has mounted this one by name.
    (is_anonymous && !mount.read_only)
        || mount.source == service_image_volume(container, &mount.target, service_of(&mount.source))
}

/// Returns the mount source as engines report it, without a trailing slash.
pub(crate) fn trimmed_source(mount: &Mount) -> &str {
    let path = mount.source.trim_end_matches('/');
    if path.is_empty() { &mount.source } else { path }
}

fn origin(kind: MountKind) -> Option<VolumeOrigin> {
    match kind {
        MountKind::Bind => Some(VolumeOrigin::Bind),
        MountKind::Volume => Some(VolumeOrigin::Volume),
        MountKind::Tmpfs => None,
    }
}

#[cfg(test)]
mod tests;
