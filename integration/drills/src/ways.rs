//! The ways to deploy, and their commands.

mod compose;
mod definitions;

pub(crate) use self::definitions::secret as secret_definition;
use crate::{
    applications::{Application, Replicas, Storage},
    project::{APPLICATION_LABEL, PROJECT_LABEL, Project, Service},
    registry::REPOSITORY,
    setup::Setup,
};

/// The options of every `smrctl` command that waits.
pub(crate) const WAIT: &str = "--wait --timeout 60s";

pub(crate) const SHARED_NETWORK: &str = "common";

/// The user and password of all routes.
pub(crate) const LOGIN: &str = "kind: httpauth\nmeta: {group: drill, name: staff}\nspec: {username: staff, password: s3cret}\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    Definitions,
    /// `smrctl apply` of a Compose file.
    Compose,
    GitOps,
    Stack,
    ComposeUp,
    Run,
}

impl Way {
    pub(crate) const ALL: [Self; 6] =
        [Self::Definitions, Self::Compose, Self::GitOps, Self::Stack, Self::ComposeUp, Self::Run];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Definitions => "definitions",
            Self::Compose => "compose",
            Self::GitOps => "gitops",
            Self::Stack => "stack",
            Self::ComposeUp => "compose-up",
            Self::Run => "run",
        }
    }

    pub(crate) fn can_deploy(self, application: &Application) -> bool {
        let is_global = application.replicas == Replicas::OnEveryNode;
        (self == Self::Run) == (application.storage == Storage::Container)
            && !(self == Self::ComposeUp && is_global)
    }

    /// Returns whether it is deployed with `smrctl`.
    pub(crate) fn is_native(self) -> bool {
        matches!(self, Self::Definitions | Self::Compose | Self::GitOps)
    }

    /// Returns whether the cluster rolls releases out and back, instead of the client.
    pub(crate) fn has_rollouts(self) -> bool {
        !matches!(self, Self::ComposeUp | Self::Run)
    }
}

impl Project {
    /// Returns the path and content of each file. `dir` is the absolute path of their directory.
    pub(crate) fn files(&self, dir: &str) -> Vec<(String, String)> {
        let name = &self.name;
        let definitions = || (format!("{name}/app.yaml"), definitions::all(self));
        match self.way {
            Way::Definitions => vec![definitions()],
            Way::GitOps => {
                vec![definitions(), (format!("{name}.yaml"), definitions::gitops(name, dir))]
            }
            Way::Compose | Way::Stack | Way::ComposeUp => compose::files(self),
            Way::Run => Vec::new(),
        }
    }

    /// Returns the command that deploys the files and waits.
    pub(crate) fn deploy_line(&self) -> String {
        let name = &self.name;
        match self.way {
            Way::Definitions => format!("smrctl apply {name}/app.yaml {WAIT}"),
            Way::Compose => format!("smrctl apply {name}/compose.yaml --remove-orphans {WAIT}"),
            Way::GitOps => format!(
                "(cd {name} && git -c init.defaultBranch=main init -q && git add -A && git commit -q --allow-empty -m change) && \
                 smrctl apply {name}.yaml && smrctl gitops sync gitops/{name}/main {WAIT}"
            ),
            Way::Stack => {
                format!(
                    "docker stack deploy -q --prune --detach=false -c {name}/compose.yaml {name}"
                )
            }
            Way::ComposeUp => {
                format!(
                    "docker compose -f {name}/compose.yaml up -d --wait --wait-timeout 20 --remove-orphans"
                )
            }
            Way::Run => {
                self.services.iter().map(|it| self.run_line(it)).collect::<Vec<_>>().join(" && ")
            }
        }
    }

    fn run_line(&self, service: &Service) -> String {
        format!(
            "docker run -d --name {} --restart unless-stopped -l {PROJECT_LABEL}={} -l {APPLICATION_LABEL}={} \
             -e VARIABLE={} {REPOSITORY}:{}",
            service.name,
            self.name,
            service.application.name,
            service.release.variable,
            service.tag()
        )
    }

    /// Returns the command that removes the project except for its volumes, and waits.
    pub(crate) fn remove_line(&self) -> String {
        let name = &self.name;
        match self.way {
            Way::Definitions => format!("smrctl remove {name}/app.yaml {WAIT}"),
            Way::Compose => format!("smrctl remove {name}/compose.yaml {WAIT}"),
            Way::GitOps => format!("smrctl remove gitops/{name}/main --yes {WAIT}"),
            // The client's own wait counts a stopped task again in each poll, and so can end early or never.
            Way::Stack => format!(
                "docker stack rm {name} && while docker stack ps -q {name} >/dev/null 2>&1; do sleep 0.2; done"
            ),
            Way::ComposeUp => format!("docker compose -f {name}/compose.yaml down"),
            Way::Run => {
                let names: Vec<&str> = self.services.iter().map(|it| it.name.as_str()).collect();
                format!("docker rm -f {}", names.join(" "))
            }
        }
    }

    /// Returns the command that stops, starts or restarts one service, as `verb` says.
    pub(crate) fn lifecycle_line(&self, verb: &str, service: &Service) -> String {
        let (project, name) = (&self.name, &service.name);
        match (self.way, verb) {
            (Way::Run, _) => format!("docker {verb} {name}"),
            (Way::ComposeUp, _) => {
                format!("docker compose -f {project}/compose.yaml {verb} {name}")
            }
            (Way::Stack, "restart") => format!("docker service update -q --force {project}_{name}"),
            (_, "stop") => format!("smrctl stop containers/{project}/{name} --timeout 60s"),
            _ => format!("smrctl {verb} containers/{project}/{name} {WAIT}"),
        }
    }

    fn labels(&self, service: &Service) -> serde_json::Value {
        serde_json::json!({PROJECT_LABEL: self.name, APPLICATION_LABEL: service.application.name})
    }

    fn route(&self, service: &Service) -> serde_json::Value {
        let host = self.host_name(service.release.route);
        let mut route = serde_json::json!({"host": host, "tls": "off"});
        if !self.omits(Setup::NoPort) {
            route["port"] = 80.into();
        }
        if service.release.has_password {
            route["auth"] = serde_json::json!({"group": "drill", "name": "staff"});
        }
        route
    }

    fn dependency(&self, service: &Service) -> Option<&Service> {
        self.service(service.application.depends_on?)
    }
}
