//! The ways in which a Compose file is deployed, for messages to those who touch it in another way.

use std::fmt;

use serde_json::Value;

use crate::{Definition, Kind, ObjectKey, annotations::DOCKER_REQUEST};

/// The label with which `docker compose` names its project.
pub const COMPOSE_PROJECT_LABEL: &str = "com.docker.compose.project";
/// The label with which `docker stack` names its stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// How a project was deployed. Each variant has the project's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deployment {
    /// With `smrctl apply`.
    Applied(String),
    /// From the repository of this `gitops` object.
    Synced(String, ObjectKey),
    /// With `docker stack deploy`.
    Stack(String),
    /// With `docker compose up`.
    Compose(String),
}

impl Deployment {
    /// Returns the stack or project that a request of Docker's API is for. A container of
    /// `docker compose run` is no deployment.
    pub fn from_request(request: &Value) -> Option<Self> {
        let label = |name: &str| request["Labels"][name].as_str().map(str::to_owned);
        let is_one_off = label("com.docker.compose.oneoff").is_some_and(|it| it == "True");
        let project = label(COMPOSE_PROJECT_LABEL).filter(|_| !is_one_off);
        label(STACK_LABEL).map(Self::Stack).or(project.map(Self::Compose))
    }

    /// Returns the stack or project for which a Docker client created a container, service or
    /// network. Volumes do not count, because they outlive it.
    pub fn from_definition(definition: &Definition) -> Option<Self> {
        let request = definition.meta.annotations.get(DOCKER_REQUEST);
        let counts = matches!(definition.kind(), Kind::Containers | Kind::Network);
        Self::from_request(&serde_json::from_str(request.filter(|_| counts)?).ok()?)
    }

    /// Returns the name of the project.
    pub fn name(&self) -> &str {
        let (Self::Applied(name) | Self::Synced(name, _) | Self::Stack(name) | Self::Compose(name)) =
            self;
        name
    }
}

/// Says how the project was deployed, and which command removes it.
impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        let (way, removal) = match self {
            Self::Applied(_) => ("smrctl apply", format!("smrctl remove -p {name} FILE")),
            Self::Stack(_) => ("docker stack deploy", format!("docker stack rm {name}")),
            Self::Compose(_) => ("docker compose up", format!("docker compose -p {name} down")),
            Self::Synced(_, owner) => {
                return write!(
                    f,
                    "`{name}` was deployed from the repository of `{owner}`, and deleting it there removes it"
                );
            }
        };
        write!(
            f,
            "`{name}` was deployed with `{way}`, and `{removal}` removes it but keeps its volumes"
        )
    }
}
