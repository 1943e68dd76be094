//! One-off containers, which run a single command such as a migration next to a replica.
//!
//! They get the replica's image, variables, files, volumes and networks, but nothing that would
//! make them part of the service.

use std::sync::Arc;

use jiff::Timestamp;
use smr_model::{
    EngineSpec, HealthCommand, Mount, MountKind, Reason, ReasonCode, VolumeClaim, is_same_path,
};

use crate::{ContainerKind, ObservedContainer, RenderedTarget, Replica, Role, VolumeLocations};

/// The inputs for creating a one-off container.
pub struct OneOff {
    /// The container spec, still with the replica's name and command.
    pub spec: EngineSpec,
    /// The rendered replica.
    pub target: Arc<RenderedTarget>,
    /// Generation of the object.
    pub generation: u64,
    /// Where its volumes are.
    pub locations: VolumeLocations,
    /// Whether the replica depends on other objects.
    pub has_dependencies: bool,
    replica_name: String,
}

impl OneOff {
    /// Derives a one-off container from a replica. The replica need not be running: it may be
    /// stopped, or keep crashing until the command has run.
    ///
    /// # Errors
    ///
    /// Returns the reason that such a container cannot start now.
    pub fn new(replica: &Replica, kind: ContainerKind) -> Result<Self, Reason> {
        let Some(wanted) = &replica.wanted else {
            return Err(Reason::new(ReasonCode::NotHere, "it is being removed from this node"));
        };
        let target = wanted.target.clone()?;
        let restricted = replica.access(kind).cause().map(|cause| cause.reason());
        if let Some(reason) = restricted.or_else(|| wanted.missing.clone()) {
            return Err(reason);
        }
        let mut spec = target.rendered.main.clone();
        replica.locations.prepare(Role::Main, &mut spec);
        spec.name = replica.status.key.generated_name();
        spec.ports.clear();
        spec.options.clear_exclusive_addresses();
        // Proxies discover their backends by label.
        spec.labels.clear();
        spec.networks.iter_mut().for_each(|network| network.aliases.clear());
        spec.healthcheck = Some(HealthCommand::default());
        Ok(Self {
            spec,
            target,
            generation: wanted.generation,
            locations: replica.locations.clone(),
            has_dependencies: !wanted.dependency_names.is_empty(),
            replica_name: replica.status.key.generated_name(),
        })
    }

    /// Returns the mounts of the replica that hold data on this node.
    pub fn data_mounts(&self) -> Vec<Mount> {
        let VolumeLocations { node, volumes, .. } = &self.locations;
        let has_data = |mount: &&Mount| {
            let mut local = volumes.volumes.iter().filter(|it| it.node == *node);
            let source = self.locations.recorded_source(mount);
            mount.kind != MountKind::Tmpfs
                && !mount.read_only
                && local.any(|it| is_same_path(&it.source, source))
        };
        self.spec.mounts.iter().filter(has_data).cloned().collect()
    }

    /// Returns the volume claims to persist before the container starts, since it may be the first
    /// to write to the replica's volumes.
    pub fn claims(&self, now: Timestamp, container: &ObservedContainer) -> Vec<VolumeClaim> {
        self.locations.unclaimed(now, container, &self.replica_name, &self.target.rendered.volumes)
    }
}
