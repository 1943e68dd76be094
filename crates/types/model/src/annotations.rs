//! The keys of `meta.annotations` that `smr` itself writes.

/// The id that Docker clients know the object by: 64 hex digits.
pub const DOCKER_ID: &str = "io.smr.docker.id";

/// The id that Swarm clients know a service, secret or config by: 25 digits in base 36.
pub const SWARM_ID: &str = "io.smr.swarm.id";

/// The name that a Swarm client gave to a service, secret or config.
pub const SWARM_NAME: &str = "io.smr.swarm.name";

/// The JSON body of the Docker API request that created the object. Clients compare what they read
/// with what they sent, and a definition cannot represent every detail of it.
pub const DOCKER_REQUEST: &str = "io.smr.docker.request";

/// On a job from `pre_start`: the name of the service whose releases it precedes.
pub const STEP_OF: &str = "io.smr.step-of";

/// On the objects that exist only while `smrctl run` runs a command from a project's files. Such a service
/// starts no container of its own.
pub const TEMPORARY: &str = "io.smr.temporary";

/// On a step whose service accepts that it does not see some volumes.
pub const UNPREPARED_VOLUMES: &str = "io.smr.unprepared-volumes";

/// On a job of a Compose file that restarts on failure. Its success is final, even during a shutdown.
pub const JOB: &str = "io.smr.job";

/// On a converted Compose service: its `container_name`. The node that applies it reads this; it is not stored.
pub const CONTAINER_NAME: &str = "io.smr.container-name";

/// On an imported Swarm service that mounts anonymous volumes by their ids. Updates of its stack keep those.
pub const KEEPS_VOLUMES: &str = "io.smr.swarm.keeps-volumes";

/// On a job that counts as completed without running. Nodes derive it from a rollback; it is not stored.
pub const SKIPPED: &str = "io.smr.skipped";

/// The container label, not an annotation, that holds the `ForceUpdate` counter of a Swarm service.
pub const FORCE_LABEL: &str = "io.smr.swarm.force-update";

impl crate::Definition {
    /// Returns whether it exists only for a one-off command.
    pub fn is_temporary(&self) -> bool {
        self.meta.annotations.contains_key(TEMPORARY)
    }

    /// Returns the service that this job is a step of.
    pub fn step_of(&self) -> Option<crate::ObjectKey> {
        let name = self.meta.annotations.get(STEP_OF).filter(|it| **it != self.meta.name)?;
        let kind = crate::Kind::Containers;
        (self.kind() == kind).then(|| crate::ObjectKey::new(kind, &self.meta.group, name))
    }
}
