//! A container for one command beside a replica, such as a migration: the replica's image, variables, files, volumes and
//! networks, but nothing that would make it part of the service.

use std::sync::Arc;

use jiff::Timestamp;
use smr_model::{EngineSpec, HealthCommand, Reason, VolumeClaim};

use crate::{Located, ObservedContainer, Replica, Role, Target};

/// What a one-off container of a replica is created from.
pub struct OneOff {
    /// The container, still with the replica's name and command.
    pub spec: EngineSpec,
    /// The replica as it is rendered.
    pub target: Arc<Target>,
    /// Generation of the object.
    pub generation: u64,
    located: Located,
}

impl OneOff {
    /// The replica itself need not run: it may be stopped, or crash until the command has been run.
    ///
    /// # Errors
    ///
    /// Why the replica could not start on this node either.
    pub fn new(replica: &Replica) -> Result<Self, Reason> {
        let Some(wanted) = &replica.wanted else {
            return Err(Reason::new("NotHere", "it is being removed from this node"));
        };
        let target = wanted.target.clone()?;
        let obstacles = [&wanted.transfer, &replica.located.elsewhere, &wanted.missing];
        if let Some(obstacle) = obstacles.into_iter().flatten().next() {
            return Err(obstacle.clone());
        }
        let mut spec = target.rendered.main.clone();
        replica.located.prepare(Role::Main, &mut spec);
        spec.ports.clear();
        // Proxies find their backends by labels.
        spec.labels.clear();
        spec.networks.iter_mut().for_each(|network| network.aliases.clear());
        spec.healthcheck = Some(HealthCommand::default());
        Ok(Self { spec, target, generation: wanted.generation, located: replica.located.clone() })
    }

    /// What has to be recorded before the container starts: it may be the first to write to the replica's volumes.
    pub fn claims(&self, now: Timestamp, container: &ObservedContainer) -> Vec<VolumeClaim> {
        let rendered = &self.target.rendered;
        self.located.unclaimed(now, container, &rendered.main.name, &rendered.volumes)
    }
}
